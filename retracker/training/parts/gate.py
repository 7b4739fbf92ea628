"""Train the gate of ``returns`` on the second starts of lost points, none of which is accepted meanwhile.

Real videos need no labels: a teacher tracks them unbroken, and ``gaps.py`` then breaks them. The run's
rendered clips add what no teacher could label: look-alikes, and points behind things that move.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import count, pairwise

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.devices import net_device
from retracker.geometry.coords import rescale, scale_256
from retracker.labelling.excerpts import ModelLabels
from retracker.progress import with_progress
from retracker.stages.encoding import tracking_size
from retracker.stages.returns.gate import Attempt, Gate
from retracker.stages.tracker import ReTracker
from retracker.tracking.online import OnlineTracker
from retracker.training.parts.fitting import Fitting
from retracker.training.parts.gaps import Episode, Gaps, unbroken
from retracker.training.parts.trainer import Objective, Training
from retracker.training.weight_files import with_part
from retracker.types import TensorStruct, VideoSample

GATE = "retracker.stages.returns.gate.Gate"
RECORDING = {"returns.enabled": True, "returns.try_probability": 0.0, "returns.accept_probability": 1.0}
HELD_OUT_EVERY = 8  # one clip in so many validates


@dataclass(frozen=True, kw_only=True)
class LabelledAttempts(TensorStruct):
    """Second starts that have clearly found their point, or clearly have not."""

    attempt: Attempt
    is_right: Bool[Tensor, " n"]


@dataclass(frozen=True, kw_only=True)
class GateFit:
    """The part of ``configs/part/gate.yaml``, which explains the fields."""

    dim: int
    clips: int
    unbroken_frames: int
    videos: ModelLabels
    video_clips: int
    video_frames: int
    gaps: Gaps
    right_px: float
    wrong_px: float
    least_attempts: int
    batch_size: int
    training: Training

    def __call__(self, given: ReTracker, fitting: Fitting) -> ReTracker:
        if not given.tracking.is_on("returns"):
            fitting.report("gate: none is fitted, because its stage or one that it needs is switched off")
            return given
        torch.manual_seed(fitting.seed)
        net = with_part(given, "gate", {"_target_": GATE, "dim": self.dim})
        clips = self.record_clips(net, fitting)
        held_out = joined(clips[::HELD_OUT_EVERY])
        attempts = joined(clip for index, clip in enumerate(clips) if index % HELD_OUT_EVERY)
        if held_out is None or attempts is None or len(attempts.is_right) < self.least_attempts:
            fitting.report("gate: none is fitted, because too few points were lost; it needs more clips")
            return given
        self.train(net, attempts, held_out, fitting)
        fitting.report(f"gate: {describe(net, held_out)}")
        return net

    def record_clips(self, net: ReTracker, fitting: Fitting) -> list[LabelledAttempts | None]:
        """The attempts in each clip of the run's data, and then in each of the real videos."""
        rng = np.random.default_rng(fitting.seed)
        num_clips, device = fitting.limited(self.clips), str(net_device(net))
        real = self.videos.clips(fitting.limited(self.video_clips), self.video_frames, device, fitting.report)

        def episodes() -> Iterator[list[Episode]]:
            for other, clip in pairwise(map(unbroken, fitting.labelled_clips(num_clips + 1))):
                yield [clip.map(lambda x: x[: self.unbroken_frames]), self.gaps.episode(clip, other, rng)]
            for sample in real:  # clips of one video would show its points where they count as absent
                others = [other for other in real if video_of(other) != video_of(sample)]
                ground = unbroken(others[rng.integers(len(others))]) if others else clip
                yield [self.gaps.episode(unbroken(sample), ground, rng)]

        total = num_clips + len(real)
        return [
            joined(attempts for episode in of_clip for attempts in self.record(net, episode))
            for of_clip in with_progress(episodes(), "tracking", total=total, unit="clips")
        ]

    def record(self, net: ReTracker, episode: Episode) -> Iterator[LabelledAttempts]:
        """What the gate is asked while an episode is tracked, frame by frame."""
        assert net.gate is not None
        size = episode.video.shape[-2], episode.video.shape[-1]
        net_size = tracking_size(net, size, None)
        tracker = OnlineTracker(net, group_size=max(1, episode.tracks.shape[1]), config=RECORDING)
        tracker.add_queries(episode.tracks[0])
        asked: list[Attempt] = []
        with net.gate.register_forward_pre_hook(lambda _, inputs: asked.append(inputs[0])):
            for t, frame in enumerate(episode.video):
                tracker.step(frame)
                if not asked:
                    continue
                attempt = asked.pop().map(lambda x: x.cpu().clone())
                slots = attempt.slots.clamp(max=episode.tracks.shape[1] - 1)  # free slots are not tried
                error = (rescale(attempt.xy, net_size, size) - episode.tracks[t, slots]).norm(dim=1)
                error = error / scale_256(episode.video)
                is_right = episode.visible[t, slots] & (error < self.right_px)
                is_wrong = episode.hidden[t, slots] | (episode.visible[t, slots] & (error > self.wrong_px))
                is_repeated = F.pad(attempt.slots.diff() == 0, (1, 0))
                counts = attempt.is_tried & ~is_repeated & (is_right | is_wrong)
                yield LabelledAttempts(attempt=attempt, is_right=is_right).map(lambda x, rows=counts: x[rows])

    def train(
        self, net: ReTracker, attempts: LabelledAttempts, held_out: LabelledAttempts, fitting: Fitting
    ) -> None:
        gate = net.gate
        assert gate is not None

        def random_batch() -> LabelledAttempts:
            chosen = torch.randint(len(attempts.is_right), (self.batch_size,))
            return attempts.map(lambda x: x[chosen])

        objective = Objective(
            name="gate",
            layers=[gate],
            losses=lambda _: (gate_loss(gate, random_batch()) for _ in count()),
            validate=lambda: {"loss": float(gate_loss(gate, held_out))},
        )
        fitting.learn(objective, self.training)


def video_of(clip: VideoSample) -> str:
    """The name of a model-labelled clip, without its number."""
    return str(clip.name).rpartition("/")[0]


def gate_loss(gate: Gate, batch: LabelledAttempts) -> Float[Tensor, ""]:
    """The cross-entropy of both answers: before the second start, and after it."""
    batch = batch.to(net_device(gate))
    logits = torch.stack([gate.screen(batch.attempt.proposal_cues), gate(batch.attempt)])
    return F.binary_cross_entropy_with_logits(logits, batch.is_right.float().expand_as(logits))


def describe(net: ReTracker, held_out: LabelledAttempts) -> str:
    """How the gate decides with the tracker's thresholds."""
    assert net.gate is not None
    rules, batch = net.tracking.returns, held_out.to(net_device(net))
    is_tried = net.gate.screen(batch.attempt.proposal_cues).sigmoid() >= rules.try_probability
    is_accepted = is_tried & (net.gate(batch.attempt).sigmoid() > rules.accept_probability)
    right, wrong = (100 * is_accepted[rows].float().mean() for rows in (batch.is_right, ~batch.is_right))
    return f"it accepts {right:.1f} % of the right held-out starts, and {wrong:.1f} % of the wrong ones"


def joined(parts: Iterable[LabelledAttempts | None]) -> LabelledAttempts | None:
    """All attempts in one record; None if there is none."""
    filled: Sequence[LabelledAttempts] = [part for part in parts if part is not None and len(part.is_right)]
    return filled[0].map(lambda *tensors: torch.cat(tensors), *filled[1:]) if filled else None
