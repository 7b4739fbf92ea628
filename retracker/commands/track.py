"""``retracker track``: track points through videos, cameras and streams."""

import shlex
from argparse import Namespace
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import pairwise

from retracker import shell
from retracker.configuration import quoted
from retracker.host import MISTAKE, STOPPED
from retracker.media.camera import source_name
from retracker.media.files import folded
from retracker.media.sources import Window
from retracker.media.track_formats import TRACK_FORMATS, check_installed
from retracker.progress import with_progress
from retracker.shell import say
from retracker.stages.tracker import ReTracker, missing_stages
from retracker.stages.visibility.cuts import CutFinder
from retracker.study.batch import covering, detecting, measuring, studies
from retracker.study.batch.corrections import corrected_videos
from retracker.study.batch.jobs import PROGRAM
from retracker.study.batch.many_videos import Batch, title_of
from retracker.study.batch.one_video import Outcome, chosen_window
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.own_points import own_points, without_masks
from retracker.study.results.inputs import Video, is_live, videos_named
from retracker.study.results.output_names import tree_root
from retracker.tracking.checks import check_probability, check_tracker


def run(arguments: Namespace) -> int:
    """Track each video; one that fails does not stop the others. Returns the exit code."""
    args = TrackOptions(**vars(arguments))
    check_arguments(args)
    args = studies.for_study(detecting.without_unused(args))
    window, videos = chosen_window(args), without_masks(args, videos_named(args.video, stills=args.stills))
    number, num_parts = args.part or (1, 1)
    part = slice(number - 1, None, num_parts)
    if not videos[part]:
        say(f"part {number} of {num_parts} has none of the {len(videos)} videos")
        return 0
    if args.scenes:
        scans = {video: partial(print_scenes, video, window, args.fps) for video in videos[part]}
        return exit_code([shell.attempt(PROGRAM, scan, title_of(video)) for video, scan in scans.items()])

    batch = planned_batch(args, videos, part)
    with shell.interruptible() as stop:
        outcomes = batch.track_all(stop)
        codes = [outcome.code for outcome in outcomes.values()]
        stopped = stop() or next((code for code in codes if code in (shell.INTERRUPTED, STOPPED)), 0)
    if len(batch.videos) > 1:
        print_overview(batch.videos, outcomes)
    contents = {batch.videos[index].where: outcomes[index].contents for index in sorted(outcomes)}
    if unfamiliar := {video: own.unfamiliar for video, own in contents.items() if own and own.unfamiliar}:
        detecting.print_unfamiliar(args, unfamiliar)
    if stopped:
        return STOPPED if stopped == STOPPED else shell.INTERRUPTED
    if 0 in codes:
        print_missing_stages(check_tracker(batch.model), args.ckpt)
    return exit_code(codes)


def planned_batch(args: TrackOptions, videos: list[Video], part: slice) -> Batch:
    """Pair all videos with their points and results, so that the parts agree, and keep those of one part."""
    corrected = corrected_videos(args.keyframes, videos)
    places = [video.where for video in videos]
    root = tree_root(args.video, places)
    points, remark = own_points(args, videos, root)
    if remark:
        say(remark)
    names = studies.result_names(args, places, root)
    return Batch(args, videos[part], names[part], frozenset(map(folded, names)), corrected, points)


def exit_code(codes: Sequence[int]) -> int:
    return MISTAKE if len(codes) > 1 and any(codes) else codes[0]


def check_arguments(args: TrackOptions) -> None:
    """Raise ValueError for invalid or conflicting options."""
    formats = shell.parse_formats(args.save, TRACK_FORMATS)
    for kind in formats:
        check_installed(kind)
    covering.check_options(args)
    measuring.check_options(args, formats)
    detecting.check_options(args)
    shell.check_numbers(args, "max_frames", "max_size", "points_per_chunk", "group_size", "stride")
    check_probability("--visible-threshold", args.visible_threshold)
    check_probability("--min-confidence", args.min_confidence)
    with_frames = args.grid_frame is not None and (args.queries or args.points is not None)
    is_camera = any(map(is_live, args.video))
    shell.refuse(
        (args.fps and is_camera, "--fps: is for recordings; a camera's frames are timed as they arrive"),
        (args.check and is_camera, "--check: is for recordings, which can be read again"),
        (args.spacing is not None and args.mask is None, "--spacing: is for --mask"),
        (args.mask_points is not None and args.mask is None, "--mask-points: is for --mask"),
        (
            args.min_confidence is not None
            and not any(TRACK_FORMATS[kind].only_confident for kind in formats),
            "--min-confidence: is for --save deeplabcut",
        ),
        (not (args.min_distance is None or args.min_distance > 0), "--min-distance: expected more than 0 px"),
        (with_frames, "--grid-frame: is for --grid, --dense and --mask; queries name their frames"),
    )
    shell.check_folder("--out", args.out)


def print_overview(videos: Sequence[Video], outcomes: Mapping[int, Outcome]) -> None:
    """A table with a line for each video. Its name comes last, so that no name disturbs the columns."""
    line = "{:<11}  {:>9}  {:>7}  {:>7}  {:>8}  {}".format
    say(line("", "frames", "points", "visible", "doubtful", "video"))
    for index, video in enumerate(videos):
        state, contents, *_ = outcomes.get(index, Outcome("not begun"))
        cells: list[object] = ["-"] * 4
        if contents is not None:
            shares = [
                "-" if share is None else f"{share:.1%}" for share in (contents.visible, contents.doubtful)
            ]
            cells = [contents.num_frames, contents.num_points, *shares]
        say(line(state, *cells, source_name(video.where)))


def print_missing_stages(model: ReTracker, ckpt: str) -> None:
    """A checkpoint of a training, and older weights, track worse than they could."""
    if model.tracking.patches.enabled and (missing := missing_stages(model)):  # else it is meant to be alone
        remedy = shlex.join(["retracker", "train", "+experiment=parts", f"ckpt={quoted(ckpt)}"])
        say(f"these weights tracked without the stages {', '.join(missing)}; to add them: {remedy}")


def print_scenes(given: Video, window: Window, fps: float | None) -> None:
    """Print a line for each scene of a video."""
    video = given.where
    if is_live(video):
        raise ValueError(f"--scenes: expected a recorded video, got {source_name(video)}")
    source, finder, times = given.open(window, fps), CutFinder(), []
    for time_s, frame in with_progress(source.timed(), f"scanning {video}", source.declared()):
        finder.see(frame)
        times.append(time_s)
    say(f"{video}: {len(finder.cuts) + 1} scene{'s' if finder.cuts else ''}")
    for n, (start, end) in enumerate(pairwise([0, *finder.cuts, len(times)]), 1):
        since = "" if times[start] is None else f", from {times[start]:.2f} s on"
        say(f"  {n}: frames {window.number(start)} to {window.number(end - 1)}{since}")
