"""python tools/make_yfcc1500.py yfcc_test_pairs_with_gt.txt --out data/yfcc1500: 375 pairs of each scene.

There is no public list of this name. Ours is the first 375 pairs of each of the four scenes of SuperGlue's
list of 4,000 (which is OANet's), in its order; so its numbers are no substitute for those of all 4,000.

    -> <out>/<scene>.npz, a pickled dict of plain lists, in spite of the suffix (so are LoFTR's):
       dataset_name  "yfcc"
       image_paths   [2 * 375]  as in the list: <scene>/test/images/<name>.jpg
       intrinsics    [2 * 375]  3 x 3, of the stored image, by pixel indices
       poses         [2 * 375]  4 x 4; view 2 p is the world of pair p, view 2 p + 1 has the motion from it
       pair_infos    [375]      ((2 p, 2 p + 1), -1.0): how much the views overlap is unknown
       exif_rot      [2 * 375]  how often numpy.rot90 is to turn the stored image, 0 to 3
"""

import pickle
import sys
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from retracker.benchmarks.yfcc import ListedPair, read_pair_list
from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import exit_code, say
from retracker.media.files import replacing

SCENES = ("buckingham_palace", "notre_dame_front_facade", "reichstag", "sacre_coeur")
PAIRS = 375  # of each: 1,500 in all


def main(argv: list[str] | None = None) -> int:
    """Write the index of every scene; returns the exit code."""
    parser = OneLineParser(prog="make_yfcc1500", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("pairs", type=Path, help="yfcc_test_pairs_with_gt.txt of SuperGlue's assets")
    parser.add_argument("--out", type=Path, required=True, help="the folder of the index")
    arguments = parser.parse_args(argv)
    return exit_code("make_yfcc1500", lambda: run(**vars(arguments)))


def run(pairs: Path, out: Path) -> None:
    """Raises ValueError, before anything is written, unless the list has enough pairs of the four scenes."""
    of_scene: dict[str, list[ListedPair]] = defaultdict(list)
    for pair in read_pair_list(pairs):
        of_scene[pair.scene].append(pair)
    if set(of_scene) != set(SCENES):
        raise ValueError(f"{pairs}: expected pairs of {', '.join(SCENES)}, got {', '.join(sorted(of_scene))}")
    for scene in SCENES:
        if (count := len(of_scene[scene])) < PAIRS:
            raise ValueError(f"{pairs}: expected at least {PAIRS} pairs of {scene}, got {count}")
    for scene in SCENES:
        with replacing(out / f"{scene}.npz") as partial:
            partial.write_bytes(pickle.dumps(packed(of_scene[scene][:PAIRS]), protocol=4))
        say(f"{out / scene}.npz: {PAIRS} pairs")


def packed(pairs: Sequence[ListedPair]) -> dict[str, object]:
    """Plain lists: pickled arrays depend on the version of numpy."""
    return {
        "dataset_name": "yfcc",
        "image_paths": [path for pair in pairs for path in pair.paths],
        "intrinsics": [camera.tolist() for pair in pairs for camera in pair.intrinsics],
        "poses": [pose.tolist() for pair in pairs for pose in (np.eye(4), pair.pose_0to1)],
        "pair_infos": [((2 * number, 2 * number + 1), -1.0) for number in range(len(pairs))],
        "exif_rot": [turns for pair in pairs for turns in pair.turns],
    }


if __name__ == "__main__":
    sys.exit(main())
