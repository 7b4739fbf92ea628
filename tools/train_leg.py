"""Train for some minutes from a file of weights, and put the result in its place.

    python tools/train_leg.py small.safetensors --minutes 140 +experiment=small_cpu_long textures=videos/

The same command runs the next leg, on any machine that has this file and the .json beside it.
"""

import json
import signal
import subprocess
import sys
from argparse import Namespace
from collections.abc import Sequence
from itertools import count
from math import inf
from pathlib import Path

from omegaconf import DictConfig, OmegaConf

from retracker.configuration import compose_config, quoted, run_command
from retracker.host import STOPPED, signals
from retracker.media.files import write_text
from retracker.media.tracked_images import checksum_of
from retracker.options import OneLineParser
from retracker.overrides import stated_keys
from retracker.shell import check_folder, say
from retracker.training.summary import TRACKER, read_record
from retracker.training.weight_files import convert

SCHEDULE = "module.optimisation.schedule"
FORCED_WRITES = "module.supervision.forced_writes_until"
CLOCK = "retracker.training.clock.ByTheClock"
VALIDATION = "retracker.training.leg_validation.LegValidation"
FIRST_WARMUP = 0.1  # share of the first leg, whose layers are random
LATER_WARMUP = 0.04  # only the optimiser's moments are new
OWN_KEYS = ("resume", "finish", "paths.output_dir")
UNFINISHED = "unfinished_leg.json"  # lies in a leg's folder until the leg has ended


def main(argv: Sequence[str]) -> int:
    """Run one leg; returns the exit code of its training."""
    args = parse(argv)
    legs = read_legs(args.weights)
    cfg = compose_config("train", args.overrides, strict=True)
    check_folder("weights", args.weights.parent)
    folder = open_leg(args, len(legs) + 1)
    overrides = [*overrides_of_leg(args, cfg, legs), f"paths.output_dir={quoted(folder)}", "resume=auto"]
    if code := train([*overrides, "finish=false"]):
        return code

    record = read_record(folder)
    if record is None:
        raise OSError(f"{folder}: the record of this leg could not be written")
    legs.append({"steps": record["steps"], "clips": record["total_clips"], "arguments": list(argv)})
    num_steps = sum(leg["steps"] for leg in legs)
    result = folder / "checkpoints" / "last.ckpt"
    if args.last:
        if code := train([f"part_limit={num_steps}", *overrides, f"total_steps={record['steps']}"]):
            return code
        result = folder / TRACKER

    try:
        convert(result, args.weights, half=True, without_dinov2=True)
    except ValueError:  # it has no DINOv2, or one that was trained
        convert(result, args.weights, half=True)
    write_text(args.weights.with_suffix(".json"), json.dumps(legs, indent=1) + "\n")
    (folder / UNFINISHED).unlink()
    say(f"leg {len(legs)} has ended: {args.weights} has been trained for {num_steps:,} steps in all")
    return 0


def parse(argv: Sequence[str]) -> Namespace:
    parser = OneLineParser(prog="train_leg.py", description=__doc__.splitlines()[0])
    parser.add_argument("weights", type=Path, help="a .safetensors file, which the first leg creates")
    parser.add_argument("--minutes", type=float, required=True, help="from the first step to the last")
    parser.add_argument("--last", action="store_true", help="decay the rate, and then fit the other parts")
    parser.add_argument("overrides", nargs="*", help="those of retracker train")
    args = parser.parse_intermixed_args(argv)
    if args.weights.suffix != ".safetensors":
        raise ValueError(f"{args.weights}: expected a name that ends in .safetensors")
    if not 0 < args.minutes < inf:
        raise ValueError(f"--minutes: expected a number above 0, got {args.minutes:g}")
    for key in stated_keys(args.overrides):
        if key in OWN_KEYS:
            raise ValueError(f"{key}: a leg sets this itself, so leave it out")
    return args


def read_legs(weights: Path) -> list[dict]:
    """The legs that made these weights. Raises ValueError if a file is missing, or the record damaged."""
    record = weights.with_suffix(".json")
    if weights.exists() != record.exists():
        raise ValueError(
            f"a further leg needs both {weights} and {record}; to begin anew, name another file, "
            "and give any weights to start from as ckpt="
        )
    if not record.exists():
        return []
    try:
        legs = json.loads(record.read_bytes())
        is_intact = all(sum(leg[count] for leg in legs) > 0 for count in ("steps", "clips"))
    except ValueError, TypeError, KeyError:
        is_intact = False
    if not is_intact:
        raise ValueError(
            f"{record}: does not list the steps of the earlier legs; restore it, or name another file, "
            f"and start from ckpt={quoted(weights)}"
        )
    return legs


