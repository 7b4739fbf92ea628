"""The frames that people labelled, with their images, from the files in which they keep them."""

import atexit
import re
import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from hashlib import sha256
from http import HTTPStatus
from math import isfinite, isnan
from pathlib import Path, PureWindowsPath
from tempfile import mkdtemp
from typing import NamedTuple
from unicodedata import normalize

import numpy as np
from jaxtyping import Float, UInt8

from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.demo.points import UserError
from retracker.demo.project import Project
from retracker.media.files import open_npz
from retracker.media.labels.deeplabcut import LABELED_DATA, project_tables
from retracker.media.labels.projects import PAGE, read_label_file
from retracker.media.labels.records import NO_ANIMAL, Label, LabelFile, LabelledVideo, StoredVideo, listed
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
from retracker.media.sources import open_frames
from retracker.media.text_tables import read_number_table
from retracker.media.track_files import NAME, distinct, read_track_file

MAX_DENSE_FRAMES = 200  # taken from all densely labelled clips together; their neighbours add little
MIN_DENSE_FRAMES = 5  # of each such clip
NUMBERED_ANIMAL = re.compile(r"(\D*\d+)[ _.-](.+)")  # as in mouse1_nose


@dataclass(frozen=True, kw_only=True)
class LabelledFrame:
    """One image, and the points that were placed on it."""

    image: UInt8[np.ndarray, "H W 3"]  # RGB, as the frames of its video are decoded for tracking
    points: Float[np.ndarray, "A P 2"]  # animals x parts; NaN where not labelled
    video: Path | None  # if that is on this machine, and this really is its frame
    frame: int | None  # its number in that video
    name: str  # for messages


@dataclass(frozen=True, kw_only=True)
class LabelledFrames:
    """All that a detector learns from."""

    parts: tuple[str, ...]  # P
    names: tuple[str, ...]  # A * P, animal by animal, as ``read_labels`` names the points
    frames: tuple[LabelledFrame, ...]  # may have several sizes
    remarks: tuple[str, ...]  # whatever was left out or assumed, a sentence each


class _Frame(NamedTuple):
    """A labelled frame whose labels are not yet sorted into animals and parts."""

    image: UInt8[np.ndarray, "H W 3"]
    labels: list[Label]  # also those that are missing, which keep the order of parts and animals
    video: Path | None
    frame: int | None
    name: str
    program: str


def read_labelled_frames(sources: Sequence[Path], video: Path | None = None) -> LabelledFrames:
    """Read the frames that people labelled. Predictions are never used.

    Args:
        sources: Projects of DeepLabCut, SLEAP or the page, files that ``read_labels`` takes, tables of named
            queries, or a ``tracks_folder``. Their points are merged by name, and a later source's frame
            replaces the same frame of an earlier one.
        video: The video of labels that do not say where theirs is.

    Raises:
        FileNotFoundError: If a source or the video does not exist.
        ValueError: If a source is damaged, or has no labels of people whose images can be found.
    """
    if not sources:
        raise ValueError("expected a project or a file of labels, got none")
    given = LabelledVideo(None if video is None else Path(video))
    if given.path is not None and given.frames is None:
        open_frames(given.path)  # raises, with the reason
    frames: dict[tuple, _Frame] = {}
    remarks: list[str] = []
    for source in map(Path, sources):
        read, said = _read_source(source, given, is_alone=len(sources) == 1)
        by_image = {(sha256(one.image.tobytes()).digest(), _stored_frame(one)): one for one in read}
        if replaced := [frames[key].name for key in by_image if key in frames]:
            said.append(f"{source}: replaces the earlier labels of {listed(replaced)}.")
        frames |= by_image
        remarks += said
    return _sorted_into_animals(list(frames.values()), remarks)


def _stored_frame(frame: _Frame) -> float | None:
    """Its number, also without the video: frames in which nothing moved have the same pixels."""
    stored = frame.labels[0].frame
    return frame.frame if isnan(stored) else stored


