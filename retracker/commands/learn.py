"""``retracker learn``: a detector from a few labelled frames."""

import shlex
from argparse import Namespace
from pathlib import Path

from retracker import learning
from retracker.commands import shell
from retracker.commands.shell import say
from retracker.configuration import MISTAKES, one_line
from retracker.detection.detector import Detector, read_detector
from retracker.devices import best_device
from retracker.host import STOPPED
from retracker.training.callbacks import Preempted


def run(args: Namespace) -> int:
    """Returns the exit code."""
    shell.check_folder("--out", args.out.parent)
    check_replaceable(args.out)
    folder = args.out.with_name(f"{args.out.stem}_learning")
    arguments = learning.arguments_for(args.labels, args.video, args.earlier, folder)
    arguments += ["~callbacks.progress", *device_overrides(args.device)]
    arguments += [] if args.steps is None else [f"total_steps={args.steps}"]

    with (
        shell.interruptible() as stop,
        shell.share_bar("learning") as progress,
        learning.without_lightnings_notes(),
    ):
        try:
            detector, run_folder = learning.learn_detector(
                arguments, learning.Listener(say=say, inform=say, progress=progress, stop=stop)
            )
        except Preempted:
            say("stopped; the same command goes on from here")
            return stop() or STOPPED
        except (ValueError, OSError):
            raise
        except MISTAKES as error:  # of Hydra
            raise ValueError(one_line(error)) from None
    detector.save(args.out)
    print_report(detector, folder / run_folder.name, args.out)
    return 0


def check_replaceable(path: Path) -> None:
    """Only a detector is replaced: a tracker's weights have the same ending."""
    try:
        if path.exists():
            read_detector(path)
    except ValueError:
        raise ValueError(f"--out: {path} exists and is no detector; choose another name") from None


def device_overrides(name: str) -> list[str]:
    device = shell.find_device(best_device(to_train=True) if name == "auto" else name)
    devices = f"[{device.index or 0}]" if device.type == "cuda" else "1"
    return [f"trainer.accelerator={device.type}", f"trainer.devices={devices}"]


def print_report(detector: Detector, folder: Path, file: Path) -> None:
    if detector.report is not None:
        count = len(detector.report.frames)
        total = len(detector.learnt_frames)
        say(f"errors on {count} of the {total} labelled frames, before it learnt from these, too:")
        say(str(detector.report))
        say(f"picture (rings: labels, dots: found): {folder / learning.PICTURE}")
    say(f"curves: tensorboard --logdir {shlex.quote(str(folder))}")
    say(f"wrote {file}; to use it: retracker track VIDEO --queries {shlex.quote(str(file))}")
