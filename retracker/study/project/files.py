"""The names and types of uploads, and downloads: tracks as tables, for other programs, or drawn."""

import re
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from secrets import token_hex

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.media.fitting import TIME
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.records import Edges, Provenance
from retracker.media.resizing import with_square_pixels
from retracker.media.track_files import write_rrd, write_tracks_csv
from retracker.media.track_formats import (
    TRACK_FORMATS,
    is_installed,
    only_confident,
    write_tracks,
)
from retracker.media.video_writer import FOR_WATCHING, VideoWriter
from retracker.results import TrackResult
from retracker.results.measuring import Measurement, measure
from retracker.results.review import DISMISSED, write_stretches
from retracker.study.project.points import TRACK_FIELDS, Kind, UserError, naming
from retracker.study.project.session import Session, SessionClip, Work
from retracker.study.table.curves import FitChoice
from retracker.study.table.measuring import Measuring
from retracker.visualize.angles import AnglePainter
from retracker.visualize.tracks import TrackPainter, TrackStyle, animal_colours

HEAD_BYTES = 512
MAX_STEM = 50  # characters of an upload's name that any file system takes
# What containers begin with. Playlists (.m3u8, ffconcat, .mpd ...) are not among them: they would make
# FFmpeg open whatever files and addresses they name.
SIGNATURES = {
    "mp4": rb".{4}(ftyp|moov|mdat|wide|free|skip|pnot)",
    "mkv": rb"\x1aE\xdf\xa3",  # also WebM
    "avi": rb"RIFF.{4}AVI ",
    "flv": rb"FLV\x01",
    "asf": rb"\x30\x26\xb2\x75\x8e\x66\xcf\x11",  # also WMV
    "ogv": rb"OggS",
    "gif": rb"GIF8[79]a",
    "y4m": rb"YUV4MPEG2 ",
    "mpg": rb"\x00\x00\x01[\xb3\xba]",
    "ts": rb"\x47.{187}\x47",
    "m2ts": rb".{4}\x47.{191}\x47",
    "retracker": rb"PK\x03\x04",
}
# Downloads, the most common first.
FORMATS = {kind: TRACK_FORMATS[kind] for kind in ("csv", "mp4", *TRACK_FORMATS) if is_installed(kind)}
MAX_DECODED = 5000  # frames: a longer video is not decoded for its times, if its packets have them


def display_name(given: str) -> str:
    """An upload's name without folders and control characters, shortened."""
    last = re.split(r"[/\\]", given)[-1]
    shown = "".join(letter for letter in last if letter.isprintable()).strip(". ")
    return shown[-80:] or "video"


def file_stem(name: str) -> str:
    """The stem of a display name with its subfolders, as any file system takes it."""
    return re.sub(r"[^\w.-]+", "_", Path(name.replace("/", "_")).stem).strip("._") or "video"