def _read_source(source: Path, given: LabelledVideo, *, is_alone: bool) -> tuple[list[_Frame], list[str]]:
    """The labelled frames of one source, and remarks."""
    beside = video_named(source.stem, source.parent) or _folder_beside(source)
    default = given if given.path and (is_alone or beside is None) else LabelledVideo(beside)
    file = _read_file(source, default)
    remarks = [f"{source}: {file.remark}."] if file.remark else []
    remarks += [f"Left out: {reason}." for reason in file.unreadable.values()]
    by_video, left_out = _by_people(file)
    frames: list[_Frame] = []
    for stored, video in _videos_of(by_video, file, source, given, default, is_alone=is_alone).items():
        # Last frames first: a video that cannot be sought is then decoded only once.
        read = [_read_frame(one, video, source, file.program) for one in by_video[stored][::-1]][::-1]
        frames += [frame for frame, _, _ in read if frame is not None]
        for _, name, problem in read:
            left_out += [(problem, name)] if problem else []
    by_problem: dict[str, list[str]] = {}
    for problem, name in left_out:
        by_problem.setdefault(problem, []).append(name)
    remarks += [f"{source}: {problem} ({_counted(names)})." for problem, names in by_problem.items()]
    if not frames:
        reasons = " ".join(remark.removeprefix(f"{source}: ") for remark in remarks)
        raise ValueError(f"{source}: has no labelled frame to learn from{': ' * bool(reasons)}{reasons[:-1]}")
    return frames, remarks


def _counted(names: list[str]) -> str:
    count = len(set(names))
    return listed(names) if count == 1 else f"{count}: {listed(names)}"


def _folder_beside(source: Path) -> Path | None:
    folder = source.parent / source.stem
    return folder if source.is_file() and folder.is_dir() else None


def _read_file(source: Path, video: LabelledVideo) -> LabelFile:
    if source.is_dir() and not project_tables(source):
        if (source / LABELED_DATA).is_dir():
            raise ValueError(f"{source}: this project of DeepLabCut has no CollectedData table yet")
        return _read_tracks_folder(source)
    if source.suffix.lower() == ".npz":
        return _read_arrays(source, StoredVideo(), MAX_DENSE_FRAMES)
    return read_label_file(source, video) or _read_queries(source)


def _read_queries(path: Path) -> LabelFile:
    table = read_number_table(path, ("t", "x", "y"), bare=True, texts=[NAME])
    if {"frame", "id", "visible"} <= set(table.names):
        raise ValueError(f"{path}: holds tracks, not labels; the keyframes of that run are in its .npz")
    names = table.texts.get(NAME, [""] * len(table.lines))
    rows = zip(table.lines, names, *(table.columns[name].tolist() for name in "txy"), strict=True)
    labels = []
    for line, name, t, x, y in rows:
        if not (t >= 0 and t % 1 == 0):
            raise ValueError(f"{path}, line {line}: expected a whole frame number as t, got {t:g}")
        labels.append(Label(name, t, x, y))
    return LabelFile("a table", labels)


