"""Train the verifier on what network, patches and motion layers say while the run's clips are tracked.

A verifier that has seen few clips learns them by heart, and vetoes visible points in real video. So training
starts from a verifier that has seen many, and stops where held-out clips stop gaining. It sees no pixels and
no features, so that of another network is a good start.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from operator import itemgetter

import torch
from torch import Tensor

from retracker.benchmarks.tracking import queries_txy
from retracker.devices import net_device
from retracker.progress import with_progress
from retracker.stages.tracker import ReTracker
from retracker.stages.verifier.loss import LabelledEvidence
from retracker.stages.verifier.net import Evidence
from retracker.tracking.video import track
from retracker.training.parts.fitting import Fitting
from retracker.training.parts.held_out import (
    describe_change,
    is_better,
    is_known,
    score,
)
from retracker.training.parts.trainer import Objective, Training
from retracker.training.weight_files import reconfigured, with_part, with_part_of
from retracker.types import VideoSample

NEW_VERIFIER = {"_target_": "retracker.stages.verifier.net.Verifier", "dim": 48, "cues": True}


@dataclass(frozen=True, kw_only=True)
class VerifierFit:
    """The part of ``configs/part/verifier.yaml``, which explains the fields."""

    start: str | None
    from_scratch: bool
    clips: int
    held_out_clips: int
    batch_size: int
    new_lr: float
    loss: Callable[..., Tensor]
    training: Training

    def __call__(self, given: ReTracker, fitting: Fitting) -> ReTracker:
        if not given.tracking.is_on("verifier"):
            fitting.report("verifier: none is fitted, because it or a stage that it needs is switched off")
            return given
        held_out = fitting.held_out_clips(self.held_out_clips)
        if self.from_scratch or (given.verifier is None and self.start is None):
            torch.manual_seed(fitting.seed)
            net = with_part(given, "verifier", NEW_VERIFIER)
            faster = replace(self.training, optimizer=partial(self.training.optimizer, lr=self.new_lr))
            self.train(net, faster, held_out, fitting)
            fitting.report(f"verifier: {describe_change(score(net, held_out), score(given, held_out))}")
            return net

        is_own = given.verifier is not None
        start = given if is_own else with_part_of(given, "verifier", str(self.start))
        net = reconfigured(start, {})
        self.train(net, self.training, held_out, fitting)
        before = score(start, held_out)
        after = score(net, held_out)
        # A verifier that knows this network has the benefit of the doubt; one of another network has not.
        is_taken = is_better(after, before) if is_own else not is_better(before, after)
        verdict = "the trained one is taken" if is_taken else "the one that it started from stays"
        if is_taken and not is_own:
            verdict += f", as that of {self.start} is not clearly better"
        fitting.report(f"verifier: {describe_change(after, before)}; {verdict}")
        return net if is_taken else start

    def train(
        self, net: ReTracker, training: Training, held_out: Sequence[VideoSample], fitting: Fitting
    ) -> None:
        """Record tracks with ``net``, and train its verifier on them."""
        assert net.verifier is not None
        num_clips = fitting.limited(self.clips)
        clips = with_progress(fitting.labelled_clips(num_clips), "tracking", total=num_clips, unit="clips")
        tracks = side_by_side([record(net, clip) for clip in clips])
        validation = side_by_side([record(net, clip) for clip in held_out])
        device = net_device(net)

        def loss(batch: LabelledEvidence) -> Tensor:
            return self.loss(net.verifier, batch.to(device), net.tracking.verifier.max_blend)

        def random_batch() -> LabelledEvidence:
            chosen = torch.randint(tracks.valid.shape[1], (self.batch_size,))
            return tracks.map(lambda x: x[:, chosen])

        objective = Objective(
            name="verifier",
            layers=[net.verifier],
            losses=lambda _: (loss(random_batch()) for _ in count()),
            validate=lambda: {"loss": float(loss(validation))},
        )
        fitting.learn(objective, training)


def record(net: ReTracker, clip: VideoSample) -> LabelledEvidence:
    """What the verifier is given while a clip is tracked."""
    assert net.verifier is not None
    births, points = clip.queries.frame.sort(stable=True)  # the order in which they take the slots
    slots = torch.arange(len(points))
    frames: list[Evidence] = []

    def observe(_: object, inputs: tuple) -> None:
        evidence = inputs[0]
        present = slots.clamp(max=evidence.ncc.shape[1] - 1)  # free slots may be left out
        frames.append(evidence.map(lambda x: x.cpu()[:, present]))

    with net.verifier.register_forward_pre_hook(observe):
        track(net, clip.video, queries_txy(clip), group_size=len(points))
    evidence = frames[0].map(lambda *parts: torch.cat(parts), *frames[1:])
    num_frames, _, height, width = clip.video.shape
    first_recorded = num_frames - len(frames)
    times = births + torch.arange(1, num_frames)[:, None]  # T N
    clamped = times.clamp(max=num_frames - 1)
    return LabelledEvidence(
        evidence=evidence.map(lambda x: x[clamped - first_recorded, slots]),
        xy=clip.tracks[clamped, points] / torch.tensor([width, height]),
        visible=clip.visible[clamped, points],
        valid=(times < num_frames) & is_known(clip)[clamped, points],
    )


def side_by_side(clips: Sequence[LabelledEvidence]) -> LabelledEvidence:
    """The tracks of several clips. Those of shorter clips repeat their last frame, which does not count."""
    times = torch.arange(max(len(clip.valid) for clip in clips))
    padded = []
    for clip in clips:
        length = len(clip.valid)
        longer = clip.map(itemgetter(times.clamp(max=length - 1)))
        padded.append(replace(longer, valid=longer.valid & (times < length)[:, None]))
    return padded[0].map(lambda *parts: torch.cat(parts, dim=1), *padded[1:])
