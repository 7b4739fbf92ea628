"""Copy those model-labelled clips on which a student errs, and from which it can therefore learn.

    python tools/hard_clips.py labels/train --student weights/small.safetensors@256 --out labels/hard

The teachers saw every frame. The student sees fewer, as it does when it trains on these clips.
"""

import shutil
import sys
from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path
from typing import cast

from retracker.benchmarks.protocol import Tracker
from retracker.configuration import run_command
from retracker.data.datasets.frames import Clip
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.data.recordings import NoUsablePoints
from retracker.labelling.held_out import distances_from_labels
from retracker.labelling.teachers import teacher_names, teachers_of
from retracker.options import OneLineParser, add_device, positive
from retracker.shell import check_folder, say

WRONG_PX = 2.0  # at 256 x 256: twice the distance within which teachers agree by default
DEFAULT = " (default: %(default)s)"


def main(argv: Sequence[str]) -> int:
    args = parse(argv)
    clips = TracksFolder(str(args.labels))
    (student,) = teachers_of(args.student, args.device)
    check_folder("--out", args.out)

    num_kept = 0
    for index, clip in enumerate(clips.clips):
        wrong = percent_wrong(cast(Tracker, student.method), clips, index, args.stride)
        is_kept = wrong >= args.min_wrong
        if is_kept:
            copy_clip(clip, args.labels, args.out)
        num_kept += is_kept
        say(f"{index + 1}/{len(clips)}  {wrong:5.1f} % wrong  {'kept' if is_kept else 'easy'}  {clip.folder}")

    if not num_kept:
        raise ValueError(f"no clip has {args.min_wrong:g} % of wrong positions; lower --min-wrong")
    say(f"kept {num_kept} of {len(clips)} clips; to see them: retracker data check tracks_folder {args.out}")
    return 0


def parse(argv: Sequence[str]) -> Namespace:
    parser = OneLineParser(prog="hard_clips.py", description=__doc__.splitlines()[0])
    add = parser.add_argument
    add("labels", type=Path, help="the folder train that `retracker self-train label` wrote")
    add("--student", required=True, help="the weights that are to learn; NAME@PX sets the working size")
    add("--out", type=Path, required=True, help="a new folder for the clips that are kept")
    add("--stride", type=positive, default=3, help="the student sees one frame in so many" + DEFAULT)
    add("--min-wrong", type=float, default=3.0, help="percent of a clip's positions, to keep it" + DEFAULT)
    add_device(parser)
    args = parser.parse_args(argv)
    if len(teacher_names(args.student)) > 1:
        raise ValueError(f"--student: expected one tracker, got {args.student}")
    if args.out.is_dir() and any(args.out.iterdir()):
        raise ValueError(f"--out: {args.out} is not empty; remove it, or name a new folder")
    return args


def percent_wrong(student: Tracker, clips: TracksFolder, index: int, stride: int) -> float:
    """How many of a clip's labelled positions the student misses; 0 if none follows a query."""
    try:
        sample = clips.read(index, range(0, clips.num_frames(index), stride))
    except NoUsablePoints:
        return 0.0
    distances = distances_from_labels(student, sample)
    return 100 * int((distances > WRONG_PX).sum()) / max(1, len(distances))


def copy_clip(clip: Clip, root: Path, out: Path) -> None:
    (out / clip.labels).parent.mkdir(parents=True, exist_ok=True)
    for name in (clip.images, clip.labels):  # the labels come last: readers ignore a clip without them
        copy = shutil.copytree if (root / name).is_dir() else shutil.copyfile
        copy(root / name, out / name)


if __name__ == "__main__":
    sys.exit(run_command(main))