def open_leg(args: Namespace, number: int) -> Path:
    """The folder in which a leg from these very weights was interrupted, or else a new one.

    Raises ValueError if ``--last`` has changed, since a leg cannot change its schedule halfway.
    """
    start = checksum_of(args.weights)  # empty before the first leg
    runs = args.weights.with_name(f"{args.weights.stem}_runs")
    for attempt in count(1):
        folder = runs / (f"leg{number}" if attempt == 1 else f"leg{number}_{attempt}")
        note = folder / UNFINISHED
        begun = json.loads(note.read_bytes()) if note.exists() else None
        if not folder.exists() or (begun and begun["start"] == start):
            break

    if begun and any(folder.glob("checkpoints/*.ckpt")):
        if begun["last"] != args.last:
            raise ValueError(
                f"leg {number} was begun {'with' if begun['last'] else 'without'} --last; "
                f"repeat its command to end it, or remove {folder} to begin it anew"
            )
        say(f"leg {number} goes on in {folder}, for what is left of {args.minutes:g} minutes")
    else:
        folder.mkdir(parents=True, exist_ok=True)
        write_text(note, json.dumps({"start": start, "last": args.last}))
        say(f"leg {number} trains for {args.minutes:g} minutes in {folder}")
    return folder


def overrides_of_leg(args: Namespace, cfg: DictConfig, legs: Sequence[dict]) -> list[str]:
    """The user's overrides, and those that make a run continue the earlier legs."""
    num_clips = sum(leg["clips"] for leg in legs)
    overrides = [
        f"{SCHEDULE}.warmup_share={LATER_WARMUP if legs else FIRST_WARMUP}",
        *args.overrides,
        f"+callbacks.clock={{_target_: {CLOCK}, minutes: {args.minutes}, total_steps: {cfg.total_steps}}}",
        f"+callbacks.leg={{_target_: {VALIDATION}, earlier_clips: {num_clips}, is_last: {args.last}}}",
    ]
    if not args.last:
        overrides.append(f"{SCHEDULE}.final=1.0")
    if legs:
        num_steps = sum(leg["steps"] for leg in legs)
        overrides += [
            f"ckpt={quoted(args.weights)}",
            "ckpt_skip=[]",
            f"seed={cfg.seed + len(legs)}",  # new clips
            *continued_schedules(cfg, num_steps),
        ]
    return overrides


def continued_schedules(cfg: DictConfig, num_steps: int) -> list[str]:
    """The settings that name a step of the whole training, for a leg whose step 0 comes after ``num_steps``.

    The average of the weights warms up anew: a leg that is shorter than its span would lose what it learns.
    """
    starts = cfg.module.loss.get("starts", {})
    ramps = cfg.module.loss.get("ramps", {})
    # A start below 0 lets a ramp go on from where it was.
    overrides = [
        f"++module.loss.starts.{term}={starts.get(term, 0) - num_steps}" for term in {**starts, **ramps}
    ]
    if forced_until := OmegaConf.select(cfg, FORCED_WRITES):
        overrides.append(f"{FORCED_WRITES}={max(0, forced_until - num_steps)}")
    return overrides


def train(overrides: Sequence[str]) -> int:
    """Train in a process of its own, since Lightning repeats its command line for each further device."""
    code = run_with_signals([sys.executable, "-m", "retracker.train", *overrides])
    if code == STOPPED:
        say("the leg was stopped; the same command goes on with it")
    return code


def run_with_signals(command: Sequence[str]) -> int:
    """Run a command, pass a queue's signals on to it, and wait for its exit code."""
    process = subprocess.Popen(command)
    handlers = {signal.SIGINT: signal.signal(signal.SIGINT, signal.SIG_IGN)}  # Ctrl-C reaches both
    for number in signals("SIGTERM", "SIGUSR1"):
        handlers[number] = signal.signal(number, lambda received, _: process.send_signal(received))
    try:
        return process.wait()
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


if __name__ == "__main__":
    sys.exit(run_command(main))
