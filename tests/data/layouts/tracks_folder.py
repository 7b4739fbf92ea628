import numpy as np

from layouts import configured
from layouts.kubric import write_frames
from retracker.data.prepare.movi import write_clip


def write(root, truths):
    for index, truth in enumerate(truths):
        write_frames(root / f"clip{index}", truth)
        np.savez_compressed(root / f"clip{index}.npz", tracks=truth.tracks, visible=truth.visible)


def write_movi(root, truths):
    """By the tool itself."""
    for index, truth in enumerate(truths):
        video = truth.video.permute(0, 2, 3, 1).numpy()
        write_clip(root / "train" / f"{index:05d}", video, truth.tracks.numpy(), truth.visible.numpy())


LAYOUT = configured("tracks_folder", write, "clip0/000.png")
MOVI = configured("panning_movi_e", write_movi, "train/00000.npz")
