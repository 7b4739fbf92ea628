"""Tracks on disk: everything in one .npz, a .csv with a row per frame and point, or a rerun recording."""

import csv
import importlib
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain, count
from pathlib import Path
from typing import Any
from unicodedata import normalize
from zipfile import ZipFile

import numpy as np
import torch
from jaxtyping import Bool, Float, Float64, Int, Int64, UInt8
from torch import Tensor

from retracker.media.files import (
    archive_read,
    existing_file,
    open_npz,
    replacing,
    sample_of,
    seen_from,
    write_npz,
)
from retracker.media.labels.individuals import parts_of
from retracker.media.settled import from_earlier_marks
from retracker.media.text_tables import NumberTable, escape_formula, read_number_table
from retracker.media.tracked_images import image_arrays, read_images
from retracker.types import Reason, VideoTracks

VERSION = 5  # of the .npz; version 1 does not state it
WITH_SETTLED = 5  # the first version that has this array
SPARSE_VERSION = 4  # only that of ``sparse_files.py``
COLUMNS = ("frame", "id", "x", "y", "visible", "confidence", "time")
SETTLED = "settled"  # after the measured columns, if any position is
NAME = "name"  # the last column, if points have names
PART = "part"  # before it, if names and individuals do not tell the parts
INDIVIDUAL = "individual"  # before these, if animals have names
AGE = "point_age"  # the last column of sparse tracks
OF_POSITIONS = ("tracks", "visible", "confidence", "reason", "settled")  # the fields with axes T N
MAX_EXACT_INT = 2**53  # in float64
MAX_ENTRIES = 20_000_000  # frames times points of tracks that are nearly all missing
TRAIL = 12  # frames
JPEG_QUALITY = 85


def write_tracks_npz(path: Path, result: VideoTracks, video: str, num_bytes: int | None = None) -> None:
    """Write the known fields of a result, and its video: a path, or a name with the size of its file."""
    write_npz(path, **result_arrays(path, result, video, num_bytes))


def result_arrays(
    path: Path, result: VideoTracks, video: str, num_bytes: int | None = None
) -> dict[str, Any]:
    """Collect the arrays of an .npz that is to lie at this path."""
    reason = _unless_stale(result.reason, result.visible)
    names = ["tracks", "visible", "confidence", "fps", "times", "frames", "ids", "names", "size", "queries"]
    names += ["playback_fps", "keyframes", "individuals", "predicted", "settled"]
    arrays = {name: getattr(result, name) for name in names} | {"edges": result.edges or None}
    arrays["pixel_aspect"] = None if result.pixel_aspect == 1 else result.pixel_aspect
    arrays["parts"] = _with_parts(result).parts
    arrays |= image_arrays(result, Path(path))
    arrays = {
        "version": VERSION,
        **_video_arrays(Path(path).parent, video, num_bytes),
        "reason": reason,
    } | arrays
    return {name: array for name, array in arrays.items() if array is not None}


def restate_video(path: Path, video: str) -> None:
    """Let an .npz name its video's present file. All else in it stays as it is."""
    arrays = {
        f"{name}.npy": own for name, own in _video_arrays(path.parent, video).items() if own is not None
    }
    with replacing(path, durable=True) as partial, archive_read():
        with ZipFile(path) as former, ZipFile(partial, "w") as archive:
            for member in former.infolist():
                if member.filename not in arrays:
                    archive.writestr(member, former.read(member))
            for name, array in arrays.items():
                with archive.open(name, "w") as file:
                    np.save(file, array)
            archive.comment = former.comment


def _video_arrays(folder: Path, video: str, num_bytes: int | None = None) -> dict[str, Any]:
    source = seen_from(folder, video) if os.path.exists(video) or "*" in video else None
    arrays = {"video": video, "source": source, "video_bytes": num_bytes}
    if os.path.isfile(video) and not num_bytes:
        arrays |= {"video_bytes": os.path.getsize(video), "video_sample": sample_of(Path(video))}
    return arrays


