"""Follow animals from frame to frame: keep a crop on each, and search for those that are lost."""

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Complex, UInt8
from scipy.optimize import linear_sum_assignment

from retracker.detection.body import Pose, as_complex, as_xy
from retracker.detection.crops import Image, wide_views
from retracker.detection.decoding import Candidates
from retracker.detection.looking import Observer, Sighting
from retracker.detection.settings import FollowingSettings

UNSEEN_PX = 1e6  # animals that were never seen wait so far apart on the right, and are numbered from the left

Sightings = list[Sighting | None]
Looks = list[Callable[[], Sighting] | None]  # that have been started


class Glimpse(NamedTuple):
    """What the optical flow needs of a sighting."""

    pose: Pose
    grey: UInt8[np.ndarray, "h w"]
    points: Complex[np.ndarray, "P K"]  # NaN for unlikely candidates


class Follower:
    """Finds the candidates of a number of animals in one frame after another."""

    def __init__(self, observer: Observer, num_animals: int) -> None:
        self.observer, self.body, self.settings = observer, observer.body, observer.settings
        self.poses: list[Pose | None] = [None] * num_animals  # where each was last seen
        self.earlier_poses = list(self.poses)  # a frame before that
        self.glimpses: list[Glimpse | None] = [None] * num_animals  # of the frame before
        self.tried: list[tuple[complex, int]] = []  # places without an animal, and for how many more frames
        self.credit, self.next_view = sys.maxsize, 0  # wide views that may be searched, and the first of them

    def follow(self, images: Iterable[Image]) -> Iterator[Candidates]:
        """The candidates of each frame, as a clip of one.

        The first look is at the poses of two frames before, so that two frames are in the net at once.
        """
        with self.observer.looking_ahead() as start:
            waiting: list[tuple[Image, Looks]] = []
            for image in images:
                poses = self.poses if waiting else self.earlier_poses
                waiting.append((image, [pose and start(image, self.body.crop_at(pose)) for pose in poses]))
                if len(waiting) == 2:
                    yield self.step(*waiting.pop(0))
            for image, looks in waiting:
                yield self.step(image, looks)

    def step(self, image: Image, looks: Looks) -> Candidates:
        self.earlier_poses = list(self.poses)
        sightings: Sightings = []
        for pose, look in zip(self.poses, looks, strict=True):
            sighting = None if look is None else look()
            if pose and (sighting is None or not self.is_aligned(pose, sighting)):
                (sighting,) = self.observer.look(image, [self.body.crop_at(pose)])
            sightings.append(sighting and self.aligned(image, sighting))
        sightings = self.without_doubles(sightings)

        self.tried = [(place, frames - 1) for place, frames in self.tried if frames > 1]
        is_lost = [score(each) < self.settings.seen for each in sightings]
        has_vanished = any(lost and glimpse for lost, glimpse in zip(is_lost, self.glimpses, strict=True))
        if has_vanished and self.settings.retries_after_loss:
            self.tried = []  # an animal that was seen a frame ago may be at any of those places
        self.credit += self.settings.views_per_frame
        if any(score(each) < self.settings.sure for each in sightings):
            sightings = self.with_found(sightings, self.search(image, sightings))
        return self.noted([each if score(each) >= self.settings.seen else None for each in sightings])

    def pose_of(self, sighting: Sighting) -> Pose:
        """By its parts. One wrong part among few would pull the crop away, so the net's centre counts."""
        weights = sighting.probability[:, 0] ** 2 + 1e-6
        centre, turn = self.body.fit(sighting.points[:, 0], weights, sighting.pose.turn)
        trust = self.body.looseness * sighting.centre_probability
        return Pose(centre + trust * (sighting.centre - centre), turn)

    def is_aligned(self, pose: Pose, sighting: Sighting) -> bool:
        """Whether the crop for a pose is so near to that of a sighting that the net has learnt the rest."""
        wanted, crop = self.body.crop_at(pose), sighting.pose
        offset = abs(crop.to_crop(wanted.centre)) / self.body.length + abs(wanted.turn / crop.turn - 1) / 2
        return bool(offset < self.settings.aligned + self.body.pose_error)

    def aligned(self, image: Image, sighting: Sighting) -> Sighting:
        """Look again while the parts that were found say that the crop is off."""
        for _ in range(self.settings.max_looks - 1):
            pose = self.pose_of(sighting)
            if sighting.score < self.settings.seen / 2 or self.is_aligned(pose, sighting):
                break
            (again,) = self.observer.look(image, [self.body.crop_at(pose)])
            if again.score < sighting.score - self.settings.better:
                break
            sighting = again
        return sighting

    def without_doubles(self, sightings: Sightings) -> Sightings:
        """Where two crops have come to show one animal, it is the one that had the shorter way there."""
        ways = {
            n: abs(pose.to_frame(self.body.shape) - sighting.points[:, 0]).mean()
            for n, (pose, sighting) in enumerate(zip(self.poses, sightings, strict=True))
            if pose and sighting
        }
        kept: Sightings = [None] * len(sightings)
        for n in sorted(ways, key=ways.__getitem__):
            if (sighting := sightings[n]) and not self.is_among(sighting, kept):
                kept[n] = sighting
        return kept

    def is_among(self, sighting: Sighting, others: Sequence[Sighting | None]) -> bool:
        seen = [each for each in others if each and each.score >= self.settings.seen]
        return any(self.shows(sighting, each) for each in seen)

    def shows(self, sighting: Sighting, other: Sighting) -> bool:
        """Whether a sighting is of another's animal: of the whole, or of a piece that passes for a whole."""
        points, theirs = sighting.points[:, 0], other.points[:, 0]
        length = self.body.length * abs(sighting.pose.turn)
        if np.median(abs(points - theirs)) < self.settings.same_animal * length:
            return True
        radius = self.settings.same_part * self.body.length * abs(other.pose.turn)
        is_taken = abs(points[:, None] - theirs) < radius
        probability = sighting.probability[:, 0]
        return bool(probability @ (is_taken * other.probability[:, 0]).max(1) > probability.sum() / 2)

    def search(self, image: Image, sightings: Sightings) -> list[Sighting]:
        """Animals at the likeliest centres of the whole frame, but for those that are surely seen."""
        sure = [each for each in sightings if each and each.score >= self.settings.sure]
        wanted = len(sightings) - len(sure)
        taken = [self.pose_of(each).centre for each in sure] + [place for place, _ in self.tried]
        radius = self.settings.same_place * self.body.length * abs(self.body.turn)
        found: list[Sighting] = []
        attempts = wanted + 1
        for centre in self.observer.centres(image, self.views_to_search(image), len(sightings) + 2).tolist():
            if any(abs(centre - place) < radius for place in taken):
                continue
            taken.append(centre)
            sighting = self.aligned(
                image, self.first_look(image, centre, self.sizes_to_try([*sightings, *found]))
            )
            is_new = sighting.score >= self.settings.seen and not self.is_among(sighting, sure + found)
            if is_new:
                found.append(sighting)
            if not is_new or sighting.score < self.settings.sure:
                self.tried.append((centre, self.settings.patience))
            attempts -= 1
            if not attempts or sum(each.score >= self.settings.sure for each in found) == wanted:
                break
        return found

    def first_look(self, image: Image, centre: complex, sizes: Sequence[float]) -> Sighting:
        """The best look at a place, in all directions. One size after another is tried while it is unsure."""
        count = 1 if self.body.is_upright else self.settings.num_angles
        turns = self.body.turn * np.exp(2j * np.pi * np.arange(count) / count)
        looks: list[Sighting] = []
        for size in sizes:
            looks += self.observer.look(image, [Pose(centre, turn) for turn in (size * turns).tolist()])
            if max(map(score, looks)) >= self.settings.sure:
                break
        return max(looks, key=score)

    def sizes_to_try(self, sightings: Sightings) -> list[float]:
        """Relative to the usual one, the likeliest first.

        Animals that are surely seen tell how large others are: at another size, a piece may pass for a whole.
        """
        usual = abs(self.body.turn)
        sure = [each for each in sightings if each and each.score >= self.settings.sure]
        likeliest = float(np.median([abs(each.pose.turn) for each in sure] or usual)) / usual
        narrowing = self.settings.narrowing if sure else 1.0
        low, high = np.array(self.body.scales) / usual
        sizes = [2.0**octave for octave in range(-self.settings.octaves, self.settings.octaves + 1)]
        first, *others = sorted(sizes, key=lambda size: abs(np.log(size / likeliest)))
        return [first, *(size for size in others if low * narrowing <= size <= high / narrowing)]

    def views_to_search(self, image: Image) -> list[Pose]:
        """All wide views after a long time without a search, else the next few in turn."""
        views = wide_views(self.body, image.shape[:2])
        count = min(len(views), self.credit)
        first, self.next_view, self.credit = self.next_view, (self.next_view + count) % len(views), 0
        return [views[(first + n) % len(views)] for n in range(count)]

    def with_found(self, sightings: Sightings, found: list[Sighting]) -> Sightings:
        """Give what was found to the nearest unsure animals, where it is better than what they have."""
        sightings = list(sightings)
        unsure = [n for n, each in enumerate(sightings) if score(each) < self.settings.sure]
        found = sorted(found, key=score, reverse=True)[: len(unsure)]
        places = [pose.centre if (pose := self.poses[n]) else UNSEEN_PX * (n + 1) for n in unsure]
        distances = abs(np.subtract.outer(places, [each.pose.centre for each in found]))
        # An animal that is still seen leaves its place only if no other is missing.
        is_seen = np.array([score(sightings[n]) >= self.settings.seen for n in unsure])[:, None]
        distances[is_seen & (distances > self.body.length * abs(self.body.turn))] += UNSEEN_PX * (
            len(sightings) + 1
        )
        for row, column in zip(*linear_sum_assignment(distances**2), strict=True):
            n, better = unsure[row], found[column]
            others = sightings[:n] + sightings[n + 1 :]
            if better.score > score(sightings[n]) + self.settings.better and not self.is_among(
                better, others
            ):
                sightings[n] = better
        return sightings

    def noted(self, sightings: Sightings) -> Candidates:
        """Move each crop onto its animal. One that is not seen rests in its last pose, with probability 0."""
        shape = len(sightings), len(self.body.shape), self.settings.num_candidates
        points, flow = np.full((2, *shape), np.nan, np.complex64)
        probability = np.zeros(shape, np.float32)
        for n, sighting in enumerate(sightings):
            before, self.glimpses[n] = self.glimpses[n], None
            if sighting is not None:
                least = min(self.settings.worth_carrying, sighting.probability.max())
                likely = np.where(sighting.probability >= least, sighting.points, np.nan)
                now = Glimpse(sighting.pose, cv2.cvtColor(sighting.crop, cv2.COLOR_RGB2GRAY), likely)
                self.poses[n], self.glimpses[n] = self.pose_of(sighting), now
                points[n], probability[n] = sighting.points, sighting.probability
                flow[n] = np.nan if before is None else carried(before, now, self.settings)
        centre, turn = np.array([pose or Pose(0, self.body.turn) for pose in self.poses], np.complex64).T
        resting = (centre[:, None] + turn[:, None] * self.body.shape).astype(np.complex64)
        points = np.where(np.isnan(points), resting[..., None], points)
        axis = turn * np.float32(self.body.length)
        return Candidates(points=points, probability=probability, carried=flow, centre=centre, axis=axis)[
            np.s_[None,]
        ]

    def state_dict(self) -> dict[str, Any]:
        def tensors(values: Sequence | None) -> list[torch.Tensor] | None:
            return None if values is None else [torch.from_numpy(np.array(value)) for value in values]

        names = "poses", "earlier_poses", "glimpses", "tried"
        lists = {name: [tensors(each) for each in getattr(self, name)] for name in names}
        return lists | {"search": [self.credit, self.next_view]}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        for name in ("poses", "earlier_poses"):
            setattr(self, name, [each and Pose(*map(complex, each)) for each in state[name]])
        self.credit, self.next_view = state["search"]
        self.tried = [(complex(place), int(frames)) for place, frames in state["tried"]]
        self.glimpses = [
            each and Glimpse(Pose(*each[0].tolist()), each[1].numpy(), each[2].numpy())
            for each in state["glimpses"]
        ]


def score(sighting: Sighting | None) -> float:
    return 0.0 if sighting is None else sighting.score


def carried(before: Glimpse, now: Glimpse, settings: FollowingSettings) -> Complex[np.ndarray, "P K"]:
    """Where Lucas-Kanade takes the candidates of a crop in the next one; NaN unless it also leads back."""
    height, width = now.grey.shape
    middle = complex(width - 1, height - 1) / 2
    is_likely = np.isfinite(before.points)
    start = as_xy(before.pose.to_crop(before.points[is_likely]) + middle).astype(np.float32)
    window = settings.flow_window, settings.flow_window
    options: dict[str, Any] = {"nextPts": None, "winSize": window, "maxLevel": settings.flow_levels}
    end, is_found, _ = cv2.calcOpticalFlowPyrLK(before.grey, now.grey, start, **options)
    back, is_back, _ = cv2.calcOpticalFlowPyrLK(now.grey, before.grey, end, **options)
    returns = abs(as_complex(back - start)) < settings.flow_return
    is_kept = np.logical_and(is_found, is_back).ravel() & returns
    points = before.points.copy()
    points[is_likely] = np.where(is_kept, now.pose.to_frame(as_complex(end) - middle), np.nan)
    return points
