"""D2-Net's scene files: true npz with object arrays, an asymmetric overlap matrix, points beside it."""

import shutil
from dataclasses import replace

import numpy as np

from pair_layouts import PairLayout
from pair_layouts.megadepth import DEPTHS, SCENES, as_objects, scene_info

SCALE = 3.0  # between the two views that overlap but are not used


def write(root, truths):
    for truth, scene in zip(truths, SCENES, strict=True):
        info = scene_info(root, truth, scene)
        del info["pair_infos"]
        overlap = np.full((3, 3), -1.0)
        overlap[1, 2], overlap[2, 1] = 0.4, 0.05  # of the second view, the first sees little
        overlap[0, 2] = 0.9  # but has no files
        ratio = np.ones((3, 3))
        ratio[2, 1] = SCALE
        (root / "scene_info").mkdir(parents=True, exist_ok=True)
        points = as_objects([{}, {17: [1.5, 2.5]}, {17: [3.5, 2.5]}])
        info |= {"overlap_matrix": overlap, "scale_ratio_matrix": ratio, "points3D_id_to_2D": points}
        np.savez(root / "scene_info" / f"{scene}.npz", **info)


def move_depths(root):
    """Into the folder in which glue-factory's download has them."""
    (root / "depth_undistorted").mkdir()
    for scene in (root / DEPTHS).iterdir():
        (scene / "dense0/depths").rename(root / "depth_undistorted" / scene.name)
    shutil.rmtree(root / "phoenix")


def write_glue_factory(root, truths):
    write(root, truths)
    move_depths(root)


IMAGE = "Undistorted_SfM/0001/images/0.jpg"
LAYOUT = PairLayout(
    "megadepth_d2net", write, SCENES, IMAGE, "scene_info/0001.npz", {"index": {"scenes": None}}
)
GLUE_FACTORY = replace(LAYOUT, write=write_glue_factory, a_file="depth_undistorted/0001/0.h5")
