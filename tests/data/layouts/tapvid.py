import pickle
import sys
from io import BytesIO
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
from PIL import Image

from layouts import configured


def as_video(truth, jpeg=False):
    frames = truth.video.permute(0, 2, 3, 1).numpy()
    points = truth.tracks.transpose(0, 1).numpy() / np.array([frames.shape[2], frames.shape[1]])
    return {
        "video": np.array([as_jpeg(frame) for frame in frames]) if jpeg else frames,
        "points": points.astype(np.float64 if jpeg else np.float32),
        "occluded": ~truth.visible.T.numpy(),
    }


def as_jpeg(frame):
    content = BytesIO()
    Image.fromarray(frame).save(content, "jpeg", quality=98)
    return content.getvalue()


def write_pickle(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(pickle.dumps(content))


def pickled_with_mediapy(videos, protocol=4):
    """Frames are of mediapy's subclass of arrays, as in RoboTAP. Its readers need not have mediapy."""
    kind = type("_VideoArray", (np.ndarray,), {"__module__": "mediapy"})
    videos = {name: video | {"video": video["video"].view(kind)} for name, video in videos.items()}
    with patch.dict(sys.modules, mediapy=SimpleNamespace(_VideoArray=kind)):
        return pickle.dumps(videos, protocol)


def write_davis(root, truths):
    videos = {f"davis-{index}": as_video(truth) for index, truth in enumerate(truths)}
    write_pickle(root / "tapvid_davis" / "tapvid_davis.pkl", videos)


def write_rgb_stacking(root, truths):
    write_pickle(root / "tapvid_rgb_stacking/tapvid_rgb_stacking.pkl", [as_video(truth) for truth in truths])


def write_robotap(root, truths):
    (root / "robotap").mkdir(parents=True, exist_ok=True)
    for index, truth in enumerate(truths):
        content = pickled_with_mediapy({f"robot_{index}": as_video(truth)})
        (root / "robotap" / f"robotap_split{index}.pkl").write_bytes(content)


def write_kinetics(root, truths):
    for index, truth in enumerate(truths):
        write_pickle(root / "tapvid_kinetics" / f"{index:04d}_of_0010.pkl", [as_video(truth, jpeg=True)])


def layout(subset, write, file, **more):
    """Points are stored as float32 in [0, 1]."""
    return configured("tapvid", write, file, {"subset": subset}, tolerance=1e-5, **more)


ROBOTAP = layout("robotap", write_robotap, "robotap/robotap_split0.pkl")
KINETICS = layout("kinetics", write_kinetics, "tapvid_kinetics/0000_of_0010.pkl", lossless=False)
