"""python tools/ablations.py [--data-root FOLDER] [--videos FOLDER ...]: what each stage contributes.

Evaluates the weights with all stages on, and once more with each stage switched off: on ten videos of TAP-Vid
DAVIS, and on folders of labelled videos. With neither, it uses the hard clips of synthetic_val. Prints the
tables of the model card's ablations. Each cell comes from one run of retracker.eval, so the same command
continues where it was interrupted.
"""

import argparse
import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch
from scipy import stats

from retracker.benchmarks.protocol import Scores, Tracked
from retracker.benchmarks.tracking import ANSWER
from retracker.benchmarks.tracks_folder import TracksFolderBenchmark
from retracker.commands.arguments import OneLineParser
from retracker.configuration import compose_config, quoted
from retracker.eval import evaluate, prepare
from retracker.media.files import write_text
from retracker.options import add_device
from retracker.shell import exit_code

BASELINE = "all stages on"
# The overrides of retracker.eval for each row. A stage that needs a disabled one is off, too.
VARIANTS = {
    BASELINE: [],
    "no search for returns": ["tracking.returns.enabled=false"],
    "no search near the last place": ["tracking.redetection.enabled=false"],
    "no turning": ["tracking.turning.enabled=false"],
    "no spots (nor lookout)": ["tracking.spots.enabled=false"],
    "no lookout": ["tracking.spots.max_slip=0"],
    "no dots": ["tracking.dots.enabled=false"],
    "no verifier": ["tracking.verifier.enabled=false"],
    "no motion layers (nor spots, verifier)": ["tracking.motion.enabled=false"],
    "no patches (only network and turning)": ["tracking.patches.enabled=false"],
}
DAVIS_VIDEOS = (
    "blackswan,breakdance,car-roundabout,dance-twirl,libby,loading,mbike-trick,pigs,scooter-black,soapbox"
)
DAVIS = [
    "benchmark=tapvid_davis",
    "benchmark.resolution=native",
    f"benchmark.videos=[{DAVIS_VIDEOS}]",
    "benchmark.max_frames=32",
]
RENDERED = ["benchmark=synthetic_val", "benchmark.groups=[hard]"]
TAPVID = {"AJ": "average_jaccard", "OA": "occlusion_accuracy"}
WATCHED = ("right", "wrong")
CONFIDENCE_LEVEL = 0.95

Percentages = Mapping[str, np.ndarray]  # by metric, for each video and click


def main(argv: Sequence[str] | None = None) -> int:
    """Evaluate every variant and print the table; returns the exit code."""
    parser = OneLineParser(prog="ablations", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--data-root", help="the folder that holds TAP-Vid DAVIS (default: skip DAVIS)")
    parser.add_argument(
        "--videos", nargs="+", type=Path, default=[], help="folders for benchmark=tracks_folder"
    )
    parser.add_argument(
        "--clicks", type=int, default=3, help="for each point of those (default: %(default)s)"
    )
    parser.add_argument("--ckpt", default="tiny", help="packaged weights, or a .ckpt or .safetensors file")
    parser.add_argument("--out", type=Path, default=Path("outputs/ablations"), help="folder for the results")
    parser.add_argument("--also", nargs="+", default=[], metavar="OVERRIDE", help="for all runs, as limit=2")
    add_device(parser)
    arguments = parser.parse_args(argv)
    return exit_code("ablations", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    benchmarks = {}
    if arguments.data_root is not None:
        benchmarks["DAVIS"] = [*DAVIS, f"data_root={quoted(arguments.data_root)}"]
    for folder in arguments.videos:
        clicks = f"benchmark.clicks={arguments.clicks}"
        benchmarks[str(folder)] = ["benchmark=tracks_folder", f"data_root={quoted(folder)}", clicks]
    common = [f"ckpt={quoted(arguments.ckpt)}", f"outputs={quoted(arguments.out)}", "baselines=[]", "worst=0"]
    common.append(f"device={arguments.device}")

    tables = []
    for title, benchmark in (benchmarks or {"rendered": RENDERED}).items():
        scores = {}
        for variant, overrides in VARIANTS.items():
            sys.stderr.write(f"ablations: {title}, {variant}\n")
            scores[variant] = score_videos([*benchmark, *common, *arguments.also, *overrides])
        tables.append(markdown_table(title, scores))
    sys.stdout.write("\n".join(tables))
    write_text(arguments.out / "table.md", "\n".join(tables))


def score_videos(overrides: Sequence[str]) -> Percentages:
    """Run one evaluation, or read it if it is finished. Its own table goes to standard error."""
    cfg = compose_config("eval", [*overrides, "save_predictions=true"])
    with redirect_stdout(sys.stderr):
        benchmark, results = evaluate(cfg)
    if not isinstance(benchmark, TracksFolderBenchmark):
        videos = results[-1].scores.values()
        return {name: 100 * np.array([[video[key]] for video in videos]) for name, key in TAPVID.items()}
    evaluation = prepare(cfg)
    files = [next(evaluation.directory.glob(f"predictions/*/{index:05d}_*")) for index in evaluation.indices]
    scores = [
        score_clicks(benchmark, index, file) for index, file in zip(evaluation.indices, files, strict=True)
    ]
    return {name: 100 * np.array([[click[name] for click in video] for video in scores]) for name in WATCHED}


def score_clicks(benchmark: TracksFolderBenchmark, index: int, prediction: Path) -> list[Scores]:
    """The scores of one video, for each click of its points by itself."""
    video = benchmark.read(index)
    with np.load(prediction) as arrays:
        answer = Tracked(**{name: torch.from_numpy(arrays[name]) for name in ANSWER})
    click = torch.arange(video.visible.shape[1]) % benchmark.clicks
    of_click = (replace(video, visible=video.visible & (click == each)) for each in range(benchmark.clicks))
    return [benchmark.score(labels, answer) for labels in of_click]


def markdown_table(title: str, scores: Mapping[str, Percentages]) -> str:
    """One row for each variant: its mean of each metric, and how that differs from the baseline's."""
    baseline = scores[BASELINE]
    has_clicks = next(iter(baseline.values())).shape[1] > 1
    intervals = ["± clicks", "± videos"] if has_clicks else ["± videos"]
    headings = [title, *(heading for name in baseline for heading in (name, "change", *intervals))]
    lines = [f"| {' | '.join(headings)} |", "|---|" + "---:|" * (len(headings) - 1)]
    for variant, metrics in scores.items():
        cells = [variant]
        for name, values in metrics.items():
            changes = values - baseline[name]
            samples = [changes.mean(0), changes.mean(1)] if has_clicks else [changes.mean(1)]
            compared = [f"{changes.mean():+z.1f}", *map(half_width, samples)]
            cells += [f"{values.mean():.1f}", *([""] * len(compared) if variant == BASELINE else compared)]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def half_width(samples: np.ndarray) -> str:
    """Of the confidence interval of their mean, by Student's t; a single sample has none."""
    if len(samples) < 2:
        return ""
    quantile = stats.t.ppf((1 + CONFIDENCE_LEVEL) / 2, df=len(samples) - 1)
    return f"{quantile * stats.sem(samples):.1f}"


if __name__ == "__main__":
    sys.exit(main())
