"""Train the spotter on small objects that are painted into the run's clips (``data/arena/thrown.py``)."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count, islice
from operator import itemgetter

import cv2
import numpy as np
import torch
from numpy.random import Generator
from torch import Tensor

from retracker.cpu.accelerate import tracking_kernels
from retracker.data.arena.thrown import Image, Throw, Vector, throw
from retracker.devices import net_device
from retracker.progress import with_progress
from retracker.stages.motion.flow import grid_flow
from retracker.stages.small_objects import windows
from retracker.stages.small_objects.loss import SIDE, Examples, found_share
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.small_objects.spotter import SpotWindow
from retracker.stages.tracker import ReTracker
from retracker.training.parts.fitting import HELD_OUT_SHARE, Fitting, images_of
from retracker.training.parts.trainer import Objective, Training
from retracker.training.weight_files import reconfigured, with_part

NEW_SPOTTER = {"_target_": "retracker.stages.small_objects.spotter.Spotter", "dim": 16}
PAIRS_PER_CLIP = 4
NOISE = 6.0  # grey levels that are added to the frames, at most
Pair = tuple[tuple[Image, Image], Vector]  # two frames, and how far the ground moves between them


@dataclass(frozen=True, kw_only=True)
class SpotterFit:
    """The part of ``configs/part/spotter.yaml``, which explains the fields."""

    clips: int
    windows: int
    batch_size: int
    loss: Callable[..., Tensor]
    training: Training

    def __call__(self, start: ReTracker, fitting: Fitting) -> ReTracker:
        """A copy of a tracker whose spotter is new or trained further."""
        rng = np.random.default_rng(fitting.seed)
        torch.manual_seed(fitting.seed)
        num_windows = min(self.windows, 1 + self.batch_size * fitting.limited(self.training.steps))
        num_clips = min(fitting.limited(self.clips), num_windows)
        clips = with_progress(islice(fitting.clips(), num_clips), "reading", total=num_clips, unit="clips")
        with tracking_kernels():
            pairs = [pair for _, clip in clips for pair in some_pairs(images_of(clip), rng)]
            examples = make_examples(pairs, num_windows, rng)
        num_held_out = max(1, round(HELD_OUT_SHARE * num_windows))
        held_out = examples.map(lambda x: x[:num_held_out])

        net = with_part(start, "spotter", NEW_SPOTTER) if start.spotter is None else reconfigured(start, {})
        spotter = net.spotter
        assert spotter is not None

        def random_batch() -> Examples:
            return examples.map(itemgetter(torch.randint(num_held_out, num_windows, (self.batch_size,))))

        def validate() -> dict[str, float]:
            return {"loss": float(self.loss(spotter, held_out)), "found": found_share(spotter, held_out)}

        objective = Objective(
            name="spotter",
            layers=[spotter],
            losses=lambda _: (self.loss(spotter, random_batch()).to(net_device(spotter)) for _ in count()),
            validate=validate,
        )
        fitting.learn(objective, self.training)
        fitting.report(f"spotter: finds {validate()['found']:.0%} of the visible spots in held-out windows")
        return net


def some_pairs(frames: Sequence[Image], rng: Generator) -> list[Pair]:
    """Some frames of a clip, each with the next."""
    pairs = []
    for first in np.unique(rng.integers(len(frames) - 1, size=PAIRS_PER_CLIP)).tolist():
        images = frames[first], frames[first + 1]
        before, after = (torch.from_numpy(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY)) for image in images)
        pairs.append((images, windows.camera_motion(grid_flow(before, after)).numpy()))
    return pairs


def make_examples(pairs: Sequence[Pair], number: int, rng: Generator) -> Examples:
    examples = []
    for _ in with_progress(range(number), "painting", unit="windows"):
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

    looks = windows.describe(torch.from_numpy(thrown.query_image), vector(thrown.query)[None])
    look = looks.map(lambda x: x[0])
    if look.isolation < SpotConfig.min_isolation:
        return None
    before, after = (torch.from_numpy(image) for image in (thrown.before, thrown.after))
    frames = windows.FramePair(before, after, vector(thrown.camera))
    planes = windows.cut_planes(frames, vector(thrown.expected)[None], looks, SIDE)[0]
    noise = NOISE * rng.random() ** 3 / look.contrast.norm().clamp(min=windows.MIN_CONTRAST)
    gains = torch.tensor([windows.COLOUR_GAIN, windows.CHANGE_GAIN])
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
