"""``retracker visualize``: draw tracks onto their video, one or several beside each other."""

import argparse
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from math import cos, pi
from pathlib import Path
from typing import Any

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.commands.arguments import SHEET_FRAMES, TRAIL
from retracker.commands.shell import (
    check_positive,
    parse_numbers,
    say,
    with_progress,
)
from retracker.commands.track_save import check_size, source_of, uneven_times
from retracker.inference.frames import with_square_pixels
from retracker.media.image import check_image_name, write_animation, write_image
from retracker.media.sources import FrameSource, Window
from retracker.media.track_files import evenly_spaced, read_tracks
from retracker.media.video import UNKNOWN_FPS, write_video
from retracker.types import TrackResult
from retracker.visualize.panels import MatchLines, SideBySide, picture_sheet, reference_frame
from retracker.visualize.spacetime import TURNS, SpaceTime
from retracker.visualize.tracks import TrackPainter, TrackStyle, readable_zoom

MAX_GIF_FRAMES = 300  # all are held in memory
TURN, SWING = (40.0, 40.0), (15.0, 65.0)  # degrees, of a picture and of a video
FPS, FILM_FRAMES = 20.0, 80  # of a video of space and time: there and back
PICTURE_PX, FILM_PX = 1600, 960  # longer side
MAX_SHEETS = 40  # all lie in memory


def run(arguments: argparse.Namespace) -> None:
    """Draw as the arguments say. Raises ValueError for a user's mistake."""
    name = "visualized.mp4" if arguments.spacetime is None else "spacetime.png"
    out = arguments.out or Path(f"{arguments.video.stem}_{name}")
    check_options(arguments, out)
    titles, turns = panel_titles(arguments), chosen_turns(arguments.turn, film=is_video(out))
    results = read_all([*arguments.tracks, *filter(None, [arguments.truth])])
    first = results[arguments.tracks[0]]
    source = source_of(first, arguments.video, str(arguments.tracks[0]))
    for path, result in results.items():
        check_size(result, source, str(path))
    span = chosen_span(arguments, source.window, len(first.tracks))
    style = chosen_style(arguments, readable_zoom(source.size()[0]))
    if arguments.spacetime is not None:
        write_spacetime(out, first, style, source, span, arguments.spacetime, turns)
    else:
        picture = chosen_picture(arguments, results, style, titles, source)
        write_drawing(out, picture, first, source, span, arguments.sheet or SHEET_FRAMES)
    say(f"wrote {out}")


def draw_result(result: TrackResult, video: Any, path: str | Path, **style: Any) -> None:
    """What ``TrackResult.draw`` does."""
    result = evenly_spaced(result)
    out, source = Path(path), source_of(result, video)
    if not is_video(out):
        check_image_name(out)
    own = TrackStyle(**{"zoom": readable_zoom(source.size()[0]), **style})
    write_drawing(out, painter_of(result, own, result), result, source, (0, len(result.tracks)), SHEET_FRAMES)


def is_video(out: Path) -> bool:
    """Whether the output is a video rather than an image."""
    return out.suffix.lower() in (".mp4", ".gif")


# Options. Each function raises ValueError for invalid or conflicting ones.


def check_options(arguments: argparse.Namespace, out: Path) -> None:
    """The checks that need no file."""
    check_positive("--sheet", arguments.sheet)
    num_files, block = len(arguments.tracks), arguments.spacetime
    read = [path.resolve() for path in (arguments.video, *arguments.tracks, arguments.truth) if path]
    picture = f"expected --out with the name of a picture such as .png, got {out}"
    others = ("frame", "sheet", "lines", "truth", "compensate", "titles", "trail", "zoom")
    beside = [name for name in others if block is not None and getattr(arguments, name) not in (None, False)]
    lines = arguments.lines and (num_files > 1 or arguments.truth)
    size = block is not None and not 2 <= block <= MAX_SHEETS
    for wrong, message in (
        (lines, "--lines: expected one file of tracks and no --truth"),
        (out.resolve() in read, f"--out: {out} is read, and would be overwritten"),
        (is_video(out) and arguments.frame is not None, f"--frame: {picture}"),
        (is_video(out) and arguments.sheet is not None, f"--sheet: {picture}"),
        (arguments.turn and block is None, "--turn: expected --spacetime beside it"),
        (beside, f"--spacetime: expected no --{' and no --'.join(beside)} beside it"),
        (size, f"--spacetime: expected 2 to {MAX_SHEETS} frames, got {block}"),
        (block and num_files > 1, f"--spacetime: expected one file of tracks, got {num_files}"),
    ):
        if wrong:
            raise ValueError(message)
    if not is_video(out):
        check_image_name(out)


