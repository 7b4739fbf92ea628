"""Select the pairs of the benchmark yfcc1500: 375 of each scene.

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
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from retracker.benchmarks.yfcc import ListedPair, read_pair_list
from retracker.media.files import replacing

SCENES = ("buckingham_palace", "notre_dame_front_facade", "reichstag", "sacre_coeur")
PAIRS = 375  # of each: 1,500 in all


def write_index(pair_list: Path, out: Path) -> list[Path]:
    """Write a file for each scene, from SuperGlue's list of pairs; returns their paths.

    Raises ValueError, before anything is written, unless the list has enough pairs of the four scenes.
    """
    by_scene: dict[str, list[ListedPair]] = defaultdict(list)
    for pair in read_pair_list(pair_list):
        by_scene[pair.scene].append(pair)
    if set(by_scene) != set(SCENES):
        listed = ", ".join(sorted(by_scene))
        raise ValueError(f"{pair_list}: expected pairs of {', '.join(SCENES)}, got {listed}")
    for scene in SCENES:
        if (count := len(by_scene[scene])) < PAIRS:
            raise ValueError(f"{pair_list}: expected at least {PAIRS} pairs of {scene}, got {count}")

    paths = [out / f"{scene}.npz" for scene in SCENES]
    for scene, path in zip(SCENES, paths, strict=True):
        with replacing(path) as partial:
            partial.write_bytes(pickle.dumps(packed(by_scene[scene][:PAIRS]), protocol=4))
    return paths


def packed(pairs: Sequence[ListedPair]) -> dict[str, object]:
    """The content of a scene's file, as plain lists: pickled arrays depend on the version of numpy."""
    return {
        "dataset_name": "yfcc",
        "image_paths": [path for pair in pairs for path in pair.paths],
        "intrinsics": [camera.tolist() for pair in pairs for camera in pair.intrinsics],
        "poses": [pose.tolist() for pair in pairs for pose in (np.eye(4), pair.pose_0to1)],
        "pair_infos": [((2 * number, 2 * number + 1), -1.0) for number in range(len(pairs))],
        "exif_rot": [turns for pair in pairs for turns in pair.turns],
    }
