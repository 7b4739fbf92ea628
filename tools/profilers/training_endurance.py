"""python tools/profilers/training_endurance.py [--steps 2000] [--every 50] [--out FOLDER] [hydra overrides]

Checks that memory stays flat in a long training. Runs a real one (small clips, a worker, checkpoints,
validations with pictures), which logs the resident memory of its main process and of its workers. Then prints
and plots both, with their growth after the first quarter, in MiB and in MiB per 1,000 steps (a linear fit).
The memory of workers rises once, at the first validation, whose workers stay.

    python tools/profilers/training_endurance.py --read FOLDER    the same for any run, finished or not
"""

import sys
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from retracker.commands.arguments import OneLineParser
from retracker.configuration import run_command
from retracker.options import add_training_device, training_overrides
from retracker.shell import check_positive, say
from retracker.train import run as train
from retracker.training.summary import read_history
from retracker.visualize.curves import Chart, write_curves

SMALL = (
    *("+experiment=tracking", "pretrained=none", "data.batch_size=1", "data.num_workers=1", "finish=false"),
    *(f"data.train.synthetic.{setting}" for setting in ("size=96", "num_frames=6", "num_points=32")),
    *("data.val.size=96", "data.val.num_frames=8", "data.val.num_points=32"),
    *("trainer.val_check_interval=250", "callbacks.checkpoints.every_n_steps=250"),
)
CURVES = {"memory/process_mb": "main process", "memory/workers_mb": "its workers"}


def main(argv: list[str] | None = None) -> int:
    """Train, print, draw; returns the exit code."""
    return run_command(run, argv)


def run(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="training_endurance", description=__doc__)
    parser.add_argument("--steps", type=int, default=2000)
    parser.add_argument("--every", type=int, default=50)
    parser.add_argument("--out", type=Path, default=Path("training_endurance"))
    parser.add_argument("--read", type=Path, metavar="FOLDER")
    add_training_device(parser)
    arguments, overrides = parser.parse_known_args(words)
    overrides += training_overrides(arguments.device)
    for name in ("steps", "every"):
        check_positive(f"--{name}", getattr(arguments, name))
    if arguments.read is None:
        length = (f"total_steps={arguments.steps}", f"trainer.log_every_n_steps={arguments.every}")
        train([*SMALL, *length, *overrides, f"paths.output_dir={arguments.out}"])
    report(arguments.read or arguments.out)


def report(folder: Path) -> None:
    """Print and draw what a run has logged. Raises ValueError if it has logged too little to say anything."""
    history = read_history(folder)
    found = {words: history.get(name, []) for name, words in CURVES.items()}
    if min(len(curve) for curve in found.values()) < 4:
        raise ValueError(f"{folder}: expected a run that has logged its memory at least 4 times")
    say("| step | " + " | ".join(f"{words}, MiB" for words in found) + " |")
    say("|---:|" + "---:|" * len(found))
    for points in zip(*found.values(), strict=True):
        say(f"| {points[0][0]} | " + " | ".join(f"{value:.1f}" for _, value in points) + " |")
    for words, curve in found.items():
        steps, values = np.array(curve[len(curve) // 4 :]).T  # in the first quarter caches and pools fill
        gained, slope = values[-1] - values[0], 1000 * np.polyfit(steps, values, 1)[0]
        say(f"{words}: {gained:+z.1f} MiB since step {steps[0]:.0f}, {slope:+z.1f} MiB for 1,000 steps")
    picture = folder / "memory.png"
    panels = [Chart(title=words, lines={"MiB": curve}) for words, curve in found.items()]
    write_curves(picture, "Resident memory over the steps of a training", panels)
    say(f"{picture}")


if __name__ == "__main__":
    sys.exit(main())
