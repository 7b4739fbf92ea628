"""``retracker export``: write the network as a graph, and check the graph in onnxruntime."""

from argparse import Namespace
from collections.abc import Iterator, Sequence
from typing import cast

import numpy as np
from rich.console import Console
from rich.table import Table

from retracker.data.datasets.synthetic import render_one
from retracker.data.synthetic import ClipSettings
from retracker.data.synthetic.seeds import training_seed
from retracker.export.check import LIMIT, SEED, Clip, ClipCheck, check_graph, video_clip
from retracker.export.graph import check_size, export
from retracker.host import FAILURE
from retracker.shell import check_folder, load_model, require_extra, say
from retracker.stages.tracker import ReTracker

TABLE_WIDTH = 110  # characters
DIFFICULTIES = ("easy", "medium", "hard")


def run(arguments: Namespace) -> int:
    """Export and check; returns 1 if a step of the graph differs from PyTorch's."""
    require_extra("export", "onnx", "onnxscript", "onnxruntime")
    height, width = arguments.height, arguments.width
    check_size(height, width, arguments.points)
    clips = clips_to_check(arguments)  # first: a bad video is refused before minutes of work
    net = cast(ReTracker, load_model(arguments.ckpt, "cpu"))
    check_folder("--out", arguments.out)

    description = export(net, arguments.out, height, width, arguments.points)
    say(f"{arguments.out}: frames of {width} x {height} px, {arguments.points} points")
    say(f"weights {description['weights'][:16]}, torch {description['versions']['torch']}")
    if not clips:
        return 0

    checks = check_graph(net, arguments.out / "track.onnx", clips)
    print_checks(checks)
    if all(check.stepwise.fine for check in checks):
        say("checked: equal")
        return 0
    say(f"NOT EQUAL: a step differs by {LIMIT:g} or more")
    return FAILURE


def clips_to_check(arguments: Namespace) -> list[Clip]:
    if not arguments.frames:
        return []
    shape = (arguments.height, arguments.width, arguments.points, arguments.frames)
    real = [video_clip(arguments.video, *shape)] if arguments.video else []
    return [*rendered_clips(*shape), *real]


def rendered_clips(height: int, width: int, num_points: int, num_frames: int) -> Iterator[Clip]:
    """One rendered clip of each difficulty."""
    for index, difficulty in enumerate(DIFFICULTIES):
        settings = ClipSettings(
            difficulty=difficulty, num_frames=num_frames, num_points=num_points, height=height, width=width
        )
        sample = render_one(training_seed(SEED, index), settings)
        yield Clip(difficulty, sample.video, sample.queries.xy, sample.queries.frame)


def print_checks(checks: Sequence[ClipCheck]) -> None:
    """Print how far onnxruntime is from PyTorch on each clip, and how fast both are."""
    stepwise_headings = ("a step:\nvisible px", "\nhidden px", "\nconfidence")
    alone_headings = ("alone:\nvisible px", f"\n< {LIMIT:g}", "\nhidden px")
    table = Table("\nclip", *stepwise_headings, *alone_headings)
    for check in checks:
        table.add_row(
            check.name,
            f"{check.stepwise.visible_px:.1e}",
            f"{check.stepwise.hidden_px:.1e}",
            f"{check.stepwise.confidence:.1e}",
            f"{check.alone.visible_px:.1e}",
            f"{check.alone.within:.2%}",
            f"{check.alone.hidden_px:.1e}",
        )
    Console(width=TABLE_WIDTH, markup=False).print(table)
    torch_ms, onnx_ms = 1000 * np.median([pair for check in checks for pair in check.seconds], axis=0)
    say(f"ms per frame, one after the other: PyTorch {torch_ms:.1f}, onnxruntime {onnx_ms:.1f} (medians)")