def write_tracks_csv(
    path: Path, result: VideoTracks, measured: Mapping[str, Float[Tensor, "T N"]] | None = None
) -> None:
    """One line per frame and point: frame,id,x,y,visible,confidence,time; px, s; unknown ones are empty.

    numpy's scalars print the fewest digits that are read back to the bit. ``measured`` are further columns,
    such as speeds; names of points come last.
    """
    measured = dict(measured or {})
    if result.settled is not None and result.settled.any():
        measured[SETTLED] = result.settled.float()
    columns = [x.numpy() for x in (result.tracks, result.visible, result.confidence, *measured.values())]
    ids = range(result.tracks.shape[1]) if result.ids is None else result.ids.tolist()
    individuals = result.individuals if any(result.individuals or ()) else None
    parts = result.parts if result.parts != point_parts(replace(result, parts=None)) else None
    texts = {key: own for key, own in ((INDIVIDUAL, individuals), (PART, parts), (NAME, result.names)) if own}
    names = [[escape_formula(own[n]) for own in texts.values()] for n in range(len(ids))]
    # Excel recognises UTF-8 only by a byte order mark.
    encoding = "utf-8" if "".join(chain(measured, *names)).isascii() else "utf-8-sig"
    with replacing(path) as partial, partial.open("w", newline="", encoding=encoding) as file:
        writer = csv.writer(file)
        writer.writerow((*COLUMNS, *measured, *texts))
        for t, frame in enumerate(frame_numbers(result)):
            time = "" if result.times is None else repr(result.times[t].item())
            rows = zip(ids, names, *(column[t] for column in columns), strict=True)
            for point, name, xy, visible, confidence, *values in rows:
                x, y = ("", "") if np.isnan(xy).any() else xy
                further = ["" if np.isnan(value) else f"{value:.6g}" for value in values]
                writer.writerow((frame, point, x, y, int(visible), confidence, time, *further, *name))


def frame_numbers(result: VideoTracks) -> Sequence[int]:
    """The video's number of each tracked frame."""
    return range(len(result.tracks)) if result.frames is None else result.frames.tolist()


def in_rows[SomeTracks: VideoTracks](result: SomeTracks, rows: Sequence[int]) -> SomeTracks:
    """Select some frames of a result, with their keyframes, by their rows in ascending order."""
    if len(rows) == len(result.tracks):
        return result
    frames = torch.tensor(frame_numbers(result))[rows]
    fields = {name: getattr(result, name) for name in (*OF_POSITIONS, "times")}
    selected = {name: values[rows] for name, values in fields.items() if values is not None}
    if result.keyframes is not None and result.queries is None:
        keyframes = result.keyframes[torch.isin(result.keyframes[:, 1], frames)]
        selected["keyframes"] = keyframes if len(keyframes) else None
    return replace(result, frames=frames, **selected)


def point_parts(result: VideoTracks) -> tuple[str, ...]:
    """The part of each point: as the result states it, or else as its name tells. Empty for one without."""
    if result.parts is not None:
        return result.parts
    unnamed = [""] * result.tracks.shape[1]
    return parts_of(result.names or unnamed, result.individuals or unnamed)


def _with_parts(result: VideoTracks) -> VideoTracks:
    """State the parts of a result that states its individuals."""
    return replace(result, parts=point_parts(result)) if result.individuals and result.names else result


def are_among(rows: Float[Tensor, "K 3"], predicted: Float[Tensor, "M 3"] | None) -> list[bool]:
    """Which rows (t, x, y) are among the predicted ones. Tracking rounds positions to float32."""
    if predicted is None:
        return [False] * len(rows)
    known = set(map(tuple, predicted.float().tolist()))
    return [tuple(row) in known for row in rows.float().tolist()]


def distinct_names(result: VideoTracks) -> list[str]:
    """A unique single-line name for each point."""
    return distinct(result.names or [""] * result.tracks.shape[1])


def distinct(names: Sequence[str]) -> list[str]:
    """The names on one line each, and numbered where they are missing or repeated, in any Unicode form."""
    taken: dict[str, str] = {}
    endings: dict[str, Iterator[str]] = {}  # those that a name has not tried so far
    for n, name in enumerate(names):
        first = " ".join(name.split()) or f"point{n}"
        composed = normalize("NFC", first)
        untried = endings.setdefault(composed, chain([""], (f"_{again}" for again in count(2))))
        ending = next(ending for ending in untried if composed + ending not in taken)
        taken[composed + ending] = first + ending
    return list(taken.values())


def is_npz(path: str | Path) -> bool:
    return Path(path).suffix.lower() == ".npz"


def holds_tracks(path: str | Path) -> bool:
    """Whether this is the .npz of a result, rather than a file of queries."""
    if not is_npz(path):
        return False
    with open_npz(path, "queries") as stored:
        return "tracks" in stored


