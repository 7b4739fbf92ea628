"""The frames that people labelled, with their images, from files or from labels in memory."""

import re
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial
from hashlib import sha256
from math import isfinite, isnan
from pathlib import Path, PureWindowsPath
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Float, Int

from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.detection.animals import check_counts, skipped_parts, sorted_into_animals, teaches
from retracker.detection.crops import Image
from retracker.media.files import open_npz
from retracker.media.folders import is_result
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.formats.arrays import MAX_DENSE_FRAMES, read_arrays
from retracker.media.labels.individuals import NO_ANIMAL, named
from retracker.media.labels.queries import read_query_table
from retracker.media.labels.records import (
    Edges,
    Label,
    LabelFile,
    LabelledVideo,
    Provenance,
    StoredVideo,
    counted,
    listed,
)
from retracker.media.labels.videos import (
    find_video,
    frame_in,
    is_same_image,
    labelled_image,
    labels_of_video,
    namesakes,
    video_frame,
    video_named,
)
from retracker.media.sources import FrameSource, open_frames
from retracker.media.track_files import distinct, is_npz

MIN_DENSE_FRAMES = 5  # of each densely labelled clip
KEPT_BYTES = 2**28  # of the images that stay in memory; the others are read again when they are needed
COMPARED_BYTES = 2**22  # at the start of two videos of one size
FORMER_NAME = 40  # characters of a layer's name with which 0.4.0 named its frames
NOT_LEARNT = {
    Provenance.PREDICTED: "predictions are left out",
    Provenance.REJECTED: "labels that are marked as wrong are left out",
}
NO_VIDEO = LabelledVideo(None)


@dataclass(frozen=True, kw_only=True)
class LabelledFrame:
    """One image, and the points that were placed on it."""

    pixels: Image | Callable[[], Image]  # the image, or what reads it
    points: Float[np.ndarray, "A P 2"]  # animals x parts; NaN where not labelled
    video: Path | FrameSource | None  # if that is at hand, and this really is its frame
    frame: int | None  # its number in that video
    name: str  # which no other frame has
    checksum: bytes = b""  # of the image
    recording: str = ""  # the path or the name of its video, also if that is not at hand
    hidden: Bool[np.ndarray, "A P"] | None = None  # points that a person said to be hidden, or skipped
    guide: Float[np.ndarray, "A P 2"] | None = None  # guesses, which place the crop where labels are missing
    is_by_hand: bool = True  # else an earlier detector labelled it

    @property
    def labelled(self) -> Bool[np.ndarray, "A P"]:
        """The points that are placed, or said to be hidden."""
        is_placed = np.isfinite(self.points[..., 0])
        return is_placed if self.hidden is None else is_placed | self.hidden

    def rearranged(self, columns: Int[np.ndarray, "a p"]) -> "LabelledFrame":
        """The frame with these of its points, which are counted animal by animal; -1 is one without label."""

        def taken(values: np.ndarray, missing: float) -> np.ndarray:
            flat = np.concatenate(values)
            return np.concatenate([flat, np.full_like(flat[:1], missing)])[columns]

        return replace(
            self,
            points=taken(self.points, np.nan),
            hidden=None if self.hidden is None else taken(self.hidden, 0.0),
            guide=None if self.guide is None else taken(self.guide, np.nan),
        )

    @property
    def image(self) -> Image:
        """RGB, as the frames of its video are decoded for tracking."""
        return self.pixels() if callable(self.pixels) else self.pixels

    @property
    def aliases(self) -> set[str]:
        """What ``learnt_frames`` may call it. Release 0.4.0 named napari's frames as DeepLabCut's images."""
        if (found := re.fullmatch(r"(.*), frame (\d+)", self.name)) is None:
            return {self.name}
        folders = found[1], re.sub(r"\W+", "_", found[1])[:FORMER_NAME]
        return {self.name, *(f"labeled-data/{folder}/img{found[2]}.png" for folder in folders)}


