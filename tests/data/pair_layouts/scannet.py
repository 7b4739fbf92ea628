"""LoFTR's ScanNet: names and scores, pose files camera -> world, intrinsics counted from pixel centres."""

import numpy as np

from pair_layouts import FRAMES, PairLayout, rgb, write_jpg, write_millimetres

SCANS = ("scene0000_00", "scene0012_01")


def write(root, truths):
    index = root / "index" / "scene_data" / "train"
    index.mkdir(parents=True)
    cameras = {}
    for truth, scan in zip(truths, SCANS, strict=True):
        for t in FRAMES:
            write_jpg(root / "train" / scan / "color" / f"{t}.jpg", rgb(truth, t).repeat(2, 0).repeat(2, 1))
            write_millimetres(root / "train" / scan / "depth" / f"{t}.png", truth.depth[t].numpy())
            back = np.linalg.inv(truth.poses[t].numpy())
            (root / "train" / scan / "pose").mkdir(exist_ok=True)
            np.savetxt(root / "train" / scan / "pose" / f"{t}.txt", back, fmt="%.6f")
        scene, number = int(scan[5:9]), int(scan[10:])
        names = [[scene, number, *FRAMES], [scene, number, *FRAMES[::-1]]]
        score = np.float16([0.6, 0.4])  # only the first is above 0.4
        np.savez(index / f"{scan}.npz", name=np.uint16(names), score=score)
        camera = truth.intrinsics[FRAMES[0]].numpy() - [[0, 0, 0.5], [0, 0, 0.5], [0, 0, 0]]
        cameras[scan] = camera.reshape(9)
    np.savez(root / "index" / "intrinsics.npz", **cameras)


POSE, INDEX = "train/scene0000_00/pose/0.txt", "index/scene_data/train/scene0000_00.npz"
LAYOUT = PairLayout("scannet", write, ("scene0000", "scene0012"), POSE, INDEX, millimetres=True)
