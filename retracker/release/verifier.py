"""Train ``models/verifier.py`` on what network, patches and motion layers say in rendered clips.

A verifier that has seen few clips learns them by heart, and vetoes visible points in real video. So training
starts from the tracker's verifier if it has one, and stops where held-out clips stop gaining.
"""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.benchmarks.tracking import queries_txy
from retracker.checkpoint import build_net, tracker_tensors
from retracker.checkpoint.settings import with_settings
from retracker.data.arena import Arena
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.sprites import Sprites
from retracker.devices import net_device
from retracker.metrics.tracks import METRIC_SIZE, SURE_PIXELS
from retracker.release.held_out import Scores, is_better, progress, score
from retracker.stages.tracker import ReTracker
from retracker.stages.verifier.net import Evidence
from retracker.tracking.checks import check_tracker
from retracker.tracking.groups import GROUP_SIZE
from retracker.tracking.video import track
from retracker.types import TensorStruct, VideoSample

SEED = 27182818  # far from any training run's
NUM_FRAMES = 40
NUM_POINTS = 48
NEW_VERIFIER = {"_target_": "retracker.stages.verifier.net.Verifier", "dim": 48, "cues": True}
STAGES = ("patches.enabled", "patches.follow", "motion.enabled", "verifier.enabled")  # that it needs
BATCH_SIZE = 128  # tracks
LEARNING_RATE = 5e-3  # of a new verifier
FINE_TUNING_RATE = 5e-4
WEIGHT_DECAY = 0.05
PRECISE_PIXELS = 0.1  # at 256 x 256: scale of the loss of positions
CHECK_EVERY = 25  # steps between two losses on the held-out clips
PATIENCE = 8  # such checks without a new lowest loss, after which training stops
HELD_OUT_CLIPS = (4, 16)  # a quarter as many as are trained on, within these limits


@dataclass(frozen=True, kw_only=True)
class LabelledEvidence(TensorStruct):
    """Tracks that each begin in the frame after their query."""

    evidence: Evidence
    xy: Float[Tensor, "T N 2"]  # true, as fractions of the frame's width and height
    visible: Bool[Tensor, "T N"]
    valid: Bool[Tensor, "T N"]  # not beyond the clip's end


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """The tracker to keep, and the scores of the given and of the trained one on held-out clips."""

    net: ReTracker
    best_step: int
    before: Scores
    after: Scores
    is_trained: bool  # False: the given verifier stays, as the trained one is not clearly better


