"""``retracker visualize`` and ``TrackResult.draw``: draw tracks onto their video."""

from argparse import Namespace
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from math import cos, pi
from pathlib import Path
from typing import Any

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.commands import shell
from retracker.commands.arguments import SHEET_FRAMES, TRAIL
from retracker.commands.track_save import check_size, source_of, uneven_times
from retracker.media.image import check_image_name, write_animation, write_image
from retracker.media.resizing import with_square_pixels
from retracker.media.sources import FrameSource, Window
from retracker.media.track_files import evenly_spaced, read_tracks
from retracker.media.video import UNKNOWN_FPS, write_video
from retracker.types import TrackResult
from retracker.visualize.panels import MatchLines, SideBySide, picture_sheet, reference_frame, spread_evenly
from retracker.visualize.spacetime import TURNS, SpaceTime
from retracker.visualize.tracks import TrackPainter, TrackStyle, readable_zoom

MAX_GIF_FRAMES, MAX_SHEETS = 300, 40  # all are held in memory
# Of a space-time plot, as a picture and as a video that swings there and back.
PICTURE_TURN, VIDEO_TURN = "40", "15,65"  # degrees
PICTURE_PX, VIDEO_PX = 1600, 960  # longer side
VIDEO_FPS, VIDEO_FRAMES = 20.0, 80

Overlay = TrackPainter | SideBySide | MatchLines  # has draw(frame, t)


def run(args: Namespace) -> None:
    """Raises ValueError for a user's mistake."""
    out = args.out or Path(f"{args.video.stem}_{'spacetime.png' if args.spacetime else 'visualized.mp4'}")
    _check_arguments(args, out)
    titles, turns = panel_titles(args), chosen_turns(args.turn, out)
    results = read_all([*args.tracks, *filter(None, [args.truth])])
    first = results[args.tracks[0]]
    source = source_of(first, args.video, args.tracks[0])
    for path, result in results.items():
        check_size(result.size, source, path)
    span, style = chosen_span(args, source.window, len(first.tracks)), chosen_style(args, source)
    if args.spacetime:
        write_spacetime(out, first, style, source, span, args.spacetime, turns)
        return shell.say(f"wrote {out}")

    painters = [painter_of(results[path], style, first) for path in args.tracks]
    overlay: Overlay = painters[0]
    if args.lines:
        t, numbers = reference_frame(painters[0]), list(map(source.window.number, range(len(first.tracks))))
        overlay = MatchLines(painters[0], source.read([t])[0], t, numbers)
    elif titles:
        # The truth may know points before their queries.
        truth = args.truth and painter_of(results[args.truth], style, first, first.first_frame)
        overlay = SideBySide(panels=dict(zip(titles, painters, strict=True)), truth=truth)
    write_overlay(out, overlay, first, source, span, args.sheet or SHEET_FRAMES)
    shell.say(f"wrote {out}")


def draw_result(result: TrackResult, video: Any, path: str | Path, **style: Any) -> None:
    """What ``TrackResult.draw`` does."""
    out, result = Path(path), evenly_spaced(result)
    source = source_of(result, video)
    if not is_video(out):
        check_image_name(out)
    painter = painter_of(result, TrackStyle(**{"zoom": readable_zoom(source.size()[0]), **style}), result)
    write_overlay(out, painter, result, source, range(len(result.tracks)), SHEET_FRAMES)


def is_video(out: Path) -> bool:
    return out.suffix.lower() in (".mp4", ".gif")


# Options. Each function raises ValueError for invalid or conflicting ones.


def _check_arguments(args: Namespace, out: Path) -> None:
    """The checks that need no file."""
    shell.check_positive("--sheet", args.sheet)
    num_files, sheets = len(args.tracks), args.spacetime
    inputs = [path.resolve() for path in (args.video, *args.tracks, args.truth) if path]
    picture = f"expected --out with the name of a picture such as .png, got {out}"
    shell.refuse(
        (args.lines and (num_files > 1 or args.truth), "--lines: expected one file of tracks and no --truth"),
        (out.resolve() in inputs, f"--out: {out} is read, and would be overwritten"),
        (is_video(out) and args.frame is not None, f"--frame: {picture}"),
        (is_video(out) and args.sheet, f"--sheet: {picture}"),
        (args.turn and sheets is None, "--turn: needs --spacetime"),
    )
    if sheets is not None:
        others = shell.pick(args, "frame", "sheet", "lines", "truth", "compensate", "titles", "trail", "zoom")
        given = [name for name, value in others.items() if value is not None and value is not False]
        shell.refuse(
            (given, f"--spacetime: expected no --{' and no --'.join(given)} beside it"),
            (not 2 <= sheets <= MAX_SHEETS, f"--spacetime: expected 2 to {MAX_SHEETS} frames, got {sheets}"),
            (num_files > 1, f"--spacetime: expected one file of tracks, got {num_files}"),
        )
    if not is_video(out):
        check_image_name(out)


