"""Merging what people labelled in several files, or in memory, into one set of labelled frames."""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

import numpy as np

from retracker.detection.animals import skipped_parts, sorted_into_animals, teaches
from retracker.detection.label_sources import SourceFrame, read_source, title_of
from retracker.detection.labelled_frames import LabelledFrame as LabelledFrame
from retracker.detection.labelled_frames import LabelledFrames
from retracker.detection.relabelling import corrected
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import Edges, Label, LabelledVideo, StoredVideo, counted, listed
from retracker.media.sources import open_frames
from retracker.media.track_files import distinct
from retracker.results.tracked_frames import Progress, silently

KEPT_BYTES = 2**28  # of the images that stay in memory; the others are read again when they are needed
COMPARED_BYTES = 2**22  # at the start of two videos of one size


def read_labelled_frames(
    sources: Sequence[str | Path | Sequence[Label]],
    video: StoredVideo | Path | None = None,
    *,
    may_guess: bool = True,
    landmarks: Collection[str] = (),
    progress: Progress = silently,
) -> LabelledFrames:
    """Read the frames that people labelled. Predictions are never used.

    Args:
        sources: Projects, files that ``read_labels`` takes, tables of named queries, a ``tracks_folder``, or
            lists of labels. Their points are merged by name, and of a frame that is given twice, the later
            labels count. If these are at most half of its points, the others keep their earlier labels.
        video: The video of labels that do not say where theirs is.
        may_guess: Whether numbered names may be taken for animals, where a source cannot state those.
        landmarks: The names of points that belong to no animal, beside those of which a source says so.
        progress: Passes on the frames of each source, and reports how many have been read.

    Raises:
        FileNotFoundError: If a source or the video does not exist.
        ValueError: If a source is damaged, or has no labels of people whose images can be found.
    """
    if not sources:
        raise ValueError("expected a project or a file of labels, got none")
    given = _given(video)
    frames: dict[tuple, SourceFrame] = {}
    remarks: list[str] = []
    edges: Edges = ()
    empty_frames: list[LabelledFrame] = []
    for source in (Path(one) if isinstance(one, str) else one for one in sources):
        room = KEPT_BYTES - sum(3 * frame.size[0] * frame.size[1] for frame in frames.values())
        read, said, own_edges, empty = read_source(source, given, room, progress, is_alone=len(sources) == 1)
        empty_frames += empty
        edges = tuple(dict.fromkeys(edges + own_edges))
        said += _merge_into(frames, read, landmarks)
        remarks += [f"{title_of(source)}{remark}." for remark in said]

    if not frames:
        raise ValueError("the labels have no labelled frame to learn from, only frames without an animal")
    merged = _with_copies_as_one(list(frames.values()))
    of_animals, of_landmarks = _apart(_with_distinct_names(merged), landmarks)
    labels = _with_points(of_animals or of_landmarks, remarks, may_guess=may_guess)
    if of_animals and of_landmarks:
        try:
            labels = replace(labels, landmarks=_with_points(of_landmarks, [], may_guess=False))
        except ValueError as error:
            labels = labels.with_remarks(f"The landmarks are not learnt: {error}.")
    return replace(labels, edges=edges).with_empty_frames(empty_frames)


def _merge_into(
    frames: dict[tuple, SourceFrame], read: list[SourceFrame], landmarks: Collection[str]
) -> list[str]:
    """Add the frames of a later source. Returns remarks on those that were there already."""
    changed: dict[str, list[str]] = {"replaces": [], "corrects": []}
    animals = {label.individual for one in frames.values() for label in one.labels if label.individual}
    without_animal: list[str] = []
    for frame in read:
        earlier = frames.get(frame.content)
        frames[frame.content] = frame  # it keeps its place, which decides whether it is held out
        if earlier is not None and (
            correction := corrected(earlier.labels, frame.labels, animals, landmarks)
        ):
            kept, left_out = correction
            frames[frame.content] = earlier._replace(labels=kept)
            without_animal += left_out
            changed["corrects"].append(earlier.bare.name)
        elif earlier is not None:
            changed["replaces"].append(earlier.bare.name)
    said = [f"{verb} the earlier labels of {listed(names)}" for verb, names in changed.items() if names]
    if without_animal:
        said.append(f"corrections that name no known animal are left out ({counted(without_animal)})")
    return said