def stored_frame_size(path: str | Path) -> tuple[int, int] | None:
    """The height and width that the .npz of a result states; None for any other file."""
    with suppress(OSError, ValueError, TypeError, KeyError):
        if is_npz(path):
            with open_npz(path, "tracks") as stored:
                height, width = map(int, stored["size"])
                return height, width
    return None


def stored_pixel_aspect(path: str | Path) -> float:
    """The shape of a pixel that the .npz of a result states; 1 for any other file."""
    with suppress(OSError, ValueError, TypeError):
        if is_npz(path):
            with open_npz(path, "tracks") as stored:
                return _read_pixel_aspect(stored)
    return 1.0


def read_track_file(path: str | Path) -> VideoTracks:
    """Read an .npz or a .csv of tracks, or an .npz of labels; ``retracker.read_tracks`` has the details."""
    file = existing_file(path)
    if file.suffix.lower() == ".csv":
        return tracks_of_table(file, read_table(file))
    if file.suffix.lower() != ".npz":
        raise ValueError(f"{path}: expected tracks in a .npz or a .csv file")
    with open_npz(path, "tracks of retracker") as archive:
        if (version := version_of(archive)) <= VERSION and version != SPARSE_VERSION:
            return tracks_of_arrays(file, archive)
    if version == SPARSE_VERSION:
        raise ValueError(f"{path}: holds the points of --cover, which come and go; expected lasting points")
    raise ValueError(f"{path}: was saved by a newer ReTracker (version {version} of the format)")


def version_of(archive: Mapping[str, np.ndarray]) -> int:
    """Labels that people write themselves may have a version of their own, which does not count."""
    return int(archive["version"]) if "version" in archive and "confidence" in archive else 1


def tracks_of_arrays(path: Path, archive: Mapping[str, np.ndarray]) -> VideoTracks:
    return _with_parts(replace(_read_npz(archive), **read_images(archive, path)))


def read_predicted(archive: Mapping[str, np.ndarray]) -> Float[Tensor, "M 3"] | None:
    """The queries and keyframes of an .npz that no person placed. Raises ValueError if they are damaged."""
    if "predicted" not in archive:
        return None
    rows = torch.from_numpy(archive["predicted"]).double()
    if rows.ndim != 2 or rows.shape[1] != 3:
        raise ValueError(f"predicted: expected rows (t, x, y), got {tuple(rows.shape)}")
    return rows


def evenly_spaced(result: VideoTracks) -> VideoTracks:
    """Insert missing frames, with all points hidden."""
    if result.frames is None or len(result.frames) < 2:
        return result
    known = result.frames.numpy()
    frames = np.arange(known[0], known[-1] + 1, np.gcd.reduce(np.diff(known)))
    if len(frames) == len(known) or frames.size * result.tracks.shape[1] > MAX_ENTRIES:
        return result
    place = np.searchsorted(frames, known)
    spread: dict[str, Any] = {"frames": torch.from_numpy(frames)}
    placeholders = {"tracks": torch.nan, "visible": False, "confidence": 0.0, "reason": Reason.NOT_TRACKED}
    placeholders["settled"] = False
    result = replace(result, reason=_unless_stale(result.reason, result.visible))
    for name, missing in placeholders.items():
        values = getattr(result, name)
        if values is None:
            continue
        spread[name] = torch.full((len(frames), *values.shape[1:]), missing, dtype=values.dtype)
        spread[name][place] = values
    if result.times is not None:
        spread["times"] = torch.from_numpy(np.interp(frames, known, result.times.numpy()))
    return fill_gaps(replace(result, **spread))