def panel_titles(args: Namespace) -> list[str]:
    """One for each file of tracks; none if there are no panels."""
    if args.titles is not None:
        titles = [title.strip() for title in args.titles.split(",")]
        shell.refuse(
            (len(titles) != len(args.tracks), f"--titles: expected {len(args.tracks)}, got {len(titles)}"),
            (len(set(titles)) < len(titles), f"--titles: expected different ones, got {args.titles!r}"),
        )
        return titles
    if len(args.tracks) == 1:
        return ["tracks"] if args.truth else []
    stems = [path.stem for path in args.tracks]
    return stems if len(set(stems)) == len(stems) else [str(path) for path in args.tracks]


def chosen_turns(text: str | None, out: Path) -> tuple[float, float]:
    """The range of viewing angles of a space-time plot, in degrees."""
    video, (low, high) = is_video(out), TURNS
    turns = shell.parse_numbers((VIDEO_TURN if video else PICTURE_TURN) if text is None else text)
    if len(turns) != 1 + video or not low <= turns[0] <= turns[-1] <= high or len(set(turns)) < len(turns):
        wanted = "two angles, A < B," if video else "an angle"
        raise ValueError(f"--turn: expected {wanted} from {low:g} to {high:g}, got {text!r}")
    return turns[0], turns[-1]


def chosen_span(args: Namespace, window: Window, num_frames: int) -> range:
    """The frames to draw, as indices into the window."""
    last = window.number(num_frames - 1)
    if args.frame is not None:
        if args.frame not in range(window.start, last + 1, window.stride):
            tracked = f"{num_frames} frames with tracks, every {window.stride} from {window.start} to {last}"
            raise ValueError(f"--frame: expected one of the {tracked}, got {args.frame}")
        return range(window.count(args.frame), window.count(args.frame + 1))
    start = window.start if args.start is None else args.start
    end = last + 1 if args.end is None else args.end
    if not window.start <= start < end <= last + 1:
        expected = f"{window.start} <= start < end <= {last + 1}"
        raise ValueError(f"--start, --end: expected {expected}, got {start} and {end}")
    if window.count(start) == window.count(end):
        raise ValueError(f"--start, --end: no frame from {start} to {end - 1} was tracked")
    return range(window.count(start), window.count(end))


def chosen_style(args: Namespace, source: FrameSource) -> TrackStyle:
    trail = TRAIL if args.trail is None else args.trail
    if trail != "all" and not trail.isdecimal():
        raise ValueError(f"--trail: expected a number of frames or all, got {trail!r}")
    zoom = readable_zoom(source.size()[0]) if args.zoom is None else args.zoom
    style = shell.pick(args, "size", "hidden", "colour", "compensate", "legend")
    try:
        return TrackStyle(trail=None if trail == "all" else int(trail), dimming=args.dim, zoom=zoom, **style)
    except ValueError as error:  # begins with the name of the field
        raise ValueError(f"--{error}") from error


def read_all(paths: Sequence[Path]) -> dict[Path, TrackResult]:
    """Read all files. Raises ValueError if they are not of the same points and frames."""
    results = {path: evenly_spaced(read_tracks(path)) for path in paths}
    first = results[paths[0]]
    num_frames, num_points = first.visible.shape
    if not num_frames:
        raise ValueError(f"{paths[0]}: holds no frame")
    for path, result in results.items():
        if result.visible.shape != first.visible.shape:
            expected = f"{num_frames} frames and {num_points} points as in {paths[0]}"
            got = " and ".join(map(str, result.visible.shape))
            raise ValueError(f"{path}: expected {expected}, got {got}")
        for name in ("frames", "ids"):
            own, other = getattr(result, name), getattr(first, name)
            if own is not None and other is not None and not torch.equal(own, other):
                raise ValueError(f"{path}: expected the {name} of {paths[0]}, got others")
    return results


