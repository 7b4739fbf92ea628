import numpy as np

from layouts import configured
from layouts.kubric import write_frames


def write(root, truths):
    for index, truth in enumerate(truths):
        folder = root / "train" / f"scene{index}"
        write_frames(folder / "rgbs", truth, "rgb_{:05d}.jpg")
        valid = np.ones(truth.visible.shape, bool)
        np.savez(folder / "anno.npz", trajs_2d=truth.tracks, visibs=truth.visible, valids=valid)


LAYOUT = configured("pointodyssey", write, "train/scene0/anno.npz", lossless=False)
