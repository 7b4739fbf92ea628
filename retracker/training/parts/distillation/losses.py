"""How far the student is from its teacher: in the features of its backbone, and in what it tracks."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import count, islice
from math import sqrt

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.devices import net_device
from retracker.geometry.coords import cell_index, rescale
from retracker.metrics.tracks import METRIC_SIZE, SURE_PIXELS
from retracker.models.network import visible_probability
from retracker.stages.dino.settings import EVERY_FRAME
from retracker.stages.frame import EncodedFrame
from retracker.stages.tracker import ReTracker
from retracker.tracking.online import OnlineTracker
from retracker.training.parts.distillation.data import draw_crops, with_some_cuts
from retracker.training.parts.held_out import is_known
from retracker.types import Estimate, FeaturePyramid, FramePrediction, VideoSample

NUM_STREAMS = 12  # clips that take turns, so that steps do not repeat each other
FRAMES_PER_STEP = 4
WORKING_SIZES = (320, 384, 384)  # pixels
MOST_ENLARGED = 1.25  # as for the packaged weights
PRECISE_PIXELS = 0.5  # scale of the loss of positions
HIDDEN_WEIGHT = 0.1  # of positions that the teacher is not sure of
CELL_WEIGHT = 0.5
BELIEF_WEIGHT = 3.0  # of a refined estimate's certainty and occlusion
ITERATION_DECAY = 0.6  # weight of an iteration, relative to the next
# Shares of the truth in the targets, beside the teacher's.
TRUE_CELL_SHARE = 0.5
TRUE_BELIEF_SHARE = 0.2


@dataclass(frozen=True)
class Truth:
    """The labels of one frame, in pixels of the working size."""

    xy: Float[Tensor, "1 N 2"]
    visible: Bool[Tensor, "1 N"]
    known: Bool[Tensor, "1 N"]  # elsewhere only the teacher counts
    tolerance: float  # within which a position is correct


def backbone_losses(
    student: ReTracker, teacher: ReTracker, clips: Iterator[VideoSample], rng: np.random.Generator
) -> Iterator[Tensor]:
    """For each step, the distance between the features of the two backbones."""
    for crops in draw_crops(clips, rng):
        images = crops.to(net_device(student))
        levels = zip(student.backbone(images).levels, teacher.backbone(images).levels, strict=True)
        distances = [(level.map - target.map).norm(dim=1).mean() for level, target in levels]
        yield torch.stack(distances).sum()


def tracker_losses(
    student: ReTracker, teacher: ReTracker, clips: Iterator[VideoSample], rng: np.random.Generator
) -> Iterator[Tensor]:
    """For each step, the loss of a few frames, each of another clip."""
    clips = with_some_cuts(clips, rng)

    def stream() -> Iterator[Tensor]:
        for clip in clips:
            yield from clip_losses(student, teacher, clip, int(rng.choice(WORKING_SIZES)))

    streams = [stream() for _ in range(NUM_STREAMS)]
    losses = (next(streams[turn % NUM_STREAMS]) for turn in count())
    while True:
        yield torch.stack(list(islice(losses, FRAMES_PER_STEP))).sum()


def clip_losses(
    student: ReTracker, teacher: ReTracker, clip: VideoSample, image_size: int
) -> Iterator[Tensor]:
    """Track a clip with the student; yields the loss of each frame in which there is something to find."""
    height, width = clip.video.shape[-2:]
    size = (height, width)
    working_size = min(image_size, MOST_ENLARGED * (height * width) ** 0.5)
    student_encoder = OnlineTracker(student, working_size, config=EVERY_FRAME)
    teacher_encoder = OnlineTracker(teacher, working_size, config=EVERY_FRAME)
    device = net_device(student)
    queries = clip.queries.to(device)
    known = is_known(clip)
    state = None
    teacher_state = None
    for t, frame in enumerate(clip.video):
        encoded = student_encoder.encode(frame)
        teacher_encoded = teacher_encoder.encode(frame)
        assert isinstance(encoded, EncodedFrame) and isinstance(teacher_encoded, EncodedFrame)
        teacher_features = teacher_encoded.features
        xy = rescale(queries.xy, size, encoded.net_size)[None]
        born = (queries.frame == t)[None]
        if state is not None and teacher_state is not None:
            # Only positions are shared: the teacher cannot read the student's features.
            last = replace(teacher_state.last, xy=state.last.xy)
            teacher_state = replace(teacher_state, last=last, velocity=state.velocity)
        with torch.no_grad():
            target, teacher_state = teacher.step(teacher_features, teacher_state, xy, born)
        prediction, state = student.step(trainable_features(student, encoded.features), state, xy, born)
        state = state.detach()
        if not prediction.supervised.any():
            continue
        truth = Truth(
            xy=rescale(clip.tracks[t], size, encoded.net_size)[None].to(device),
            visible=clip.visible[t][None].to(device),
            known=known[t][None].to(device),
            tolerance=SURE_PIXELS * sqrt(encoded.net_size[0] * encoded.net_size[1]) / METRIC_SIZE,
        )
        yield frame_loss(prediction, target, truth)


def trainable_features(student: ReTracker, features: FeaturePyramid) -> FeaturePyramid:
    """Copies of maps that were made in inference mode, and a matching map through which gradients flow."""
    levels = tuple(replace(level, map=level.map.clone()) for level in features.levels)
    features = replace(features, levels=levels)
    if features.semantic is not None:
        features = replace(features, semantic=replace(features.semantic, map=features.semantic.map.clone()))
    return replace(features, matching=student.coarse.encode(features))


def frame_loss(prediction: FramePrediction, target: FramePrediction, truth: Truth) -> Float[Tensor, ""]:
    """Distance of every iteration from the goal, and cross-entropies of cells and beliefs."""
    is_seen = truth.known & truth.visible
    goal = torch.where(is_seen[..., None], truth.xy, target.refined[-1].xy)
    weight = torch.where(truth.known, is_seen.float(), visible_probability(target.refined[-1]))
    weight = weight.clamp(min=HIDDEN_WEIGHT)
    index, inside = cell_index(prediction.grid, goal)
    share = TRUE_CELL_SHARE * (is_seen & inside)[..., None]
    cells = target.cells.softmax(-1)
    cells = cells.lerp(F.one_hot(index, cells.shape[-1]).float(), share)
    loss = CELL_WEIGHT * F.cross_entropy(prediction.cells.mT, cells.mT, reduction="none")
    loss = loss + belief_loss(prediction.coarse, target.coarse, truth)
    last_of_level = dict(zip(target.levels, target.refined, strict=True))
    # Each iteration needs terms of its own: no gradient reaches it through the estimates of later ones.
    iterations = zip(prediction.levels[::-1], prediction.refined[::-1], strict=True)
    for num_later, (level, estimate) in enumerate(iterations):
        distance = ((estimate.xy - goal).norm(dim=-1) / PRECISE_PIXELS).log1p()
        belief = belief_loss(estimate, last_of_level[level], truth)
        loss = loss + ITERATION_DECAY**num_later * (weight * distance + BELIEF_WEIGHT * belief)
    return loss[prediction.supervised].sum() / loss.numel()


def belief_loss(estimate: Estimate, target: Estimate, truth: Truth) -> Float[Tensor, "1 N"]:
    """Cross-entropy of certainty and occlusion."""
    logits = torch.stack([estimate.certainty, estimate.occlusion])
    targets = torch.stack([target.certainty, target.occlusion]).sigmoid()
    correct = truth.visible & ((estimate.xy - truth.xy).norm(dim=-1) < truth.tolerance)
    targets = targets.lerp(torch.stack([correct, ~truth.visible]).float(), TRUE_BELIEF_SHARE * truth.known)
    return F.binary_cross_entropy_with_logits(logits, targets, reduction="none").sum(0)
