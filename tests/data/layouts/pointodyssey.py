import numpy as np

from layouts import configured
from layouts.kubric import write_frames


def write(root, truths):
    """Release 1.2: compressed, with a video beside each folder. Some recordings have no tracks in 3-D."""
    for index, truth in enumerate(truths):
        folder = root / "train" / f"scene{index}"
        write_frames(folder / "rgbs", truth, "rgb_{:05d}.jpg")
        folder.with_suffix(".mp4").touch()
        masks = {"visibs": truth.visible, "valids": np.ones(truth.visible.shape, bool)}
        np.savez_compressed(folder / "anno.npz", trajs_2d=truth.tracks, trajs_3d=[None], **masks)


def write_first_release(root, truths):
    """As its generator: not compressed, and all in half floats."""
    for index, truth in enumerate(truths):
        folder = root / "train" / f"scene{index}"
        write_frames(folder / "rgbs", truth, "rgb_{:05d}.jpg")
        np.savez(folder / "annotations.npz", trajs_2d=truth.tracks.half(), visibilities=truth.visible.half())


LAYOUT = configured("pointodyssey", write, "train/scene0/anno.npz", lossless=False)
FIRST_RELEASE = configured(
    "pointodyssey",
    write_first_release,
    "train/scene0/annotations.npz",
    tolerance=0.09,  # float16 between 128 and 256 px: half a step of 1/8 px in x and in y
    lossless=False,
)
