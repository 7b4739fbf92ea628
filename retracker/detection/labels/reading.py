"""Read what people labelled in several files, or in memory, as one set of labelled frames."""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
from jaxtyping import Bool

from retracker.detection.labels.animals import (
    Animals,
    is_taught,
    names_of,
    skipped_parts,
    sorted_into_animals,
    without_fragments,
)
from retracker.detection.labels.distinct_frames import DistinctFrames
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames, SourceCount
from retracker.detection.labels.landmarks import still_parts
from retracker.detection.labels.media import Search
from retracker.detection.labels.merging import Frame, Statement, merged
from retracker.detection.labels.sources import SourceFrame, read_source, title_of
from retracker.media.labels.doubts import Doubt, Kind, plain, sentences
from retracker.media.labels.formats.deeplabcut import CONFIG
from retracker.media.labels.formats.project import project_file
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.moved import SearchedFolder
from retracker.media.labels.naming import NOTHING, Known, UnclearName, folded, identified
from retracker.media.labels.records import (
    MAX_LISTED,
    Edges,
    Label,
    LabelledVideo,
    StoredVideo,
    listed,
)
from retracker.media.sources import open_frames
from retracker.results.tracked_frames import Progress, silently

KEPT_BYTES = 2**28  # of the images that stay in memory; the others are read again when they are needed
IN_MEMORY = "labels in memory"  # what the overview calls such a source
UNUSED_VIDEO = Kind("The video that was given is not used, as the labels have videos or images of their own")
UNREAD_WORK = Kind(
    "The labels that the browser app keeps are not read", "name their file to learn them", is_loss=True
)
LOOSE_EDGE = Kind("The skeleton has lines to parts without labels")
LANDMARK = Kind(
    "Points that stay in place while the animal moves are learnt as landmarks",
    "if they are parts of the animal, add --landmarks none",
)
STILL_PART = Kind(
    "Points that stay in place while the others move are learnt as parts of the animal",
    "if they belong to none, name them with --landmarks",
)
NO_LANDMARKS = Kind("The landmarks are not learnt", is_loss=True)
UNLABELLED_PART = Kind("Parts that are labelled in no frame are left out")
OUTSIDE = Kind("Labels outside their images are left out", is_loss=True)
HIDDEN = Kind(
    "Empty labels are learnt as hidden parts", "if you have yet to place them, add --skipped unknown"
)
UNKNOWN = Kind("Empty labels count as unknown, not as hidden")


def read_labelled_frames(
    sources: Sequence[str | Path | Sequence[Label]],
    video: StoredVideo | Path | None = None,
    *,
    known: Known = NOTHING,
    may_guess: bool = True,
    landmarks: Collection[str] | None = None,
    are_skipped_hidden: bool = True,
    progress: Progress = silently,
) -> LabelledFrames:
    """Read the frames that people labelled. Predictions are never used.

    Args:
        sources: Projects, files that ``read_labels`` takes, tables of named queries, a ``tracks_folder``, or
            lists of labels. A later source changes the labels that it states, and no others.
        video: The video of labels that do not say where theirs is.
        known: The individual and the part of each name of an earlier detector.
        may_guess: Whether numbered or repeated names may be taken for animals, where a source cannot state
            those.
        landmarks: The parts that belong to no animal, beside those of which a source says so. None chooses
            those that stay in place while the animal moves about.
        are_skipped_hidden: Whether a part that a person has skipped in a labelled frame is learnt as hidden.
        progress: Passes on the frames of each source, and reports how many have been read.

    Raises:
        FileNotFoundError: If a source or the video does not exist.
        ValueError: If a source is damaged or ambiguous, or has no labels of people whose images can be found.
    """
    if not sources:
        raise ValueError("expected a project or a file of labels, got none")
    given = _given(video)
    folder = SearchedFolder(given.path if given.path and given.path.is_dir() else None)
    frames = DistinctFrames()
    doubts: list[Doubt] = []
    edges: Edges = ()
    empty_frames: list[LabelledFrame] = []
    counts = []
    for source in (Path(one) if isinstance(one, str) else one for one in sources):
        search = Search(given, folder, frames.videos(), is_for_one=len(sources) == 1)
        read = read_source(source, search, KEPT_BYTES - frames.num_bytes, progress)
        num_earlier = len(frames.frames)
        own = read.frames if are_skipped_hidden else list(map(_without_skips, read.frames))
        indices = [frames.add(frame, title_of(source)) for frame in _not_denied(own, empty_frames)]
        empty_frames += read.empty_frames
        edges = tuple(dict.fromkeys(edges + read.edges))
        doubts += [
            one._replace(source=str(source)) if isinstance(source, Path) else one for one in read.doubts
        ]
        if isinstance(source, Path) or len(sources) > 1:
            name = str(source) if isinstance(source, Path) else IN_MEMORY
            num_shared = sum(index < num_earlier for index in indices)
            counts.append(SourceCount(name, len(indices), num_shared, _files_of(read.frames)))
    if not frames.frames:
        found = "frames without an animal" if empty_frames else "results without corrections that can be used"
        refusal = f"the labels have no labelled frame to learn from, only {found}."
        raise ValueError(" ".join([refusal, *sentences(doubts)[:MAX_LISTED]]))
    frames.check_crops()
    doubts += frames.doubts + _unused_video(given, frames, empty_frames) + _unread_work(sources)

    labels = _with_landmarks(frames, known, landmarks, may_guess=may_guess)
    labels = replace(labels, doubts=(*doubts, *labels.doubts), sources=tuple(counts))
    return _with_edges(labels, edges).with_empty_frames(empty_frames)


