"""Uploaded videos, and tracks to be downloaded: as tables, for other programs, or drawn onto the video."""

import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from secrets import token_hex

import numpy as np
import torch
from jaxtyping import Bool
from torch import Tensor

from retracker.demo.points import ABSENT, BUSY, TOO_LARGE, Point, UserError, naming
from retracker.demo.session import Session
from retracker.inference.frames import with_square_pixels
from retracker.inference.motion import measure
from retracker.media.track_files import write_rrd, write_tracks_csv
from retracker.media.track_formats import TRACK_FORMATS, is_installed, write_tracks
from retracker.media.video import VideoWriter, probe
from retracker.types import TrackResult
from retracker.visualize.tracks import TrackPainter, TrackStyle

HEAD_BYTES = 512
# What containers begin with. Playlists (.m3u8, ffconcat, .mpd ...) are none of them: these are texts that
# make FFmpeg open whatever files and addresses they name.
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


def display_name(given: str) -> str:
    """An upload's name without folders and control characters, shortened."""
    last = re.split(r"[/\\]", given)[-1]
    shown = "".join(letter for letter in last if letter.isprintable()).strip(". ")
    return shown[-80:] or "video"


async def receive(
    chunks: AsyncIterator[bytes], declared: str | None, folder: Path, name: str, most_megabytes: int
) -> Path:
    """Store an upload in ``folder``. Raises UserError if it is too large, or neither video nor project."""
    limit, path = most_megabytes * 2**20, folder / "upload"
    large = UserError(f"{name}: is larger than {most_megabytes} MB, which is the limit here", TOO_LARGE)
    if declared is not None and declared.isdigit() and int(declared) > limit:
        raise large
    count = 0
    with path.open("wb") as file:
        async for chunk in chunks:
            count += len(chunk)
            if count > limit:
                raise large
            file.write(chunk)
    if not count:
        raise UserError(f"{name}: is empty (0 bytes)")
    return with_ending(path, name)


def with_ending(path: Path, name: str) -> Path:
    """Give a file the suffix of its signature; raises UserError if it is neither video nor project."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    for kind, signature in SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            return path.rename(path.with_suffix(f".{kind}"))
    known = "MP4, MOV, MKV, WebM, AVI, MPEG, TS, WMV, FLV, OGV and GIF"
    raise UserError(f"{name}: is no video (known are {known})")


def write_download(session: Session, kind: str, style: TrackStyle | None = None) -> Path:
    """A new file in the session's folder, for the caller to delete. Raises UserError if there is no point."""
    if kind not in FORMATS:
        raise UserError(f"expected one of {', '.join(FORMATS)}, got {kind!r}", ABSENT)
    if not session.points:
        raise UserError("there are no points yet", BUSY)
    path = session.folder / f"{token_hex(8)}{FORMATS[kind].ending}"
    with naming(session.clip.path, session.clip.name):
        session.decode_times()
        with session.lock:
            points, span = list(session.points.values()), session.work.span
            result, known = result_of(session)
        with_gaps = replace(result, tracks=result.tracks.where(known[..., None], torch.nan))
        if kind == "csv":
            ruler = session.work.ruler
            measured = measure(with_gaps, session.scale_of(ruler)).columns if ruler else None
            write_tracks_csv(path, with_gaps, measured)
        elif kind == "mp4":
            write_mp4(path, session, with_gaps, points, span, style)
        elif kind == "rrd":
            frames = (frame for _, frame in islice(session.timed_frames(), span.start, span.stop))
            write_rrd(path, result, frames, np.array([point.colour for point in points], np.uint8))
        else:
            write_tracks(path, result, kind, session.clip.name)
    return path


def write_mp4(
    path: Path,
    session: Session,
    result: TrackResult,
    points: list[Point],
    span: range,
    style: TrackStyle | None,
) -> None:
    """Draw the tracks in the page's colours; trails break at corrections."""
    painter = TrackPainter(result.tracks, result.visible, style=style)
    painter.ids = result.labels
    corrected = np.zeros(result.visible.shape, bool)
    for n, point in enumerate(points):
        corrected[[anchor.t - span.start for anchor in point.anchors[1:] if anchor.t in span], n] = True
    colours = np.array([point.colour for point in points], float)
    painter.scene = replace(painter.scene, colours=colours, jumps=corrected)
    aspect = probe(session.clip.path).pixel_aspect
    with VideoWriter(path, session.clip.fps) as writer:
        for t, (time, frame) in enumerate(islice(session.timed_frames(), span.start, span.stop)):
            writer.write(with_square_pixels(painter.draw(frame, t), aspect), time)


def result_of(session: Session, keys: Sequence[int] | None = None) -> tuple[TrackResult, Bool[Tensor, "T N"]]:
    """The chosen frames as a TrackResult, and a mask of known positions.

    Unknown positions repeat the last known one (else the first), hidden and with confidence 0.
    """
    points = [session.points[key] for key in (session.points if keys is None else keys)]
    clip, span = session.clip, session.work.span
    names = ("xy", "visible", "confidence", "known")
    xy, visible, confidence, known = (np.stack([getattr(p, name) for p in points], axis=1) for name in names)
    last = np.maximum.accumulate(np.where(known, np.arange(len(known))[:, None], -1))
    last = np.where(last < 0, known.argmax(0), last)  # T N
    shown = dict(enumerate(clip.times or ())) | session.times
    times = [shown[t] for t in span if t in shown]
    chosen = slice(span.start, span.stop)
    result = TrackResult(
        tracks=torch.from_numpy(np.take_along_axis(xy, last[chosen, :, None], axis=0)),
        visible=torch.from_numpy((visible & known)[chosen]),
        confidence=torch.from_numpy(np.where(known, confidence, np.float32(0))[chosen]),
        size=clip.size,
        fps=clip.fps,
        times=torch.tensor(times, dtype=torch.float64) if len(times) == len(span) else None,
        frames=None if len(span) == clip.num_frames else torch.tensor(span),
        queries=torch.tensor([point.anchors[0] for point in points], dtype=torch.float64),
        ids=torch.tensor([point.key for point in points]),
        names=tuple(point.name for point in points) if any(point.name for point in points) else None,
    )
    return result, torch.from_numpy(known[chosen])
