"""After a surprise, let the net look at the frames that it has skipped: when did the animal change?"""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from retracker.detection.body import Pose
from retracker.detection.crops import Image, cut
from retracker.detection.decoding import Candidates
from retracker.detection.flow import carried, glimpse_of
from retracker.detection.following import Follower, score
from retracker.detection.looking import Sighting


@dataclass(frozen=True)
class Hindsight:
    """Rewrites the latest of ``frames`` in place, as far back as there are ``images`` of them."""

    follower: Follower
    frames: Candidates
    images: Mapping[int, Image]

    def look_back(self) -> int:
        """Follow up the surprises of the last frame; returns the first frame that is new or changed."""
        last = len(self.frames.points) - 1
        changed = [self.trace_newcomer(last, animal) for animal in self.follower.newcomers]
        changed += [self.check_flow(last, animal) for animal in self.follower.refuted]
        return min(changed, default=last)

    def trace_newcomer(self, t: int, animal: int) -> int:
        """Follow an animal backward while that is better than what is noted; returns the frame reached."""
        while t - 1 in self.images:
            sighting = self.look(t - 1, animal, self.pose(t, animal))
            if score(sighting) <= score(self.noted(t - 1, animal)) + self.follower.settings.better:
                break
            t -= 1
            self.note(t, animal, sighting)
        return t

    def check_flow(self, t: int, animal: int) -> int:
        """Look at carried frames, backward, until the net agrees with the flow; returns the frame reached."""
        while t - 1 in self.images and not self.frames.looked[t - 1, animal]:
            t -= 1
            expected = self.noted(t, animal)
            sighting = self.look(t, animal, self.pose(t, animal))
            self.note(t, animal, sighting)
            if sighting and expected and self.follower.carrier.agree(expected, sighting).all():
                break
        return t

    def look(self, t: int, animal: int, pose: Pose) -> Sighting | None:
        """Look for an animal at a pose; None if there is none, or one of the others."""
        sighting = self.follower.look_at(self.images[t], pose)
        others = [self.noted(t, n) for n in range(self.frames.looked.shape[1]) if n != animal]
        is_seen = sighting.score >= self.follower.settings.seen
        return sighting if is_seen and not self.follower.is_among(sighting, others) else None

    def note(self, t: int, animal: int, sighting: Sighting | None) -> None:
        """Replace an animal's candidates in a frame, and their flow into the next."""
        frames, settings = self.frames, self.follower.settings
        frames.looked[t, animal] = True
        frames.carried[t + 1, animal] = np.nan
        if sighting is None:
            frames.probability[t, animal] = 0
            return
        pose = self.follower.pose_of(sighting)
        frames.points[t, animal] = sighting.points
        frames.probability[t, animal] = sighting.probability
        frames.centre[t, animal] = pose.centre
        frames.axis[t, animal] = pose.turn * self.follower.body.length
        if after := self.noted(t + 1, animal):
            flow = carried(glimpse_of(sighting, settings), glimpse_of(after, settings), settings)
            frames.carried[t + 1, animal] = flow

    def noted(self, t: int, animal: int) -> Sighting | None:
        """Rebuild a sighting from its candidates; None if the animal was not seen."""
        if not self.frames.probability[t, animal].any():
            return None
        crop = self.follower.body.crop_at(self.pose(t, animal))
        return Sighting(
            pose=crop,
            crop=cut(self.images[t], crop, self.follower.body.size),
            points=self.frames.points[t, animal].copy(),
            probability=self.frames.probability[t, animal].copy(),
            centre=crop.centre,
            centre_probability=0.0,
        )

    def pose(self, t: int, animal: int) -> Pose:
        turn = complex(self.frames.axis[t, animal]) / self.follower.body.length
        return Pose(complex(self.frames.centre[t, animal]), turn)