def _without_skips(frame: SourceFrame) -> SourceFrame:
    return frame._replace(labels=[label._replace(is_skipped=False) for label in frame.labels])


def _not_denied(frames: Sequence[SourceFrame], empty_frames: Sequence[LabelledFrame]) -> list[SourceFrame]:
    """Leave out the frames that have only guesses, if a person has said that they show no animal."""
    empty = {frame.checksum for frame in empty_frames}
    return [
        frame
        for frame in frames
        if frame.bare.checksum not in empty or not all(label.is_guess for label in frame.labels)
    ]


def _files_of(frames: Sequence[SourceFrame]) -> tuple[Path, ...]:
    files = (frame.bare.video or frame.file for frame in frames)
    return tuple(dict.fromkeys(file for file in files if isinstance(file, Path)))


def _unused_video(
    given: LabelledVideo, frames: DistinctFrames, empty_frames: Sequence[LabelledFrame]
) -> list[Doubt]:
    """Say that a video file was given on which no source was read."""
    used = frames.places() | {frame.recording for frame in empty_frames}
    if given.place is None or given.is_images or str(given.place) in used:
        return []
    return [UNUSED_VIDEO.of(given.title)]


def _unread_work(sources: Sequence[str | Path | Sequence[Label]]) -> list[Doubt]:
    """Name the files in which the browser app has saved its work on these sources, unless they are given."""
    paths = [Path(source) for source in sources if isinstance(source, str | Path)]
    given = {path.resolve() for path in paths}
    homes = [path.parent if path.name == CONFIG else path for path in paths]
    return [
        UNREAD_WORK.of(str(project))
        for project in dict.fromkeys(map(project_file, homes))
        if project.is_file() and project.resolve() not in given
    ]


def _with_edges(labels: LabelledFrames, edges: Edges) -> LabelledFrames:
    """Add a skeleton, whose source may spell the parts otherwise than an earlier one."""
    parts = [*labels.parts, *(labels.landmarks.parts if labels.landmarks else ())]
    spellings = {folded(part): part for part in parts}

    def respelt(part: str) -> str:
        return part if part in parts else spellings.get(folded(part), part)

    edges = tuple(dict.fromkeys((respelt(one), respelt(other)) for one, other in edges))
    loose = [LOOSE_EDGE.of(part) for edge in edges for part in edge if part not in parts]
    return replace(labels, edges=edges).with_doubts(*loose)


def _with_landmarks(
    frames: DistinctFrames, known: Known, landmarks: Collection[str] | None, *, may_guess: bool
) -> LabelledFrames:
    """Lay out the labels, and see whether all parts of the animal move with it."""
    labels = _laid_out(frames, known, landmarks or (), (), may_guess=may_guess)
    still, is_sure = still_parts(labels)
    still = _new_parts(still, known)
    if still and is_sure and landmarks is None:
        return _laid_out(frames, known, (), still, may_guess=may_guess).with_doubts(LANDMARK.of(*still))
    return labels.with_doubts(*map(STILL_PART.of, still))


def _new_parts(parts: Sequence[str], known: Known) -> list[str]:
    return [part for part in parts if all(part != own for _, own in known.values())]


def _identified(
    statements: list[Statement],
    known: Known,
    landmarks: Collection[str],
    still: Collection[str],
    *,
    may_guess: bool,
) -> tuple[list[Statement], list[str]]:
    """Give each label its individual and part. A name that is unclear is refused with its file and frame."""
    try:
        settled, remarks = identified(
            [one.labels for one in statements], known, landmarks, still=still, may_guess=may_guess
        )
    except UnclearName as error:
        first = next(one for one in statements if any(label.name == error.name for label in one.labels))
        raise ValueError(f"{first.source}{first.name}: {error}") from error
    return [one._replace(labels=labels) for one, labels in zip(statements, settled, strict=True)], remarks


