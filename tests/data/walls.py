"""Posed pairs that need no files."""

import numpy as np
import torch

from retracker.data.recordings import Pairs, PosedView

CAMERA = torch.tensor([[10.0, 0, 8], [0, 10, 8], [0, 0, 1]], dtype=torch.float64)


class Walls(Pairs):
    """Pairs that show a wall, from the same place, in a few scenes; the grey level is the pair's index."""

    def __init__(self, scenes, depth1=2.0):
        super().__init__(16)
        self.scenes, self.depths = scenes, (2.0, depth1)

    def __len__(self):
        return len(self.scenes)

    def scene(self, index):
        return self.scenes[index]

    def name(self, index):
        return f"walls/{index}"

    def view(self, index, side):
        return PosedView(
            image=np.full((16, 16, 3), index, np.uint8),
            depth=np.full((16, 16), self.depths[side], np.float32),
            intrinsics=CAMERA,
            pose=torch.eye(4, dtype=torch.float64),
        )
