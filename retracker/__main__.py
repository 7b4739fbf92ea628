"""The entry point ``retracker COMMAND ...``, the same as ``python -m retracker COMMAND ...``."""

import atexit
import gc
import glob
import importlib
import os
import sys
from argparse import Namespace
from collections.abc import Sequence
from types import ModuleType
from typing import Any

from retracker import __version__
from retracker.commands.arguments import PARSE, did_you_mean
from retracker.configuration import EVERY, compose_config, run_command
from retracker.host import MISTAKE, tolerate_any_text

COMMANDS = {
    "train": "train a network, e.g. train +experiment=tracking",
    "eval": "evaluate a checkpoint, e.g. eval benchmark=synthetic_val ckpt=tiny",
    "track": "track points through a video",
    "learn": "learn named points from a few labelled frames, to find them in any video",
    "propose": "the frames of new videos that are most worth labelling for a detector",
    "example": "make a small labelled study of rendered mice, to try learning and the review",
    "visualize": "draw tracks onto their video, also side by side",
    "measure": "velocities and angles of saved tracks, or one table for a whole study",
    "match": "find the points of one image in another",
    "boost": "boost the descriptors of images",
    "demo": "the browser app: label, track, review and measure",
    "data": "download a dataset, check it, look at one clip of it, or prepare it",
    "compare": "compare two evaluations: is the difference more than noise?",
    "self-train": "label your own videos with several trackers, and fine-tune on them",
    "export": "export the network for ONNX and torch.export",
    "weights": "after training: convert, calibrate, train the verifier, distil",
}
FILE_LISTS = ("images", "stitch", "tracks", "videos")  # arguments; track reads patterns itself


def main(argv: Sequence[str] | None = None) -> int:
    """Hand over to the command that the first argument names; returns the exit code."""
    tolerate_any_text()
    command, *rest = (sys.argv[1:] if argv is None else argv) or ["help"]
    if command == "help" and rest:  # help track: as track --help
        command, *rest = [*rest, "--help"]
    if command in ("help", "-h", "--help"):
        lines = "".join(f"  {name:<12}{text}\n" for name, text in COMMANDS.items())
        sys.stdout.write(f"usage: retracker COMMAND ...\n\n{lines}\nretracker COMMAND --help says more.\n")
        return 0
    if command == "--version":
        sys.stdout.write(f"retracker {__version__}\n")
        return 0
    if command not in COMMANDS:
        known = f"expected one of the commands {', '.join(COMMANDS)}, got {command!r}"
        sys.stderr.write(f"retracker: {known}{did_you_mean(command, COMMANDS)}\n")
        return MISTAKE

    # Arguments are checked before a command's module is imported: loading torch takes seconds.
    if command in PARSE:
        arguments = with_wildcards_expanded(PARSE[command](rest))
        module = import_command(f"retracker.commands.{command.replace('-', '_')}")
        shell = importlib.import_module("retracker.shell")
        importlib.import_module("retracker.cpu.threads").keep_to_quota()
        program = f"retracker {command} {getattr(arguments, 'action', '')}".rstrip()
        return shell.exit_code(program, lambda: module.run(arguments))

    def run(overrides: Sequence[str]) -> int:
        # Under torchrun or SLURM the command itself reports the mistake, so that it is not restarted.
        if os.environ.keys().isdisjoint(("RANK", "SLURM_PROCID")):
            compose_config(command, [word for word in overrides if word != EVERY], strict=True)
        return import_command(f"retracker.{command}").main(overrides)

    return run_command(run, rest)


def import_command(name: str) -> ModuleType:
    """Import a command without the garbage collector, which would scan torch's objects again and again."""
    if "torch" in sys.modules or not gc.isenabled():  # another program calls us, and the collector is its own
        return importlib.import_module(name)
    gc.disable()
    try:
        return importlib.import_module(name)
    finally:
        gc.freeze()
        gc.enable()
        atexit.register(gc.unfreeze)  # else Triton and ONNX report leaks


def with_wildcards_expanded(arguments: Namespace) -> Namespace:
    """Windows' shells hand over ``*.jpg`` as it stands. A pattern that matches nothing stays."""

    def expand(path: Any) -> list[Any]:
        pattern = str(path).replace("[", "[[]")  # brackets are no wildcards there
        names = [] if os.path.exists(path) else sorted(glob.glob(pattern))
        return list(map(type(path), names)) or [path]

    expanded = {
        name: [found for path in paths for found in expand(path)]
        for name, paths in vars(arguments).items()
        if name in FILE_LISTS and isinstance(paths, list)
    }
    return Namespace(**vars(arguments) | expanded)


if __name__ == "__main__":
    sys.exit(main())
