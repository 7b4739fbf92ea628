"""After a surprise, let the net look at the frames that it has skipped: when did the animal change?"""

from collections.abc import Mapping

import numpy as np

from retracker.detection.body import Body, Pose
from retracker.detection.crops import Image, cut
from retracker.detection.decoding import Candidates
from retracker.detection.flow import carried, glimpse_of
from retracker.detection.following import Follower
from retracker.detection.looking import Sighting


def look_back(follower: Follower, frames: Candidates, images: Mapping[int, Image], animal: int) -> int:
    """Follow an animal backward from the last frame, until the net confirms what is noted of it.

    It rewrites ``frames`` in place, as far as there are ``images``. Returns the first frame that has changed.
    """
    last = first = len(frames.points) - 1
    for t in range(last - 1, min(images) - 1, -1):
        noted = [noted_sighting(follower.body, frames, images, t, n) for n in range(frames.looked.shape[1])]
        expected = noted.pop(animal)
        if expected and frames.looked[t, animal]:
            break
        pose = noted_pose(follower.body, frames, t if expected else t + 1, animal)
        sighting = follower.look_at(images[t], pose)
        is_seen = sighting.score >= follower.settings.seen and not follower.is_among(sighting, noted)
        if not is_seen and not expected:
            break
        first = t
        frames.looked[t, animal] = True
        frames.probability[t, animal] = sighting.probability * is_seen
        if is_seen:
            pose = follower.pose_of(sighting)
            frames.points[t, animal] = sighting.points
            frames.centre[t, animal] = pose.centre
            frames.axis[t, animal] = pose.turn * follower.body.length
        frames.carried[t + 1, animal] = flow_from(follower, frames, images, t, animal)
        if is_seen and expected and follower.carrier.agree(expected, sighting).all():
            break
    return first


def flow_from(
    follower: Follower, frames: Candidates, images: Mapping[int, Image], t: int, animal: int
) -> np.ndarray | float:
    """Carry an animal's noted candidates from frame t into the next; NaN if one of the two lacks it."""
    before, after = (noted_sighting(follower.body, frames, images, each, animal) for each in (t, t + 1))
    if before is None or after is None:
        return np.nan
    settings = follower.settings
    return carried(glimpse_of(before, settings), glimpse_of(after, settings), settings)


def noted_pose(body: Body, frames: Candidates, t: int, animal: int) -> Pose:
    return Pose(complex(frames.centre[t, animal]), complex(frames.axis[t, animal]) / body.length)


def noted_sighting(
    body: Body, frames: Candidates, images: Mapping[int, Image], t: int, animal: int
) -> Sighting | None:
    """Rebuild a sighting from its candidates; None if the animal was not seen."""
    if not frames.probability[t, animal].any():
        return None
    crop = body.crop_at(noted_pose(body, frames, t, animal))
    return Sighting(
        pose=crop,
        crop=cut(images[t], crop, body.size),
        points=frames.points[t, animal].copy(),
        probability=frames.probability[t, animal].copy(),
        centre=crop.centre,
        centre_probability=0.0,
    )