@dataclass(frozen=True, kw_only=True)
class LabelledFrames:
    """What people placed, as arrays of animals and parts: all that a detector learns from."""

    parts: tuple[str, ...]  # P
    individuals: tuple[str, ...]  # A
    names: tuple[str, ...]  # A * P, animal by animal, as ``read_labels`` names the points
    frames: tuple[LabelledFrame, ...]  # may have several sizes
    remarks: tuple[str, ...]  # whatever was left out or assumed, a sentence each
    edges: Edges = ()
    landmarks: "LabelledFrames | None" = None  # the points of no animal, as the parts of one further body

    def with_remarks(self, *remarks: str) -> "LabelledFrames":
        return replace(self, remarks=(*self.remarks, *remarks))

    def with_parts(self, parts: Sequence[str]) -> "LabelledFrames":
        """Only these of its parts, in this order."""
        columns = np.arange(len(self.names)).reshape(-1, len(self.parts))
        columns = columns[:, [self.parts.index(part) for part in parts]]
        names = tuple(self.names[column] for column in columns.ravel())
        frames = tuple(frame.rearranged(columns) for frame in self.frames)
        return replace(self, parts=tuple(parts), names=names, frames=frames)


class _Frame(NamedTuple):
    """A labelled frame whose labels are not yet sorted into animals and parts."""

    labels: list[Label]  # also those that are hidden, which keep the order of parts and animals
    bare: LabelledFrame  # without points
    size: tuple[int, int]
    content: tuple  # the same in every source that has this frame
    program: str


def read_labelled_frames(
    sources: Sequence[str | Path | Sequence[Label]],
    video: StoredVideo | Path | None = None,
    *,
    may_guess: bool = True,
    landmarks: Collection[str] = (),
) -> LabelledFrames:
    """Read the frames that people labelled. Predictions are never used.

    Args:
        sources: Projects, files that ``read_labels`` takes, tables of named queries, a ``tracks_folder``, or
            lists of labels. Their points are merged by name, and of a frame that is given twice, the later
            labels count. If these are at most half of its points, the others keep their earlier labels.
        video: The video of labels that do not say where theirs is.
        may_guess: Whether numbered names may be taken for animals, where a source cannot state those.
        landmarks: The names of points that belong to no animal, beside those of which a source says so.

    Raises:
        FileNotFoundError: If a source or the video does not exist.
        ValueError: If a source is damaged, or has no labels of people whose images can be found.
    """
    if not sources:
        raise ValueError("expected a project or a file of labels, got none")
    given = _given(video)
    frames: dict[tuple, _Frame] = {}
    remarks: list[str] = []
    edges: Edges = ()
    for source in (Path(one) if isinstance(one, str) else one for one in sources):
        room = KEPT_BYTES - sum(3 * frame.size[0] * frame.size[1] for frame in frames.values())
        read, said, own_edges = _read_source(source, given, room, is_alone=len(sources) == 1)
        edges = tuple(dict.fromkeys(edges + own_edges))
        changed: dict[str, list[str]] = {"replaces": [], "corrects": []}
        for frame in read:
            earlier = frames.get(frame.content)
            frames[frame.content] = frame  # it keeps its place, which decides whether it is held out
            if earlier is not None and _is_correction(frame, earlier):
                later = {label.name: label for label in frame.labels}
                corrected = [later.pop(label.name, label) for label in earlier.labels]
                frames[frame.content] = earlier._replace(labels=[*corrected, *later.values()])
                changed["corrects"].append(earlier.bare.name)
            elif earlier is not None:
                changed["replaces"].append(earlier.bare.name)
        said += [f"{verb} the earlier labels of {listed(names)}" for verb, names in changed.items() if names]
        remarks += [f"{_title(source)}{remark}." for remark in said]

    merged = _with_copies_as_one(list(frames.values()))
    of_animals, of_landmarks = _apart(_with_distinct_names(merged), landmarks)
    labels = _with_points(of_animals or of_landmarks, remarks, may_guess=may_guess)
    if of_animals and of_landmarks:
        try:
            labels = replace(labels, landmarks=_with_points(of_landmarks, [], may_guess=False))
        except ValueError as error:
            labels = labels.with_remarks(f"The landmarks are not learnt: {error}.")
    return replace(labels, edges=edges)


