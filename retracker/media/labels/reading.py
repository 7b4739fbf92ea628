"""Labels of other programs as queries: which of a file's labels are used."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from math import isfinite, isnan
from os import PathLike
from pathlib import Path, PureWindowsPath
from typing import NamedTuple

import torch

from retracker.media.cropping import as_path
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.containers import HDF5, XML, ZIP, starts_with
from retracker.media.labels.deeplabcut_metadata import pickles_beside
from retracker.media.labels.formats import read_label_file, unknown_format
from retracker.media.labels.formats.coco import json_files
from retracker.media.labels.formats.deeplabcut import configuration_of, project_tables
from retracker.media.labels.frame_rate import uneven_rate
from retracker.media.labels.images import frame_in
from retracker.media.labels.listed_images import inspect_listed
from retracker.media.labels.queries import Labels, read_plain_queries
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelledVideo,
    Provenance,
    StoredVideo,
    listed,
    other_length,
)
from retracker.media.labels.stored_pixels import doubt_on_turning, upright
from retracker.media.labels.videos import labels_of_video, other_entries, uncropped
from retracker.media.resizing import Size
from retracker.media.sources import WHOLE, FrameSource, Window
from retracker.media.track_files import is_npz

EDGE = 0.05  # of the frame's longer side: a label that lies no further outside has slipped over the edge
BLEMISHES = 0.1  # the share of labels that may be out of place in a file that does belong to its video
MAX_FRAME = 2**53  # whole numbers are exact in float64 up to here
MARKED = {Provenance.REJECTED: "marked as wrong", Provenance.OCCLUDED: "marked as hidden"}


def read_labels(path: str | PathLike, video: str | PathLike | None = None) -> Labels:
    """Read the labels of DeepLabCut, SLEAP, COCO, napari, Fiji, Tracker or ReTracker's app.

    All labels that people placed are used. If a file holds only predictions, each point starts where it is
    first predicted with a confidence of at least 0.6.

    Args:
        path: The file of labels, whose contents tell which program wrote it, or a DeepLabCut project.
        video: The video to be tracked. It selects among the videos of a project, numbers DeepLabCut's images
            if it is their folder, and has the size of a pixel if Fiji measured in other units.

    Raises:
        FileNotFoundError: If there is no such file.
        ValueError: If the file is damaged, is of another program, or has no labels for this video.
    """
    labels = find_labels(path, video)
    if labels is None:
        raise unknown_format(f"{path}: has no header of a program's labels", has_tables=False)
    return labels


def read_queries(
    path: str | Path,
    video: str | Path | None = None,
    window: Window = WHOLE,
    files: Sequence[Path] = (),
    stills: FrameSource | None = None,
    *,
    is_strict: bool = False,
    is_upload: bool = False,
) -> Labels:
    """The queries of any file: as ``find_labels`` gives them, or all those of a table or .npz of our own."""
    labelled = LabelledVideo(as_path(video) if video else None, tuple(files), stills, is_upload=is_upload)
    labels = None if is_npz(path) else _labels_of(Path(path), labelled, window)
    return labels or read_plain_queries(path, video=labelled, is_strict=is_strict)


def is_of_a_program(path: Path) -> bool:
    """Tell whether a file or a folder holds a program's labels. Raises ValueError if they are damaged."""
    return _read_usable(path, LabelledVideo(None), WHOLE, None) is not None


def is_plain_table(path: Path) -> bool:
    """Tell whether a file is a table of queries. A program's labels may be readable only with their video."""
    with suppress(ValueError):
        return path.is_file() and not is_npz(path) and not is_of_a_program(path)
    return False


def find_labels(
    path: str | PathLike,
    video: str | PathLike | None = None,
    window: Window = WHOLE,
    files: Sequence[Path] = (),
    stills: FrameSource | None = None,
) -> Labels | None:
    """As ``read_labels``, for the frames of a window; None for a table that is of none of these programs."""
    labelled = LabelledVideo(None if video is None else as_path(video), tuple(files), stills)
    return _labels_of(Path(path), labelled, window)


