"""Take turns at tracking clips and at learning from their recordings, as in DAgger (Ross et al. 2011)."""

from collections import deque
from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import asdict, dataclass
from functools import partial
from itertools import islice
from pathlib import Path

import numpy as np
import torch
from numpy.random import Generator
from torch import Tensor

from retracker.checkpoint import save_safetensors
from retracker.devices import net_device
from retracker.models.refiner import Refiner
from retracker.release.distil.training import REFRESH_STEPS, Training
from retracker.release.files import load_tracker
from retracker.release.refiner.clips import Source, draw_clips, mixture
from retracker.release.refiner.examples import Examples, collect, joined, mirrored, replay_loss
from retracker.release.refiner.recording import Symmetry
from retracker.stages.tracker import ReTracker
from retracker.tracking.groups import GROUP_SIZE
from retracker.tracking.online import OnlineTracker

WORKING_SIZE = 224  # less than the clips have: the finest level sees a larger image, as in most videos
UNAIDED = {"spots.enabled": False, "dots.enabled": False, "verifier.enabled": False}
CLIPS_PER_ROUND = 12
STEPS_PER_ROUND = 25
FIRST_SHARE = 0.2  # of the buffer is filled before the first step
BATCHES_PER_STEP = 4
BATCH_FRAMES = 480
WARMUP_STEPS = 2 * REFRESH_STEPS  # at least, since the first half of them is undone
DECAY = 0.3  # weight decay towards the starting weights (Li et al. 2018)


@dataclass(frozen=True, kw_only=True)
class RefinerOptions:
    """Those of ``retracker weights refiner``."""

    start: str
    out: Path
    textures: str | None
    labels: str | None
    clips: int
    steps: int
    lr: float
    seed: int
    half: bool


def train_refiner(options: RefinerOptions, report: Callable[[str], None], device: torch.device) -> None:
    """Write weights with another refiner to ``options.out``; a stopped run goes on from the file beside it.

    That file holds no recordings, so they are made anew, and there may be another number of them.
    Raises ValueError for a refiner that has other inputs than those which are recorded.
    """
    net = load_tracker(options.start).to(device)
    if type(net.refiner) is not Refiner:
        raise ValueError(f"{options.start}: only a plain Refiner can be replayed, as that of tiny")
    sources = mixture(options.textures, options.labels)
    reference = deepcopy(net.refiner).to(device)

    @torch.no_grad()
    def pull_back(step: int, lr: float) -> None:
        # The first steps are undone: until SOAP has its eigenvectors it is Adam, for which this rate is high.
        share = 1.0 if step <= REFRESH_STEPS else DECAY * lr
        for weight, first in zip(net.refiner.parameters(), reference.parameters(), strict=True):
            weight.lerp_(first, share)

    fixed = {name: value for name, value in asdict(options).items() if name not in ("clips", "half")}
    training = Training(net, options.out.with_suffix(".resume"), fixed, options.seed, report)
    losses = partial(step_losses, net, reference, sources, options.clips)
    training.learn("refiner", ("refiner.",), losses, options.steps, options.lr, pull_back, WARMUP_STEPS)
    save_safetensors(net, net.config, options.out, half=options.half)
    training.path.unlink()


def step_losses(
    net: ReTracker, reference: Refiner, sources: list[Source], capacity: int, seed: int
) -> Iterator[Iterator[Tensor]]:
    """For each step, the losses of a few batches from the last ``capacity`` clips."""
    rng = np.random.default_rng(seed)
    clips = draw_clips(sources, rng)
    buffer: deque[list[Examples]] = deque(maxlen=capacity)
    while True:
        tracker = OnlineTracker(net, WORKING_SIZE, GROUP_SIZE, config=UNAIDED)  # with the present weights
        recorded = (collect(tracker, reference, clip, source, rng) for clip, source in clips)
        buffer.extend(islice(filter(None, recorded), min(CLIPS_PER_ROUND, capacity)))
        if len(buffer) < FIRST_SHARE * capacity:
            continue
        tracks = [track for clip in buffer for track in clip]
        for _ in range(STEPS_PER_ROUND):
            yield (batch_loss(net.refiner, tracks, rng) for _ in range(BATCHES_PER_STEP))


def batch_loss(refiner: Refiner, tracks: list[Examples], rng: Generator) -> Tensor:
    """The loss of some random tracks, mirrored and transposed at random."""
    chosen: list[Examples] = []
    while sum(track.num_frames for track in chosen) < BATCH_FRAMES:
        chosen.append(tracks[rng.integers(len(tracks))])
    symmetry = Symmetry(*(rng.random(3) < 0.5).tolist())
    batch = mirrored(joined(chosen), symmetry, refiner.template_radius)
    return replay_loss(refiner, batch.to(net_device(refiner)))
