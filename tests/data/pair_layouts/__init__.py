"""Small trees in the exact layout of each data set of posed pairs, from rendered scenes that stand still.

One module per layout; ``test_contract.py`` runs every ``LAYOUT``. Scene i is truth i, of
which frames ``FRAMES`` make pair i; whatever else a layout lists must be left out by the reader.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import h5py
import numpy as np
import torch
from layouts.truth import Truth, positions_of, rendered, truth_of
from PIL import Image

from retracker.data.recordings import Pairs
from retracker.data.synthetic.scene import scene_flow
from retracker.types import DenseFlow

FRAMES = (0, 5)


@dataclass(frozen=True, kw_only=True)
class PairLayout:
    """How one data set lies on disk, how it is opened, and how well its labels survive the format."""

    config: str  # of configs/dataset
    write: Callable[[Path, list[Truth]], None]
    open: Callable[[Path, int], Pairs]  # root and size; otherwise with its usual settings
    depth_error: float  # the most, in the truth's unit
    flow_error: float  # px, the most between warped pixels and the truth
    scenes: tuple[str, str]  # of the two truths
    a_file: Callable[[Path], Path]  # a file that pair 0 needs, for breaking it
    an_index: Callable[[Path], Path]  # of scene 0


@cache
def still(seed: int) -> Truth:
    """A rendered scene that stands still, seen by a camera that does not zoom: ScanNet's cannot."""
    truth = rendered(seed, static=True)
    camera = truth.scene.camera
    steady = torch.tensor([1.0] * 6 + [0.0], dtype=torch.float64)  # the last channel is the zoom
    scene = replace(truth.scene, camera=replace(camera, amplitude=camera.amplitude * steady[:, None]))
    return truth_of(scene, truth.tracks, truth.visible)


def true_flow(truth: Truth, source: int = FRAMES[0], target: int = FRAMES[1]) -> DenseFlow:
    """From every pixel centre of one frame to another, exact: displacement 1 H W 2, valid 1 H W."""
    return scene_flow(truth.scene, source, [target])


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
