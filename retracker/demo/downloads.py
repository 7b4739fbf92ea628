"""Downloads: tracks as tables, for other programs, or drawn."""

from collections import deque
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from secrets import token_hex
from typing import NamedTuple

import numpy as np
import torch

from retracker.demo.completeness import missing_tracks, unlearnt_points
from retracker.demo.curves import FitChoice
from retracker.demo.workspace import Workspace
from retracker.media.fitting import TIME
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.records import Edges, listed
from retracker.media.resizing import with_square_pixels
from retracker.media.track_files import write_rrd, write_tracks_csv
from retracker.media.track_formats import (
    FOLDERS,
    TRACK_FORMATS,
    is_installed,
    only_confident,
    write_tracks,
)
from retracker.media.video_writer import FOR_WATCHING, VideoWriter
from retracker.results import TrackResult
from retracker.results.doubtful_values import table_columns
from retracker.results.measuring import Measurement, measure
from retracker.results.review import write_stretches
from retracker.study.batch.states import State
from retracker.study.errors import Conflict, NotFound, naming
from retracker.study.project.labelling import points_of
from retracker.study.project.measuring import Measuring
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session, Work
from retracker.study.project.session_results import result_of, tracked_result
from retracker.study.setup.setups import IN_PIXELS, Setup, in_pixels, stated_in, with_default_axes, without
from retracker.visualize.angles import AnglePainter
from retracker.visualize.tracks import TrackPainter, TrackStyle, animal_colours

# Downloads, the most common first.
FORMATS = {
    kind: TRACK_FORMATS[kind]
    for kind in ("csv", "mp4", *TRACK_FORMATS)
    if is_installed(kind) and kind not in FOLDERS
}
IN_PIXELS_ONLY = "Measured in pixels, as the setup could not be placed; confirm or move it under Measure"
INCOMPLETE = "This download is incomplete, and is named so. Track the rest, and download it again."
OUTDATED = "Not tracked with the present detector and options"
UNLEARNT = "Only labelled, and not tracked until you learn again and apply the detector"
MAX_DECODED = 5000  # frames: a longer video is not decoded for its times, if its packets have them


class Download(NamedTuple):
    """A file of tracks, for the caller to delete."""

    path: Path
    kind: str
    missing: list[str]  # sentences on what has yet to be tracked

    @property
    def ending(self) -> str:
        """What follows the video's stem in its name."""
        return "_tracks" + "_incomplete" * bool(self.missing) + FORMATS[self.kind].ending


def write_download(
    session: Session,
    kind: str,
    style: TrackStyle | None = None,
    *,
    measured: bool = False,
    min_confidence: float = MIN_CONFIDENCE,
    edges: Edges = (),
    left_out: Collection[int] = (),
) -> Download:
    """Write a new file in the session's folder. Raises UserError if there is no point.

    A table has measured columns if ``measured`` asks for them, or the user has chosen how to measure.
    DeepLabCut gets only the visible positions of at least ``min_confidence``.
    """
    if kind not in FORMATS:
        raise NotFound(f"expected one of {', '.join(FORMATS)}, got {kind!r}")
    if not session.points:
        raise Conflict("there are no points yet")
    _decode_times(session)
    path = session.folder / f"{token_hex(8)}{FORMATS[kind].ending}"
    with naming(session.clip.path, session.clip.name):
        with session.lock:
            clip, work, setup = session.clip, session.work, trusted_setup(session)
            work = work.changed(points={key: one for key, one in work.points.items() if key not in left_out})
            result, known = result_of(session, work.points)
            missing = missing_tracks(session)
        result = replace(result, edges=edges)
        with_gaps = replace(result, tracks=result.tracks.where(known[..., None], torch.nan))
        if kind == "csv":
            measured = measured or bool(stated_in(session.setup)) or work.measuring != Measuring()
            columns = table_columns(measure_work(result, setup, work)) if measured else None
            write_tracks_csv(path, with_gaps, columns)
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
    return Download(path, kind, missing)


def abandoned_points(session: Session, scheme: Scheme) -> set[int]:
    """Find the keys of the parts that were taken from the scheme before they had a track."""
    with session.lock:
        named = {point.key for point in points_of(session.work, scheme).values()}
        return unlearnt_points(session) - named - session.work.measuring.followed


def remarks_on(download: Download, session: Session, workspace: Workspace) -> list[str]:
    """What the page says with the download of one video."""
    lacks = ["\n".join([INCOMPLETE, *download.missing])] if download.missing else []
    return lacks + remarks_on_file(download, session, workspace)


def remarks_on_file(download: Download, session: Session, workspace: Workspace) -> list[str]:
    """Say what neither a file nor its name shows, whether it is downloaded alone or with the others."""
    is_outdated = not download.missing and workspace.state_of(session) in (State.OUTDATED, State.FAILED)
    with session.lock:
        keys = unlearnt_points(session) - abandoned_points(session, workspace.scheme)
        unlearnt = [point.name for key, point in session.points.items() if key in keys]
    is_in_pixels = download.kind == "csv" and not is_placed(session)
    remarks = {
        OUTDATED: is_outdated,
        f"{UNLEARNT}: {listed(unlearnt)}": unlearnt,
        IN_PIXELS_ONLY: is_in_pixels,
    }
    return [remark for remark, applies in remarks.items() if applies]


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
        raise Conflict("there are no points yet")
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
        overlay = AnglePainter(painter, measure_work(result, trusted_setup(session), work))
    with VideoWriter(path, session.clip.fps, encoding=FOR_WATCHING) as writer:
        for t, frame in session.decode(span):
            drawn = with_square_pixels(overlay.draw(frame, t - span.start), session.clip.pixel_aspect)
            writer.write(drawn, session.times[t])


def measure_points(session: Session, keys: Sequence[int]) -> Measurement | None:
    """The motion of these points, the origin's and the angles', in the chosen frames; None without any."""
    with session.lock:
        setup, work = trusted_setup(session), session.work
        wanted = set(keys).union(work.measuring.followed, *work.measuring.angles, *work.measuring.distances)
        if not (present := [key for key in work.points if key in wanted]):
            return None
        result, _ = result_of(session, present)
    return measure_work(result, setup, work)


def trusted_setup(session: Session) -> Setup:
    """A video in which the setup could not be placed is measured in pixels."""
    setup = session.placed_setup
    pixel_aspect = float(session.clip.pixel_aspect)
    if is_placed(session):
        placement = session.link.placement(session.setup, session.clip.size[0])
        return with_default_axes(setup, session.setup, placement, pixel_aspect)
    return replace(without(setup, IN_PIXELS), scale=in_pixels(pixel_aspect))


def is_placed(session: Session) -> bool:
    return session.link.holds(session.work.measuring.applied_to(session.setup))


def unit_of(session: Session) -> str:
    scale = trusted_setup(session).scale
    return scale.unit if scale else "px"


def measure_work(result: TrackResult, setup: Setup, work: Work) -> Measurement:
    """Measure some of a session's tracks as the user has chosen."""
    angles, distances = work.measuring.angles, work.measuring.distances
    return measure(
        result, setup.scale, axes=setup.axes, smoothing=setup.smoothing, angles=angles, distances=distances
    )


def _decode_times(session: Session) -> None:
    end = session.work.span.stop
    if len(session.times) < end and (end <= MAX_DECODED or session.clip.times is None):
        with suppress(ValueError, OSError):  # then the times of the packets are used
            deque(session.decode(session.work.span), maxlen=0)
