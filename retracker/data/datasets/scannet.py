"""ScanNet with the pair index of LoFTR, from frames exported by ScanNet's own Python reader.

    <root>/index/scene_data/train/scene0000_00.npz      name (M,4) uint16: scene, scan, two frames; score (M,)
    <root>/index/intrinsics.npz                         scene0000_00 (9,): of the depth camera, by rows
    <root>/train/scene0000_00/color/<frame>.jpg  depth/<frame>.png (millimetres)  pose/<frame>.txt

Pose files hold 4 x 4 numbers, camera -> world; -inf where tracking was lost.
"""

from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Float64, UInt16

from retracker.data import safe_pickle
from retracker.data.cache import DiskCache
from retracker.data.recordings import Pairs, PosedView, read_size, read_view, subsample_pairs
from retracker.data.safe_pickle import parsing
from retracker.data.storage import Storage
from retracker.geometry.camera import invert, scale_intrinsics

HALF_PIXEL = np.array([[0, 0, 0.5], [0, 0, 0.5], [0, 0, 0]])  # intrinsics count from the centre of a pixel


@dataclass(frozen=True, kw_only=True)
class ScanIndex:
    """Which pairs of ScanNet are used."""

    folder: str  # with one .npz per scan
    intrinsics: str
    min_score: float | int  # of overlap; SuperGlue and LoFTR: 0.4
    max_pairs: int  # per scan, evenly spaced: 230 million are listed

    def __post_init__(self) -> None:
        if self.max_pairs < 1:
            raise ValueError(f"index.max_pairs: expected at least 1, got {self.max_pairs}")


class ScanNet(Pairs):
    """Pairs of ScanNet, in metres.

    Colour (1296 x 968) and depth (640 x 480) cover the same view, so depth is stretched to the image. The
    intrinsics are those of the depth map, and count from the centre of the first pixel (cx = 319.5 of 640).
    """

    def __init__(
        self, root: str, images: str, index: ScanIndex, size: int, cache: DiskCache | None = None
    ) -> None:
        super().__init__(size)
        self.storage, self.folder, self.index = Storage(root, cache), images, index
        where = self.storage.where(index.folder)
        names = self.storage.names(index.folder)
        paths = [f"{index.folder}/{name}" for name in names if name.endswith(".npz") and name[0] != "."]
        if not paths:
            raise ValueError(f"{where}: has no <scan>.npz with the pairs of a scan")
        decode, label = partial(read_pair_index, index=index), f"pairs {index.min_score} {index.max_pairs}"
        self.pairs = np.concatenate([self.storage.array(path, decode, label) for path in paths])
        if not len(self.pairs):
            raise ValueError(f"{where}: no score is above {index.min_score}")
        self.cameras = self.storage.load(index.intrinsics, read_intrinsics)

    def __len__(self) -> int:
        return len(self.pairs)

    def scene(self, index: int) -> str:
        """The room; it may have several scans."""
        return f"scene{self.pairs[index, 0]:04d}"

    def name(self, index: int) -> str:
        return f"scannet/{self._scan(index)}/{self.pairs[index, 2]}-{self.pairs[index, 3]}"

    def view(self, index: int, side: int) -> PosedView:
        scan, frame = self._scan(index), self.pairs[index, 2 + side]
        if scan not in self.cameras:
            raise ValueError(f"{self.storage.where(self.index.intrinsics)}: has no intrinsics of {scan}")
        folder = f"{self.folder}/{scan}"
        depth_path = f"{folder}/depth/{frame}.png"
        image, depth = read_view(self.storage, f"{folder}/color/{frame}.jpg", depth_path, self.size)
        camera = torch.from_numpy(self.cameras[scan] + HALF_PIXEL)
        intrinsics = scale_intrinsics(camera, read_size(self.storage, depth_path), depth.shape)
        pose = invert(torch.from_numpy(self.storage.load(f"{folder}/pose/{frame}.txt", read_matrix)))
        return PosedView(image=image, depth=depth, intrinsics=intrinsics, pose=pose)

    def _scan(self, index: int) -> str:
        scene, scan = self.pairs[index, :2]
        return f"scene{scene:04d}_{scan:02d}"


def read_pair_index(path: Path, index: ScanIndex) -> UInt16[np.ndarray, "M 4"]:
    """The selected pairs of one index file; as in LoFTR, a file without scores is taken whole."""
    content = safe_pickle.load(path)
    with parsing(path, "expected the arrays name (M, 4) and score (M,)"):
        names = content["name"]
        if "score" in content:
            names = names[content["score"] > index.min_score]
        return subsample_pairs(names.astype(np.uint16).reshape(-1, 4), index.max_pairs)


def read_intrinsics(path: Path) -> dict[str, Float64[np.ndarray, "3 3"]]:
    """The intrinsics of every scan, counted from the centre of the corner pixel.

    LoFTR stores 9 numbers for a training scan and 3 x 3 for a test scan; ScanNet itself has 4 x 4.
    """
    content, cameras = safe_pickle.load(path), {}
    with parsing(path, "expected the 9 or 16 numbers of a matrix for each scan"):
        for scan, numbers in content.items():
            side = 4 if np.size(numbers) == 16 else 3
            cameras[scan] = np.asarray(numbers, np.float64).reshape(side, side)[:3, :3]
    return cameras


def read_matrix(path: Path) -> Float64[np.ndarray, "4 4"]:
    """The matrix in a text file of a pose (camera -> world) or of intrinsics."""
    with parsing(path, "expected 4 x 4 numbers"):
        return np.array(path.read_text("utf-8").split(), np.float64).reshape(4, 4)