def _is_correction(frame: _Frame, earlier: _Frame) -> bool:
    """Whether it has only a few of the earlier points, and their names tell which. It may add parts."""
    names, known = ({label.name for label in one.labels} for one in (frame, earlier))
    are_distinct = len(names) == len(frame.labels) and len(known) == len(earlier.labels)
    new = [label for label in frame.labels if label.name not in known]
    if any(_may_be_among(label, earlier.labels) for label in new):
        return False
    has_only_landmarks = all(label.individual == NO_ANIMAL for label in frame.labels)
    return (are_distinct or has_only_landmarks) and 2 * len(names & known) <= len(known)


def _may_be_among(label: Label, earlier: list[Label]) -> bool:
    """Whether a new name may stand for an earlier point, as Nose and mouse1_nose may for nose."""
    if label.individual and label.individual in {NO_ANIMAL, *(one.individual for one in earlier)}:
        return any(label.name.casefold() == one.name.casefold() for one in earlier)
    part, others = label.part.casefold(), {one.part.casefold() for one in earlier}
    return any(part.endswith(other) or other.endswith(part) for other in others)


def _apart(frames: list[_Frame], landmarks: Collection[str]) -> tuple[list[_Frame], list[_Frame]]:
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
    if given.path is not None and given.frames is None:
        open_frames(given.path)  # raises, with the reason
    return given


def _title(source: Path | Sequence[Label]) -> str:
    return f"{source}: " if isinstance(source, Path) else ""


def _read_source(
    source: Path | Sequence[Label], given: LabelledVideo, room: int, *, is_alone: bool
) -> tuple[list[_Frame], list[str], Edges]:
    """The labelled frames of a source, remarks, and its skeleton. ``room`` bytes of images stay in memory."""
    if isinstance(source, Path):
        default = _default_video(source, given, is_alone=is_alone)
        path, file = source, _read_file(source, default)
    else:
        default, path, file = given, Path(), named(LabelFile("Python", map(_checked, source)))
    by_video, left_out = _by_people(file)
    check_counts([labels for of_video in by_video.values() for labels in of_video])

    frames: list[_Frame] = []
    for stored, video in _videos_of(by_video, file, path, given, default, is_alone=is_alone).items():
        of_video, problems = [], []
        for labels in by_video[stored][::-1]:  # a video that cannot be sought is then decoded only once
            image, shown_in, problem = _image_of(labels, video, path)
            problems += [(problem, _frame_name(labels[0], video))] if problem else []
            if image is not None:
                room -= image.nbytes
                frame = _frame(labels, image, shown_in, _frame_name(labels[0], video), file.program)
                pixels = image if room >= 0 else partial(_image_again, labels, video, path)
                bare = replace(frame.bare, pixels=pixels, recording=str(video.place or stored.name))
                of_video.append(frame._replace(bare=bare))
        frames += of_video[::-1]
        left_out += problems[::-1]

    by_problem: dict[str, list[str]] = {}
    for problem, name in left_out:
        by_problem.setdefault(problem, []).append(name)
    remarks = [file.remark] if file.remark else []
    remarks += [f"not used: {reason}" for reason in file.unreadable.values()]
    remarks += [f"{problem} ({counted(names)})" for problem, names in by_problem.items()]
    if not frames:
        refusal = f"{_title(source) or 'the list of labels '}has no labelled frame to learn from"
        raise ValueError(f"{refusal}: {'; '.join(remarks)}" if remarks else refusal)
    return frames, remarks, file.edges


