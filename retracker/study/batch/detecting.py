"""``retracker track --queries detector.safetensors``."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from torch import nn

from retracker import shell
from retracker.detection.detector import Detector, read_detector
from retracker.media.camera import source_name
from retracker.media.files import file_digest
from retracker.media.folders import is_video, pictures_in
from retracker.media.labels.records import listed
from retracker.media.sources import FrameSource, Window
from retracker.media.stills import Stills
from retracker.results import TrackResult
from retracker.results.animals import jumps
from retracker.study.batch import points
from retracker.study.batch.options import TrackOptions
from retracker.study.results.inputs import Video, is_live
from retracker.tracking.journal import Journal
from retracker.tracking.reading import OtherSizeError
from retracker.types import VideoTracks

# Options of the tracker, which a detector has no use for.
UNUSED = ("check", "backward", "min_distance", "image_size", "dino_every", "points_per_chunk", "group_size")
TRY_STILLS = "for unrelated images, add --stills"


def has_detector(args: TrackOptions) -> bool:
    return args.queries is not None and args.queries.suffix.lower() == ".safetensors"


def check_options(args: TrackOptions) -> None:
    """Raise ValueError for options that do not go with a detector, or need one."""
    shell.refuse(
        (
            args.keyframes and not has_detector(args),
            "--keyframes: is for a detector; other keyframes go with --queries",
        ),
        (args.names and has_detector(args), "--names: a detector has the names of its labels"),
        (args.animals and not has_detector(args), "--animals: is for a detector"),
        (
            args.every_frame and not has_detector(args),
            "--every-frame: is for a detector; the tracker skips none",
        ),
        (args.stills and not has_detector(args), "--stills: is for a detector; queries need a video"),
        (
            args.stills and (args.start or args.end or args.stride > 1 or args.max_frames or args.fps),
            "--stills: they have no order and no rate; name the images that you want",
        ),
    )
    if has_detector(args):
        chosen_detector(args)  # once, and not for each video


def chosen_detector(args: TrackOptions) -> Detector:
    assert args.queries is not None
    detector = read_detector(args.queries)
    detector = detector.with_every_frame() if args.every_frame else detector
    return detector if args.animals is None else detector.with_animals(args.animals)


def open_recording(args: TrackOptions, video: Video, window: Window) -> FrameSource:
    """Its frames, or its stills. Raises ValueError for images that are no series, without --stills."""
    if args.stills:
        if is_video(Path(video.where)):
            raise ValueError("--stills: expected images, got a video")
        stills = Stills(video.frames or video.where)
        stills.where = video.where
        return stills
    try:
        return video.open(window, args.fps)
    except ValueError as error:
        is_images = video.frames or (Path(video.where).is_dir() and pictures_in(video.where))
        if has_detector(args) and is_images:
            raise ValueError(f"{error}; {TRY_STILLS}") from None
        raise


def print_unfamiliar(args: TrackOptions, sentences: Mapping[str, str]) -> None:
    """Name the videos that are unlike the labelled ones, and say what helps."""
    for video, sentence in sentences.items():
        shell.say(f"{source_name(video)}: {sentence}")
    if args.stills or any(map(is_live, sentences)):
        shell.say("look at the drawn points; if they are wrong, label some such images and learn again")
        return
    words = ["retracker", "propose", *sentences, "--detector", str(args.queries), "--out", "more"]
    words += [] if args.animals is None else ["--animals", str(args.animals)]
    shell.say(f"look at the drawn tracks; if they are wrong, label a few more frames: {shlex.join(words)}")


def print_jumps(result: VideoTracks) -> None:
    """A keyframe exchanges animals from their last contact on, though it may be meant for the whole video."""
    if result.queries is not None or result.keyframes is None:
        return
    if places := listed(f"{one} and {other} in frame {frame}" for one, other, frame in jumps(result)):
        shell.say(f"animals jump onto each other's places: {places}")
        shell.say("if their names are wrong from the start, add a keyframe in the first frame")


def without_unused(args: TrackOptions) -> TrackOptions:
    """Name and drop the options that a detector ignores: they make no other run, and no checked result."""
    unused = [name for name in UNUSED if has_detector(args) and getattr(args, name)]
    if unused:
        options = ", ".join(f"--{name.replace('_', '-')}" for name in unused)
        shell.say(f"{options}: without effect on a detector, which finds its points itself")
    dropped: dict[str, Any] = dict.fromkeys(unused)
    return replace(args, **dropped)


class DetectorFacts(NamedTuple):
    """What tells a detector's run from others."""

    sha256: str
    keyframes: Sequence[Sequence[float]]


def facts_of(args: TrackOptions, detector: Detector) -> DetectorFacts:
    assert args.queries is not None
    return DetectorFacts(file_digest(args.queries), detector.keyframes.tolist())


def run(
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    detector: Detector,
    stop: shell.Stop,
    journal: Journal | None,
) -> TrackResult:
    earlier = 0 if journal is None else journal.notes.get("frames", 0)
    with points.tracking_bar(source, source.declared(), earlier) as bar:

        def progress() -> None:
            bar()
            if journal is not None:
                journal.notes["frames"] = journal.notes.get("frames", 0) + 1
                journal.save_if_due()

        try:
            return detector.find(model, source, progress, stop, args.visible_threshold, journal)
        except OtherSizeError as error:
            raise ValueError(f"{error}; {TRY_STILLS}" if len(source.files) > 1 else error) from None
