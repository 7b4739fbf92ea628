"""Carry an animal's candidates into the next frame by Lucas-Kanade, and check whether that can be trusted."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any, NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Complex, Float, UInt8

from retracker.detection.body import Body, Pose, as_complex, as_xy
from retracker.detection.crops import Image, cut
from retracker.detection.looking import Sighting
from retracker.detection.schedule import Schedule
from retracker.detection.settings import FollowingSettings

NOISE = 2.0  # grey levels: a plain patch counts as having this much contrast
MIN_WINDOW = 3  # pixels: the smallest that OpenCV takes


class Glimpse(NamedTuple):
    """What the optical flow needs of a sighting."""

    pose: Pose
    grey: UInt8[np.ndarray, "h w"]
    points: Complex[np.ndarray, "P K"]  # NaN for unlikely candidates

    @property
    def in_crop(self) -> Complex[np.ndarray, "P K"]:
        """The points in OpenCV's coordinates."""
        return self.pose.to_crop(self.points) + middle_of(self.grey)


class Carry(NamedTuple):
    """A look of the net, as the flow has carried it into the latest frame."""

    sighting: Sighting
    patches: Float[np.ndarray, "S pixels"]  # around the checked candidates and the hidden parts, at the look
    hidden: Complex[np.ndarray, " H"]  # where those parts would appear, from the sighting's centre
    velocity: complex  # of the animal, in pixels per frame
    age: int  # frames since the look
    flow: Complex[np.ndarray, "P K"]  # where it took the candidates of the frame before; NaN: not known
    is_trusted: bool  # it has passed the checks

    def state_dict(self) -> dict[str, Any]:
        fields = self._asdict()
        fields |= asdict(fields.pop("sighting"))
        return {name: torch.from_numpy(np.array(value)) for name, value in fields.items()}

    @classmethod
    def from_state(cls, state: Mapping[str, torch.Tensor]) -> Carry:
        fields: dict[str, Any] = {name: x.numpy() if x.ndim else x.item() for name, x in state.items()}
        fields["pose"] = Pose(*fields["pose"].tolist())
        own = {name: fields.pop(name) for name in cls._fields if name != "sighting"}
        return cls(Sighting(**fields), **own)


def glimpse_of(sighting: Sighting, settings: FollowingSettings) -> Glimpse:
    least = min(settings.worth_carrying, sighting.probability.max())
    likely = np.where(sighting.probability >= least, sighting.points, np.nan)
    return Glimpse(sighting.pose, cv2.cvtColor(sighting.crop, cv2.COLOR_RGB2GRAY), likely)


def carried(before: Glimpse, now: Glimpse, settings: FollowingSettings) -> Complex[np.ndarray, "P K"]:
    """Find the candidates of a crop in the next one; NaN where the flow does not also lead back."""
    is_likely = np.isfinite(before.points)
    start = as_xy(before.in_crop[is_likely]).astype(np.float32)
    window = settings.flow_window, settings.flow_window
    options: dict[str, Any] = {"nextPts": None, "winSize": window, "maxLevel": settings.flow_levels}
    end, is_found, _ = cv2.calcOpticalFlowPyrLK(before.grey, now.grey, start, **options)
    back, is_back, _ = cv2.calcOpticalFlowPyrLK(now.grey, before.grey, end, **options)
    returns = abs(as_complex(back - start)) < settings.flow_return
    is_kept = np.logical_and(is_found, is_back).ravel() & returns
    points = before.points.copy()
    points[is_likely] = np.where(is_kept, now.pose.to_frame(as_complex(end) - middle_of(now.grey)), np.nan)
    return points


def middle_of(grey: UInt8[np.ndarray, "h w"]) -> complex:
    height, width = grey.shape
    return complex(width - 1, height - 1) / 2