def _laid_out(
    distinct_frames: DistinctFrames,
    known: Known,
    landmarks: Collection[str],
    still: Collection[str],
    *,
    may_guess: bool,
) -> LabelledFrames:
    """Name and merge the labels, and lay out those of the animals and those of the landmarks."""
    statements, of_sleap = distinct_frames.statements()
    among_parts = {
        folded(label.part) for one in statements for label in one.labels if label.individual != NO_ANIMAL
    }
    statements, remarks = _identified(statements, known, landmarks, still, may_guess=may_guess)
    statements, on_tracks = without_fragments(statements, of_sleap, known)
    num_known = len({individual for individual, _ in known.values()} - {NO_ANIMAL})
    cells, on_changes = merged(statements, num_known, may_guess=may_guess)
    all_labels = [label for one in statements for label in one.labels]
    _check_landmarks(landmarks, all_labels)

    of_animals, of_landmarks = [], []
    for index, frame in enumerate(distinct_frames.named()):
        # What never moves is often labelled in only some frames.
        fixed = {
            part: one._replace(is_skipped=False) for part, one in cells[index].pop(NO_ANIMAL, {}).items()
        }
        if any(map(is_taught, cells[index].values())):
            of_animals.append((frame, cells[index]))
        if is_taught(fixed):
            of_landmarks.append((frame, Frame({NO_ANIMAL: fixed})))
    if not (of_animals or of_landmarks):
        raise ValueError("there is no labelled frame to learn from: all labels are marked as wrong, or empty")

    labels = _with_points(of_animals or of_landmarks, all_labels, known)
    if of_animals and of_landmarks:
        try:
            labels = replace(labels, landmarks=_with_points(of_landmarks, all_labels, known))
        except ValueError as error:
            labels = labels.with_doubts(NO_LANDMARKS.of(str(error)))
    learnt = {*labels.parts, *(labels.landmarks.parts if labels.landmarks else ())}
    unused = dict.fromkeys(label.part for label in all_labels if label.part not in learnt)
    doubts = [*plain(*on_changes, *remarks, *on_tracks), *map(UNLABELLED_PART.of, unused), *labels.doubts]
    # Landmarks that were listed among the parts keep their places in the results.
    order = tuple(
        part for part in dict.fromkeys(one.part for one in all_labels) if folded(part) in among_parts
    )
    return replace(labels, doubts=tuple(doubts), order=order)


def _check_landmarks(landmarks: Collection[str], labels: Sequence[Label]) -> None:
    parts = dict.fromkeys(label.part for label in labels)
    known = set(map(folded, parts))
    if unknown := [name for name in landmarks if folded(name) not in known]:
        raise ValueError(f"landmarks: the labels have no {listed(unknown)}, but {listed(parts)}")


def _given(video: StoredVideo | Path | None) -> LabelledVideo:
    if isinstance(video, StoredVideo):
        return LabelledVideo(None, in_memory=video.frames)
    given = LabelledVideo(None if video is None else Path(video))
    if given.path is not None and not given.path.is_dir() and given.frames is None:
        open_frames(given.path)  # raises, with the reason
    return given


def _with_points(
    frames: Sequence[tuple[SourceFrame, Frame]], all_labels: Sequence[Label], known: Known
) -> LabelledFrames:
    """Give each frame its labels as an array of animals and parts."""
    recordings = [frame.bare.recording for frame, _ in frames]
    animals = sorted_into_animals([cells for _, cells in frames], recordings, all_labels)
    names = names_of(animals, all_labels, known)
    are_skipped = skipped_parts(animals)
    result, outside = [], []
    for (frame, _), points, hidden, skipped in zip(
        frames, animals.points, animals.hidden, are_skipped, strict=True
    ):
        guide = np.where(hidden[..., None], points, np.nan)
        points[hidden] = np.nan
        is_outside = ((points < 0) | (points > frame.size[::-1])).any(-1)
        points[is_outside] = np.nan
        outside += [f"{names[n]} in {frame.bare.name}" for n in np.flatnonzero(is_outside)]
        skipped[:] &= np.isfinite(points).any()  # a frame whose labels all lie outside is left out
        if hidden.any() or skipped.any():
            result.append(replace(frame.bare, points=points, hidden=hidden | skipped, guide=guide))
        elif np.isfinite(points).any():
            result.append(replace(frame.bare, points=points))
    if not result:
        raise ValueError(f"all labels lie outside their images ({listed(outside)})")

    doubts = [*plain(*animals.remarks), *map(OUTSIDE.of, outside)]
    doubts += map(HIDDEN.of, _by_part(are_skipped, animals))
    doubts += map(UNKNOWN.of, _by_part(animals.empty & ~are_skipped, animals))
    return LabelledFrames(
        parts=animals.parts,
        individuals=animals.individuals,
        names=names,
        frames=tuple(result),
        doubts=tuple(doubts),
    )


def _by_part(cells: Bool[np.ndarray, "F A P"], animals: Animals) -> list[str]:
    counts = Counter(animals.parts[part] for part in cells.nonzero()[2])
    return [f"{count} of {part}" for part, count in counts.most_common()]