def panel_titles(arguments: argparse.Namespace) -> list[str] | None:
    """One for each file of tracks; None where the picture needs none."""
    if arguments.titles is not None:
        titles = [title.strip() for title in arguments.titles.split(",")]
        if len(titles) != len(arguments.tracks):
            raise ValueError(f"--titles: expected {len(arguments.tracks)}, got {len(titles)}")
        if len(set(titles)) < len(titles):
            raise ValueError(f"--titles: expected different ones, got {arguments.titles!r}")
        return titles
    if len(arguments.tracks) == 1:
        return None if arguments.truth is None else ["tracks"]
    stems = [path.stem for path in arguments.tracks]
    return stems if len(set(stems)) == len(stems) else [str(path) for path in arguments.tracks]


def chosen_turns(text: str | None, *, film: bool) -> tuple[float, float]:
    """The range of viewing angles of a space-time plot, in degrees."""
    if text is None:
        return SWING if film else TURN
    turns = parse_numbers(text)
    low, high = TURNS
    fits = len(turns) == (2 if film else 1) and all(low <= turn <= high for turn in turns)
    if not fits or (film and turns[0] >= turns[1]):
        wanted = "two angles, A < B," if film else "an angle"
        raise ValueError(f"--turn: expected {wanted} from {low:g} to {high:g}, got {text!r}")
    return turns[0], turns[-1]


def chosen_span(arguments: argparse.Namespace, window: Window, num_frames: int) -> tuple[int, int]:
    """Start and exclusive end of the frames to draw, as indices into the window."""
    last = window.number(num_frames - 1)
    if arguments.frame is not None:
        index, rest = divmod(arguments.frame - window.start, window.stride)
        if rest or not 0 <= index < num_frames:
            which = f"{num_frames} frames with tracks, every {window.stride} from {window.start} to {last}"
            raise ValueError(f"--frame: expected one of the {which}, got {arguments.frame}")
        return index, index + 1
    start = window.start if arguments.start is None else arguments.start
    end = last + 1 if arguments.end is None else arguments.end
    if not window.start <= start < end <= last + 1:
        expected = f"{window.start} <= start < end <= {last + 1}"
        raise ValueError(f"--start, --end: expected {expected}, got {start} and {end}")
    first, stop = window.count(start), window.count(end)
    if first == stop:
        raise ValueError(f"--start, --end: no frame from {start} to {end - 1} was tracked")
    return first, stop


def chosen_style(arguments: argparse.Namespace, zoom: int) -> TrackStyle:
    trail = TRAIL if arguments.trail is None else arguments.trail
    if trail != "all" and not trail.isdecimal():
        raise ValueError(f"--trail: expected a number of frames or all, got {trail!r}")
    try:
        return TrackStyle(
            trail=None if trail == "all" else int(trail),
            dimming=arguments.dim,
            zoom=zoom if arguments.zoom is None else arguments.zoom,
            size=arguments.size,
            hidden=arguments.hidden,
            colour=arguments.colour,
            compensate=arguments.compensate,
            legend=not arguments.no_legend,
        )
    except ValueError as error:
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


# Drawing. An overlay has draw(frame, t).

Overlay = TrackPainter | SideBySide | MatchLines


def chosen_picture(
    arguments: argparse.Namespace,
    results: Mapping[Path, TrackResult],
    style: TrackStyle,
    titles: list[str] | None,
    source: FrameSource,
) -> Overlay:
    """The overlay to draw: tracks, side-by-side panels, or match lines."""
    first = results[arguments.tracks[0]]
    painters = [painter_of(results[path], style, first) for path in arguments.tracks]
    if arguments.lines:
        reference = reference_frame(painters[0])
        numbers = [source.window.number(t) for t in range(len(first.tracks))]
        return MatchLines(painters[0], source.read([reference])[0], reference, numbers)
    if titles is None:
        return painters[0]
    truth = None
    if arguments.truth is not None:  # it may know points before their queries
        truth = painter_of(results[arguments.truth], style, first, first.first_frame)
    return SideBySide(panels=dict(zip(titles, painters, strict=True)), truth=truth)