def _checked(label: Label) -> Label:
    """A label of a caller, who may have given its provenance as text."""
    if not isinstance(label.video, StoredVideo):
        raise ValueError(f"a label's video: expected StoredVideo.of(video), got {type(label.video).__name__}")
    if not (label.image or (label.frame >= 0 and label.frame % 1 == 0)):
        raise ValueError(f"{label.part}: expected a whole frame number from 0 on, got {label.frame:g}")
    return label._replace(provenance=Provenance(label.provenance))


def _default_video(source: Path, given: LabelledVideo, *, is_alone: bool) -> LabelledVideo:
    """That of a file's labels that name none."""
    beside = video_named(source.stem, source.parent) or _folder_beside(source)
    if beside is not None and is_result(beside):  # the tracks are drawn on it
        beside = None
    if given.frames is not None and (is_alone or beside is None):
        return given
    return LabelledVideo(beside or _tracked_video(source))


def _folder_beside(source: Path) -> Path | None:
    folder = source.parent / source.stem
    return folder if source.is_file() and folder.is_dir() else None


def _tracked_video(source: Path) -> Path | None:
    """The video of a result, if it is still where it was tracked."""
    if not (is_npz(source) and source.is_file()):
        return None
    with open_npz(source, "tracks") as stored:
        video = source.parent / str(stored["source"]) if "source" in stored else None
    return video if video is not None and video.exists() else None


def _read_file(source: Path, video: LabelledVideo) -> LabelFile:
    if (file := read_label_file(source, video)) is not None:
        return file
    return _read_tracks_folder(source) if source.is_dir() else read_query_table(source)