def _labels_of(file: Path, labelled: LabelledVideo, window: Window) -> Labels | None:
    usable = _read_usable(file, labelled, window, None)
    if usable is None and file.is_dir():
        raise unknown_format(f"{file}: is no project of DeepLabCut and no dataset of COCO")
    if usable is None:
        return None
    labels, of_other_video = _chosen(usable, labelled, file)
    size = labelled.frames.size() if labelled.frames else None
    are_predictions = labels[0].provenance is Provenance.PREDICTED
    if are_predictions and any(_distance_outside(label, size) for label in labels):
        inside = _read_usable(file, labelled, window, size) or usable
        started = {label.name for label in inside.by_video.get(labels[0].video, [])}
        labels = inside.by_video.get(labels[0].video, []) + [one for one in labels if one.name not in started]

    orientations, on_images = inspect_listed([] if labelled.is_upload else labels, file)
    labels, unnumbered = _numbered(upright(labels, orientations), labelled, file, usable.file.lines)
    labels, labelled_size, cropped = uncropped(labels, labelled, file)
    labels, misplaced = _without_blemishes(labels, labelled)
    _check_finite(labels, file)
    unused = _unused(usable, labels)
    labels, skipped = _in_window(labels, window, file)

    kind = "first confident predictions" if are_predictions else "labels"
    cut = other_length(labels[0].video, labelled) or uneven_rate(
        usable.file.program, labels[0].video, labelled
    )
    turned = doubt_on_turning(usable.file.program, {label.frame for label in labels}, labelled)
    remarks = [of_other_video, cut, *on_images, turned, cropped, unnumbered, *misplaced, skipped, *unused]
    remarks += [] if are_predictions else [usable.file.on_placed]
    names = tuple(label.name for label in labels)
    states_individuals = any(label.individual is not None for label in labels)
    queries = torch.tensor([[label.frame, label.x, label.y] for label in labels], dtype=torch.float64)
    own = StoredVideo() if labelled.place is None else StoredVideo.at(str(labelled.place))
    return Labels(
        queries=queries,
        names=names if any(names) else None,
        size=labelled_size,
        description=", ".join(
            filter(None, [f"{kind} of {usable.file.program}", *remarks, usable.file.remark])
        ),
        individuals=tuple(label.individual or "" for label in labels) if states_individuals else None,
        parts=tuple(label.part for label in labels) if states_individuals else None,
        predicted=queries if are_predictions else None,
        records=tuple(_in_video(label, own) for label in labels),
        edges=usable.file.edges,
    )


def labels_by_video(
    path: Path, video: LabelledVideo
) -> tuple[dict[StoredVideo, list[Label]], Mapping[str, str]]:
    """A file's labels that may become queries, and its ``unreadable``. A table of our own has neither."""
    usable = _read_usable(path, video, WHOLE, None)
    return ({}, {}) if usable is None else (usable.by_video, usable.file.unreadable)


def _in_video(label: Label, video: StoredVideo) -> Label:
    """Give a label its video, unless it has brought its own frames."""
    return label if label.video.frames is not None else label._replace(video=video, image="")


class _Usable(NamedTuple):
    """A file, of whose labels only those that may become queries are kept."""

    file: LabelFile
    by_video: dict[StoredVideo, list[Label]]
    points: dict[StoredVideo, dict[str, None]]  # the names of all, also of those without such a label
    left_out: dict[str, list[Label]]  # what people gave, by the reason
    num_predicted: Counter[StoredVideo]


def _read_usable(path: Path, video: LabelledVideo, window: Window, size: Size | None) -> _Usable | None:
    """A project is parsed once for all videos of a batch, and again if one of its files changes."""
    # Tables ask the video for its units and its images, and Tracker for its rotation.
    is_project = path.is_dir() or starts_with(path, HDF5) or path.suffix.lower() in (".json", ".yaml", ".yml")
    may_ask = video.is_tiff or video.is_images or starts_with(path, (ZIP, *XML))
    is_analysis = bool(pickles_beside(path).files_of(path))  # which asks for the size of the frames
    if video.is_upload or not path.exists() or is_analysis or (may_ask and not is_project):
        return _usable(read_label_file(path, video), window, size)
    tables = project_tables(path) or json_files(path) or [path.parent / f"{path.stem}.csv"]
    files = [path, *filter(Path.is_file, [*tables, configuration_of(tables[0])])]
    states = [(file.resolve(), file.stat()) for file in files]
    version = tuple((file, state.st_ino, state.st_size, state.st_mtime_ns) for file, state in states)
    return _remembered(path, window, size, version)


