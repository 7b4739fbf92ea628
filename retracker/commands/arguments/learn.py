"""The parsers of ``retracker learn`` and ``retracker propose``."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.options import OneLineParser, positive

LEARN = """Learn to find the named points of a few labelled frames in any video like theirs.

  retracker learn my_project --out mouse.safetensors
  retracker learn clicks.csv --video day1.mp4 --out mouse.safetensors
  retracker learn my_project more --from mouse.safetensors --out mouse2.safetensors
  retracker track videos/ --queries mouse.safetensors

It first shows what it has understood of the labels; a later file changes the labels that it states.
It then takes minutes, and says how far it is from labelled frames that it held out. Curves and images
go to the folder mouse_learning. The same command goes on after an interruption.
It is short for: retracker train +experiment=detector labels=my_project"""
PROPOSE = """Choose the frames of new videos that are most worth labelling for a detector.

Writes them as images into OUT/labeled-data/<video>, with the detector's guesses in
CollectedData_retracker.csv, as DeepLabCut keeps labels. Correct the guesses, and then:

  retracker learn my_project OUT --from mouse.safetensors --out mouse2.safetensors"""
DEVICE = "auto (default: a GPU if there is one), cpu, cuda, cuda:1 or mps"


def parse_learn(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = OneLineParser(
        prog="retracker learn", usage="%(prog)s LABELS ... --out FILE [options]", description=LEARN
    )
    add = parser.add_argument
    kinds = "projects of DeepLabCut, SLEAP or the browser app, COCO's keypoints, tables, or corrected results"
    add("labels", type=Path, nargs="+", help=kinds)
    add("--out", type=Path, required=True, metavar="FILE", help="the detector, a .safetensors file")
    videos = "of labels that name none, or a folder below which moved videos lie"
    add("--video", type=Path, action="append", help=videos)
    add("--from", dest="earlier", type=Path, metavar="FILE", help="a detector to go on from")
    landmarks = "points that belong to no animal, as a,b, or none (default: those that stay while it moves)"
    add("--landmarks", metavar="NAMES", help=landmarks)
    skipped = "what the parts are that you have left empty in a labelled frame (default: hidden)"
    add("--skipped", choices=("hidden", "unknown"), help=skipped)
    add("--dry-run", action="store_true", help="stop after showing what was understood of the labels")
    add("--steps", type=int, metavar="N", help="of the training (default: more for more labelled frames)")
    add("--device", default="auto", help=DEVICE)
    arguments = parser.parse_args(argv)
    *earlier, arguments.video = arguments.video or [None]
    if any(video != arguments.video for video in earlier):
        parser.error("--video: expected one; for several videos, give the folder that holds them")
    if arguments.out.suffix != ".safetensors":
        parser.error(f"--out: expected a name that ends in .safetensors, got {arguments.out}")
    if arguments.steps is not None and arguments.steps < 2:
        parser.error(f"--steps: expected 2 or more, got {arguments.steps}")
    return arguments


def parse_propose(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = OneLineParser(prog="retracker propose", description=PROPOSE)
    add = parser.add_argument
    add("video", nargs="+", help="videos, or folders of them")
    add("--detector", type=Path, required=True, metavar="FILE", help="as retracker learn writes it")
    add("--out", type=Path, required=True, help="folder for the frames and their labels")
    add("--animals", type=positive, metavar="N", help="at most so many at once (default: as labelled)")
    add("--count", type=int, default=5, metavar="N", help="frames of all videos together (default: 5)")
    add("--device", default="auto", help=DEVICE)
    arguments = parser.parse_args(argv)
    if arguments.count < 1:
        parser.error(f"--count: expected 1 or more, got {arguments.count}")
    return arguments
