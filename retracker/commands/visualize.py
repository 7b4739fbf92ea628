"""``retracker visualize``: draw tracks onto their video."""

from argparse import Namespace
from collections.abc import Mapping
from pathlib import Path

import torch

from retracker import shell
from retracker.commands.arguments import SHEET_FRAMES, TRAIL
from retracker.media.image import check_image_name
from retracker.media.sources import FrameSource, Window
from retracker.media.track_files import evenly_spaced
from retracker.options import USE_A_POINT
from retracker.progress import with_progress
from retracker.results import SparseResult, read_tracks
from retracker.results.rendering import Overlay, is_video, painter_of, write_overlay, write_spacetime
from retracker.results.tracked_frames import check_size, source_of
from retracker.study.results.output_names import located, possible_names
from retracker.types import VideoTracks
from retracker.visualize.panels import MatchLines, SideBySide, reference_frame
from retracker.visualize.spacetime import TURNS
from retracker.visualize.sparse import SparsePainter
from retracker.visualize.tracks import TrackStyle, readable_zoom

MAX_SHEETS = 40  # frames of a space-time plot; all are held in memory
# Viewing angles of a space-time plot in degrees: of an image, and of a video that swings back and forth.
PICTURE_TURN = "40"
VIDEO_TURN = "15,65"


def run(args: Namespace) -> None:
    """Raises ValueError for a user's mistake."""
    out = args.out or default_output(args)
    _check_arguments(args, out)
    titles, turns = panel_titles(args), chosen_turns(args.turn, out)
    stored = {path: read_tracks(path) for path in (*args.tracks, *filter(None, [args.truth]))}
    sparse = None if titles or args.lines or args.spacetime else stored[args.tracks[0]]
    results = comparable({args.tracks[0]: sparse.video} if isinstance(sparse, SparseResult) else stored)
    first = results[args.tracks[0]]
    source = source_of(first, args.video, args.tracks[0])
    for path, result in results.items():
        check_size(result.size, source, path)
    span, style = chosen_span(args, source.window, len(first.tracks)), chosen_style(args, source)
    if args.spacetime:
        write_spacetime(out, first, style, source, span, args.spacetime, turns, with_progress)
        return shell.say(f"wrote {out}")

    painters = [painter_of(results[path], style, first) for path in args.tracks]
    overlay: Overlay = painters[0]
    if isinstance(sparse, SparseResult):
        overlay = SparsePainter(sparse, style)
    elif args.lines:
        t, numbers = reference_frame(painters[0]), list(map(source.window.number, range(len(first.tracks))))
        overlay = MatchLines(painters[0], source.read([t])[0], t, numbers)
    elif titles:
        # The truth may know points before their queries.
        truth = args.truth and painter_of(results[args.truth], style, first, first.first_frame)
        overlay = SideBySide(panels=dict(zip(titles, painters, strict=True)), truth=truth)
    write_overlay(out, overlay, first, source, span, args.sheet or SHEET_FRAMES, with_progress)
    shell.say(f"wrote {out}")


def default_output(args: Namespace) -> Path:
    """Named after the video, and after the folders by which its tracks are told from those of a namesake."""
    names = possible_names(str(args.video))
    tracked = located(args.tracks[0])[1].replace("/", "_") + args.tracks[0].stem.removesuffix("_tracks")
    name = tracked if tracked in names else names[0]
    return Path(f"{name}_{'spacetime.png' if args.spacetime else 'visualized.mp4'}")


# Options. Each function raises ValueError for invalid or conflicting ones.


def _check_arguments(args: Namespace, out: Path) -> None:
    """The checks that need no file."""
    shell.check_positive("--sheet", args.sheet)
    num_files, sheets = len(args.tracks), args.spacetime
    inputs = [path.resolve() for path in (args.video, *args.tracks, args.truth) if path]
    picture = f"expected --out with the name of an image such as .png, got {out}"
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
        hint = f"; {USE_A_POINT}" if len(turns) > 1 + video else ""
        raise ValueError(f"--turn: expected {wanted} from {low:g} to {high:g}, got {text!r}{hint}")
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
        raise ValueError(f"--{error}".replace("--dimming:", "--dim:")) from error


def comparable(stored: Mapping[Path, VideoTracks | SparseResult]) -> dict[Path, VideoTracks]:
    """The files' tracks in columns. Raises ValueError if they are not of the same points and frames."""
    paths = list(stored)
    results = {
        path: one.dense() if isinstance(one, SparseResult) else evenly_spaced(one)
        for path, one in stored.items()
    }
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
