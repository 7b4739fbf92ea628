"""``retracker learn``: a detector from a few labelled frames."""

import shlex
from argparse import Namespace
from pathlib import Path

from retracker import learning, shell
from retracker.configuration import MISTAKES, one_line
from retracker.detection.detector import Detector, read_detector
from retracker.detection.overview import Overview
from retracker.detection.run import PICTURE, Listener
from retracker.host import STOPPED
from retracker.progress import share_bar, with_progress
from retracker.shell import say
from retracker.study.batch.tables import parse_names


def run(args: Namespace) -> int:
    """Returns the exit code."""
    shell.check_folder("--out", args.out.parent)
    check_replaceable(args.out)
    folder = args.out.with_name(f"{args.out.stem}_learning")
    device = args.device if args.device == "auto" else shell.find_device(args.device)
    overrides = learning.device_overrides(device)
    overrides += [] if args.steps is None else [f"total_steps={args.steps}"]
    overrides += [] if args.skipped is None else [f"skipped={args.skipped}"]
    if args.landmarks is not None:
        names = () if args.landmarks == "none" else parse_names(args.landmarks)
        overrides.append(learning.landmarks_override(names))

    with shell.interruptible() as stop, share_bar("learning") as progress:
        listener = Listener(
            say=say,
            show=print_overview,
            inform=say,
            progress=progress,
            stop=stop,
            reading=with_progress,
        )
        request = folder, args.labels, args.video, args.earlier, listener, overrides
        try:
            if args.dry_run:
                learning.planned(*request)
                say("nothing was learnt; if this is right, run the command again without --dry-run")
                return 0
            detector, run_folder = learning.learn_in(*request)
        except InterruptedError:
            say("stopped; the same command goes on from here")
            return stop() or STOPPED
        except ValueError, OSError:
            raise
        except MISTAKES as error:  # of Hydra
            raise ValueError(one_line(error)) from None
    detector.save(args.out)
    print_report(detector, folder / run_folder.name, args.out, has_earlier=args.earlier is not None)
    return 0


def check_replaceable(path: Path) -> None:
    """Only a detector is replaced: a tracker's weights have the same ending."""
    try:
        if path.exists():
            read_detector(path)
    except ValueError:
        raise ValueError(f"--out: {path} exists and is no detector; choose another name") from None


def print_overview(overview: Overview) -> None:
    say("It learns from:")
    for line in overview.lines:
        say(f"  {line}")
    say(f"sheet of labelled frames, each beside the crop that the network sees: {overview.sheet}")


def print_report(detector: Detector, folder: Path, file: Path, *, has_earlier: bool = False) -> None:
    if detector.report is not None:
        count = len(detector.report.frames)
        total = len(detector.learnt_frames)
        say(f"tested on {count} of the {total} labelled frames, before it learnt from these, too:")
        say(str(detector.report))
        if detector.landmarks is not None and detector.landmarks.report is not None:
            say(f"and of the landmarks:\n{detector.landmarks.report}")
        say(detector.report.caveat)
        if has_earlier:
            say("Proposed points that you did not move make these errors look smaller than they are.")
        say(f"image (rings: labels, dots: found): {folder / PICTURE}")
    say(f"curves: tensorboard --logdir {shlex.quote(str(folder))}")
    say(f"wrote {file}; to use it: retracker track VIDEO --queries {shlex.quote(str(file))}")
