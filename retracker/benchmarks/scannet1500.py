"""ScanNet-1500: pairs of 100 indoor scans, chosen by SuperGlue, as LoFTR distributes them.

    test.npz          name (1500, 4) uint16: scene, scan, two frames; rel_pose (1500, 12): 3 x 4, view 0 to 1
    intrinsics.npz    scene0707_00 (3, 3): of images of 640 x 480
    scene0707_00/color/<frame>.jpg  pose/<frame>.txt  intrinsic/intrinsic_color.txt

LoFTR takes cameras from "files": pose files (camera to world) and intrinsics.npz. RoMa takes "relative" ones:
rel_pose and intrinsic_color.txt. Both intrinsics count from the centre of the corner pixel.
"""

from collections.abc import Sequence
from pathlib import Path, PurePosixPath

import numpy as np
import torch

from retracker.benchmarks.pose import FileCamera, PoseBenchmark, PosedPair, PoseProtocol, load_pair
from retracker.benchmarks.protocol import locate
from retracker.data import safe_pickle
from retracker.data.datasets.scannet import read_intrinsics, read_matrix

TITLE = "ScanNet-1500"


class ScanNet1500(PoseBenchmark):
    """The pairs of test.npz; ``scans``: folders beside it, the first that has the first scan is used."""

    place = "indoor"

    def __init__(
        self, name: str, root: str, needs: Sequence[str], scans: Sequence[str], protocol: PoseProtocol
    ) -> None:
        super().__init__(name, TITLE, protocol)
        self.storage, index = locate(root, needs, TITLE)
        self.where, folder = self.storage.where(index), PurePosixPath(index).parent
        pairs, self.poses = self.storage.load(index, read_test_pairs)
        self.pairs = [(f"scene{scene:04d}_{scan:02d}", *frames) for scene, scan, *frames in pairs]
        self.items = [f"{scan}/{frame0}-{frame1}" for scan, frame0, frame1 in self.pairs]
        first = self.pairs[0][0]
        there = [scan for scan in scans if self.storage.exists(str(folder / scan / first))]
        if not there:
            places = " or ".join(scans)
            raise FileNotFoundError(f"{self.storage.where(str(folder))}: has no {first} in {places}")
        self.scans, self.calibration = folder / there[0], str(folder / "intrinsics.npz")
        if protocol.scannet_cameras == "files":
            self.intrinsics = self.storage.load(self.calibration, read_intrinsics)
        elif self.poses is None:
            raise ValueError(f"{self.where}: has no rel_pose, which protocol {protocol.name} takes")
        self.protocol["cameras"] = protocol.scannet_cameras
        self.count_pairs(1500)

    def read(self, index: int) -> PosedPair:
        scan, *frames = self.pairs[index]
        if self.rules.scannet_cameras == "files":
            if scan not in self.intrinsics:
                raise ValueError(f"{self.storage.where(self.calibration)}: has no intrinsics of {scan}")
            intrinsics, size = self.intrinsics[scan], (480, 640)
            pose0, pose1 = (
                self._world_to_camera(f"{self.scans}/{scan}/pose/{frame}.txt") for frame in frames
            )
            pose_0to1 = pose1 @ np.linalg.inv(pose0)
        else:
            assert self.poses is not None
            path = f"{self.scans}/{scan}/intrinsic/intrinsic_color.txt"
            intrinsics, size = self.storage.load(path, read_matrix)[:3, :3].copy(), None
            pose_0to1 = np.concatenate([self.poses[index], [[0, 0, 0, 1]]])
        camera = FileCamera(intrinsics=torch.from_numpy(intrinsics), offset=0.5, size=size)
        paths = [f"{self.scans}/{scan}/color/{frame}.jpg" for frame in frames]
        return load_pair(self.storage, paths, [camera, camera], pose_0to1, self.items[index], self.where)

    def _world_to_camera(self, path: str) -> np.ndarray:
        matrix = self.storage.load(path, read_matrix)
        if not np.isfinite(matrix).all() or not np.linalg.det(matrix):
            raise ValueError(f"{self.storage.where(path)}: the camera was lost here, expected its pose")
        return np.linalg.inv(matrix)


def read_test_pairs(path: Path) -> tuple[np.ndarray, np.ndarray | None]:
    """Scene, scan and frames (M,4) of each pair, and its pose (M,3,4) in float64, if the file has them."""
    content = safe_pickle.load(path)
    try:
        frames, poses = np.asarray(content["name"]), content.get("rel_pose")
        poses = None if poses is None else np.asarray(poses, np.float64).reshape(len(frames), 3, 4)
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        raise ValueError(f"{path}: expected the arrays name (M, 4) and rel_pose (M, 12)") from error
    numbers = np.issubdtype(frames.dtype, np.integer) and (frames >= 0).all()
    if not numbers or frames.ndim != 2 or frames.shape[1] != 4 or not len(frames):
        raise ValueError(
            f"{path}: expected name (M, 4) with scene, scan and two frames, got {frames.dtype} {frames.shape}"
        )
    return frames, poses