def train_verifier(
    start: ReTracker, num_clips: int, steps: int, textures: str | None, *, from_scratch: bool
) -> Outcome:
    """Train a verifier for ``start``, whose other weights stay as they are.

    If ``start`` has one, that is trained further and replaced only by a better one, unless ``from_scratch``.
    """
    is_new = from_scratch or start.verifier is None
    torch.manual_seed(SEED)
    net = with_verifier(start, is_new=is_new)
    fewest, most = HELD_OUT_CLIPS
    held_out = list(render(min(max(num_clips // 4, fewest), most), textures, SEED + 1))
    clips = progress(render(num_clips, textures, SEED), "tracking", total=num_clips)
    training = concatenate([record(net, clip) for clip in clips])
    validation = concatenate([record(net, clip) for clip in held_out])
    best_step = fit(net, training, validation, steps, LEARNING_RATE if is_new else FINE_TUNING_RATE)
    before = score(start, held_out)
    after = score(net, held_out)
    is_trained = is_new or is_better(after, before)
    return Outcome(
        net=net if is_trained else start,
        best_step=best_step,
        before=before,
        after=after,
        is_trained=is_trained,
    )


def with_verifier(start: ReTracker, *, is_new: bool) -> ReTracker:
    """A copy of a tracker with its own verifier or a random one, and with the stages that feed it."""
    config = with_settings(start.config, dict.fromkeys(STAGES, True))
    if is_new:
        config["verifier"] = NEW_VERIFIER
    net = check_tracker(build_net(config)).eval().to(net_device(start))
    net.load_state_dict(net.state_dict() | (tracker_tensors(start) if is_new else start.state_dict()))
    net.config = config
    return net


def render(count: int, textures: str | None, seed: int) -> Iterator[VideoSample]:
    """Rooms, sprites and the arena in turn; the last tenth are easy, and have mostly static cameras."""
    shared = {"length": count, "num_frames": NUM_FRAMES, "num_points": NUM_POINTS, "seed": seed}
    hard = Synthetic(difficulty="hard", size=256, **shared)
    mixed = Synthetic(difficulty="train", size=256, **shared)
    easy = Synthetic(difficulty="easy", size=256, locked=0.7, **shared)
    sprites = Sprites(textures, size=256, pace=[0.3, 2.0], **shared)
    swarm, creatures, others = (
        Arena(textures, size=256, pace=[0.5, 1.4], kinds=kinds, held_out=False, **shared)
        for kinds in (["swarm"], ["creatures"], ["animals", "walkers", "balls"])
    )
    turns = (hard, sprites, swarm, creatures, mixed, sprites, creatures, others)
    for index in range(count):
        dataset = turns[index % len(turns)] if index < 0.9 * count else easy
        yield dataset[index]


def record(net: ReTracker, clip: VideoSample) -> LabelledEvidence:
    """What the verifier is given while a clip of at most one group of points is tracked."""
    assert net.verifier is not None
    frames: list[Evidence] = []
    with net.verifier.register_forward_pre_hook(lambda _, inputs: frames.append(inputs[0].map(pad_slots))):
        track(net, clip.video, queries_txy(clip))
    evidence = frames[0].map(lambda *parts: torch.cat(parts).cpu(), *frames[1:])
    births, points = clip.queries.frame.sort(stable=True)  # the order in which they take the slots
    slots = torch.arange(len(points))
    num_frames, _, height, width = clip.video.shape
    first_recorded = num_frames - len(frames)
    times = births + torch.arange(1, num_frames)[:, None]  # T N
    clamped = times.clamp(max=num_frames - 1)
    return LabelledEvidence(
        evidence=evidence.map(lambda x: x[clamped - first_recorded, slots]),
        xy=clip.tracks[clamped, points] / torch.tensor([width, height]),
        visible=clip.visible[clamped, points],
        valid=times < num_frames,
    )


def pad_slots(values: Tensor) -> Tensor:
    """A copy (1 N ...) with a column for every slot: a group may compute only those that are occupied."""
    empty = values.new_zeros(1, GROUP_SIZE - values.shape[1], *values.shape[2:])
    return torch.cat([values, empty], dim=1)


def concatenate(clips: Sequence[LabelledEvidence]) -> LabelledEvidence:
    """The tracks of several clips of one length, side by side."""
    return clips[0].map(lambda *parts: torch.cat(parts, dim=1), *clips[1:])


def verifier_loss(net: ReTracker, batch: LabelledEvidence) -> Float[Tensor, ""]:
    """Cross-entropy of being visible and close, plus the error of the positions that are."""
    assert net.verifier is not None
    batch = batch.to(net_device(net))
    xy, probability, _ = net.verifier(batch.evidence, None, net.tracking.verifier.max_blend)
    error = METRIC_SIZE * (xy / batch.evidence.extent - batch.xy).norm(dim=-1)
    correct = (batch.visible & (error < SURE_PIXELS)).float()
    entropy = F.binary_cross_entropy(probability, correct, reduction="none")
    return (entropy + correct * (error / PRECISE_PIXELS).log1p())[batch.valid].mean()


def fit(
    net: ReTracker, training: LabelledEvidence, validation: LabelledEvidence, steps: int, lr: float
) -> int:
    """Leave the verifier with the weights of the lowest loss on ``validation``; returns their step."""
    verifier = net.verifier
    assert verifier is not None
    best_loss = float(verifier_loss(net, validation))
    best_step = 0
    best_weights = deepcopy(verifier.state_dict())
    weights = list(verifier.requires_grad_().parameters())
    optimizer = torch.optim.AdamW(weights, lr, weight_decay=WEIGHT_DECAY)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, steps)
    for step in progress(range(1, steps + 1), "training"):
        tracks = torch.randint(training.valid.shape[1], (BATCH_SIZE,))
        optimizer.zero_grad()
        verifier_loss(net, training.map(lambda x, tracks=tracks: x[:, tracks])).backward()
        torch.nn.utils.clip_grad_norm_(weights, 1.0)
        optimizer.step()
        schedule.step()
        if step % CHECK_EVERY and step < steps:
            continue
        with torch.no_grad():
            loss = float(verifier_loss(net, validation))
        if loss < best_loss:
            best_loss = loss
            best_step = step
            best_weights = deepcopy(verifier.state_dict())
        elif step - best_step >= PATIENCE * CHECK_EVERY:
            break
    verifier.requires_grad_(requires_grad=False)
    verifier.load_state_dict(best_weights)
    return best_step
