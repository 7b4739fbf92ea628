"""Labels of other programs as queries: which of a file's labels are used."""

from collections.abc import Iterable
from dataclasses import dataclass
from math import isfinite, isnan
from os import PathLike
from pathlib import Path
from unicodedata import normalize

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.media.files import existing_file
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.projects import read_project
from retracker.media.labels.records import Label, LabelledVideo
from retracker.media.labels.tables import read_label_table
from retracker.media.sources import WHOLE, Window

MAX_LISTED = 5  # videos, in a message
MAX_FRAME = 2**53  # whole numbers are exact in float64 up to here


@dataclass(frozen=True, kw_only=True)
class Labels:
    """Points that were labelled in another program, as ``track`` takes them.

    Attributes:
        queries: A row (t, x, y) for each label, in ReTracker's coordinates, (N, 3).
        names: The name of each label's point, or None if no point has one. Labels of one name are keyframes.
        size: Height and width of the video that was labelled, if the file stores them.
        description: Which program wrote the file, and how it was read.
    """

    queries: Float[Tensor, "N 3"]
    names: tuple[str, ...] | None
    size: tuple[int, int] | None
    description: str


def read_labels(path: str | PathLike, video: str | PathLike | None = None) -> Labels:
    """Read the labels of DeepLabCut, SLEAP, napari, Fiji or Tracker.

    All labels that people placed are used. If a file holds only predictions, each point starts where it is
    first predicted with a confidence of at least 0.6.

    Args:
        path: The file of labels. Its contents tell which program wrote it.
        video: The video to be tracked. It selects among the videos of a project, numbers DeepLabCut's images
            if it is their folder, and has the size of a pixel if Fiji measured in other units.

    Raises:
        FileNotFoundError: If there is no such file.
        ValueError: If the file is damaged, is of another program, or has no labels for this video.
    """
    labels = find_labels(path, video)
    if labels is None:
        raise ValueError(f"{path}: expected labels of DeepLabCut, SLEAP, napari, Fiji or Tracker")
    return labels


def find_labels(
    path: str | PathLike, video: str | PathLike | None = None, window: Window = WHOLE
) -> Labels | None:
    """As ``read_labels``, for the frames of a window; None for a table that is of none of these programs."""
    file = existing_file(Path(path))
    labelled = LabelledVideo(None if video is None else Path(video))
    stored = read_project(file, labelled) or read_label_table(file, labelled)
    if stored is None:
        return None
    by_video = _usable_by_video(stored.labels, window)
    if not by_video:
        wanted = f"labels, and no predictions with a confidence of {MIN_CONFIDENCE} or more"
        raise ValueError(f"{path}: this file of {stored.program} holds no {wanted}")
    video_name = _chosen_video(list(by_video), labelled, path)
    for label in by_video[video_name]:
        if not (0 <= label.frame < MAX_FRAME and isfinite(label.x + label.y)):
            got = f"({label.x:g}, {label.y:g}) in frame {label.frame:g}"
            raise ValueError(f"{path}: expected labels in the frames of a video, got {got}")
    labels = [label for label in by_video[video_name] if _is_in(label, window)]
    if not labels:
        first = min(label.frame for label in by_video[video_name])
        raise ValueError(
            f"{path}: none of its labels is in a frame that is tracked; the first is in frame {first:.0f}"
        )

    num_left_out = len(by_video[video_name]) - len(labels)
    left_out = f"without {num_left_out} in frames that are not tracked" if num_left_out else ""
    kind = "labels" if isnan(labels[0].confidence) else "first confident predictions"
    of_other_video = f"made for the video {video_name}" if video_name not in ("", labelled.stem) else ""
    remarks = [f"{kind} of {stored.program}", of_other_video, left_out, stored.remark]
    names = tuple(label.name for label in labels)
    return Labels(
        queries=torch.tensor([[label.frame, label.x, label.y] for label in labels], dtype=torch.float64),
        names=names if any(names) else None,
        size=stored.size,
        description=", ".join(filter(None, remarks)),
    )


def _usable_by_video(labels: Iterable[Label], window: Window) -> dict[str, list[Label]]:
    """For each video the labels of people, or else each name's confident predictions in their first frame.

    Of the predictions only those in the window count.
    """
    by_people: dict[str, list[Label]] = {}
    predicted: dict[str, dict[str, list[Label]]] = {}
    for label in labels:
        if isnan(label.x) or isnan(label.y) or label.confidence < MIN_CONFIDENCE:
            continue
        video = normalize("NFC", label.video)
        if isnan(label.confidence):
            by_people.setdefault(video, []).append(label)
            continue
        if not _is_in(label, window):
            continue
        earliest = predicted.setdefault(video, {}).setdefault(normalize("NFC", label.name), [])
        if earliest and label.frame < earliest[0].frame:
            earliest.clear()
        if not earliest or label.frame == earliest[0].frame:
            earliest.append(label)
    starts = {video: [one for same in named.values() for one in same] for video, named in predicted.items()}
    return starts | by_people


def _is_in(label: Label, window: Window) -> bool:
    is_before_end = window.end is None or label.frame < window.end
    return window.start <= label.frame and is_before_end and (label.frame - window.start) % window.stride == 0


def _chosen_video(names: list[str], video: LabelledVideo, path: str | PathLike) -> str:
    """The one of that name, or else the only one: videos get renamed and converted."""
    if video.stem in names:
        return video.stem
    if len(names) == 1:
        return names[0]
    listed = ", ".join(names[:MAX_LISTED]) + (", ..." if len(names) > MAX_LISTED else "")
    missing = f"but none of {video.stem}" if video.stem else "expected those of one"
    raise ValueError(f"{path}: holds labels of {len(names)} videos ({listed}), {missing}")
