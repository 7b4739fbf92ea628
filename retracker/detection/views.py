"""Training views of labelled frames: crops as the follower will cut them, empty ones, and wide views."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from math import hypot
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Complex

from retracker.data.augment import Transform
from retracker.data.stream import Source
from retracker.detection.bending import random_bend
from retracker.detection.body import Body, Points, Pose, as_xy
from retracker.detection.crops import Image, cut, wide_scale
from retracker.detection.labels.frames import LabelledFrame
from retracker.types import Queries, VideoSample

# Standard deviations that a pose error adds to each crop, as multiples of it.
ZOOM_ERROR, ROTATION_ERROR, SHIFT_ERROR, SQUASH_ERROR = 0.8, 1.2, 0.4, 1.5
LOOSE_ZOOM = 0.2  # that of a crop at any angle
WRONG_SHIFT = 0.2  # that of a crop that is turned the wrong way, as a search beside an animal cuts it
EMPTY_FRAMES = 1 / 3  # share of the wide and the empty views that come from frames without an animal, if any
COUNTED_FRAMES = 3  # with a fully labelled animal; so many tell how many animals a recording has


@dataclass(frozen=True, kw_only=True)
class Example:
    """A frame, or a part of one, and the animals in it."""

    image: Image
    points: Complex[np.ndarray, "A P"]  # in the frame
    name: str
    recording: str = ""
    sources: tuple[str, ...] = ()  # the names of the labelled frames that its points come from
    place: Pose = Pose(0j, 1 + 0j)  # of the image's upper-left corner, and its pixels, in the frame
    is_by_hand: bool = True  # else model-labelled, with some points wrong
    is_whole: bool = True  # else it shows only the surroundings of one animal
    hidden: Bool[np.ndarray, "A P"] | None = None  # points that a person said to be hidden
    guide: Complex[np.ndarray, "A P"] | None = None  # places the crops where labels are missing; no target

    @property
    def outlines(self) -> Complex[np.ndarray, "A P"]:
        """The positions that place the crops."""
        if self.guide is None:
            return self.points
        return np.where(np.isfinite(self.points), self.points, self.guide)

    @property
    def labelled(self) -> Bool[np.ndarray, "A P"]:
        is_placed = np.isfinite(self.points)
        return is_placed if self.hidden is None else is_placed | self.hidden

    @property
    def taught(self) -> list[int]:
        """The animals that have a pose and a label."""
        return np.flatnonzero(has_pose(self.outlines) & self.labelled.any(1)).tolist()


@dataclass(frozen=True, kw_only=True)
class ViewSettings:
    """See ``configs/data/labelled_frames.yaml``."""

    by_hand: float
    wide: float
    empty: float
    covered: float
    shift: float
    rotation: float
    zoom: float
    shear: float
    arc: float
    ripple: float
    loose: float = 0.0
    wide_zoom: float = 0.15


class Views(Source):
    """Draws clips of one frame. Their points are the P parts, the centre of their animal, and A centres.

    A crop has labels of the first two kinds, and a wide view those of the centres of all animals. A visible
    point is ``located`` if a person placed it.
    """

    num_frames = 1

    def __init__(
        self,
        examples: Sequence[Example],
        body: Body,
        settings: ViewSettings,
        appearance: Sequence[Transform],
        empty_frames: Sequence[LabelledFrame] = (),
    ) -> None:
        self.body, self.settings, self.appearance = body, settings, appearance
        self.by_hand = [each for each in examples if each.is_by_hand and each.taught]
        self.by_model = [each for each in examples if not each.is_by_hand and each.taught]
        self.whole = with_all_animals([each for each in self.by_hand if each.is_whole])
        self.empty_frames = empty_frames

    def draw(self, rng: np.random.Generator) -> VideoSample:
        sample = self.any_view(rng)
        for change in self.appearance:
            sample = change(sample, rng)
        return sample

    def any_view(self, rng: np.random.Generator) -> VideoSample:
        kind = rng.random()
        if kind < self.settings.wide:
            return self.wide_view(self.whole_frame(rng), rng)
        if kind < self.settings.wide + self.settings.empty:
            return self.empty_view(self.whole_frame(rng), rng)
        is_by_hand = not self.by_model or rng.random() < self.settings.by_hand
        return self.crop(one_of(self.by_hand if is_by_hand else self.by_model, rng), rng)

    def whole_frame(self, rng: np.random.Generator) -> Example:
        """Draw a frame in which all animals are labelled, or one that is said to show none."""
        if not self.empty_frames or rng.random() >= EMPTY_FRAMES:
            return one_of(self.whole, rng)
        frame = one_of(self.empty_frames, rng)
        return Example(image=frame.image, points=np.full_like(self.whole[0].points, np.nan), name=frame.name)

    def plain_crops(self, example: Example) -> list[VideoSample]:
        """Each animal of a frame as it is, for validation."""
        samples = []
        for n in example.taught:
            pose = self.body.crop_at(self.body.pose_of(example.outlines[n]))
            seen = pose.to_crop(example.points[n]) + middle(self.body)
            image = cut(example.image, pose, self.body.size)
            samples.append(
                self.sample(example, image, seen, is_inside(seen, self.body.size), example.labelled[n])
            )
        return samples

    def crop(self, example: Example, rng: np.random.Generator) -> VideoSample:
        """One animal at a pose that is a little off, bent, and at times partly covered."""
        settings, body = self.settings, self.body
        if rng.random() < mirrored_share(body):
            example = mirrored(example, partners_of(body))
        n = one_of(example.taught, rng)
        own = body.pose_of(example.outlines[n])
        pose = self.disturbed(body.crop_at(own), rng)
        squash = SQUASH_ERROR * body.pose_error
        bend = random_bend(body, settings.arc, settings.shear, settings.ripple, squash, rng)
        in_image = Pose(example.place.to_crop(pose.centre), pose.turn / example.place.turn)
        image = cut(example.image, in_image, body.size, bend.sources())
        seen = bend.shown(pose.to_crop(np.append(example.points[n], own.centre))) + middle(body)

        is_visible = is_inside(seen, body.size)
        if rng.random() < settings.covered:
            image, is_covered = with_cover(image, seen, rng)
            is_visible &= ~is_covered
        is_labelled = np.append(example.labelled[n], [True])  # the centre always is
        return self.sample(example, image, seen, is_visible, is_labelled)

    def disturbed(self, crop: Pose, rng: np.random.Generator) -> Pose:
        """A crop as the follower may cut it. A net that sees only aligned ones confirms any pose."""
        settings, error = self.settings, self.body.pose_error
        zoom = rng.normal(0, hypot(settings.zoom, ZOOM_ERROR * error))
        angle = rng.normal(0, hypot(settings.rotation, ROTATION_ERROR * error))
        shift = normal(rng, hypot(settings.shift, SHIFT_ERROR * error) * self.body.length)
        if rng.random() < settings.loose * self.body.looseness:
            zoom += rng.normal(0, LOOSE_ZOOM)
            angle = rng.uniform(-np.pi, np.pi)
        return Pose(crop.to_frame(shift), crop.turn * np.exp(complex(zoom, angle)))

    def empty_view(self, example: Example, rng: np.random.Generator) -> VideoSample:
        """A crop that no animal is aligned with: it lies elsewhere, or is turned the wrong way."""
        body = self.body
        poses = [body.pose_of(points) for points in animals_of(example)]
        height, width = example.image.shape[:2]
        centre = complex(rng.uniform(0, width), rng.uniform(0, height))
        pose = Pose(centre, body.turn * np.exp(1j * rng.uniform(-np.pi, np.pi) * (rng.random() < 0.5)))
        is_near = any(abs(each.to_crop(centre)) < 0.75 * body.length for each in poses)
        has_front = len(body.shape) > 1 and not body.is_upright
        has_wrong_way = has_front and bool(poses) and rng.random() >= body.looseness
        if is_near and not has_wrong_way:
            return self.crop(example, rng)
        if has_wrong_way and (is_near or rng.random() < 0.5):
            own = one_of(poses, rng)
            turn = own.turn * np.exp(1j * np.pi * rng.uniform(0.55, 1.45))
            pose = Pose(own.to_frame(normal(rng, WRONG_SHIFT * body.length)), turn)
        nowhere = np.full(len(body.shape) + 1, np.nan + 0j)
        image = cut(example.image, pose, body.size)
        return self.sample(example, image, nowhere, np.isfinite(nowhere), np.isnan(nowhere))

    def wide_view(self, example: Example, rng: np.random.Generator) -> VideoSample:
        """A view of several body lengths, most often with an animal in it."""
        body, (height, width) = self.body, example.image.shape[:2]
        centres = np.array([body.pose_of(points).centre for points in animals_of(example)])
        angle = rng.uniform(-np.pi, np.pi) if rng.random() < 0.5 else rng.normal(0, 0.1)
        turn = wide_scale(body, (height, width)) * np.exp(rng.normal(0, self.settings.wide_zoom) + 1j * angle)
        if len(centres) and rng.random() < 0.8:
            offset = complex(*rng.uniform(-0.45, 0.45, 2) * body.size[::-1])
            pose = Pose(one_of(centres, rng) + turn * offset, turn)
        else:
            pose = Pose(complex(rng.uniform(0, width), rng.uniform(0, height)), turn)
        seen = np.full(len(example.points), np.nan + 0j)
        seen[: len(centres)] = pose.to_crop(centres) + middle(body)
        image = cut(example.image, pose, body.size)
        return self.sample(
            example, image, seen, is_inside(seen, body.size), np.ones(len(seen), bool), wide=True
        )

    def sample(
        self,
        example: Example,
        image: Image,
        points: Points,
        visible: np.ndarray,
        labelled: np.ndarray,
        *,
        wide: bool = False,
    ) -> VideoSample:
        num_animals, num_parts = example.points.shape
        before = num_parts + 1 if wide else 0
        padding = before, num_parts + 1 + num_animals - before - len(points)
        xy = torch.from_numpy(as_xy(np.pad(np.nan_to_num(points), padding))).float()
        is_visible, is_labelled = (torch.from_numpy(np.pad(x, padding))[None] for x in (visible, labelled))
        return VideoSample(
            video=torch.from_numpy(image).permute(2, 0, 1)[None],
            queries=Queries(xy=xy, frame=torch.zeros(len(xy), dtype=torch.long)),
            tracks=xy[None],
            visible=is_visible,
            labelled=is_labelled,
            located=is_visible & example.is_by_hand,
            name=example.name,
        )


def with_all_animals(frames: Sequence[Example]) -> list[Example]:
    """The fullest frames of each recording: an animal without labels would teach that it is background.

    A recording with mere corrections is taken to have as many animals as the fullest frame of all.
    """
    counts = [len(animals_of(each)) for each in frames]
    by_recording: dict[str, list[int]] = {}
    for each, count in zip(frames, counts, strict=True):
        if each.labelled.all(1).any():
            by_recording.setdefault(each.recording, []).append(count)
    most = {recording: max(own) for recording, own in by_recording.items() if len(own) >= COUNTED_FRAMES}
    overall = max(counts, default=0)
    return [
        each for each, count in zip(frames, counts, strict=True) if count >= most.get(each.recording, overall)
    ]


def mirrored_share(body: Body) -> float:
    """Of the crops. Mirror images of another shape would spoil a good alignment."""
    if body.has_unnamed_pair:  # two ears change places in a mirror, but the fins on back and belly do not
        return 0.0
    return 0.5 if body.is_symmetric else 0.5 * body.looseness


def partners_of(body: Body) -> list[int]:
    return list(body.partners or range(len(body.shape)))


def with_mirror_images(animals: Complex[np.ndarray, "K P"], body: Body) -> Complex[np.ndarray, "M P"]:
    """The animals, and mirror images in the proportion in which the net sees them."""
    share = mirrored_share(body)
    chosen = np.linspace(0, len(animals) - 1, int(len(animals) * share / (1 - share))).astype(int)
    return np.concatenate([animals, -animals[chosen][:, partners_of(body)].conj()])


def with_cover(
    image: Image, points: Points, rng: np.random.Generator
) -> tuple[Image, Bool[np.ndarray, " P"]]:
    """The image under an ellipse of one colour, or of its own corner enlarged; and the points below."""
    height, width = image.shape[:2]
    mask = np.zeros((height, width), np.uint8)
    centre = tuple(rng.uniform(0, (width, height)).tolist())
    axes = tuple((np.exp(rng.uniform(np.log(0.15), np.log(1.5))) * rng.uniform(0.6, 1.4, 2) * width).tolist())
    cv2.ellipse(mask, (centre, axes, rng.uniform(0, 180)), (1,), -1)
    if rng.random() < 0.5:
        cover = np.full_like(image, np.clip(rng.integers(256) + rng.normal(0, 20, 3), 0, 255))
    else:
        corner = np.rot90(image, int(rng.integers(4)))[: height // 4, : width // 4]
        cover = cv2.resize(np.ascontiguousarray(corner), (width, height))
    column, row = np.clip(np.nan_to_num(as_xy(points)), 0, (width - 1, height - 1)).astype(int).T
    return np.where(mask[..., None] > 0, cover, image), mask[row, column] > 0


def mirrored(example: Example, partners: Sequence[int]) -> Example:
    """The example in a mirror, where each part becomes its partner."""
    right_edge = example.place.to_frame(example.image.shape[1])
    place = Pose(-np.conj(right_edge), example.place.turn)
    return replace(
        example,
        image=example.image[:, ::-1],
        points=-example.points[:, partners].conj(),
        place=place,
        hidden=None if example.hidden is None else example.hidden[:, partners],
        guide=-example.outlines[:, partners].conj(),
    )


def animals_of(example: Example) -> Complex[np.ndarray, "K P"]:
    return with_pose(example.outlines)


def with_pose(animals: Complex[np.ndarray, "A P"]) -> Complex[np.ndarray, "K P"]:
    return animals[has_pose(animals)]


def has_pose(animals: Complex[np.ndarray, "A P"]) -> Bool[np.ndarray, " A"]:
    """Which have enough labels to give a pose."""
    return np.isfinite(animals).sum(1) >= min(2, animals.shape[1])


def is_inside(points: Points, size: tuple[int, int]) -> Bool[np.ndarray, " P"]:
    return (points.real > 0) & (points.real < size[1]) & (points.imag > 0) & (points.imag < size[0])


def middle(body: Body) -> complex:
    return complex(body.size[1], body.size[0]) / 2


def normal(rng: np.random.Generator, deviation: float) -> complex:
    return complex(*rng.normal(0, deviation, 2))


def one_of(items: Sequence | np.ndarray, rng: np.random.Generator) -> Any:
    return items[int(rng.integers(len(items)))]