def _read_npz(archive: Mapping[str, np.ndarray]) -> VideoTracks:
    def stored(name: str, default: Tensor | None = None) -> Tensor:
        return torch.from_numpy(archive[name]) if default is None or name in archive else default

    tracks, visible = stored("tracks").float(), stored("visible").bool()
    # Labels have no confidence, but may say where visibility (labelled) and position (located) are known.
    visible = visible & stored("labelled", visible).bool()
    confidence = stored("confidence", visible).float()
    if visible.ndim != 2 or tracks.shape != (*visible.shape, 2) or confidence.shape != visible.shape:
        raise ValueError(f"tracks {tuple(tracks.shape)} and visible {tuple(visible.shape)} do not agree")
    if "located" in archive:
        tracks = tracks.where(stored("located").bool()[..., None], torch.nan)
    known: dict[str, Any] = {name: stored(name).double() for name in ("times", "queries") if name in archive}
    known |= {name: stored(name).long() for name in ("frames", "ids") if name in archive}
    known |= read_point_names(archive)
    for name, values in known.items():
        expected = tracks.shape[0 if name in ("times", "frames") else 1]
        if len(values) != expected:
            raise ValueError(f"{name}: expected {expected}, got {len(values)}")
    if "size" in archive:
        height, width = stored("size").tolist()
        known["size"] = int(height), int(width)
    known["pixel_aspect"] = _read_pixel_aspect(archive)
    known["keyframes"] = _read_keyframes(archive, tracks.shape[1])
    known["predicted"] = read_predicted(archive)
    known["edges"] = read_edges(archive)
    known["reason"] = _read_reason(archive, visible)
    known |= {name: float(stored(name)) for name in ("fps", "playback_fps") if name in archive}
    known["settled"] = _read_settled(archive, visible)
    result = VideoTracks(tracks=tracks, visible=visible, confidence=confidence, **known)
    return fill_gaps(result if version_of(archive) >= WITH_SETTLED else _with_earlier_marks(result))


def _read_pixel_aspect(archive: Mapping[str, np.ndarray]) -> float:
    aspect = float(archive["pixel_aspect"]) if "pixel_aspect" in archive else 1.0
    if not 0 < aspect < np.inf:
        raise ValueError(f"pixel_aspect: expected a positive ratio, got {aspect:g}")
    return aspect


def _read_settled(
    archive: Mapping[str, np.ndarray], visible: Bool[Tensor, "T N"]
) -> Bool[Tensor, "T N"] | None:
    """The stored marks, or None if there are none. Raises ValueError if they are damaged."""
    if SETTLED not in archive or version_of(archive) < WITH_SETTLED:
        return None
    settled = archive[SETTLED]
    if settled.shape != visible.shape or not np.isin(settled, (0, 1)).all():
        raise ValueError(f"settled: expected true or false for each of {tuple(visible.shape)} positions")
    return torch.from_numpy(settled.astype(bool))


def _with_earlier_marks(result: VideoTracks) -> VideoTracks:
    settled, confidence = from_earlier_marks(result.visible.numpy(), result.confidence.numpy())
    if not settled.any():
        return result
    return replace(result, settled=torch.from_numpy(settled), confidence=torch.from_numpy(confidence))


def read_point_names(archive: Mapping[str, np.ndarray]) -> dict[str, tuple[str, ...]]:
    """Those of ``names``, ``individuals`` and ``parts`` that an .npz has."""
    texts = {key: tuple(map(str, archive[key])) for key in ("names", "individuals") if key in archive}
    if "parts" in archive and archive["parts"].dtype.kind == "U":  # people's own labels may have other parts
        texts["parts"] = tuple(map(str, archive["parts"]))
    return texts


def read_edges(archive: Mapping[str, np.ndarray]) -> tuple[tuple[str, str], ...]:
    """The skeleton of an .npz; empty if it has none."""
    edges = archive["edges"] if "edges" in archive else np.zeros((0, 2), str)
    if edges.shape[1:] != (2,) or edges.dtype.kind != "U":  # people's own labels may have other edges
        return ()
    return tuple(map(tuple, edges.tolist()))


def _read_keyframes(archive: Mapping[str, np.ndarray], num_points: int) -> Float[Tensor, "K 4"] | None:
    if "keyframes" not in archive:
        return None
    rows = torch.from_numpy(archive["keyframes"]).double()
    is_table = rows.ndim == 2 and rows.shape[1] == 4 and bool(rows.isfinite().all())
    points, columns = set(rows[:, 0].tolist() if is_table else ()), set(range(num_points))
    # A detector's result has no queries, and its points need no keyframe.
    if not is_table or not (points == columns if "queries" in archive else points <= columns):
        raise ValueError(f"keyframes: expected rows (n, t, x, y) for each of the {num_points} points")
    if len(rows[:, :2].long().unique(dim=0)) < len(rows):
        raise ValueError("keyframes: expected at most one for each point and frame")
    return rows