@lru_cache(maxsize=4)
def _remembered(path: Path, window: Window, size: Size | None, _version: tuple) -> _Usable | None:
    return _usable(read_label_file(path, LabelledVideo(None)), window, size)


def _usable(file: LabelFile | None, window: Window, size: Size | None) -> _Usable | None:
    if file is None:
        return None
    points: dict[StoredVideo, dict[str, None]] = defaultdict(dict)
    left_out: dict[str, list[Label]] = defaultdict(list)
    num_predicted: Counter[StoredVideo] = Counter()

    def noted(label: Label) -> Label:
        points[label.video][label.name] = None
        if isnan(label.x) != isnan(label.y):
            left_out["lacking x or y"].append(label)
        if label.provenance in MARKED:
            left_out[MARKED[label.provenance]].append(label)
        if label.provenance is Provenance.PREDICTED and label.has_position:
            num_predicted[label.video] += 1
        return label

    by_video = _by_video(map(noted, file.labels), window, size)
    return _Usable(file._replace(labels=()), by_video, points, left_out, num_predicted)


def _by_video(labels: Iterable[Label], window: Window, size: Size | None) -> dict[StoredVideo, list[Label]]:
    """For each video the labels of people, or else each name's confident predictions in their first frame.

    Of the predictions only those in the window, and inside a frame of that size, count.
    """
    by_people: dict[StoredVideo, list[Label]] = {}
    predicted: dict[StoredVideo, dict[str, list[Label]]] = {}
    for label in labels:
        if not label.has_position:
            continue
        if label.provenance is Provenance.PLACED:
            by_people.setdefault(label.video, []).append(label)
        if label.provenance is not Provenance.PREDICTED or label.confidence < MIN_CONFIDENCE:
            continue
        if not (isnan(label.frame) or _is_in(label, window)) or _distance_outside(label, size):
            continue
        earliest = predicted.setdefault(label.video, {}).setdefault(label.name, [])
        if earliest and label.frame < earliest[0].frame:
            earliest.clear()
        if not earliest or label.frame == earliest[0].frame:
            earliest.append(label)
    starts = {video: [one for same in named.values() for one in same] for video, named in predicted.items()}
    return starts | by_people


def _chosen(usable: _Usable, video: LabelledVideo, path: Path) -> tuple[list[Label], str]:
    """The labels of the video, and a remark."""
    file = usable.file
    has_labels = any(stored.name == video.stem for stored in usable.by_video)
    if (video.stem in file.unreadable and not has_labels) or (file.unreadable and not usable.by_video):
        raise ValueError(file.unreadable.get(video.stem) or next(iter(file.unreadable.values())))
    if not usable.by_video:
        wanted = f"labels, and no predictions with a confidence of {MIN_CONFIDENCE} or more"
        raise ValueError(f"{path}: this file of {file.program} holds no {wanted}")
    labels, remark = labels_of_video(usable.by_video, video, path)
    others = listed(other_entries(usable.by_video, labels[0].video, video))
    on_others = others and f"without those of {others} (if that is this video, list it under one path)"
    return labels, ", ".join(filter(None, [remark, on_others]))


def _numbered(
    labels: list[Label], video: LabelledVideo, path: Path, lines: Mapping[str, int]
) -> tuple[list[Label], str]:
    """Give the labels of images their frames in this video; a few images that have none are left out."""
    frames = {label.image: frame_in(label, video) for label in labels if label.image}
    labels = [label._replace(frame=frames.get(label.image, label.frame)) for label in labels]
    lost = {label.image: None for label in labels if label.image and isnan(label.frame)}
    names = [PureWindowsPath(image).name for image in lost]
    if lost and 2 * len(lost) >= len({label.image or label.frame for label in labels}):
        line = lines.get(next(iter(lost)))
        where = f"{path}, line {line}" if line else path
        if video.frame_of_image:
            raise ValueError(f"{where}: the image {names[0]!r} is not in {video.path}")
        hint = "track the folder that holds it, or name it after its frame, as in img042.png"
        raise ValueError(f"{where}: which frame the image {names[0]!r} shows is not known: {hint}")
    labels = [label for label in labels if label.image not in lost]
    return labels, f"without those of {listed(names)}, whose frames are not known" if lost else ""


