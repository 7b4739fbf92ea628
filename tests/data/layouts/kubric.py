import numpy as np
from PIL import Image

from layouts import configured


def write_frames(folder, truth, pattern="{:03d}.png"):
    folder.mkdir(parents=True)
    for t, frame in enumerate(truth.video.permute(0, 2, 3, 1).numpy()):
        Image.fromarray(frame).save(folder / pattern.format(t), quality=98)


def write_cotracker(root, truths):
    for index, truth in enumerate(truths):
        name = f"{index:04d}"
        write_frames(root / name / "frames", truth)
        labels = {
            "coords": truth.tracks.transpose(0, 1).numpy().astype(np.float64),
            "visibility": ~truth.visible.T.numpy(),  # true: hidden
            "depth": np.ones((*truth.video[:, 0].shape, 1)),
            "camera": {"focal_length": 35.0},
        }
        np.save(root / name / f"{name}.npy", labels, allow_pickle=True)
        np.save(root / name / f"{name}_trajs_2d.npy", labels["coords"])  # CoTracker3's set has them twice
        np.save(root / name / f"{name}_visibility.npy", labels["visibility"])


def write_alltracker(root, truths):
    for index, truth in enumerate(truths):
        folder = root / "chunk_00" / f"{index:04d}"
        write_frames(folder / "frames", truth, "{:04d}.png")
        labels = {
            "point_xys": truth.tracks.numpy(),
            "point_visibs": truth.visible.numpy().astype(np.float32),
            "point_xys_valid": np.ones(truth.visible.shape, np.float32),
        }
        np.save(folder / "annot.npy", labels, allow_pickle=True)


def write_k_epic(root, truths):
    for index, truth in enumerate(truths):
        folder = root / "train" / f"P0{index}_01"
        write_frames(folder / "rgbs", truth, "frame_{:010d}.jpg")
        visible = truth.visible.numpy().astype(np.uint8)
        np.savez_compressed(folder / "annot.npz", trajs_2d=truth.tracks, visibs=visible, valids=visible | 1)


COTRACKER = configured("kubric", write_cotracker, "0000/0000.npy")
ALLTRACKER = configured("kubric", write_alltracker, "chunk_00/0000/annot.npy")
K_EPIC = configured("k_epic", write_k_epic, "train/P00_01/rgbs/frame_0000000000.jpg", lossless=False)
