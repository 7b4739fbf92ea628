"""Take turns at tracking clips and at learning from their recordings, as in DAgger (Ross et al. 2011)."""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import islice
from math import sqrt
from typing import Any

import numpy as np
import torch
from numpy.random import Generator
from torch import Tensor

from retracker.backends.slots import GROUP_SIZE
from retracker.data.stream import MAX_DRAWS
from retracker.devices import net_device
from retracker.models.refiner import Refiner
from retracker.stages.tracker import ReTracker
from retracker.tracking.online import OnlineTracker
from retracker.training.parts.fitting import Fitting
from retracker.training.parts.refiner.examples import (
    Examples,
    Source,
    collect,
    joined,
    mirrored,
    stacked,
)
from retracker.training.parts.refiner.recording import Symmetry, replay
from retracker.training.parts.trainer import Objective, Training
from retracker.training.weight_files import reconfigured
from retracker.types import VideoSample

UNAIDED = {f"{stage}.enabled": False for stage in ("returns", "spots", "dots", "verifier")}
CLIPS_PER_ROUND = 12
STEPS_PER_ROUND = 25
FIRST_SHARE = 0.2  # of the buffer is filled before the first step
MAX_WARMUP_SHARE = 0.5  # the shortest runs need a decay, too
REPLAY_TOLERANCE = 0.05  # pixels, on average: volumes have half precision, and tracking may compute in int16


@dataclass(frozen=True, kw_only=True)
class RefinerFit:
    """The part of ``configs/part/refiner.yaml``, which explains the fields."""

    clips: int
    shrink: float
    rows: int
    undone_steps: int
    decay: float
    source: Mapping[str, Any]
    sources: Mapping[str, Mapping[str, Any]]
    loss: Callable[..., Tensor]
    training: Training

    def __call__(self, start: ReTracker, fitting: Fitting) -> ReTracker:
        """A copy of a tracker with another refiner. A stopped run makes its recordings anew."""
        if not start.independent_points:
            raise ValueError(
                "part=refiner replays each track by itself, but this network does not state that its points "
                "are independent; train it with +experiment=fine_tune"
            )
        net = reconfigured(start, {}).requires_grad_(requires_grad=False)
        reference = deepcopy(net.refiner)
        steps = fitting.limited(self.training.steps)
        undone_steps = min(self.undone_steps, steps - 1)

        @torch.no_grad()
        def pull_back(step: int, lr: float) -> None:
            share = 1.0 if step <= undone_steps else self.decay * lr
            for weight, first in zip(net.refiner.parameters(), reference.parameters(), strict=True):
                weight.lerp_(first, share)

        schedule: Any = self.training.schedule
        warmup_share = min(2 * undone_steps / steps, MAX_WARMUP_SHARE)  # it outlasts the undone steps
        schedule = partial(schedule, warmup_share=max(warmup_share, schedule.keywords["warmup_share"]))
        losses = partial(self.losses, net, reference, fitting)
        objective = Objective(name="refiner", layers=[net.refiner], losses=losses, after_step=pull_back)
        fitting.learn(objective, replace(self.training, schedule=schedule))
        return net

    def losses(self, net: ReTracker, reference: Refiner, fitting: Fitting, done: int) -> Iterator[Tensor]:
        """For each step, the loss of a batch from the clips that were tracked last."""
        rng = np.random.default_rng((fitting.seed, done))
        clips = fitting.clips(skipped=done)
        capacity = fitting.limited(self.clips)
        buffer: deque[list[Examples]] = deque(maxlen=capacity)
        while True:
            is_first_round = not buffer
            buffer.extend(islice(self.tracked(net, reference, clips, rng), min(CLIPS_PER_ROUND, capacity)))
            if is_first_round:
                check_replay(net.refiner, buffer[0])
            if len(buffer) < FIRST_SHARE * capacity:
                continue
            tracks = [track for clip in buffer for track in clip]
            for _ in range(STEPS_PER_ROUND):
                rows = list(islice(random_rows(tracks, net.refiner.template_radius, rng), self.rows))
                yield self.loss(net.refiner, stacked(rows).to(net_device(net)))

    def tracked(
        self, net: ReTracker, reference: Refiner, clips: Iterator[tuple[str, VideoSample]], rng: Generator
    ) -> Iterator[list[Examples]]:
        """The examples of each clip, tracked with the present weights. Raises ValueError if none has any."""

        @cache
        def tracker_for(height: int, width: int) -> OnlineTracker:
            image_size = min(net.image_size, self.shrink * sqrt(height * width))
            return OnlineTracker(net, image_size, GROUP_SIZE, config=UNAIDED)

        num_empty = 0
        for name, clip in clips:
            source = Source(**{**self.source, **self.sources.get(name, {})})
            examples = collect(tracker_for(*clip.video.shape[-2:]), reference, clip, source, rng)
            num_empty = 0 if examples else num_empty + 1
            if num_empty == MAX_DRAWS:
                raise ValueError(f"data: {MAX_DRAWS} clips in a row have no labelled track to learn from")
            if examples:
                yield examples


def random_rows(tracks: list[Examples], template_radius: int, rng: Generator) -> Iterator[Examples]:
    """Rows of whole tracks, none longer than the longest track, each mirrored and transposed at random."""
    longest = max(track.num_frames for track in tracks)
    row: list[Examples] = []
    while True:
        track = tracks[rng.integers(len(tracks))]
        if sum(each.num_frames for each in row) + track.num_frames > longest:
            yield mirrored(joined(row), Symmetry(*(rng.random(3) < 0.5).tolist()), template_radius)
            row = []
        row.append(track)


@torch.no_grad()
def check_replay(refiner: Refiner, tracks: list[Examples]) -> None:
    """Raise ValueError unless a refiner makes of its own recordings what it made of the frames."""
    rows = stacked(tracks).to(net_device(refiner))
    error = (replay(refiner, rows.recording)[-1].xy - rows.recording.estimates[-1].xy).norm(dim=-1)
    if not (error * rows.counted).mean() < REPLAY_TOLERANCE:
        raise ValueError(
            f"a {type(refiner).__name__} cannot be replayed: it reads more of a frame than a recording holds"
        )