def painter_of(
    result: TrackResult, style: TrackStyle, first: TrackResult, births: Tensor | None = None
) -> TrackPainter:
    """Colours follow the positions in the ``first`` result, so that they agree across panels."""
    places = first.first_frame.clamp(max=len(first.tracks) - 1)[None, :, None].expand(1, -1, 2)
    anchors = first.tracks.gather(0, places)[0]
    births = result.first_frame if births is None else births
    return TrackPainter(result.tracks, result.visible, births, style, result.confidence, anchors, result.ids)


def write_drawing(
    out: Path,
    picture: Overlay,
    result: TrackResult,
    source: FrameSource,
    span: tuple[int, int],
    num_tiles: int,
) -> None:
    """Write an MP4, a GIF or a contact sheet, by the file's suffix."""
    if not is_video(out):
        return write_picture(out, picture, source, span, num_tiles)
    if out.suffix.lower() == ".gif" and span[1] - span[0] > MAX_GIF_FRAMES:
        raise ValueError(f"{out}: expected at most {MAX_GIF_FRAMES} frames in a GIF (see --start and --end)")
    fps, times = result.fps, result.times
    if fps is None:  # a .csv holds only times
        step = 0.0 if times is None or len(times) < 2 else times.diff().median().item()
        fps = 1 / step if step > 0 else (source.fps or float(UNKNOWN_FPS)) / source.window.stride
    uneven = uneven_times(replace(result, fps=fps))
    write_gif_or_mp4(out, draw_frames(picture, source, span), fps, uneven and uneven[slice(*span)])


def draw_frames(
    picture: Overlay, source: FrameSource, span: tuple[int, int]
) -> Iterator[UInt8[Tensor, "3 high wide"]]:
    """Draw frames lazily."""
    t = span[0]
    for frame in with_progress(islice(source, *span), "drawing", span[1] - span[0]):
        yield with_square_pixels(picture.draw(frame, t), source.pixel_aspect)
        t += 1
    if t < span[1]:
        raise ValueError(f"{source.where}: ends before frame {source.window.number(span[1] - 1)}")


def write_gif_or_mp4(
    out: Path, frames: Iterable[UInt8[Tensor, "3 high wide"]], fps: float, times: list[float] | None = None
) -> None:
    """A GIF, whose frames come at an even rate, or an MP4."""
    if out.suffix.lower() == ".gif":
        return write_animation(out, frames, fps)
    write_video(out, frames, fps, times)


def write_picture(
    out: Path, picture: Overlay, source: FrameSource, span: tuple[int, int], num_tiles: int
) -> None:
    """One frame, or some on a contact sheet, spread evenly over the span."""
    times = list(range(*span))
    if isinstance(picture, MatchLines) and len(times) > 1:  # lines from a frame to itself say nothing
        times = [t for t in times if t != picture.reference_t]
    times = subsample(times, num_tiles)
    tiles = [
        with_square_pixels(picture.draw(frame, t), source.pixel_aspect)
        for frame, t in zip(source.read(times), times, strict=True)
    ]
    titles = [f"frame {source.window.number(t)}" for t in times]
    write_image(out, tiles[0] if len(tiles) == 1 else picture_sheet(tiles, titles))


def subsample(times: Sequence[int], most: int) -> list[int]:
    """At most ``most`` evenly spaced entries."""
    chosen = torch.linspace(0, len(times) - 1, min(most, len(times))).round().long().tolist()
    return [times[index] for index in chosen]


def write_spacetime(
    out: Path,
    result: TrackResult,
    style: TrackStyle,
    source: FrameSource,
    span: tuple[int, int],
    sheets: int,
    turns: tuple[float, float],
) -> None:
    """Write a space-time plot, or a video in which it rotates."""
    first, end = span
    if end - first < 2:
        raise ValueError(f"--spacetime: expected two frames or more of the film, got {end - first}")
    times = subsample(range(*span), sheets)
    painter = painter_of(result, replace(style, trail=end - 1 - first, zoom=1), result)
    block = SpaceTime(painter, source.read(times), times, turns, FILM_PX if is_video(out) else PICTURE_PX)
    if not is_video(out):
        return write_image(out, block.draw(turns[0]))
    # There and back, slowly at the ends.
    shares = [(1 - cos(2 * pi * index / FILM_FRAMES)) / 2 for index in range(FILM_FRAMES)]
    angles = [min(turns[0] + share * (turns[1] - turns[0]), turns[1]) for share in shares]
    write_gif_or_mp4(out, map(block.draw, with_progress(angles, "drawing", FILM_FRAMES)), FPS)
