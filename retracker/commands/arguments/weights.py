"""The parser of ``retracker weights``."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.options import OneLineParser, add_device, choose_action

ACTIONS = {
    "convert": "turn a training's .ckpt into a .safetensors file, or back",
    "calibrate": "fit confidence and visible threshold; each changes only for a clear gain",
    "verifier": "train the verifier on the tracker's mistakes in rendered clips",
    "steerer": "fit the maps by which templates are turned; again after the features have changed",
    "spotter": "train the net that follows small things, on such things painted into videos",
    "lookout": "train the net that notices when a small thing has left its point behind",
    "refiner": "train the refiner on its own long tracks, above all of animals",
    "distil": "train a faster network that tracks as a teacher does",
    "interpolate": "blend fine-tuned weights with those they started from",
    "graft": "put the layers that some weights have learnt for DINOv2 on weights without them",
    "prune": "drop channels of the two finer feature levels",
    "choose": "say whether new weights are clearly better than old ones on held-out rendered clips",
}
ABOUT = "Change trained weights. What learns here is a part of `retracker train +experiment=parts`."
SOURCE = "a .ckpt or .safetensors file, hf://USER/NAME, or a packaged name"
OUT = "the .safetensors file to write"
TEXTURES = "a folder of images or videos (default: scikit-image's photographs)"
DEFAULT = " (default: %(default)s)"


def parse_weights(argv: Sequence[str] | None) -> argparse.Namespace:
    """The arguments of one action."""
    action, words = choose_action("retracker weights", ABOUT, ACTIONS, argv)
    summary = ACTIONS[action]
    parser = OneLineParser(
        prog=f"retracker weights {action}", description=f"{summary[0].upper()}{summary[1:]}."
    )
    parser.set_defaults(action=action)
    add_options = {
        "convert": _add_convert,
        "calibrate": _add_calibrate,
        "verifier": _add_verifier,
        "steerer": _add_steerer,
        "spotter": _add_spotter,
        "lookout": _add_lookout,
        "refiner": _add_refiner,
        "distil": _add_distil,
        "interpolate": _add_interpolate,
        "graft": _add_graft,
        "prune": _add_prune,
        "choose": _add_choose,
    }
    add_options[action](parser)
    if action not in ("convert", "interpolate", "graft"):  # these run no network
        add_device(parser)
    return parser.parse_args(words)


def _add_half(parser: OneLineParser) -> None:
    parser.add_argument("--half", action="store_true", help="write float16: half the size, loaded as float32")


def _add_convert(parser: OneLineParser) -> None:
    parser.add_argument("source", help=SOURCE)
    target = "a .safetensors file (averaged weights and configuration), or a .ckpt file without an optimiser"
    parser.add_argument("target", type=Path, help=target)
    _add_half(parser)
    without_dinov2 = "leave out a frozen, unchanged DINOv2; loading then fetches the released one"
    parser.add_argument("--without-dinov2", action="store_true", help=without_dinov2)


def _add_calibrate(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("checkpoint", help=SOURCE)
    add("--clips", type=int, default=4, help="rendered clips of each of four kinds; at least 2" + DEFAULT)
    add("--write", type=Path, help=f"{OUT} (default: only print)")
    add("--image-size", type=int, help="the working size from here on, in pixels (default: the model's)")
    add("--most-enlarged", type=float, help="how far small videos are enlarged (default: the model's)")
    _add_half(parser)


def _add_verifier(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("start", help=SOURCE)
    add("out", type=Path, help=OUT)
    add("--clips", type=int, default=200, help="rendered clips to train on, about 4 s each" + DEFAULT)
    add("--steps", type=int, default=2000, help="at most; fewer if held-out clips stop gaining" + DEFAULT)
    add("--textures", help=TEXTURES)
    add("--from-scratch", action="store_true", help="discard the verifier that the weights have")
    _add_half(parser)


def _add_steerer(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("start", help=SOURCE)
    add("out", type=Path, help=OUT)
    add("--images", type=int, default=80, help="rendered images to fit on, about 1 s each" + DEFAULT)
    add("--textures", help=TEXTURES)
    _add_half(parser)


def _add_spotter(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("start", help=SOURCE)
    add("out", type=Path, help=OUT)
    add("--films", required=True, help="a folder of videos, best with still cameras and people who move")
    add("--windows", type=int, default=20000, help="to train on, 10 ms and 80 kB each" + DEFAULT)
    add("--steps", type=int, default=3000, help="0.15 s each" + DEFAULT)
    _add_half(parser)


def _add_lookout(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("start", help=SOURCE)
    add("out", type=Path, help=OUT)
    add("--films", required=True, help="a folder of videos, the more varied the better")
    add("--places", type=int, default=240000, help="to paint, 3 ms each" + DEFAULT)
    add("--steps", type=int, default=15000, help="20 ms each" + DEFAULT)
    _add_half(parser)


def _add_refiner(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("start", help=SOURCE)
    add("out", type=Path, help=f"{OUT}; repeat the command to continue a stopped run")
    add("--textures", help=TEXTURES)
    add("--labels", help="a folder of labelled videos, such as train/ of `retracker self-train label`")
    add("--clips", type=int, default=600, help="kept in memory; 500 of tiny need 9.5 GB" + DEFAULT)
    add("--steps", type=int, default=4000, help="of 64 rows of tracks each" + DEFAULT)
    add("--lr", type=float, default=2.5e-3, help="the peak learning rate" + DEFAULT)
    add("--seed", type=int, default=0, help="another one gives other clips" + DEFAULT)
    _add_half(parser)


def _add_distil(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("teacher", help=SOURCE)
    add("out", type=Path, help=f"{OUT}; repeat the command to continue a stopped run")
    add("--student", help="weights to start from (default: the teacher's)")
    add("--films", help="a folder of videos (default: rendered clips alone)")
    add("--channels", type=int, default=40, help="of the new stem" + DEFAULT)
    add("--backbone-steps", type=int, default=10000, help="80 ms each; 0 keeps the backbone" + DEFAULT)
    add("--iterations", type=int, nargs="+", default=[1, 2, 1], help="coarse to fine" + DEFAULT)
    add("--pool", type=int, default=3, help="cells a side that attention treats as one" + DEFAULT)
    add("--steps", type=int, default=2600, help="of the tracker, 2 s each" + DEFAULT)
    add("--lr", type=float, default=1.5e-4, help="the tracker's peak learning rate" + DEFAULT)
    add("--seed", type=int, default=16180339, help="another one gives other clips")
    add("--visible-threshold", type=float, help="to write instead of the student's")
    _add_half(parser)


def _add_interpolate(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("start", help=SOURCE)
    add("tuned", help="likewise; the result has its configuration")
    add("out", type=Path, help=OUT)
    add("--share", type=float, default=0.7, help="of the way to the tuned weights" + DEFAULT)
    add("--pretrained-share", type=float, default=0.3, help="the same for pretrained layers" + DEFAULT)


def _add_graft(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("base", help=f"{SOURCE}; the result has its tensors and settings")
    add("donor", help="likewise, of model=dino; the result has its further layers and its working size")
    add("out", type=Path, help=OUT)
    _add_half(parser)


def _add_prune(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("start", help=SOURCE)
    add("out", type=Path, help=OUT)
    add("--channels", type=int, nargs=2, default=[64, 16], help="of the middle and the fine level" + DEFAULT)
    add("--images", type=int, default=100, help="on which principal components are found" + DEFAULT)
    add("--textures", help=TEXTURES)


def _add_choose(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("new", help=SOURCE)
    add("old", help="likewise; they win unless the new ones raise AJ clearly and do not lower OA")
    add("--clips", type=int, default=8, help="rendered clips of each of four kinds" + DEFAULT)
    add("--write", type=Path, help=f"{OUT} the winner to (default: only print)")
    _add_half(parser)