# Drawing.


def painter_of(
    result: TrackResult, style: TrackStyle, first: TrackResult, births: Tensor | None = None
) -> TrackPainter:
    """Colours follow the positions in the ``first`` result, so that they agree across panels."""
    t = first.first_frame.clamp(max=len(first.tracks) - 1)
    anchors = first.tracks[t, torch.arange(len(t))]
    births = result.first_frame if births is None else births
    return TrackPainter(result.tracks, result.visible, births, style, result.confidence, anchors, result.ids)


def write_overlay(
    out: Path, overlay: Overlay, result: TrackResult, source: FrameSource, span: range, num_tiles: int
) -> None:
    """Write an MP4, a GIF, or a picture of up to ``num_tiles`` frames, by the file's suffix."""

    def draw(frames: Iterable[Tensor], times: Sequence[int]) -> Iterator[UInt8[Tensor, "3 high wide"]]:
        frames = iter(frames)
        for t in shell.with_progress(times, "drawing", len(times)):
            if (frame := next(frames, None)) is None:
                raise ValueError(f"{source.where}: ends before frame {source.window.number(times[-1])}")
            yield with_square_pixels(overlay.draw(frame, t), source.pixel_aspect)

    if not is_video(out):
        # Lines from a frame to itself say nothing.
        skipped = overlay.reference_t if isinstance(overlay, MatchLines) and len(span) > 1 else None
        others = [t for t in span if t != skipped]
        times = [others[n] for n in spread_evenly(len(others), num_tiles)]
        tiles = list(draw(source.read(times), times))
        titles = [f"frame {source.window.number(t)}" for t in times]
        return write_image(out, tiles[0] if len(tiles) == 1 else picture_sheet(tiles, titles))
    if out.suffix.lower() == ".gif" and len(span) > MAX_GIF_FRAMES:
        raise ValueError(f"{out}: expected at most {MAX_GIF_FRAMES} frames in a GIF (see --start and --end)")
    fps = result.fps
    if fps is None:  # a .csv holds only times
        step = 0.0 if result.times is None or len(result.times) < 2 else result.times.diff().median().item()
        fps = 1 / step if step > 0 else (source.fps or float(UNKNOWN_FPS)) / source.window.stride
    uneven = uneven_times(replace(result, fps=fps))
    frames = draw(islice(source, span.start, None), span)
    write_gif_or_mp4(out, frames, fps, uneven and uneven[span.start : span.stop])


def write_spacetime(
    out: Path,
    result: TrackResult,
    style: TrackStyle,
    source: FrameSource,
    span: range,
    num_sheets: int,
    turns: tuple[float, float],
) -> None:
    """Write a space-time plot, or a video in which it swings between two angles."""
    if len(span) < 2:
        raise ValueError(f"--spacetime: expected two frames or more of the video, got {len(span)}")
    times, (low, high) = [span[n] for n in spread_evenly(len(span), num_sheets)], turns
    painter = painter_of(result, replace(style, trail=len(span) - 1, zoom=1), result)
    plot = SpaceTime(painter, source.read(times), times, turns, VIDEO_PX if is_video(out) else PICTURE_PX)
    if not is_video(out):
        return write_image(out, plot.draw(low))
    shares = [(1 - cos(2 * pi * t / VIDEO_FRAMES)) / 2 for t in range(VIDEO_FRAMES)]  # slow at the ends
    angles = [min(low + share * (high - low), high) for share in shares]
    write_gif_or_mp4(out, map(plot.draw, shell.with_progress(angles, "drawing", VIDEO_FRAMES)), VIDEO_FPS)


def write_gif_or_mp4(
    out: Path, frames: Iterable[UInt8[Tensor, "3 high wide"]], fps: float, times: list[float] | None = None
) -> None:
    """Only an MP4 keeps uneven ``times``."""
    if out.suffix.lower() == ".gif":
        return write_animation(out, frames, fps)
    write_video(out, frames, fps, times)
