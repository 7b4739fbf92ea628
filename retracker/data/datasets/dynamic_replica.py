"""Dynamic Replica: animals and people in rendered rooms; the points are vertices of their surfaces.

    <root>/<split>/frame_annotations_<split>.jgz     gzipped JSON: a list of frames, each with sequence_name,
                                                     frame_number, camera_name, trajectories {path}
    <root>/<split>/<seq>/trajectories/000000.pth     a dict of img (H,W,3), traj_2d (N,3), verts_inds_vis (N)

Coordinates are taken as raster pixels. The script that projected them is not public, but the cameras are
PyTorch3D's, whose images extend from corner to corner, and no reader corrects them by half a pixel.
``verts_inds_vis`` is true where a point is visible. Other keys (traj_3d_world, instances) are ignored.
"""

import gzip
import json
import zipfile
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.data.cache import DiskCache
from retracker.data.recordings import Recordings, labelled_clip
from retracker.data.safe_pickle import BROKEN, parsing
from retracker.data.storage import Storage
from retracker.media.files import existing_file
from retracker.media.image import as_video
from retracker.types import VideoSample

KEPT = {"sequence_name", "frame_number", "camera_name", "trajectories", "path"}  # the rest is 100s of MB


@dataclass(frozen=True)
class CameraSequence:
    """The frames of one sequence and camera."""

    name: str
    files: np.ndarray  # T, bytes: every worker would copy 10^5 separate strings


class DynamicReplica(Recordings):
    """One camera's view of the sequences of a split that were downloaded: the set comes in many parts.

    Raises ValueError if there is none, or no trajectories for that camera.
    """

    def __init__(self, root: str, split: str, camera: str, cache: DiskCache | None = None) -> None:
        self.storage, self.split = Storage(root, cache), split
        listing = f"{split}/frame_annotations_{split}.jgz"
        frames = self.storage.array(listing, partial(_list_frames, camera=camera), f"camera {camera}")
        names, starts = np.unique(frames[:, 0], return_index=True)
        self.num_listed = len(names)  # sequences, downloaded or not
        folders = set(self.storage.names(split))
        self.films = [
            CameraSequence(name.decode(), files)
            for name, files in zip(names, np.split(frames[:, 1], starts[1:]), strict=True)
            if files[0].decode().split("/")[0] in folders
        ]
        if not self.films:
            raise ValueError(
                f"{self.storage.where(split)}: has none of the {len(names)} sequences of camera {camera!r} "
                f"that {Path(listing).name} lists"
            )

    def __len__(self) -> int:
        return len(self.films)

    def num_frames(self, index: int) -> int:
        return len(self.films[index].files)

    def read(self, index: int, frames: Sequence[int]) -> VideoSample:
        video, points = self.stored(index, frames)
        tracks, visible = torch.from_numpy(points[..., :2]), torch.from_numpy(points[..., 2] > 0.5)
        name = f"dynamic_replica/{self.split}/{self.films[index].name}"
        return labelled_clip(video, tracks, visible, name=name)

    def stored(
        self, index: int, frames: Sequence[int]
    ) -> tuple[UInt8[Tensor, "T 3 H W"], Float[np.ndarray, "T N 3"]]:
        """The frames, and x, y and visibility (0 or 1) of all points, even those that are never visible."""
        files = [f"{self.split}/{self.films[index].files[t].decode()}" for t in frames]
        images, points = zip(*[self.storage.load(file, _read_frame) for file in files], strict=True)
        for label, arrays in (("img", images), ("labels", points)):
            for file, array in zip(files, arrays, strict=True):
                if array.shape != arrays[0].shape:
                    expected = f"expected {arrays[0].shape} as in {Path(files[0]).name}"
                    raise ValueError(
                        f"{self.storage.where(file)}: {label} of shape {array.shape}, {expected}"
                    )
        return as_video(list(images)), np.stack(points)


def _list_frames(path: Path, camera: str) -> np.ndarray:
    """Sequence and file of trajectories of every frame of a camera, in order, as bytes (M,2)."""
    try:
        with gzip.open(existing_file(path), "rt", encoding="utf-8") as file:
            entries = json.load(file, object_hook=lambda entry: {k: entry[k] for k in KEPT & entry.keys()})
        found = sorted(
            (entry["sequence_name"].encode(), entry["frame_number"], entry["trajectories"]["path"].encode())
            for entry in entries
            if entry["camera_name"] == camera and entry.get("trajectories")
        )
    except (*BROKEN, gzip.BadGzipFile) as error:
        raise ValueError(f"{path}: cannot be read as a gzipped list of frames ({error!r:.80})") from error
    if not found:
        raise ValueError(f"{path}: lists no trajectories of camera {camera!r}")
    return np.array([(name, file) for name, _, file in found])


def _read_frame(path: Path) -> tuple[np.ndarray, np.ndarray]:
    """The image (H,W,3), and of every point x, y and whether it is visible (N,3)."""
    if path.exists() and not zipfile.is_zipfile(path):
        raise ValueError(f"{path}: cannot be read as a file of tensors")
    with parsing(path, "cannot be read as the trajectories of a frame"):
        frame = torch.load(path, map_location="cpu", weights_only=True, mmap=True)  # reads only what is used
        image, points, visible = frame["img"], frame["traj_2d"], frame["verts_inds_vis"]
        if image.dtype != torch.uint8 or image.shape[2:] != (3,):
            raise ValueError(f"expected img (H,W,3) of uint8, got {tuple(image.shape)} of {image.dtype}")
        if points.shape[1:] not in ((2,), (3,)) or visible.shape != points.shape[:1]:
            found = f"{tuple(points.shape)} and {tuple(visible.shape)}"
            raise ValueError(f"expected traj_2d (N,3) and verts_inds_vis (N), got {found}")
        return image.numpy(), torch.cat([points[:, :2].float(), visible[:, None].float()], -1).numpy()