def with_suffix(path: Path, name: str) -> Path:
    """Give a file the suffix of its signature; raises UserError if it is neither video nor project."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    for kind, signature in SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            return path.rename(path.with_suffix(f".{kind}"))
    known = "MP4, MOV, MKV, WebM, AVI, MPEG, TS, WMV, FLV, OGV and GIF"
    raise UserError(f"{name}: is no video (known are {known})")


def write_download(
    session: Session,
    kind: str,
    style: TrackStyle | None = None,
    *,
    measured: bool = False,
    min_confidence: float = MIN_CONFIDENCE,
    edges: Edges = (),
) -> Path:
    """A new file in the session's folder, for the caller to delete. Raises UserError if there is no point.

    A table has measured columns if ``measured`` asks for them, or the user has chosen how to measure.
    DeepLabCut gets only the visible positions of at least ``min_confidence``.
    """
    if kind not in FORMATS:
        raise UserError(f"expected one of {', '.join(FORMATS)}, got {kind!r}", HTTPStatus.NOT_FOUND)
    if not session.points:
        raise UserError("there are no points yet", HTTPStatus.CONFLICT)
    _decode_times(session)
    path = session.folder / f"{token_hex(8)}{FORMATS[kind].ending}"
    with naming(session.clip.path, session.clip.name):
        with session.lock:
            clip, work, (result, known) = session.clip, session.work, result_of(session, session.points)
        result = replace(result, edges=edges)
        with_gaps = replace(result, tracks=result.tracks.where(known[..., None], torch.nan))
        if kind == "csv":
            measured = measured or work.ruler is not None or work.measuring != Measuring()
            write_tracks_csv(path, with_gaps, measure_work(result, clip, work).columns if measured else None)
        elif FORMATS[kind].only_confident:
            write_tracks(path, only_confident(result, min_confidence), kind, clip.name)
        elif kind == "review":
            write_stretches(path, tracked_result(session))
        elif kind == "rrd":
            colours = np.array(colours_of(work), np.uint8)
            write_rrd(path, result, (frame for _, frame in session.decode(work.span)), colours)
        elif kind == "mp4":
            write_mp4(path, session, work, with_gaps, style)
        else:
            write_tracks(path, result, kind, clip.name, clip.num_bytes)
    return path


def colours_of(work: Work) -> list[Sequence[int]]:
    """That of each point, or of its animal if there are several."""
    of_animals = animal_colours([point.individual for point in work.points.values()])
    return [of_animals.get(point.individual or "") or point.colour for point in work.points.values()]


def write_plot(
    session: Session, quantity: str, keys: Sequence[int], against: str = TIME, fit: FitChoice | None = None
) -> Path:
    """A quantity of some points as a PNG in the session's folder, for the caller to delete."""
    measurement = measure_points(session, keys)
    if measurement is None:
        raise UserError("there are no points yet", HTTPStatus.CONFLICT)
    path = session.folder / f"{token_hex(8)}.png"
    with naming(path, "plot"):
        fits = [fit.of(measurement, quantity, against)] if fit else []
        measurement.plot(path, [quantity], keys, against=against, fits=fits)
    return path


def write_mp4(
    path: Path, session: Session, work: Work, result: TrackResult, style: TrackStyle | None
) -> None:
    """Draw the tracks in the page's colours; trails break at corrections."""
    points, span, corrected = work.points.values(), work.span, np.zeros(result.visible.shape, bool)
    for n, point in enumerate(points):
        corrected[[anchor.t - span.start for anchor in point.anchors[1:] if anchor.t in span], n] = True
    painter = TrackPainter(result.tracks, result.visible, style=style)
    painter.name_points(result.labels, result.individuals, result.edges, result.parts)
    colours = np.array(colours_of(work), float)
    painter.scene = replace(painter.scene, colours=colours, jumps=corrected)
    overlay: TrackPainter | AnglePainter = painter
    if work.measuring.angles:
        overlay = AnglePainter(painter, measure_work(result, session.clip, work))
    with VideoWriter(path, session.clip.fps, encoding=FOR_WATCHING) as writer:
        for t, frame in session.decode(span):
            drawn = with_square_pixels(overlay.draw(frame, t - span.start), session.clip.pixel_aspect)
            writer.write(drawn, session.times[t])


def measure_points(session: Session, keys: Sequence[int]) -> Measurement | None:
    """The motion of these points, the origin's and the angles', in the chosen frames; None without any."""
    with session.lock:
        clip, work = session.clip, session.work
        wanted = set(keys).union(work.measuring.followed, *work.measuring.angles, *work.measuring.distances)
        if not (present := [key for key in work.points if key in wanted]):
            return None
        result, _ = result_of(session, present)
    return measure_work(result, clip, work)


def measure_work(result: TrackResult, clip: SessionClip, work: Work) -> Measurement:
    """Measure some of a session's tracks as the user has chosen."""
    chosen = work.measuring
    scale = clip.scale(work.ruler)
    return measure(
        result,
        scale,
        axes=chosen.axes,
        smoothing=chosen.smoothing,
        angles=chosen.angles,
        distances=chosen.distances,
    )


