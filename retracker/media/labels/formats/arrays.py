"""ReTracker's .npz: dense or sparse labels, or a result, whose queries and keyframes are labels."""

from collections.abc import Iterator
from math import nan
from pathlib import Path

import numpy as np
import torch

from retracker.media.files import open_npz
from retracker.media.labels.grid import PROVENANCES, LabelGrid
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    StoredVideo,
)
from retracker.media.labels.result_images import on_their_images
from retracker.media.track_files import (
    are_among,
    distinct,
    distinct_names,
    frame_numbers,
    is_npz,
    point_parts,
    read_track_file,
)
from retracker.types import VideoTracks

MAX_DENSE_FRAMES = 200  # taken from all densely labelled clips together; their neighbours add little


def read(path: Path, video: LabelledVideo) -> LabelFile | None:
    if not (is_npz(path) and path.is_file()):
        return None
    return on_their_images(read_arrays(path, StoredVideo(), MAX_DENSE_FRAMES), path, video)


def read_arrays(path: Path, video: StoredVideo, max_frames: int) -> LabelFile:
    """Of labels in most frames, only ``max_frames`` frames are read."""
    stored = read_track_file(path)
    points = _points(stored, video._replace(size=stored.size))
    with open_npz(path, "tracks") as archive:
        is_result = "confidence" in archive
    if is_result:
        remark = "of a result, only the queries and keyframes are labels"
        return LabelFile(
            "ReTracker", _keyframes(stored, points), remark, stored.individuals, edges=stored.edges
        )

    rows, remark = np.flatnonzero(stored.visible.any(1).numpy()), ""
    if len(rows) > max(max_frames, len(stored.visible) / 2):
        rows = rows[np.linspace(0, len(rows) - 1, max_frames).round().astype(int)]
        remark = f"of a densely labelled clip, {max_frames} frames at even distances are used"
    frames = frame_numbers(stored)
    labels = [
        point._replace(frame=frames[row], x=x, y=y)
        if is_visible
        else point._replace(frame=frames[row], provenance=Provenance.HIDDEN)
        for row in rows.tolist()
        for point, (x, y), is_visible in zip(
            points, stored.tracks[row].tolist(), stored.visible[row].tolist(), strict=True
        )
    ]
    return LabelFile("tracks_folder", labels, remark, edges=stored.edges)


def predictions_of(result: VideoTracks, video: StoredVideo) -> LabelGrid:
    """The labels of a result's points in all its frames."""
    points = _points(result, video)
    seen, hidden = (np.int8(PROVENANCES.index(one)) for one in (Provenance.PREDICTED, Provenance.HIDDEN))
    frames = frame_numbers(result)
    return LabelGrid(
        points=points,
        videos=[video] * len(frames),
        frames=frames,
        images=[""] * len(frames),
        xy=result.tracks.numpy(),
        confidence=result.confidence.numpy(),
        provenance=np.where(result.visible.numpy(), seen, hidden),
    )


def _points(result: VideoTracks, video: StoredVideo) -> list[Label]:
    """What the labels of each column have in common. An individual's parts are made to differ."""
    names = distinct_names(result)
    individuals = result.individuals or [None] * len(names)
    parts: dict[str | None, list[str]] = {}
    for name, individual, part in zip(names, individuals, point_parts(result), strict=True):
        parts.setdefault(individual, []).append(part or name)
    next_parts = {individual: iter(distinct(own)) for individual, own in parts.items()}
    return [
        Label(next(next_parts[individual]), nan, nan, nan, individual, video=video, name=name)
        for name, individual in zip(names, individuals, strict=True)
    ]


def _keyframes(result: VideoTracks, points: list[Label]) -> Iterator[Label]:
    if result.names and any(result.names):  # beside named points, those of a grid are no parts
        points = [
            point if name else point._replace(part="")
            for point, name in zip(points, result.names, strict=True)
        ]
    for n, t, x, y, provenance in keyframes_with_provenance(result):
        yield points[n]._replace(frame=t, x=x, y=y, provenance=provenance)


def keyframes_with_provenance(result: VideoTracks) -> Iterator[tuple[int, float, float, float, Provenance]]:
    """The column, t, x, y and provenance of each keyframe that a result lists.

    One whose own frame counts as not tracked was marked as wrong.
    """
    keyframes = result.keyframes
    if keyframes is None:
        queries = torch.zeros(0, 3) if result.queries is None else result.queries
        keyframes = torch.column_stack([torch.arange(len(queries)), queries])
    are_predicted = are_among(keyframes[:, 1:], result.predicted)
    row_of = {frame: row for row, frame in enumerate(frame_numbers(result))}
    for (n, t, x, y), is_predicted in zip(keyframes.tolist(), are_predicted, strict=True):
        provenance = Provenance.PREDICTED if is_predicted else Provenance.PLACED
        if t in row_of and result.confidence[row_of[t], int(n)] == 0:
            provenance = Provenance.REJECTED
        yield int(n), t, x, y, provenance


FORMAT = LabelFormat(title="ReTracker's tracks (.npz)", endings=(".npz",), read=read)