def _without_blemishes(labels: list[Label], video: LabelledVideo) -> tuple[list[Label], list[str]]:
    """Leave out the few labels that lie outside the video; if there are many, it is not their video.

    A point whose labels have all slipped over the edge gets them on the edge.
    """
    if video.frames is None:
        return labels, []
    size, num_frames = video.frames.size(), video.frames.declared()
    if num_frames is None or any(label.frame >= num_frames for label in labels):
        with suppress(ValueError):
            num_frames = video.frames.declared(exact=True)
    end = MAX_FRAME if num_frames is None else num_frames
    late = {label for label in labels if not 0 <= label.frame < end}
    far = late | {label for label in labels if _distance_outside(label, size) > EDGE * max(size)}
    if 2 * len(far) >= len(labels) or len(far) > max(1, BLEMISHES * len(labels)):
        return labels, []

    followed = {one.name for one in labels if one not in far and not _distance_outside(one, size)} - {""}
    kept, moved, left_out = [], [], []
    for label in labels:
        if label not in far and not _distance_outside(label, size):
            kept.append(label)
        elif label in far or label.name in followed:
            left_out.append(_called(label))
        else:
            kept.append(label._replace(x=min(max(label.x, 0), size[1]), y=min(max(label.y, 0), size[0])))
            moved.append(_called(label))
    return kept, [
        f"without {len(left_out)} outside the video ({listed(left_out)})" if left_out else "",
        f"with {len(moved)} moved onto the edge ({listed(moved)})" if moved else "",
    ]


def _distance_outside(label: Label, size: Size | None) -> float:
    return 0.0 if size is None else max(0.0, -label.x, -label.y, label.x - size[1], label.y - size[0])


def _check_finite(labels: list[Label], path: Path) -> None:
    for label in labels:
        if not (0 <= label.frame < MAX_FRAME and isfinite(label.x + label.y)):
            got = f"({label.x:g}, {label.y:g}) in frame {label.frame:g}"
            raise ValueError(f"{path}: expected labels in the frames of a video, got {got}")


def _unused(usable: _Usable, labels: list[Label]) -> list[str]:
    """Remarks on the video's labels that are not used, and on its points that none of these starts."""
    video, used = labels[0].video, {"", *(label.name for label in labels)}
    left_out = {
        reason: [_called(label) for label in own if label.video == video]
        for reason, own in usable.left_out.items()
    }
    unused = [name for name in usable.points[video] if name not in used]
    num_predicted = usable.num_predicted[video] if labels[0].provenance is Provenance.PLACED else 0
    return [
        f"without {num_predicted} that no person placed" if num_predicted else "",
        *(f"without {len(names)} {reason} ({listed(names)})" for reason, names in left_out.items() if names),
        f"with none for {listed(unused)}" if unused else "",
    ]


def _called(label: Label) -> str:
    where = PureWindowsPath(label.image).name if isnan(label.frame) else f"frame {label.frame:.0f}"
    return f"{label.name or 'a label'} in {where}"


def _in_window(labels: list[Label], window: Window, path: Path) -> tuple[list[Label], str]:
    tracked = [label for label in labels if _is_in(label, window)]
    if not tracked:
        first = min(label.frame for label in labels)
        raise ValueError(
            f"{path}: none of its labels is in a frame that is tracked; the first is in frame {first:.0f}"
        )
    num_left_out = len(labels) - len(tracked)
    return tracked, f"without {num_left_out} in frames that are not tracked" if num_left_out else ""


def _is_in(label: Label, window: Window) -> bool:
    is_before_end = window.end is None or label.frame < window.end
    return window.start <= label.frame and is_before_end and (label.frame - window.start) % window.stride == 0
