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
    """As ``propose``, for several videos: ``count`` frames in all, in a list for each.

    The videos may have different points. Postures are compared by the names that all of them have.
    """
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
    videos, rows = np.array(places).T
    columns = {video: _guessed_columns(results[video]) for video in np.unique(videos).tolist()}
    shared = [name for name in columns[videos[0]] if all(name in own for own in columns.values())]
    points = np.zeros((len(places), len(shared)), complex)
    left = np.zeros(len(places))  # the doubt that no chosen frame stands for
    for video, own in columns.items():
        result, is_own = results[video], videos == video
        points[is_own] = as_complex(result.tracks.numpy()[rows[is_own]])[:, [own[name] for name in shared]]
        left[is_own] = ((1 - result.confidence.numpy()[rows[is_own]][:, list(own.values())]) ** 2).mean(1)
    is_same_video = videos[:, None] == videos
    moment = MOMENT * sum(len(result.tracks) for result in results) / count
    is_near = is_same_video * np.exp(-(((rows[:, None] - rows) / moment) ** 2))
    likeness = np.maximum(posture_likeness(points) * np.where(is_same_video, 1, 0.5), is_near)

    is_free = np.ones(len(places), bool)
    for _ in range(min(count, len(places))):
        best = int(np.where(is_free, left * (likeness @ left), -1).argmax())
        left *= 1 - likeness[best]
        is_free[best] = False
        video, row = places[best]
        chosen[video].append(int(frame_numbers(results[video])[row]))
    return [sorted(frames) for frames in chosen]


def _guessed_columns(result: VideoTracks) -> dict[str, int]:
    """By their names, the points that are guessed in any frame, unlike a part that is only labelled."""
    is_guessed = (result.confidence > ABSENT).any(0).tolist()
    return {name: n for n, name in enumerate(result.labels) if is_guessed[n]}


def posture_likeness(points: np.ndarray) -> Float[np.ndarray, "F F"]:
    """From 0 to 1, by the Procrustes distance of two frames' points; a tenth of all pairs is above 0.37."""
    if points.shape[1] < 3:  # they have one shape
        return np.eye(len(points))
    centred = points - points.mean(1, keepdims=True)
    unit = centred / (np.linalg.norm(centred, axis=1, keepdims=True) + 1e-9)
    squared = (1 - abs(unit @ unit.conj().T) ** 2).clip(0)
    return np.exp(-squared / (np.quantile(squared, 0.1) + 1e-6))
