"""The parser of ``retracker self-train``."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.options import OneLineParser, add_device, choose_action, positive

# Both sizes are stated: plain "tiny" equals one of them, and one tracker would vote twice.
TEACHERS = "tiny@256,tiny@384,lucas_kanade"
COMPARED_CLIPS = 32
ACTIONS = {
    "label": "label videos; can be interrupted and continued",
    "control": "measure the teachers' labels on rendered clips, whose true tracks are known",
    "compare": "score trackers on the held-out clips",
    "run": "label, fine-tune and compare; words such as a.b=c override the training's configuration",
}
ABOUT = """Learn from unlabelled videos: label them with several trackers, and fine-tune on the labels.

  retracker self-train run VIDEOS... --out DIR --steps 2000

or step by step:

  retracker self-train label VIDEOS... --out LABELS
  retracker data check tracks_folder LABELS/train
  retracker train +experiment=self_training labels=LABELS
  retracker self-train compare LABELS --trackers tiny,runs/best.ckpt"""
DEFAULT = " (default: %(default)s)"


def parse_self_train(argv: Sequence[str] | None) -> argparse.Namespace:
    """The arguments of one action; ``overrides`` are those of the training that ``run`` starts."""
    action, words = choose_action("retracker self-train", ABOUT, ACTIONS, argv)
    description = f"{ACTIONS[action]}.".capitalize()
    parser = OneLineParser(prog=f"retracker self-train {action}", description=description)
    parser.set_defaults(action=action)
    add_options = {"label": _add_label, "control": _add_control, "compare": _add_compare, "run": _add_run}
    add_options[action](parser)
    add_device(parser)
    parser.add_argument("--threads", type=positive, default=1, help="CPU threads" + DEFAULT)
    if action != "run":
        return parser.parse_args(words)
    arguments, overrides = parser.parse_known_args(words)
    if unknown := [word for word in overrides if word.startswith("-")]:
        parser.error(f"unrecognized arguments: {' '.join(unknown)}")
    arguments.overrides = overrides
    return arguments


def _add_label(parser: OneLineParser, out: str = "the folder of labels") -> None:
    add = parser.add_argument
    add("videos", nargs="+", help="videos, folders of frames, or folders of those, at any depth")
    add("--out", type=Path, required=True, help=out)
    add("--frames", type=int, default=24, help="frames of a clip, at the video's full rate" + DEFAULT)
    add("--stride", type=int, help="frames between the starts of clips (default: no overlap)")
    clips = "clips of each video for training, and as many held out, spread evenly (default: all)"
    add("--clips", type=int, metavar="N", help=clips)
    add("--points", type=int, default=256, help="points tracked in each clip" + DEFAULT)
    add("--size", type=int, default=384, metavar="N", help="store clips at about N x N pixels" + DEFAULT)
    add("--max-size", type=int, default=1280, metavar="PX", help="longer side that teachers see" + DEFAULT)
    add("--held-out", type=float, default=0.1, help="share at each video's end to validate on" + DEFAULT)
    add("--part", default="1/1", help="this process's share of the videos, such as 3/16" + DEFAULT)
    add("--seed", type=int, default=0, help="seeds the choice of points" + DEFAULT)
    _add_teachers(parser)


def _add_control(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("--groups", default="medium,hard", help="difficulties of the rendered clips" + DEFAULT)
    add("--clips", type=positive, default=4, help="clips of each difficulty" + DEFAULT)
    add("--points", type=positive, default=128, help="points in each clip" + DEFAULT)
    add("--frames", type=positive, default=24, help="frames of each clip" + DEFAULT)
    _add_teachers(parser)


def _add_compare(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("labels", type=Path, help="the folder that label wrote")
    add("--trackers", default="lucas_kanade,tiny", help="named as the --teachers of label" + DEFAULT)
    add("--clips", type=positive, default=COMPARED_CLIPS, help="held-out clips, spread evenly" + DEFAULT)
    add("--json", type=Path, metavar="FILE", help="also write the scores to this file")
    _add_grid(parser)


def _add_run(parser: OneLineParser) -> None:
    _add_label(parser, out="the folder of labels, training and results")
    parser.add_argument("--steps", type=positive, default=1000, help="training steps" + DEFAULT)
    parser.add_argument("--ckpt", default="tiny", help="the weights to start from" + DEFAULT)
    _add_grid(parser)


def _add_grid(parser: OneLineParser) -> None:
    grid = "compare on N x N points, tracked forward and back"
    parser.add_argument("--grid", type=positive, default=16, metavar="N", help=grid + DEFAULT)


def _add_teachers(parser: OneLineParser) -> None:
    """Who labels, and when a teacher's track becomes a label."""
    add = parser.add_argument
    teachers = "packaged weights, checkpoints or baselines; NAME@PX sets the working size"
    add("--teachers", default=TEACHERS, help=teachers + DEFAULT)
    add("--cycle", type=float, default=2.0, help="maximum cycle error, in pixels at 256 x 256" + DEFAULT)
    agree = "maximum distance from the teachers' median, in pixels at 256 x 256"
    add("--agree", type=float, default=1.0, help=agree + DEFAULT)
    add("--confidence", type=float, default=0.5, help="minimum confidence of a teacher" + DEFAULT)
    add("--quorum", type=int, help="teachers that must confirm a position (default: more than half)")
    add("--least-frames", type=int, default=6, help="frames in which a point must be confirmed" + DEFAULT)