def _apart(
    frames: list[SourceFrame], landmarks: Collection[str]
) -> tuple[list[SourceFrame], list[SourceFrame]]:
    """The frames with their labels of animals, and with those of landmarks."""
    stated = {label.name for frame in frames for label in frame.labels if label.individual == NO_ANIMAL}
    names = stated.union(landmarks)
    of_animals, of_landmarks = [], []
    for frame in frames:
        labels = [label for label in frame.labels if label.name not in names]
        if any(map(teaches, labels)):
            of_animals.append(frame._replace(labels=labels))
        labels = [label._replace(individual=NO_ANIMAL) for label in frame.labels if label.name in names]
        if any(map(teaches, labels)):
            # What never moves is often labelled in only some frames.
            labels = [label._replace(is_skipped=False) for label in labels]
            of_landmarks.append(frame._replace(labels=labels))
    return of_animals, of_landmarks


def _given(video: StoredVideo | Path | None) -> LabelledVideo:
    if isinstance(video, StoredVideo):
        return LabelledVideo(None, in_memory=video.frames)
    given = LabelledVideo(None if video is None else Path(video))
    if given.path is not None and not given.path.is_dir() and given.frames is None:
        open_frames(given.path)  # raises, with the reason
    return given


def _with_copies_as_one(frames: list[SourceFrame]) -> list[SourceFrame]:
    """Copies of a video are one recording. A project often holds a copy, and the original is tracked."""
    first: dict[object, str] = {}
    original = {}
    for recording, video in {one.bare.recording: one.bare.video for one in frames if one.bare.video}.items():
        if isinstance(video, Path) and video.is_file():
            with video.open("rb") as file:
                content = video.stat().st_size, sha256(file.read(COMPARED_BYTES)).digest()
            original[recording] = first.setdefault(content, recording)
    return [
        one._replace(bare=replace(one.bare, recording=original.get(one.bare.recording, one.bare.recording)))
        for one in frames
    ]


def _with_distinct_names(frames: list[SourceFrame]) -> list[SourceFrame]:
    """Frames of namesakes are told apart by the folders of their videos, or else by numbers."""
    uses = Counter(frame.bare.name for frame in frames)
    names = []
    for frame in frames:
        name, video = frame.bare.name, frame.bare.video
        names.append(
            f"{video.absolute().parent.name}/{name}" if uses[name] > 1 and isinstance(video, Path) else name
        )
    if len(set(names)) < len(names):
        names = distinct(names)
    return [
        frame._replace(bare=replace(frame.bare, name=name)) for frame, name in zip(frames, names, strict=True)
    ]


def _with_points(frames: list[SourceFrame], remarks: list[str], *, may_guess: bool) -> LabelledFrames:
    """Give each frame its labels as an array of animals and parts."""
    has_tracks = any(frame.program == "SLEAP" for frame in frames)
    animals = sorted_into_animals(
        [frame.labels for frame in frames], may_guess=may_guess, has_tracks=has_tracks
    )
    are_skipped = skipped_parts(animals, [frame.bare.recording for frame in frames])
    result, outside = [], []
    for frame, points, hidden, skipped in zip(
        frames, animals.points, animals.hidden, are_skipped, strict=True
    ):
        guide = np.where(hidden[..., None], points, np.nan)
        points[hidden] = np.nan
        is_outside = ((points < 0) | (points > frame.size[::-1])).any(-1)
        points[is_outside] = np.nan
        outside += [f"{animals.names[n]} in {frame.bare.name}" for n in np.flatnonzero(is_outside)]
        skipped[:] &= np.isfinite(points).any()  # a frame whose labels all lie outside is left out
        if hidden.any() or skipped.any():
            result.append(replace(frame.bare, points=points, hidden=hidden | skipped, guide=guide))
        elif np.isfinite(points).any():
            result.append(replace(frame.bare, points=points))
    if not result:
        raise ValueError(f"all labels lie outside their images ({listed(outside)})")
    beyond = [f"Labels outside their images are left out ({counted(outside)})."] if outside else []
    by_part = Counter(animals.parts[part] for part in are_skipped.nonzero()[2])
    counts = [f"{count} of {part}" for part, count in by_part.most_common()]
    as_hidden = [f"Empty labels are learnt as hidden parts: {listed(counts)}."] if counts else []
    return LabelledFrames(
        parts=animals.parts,
        individuals=animals.individuals,
        names=animals.names,
        frames=tuple(result),
        remarks=(*remarks, *animals.remarks, *beyond, *as_hidden),
    )
