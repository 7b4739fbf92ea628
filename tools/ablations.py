"""python tools/ablations.py [--data-root FOLDER] [--ckpt tiny]: what each stage of the tracker contributes.

Evaluates the weights with all stages on, and once more with each stage switched off, on ten videos of TAP-Vid
DAVIS and on the hard clips of synthetic_val. Prints the table of docs/ablations.md. Each cell comes from one
run of retracker.eval, so the same command continues where it was interrupted.
"""

import argparse
import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from pathlib import Path

import numpy as np
from scipy import stats

from retracker.benchmarks.protocol import Scores
from retracker.commands.arguments import OneLineParser
from retracker.commands.arguments.parser import add_device
from retracker.commands.shell import exit_code
from retracker.configuration import compose_config
from retracker.eval import evaluate
from retracker.media.files import write_text

BASELINE = "all stages on"
# The overrides of retracker.eval for each row. A stage that depends on a disabled one is off, too.
VARIANTS = {
    BASELINE: [],
    "no verifier": ["tracking.verifier.enabled=false"],
    "no motion layers (and no verifier)": ["tracking.motion.enabled=false"],
    "no patches (the network alone)": ["tracking.patches.enabled=false", "tracking.turning.enabled=false"],
    "upright patches": ["tracking.patches.follow=false"],
    "no re-detection": ["tracking.redetection.enabled=false"],
    "no turning": ["tracking.turning.enabled=false"],
    "no spots": ["tracking.spots.enabled=false"],
    "working size 256": ["image_size=256"],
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
METRICS = {"AJ": "average_jaccard", "delta_avg": "average_pts_within_thresh", "OA": "occlusion_accuracy"}
CONFIDENCE_LEVEL = 0.95

VideoScores = Mapping[str, Scores]  # by the name of the video


def main(argv: Sequence[str] | None = None) -> int:
    """Evaluate every variant and print the table; returns the exit code."""
    parser = OneLineParser(prog="ablations", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--data-root", help="the folder that holds TAP-Vid DAVIS (default: skip DAVIS)")
    parser.add_argument("--ckpt", default="tiny", help="packaged weights, or a .ckpt or .safetensors file")
    parser.add_argument("--out", type=Path, default=Path("outputs/ablations"), help="folder for the results")
    parser.add_argument("--also", nargs="+", default=[], metavar="OVERRIDE", help="for all runs, as limit=2")
    add_device(parser)
    arguments = parser.parse_args(argv)
    return exit_code("ablations", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    benchmarks = {"rendered": RENDERED}
    if arguments.data_root is not None:
        benchmarks = {"DAVIS": [*DAVIS, f"data_root='{arguments.data_root}'"], **benchmarks}
    common = [f"ckpt='{arguments.ckpt}'", f"outputs='{arguments.out}'", "baselines=[]", "worst=0"]
    common.append(f"device={arguments.device}")

    scores: dict[str, dict[str, VideoScores]] = {variant: {} for variant in VARIANTS}
    for title, benchmark in benchmarks.items():
        for variant, overrides in VARIANTS.items():
            sys.stderr.write(f"ablations: {title}, {variant}\n")
            scores[variant][title] = score_videos([*benchmark, *common, *arguments.also, *overrides])

    table = markdown_table(scores)
    sys.stdout.write(table)
    write_text(arguments.out / "table.md", table)


def score_videos(overrides: Sequence[str]) -> VideoScores:
    """Run one evaluation, or read it if it is finished. Its own table goes to standard error."""
    with redirect_stdout(sys.stderr):
        _, results = evaluate(compose_config("eval", overrides))
    return results[-1].scores


def markdown_table(scores: Mapping[str, Mapping[str, VideoScores]]) -> str:
    """One row for each variant: its metrics on each benchmark, and how its AJ differs from the baseline's."""
    headings = ["variant"]
    for title in scores[BASELINE]:
        headings += [f"{title}: AJ", "change", "delta_avg", "OA"]
    lines = [f"| {' | '.join(headings)} |", "|---|" + "---:|" * (len(headings) - 1)]
    for variant, benchmarks in scores.items():
        cells = [variant]
        for title, videos in benchmarks.items():
            jaccard, *others = (f"{percentages(videos, metric).mean():.1f}" for metric in METRICS.values())
            change = "" if variant == BASELINE else paired_change(videos, scores[BASELINE][title])
            cells += [jaccard, change, *others]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def paired_change(videos: VideoScores, baseline: VideoScores) -> str:
    """The mean change in AJ, with the half-width of its confidence interval (Student's t over the videos)."""
    changes = percentages(videos, METRICS["AJ"]) - percentages(baseline, METRICS["AJ"])
    if len(changes) < 2:
        return f"{changes.mean():+.1f}"
    quantile = stats.t.ppf((1 + CONFIDENCE_LEVEL) / 2, df=len(changes) - 1)
    return f"{changes.mean():+.1f} ± {quantile * stats.sem(changes):.1f}"


def percentages(videos: VideoScores, metric: str) -> np.ndarray:
    """One metric of each video, in the order of their names."""
    return 100 * np.array([videos[name][metric] for name in sorted(videos)])


if __name__ == "__main__":
    sys.exit(main())