def result_of(
    session: Session, keys: Iterable[int], span: range | None = None
) -> tuple[TrackResult, Bool[Tensor, "T N"]]:
    """Some points in these frames, by default the chosen ones, and where their positions are known.

    Unknown positions repeat the last known one (else the first), hidden and with confidence 0. Those that
    are marked as wrong count as unknown.
    """
    points, clip, span = [session.points[key] for key in keys], session.clip, span or session.work.span
    tracks = np.stack([point.track for point in points], axis=1)  # T N
    for n, point in enumerate(points):
        for first, final in point.wrong:
            tracks["known"][first : final + 1, n] = False
        if point.occluded:
            _hide(tracks[:, n], list(point.occluded))
    last = np.maximum.accumulate(np.where(tracks["known"], np.arange(len(tracks))[:, None], -1))
    last = np.where(last < 0, tracks["known"].argmax(0), last)[span]
    known = tracks["known"][span]
    fps = session.work.measuring.fps or clip.fps * clip.slowdown
    keyframes = [(n, *anchor) for n, point in enumerate(points) for anchor in point.anchors]
    # A detector's points have no query: a guess of it must not pass for a label.
    has_queries = all(point.kind is not Kind.DETECTED for point in points)
    queries = [point.anchors[0] for point in points] if has_queries else []
    # With those that are marked as wrong: a result has no other way to keep them from being learnt.
    labels = [label for point in points for label in point.records(point.anchors)]
    predicted = [(one.frame, one.x, one.y) for one in labels if one.provenance is not Provenance.PLACED]
    states_individuals = any(point.individual is not None for point in points)
    result = TrackResult(
        tracks=torch.from_numpy(np.take_along_axis(tracks["tracks"], last[..., None], axis=0)),
        visible=torch.from_numpy(tracks["visible"][span] & known),
        confidence=torch.from_numpy(np.where(known, tracks["confidence"][span], np.float32(0))),
        size=clip.size,
        fps=fps,
        playback_fps=None if fps == clip.fps else clip.fps,
        times=_capture_times(session, span),
        frames=None if len(span) == clip.num_frames else torch.tensor(span),
        queries=torch.tensor(queries, dtype=torch.float64) if queries else None,
        keyframes=torch.tensor(keyframes, dtype=torch.float64) if len(keyframes) > len(queries) else None,
        ids=torch.tensor([point.key for point in points]),
        names=tuple(point.name for point in points) if any(point.name for point in points) else None,
        individuals=tuple(point.individual or "" for point in points) if states_individuals else None,
        parts=tuple(point.part for point in points) if states_individuals else None,
        predicted=torch.tensor(predicted, dtype=torch.float64) if predicted else None,
    )
    return result, torch.from_numpy(known)


def tracked_result(session: Session) -> TrackResult:
    """All points, in those of the chosen frames in which any is known: a file may hold every third."""
    with session.lock:
        (result, known), span = result_of(session, session.points), session.work.span
    rows = known.any(1).nonzero()[:, 0]
    if len(rows) == len(known):
        return result
    parts = {name: getattr(result, name)[rows] for name in TRACK_FIELDS}
    return replace(result, **parts, frames=span.start + rows, times=None)


def _hide(track: np.ndarray, frames: list[int]) -> None:
    """Hide a track in the frames in which the user says so. That settles the gaps that it has around them."""
    was_hidden = ~track["visible"]
    track["visible"][frames] = False
    track["confidence"][frames] = 0
    gap = track["visible"].cumsum()
    track["confidence"][was_hidden & np.isin(gap, gap[frames])] = DISMISSED


def _decode_times(session: Session) -> None:
    end = session.work.span.stop
    if len(session.times) < end and (end <= MAX_DECODED or session.clip.times is None):
        with suppress(ValueError, OSError):  # then the times of the packets are used
            deque(session.decode(session.work.span), maxlen=0)


def _capture_times(session: Session, span: range) -> Float[Tensor, " T"] | None:
    """When some frames were taken: at the rate that the user stated, or else by their timestamps."""
    clip, stated_fps = session.clip, session.work.measuring.fps
    if stated_fps is not None:
        return torch.tensor(span, dtype=torch.float64) / stated_fps
    times = dict(enumerate(clip.times or ())) | session.times
    if span[-1] not in times:
        return None
    return torch.tensor([times[t] for t in span], dtype=torch.float64) / clip.slowdown
