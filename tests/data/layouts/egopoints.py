import numpy as np

from layouts import configured
from layouts.kubric import write_frames
from retracker.data.recordings import in_frame


def write(root, truths):
    for index, truth in enumerate(truths):
        folder = root / f"P01_0{index}_start_15883_end_15890"
        write_frames(folder / "rgbs", truth, "frame_{:010d}.jpg")
        outside = ~in_frame(truth.tracks, truth.video)
        np.savez(
            folder / "annot.npz",
            trajs_2d=np.where(truth.visible[..., None], truth.tracks, 0.0),
            valids=truth.visible.numpy().astype(np.float64),
            visibs=truth.visible.numpy().astype(np.float64),
            vis_valids=np.ones(truth.visible.shape),
            out_of_view=outside.numpy().astype(np.float64),
            occluded=(~truth.visible & ~outside).numpy().astype(np.float64),
        )


LAYOUT = configured("egopoints", write, "P01_00_start_15883_end_15890/annot.npz", lossless=False)
