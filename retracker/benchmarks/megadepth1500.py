"""MegaDepth-1500: two outdoor scenes in bins of overlap, by the index files that LoFTR distributes.

    0015_0.1_0.3.npz ...                      five pickled dicts of 300 pairs: see data/datasets/megadepth.py
    Undistorted_SfM/0015/images/<name>.jpg

Its intrinsics are COLMAP's, in raster px of the stored image, though LoFTR's code combines them with pixel
indices (see pose.py). Depth is not needed.
"""

from collections.abc import Sequence
from functools import partial
from pathlib import PurePosixPath

import numpy as np
import torch

from retracker.benchmarks.pose import FileCamera, PoseBenchmark, PosedPair, PoseProtocol, load_pair
from retracker.benchmarks.protocol import locate
from retracker.data.datasets.megadepth import IndexFiles, read_pair_infos

TITLE = "MegaDepth-1500"


class MegaDepth1500(PoseBenchmark):
    """The pairs of some index files, which are its groups; paths in them start below ``images``."""

    def __init__(
        self,
        name: str,
        root: str,
        needs: Sequence[str],
        scenes: Sequence[str],
        images: str,
        protocol: PoseProtocol,
    ) -> None:
        super().__init__(name, TITLE, protocol)
        self.storage, first = locate(root, needs, TITLE)
        folder = str(PurePosixPath(first).parent)
        every_pair = IndexFiles(
            folder=folder, scenes=None, without=[], min_overlap=-np.inf, max_overlap=np.inf, max_pairs=None
        )
        self.pairs, self.items, self.groups = [], [], []
        for scene in scenes:  # and bin of overlap
            path = f"{folder}/{scene}.npz"
            info = self.storage.load(path, partial(read_pair_infos, index=every_pair))
            for number, views in enumerate(info.pairs):
                files = [PurePosixPath(images, info.images[view].decode()) for view in views]
                self.pairs.append((self.storage.where(path), info, views, [str(file) for file in files]))
                self.items.append(f"{scene}/{number:03d}/{files[0].stem}-{files[1].stem}")
                self.groups.append(scene)
        if not self.pairs:
            raise ValueError(f"{self.storage.where(folder)}: the index files list no pair that has images")
        self.count_pairs(1500)

    def read(self, index: int) -> PosedPair:
        where, info, (view0, view1), paths = self.pairs[index]
        cameras = [FileCamera(intrinsics=torch.from_numpy(info.intrinsics[v].copy())) for v in (view0, view1)]
        with np.errstate(invalid="ignore"):  # of an infinite pose, which is refused below
            pose_0to1 = info.poses[view1] @ np.linalg.inv(info.poses[view0])
        return load_pair(self.storage, paths, cameras, pose_0to1, self.items[index], where)
