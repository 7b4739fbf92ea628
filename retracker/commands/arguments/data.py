"""The parser of ``retracker data``."""

import argparse
import re
from collections.abc import Sequence
from pathlib import Path

from retracker.options import OneLineParser, choose_action, positive

ACTIONS = {
    "list": "show the known datasets",
    "download": "fetch public datasets, unpack them where training and evaluation look, and check them",
    "check": "report missing and broken files and label statistics; draw a contact sheet",
    "sample": "write one clip with its labels drawn",
    "prepare": "write the files that a public dataset lacks: movi, megadepth or yfcc1500",
}
PREPARATIONS = {
    "movi": "convert Kubric's MOVi to frames and tracks",
    "megadepth": "index the overlapping views of MegaDepth",
    "yfcc1500": "select the 1,500 pairs of the benchmark yfcc1500",
}
OVERRIDE = re.compile(r"[a-z_][\w.]*=")
MOVI_BUCKET = "gs://kubric-public/tfds"
ORDINAL_BYTES = 100 * 1024  # MegaDepth's depth files below this are masks that order regions (D2-Net)

ABOUT_MOVI = """Convert MOVi-E, MOVi-F or panning MOVi-E to frames and tracks.

MOVi is published as a TensorFlow dataset without tracks. This reads it once, derives
tracks from object poses, cameras, depth and segments, and writes files that
dataset=movi_e reads without TensorFlow:

    OUT/SPLIT/00000/000.png ...  OUT/SPLIT/00000.npz

An interrupted run resumes with the missing clips. Needs pip install "retracker[movi]"."""
ABOUT_MEGADEPTH = """Index the overlapping views of MegaDepth, in LoFTR's layout.

reads   ROOT/Undistorted_SfM/SCENE/{images, sparse or sparse-txt}
        ROOT/phoenix/S6/zl548/MegaDepth_v1/SCENE/dense0/depths/NAME.h5
writes  OUT/scene_info_0.1_0.7/SCENE_0.1_0.3.npz, ..._0.3_0.5.npz, ..._0.5_0.7.npz
        OUT/trainvaltest_list/train_list.txt"""
ABOUT_YFCC1500 = """Select the pairs of the benchmark yfcc1500, and write OUT/SCENE.npz.

They are the first 375 pairs of each of the four scenes in SuperGlue's list of 4,000.
No list of this name was published, so scores on it are no substitute for those on all pairs."""


def parse_data(argv: Sequence[str] | None) -> argparse.Namespace:
    """The arguments of one action. Options may stand anywhere; a word such as split=val is an override."""
    action, words = choose_action("retracker data", "Get datasets, check or prepare them.", ACTIONS, argv)
    if action == "prepare":
        return _parse_prepare(words)
    parser = OneLineParser(prog=f"retracker data {action}", description=f"{ACTIONS[action]}.".capitalize())
    if action == "download":
        return _parse_download(parser, words)
    if action != "list":
        _add_data_options(parser, action)
    arguments = parser.parse_intermixed_args(words)
    arguments.action = action
    given = getattr(arguments, "words", [])
    arguments.overrides = [word for word in given if OVERRIDE.match(word)]
    roots = [word for word in given if not OVERRIDE.match(word)]
    if len(roots) > 1:
        parser.error(f"expected one root, got {' and '.join(roots)}")
    arguments.root = roots[0] if roots else None
    return arguments


def _add_data_options(parser: OneLineParser, action: str) -> None:
    add = parser.add_argument
    add("dataset", help="a name that 'retracker data list' shows")
    root = "its folder or URL (default: where training looks), and overrides of its yaml"
    add("words", nargs="*", metavar="root key=value", help=root)
    add("--frames", type=int, default=24, help="frames to read of each recording (default: 24)")
    if action == "sample":
        add("--index", type=int, default=0, help="which recording, clip or pair (default: 0)")
        add("--start", type=int, default=0, help="first frame (default: 0)")
        add("--out", type=Path, help="an .mp4, or a .png with some frames side by side")
        return
    how_many = parser.add_mutually_exclusive_group()
    how_many.add_argument("--max", type=int, default=50, help="recordings to read (default: 50)")
    how_many.add_argument("--all", action="store_true", help="read every recording")
    add("--whole", action="store_true", help="read all frames of each, --frames at a time")
    add("--out", type=Path, metavar="PNG", help="contact sheet (default: check_<dataset>.png)")
    add("--json", type=Path, help="also write all numbers into this file")
    add("--seed", type=int, default=0, help="chooses what is read (default: 0)")


def _parse_download(parser: OneLineParser, argv: Sequence[str]) -> argparse.Namespace:
    add = parser.add_argument
    names = "datasets (none: list them), and data_root=FOLDER (default: RETRACKER_DATA, else data)"
    add("words", nargs="*", metavar="NAME", help=names)
    add("--mirror", metavar="BASE", help="an http(s) address or a folder with the archives in BASE/NAME/")
    add("--limit", type=positive, metavar="N", help="only the first N archives of each (default: all)")
    parser.set_defaults(action="download", data_root=None, names=[])
    arguments = parser.parse_intermixed_args(argv)
    for word in arguments.words:
        if word.startswith("data_root="):
            arguments.data_root = word.removeprefix("data_root=")
        else:
            arguments.names.append(word)
    if "://" in (arguments.mirror or "") and not arguments.mirror.startswith(("http://", "https://")):
        parser.error(f"--mirror: expected an http(s) address or a folder, got {arguments.mirror}")
    return arguments


def _parse_prepare(argv: Sequence[str]) -> argparse.Namespace:
    about = "Write the files that a public dataset lacks."
    dataset, words = choose_action("retracker data prepare", about, PREPARATIONS, argv)
    description, add_options = {
        "movi": (ABOUT_MOVI, _add_movi_options),
        "megadepth": (ABOUT_MEGADEPTH, _add_megadepth_options),
        "yfcc1500": (ABOUT_YFCC1500, _add_yfcc1500_options),
    }[dataset]
    parser = OneLineParser(prog=f"retracker data prepare {dataset}", description=description)
    parser.set_defaults(action="prepare", dataset=dataset)
    add_options(parser)
    return parser.parse_args(words)


def _add_movi_options(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("name", help="movi_e/256x256, movi_f/512x512, movi_f/256x256 or panning_movi_e/256x256")
    add("out", type=Path, help="the folder to write to, such as data/movi_e")
    add("--source", default=MOVI_BUCKET, help="folder or bucket that holds it (default: %(default)s)")
    add("--split", default="train", help="train (default), validation or test")
    add("--limit", type=positive, metavar="N", help="convert only the first N clips (default: all)")
    add("--points", type=positive, default=2048, help="maximum in each clip (default: %(default)s)")
    add("--seed", type=int, default=0, help="seeds the choice of points (default: 0)")
    add("--workers", type=int, default=0, help="worker processes (default: 0, work in this one)")


def _add_megadepth_options(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("root", type=Path, help="the folder that holds Undistorted_SfM and phoenix")
    add("--out", type=Path, required=True, help="the folder of the index")
    add("--scenes", nargs="+", help="such as 0001 0002 (default: all)")
    smallest = "skip views with a smaller depth file, which holds no metric depth (default: %(default)s)"
    add("--smallest-depth", type=int, default=ORDINAL_BYTES, metavar="BYTES", help=smallest)


def _add_yfcc1500_options(parser: OneLineParser) -> None:
    parser.add_argument("pairs", type=Path, help="yfcc_test_pairs_with_gt.txt from SuperGlue's assets")
    parser.add_argument("--out", type=Path, required=True, help="the folder of the index")
