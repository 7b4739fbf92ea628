"""The frames most worth labelling: those in which a detector is unsure, and that differ from each other."""

import re
from collections.abc import Collection, Sequence
from pathlib import Path, PurePosixPath

import numpy as np
from jaxtyping import Float

from retracker.detection.body import as_complex
from retracker.detection.detector import Detector
from retracker.media.files import folded
from retracker.media.labels.records import folder_of, stem_of
from retracker.media.track_files import frame_numbers
from retracker.types import VideoTracks

MAX_CONSIDERED = 2000  # frames, at even distances
MOMENT = 0.3  # of an even distance between the proposals: frames that are nearer teach much the same
ABSENT = 0.01  # confidence below which no point is even guessed
# How a detector names a video's frame, and an image that was extracted from one.
NUMBERED, EXTRACTED = re.compile(r"(.*), frame (\d+)(?:_\d+)?"), re.compile(r"(?:img|frame)(\d+)\.")


def propose(result: VideoTracks, count: int = 5, labelled: Collection[int] = ()) -> list[int]:
    """The numbers of up to ``count`` frames that are most worth labelling, given a detector's tracks.

    Each is a doubtful frame whose posture is like that of many other doubtful ones, and unlike those chosen
    before it. Frames without any animal are not proposed, and neither are the ``labelled`` ones and those
    that have a keyframe.
    """
    return propose_among([result], count, [labelled])[0]


def propose_among(
    results: Sequence[VideoTracks], count: int, labelled: Sequence[Collection[int]] = ()
) -> list[list[int]]:
    """As ``propose``, for several videos: ``count`` frames in all, in a list for each.

    The videos may have different points. Postures are compared by the names that all of them have.
    """
    if count < 1:
        raise ValueError(f"count: expected 1 or more frames, got {count}")
    places = [
        (video, row)
        for video, result in enumerate(results)
        for row in _open_rows(result, labelled[video] if labelled else ())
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


def learnt_frames_of(detector: Detector, name: str, images: Sequence[Path] = ()) -> set[int]:
    """Find the frames of a video that a detector has learnt from. ``images`` are its frames, if it has files.

    ``name`` is that of its folder or layer, or of its file without the ending. A detector knows its
    frames only by their names, so those of a namesake count, too.
    """
    own = folded(name)
    by_image = {folded(image.name): t for t, image in enumerate(images)}
    frames = set()
    for learnt in (
        *detector.learnt_frames,
        *(detector.landmarks.learnt_frames if detector.landmarks else ()),
    ):
        numbered = NUMBERED.fullmatch(learnt)
        if numbered and own in map(
            folded, (numbered[1], PurePosixPath(numbered[1]).name, stem_of(numbered[1]))
        ):
            frames.add(int(numbered[2]))
        elif folded(folder_of(learnt)) == own:
            image = folded(PurePosixPath(learnt).name)
            if image in by_image:
                frames.add(by_image[image])
            elif extracted := EXTRACTED.match(image):
                frames.add(int(extracted[1]))
    return frames


def _open_rows(result: VideoTracks, labelled: Collection[int]) -> list[int]:
    """List the rows that have an animal, and no label."""
    taken = {*labelled, *(() if result.keyframes is None else result.keyframes[:, 1].long().tolist())}
    numbers = frame_numbers(result)
    with_animal = (result.confidence > ABSENT).any(1).nonzero()[:, 0].tolist()
    return [row for row in with_animal if numbers[row] not in taken]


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