def _read_tracks_folder(root: Path) -> LabelFile:
    clips = TracksFolder(str(root)).clips
    max_frames = max(MIN_DENSE_FRAMES, MAX_DENSE_FRAMES // len(clips))
    files = []
    for clip in clips:
        video = StoredVideo(clip.folder, str((root / clip.images).resolve()))
        files.append(_read_arrays(root / clip.labels, video, max_frames))
    remarks = dict.fromkeys(file.remark for file in files if file.remark)
    return LabelFile("tracks_folder", [label for file in files for label in file.labels], "; ".join(remarks))


def _read_arrays(path: Path, video: StoredVideo, max_frames: int) -> LabelFile:
    """An .npz of labels; of a result of tracking, only what a person gave."""
    stored = read_track_file(path)
    names = distinct(stored.names or [""] * stored.tracks.shape[1])
    video = video._replace(size=stored.size)
    with open_npz(path, "tracks") as archive:
        is_result = "confidence" in archive
    if is_result:
        queries = [] if stored.queries is None else stored.queries.tolist()
        rows = [[n, *query] for n, query in enumerate(queries)]
        rows = rows if stored.keyframes is None else stored.keyframes.tolist()
        labels = [Label(names[int(n)], t, x, y, video=video) for n, t, x, y in rows]
        return LabelFile("ReTracker", labels, "of a result, only the queries and keyframes are labels")

    frames, remark = np.flatnonzero(stored.visible.any(1).numpy()), ""
    if len(frames) > max(max_frames, len(stored.visible) / 2):
        frames = frames[np.linspace(0, len(frames) - 1, max_frames).round().astype(int)]
        remark = f"of a densely labelled clip, {max_frames} frames at even distances are used"
    points = stored.tracks[frames].where(stored.visible[frames, :, None], np.nan).tolist()
    numbers = (frames if stored.frames is None else stored.frames[frames]).tolist()
    labels = [
        Label(name, t, x, y, video=video)
        for t, row in zip(numbers, points, strict=True)
        for name, (x, y) in zip(names, row, strict=True)
    ]
    return LabelFile("tracks_folder", labels, remark)


def _by_people(file: LabelFile) -> tuple[dict[StoredVideo, list[list[Label]]], list[tuple[str, str]]]:
    """For each video the labels of each frame; and why which others are left out."""
    frames: dict[StoredVideo, dict[object, list[Label]]] = {}
    left_out: dict[tuple[str, str], None] = {}
    for label in file.labels:
        if not isnan(label.confidence):
            problem, what = "predictions are left out", label.name
        elif not label.name:
            problem, what = "points without a name are left out", _frame_name(label, None)
        elif label.animal == NO_ANIMAL:
            problem, what = "parts that belong to no animal (uniquebodyparts) are left out", label.name
        else:
            frames.setdefault(label.video, {}).setdefault(label.image or label.frame, []).append(label)
            continue
        if label.is_placed:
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
        video = LabelledVideo(_packed_video(source) if file.program == PAGE else None)
        if video.path is None and not stored.name:
            video = default if len(by_video) == 1 else video
        elif video.path is None:
            is_given = stored in namesakes(by_video, given)
            found = find_video(stored, source)
            video = given if is_given and (is_alone or found is None) else LabelledVideo(found)
            # Of namesakes from several folders, at most one is the file that was found.
            rivals = {one.path for one in namesakes(by_video, video)}
            video = video if rivals <= {stored.path} else LabelledVideo(None)
        videos[stored] = video
    if len(videos) == 1 and default.path is not None:
        [(stored, video)] = videos.items()
        if video.path is None and (is_alone or default is not given):  # it may have been renamed
            placed = [label for labels in by_video[stored] for label in labels if label.is_placed]
            labels_of_video({stored: placed}, default, source)
            videos[stored] = default
    return videos


def _packed_video(source: Path) -> Path | None:
    """The video in a project of the page, unpacked for as long as this process lives."""
    project, folder = Project(source, str(source)), Path(mkdtemp(prefix="retracker-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    try:
        video = project.extract_video(folder, ())
    except UserError as error:
        if error.status != HTTPStatus.FAILED_DEPENDENCY:
            raise
        return None
    name = PureWindowsPath(project.video_name).name
    return video.rename(folder / name) if name.strip(".") else video


def _read_frame(
    labels: list[Label], video: LabelledVideo, source: Path, program: str
) -> tuple[_Frame | None, str, str]:
    """The frame of some labels unless it cannot be used, its name, and what is to be said of it."""
    first, name = labels[0], _frame_name(labels[0], video.path)
    placed = [label for label in labels if isfinite(label.x + label.y)]
    if not placed:
        return None, name, "frames without a label are left out"
    decoded = video_frame(first, video)
    if decoded is not None and first.video.size not in (None, decoded.shape[:2]):
        left, top, right, bottom = first.video.crop or (0, 0, 0, 0)
        decoded, video = decoded[top:bottom, left:right].copy(), LabelledVideo(None)
        decoded = decoded if decoded.shape[:2] == first.video.size else None
    try:
        image = labelled_image(first, source)
    except (ValueError, OSError):
        image = None
    if image is None and decoded is None:
        return None, name, "frames are left out whose image or video is missing, damaged or of another size"

    problem = ""
    if image is None and first.image and any((first.video.crop or ())[:2]):
        return None, name, "frames are left out whose image is missing and may have been cropped"
    if image is None or (decoded is not None and is_same_image(image, decoded, placed)):
        image = decoded
    elif video.path is not None:
        video, problem = LabelledVideo(None), "images that are not their video's frames are used without it"
    assert image is not None
    number = None if video.path is None else int(frame_in(first, video))
    return _Frame(image, labels, video.path, number, name, program), name, problem


def _frame_name(label: Label, video: Path | None) -> str:
    if label.image:
        return "/".join(PureWindowsPath(label.image).parts[-3:])
    where = label.video.name if video is None else video.name
    return f"{where}, frame {label.frame:.0f}".removeprefix(", ")


def _sorted_into_animals(frames: list[_Frame], remarks: list[str]) -> LabelledFrames:
    """Put the labels of each frame into an array of animals and parts."""
    meanings = _animals_and_parts([label for frame in frames for label in frame.labels])
    bodies = [_bodies(frame, meanings) for frame in frames]
    parts = [part for _, part in meanings.values()]
    labelled = {part for frame in bodies for body in frame.values() for part in body}
    if unused := [part for part in parts if part not in labelled]:
        remarks = [*remarks, f"Parts that are labelled in no frame are left out ({_counted(unused)})."]
    parts = [part for part in dict.fromkeys(parts) if part in labelled]

    animals, names, remark = _animals(frames, bodies, meanings, parts)
    result, outside = [], []
    for frame, frame_bodies in zip(frames, bodies, strict=True):
        points = np.full((len(animals), len(parts), 2), np.nan, np.float32)
        for row, body in _rows(frame_bodies, animals):
            points[row] = [body.get(part, (np.nan, np.nan)) for part in parts]
        is_outside = ((points < 0) | (points > frame.image.shape[1::-1])).any(-1)
        points[is_outside] = np.nan
        outside += [f"{names[n]} in {frame.name}" for n in np.flatnonzero(is_outside)]
        if np.isfinite(points).any():
            where = {"video": frame.video, "frame": frame.frame, "name": frame.name}
            result.append(LabelledFrame(image=frame.image, points=points, **where))  # type: ignore[arg-type]
    if not result:
        raise ValueError(f"all labels lie outside their images ({listed(outside)})")
    beyond = f"Labels outside their images are left out ({_counted(outside)})." if outside else ""
    remarks = [*remarks, *filter(None, [remark, beyond])]
    return LabelledFrames(parts=tuple(parts), names=names, frames=tuple(result), remarks=tuple(remarks))


def _animals_and_parts(labels: list[Label]) -> dict[str, tuple[str, str]]:
    """The animal and the part of each name, as a file tells them or else as the names do."""
    told = {
        _name(one): (normalize("NFC", one.animal), normalize("NFC", one.part)) for one in labels if one.animal
    }
    # With one animal, a name is that of the part, whatever each source calls the animal.
    if all(name == part for name, (_, part) in told.items()):
        told = {}
    names = list(dict.fromkeys(map(_name, labels)))
    prefixes = {animal for animal, _ in told.values()}
    for name in names:
        animal = max((one for one in prefixes if name.startswith(f"{one}_")), key=len, default="")
        told.setdefault(name, (animal, name.removeprefix(f"{animal}_") if animal else name))
    if prefixes:
        return {name: told[name] for name in names}

    numbered = {name: (found[1], found[2]) for name in names if (found := NUMBERED_ANIMAL.fullmatch(name))}
    bodies: dict[str, set[str]] = {}
    for animal, part in numbered.values():
        bodies.setdefault(animal, set()).add(part)
    # Beside a wrist, finger1_tip and finger2_tip are parts of one hand.
    if len(numbered) < len(names) or len(bodies) < 2 or len({one.rstrip("0123456789") for one in bodies}) > 1:
        return told
    shared, all_parts = set.intersection(*bodies.values()), set.union(*bodies.values())
    return numbered if 2 * len(shared) >= len(all_parts) else told


def _name(label: Label) -> str:
    return normalize("NFC", label.name)


Bodies = dict[tuple[str, int], dict[str, tuple[float, float]]]


def _bodies(frame: _Frame, meanings: dict[str, tuple[str, str]]) -> Bodies:
    """The labelled parts of each animal. A name's second label in a frame is that of a second animal."""
    bodies: Bodies = {}
    seen = Counter[str]()
    for label in frame.labels:
        animal, part = meanings[_name(label)]
        if isfinite(label.x + label.y):
            bodies.setdefault((animal, seen[_name(label)]), {})[part] = label.x, label.y
        seen[_name(label)] += 1
    return bodies


def _animals(
    frames: list[_Frame], bodies: list[Bodies], meanings: dict[str, tuple[str, str]], parts: list[str]
) -> tuple[list[str], tuple[str, ...], str]:
    """The animals, the names of all their points, and a remark."""
    labelled = {animal for frame in bodies for animal, _ in frame} - {""}
    animals = [animal for animal in dict.fromkeys(one for one, _ in meanings.values()) if animal in labelled]
    count, remark = max(map(len, bodies)), ""
    if len(animals) > count and all(frame.program == "SLEAP" for frame in frames):
        remark = (
            f"Of the {len(animals)} tracks, no frame has more than {count}, so that many animals are learnt."
        )
        animals = []
    if not animals and count == 1:
        return [""], tuple(parts), remark
    if len(animals) < count:
        numbered = (f"animal{n}" for n in range(1, count + len(animals) + 1))
        added = [animal for animal in numbered if animal not in animals][: count - len(animals)]
        remark = f"{remark} Animals that the labels do not name are called {listed(added)}.".lstrip()
        animals += added
    name_of = {meaning: name for name, meaning in meanings.items()}
    names = tuple(name_of.get((animal, part), f"{animal}_{part}") for animal in animals for part in parts)
    return animals, names, remark


def _rows(bodies: Bodies, animals: list[str]) -> Iterator[tuple[int, dict[str, tuple[float, float]]]]:
    """Each body with the place of its animal; those of no known animal take the free places."""
    rows = {key: animals.index(key[0]) for key in bodies if key[0] in animals and not key[1]}
    free = (row for row in range(len(animals)) if row not in rows.values())
    for key, body in bodies.items():
        yield (rows[key] if key in rows else next(free)), body
