"""Small trees in the exact layout of each data set of posed pairs, from rendered scenes that stand still.

``test_contract.py`` runs every ``PairLayout``. Scene i is truth i, whose ``FRAMES`` make pair i; the reader
must leave out whatever else a layout lists.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import h5py
import numpy as np
import torch
from layouts import open_config
from layouts.truth import Truth, positions_of, rendered
from PIL import Image

from retracker.data.synthetic.scene import scene_flow
from retracker.types import DenseFlow

FRAMES = (0, 5)


@dataclass(frozen=True)
class PairLayout:
    """How one data set is written and opened, and how well its labels survive the format."""

    config: str  # of configs/dataset
    write: Callable[[Path, list[Truth]], None]
    scenes: tuple[str, str]  # of the two truths
    a_file: str  # that pair 0 needs, for breaking it
    an_index: str  # of scene 0
    settings: dict = field(default_factory=dict)  # that differ from the yaml's
    millimetres: bool = False  # depth is rounded to them, not to float32

    def open(self, root, size=96, **settings):
        return open_config(self.config, root, size=size, **self.settings | settings)


def still(seed: int) -> Truth:
    return rendered(seed, static=True)


def true_flow(truth: Truth) -> DenseFlow:
    """From every pixel centre of the pair's first frame to its second: displacement 1 H W 2, valid 1 H W."""
    return scene_flow(truth.scene, FRAMES[0], [FRAMES[1]])


def true_places(truth: Truth, xy: torch.Tensor, source: int = FRAMES[0], target: int = FRAMES[1]) -> tuple:
    """Where what one frame shows at any places (N 2) is in another, and whether it is visible there."""
    return positions_of(truth, source, xy, target)


def write_jpg(path: Path, image: np.ndarray) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(image).save(path, quality=98, subsampling=0)


def write_h5(path: Path, depth: np.ndarray) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with h5py.File(path, "w") as file:
        file["depth"] = depth.astype(np.float32)


def write_millimetres(path: Path, depth: np.ndarray) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(np.rint(depth * 1000).astype(np.uint16)).save(path)


def rgb(truth: Truth, frame: int) -> np.ndarray:
    return truth.video[frame].permute(1, 2, 0).numpy()
