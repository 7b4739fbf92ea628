"""The frames most worth labelling: those in which a detector is unsure, and that differ from each other."""

from collections.abc import Sequence

import numpy as np
from jaxtyping import Float

from retracker.detection.body import as_complex
from retracker.media.track_files import frame_numbers
from retracker.types import VideoTracks

MAX_CONSIDERED = 2000  # frames, at even distances
MOMENT = 0.3  # of an even distance between the proposals: frames that are nearer teach much the same
ABSENT = 0.01  # confidence below which no point is even guessed


def propose(result: VideoTracks, count: int = 5) -> list[int]:
    """The numbers of up to ``count`` frames that are most worth labelling, given a detector's tracks.

    Each is a doubtful frame whose posture is like that of many other doubtful ones, and unlike those chosen
    before it. Frames without any animal are not proposed.
    """
    return propose_among([result], count)[0]


def propose_among(results: Sequence[VideoTracks], count: int) -> list[list[int]]:
    """As ``propose``, for several videos: ``count`` frames in all, in a list for each."""
    if count < 1:
        raise ValueError(f"count: expected 1 or more frames, got {count}")
    places = [
        (video, row)
        for video, result in enumerate(results)
        for row in (result.confidence > ABSENT).any(1).nonzero()[:, 0].tolist()
    ]
    places = places[:: max(1, -(-len(places) // MAX_CONSIDERED))]
    chosen: list[list[int]] = [[] for _ in results]
    if not places:
        return chosen
    points = np.array([as_complex(results[video].tracks[row].numpy()) for video, row in places])
    doubt = np.array([1 - results[video].confidence[row].numpy() for video, row in places])
    videos, rows = np.array(places).T
    is_same_video = videos[:, None] == videos
    moment = MOMENT * sum(len(result.tracks) for result in results) / count
    is_near = is_same_video * np.exp(-(((rows[:, None] - rows) / moment) ** 2))
    likeness = np.maximum(posture_likeness(points) * np.where(is_same_video, 1, 0.5), is_near)

    left = (doubt**2).mean(1)
    is_free = np.ones(len(places), bool)
    for _ in range(min(count, len(places))):
        best = int(np.where(is_free, left * (likeness @ left), -1).argmax())
        left *= 1 - likeness[best]
        is_free[best] = False
        video, row = places[best]
        chosen[video].append(int(frame_numbers(results[video])[row]))
    return [sorted(frames) for frames in chosen]


def posture_likeness(points: np.ndarray) -> Float[np.ndarray, "F F"]:
    """From 0 to 1, by the Procrustes distance of two frames' points; a tenth of all pairs is above 0.37."""
    if points.shape[1] < 3:  # they have one shape
        return np.eye(len(points))
    centred = points - points.mean(1, keepdims=True)
    unit = centred / (np.linalg.norm(centred, axis=1, keepdims=True) + 1e-9)
    squared = (1 - abs(unit @ unit.conj().T) ** 2).clip(0)
    return np.exp(-squared / (np.quantile(squared, 0.1) + 1e-6))
