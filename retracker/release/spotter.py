"""Train ``models/spotter.py`` on small things that are painted into videos (``data/arena/thrown.py``)."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from operator import itemgetter
from pathlib import Path

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from numpy.random import Generator
from torch import Tensor

from retracker.cpu.accelerate import tracking_kernels
from retracker.data.arena.thrown import Image, Throw, Vector, throw
from retracker.devices import net_device
from retracker.media.sources import videos_in
from retracker.release.files import reconfigured, with_part
from retracker.release.fitting import HELD_OUT_SHARE, first_frames, minimise
from retracker.release.held_out import progress
from retracker.stages.motion.flow import grid_flow
from retracker.stages.small_objects import windows as spot_windows
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.small_objects.spotter import Spotter, SpotWindow
from retracker.stages.tracker import ReTracker
from retracker.types import TensorStruct

SEED = 57721566
NEW_SPOTTER = {"_target_": "retracker.stages.small_objects.spotter.Spotter", "dim": 16}
PAIRS_PER_VIDEO = 4
SIDE = 56  # cells of a training window; the net is convolutional, so it takes larger ones too
TARGET_DEVIATION = 0.6  # cells
NOISE = 6.0  # grey levels that are added to the frames, at most
BATCH_SIZE = 32
LEARNING_RATE = 8e-3
Pair = tuple[tuple[Image, Image], Vector]  # two frames, and how far the ground moves between them


@dataclass(frozen=True, kw_only=True)
class Examples(TensorStruct):
    """Windows, and where their spots are."""

    window: SpotWindow
    xy: Float[Tensor, "B 2"]  # cells from the window's centre
    visible: Bool[Tensor, " B"]


def train_spotter(start: ReTracker, films: str, num_windows: int, steps: int) -> tuple[ReTracker, float]:
    """A copy of a tracker whose spotter is new or trained further, and the share of held-out spots it finds.

    Raises ValueError if ``films`` holds no video of two frames.
    """
    rng = np.random.default_rng(SEED)
    torch.manual_seed(SEED)
    with tracking_kernels():
        pairs = [pair for path in progress(videos_in(films), "reading") for pair in read_pairs(path, rng)]
    if not pairs:
        raise ValueError(f"{films}: holds no video to paint small things into")
    net = with_part(start, "spotter", NEW_SPOTTER) if start.spotter is None else reconfigured(start, {})
    assert net.spotter is not None
    with tracking_kernels():
        examples = make_examples(pairs, num_windows, rng)
    num_held_out = max(1, round(HELD_OUT_SHARE * num_windows))
    fit(net.spotter, examples.map(lambda x: x[num_held_out:]), steps)
    return net, found_share(net.spotter, examples.map(lambda x: x[:num_held_out]))


def read_pairs(path: Path, rng: Generator) -> list[Pair]:
    """Some frames of a video, each with the next."""
    frames = first_frames(path)
    if len(frames) < 2:
        return []
    firsts = np.unique(rng.integers(len(frames) - 1, size=PAIRS_PER_VIDEO)).tolist()
    pairs = []
    for first in firsts:
        images = frames[first], frames[first + 1]
        before, after = (torch.from_numpy(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY)) for image in images)
        pairs.append((images, spot_windows.camera_motion(grid_flow(before, after)).numpy()))
    return pairs


def make_examples(pairs: Sequence[Pair], count: int, rng: Generator) -> Examples:
    examples = []
    for _ in progress(range(count), "painting"):
        example = None
        while example is None:
            images, camera = pairs[int(rng.integers(len(pairs)))]
            example = as_example(throw(images, camera, rng), rng)
        examples.append(example)
    return examples[0].map(lambda *parts: torch.cat(parts), *examples[1:])


def as_example(thrown: Throw, rng: Generator) -> Examples | None:
    """The window that tracking would cut; None if it would not take the query for a spot."""

    def vector(values: Vector | None) -> Tensor:
        return torch.zeros(2) if values is None else torch.tensor(values, dtype=torch.float32)

    looks = spot_windows.describe(torch.from_numpy(thrown.query_image), vector(thrown.query)[None])
    look = looks.map(lambda x: x[0])
    if look.isolation < SpotConfig.min_isolation:
        return None
    before, after = (torch.from_numpy(image) for image in (thrown.before, thrown.after))
    frames = spot_windows.FramePair(before, after, vector(thrown.camera))
    planes = spot_windows.cut_planes(frames, vector(thrown.expected)[None], looks, SIDE)[0]
    noise = NOISE * rng.random() ** 3 / look.contrast.norm().clamp(min=spot_windows.MIN_CONTRAST)
    gains = torch.tensor([spot_windows.COLOUR_GAIN, spot_windows.CHANGE_GAIN])
    planes[[0, 2]] += gains[:, None, None] * noise * torch.randn(SIDE, SIDE)

    xy = (vector(thrown.xy) - vector(thrown.expected)) / look.cell
    window = SpotWindow(
        planes=planes[None].half(),
        velocity=vector(thrown.velocity)[None] / look.cell,
        has_velocity=torch.tensor([float(thrown.velocity is not None)]),
        missing=torch.tensor([float(thrown.missing)]),
    )
    visible = (xy.abs().amax() < SIDE / 2) & (thrown.xy is not None)
    return Examples(window=window, xy=xy[None], visible=visible[None])


def fit(spotter: Spotter, examples: Examples, steps: int) -> None:
    def loss() -> Tensor:
        batch = examples.map(itemgetter(torch.randint(len(examples.xy), (BATCH_SIZE,))))
        return F.cross_entropy(classify(spotter, batch), target_classes(batch))

    minimise(spotter, loss, steps, LEARNING_RATE)


def classify(spotter: Spotter, batch: Examples) -> Float[Tensor, "B classes"]:
    """The logits, on the CPU like the examples."""
    window = batch.window.to(net_device(spotter))
    return spotter(replace(window, planes=window.planes.float())).cpu()


def target_classes(batch: Examples) -> Float[Tensor, "B classes"]:
    """A narrow Gaussian around each visible spot; the dustbin for the others."""
    squared = (cell_offsets() - batch.xy[:, None]).square().sum(-1)
    cells = (-squared / (2 * TARGET_DEVIATION**2)).softmax(-1)
    return torch.cat([cells * batch.visible[:, None], ~batch.visible[:, None]], dim=1)


def found_share(spotter: Spotter, examples: Examples) -> float:
    """Of the visible spots, those whose best class is a cell within their diameter."""
    best = classify(spotter, examples).argmax(-1)
    error = (cell_offsets()[best.clamp(max=SIDE**2 - 1)] - examples.xy).norm(dim=-1)
    found = (best < SIDE**2) & (error < 2 * spot_windows.CELLS_PER_RADIUS)
    return float(found[examples.visible].float().mean())


def cell_offsets() -> Float[Tensor, "K 2"]:
    """From a window's centre to those of its cells, row by row."""
    steps = torch.arange(SIDE) + 0.5 - SIDE / 2
    return torch.stack(torch.meshgrid(steps, steps, indexing="xy"), dim=-1).flatten(0, 1)