def _read_reason(
    archive: Mapping[str, np.ndarray], visible: Bool[Tensor, "T N"]
) -> UInt8[Tensor, "T N"] | None:
    """The stored reasons, or None if there are none. Raises ValueError if they are damaged."""
    if "reason" not in archive:
        return None
    reason = np.asarray(archive["reason"])
    if reason.shape != visible.shape:
        raise ValueError(f"reason: expected the shape of visible, {tuple(visible.shape)}, got {reason.shape}")
    expected = f"reason: expected whole numbers from {min(Reason)} to {max(Reason)}"
    if reason.dtype.kind not in "iuf":
        raise ValueError(f"{expected}, got values of type {reason.dtype}")
    invalid = reason[~np.isin(reason, list(Reason))]
    if len(invalid):
        raise ValueError(f"{expected}, got {invalid[0]:g}")
    return _unless_stale(torch.from_numpy(reason.astype(np.uint8)), visible)


def _unless_stale(
    reason: UInt8[Tensor, "T N"] | None, visible: Bool[Tensor, "T N"]
) -> UInt8[Tensor, "T N"] | None:
    """The reasons, or None if they contradict ``visible``, as they do after a user has edited only that."""
    if reason is None or not torch.equal(reason == Reason.VISIBLE, torch.as_tensor(visible).bool()):
        return None
    return reason


def read_table(path: Path) -> NumberTable:
    return read_number_table(path, COLUMNS[:5], (*COLUMNS[5:], SETTLED), texts=[NAME, INDIVIDUAL, PART])


def columns_of(path: Path, table: NumberTable) -> tuple[Float64[np.ndarray, " L"], ...]:
    """A table's ``COLUMNS``; a missing confidence is the visibility. Raises ValueError for a wrong cell."""
    if not len(table.lines):
        raise ValueError(f"{path}: holds no tracks below its header")
    unknown = np.full(len(table.lines), np.nan)
    frame, point, x, y, visible, confidence, time = (table.columns.get(name, unknown) for name in COLUMNS)
    for name, fine, what in (
        ("frame", (frame == frame.round()) & (abs(frame) < MAX_EXACT_INT), "a whole number"),
        ("id", (point == point.round()) & (abs(point) < MAX_EXACT_INT), "a whole number"),
        ("x", ~np.isinf(x), "a finite number"),
        ("y", ~np.isinf(y), "a finite number"),
        ("time", ~np.isinf(time), "a finite number"),
        ("confidence", ~((confidence < 0) | (confidence > 1)), "0 to 1"),
    ):
        if not fine.all():
            row = fine.argmin()
            got = table.columns[name][row]
            raise ValueError(f"{path}, line {table.lines[row]}: expected {what} as {name}, got {got:g}")
    return frame, point, x, y, visible, np.where(np.isnan(confidence), visible > 0.5, confidence), time


def times_of(t: Int64[np.ndarray, " L"], time: Float64[np.ndarray, " L"]) -> Float[Tensor, " T"] | None:
    """The time of each frame, from that of each line; None unless all are known."""
    times = np.full(t.max() + 1, np.nan)
    times[t[~np.isnan(time)]] = time[~np.isnan(time)]
    return None if np.isnan(times).any() else torch.from_numpy(times)


def tracks_of_table(path: Path, table: NumberTable) -> VideoTracks:
    frame, point, x, y, visible, confidence, time = columns_of(path, table)
    frames, t = np.unique(frame, return_inverse=True)
    points, n = np.unique(point, return_inverse=True)
    row = _rows_by_frame_and_point(path, table.lines, t, n)
    entries = np.stack([x, y, visible, confidence], axis=-1)
    grid = torch.from_numpy(np.where(row[..., None] < 0, np.nan, entries[row]))  # T N 4
    result = VideoTracks(
        tracks=grid[..., :2].float(),
        visible=grid[..., 2] > 0.5,
        confidence=grid[..., 3].float(),
        times=times_of(t, time),
        frames=unless_consecutive(frames),
        ids=unless_consecutive(points),
        names=_texts(path, table, NAME, n),
        individuals=_texts(path, table, INDIVIDUAL, n),
        parts=_texts(path, table, PART, n),
    )
    if SETTLED in table.columns:
        result = replace(result, settled=torch.from_numpy((row >= 0) & (table.columns[SETTLED][row] > 0.5)))
    else:
        result = _with_earlier_marks(result)
    return _with_parts(fill_gaps(result))


