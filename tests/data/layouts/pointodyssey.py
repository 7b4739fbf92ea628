import numpy as np

from layouts import configured
from layouts.kubric import write_frames


def write(root, truths):
    for index, truth in enumerate(truths):
        folder = root / "train" / f"scene{index}"
        write_frames(folder / "rgbs", truth, "rgb_{:05d}.jpg")
        np.savez(
            folder / "anno.npz",
            trajs_2d=truth.tracks.numpy(),
            trajs_3d=np.zeros((*truth.visible.shape, 3), np.float32),
            visibs=truth.visible.numpy(),
            valids=np.ones(truth.visible.shape, bool),
            intrinsics=truth.intrinsics.numpy(),
            extrinsics=truth.poses.numpy(),
        )


LAYOUT = configured("pointodyssey", write, "train/scene0/anno.npz", lossless=False)
