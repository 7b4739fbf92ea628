"""``retracker track --queries detector.safetensors``."""

from argparse import Namespace
from hashlib import sha256
from pathlib import Path

from torch import nn

from retracker.commands import points, shell
from retracker.detection.detector import Detector, read_detector
from retracker.media.sources import FrameSource
from retracker.results import TrackResult
from retracker.tracking.journal import Journal

# Options of the tracker, which a detector has no use for.
UNUSED = ("check", "backward", "min_distance", "image_size", "points_per_chunk", "group_size")


def has_detector(args: Namespace) -> bool:
    return args.queries is not None and args.queries.suffix.lower() == ".safetensors"


def check_options(args: Namespace) -> None:
    """Raise ValueError for options that do not go with a detector, or need one."""
    shell.refuse(
        (
            args.keyframes and not has_detector(args),
            "--keyframes: is for a detector; other keyframes go with --queries",
        ),
        (args.names and has_detector(args), "--names: a detector has the names of its labels"),
    )
    if has_detector(args):
        read_detector(args.queries)  # once, and not for each video


def without_unused(args: Namespace) -> Namespace:
    """Name and drop the options that a detector ignores: they make no other run, and no checked result."""
    unused = [name for name in UNUSED if has_detector(args) and getattr(args, name)]
    if unused:
        options = ", ".join(f"--{name.replace('_', '-')}" for name in unused)
        shell.say(f"{options}: without effect on a detector, which looks at each frame anew")
    return Namespace(**vars(args) | dict.fromkeys(unused))


def facts_of(path: Path, detector: Detector) -> list:
    """What tells a detector's run from others."""
    return [sha256(path.read_bytes()).hexdigest(), detector.keyframes.tolist()]


def run(
    args: Namespace,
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

        return detector.find(model, source, progress, stop, args.visible_threshold, journal)
