"""Follow animals from frame to frame: keep a crop on each, and search for those that are lost."""

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
import torch
from jaxtyping import Complex
from scipy.optimize import linear_sum_assignment

from retracker.detection.body import Pose
from retracker.detection.crops import Image, wide_views
from retracker.detection.decoding import Candidates
from retracker.detection.flow import Carrier, Carry, Glimpse, carried, glimpse_of
from retracker.detection.looking import Observer, Sighting
from retracker.detection.schedule import EVERY_FRAME, Schedule
from retracker.detection.vacancy import Vacancy

UNSEEN_PX = 1e6  # animals that were never seen wait so far apart on the right, and are numbered from the left

Sightings = list[Sighting | None]
Looks = list[Callable[[], Sighting] | None]  # that have been started


class Follower:
    """Finds the candidates of a number of animals in one frame after another.

    As far as the ``schedule`` allows, the optical flow stands in for the net, and vain searches pause.
    """

    def __init__(self, observer: Observer, num_animals: int, schedule: Schedule = EVERY_FRAME) -> None:
        self.observer, self.body, self.settings = observer, observer.body, observer.settings
        self.poses: list[Pose | None] = [None] * num_animals  # where each was last seen
        self.earlier_poses = list(self.poses)  # a frame before that
        self.glimpses: list[Glimpse | None] = [None] * num_animals  # of the frame before
        self.tried: list[tuple[complex, int]] = []  # places without an animal, and for how many more frames
        self.credit, self.next_view = sys.maxsize, 0  # wide views that may be searched, and the first of them
        self.schedule = schedule
        self.carrier = Carrier(self.body, self.settings, schedule)
        self.carries: list[Carry | None] = [None] * num_animals  # None: the net looks in the next frame
        self.previous: Image | None = None  # the frame before; not in the state, as it can be read again
        self.vacancy = Vacancy(self.body, schedule.min_change)
        self.num_vain = 0  # frames for which searches have changed nothing
        self.pause = 0  # frames until the next search
        self.num_skipped = 0  # frames that the present pause has lasted
        self.refuted: list[int] = []  # animals that the latest frame shows otherwise than the flow had them
        self.newcomers: list[int] = []  # animals that it has found at the end of a pause

    def follow(
        self, images: Iterable[Image], is_stopped: Callable[[], bool] = lambda: False
    ) -> Iterator[Candidates]:
        """The candidates of each frame, as a clip of one.

        The first look is at the poses of two frames before, so that two frames are in the net at once.
        """
        with self.observer.looking_ahead() as start:
            waiting: list[tuple[Image, Looks]] = []
            for image in images:
                poses = self.poses if waiting else self.earlier_poses
                looks: Looks = [
                    start(image, self.body.first_crop(pose)) if pose and glimpse and not carry else None
                    for pose, glimpse, carry in zip(poses, self.glimpses, self.carries, strict=True)
                ]
                waiting.append((image, looks))
                if len(waiting) == 2:
                    yield self.step(*waiting.pop(0))
            for image, looks in waiting:
                yield self.step(image, looks, is_last=not is_stopped())

    def step(self, image: Image, looks: Looks, *, is_last: bool = False) -> Candidates:
        """Find the animals in the next frame. ``looks`` only save time: they change no result."""
        self.carries = [self.carried_into(image, n) for n in range(len(self.carries))]
        self.previous = image
        if is_last:  # no later search or look could make up for this one
            self.pause = 0
            self.carries = [carry and carry._replace(is_trusted=False) for carry in self.carries]
        sightings = self.without_doubles([self.sighting_of(n, image, look) for n, look in enumerate(looks)])
        self.earlier_poses = list(self.poses)

        self.tried = [(place, frames - 1) for place, frames in self.tried if frames > 1]
        is_lost = [score(each) < self.settings.seen for each in sightings]
        has_vanished = any(lost and glimpse for lost, glimpse in zip(is_lost, self.glimpses, strict=True))
        if has_vanished and self.settings.retries_after_loss:
            self.tried = []  # an animal that was seen a frame ago may be at any of those places
        self.credit += self.settings.views_per_frame

        unsure = [n for n, each in enumerate(sightings) if score(each) < self.settings.sure]
        if has_vanished or not unsure:
            self.num_vain = self.pause = 0
        # Animals that touch are often unsure for a moment, and a search would only find them again.
        may_wait = bool(unsure) and not is_last and self.num_skipped < self.schedule.max_pause
        is_paused = self.pause > 0 or (
            may_wait and all(self.is_held_in_contact(n, sightings) for n in unsure)
        )
        self.pause = max(0, self.pause - 1)
        best = self.after_search(image, sightings) if unsure and not is_paused else sightings
        seen = [each if score(each) >= self.settings.seen else None for each in best]

        found = [n for n, each in enumerate(seen) if each and not (self.glimpses[n] and each is sightings[n])]
        self.newcomers = found if self.num_skipped else []
        self.refuted = [n for n, each in enumerate(seen) if self.refutes_flow(n, each)]
        self.num_skipped = self.num_skipped + 1 if is_paused else 0
        return self.noted(seen)

    def carried_into(self, image: Image, n: int) -> Carry | None:
        """Carry an animal from the frame before into this one; None if the net must look."""
        carry, glimpse = self.carries[n], self.glimpses[n]
        if carry is None or glimpse is None or self.previous is None:
            return None
        return self.carrier.advance(carry, glimpse, self.previous, image)

    def sighting_of(self, n: int, image: Image, started: Callable[[], Sighting] | None) -> Sighting | None:
        """Find an animal near its last pose: by the flow while that is trusted, or else by the net."""
        pose, carry = self.poses[n], self.carries[n]
        if pose is None or (self.glimpses[n] is None and self.pause):
            return None
        if carry and carry.is_trusted and carry.age <= self.schedule.max_carried:
            return carry.sighting
        if carry:
            return self.look_at(image, self.pose_of(carry.sighting))
        earlier = self.earlier_poses[n]
        if earlier is None or not self.is_aligned(pose, self.body.crop_at(earlier)):
            return self.look_at(image, pose)
        return self.aligned(image, started()) if started else self.look_at(image, earlier)

    def look_at(self, image: Image, pose: Pose) -> Sighting:
        (sighting,) = self.observer.look(image, [self.body.first_crop(pose)])
        return self.aligned(image, sighting)

    def is_held_in_contact(self, n: int, sightings: Sightings) -> bool:
        """Whether an animal is seen beside another, and the flow leads to one of its parts."""
        before, sighting = self.glimpses[n], sightings[n]
        if before is None or sighting is None or sighting.score < self.settings.seen:
            return False
        others = [each for each in sightings if each and each is not sighting]
        if all(abs(sighting.pose.to_crop(each.pose.centre)) > self.body.length for each in others):
            return False
        flow = carried(before, glimpse_of(sighting, self.settings), self.settings)
        return bool(self.carrier.foresees(flow, sighting).any())

    def after_search(self, image: Image, sightings: Sightings) -> Sightings:
        """Add what a search finds. After each search that finds nothing, the pause grows."""
        found = self.search(image, sightings)
        better = self.with_found(sightings, self.or_at_usual_place(image, found))
        if any(new is not old for new, old in zip(better, sightings, strict=True)):
            self.num_vain = 0
        self.pause = self.schedule.pause_after(self.num_vain)
        self.num_vain += 1 + self.pause
        return better

    def or_at_usual_place(self, image: Image, found: list[Sighting]) -> list[Sighting]:
        """Take a single subject where it usually stays, unless a search has found something better."""
        if self.body.place is None or len(self.poses) > 1:
            return found
        usual = self.look_at(image, Pose(self.body.place, self.body.turn))
        is_overruled = any(each.score > usual.score + self.settings.better for each in found)
        return found if is_overruled or usual.score < self.settings.seen else [usual]

    def pose_of(self, sighting: Sighting) -> Pose:
        """By its parts. One wrong part among few would pull the crop away, so the net's centre counts."""
        weights = sighting.probability[:, 0] ** 2 + 1e-6
        centre, turn = self.body.fit(sighting.points[:, 0], weights, sighting.pose.turn)
        trust = self.body.looseness * sighting.centre_probability
        return Pose(centre + trust * (sighting.centre - centre), turn)

    def is_aligned(self, pose: Pose, crop: Pose) -> bool:
        """Whether a crop is so near to the one for a pose that the net has learnt the rest."""
        wanted = self.body.crop_at(pose)
        offset = abs(crop.to_crop(wanted.centre)) / self.body.length + abs(wanted.turn / crop.turn - 1) / 2
        return bool(offset < self.settings.aligned + self.body.pose_error)

    def aligned(self, image: Image, sighting: Sighting) -> Sighting:
        """Look again while the parts that were found say that the crop is off."""
        for _ in range(self.settings.max_looks - 1):
            pose = self.pose_of(sighting)
            if sighting.score < self.settings.seen / 2 or self.is_aligned(pose, sighting.pose):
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
        # A place whose rest would end within another such pause is tried now, or it would wait for two.
        resting = [place for place, frames in self.tried if frames > self.num_skipped]
        taken = [self.pose_of(each).centre for each in sure] + resting
        radius = self.settings.same_place * self.body.length * abs(self.body.turn)
        found: list[Sighting] = []
        attempts = (wanted + 1) * (1 + self.num_skipped)  # else look-alikes would take all of them
        for centre in self.centres(image, len(sightings) + 2):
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

    def centres(self, image: Image, count: int) -> list[complex]:
        """Find where animals may be, the likeliest first: up to ``count`` in each view whose turn it is."""
        views = wide_views(self.body, image.shape[:2])
        changed = self.vacancy.changed(image, views)
        chosen = self.views_to_search(list(changed), len(views))
        if not chosen:
            return []
        centres, strength = self.observer.centres(image, [views[n] for n in chosen], count)
        is_likely = strength >= self.settings.min_centre
        self.vacancy.empty |= {
            n: changed[n] for n, own in zip(chosen, is_likely, strict=True) if not own.any()
        }
        return centres[is_likely][np.argsort(-strength[is_likely], kind="stable")].tolist()

    def views_to_search(self, changed: list[int], num_views: int) -> list[int]:
        """Choose all changed views after a long time without a search, or else the next few in turn."""
        chosen = sorted(changed, key=lambda n: (n - self.next_view) % num_views)[: self.credit]
        self.credit = 0
        if chosen:
            self.next_view = (chosen[-1] + 1) % num_views
        return chosen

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
        looked = np.full(len(sightings), not self.num_skipped)
        for n, (sighting, carry) in enumerate(zip(sightings, list(self.carries), strict=True)):
            if sighting is None:
                self.glimpses[n] = self.carries[n] = None
                continue
            points[n], probability[n] = sighting.points, sighting.probability
            looked[n] = carry is None or sighting is not carry.sighting
            flow[n] = self.move(n, sighting, looked=bool(looked[n]))
        centre, turn = np.array([pose or Pose(0, self.body.turn) for pose in self.poses], np.complex64).T
        resting = (centre[:, None] + turn[:, None] * self.body.shape).astype(np.complex64)
        points = np.where(np.isnan(points), resting[..., None], points)
        axis = turn * np.float32(self.body.length)
        frame = Candidates(
            points=points, probability=probability, carried=flow, centre=centre, axis=axis, looked=looked
        )
        return frame[np.s_[None,]]

    def refutes_flow(self, n: int, sighting: Sighting | None) -> bool:
        """Whether the net has found an animal otherwise than the flow has carried it."""
        carry = self.carries[n]
        if carry is None or sighting is carry.sighting:
            return False
        return sighting is None or self.carrier.is_refuted(carry, sighting)

    def move(self, n: int, sighting: Sighting, *, looked: bool) -> Complex[np.ndarray, "P K"]:
        """Take a sighting as an animal's latest; returns the flow of the candidates before it."""
        before, carry, last_pose = self.glimpses[n], self.carries[n], self.poses[n]
        pose = self.poses[n] = self.pose_of(sighting)
        now = self.glimpses[n] = glimpse_of(sighting, self.settings)
        if before is None or last_pose is None:
            return np.full_like(sighting.points, np.nan)
        flow = carry.flow if carry else carried(before, now, self.settings)
        if looked and self.schedule.max_carried:
            # A flow that has failed at once must prove itself beside the net before it gets another try.
            gets_a_try = carry is not None or self.carrier.foresees(flow, sighting).all()
            velocity = carry.velocity if carry else pose.centre - last_pose.centre
            self.carries[n] = self.carrier.start(sighting, pose, velocity) if gets_a_try else None
        return flow

    def state_dict(self) -> dict[str, Any]:
        def tensors(values: Sequence | None) -> list[torch.Tensor] | None:
            return None if values is None else [torch.from_numpy(np.array(value)) for value in values]

        names = "poses", "earlier_poses", "glimpses", "tried"
        lists = {name: [tensors(each) for each in getattr(self, name)] for name in names}
        return lists | {
            "search": [self.credit, self.next_view],
            "pause": [self.num_vain, self.pause, self.num_skipped],
            "carries": [each and each.state_dict() for each in self.carries],
            "vacancy": self.vacancy.state_dict(),
        }

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        for name in ("poses", "earlier_poses"):
            setattr(self, name, [each and Pose(*map(complex, each)) for each in state[name]])
        self.credit, self.next_view = state["search"]
        self.tried = [(complex(place), int(frames)) for place, frames in state["tried"]]
        self.glimpses = [
            each and Glimpse(Pose(*each[0].tolist()), each[1].numpy(), each[2].numpy())
            for each in state["glimpses"]
        ]
        if "carries" in state:  # a journal of version 1 has none
            self.num_vain, self.pause, self.num_skipped = state["pause"]
            self.carries = [each and Carry.from_state(each) for each in state["carries"]]
            self.vacancy.load_state_dict(state["vacancy"])


def score(sighting: Sighting | None) -> float:
    return 0.0 if sighting is None else sighting.score