def regions_around(
    points: Complex[np.ndarray, "*B"], images: Sequence[Image], scale: float, margin: int
) -> tuple[list[Image], Pose]:
    """Cut one box out of frames, and average it over cells of about ``scale`` pixels that never move.

    The margin is in cells. Also returns the pose of OpenCV's coordinates in the box.
    """
    height, width = images[0].shape[:2]
    cell = max(1, min(round(scale), height, width))
    limit = np.array([width, height]) // cell
    cells = (as_xy(points.ravel()) // cell).astype(int)
    left, top = (cells.min(0) - margin).clip(0, limit - 1).tolist()
    right, bottom = (cells.max(0) + margin + 1).clip(1, limit).tolist()
    box = np.s_[top * cell : bottom * cell, left * cell : right * cell]
    size = right - left, bottom - top
    regions = [cv2.resize(image[box], size, interpolation=cv2.INTER_AREA) for image in images]
    return regions, Pose(complex(left + 0.5, top + 0.5) * cell, complex(cell))


class Carrier:
    """Lets the optical flow stand in for the net."""

    def __init__(self, body: Body, settings: FollowingSettings, schedule: Schedule) -> None:
        self.body = body
        self.settings = settings
        self.schedule = schedule
        self.max_drift = schedule.max_drift * body.length  # pixels of a crop

    def start(self, sighting: Sighting, pose: Pose, velocity: complex) -> Carry | None:
        """Begin to carry a look; None if the net is undecided, so that further looks would tell more."""
        probability = self.probability_near(sighting, sighting.points[:, :1])
        belief = np.sqrt(probability)  # as in decoding, which may still choose a faint candidate
        if np.minimum(belief, 1 - belief).mean() > self.schedule.max_doubt:
            return None
        is_hidden = sighting.probability[:, 0] < self.schedule.checked
        hidden = pose.to_frame(self.body.shape[is_hidden]) - sighting.centre
        patches = self.patches(sighting, hidden)
        return Carry(sighting, patches, hidden, velocity, age=0, flow=sighting.points, is_trusted=True)

    def advance(self, carry: Carry, glimpse: Glimpse, previous: Image, image: Image) -> Carry | None:
        """Carry a look from its ``glimpse`` of one frame into the next; None if the first step fails.

        Candidates without a flow move with the animal.
        """
        before = carry.sighting
        pose = Pose(before.pose.centre + carry.velocity, before.pose.turn)
        now = replace(before, pose=pose, crop=cut(image, pose, before.crop.shape[:2]))
        flow = carried(glimpse, glimpse_of(now, self.settings), self.settings)
        flow = self.refined(flow, glimpse, previous, image)
        steps = (flow - before.points)[before.probability >= self.schedule.checked]
        known = steps[np.isfinite(steps)]
        velocity = complex(known.mean()) if len(known) else 0j
        points = np.where(np.isnan(flow), before.points + velocity, flow)
        now = replace(now, points=points, centre=before.centre + velocity)

        # The flow also leads back where it follows something that slowly covers a part.
        change = (self.patches(now, carry.hidden) - carry.patches).std(1) / (carry.patches.std(1) + NOISE)
        is_trusted = 0 < len(known) == len(steps) and bool(change.max() <= self.schedule.max_change)
        if not is_trusted and not carry.age:
            return None
        return Carry(now, carry.patches, carry.hidden, velocity, carry.age + 1, flow, is_trusted)

    def refined(
        self, flow: Complex[np.ndarray, "P K"], before: Glimpse, previous: Image, image: Image
    ) -> Complex[np.ndarray, "P K"]:
        """Refine the flow in a small window: a large one damps a paw's tremor by the still body beside it.

        It reads the frames, not the crops. The flow's error depends on where a part lies between pixels, and
        each look aligns the crop with the body again, so errors in crops repeat at the rate of the looks.
        """
        is_known = np.isfinite(flow)
        if not is_known.any():
            return flow
        scale = abs(before.pose.turn)
        points = np.stack([before.points[is_known], flow[is_known]])
        regions, grid = regions_around(points, (previous, image), scale, margin=self.schedule.core)
        start, guess = as_xy(grid.to_crop(points)).astype(np.float32)
        side = max(MIN_WINDOW, round(self.schedule.core * scale / abs(grid.turn)))
        options: dict[str, Any] = {
            "winSize": (side, side),
            "maxLevel": 0,
            "flags": cv2.OPTFLOW_USE_INITIAL_FLOW,
        }
        end, is_found, _ = cv2.calcOpticalFlowPyrLK(regions[0], regions[1], start, guess.copy(), **options)
        shift = as_complex(end - guess) * grid.turn
        is_kept = is_found.ravel().astype(bool) & (abs(shift) < self.settings.flow_return * scale)
        refined = flow.copy()
        refined[is_known] += np.where(is_kept, shift, 0)
        return refined

    def patches(self, sighting: Sighting, hidden: Complex[np.ndarray, " H"]) -> Float[np.ndarray, "S pixels"]:
        """Read the flow's window around each checked candidate, and where a hidden part would appear."""
        grey = cv2.cvtColor(sighting.crop, cv2.COLOR_RGB2GRAY)
        checked = sighting.points[sighting.probability >= self.schedule.checked]
        points = np.append(checked, sighting.centre + hidden)
        centres = as_xy(sighting.pose.to_crop(points) + middle_of(grey)).tolist()
        side = self.settings.flow_window
        patches = [cv2.getRectSubPix(grey, (side, side), xy, patchType=cv2.CV_32F) for xy in centres]
        return np.reshape(patches, (-1, side * side))

    def foresees(self, flow: Complex[np.ndarray, "P K"], sighting: Sighting) -> Bool[np.ndarray, " S"]:
        """Say for each likely part whether the flow has taken a candidate to where the net sees it."""
        arrives = abs(flow - sighting.points[:, :1]) < self.max_drift * abs(sighting.pose.turn)
        return arrives.any(1)[sighting.probability[:, 0] >= self.schedule.checked]

    def agree(self, one: Sighting, other: Sighting) -> Bool[np.ndarray, " P"]:
        """Find the parts whose likeliest places are about as probable in two sightings of one frame."""
        places = np.concatenate([one.points[:, :1], other.points[:, :1]], axis=1)
        change = self.probability_near(one, places) - self.probability_near(other, places)
        return abs(change).max(1) <= self.schedule.max_surprise

    def probability_near(
        self, sighting: Sighting, places: Complex[np.ndarray, "P N"]
    ) -> Float[np.ndarray, "P N"]:
        """Add up each part's candidates that lie at one of its places, but for drift."""
        distances = abs(sighting.points[:, None] - places[..., None]) / abs(sighting.pose.turn)
        return (sighting.probability[:, None] * (distances < self.max_drift)).sum(-1)

    def is_refuted(self, carry: Carry, sighting: Sighting) -> bool:
        """Whether a look casts doubt on the frames before it. A part whose flow has just failed does not."""
        has_failed = np.isnan(carry.flow[:, 0]) & (carry.sighting.probability[:, 0] >= self.schedule.checked)
        return not (self.agree(carry.sighting, sighting) | has_failed).all()
