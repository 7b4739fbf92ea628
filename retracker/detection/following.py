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
from retracker.detection.looking import NUM_CANDIDATES, Observer, Sighting

# Scores of a sighting.
SEEN = 0.3  # from which it is an animal
SURE = 0.6  # below which something better is searched for
BETTER = 0.1  # by which that must be better
# Distances, in body lengths.
ALIGNED = 0.15  # a crop that is less off is not cut again
SAME_ANIMAL = 0.15  # median distance of two sightings' parts
SAME_PLACE = 0.3
MAX_LOOKS = 3  # at one animal in one frame
NUM_ANGLES = 6  # in which a centre is tried,
SIZES = 2.0 ** np.arange(-2, 3)  # and relative sizes, as far as the labels have such
VIEWS_PER_FRAME = 6  # of a search, on average: a small animal in a large frame has hundreds
PATIENCE = 15  # frames for which a place without an animal is not tried again
UNSEEN_PX = 1e6  # animals that were never seen wait so far apart on the right, and are numbered from the left
WORTH_CARRYING = 0.03  # probability of a candidate; it is below SEEN, so a sighting has some
FLOW_WINDOW, FLOW_LEVELS, FLOW_RETURN_PX = (15, 15), 2, 1.5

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
        self.observer, self.body = observer, observer.body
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
                waiting.append((image, [pose and start(image, pose) for pose in poses]))
                if len(waiting) == 2:
                    yield self.step(*waiting.pop(0))
            for image, looks in waiting:
                yield self.step(image, looks)

    def step(self, image: Image, looks: Looks) -> Candidates:
        self.earlier_poses = list(self.poses)
        sightings: Sightings = []
        for pose, look in zip(self.poses, looks, strict=True):
            sighting = look and look()
            if pose and (sighting is None or self.misalignment(pose, sighting) > ALIGNED):
                (sighting,) = self.observer.look(image, [pose])
            sightings.append(sighting and self.aligned(image, sighting))
        sightings = self.without_doubles(sightings)

        self.tried = [(place, frames - 1) for place, frames in self.tried if frames > 1]
        self.credit += VIEWS_PER_FRAME
        if any(score(each) < SURE for each in sightings):
            sightings = self.with_found(sightings, self.search(image, sightings))
        return self.noted([each if score(each) >= SEEN else None for each in sightings])

    def pose_of(self, sighting: Sighting) -> Pose:
        return self.body.fit(
            sighting.points[:, 0], sighting.probability[:, 0] ** 2 + 1e-6, sighting.pose.turn
        )

    def misalignment(self, pose: Pose, sighting: Sighting) -> float:
        """How far the ends of a body in a pose are from where the crop expects them, in body lengths."""
        crop = sighting.pose
        return float(abs(crop.to_crop(pose.centre)) / self.body.length + abs(pose.turn / crop.turn - 1) / 2)

    def aligned(self, image: Image, sighting: Sighting) -> Sighting:
        """Look again while the parts that were found say that the crop is off."""
        for _ in range(MAX_LOOKS - 1):
            pose = self.pose_of(sighting)
            if sighting.score < SEEN / 2 or self.misalignment(pose, sighting) < ALIGNED:
                break
            (again,) = self.observer.look(image, [pose])
            if again.score < sighting.score - BETTER:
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
        limit = SAME_ANIMAL * self.body.length * abs(sighting.pose.turn)
        seen = [each for each in others if each and each.score >= SEEN]
        return any(np.median(abs(sighting.points[:, 0] - each.points[:, 0])) < limit for each in seen)

    def search(self, image: Image, sightings: Sightings) -> list[Sighting]:
        """Animals at the likeliest centres of the whole frame, but for those that are surely seen."""
        sure = [each for each in sightings if each and each.score >= SURE]
        wanted = len(sightings) - len(sure)
        taken = [self.pose_of(each).centre for each in sure] + [place for place, _ in self.tried]
        radius = SAME_PLACE * self.body.length * abs(self.body.turn)
        low, high = np.array(self.body.scales) / abs(self.body.turn)
        sizes = SIZES[(low <= SIZES) & (high >= SIZES)]
        turns = (
            self.body.turn * np.outer(sizes, np.exp(2j * np.pi * np.arange(NUM_ANGLES) / NUM_ANGLES)).ravel()
        )
        found: list[Sighting] = []
        attempts = wanted + 1
        for centre in self.observer.centres(image, self.views_to_search(image), len(sightings) + 2).tolist():
            if any(abs(centre - place) < radius for place in taken):
                continue
            taken.append(centre)
            turned = self.observer.look(image, [Pose(centre, turn) for turn in turns.tolist()])
            sighting = self.aligned(image, max(turned, key=score))
            is_new = sighting.score >= SEEN and not self.is_among(sighting, sure + found)
            found += [sighting] * is_new
            if not is_new or sighting.score < SURE:
                self.tried.append((centre, PATIENCE))
            attempts -= 1
            if not attempts or sum(each.score >= SURE for each in found) == wanted:
                break
        return found

    def views_to_search(self, image: Image) -> list[Pose]:
        """All wide views after a long time without a search, else the next few in turn."""
        views = wide_views(self.body, image.shape[:2])
        count = min(len(views), self.credit)
        first, self.next_view, self.credit = self.next_view, (self.next_view + count) % len(views), 0
        return [views[(first + n) % len(views)] for n in range(count)]

    def with_found(self, sightings: Sightings, found: list[Sighting]) -> Sightings:
        """Give what was found to the nearest unsure animals, where it is better than what they have."""
        sightings = list(sightings)
        unsure = [n for n, each in enumerate(sightings) if score(each) < SURE]
        found = sorted(found, key=score, reverse=True)[: len(unsure)]
        places = [pose.centre if (pose := self.poses[n]) else UNSEEN_PX * (n + 1) for n in unsure]
        distances = abs(np.subtract.outer(places, [each.pose.centre for each in found]))
        # An animal that is still seen leaves its place only if no other is missing.
        is_seen = np.array([score(sightings[n]) >= SEEN for n in unsure])[:, None]
        distances[is_seen & (distances > self.body.length * abs(self.body.turn))] += UNSEEN_PX * (
            len(sightings) + 1
        )
        for row, column in zip(*linear_sum_assignment(distances**2), strict=True):
            n, better = unsure[row], found[column]
            others = sightings[:n] + sightings[n + 1 :]
            if better.score > score(sightings[n]) + BETTER and not self.is_among(better, others):
                sightings[n] = better
        return sightings

    def noted(self, sightings: Sightings) -> Candidates:
        """Move each crop onto its animal. One that is not seen rests in its last pose, with probability 0."""
        shape = len(sightings), len(self.body.shape), NUM_CANDIDATES
        points, flow = np.full((2, *shape), np.nan, np.complex64)
        probability = np.zeros(shape, np.float32)
        for n, sighting in enumerate(sightings):
            before, self.glimpses[n] = self.glimpses[n], None
            if sighting is not None:
                likely = np.where(sighting.probability >= WORTH_CARRYING, sighting.points, np.nan)
                now = Glimpse(sighting.pose, cv2.cvtColor(sighting.crop, cv2.COLOR_RGB2GRAY), likely)
                self.poses[n], self.glimpses[n] = self.pose_of(sighting), now
                points[n], probability[n] = sighting.points, sighting.probability
                flow[n] = np.nan if before is None else carried(before, now)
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


def carried(before: Glimpse, now: Glimpse) -> Complex[np.ndarray, "P K"]:
    """Where Lucas-Kanade takes the candidates of a crop in the next one; NaN unless it also leads back."""
    height, width = now.grey.shape
    middle = complex(width - 1, height - 1) / 2
    is_likely = np.isfinite(before.points)
    start = as_xy(before.pose.to_crop(before.points[is_likely]) + middle).astype(np.float32)
    settings: dict[str, Any] = {"nextPts": None, "winSize": FLOW_WINDOW, "maxLevel": FLOW_LEVELS}
    end, is_found, _ = cv2.calcOpticalFlowPyrLK(before.grey, now.grey, start, **settings)
    back, is_back, _ = cv2.calcOpticalFlowPyrLK(now.grey, before.grey, end, **settings)
    is_kept = np.logical_and(is_found, is_back).ravel() & (abs(as_complex(back - start)) < FLOW_RETURN_PX)
    points = before.points.copy()
    points[is_likely] = np.where(is_kept, now.pose.to_frame(as_complex(end) - middle), np.nan)
    return points