def _texts(path: Path, table: NumberTable, column: str, n: Int64[np.ndarray, " L"]) -> tuple[str, ...] | None:
    """The text of each point in a column, if any has one. Raises ValueError if its rows disagree."""
    named: dict[int, tuple[str, int]] = {}
    for point, name, line in zip(n.tolist(), table.texts.get(column, []), table.lines, strict=False):
        if not name:
            continue
        other, there = named.setdefault(point, (name, line))
        if normalize("NFC", name) != normalize("NFC", other):  # an accent can be encoded in two ways
            raise ValueError(f"{path}, line {line}: calls a point {name!r} that is {other!r} in line {there}")
    return tuple(named.get(point, ("", 0))[0] for point in range(n.max() + 1)) if named else None


def unless_consecutive(numbers: Float64[np.ndarray, " L"]) -> Int[Tensor, " L"] | None:
    """None for 0, 1, 2, ..."""
    return None if np.array_equal(numbers, np.arange(len(numbers))) else torch.from_numpy(numbers).long()


def _rows_by_frame_and_point(
    path: Path, lines: Int64[np.ndarray, " L"], t: Int64[np.ndarray, " L"], n: Int64[np.ndarray, " L"]
) -> Int64[np.ndarray, "T N"]:
    """The table row of each frame and point; -1 where there is none."""
    shape, order = (t.max() + 1, n.max() + 1), np.arange(len(lines))
    if shape[0] * shape[1] > max(MAX_ENTRIES, 10 * len(lines)):
        raise ValueError(
            f"{path}: expected rows for most of {shape[1]} ids in {shape[0]} frames, got {len(lines)}"
        )
    row = np.full(shape, -1)
    row[t, n] = order
    again = row[t, n] != order
    if again.any():
        first = again.argmax()
        lines = lines[[row[t[first], n[first]], first]]
        raise ValueError(f"{path}, line {lines[0]}: has the frame and id of line {lines[1]}")
    return row


def fill_gaps(result: VideoTracks) -> VideoTracks:
    """Replace non-finite positions by the last known one (else the first), hidden and with confidence 0."""
    known = result.tracks.isfinite().all(-1)
    if known.all():
        return result
    last = torch.where(known, torch.arange(len(known))[:, None], -1).cummax(0).values
    source = torch.where(last < 0, known.int().argmax(0), last)
    tracks = result.tracks.gather(0, source[..., None].expand(-1, -1, 2))
    reason = result.reason
    if reason is not None:  # a point that was hidden already keeps its reason
        reason = reason.masked_fill(result.visible & ~known, Reason.NOT_TRACKED)
    return replace(
        result,
        tracks=tracks.nan_to_num(0.0, 0.0, 0.0),  # of points that are known nowhere
        visible=result.visible & known,
        confidence=result.confidence.where(known, 0.0),
        reason=reason,
        settled=None if result.settled is None else result.settled & known,
    )


def write_rrd(
    path: Path,
    result: VideoTracks,
    frames: Iterable[UInt8[Tensor, "3 H W"]],
    colours: UInt8[np.ndarray, "N 3"],
) -> None:
    """Tracks on their video for rerun's viewer: frames, visible points apart from hidden ones, with their
    confidence, and trails, on timelines of frames and, if known, seconds. Positions are raster px."""
    rerun = importlib.import_module("rerun")
    tracks, born, names = result.tracks.numpy(), result.first_frame.numpy(), result.labels
    with replacing(path) as partial, rerun.RecordingStream("retracker") as recording:
        recording.save(partial)
        for t, frame in enumerate(frames):
            recording.set_time("frame", sequence=t if result.frames is None else int(result.frames[t]))
            if result.times is not None:
                recording.set_time("time", duration=float(result.times[t]))
            picture = rerun.Image(frame.permute(1, 2, 0).numpy()).compress(jpeg_quality=JPEG_QUALITY)
            recording.log("video", picture)
            visible = result.visible[t].numpy()
            for name, which, shades, radius in (
                ("visible", visible, colours, 4.0),
                ("hidden", ~visible & (born <= t), colours // 3, 2.0),
            ):
                ids = np.flatnonzero(which)
                points = rerun.Points2D(
                    tracks[t, ids],
                    colors=shades[ids],
                    radii=rerun.Radius.ui_points(radius),
                    labels=[f"{names[n]}: {result.confidence[t, n]:.2f}" for n in ids],
                    show_labels=False,
                )
                recording.log(f"video/{name}", points)
            tracked = np.flatnonzero(born < t)
            trails = [tracks[max(t - TRAIL, born[n]) : t + 1, n] for n in tracked]
            recording.log("video/trails", rerun.LineStrips2D(trails, colors=colours[tracked]))
        recording.flush()
        recording.disconnect()
