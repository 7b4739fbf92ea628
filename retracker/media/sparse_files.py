"""Sparse tracks on disk: an .npz and a .csv with a row for each point in each frame of its life."""

import csv
from collections.abc import Mapping
from dataclasses import replace
from itertools import repeat
from pathlib import Path

import numpy as np
import torch

from retracker.media import track_files
from retracker.media.files import existing_file, open_npz, replacing, write_npz
from retracker.media.sparse_tracks import SparseTracks, without_points
from retracker.media.text_tables import NumberTable
from retracker.media.track_files import AGE, COLUMNS, SPARSE_VERSION, frame_numbers
from retracker.types import VideoTracks

ROWS = ("t", "point", "xy", "visible", "confidence", "reason")
OF_POINTS = ("tracks", "visible", "confidence", "reason", "queries")  # arrays that do not describe the video


def write_sparse_npz(path: Path, result: SparseTracks, video: str) -> None:
    arrays = track_files.result_arrays(path, result.video, video)
    arrays = {name: array for name, array in arrays.items() if name not in OF_POINTS}
    arrays |= {name: getattr(result, name) for name in (*ROWS, "queries", "num_frames")}
    write_npz(path, **arrays | {"version": SPARSE_VERSION})


def write_sparse_csv(path: Path, result: SparseTracks) -> None:
    """The columns of any table of tracks, and the frames since each point's first, which mark the format."""
    age = result.t - result.t[result.first_rows()]
    columns = [x.numpy() for x in (result.point, *result.xy.T, result.visible.byte(), result.confidence, age)]
    times = result.video.times
    with replacing(path) as partial, partial.open("w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file)
        writer.writerow((*COLUMNS, AGE))
        for t, frame in enumerate(frame_numbers(result.video)):
            rows = result.rows(t, t + 1)
            *cells, ages = (column[rows] for column in columns)
            time = "" if times is None else repr(times[t].item())
            writer.writerows(zip(repeat(frame), *cells, repeat(time), ages))


def read_any_tracks(path: str | Path) -> VideoTracks | SparseTracks:
    """Read a file of tracks, whether they are sparse or not."""
    file = existing_file(path)
    if file.suffix.lower() == ".csv":
        table = track_files.read_table(file)
        return _of_table(file, table) if AGE in table.names else track_files.tracks_of_table(file, table)
    if track_files.is_npz(file):
        with open_npz(path, "tracks of retracker") as archive:
            if track_files.version_of(archive) == SPARSE_VERSION:
                return _of_archive(file, archive)
    return track_files.read_track_file(path)


def _of_archive(path: Path, archive: Mapping[str, np.ndarray]) -> SparseTracks:
    """Raises ValueError if the arrays contradict each other."""
    rows = {name: torch.from_numpy(archive[name]) for name in ROWS if name != "reason" or name in archive}
    queries = torch.from_numpy(archive["queries"]).double() if "queries" in archive else None
    t, point, num_frames = rows["t"], rows["point"], int(archive["num_frames"])
    for name, values in rows.items():
        if values.shape != ((len(t), 2) if name == "xy" else (len(t),)):
            raise ValueError(f"{name}: expected {len(t)} rows like t, got the shape {tuple(values.shape)}")
    if (t.diff() < 0).any() or not ((t >= 0) & (t < num_frames)).all():
        raise ValueError(f"t: expected numbers from 0 to {num_frames - 1} in rising order")
    if queries is not None and not ((point >= 0) & (point < len(queries))).all():
        raise ValueError(f"point: expected numbers of the {len(queries)} queries")
    about = {name: archive[name] for name in archive if name not in (*ROWS, *OF_POINTS)}
    about |= {"tracks": np.zeros((num_frames, 0, 2)), "visible": np.zeros((num_frames, 0))}
    return SparseTracks(**rows, queries=queries, video=track_files.tracks_of_arrays(path, about))


def _of_table(path: Path, table: NumberTable) -> SparseTracks:
    """Rows without a position are left out. Raises ValueError if two have the same frame and id."""
    frame, point, x, y, visible, confidence, time = track_files.columns_of(path, table)
    order = np.lexsort((point, frame))
    is_repeated = (np.diff(frame[order]) == 0) & (np.diff(point[order]) == 0)
    if is_repeated.any():
        first, again = table.lines[order[is_repeated.argmax() :][:2]]
        raise ValueError(f"{path}, line {again}: has the frame and id of line {first}")
    order = order[~np.isnan(x + y)[order]]

    known = np.unique(frame)
    times = track_files.times_of(np.searchsorted(known, frame), time)
    video = track_files.evenly_spaced(
        without_points(len(known), frames=torch.from_numpy(known).long(), times=times)
    )
    frames = np.asarray(frame_numbers(video))

    def ordered(values: np.ndarray, dtype: torch.dtype) -> torch.Tensor:
        return torch.from_numpy(values[order]).to(dtype)

    return SparseTracks(
        t=ordered(np.searchsorted(frames, frame), torch.int32),
        point=ordered(point, torch.int64),
        xy=torch.stack([ordered(x, torch.float32), ordered(y, torch.float32)], dim=-1),
        visible=ordered(visible > 0.5, torch.bool),
        confidence=ordered(confidence, torch.float32),
        video=replace(video, frames=track_files.unless_consecutive(frames)),
    )