def _read_tracks_folder(root: Path) -> LabelFile:
    clips = TracksFolder(str(root)).clips
    max_frames = max(MIN_DENSE_FRAMES, MAX_DENSE_FRAMES // len(clips))
    files = []
    for clip in clips:
        video = StoredVideo(clip.folder, str((root / clip.images).resolve()))
        files.append(named(read_arrays(root / clip.labels, video, max_frames)))
    remarks = dict.fromkeys(file.remark for file in files if file.remark)
    return LabelFile("tracks_folder", [label for file in files for label in file.labels], "; ".join(remarks))


def _by_people(file: LabelFile) -> tuple[dict[StoredVideo, list[list[Label]]], list[tuple[str, str]]]:
    """For each video the labels of each frame; and why which others are left out."""
    frames: dict[StoredVideo, dict[object, list[Label]]] = {}
    left_out: dict[tuple[str, str], None] = {}
    for label in file.labels:
        if label.provenance in NOT_LEARNT:
            problem, what = NOT_LEARNT[label.provenance], label.name
        elif not label.part:
            problem, what = "points without a name are left out", _frame_name(label, NO_VIDEO)
        else:
            frames.setdefault(label.video, {}).setdefault(label.image or label.frame, []).append(label)
            if label.provenance is Provenance.HIDDEN or teaches(label):
                continue
            problem = "labels that lack x or y are left out"
            what = f"{label.name} in {_frame_name(label, NO_VIDEO)}"
        if label.has_position or label.provenance is Provenance.PLACED:
            left_out[problem, what] = None
    return {video: list(of_video.values()) for video, of_video in frames.items()}, list(left_out)


def _videos_of(
    by_video: dict[StoredVideo, list[list[Label]]],
    file: LabelFile,
    source: Path,
    given: LabelledVideo,
    default: LabelledVideo,
    *,
    is_alone: bool,
) -> dict[StoredVideo, LabelledVideo]:
    """Where each labelled video is. ``default`` is that of labels that name none."""
    videos = {}
    for stored in by_video:
        if stored.frames is not None:
            video = LabelledVideo(None, in_memory=stored.frames)
        elif file.unpack_video is not None:
            video = LabelledVideo(file.unpack_video(stored))
        elif not stored.name:
            video = default if len(by_video) == 1 else NO_VIDEO
        else:
            is_given = stored in namesakes(by_video, given)
            found = find_video(stored, source)
            video = given if is_given and (is_alone or found is None) else LabelledVideo(found)
            # Of namesakes from several folders, at most one is the file that was found.
            rivals = {one.path for one in namesakes(by_video, video)}
            video = video if rivals <= {stored.path} else NO_VIDEO
        videos[stored] = video
    if len(videos) == 1 and (default.path or default.in_memory):
        [(stored, video)] = videos.items()
        is_missing = video.path is None and video.in_memory is None
        if is_missing and (is_alone or default is not given):  # it may have been renamed
            labels_of_video(
                {stored: [one for labels in by_video[stored] for one in _placed(labels)]}, default, source
            )
            videos[stored] = default
    return videos


def _placed(labels: list[Label]) -> list[Label]:
    return [one for one in labels if one.provenance is Provenance.PLACED and isfinite(one.x + one.y)]


def _image_of(
    labels: list[Label], video: LabelledVideo, source: Path
) -> tuple[Image | None, LabelledVideo, str]:
    """The image of some labels unless it cannot be used, the video that shows it, and what is to be said."""
    first, placed = labels[0], _placed(labels)
    if not any(map(teaches, labels)):
        return None, NO_VIDEO, "frames without a label are left out"
    is_unreadable = video.path is not None and video.frames is None
    decoded = video_frame(first, video)
    if decoded is not None and first.video.size not in (None, decoded.shape[:2]):
        left, top, right, bottom = first.video.crop or (0, 0, 0, 0)
        decoded, video = decoded[top:bottom, left:right].copy(), NO_VIDEO
        decoded = decoded if decoded.shape[:2] == first.video.size else None
    try:
        image = labelled_image(first, source)
    except (ValueError, OSError):
        image = None

    if is_unreadable:
        fate = "frames are left out" if image is None else "images are used alone"
        return image, NO_VIDEO, f"{video.path} cannot be decoded, so its {fate}"
    if image is None and decoded is None:
        return (
            None,
            NO_VIDEO,
            "frames are left out whose image or video is missing, damaged or of another size",
        )
    if image is None and first.image and any((first.video.crop or ())[:2]):
        return None, NO_VIDEO, "frames are left out whose image is missing and may have been cropped"
    if image is None or (decoded is not None and is_same_image(image, decoded, placed)):
        return decoded, NO_VIDEO if first.video.is_stills else video, ""
    return (
        image,
        NO_VIDEO,
        "" if video.frames is None else "images that are not their video's frames are used without it",
    )


def _image_again(labels: list[Label], video: LabelledVideo, source: Path) -> Image:
    image, _, _ = _image_of(labels, video, source)
    if image is None:
        raise ValueError(f"{_frame_name(labels[0], video)}: can no longer be read")
    return image


def _frame(labels: list[Label], image: Image, video: LabelledVideo, name: str, program: str) -> _Frame:
    first = labels[0]
    number = None if video.frames is None else int(frame_in(first, video))
    where = video.path or video.in_memory
    checksum = sha256(np.ascontiguousarray(image).data).digest()
    bare = LabelledFrame(
        pixels=image, points=np.zeros((0, 0, 2)), video=where, frame=number, name=name, checksum=checksum
    )
    # With its number, also without the video: frames in which nothing moved have the same pixels.
    content = checksum, number if isnan(first.frame) else first.frame
    return _Frame(labels, bare, (image.shape[0], image.shape[1]), content, program)


def _frame_name(label: Label, video: LabelledVideo) -> str:
    if label.image:
        return "/".join(PureWindowsPath(label.image).parts[-3:])
    where = label.video.name if video.path is None else video.path.name
    return f"{where}, frame {label.frame:.0f}".removeprefix(", ")


def _with_copies_as_one(frames: list[_Frame]) -> list[_Frame]:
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


def _with_distinct_names(frames: list[_Frame]) -> list[_Frame]:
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


def _with_points(frames: list[_Frame], remarks: list[str], *, may_guess: bool) -> LabelledFrames:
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
