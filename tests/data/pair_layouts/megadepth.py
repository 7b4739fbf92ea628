"""The indices of LoFTR, DKM and MatchAnything's ScanNet++: float64 cameras, unused views None."""

import numpy as np
from layouts.tapvid import write_pickle

from pair_layouts import FRAMES, PairLayout, rgb, write_h5, write_jpg, write_millimetres

SCENES = ("0001", "0042")
DEPTHS = "phoenix/S6/zl548/MegaDepth_v1"
INDEX, LIST = "index/scene_info_0.1_0.7/0001_0.1_0.3.npz", "index/trainvaltest_list/train_list.txt"
SCANNETPP = "scannet_plus/matching_indices_0.1_0.7_0.0"


def write(root, truths):
    """LoFTR's: bare pickles called .npz."""
    for truth, scene in zip(truths, SCENES, strict=True):
        write_pickle(root / INDEX.replace("0001", scene), scene_info(root / "train", truth, scene))
    (root / LIST).parent.mkdir()
    (root / LIST).write_text("".join(f"{scene}_0.1_0.3\n" for scene in (*SCENES, "0133")))  # excluded by name


def write_npz_and_npy(root, truths):
    """With ``dataset_name``: one true npz with 2-tuples, and one .npy of DKM with pairs and overlaps."""
    infos = [scene_info(root / "train/mega", *scene) for scene in zip(truths, SCENES, strict=True)]
    pairs, overlaps, _ = zip(*infos[1].pop("pair_infos"), strict=True)
    infos[0]["pair_infos"] = as_objects(list(zip(map(tuple, pairs), overlaps, strict=True)))
    infos[1] |= {"pairs": np.array(pairs), "overlaps": np.array(overlaps)}
    np.savez(root / "train/0001.npz", **infos[0], dataset_name="mega")
    np.save(root / "train/0042.npy", infos[1] | {"dataset_name": "mega"})


def write_scannetpp(root, truths):
    """Depth in millimetres, and images twice as large."""
    for truth, scene in zip(truths, SCENES, strict=True):
        images, depths = ([f"{scene}/{t}.{suffix}" for t in FRAMES] for suffix in ("jpg", "png"))
        for t, image, depth in zip(FRAMES, images, depths, strict=True):
            write_jpg(root / "scannet_plus" / image, rgb(truth, t).repeat(2, 0).repeat(2, 1))
            write_millimetres(root / "scannet_plus" / depth, truth.depth[t].numpy())
        info = {"dataset_name": "scannet_plus", "image_paths": images, "depth_paths": depths}
        info["intrinsics"] = as_objects([np.diag([2, 2, 1]) @ truth.intrinsics[t].numpy() for t in FRAMES])
        info |= {"poses": truth.poses[list(FRAMES)].numpy(), "pair_infos": [((0, 1), 0.4), ((1, 0), 0.8)]}
        write_pickle(root / SCANNETPP / f"scene_info/{scene}.npz", info)
    (root / SCANNETPP / "train_list.txt").write_text("\n".join(SCENES))


def scene_info(root, truth, scene):
    """Views 1 and 2 are the frames of the pair; view 0 has no files."""
    images, depths, cameras, poses = [None], [None], [None], [None]
    for t in FRAMES:
        images.append(f"Undistorted_SfM/{scene}/images/{t}.jpg")
        depths.append(f"{DEPTHS}/{scene}/dense0/depths/{t}.h5")
        write_jpg(root / images[-1], rgb(truth, t))
        write_h5(root / depths[-1], truth.depth[t].numpy())
        cameras.append(truth.intrinsics[t].numpy())
        poses.append(truth.poses[t].numpy())
    middle = np.array([1.0, 2.0, 3.0, 4.0])
    return {
        "image_paths": as_objects(images),
        "depth_paths": as_objects(depths),
        "intrinsics": as_objects(cameras),
        "poses": as_objects(poses),
        "pair_infos": [
            (np.array([1, 2]), 0.25, middle),
            (np.array([0, 1]), 0.25, middle),  # without files
            (np.array([2, 1]), 0.05, middle),  # hardly overlaps
        ],
    }


def as_objects(values):
    array = np.empty(len(values), object)
    array[:] = values
    return array


DEPTH, IN_FOLDER = f"{DEPTHS}/0001/dense0/depths/0.h5", {"index": {"folder": "train", "scenes": None}}
LAYOUT = PairLayout("megadepth", write, SCENES, f"train/{DEPTH}", INDEX)
NPZ = PairLayout("megadepth", write_npz_and_npy, SCENES, f"train/mega/{DEPTH}", "train/0001.npz", IN_FOLDER)
PLUS = PairLayout(
    "scannetpp",
    write_scannetpp,
    SCENES,
    "scannet_plus/0001/5.png",
    f"{SCANNETPP}/scene_info/0001.npz",
    millimetres=True,
)
