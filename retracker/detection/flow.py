"""Carry an animal's candidates into the next frame by Lucas-Kanade, and check whether that can be trusted."""

from collections.abc import Mapping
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
    def from_state(cls, state: Mapping[str, torch.Tensor]) -> "Carry":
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

    def advance(self, carry: Carry, glimpse: Glimpse, image: Image) -> Carry | None:
        """Carry a look from its latest ``glimpse`` into the next frame; None if the first step fails.

        Candidates without a flow move with the animal.
        """
        before = carry.sighting
        # The crop keeps its turn: a new one at each look would disturb the flow in the rhythm of the looks.
        pose = Pose(before.pose.centre + carry.velocity, before.pose.turn)
        now = replace(before, pose=pose, crop=cut(image, pose, before.crop.shape[:2]))
        flow = self.flow(glimpse, glimpse_of(now, self.settings))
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

    def flow(self, before: Glimpse, now: Glimpse) -> Complex[np.ndarray, "P K"]:
        """Refine the flow in a small window: a large one damps a paw's tremor by the still body beside it."""
        flow = carried(before, now, self.settings)
        is_known = np.isfinite(flow)
        if not is_known.any():
            return flow
        start = as_xy(before.in_crop[is_known]).astype(np.float32)
        guess = as_xy(now._replace(points=flow).in_crop[is_known]).astype(np.float32)
        window = self.schedule.core, self.schedule.core
        options: dict[str, Any] = {"winSize": window, "maxLevel": 0, "flags": cv2.OPTFLOW_USE_INITIAL_FLOW}
        end, is_found, _ = cv2.calcOpticalFlowPyrLK(before.grey, now.grey, start, guess.copy(), **options)
        shift = as_complex(end - guess)
        is_kept = is_found.ravel().astype(bool) & (abs(shift) < self.settings.flow_return)
        flow[is_known] += np.where(is_kept, shift * now.pose.turn, 0)
        return flow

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
