"""How far the student is from its teacher: in the features of its backbone, and in what it tracks."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import count, islice

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.devices import net_device
from retracker.geometry.coords import cell_index, rescale, scale_256
from retracker.metrics.tracks import SURE_PIXELS
from retracker.models.network import visible_probability
from retracker.release.distil.data import NUM_POINTS, Clip, draw_clips, draw_crops
from retracker.stages.tracker import ReTracker
from retracker.tracking.online import OnlineTracker
from retracker.types import Estimate, FeaturePyramid, FramePrediction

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
    tolerance: float  # within which a position is correct


def backbone_losses(
    student: ReTracker, teacher: ReTracker, folder: str | None, seed: int
) -> Iterator[Iterator[Tensor]]:
    """For each step, the distance between the features of the two backbones."""
    for crops in draw_crops(folder, seed):
        images = crops.to(net_device(student))
        levels = zip(student.backbone(images).levels, teacher.backbone(images).levels, strict=True)
        distances = [(level.map - target.map).norm(dim=1).mean() for level, target in levels]
        yield iter([torch.stack(distances).sum()])


def tracker_losses(
    student: ReTracker, teacher: ReTracker, folder: str | None, seed: int
) -> Iterator[Iterator[Tensor]]:
    """For each step, the losses of a few frames, each of another clip."""
    rng = np.random.default_rng(seed)
    clips = draw_clips(folder, seed, rng)

    def stream() -> Iterator[Tensor]:
        for clip in clips:
            yield from clip_losses(student, teacher, clip, int(rng.choice(WORKING_SIZES)))

    streams = [stream() for _ in range(NUM_STREAMS)]
    losses = (next(streams[turn % NUM_STREAMS]) for turn in count())
    while True:
        yield islice(losses, FRAMES_PER_STEP)


def clip_losses(student: ReTracker, teacher: ReTracker, clip: Clip, image_size: int) -> Iterator[Tensor]:
    """Track a clip with the student; yields the loss of each frame in which there is something to find."""
    height, width = clip.video.shape[-2:]
    size = (height, width)
    working_size = min(image_size, MOST_ENLARGED * (height * width) ** 0.5)
    student_encoder = OnlineTracker(student, working_size)
    teacher_encoder = OnlineTracker(teacher, working_size)
    device = net_device(student)
    queries = clip.queries.to(device)
    state = None
    teacher_state = None
    for t, frame in enumerate(clip.video):
        encoded = student_encoder.encode(frame)
        teacher_features = teacher_encoder.encode(frame).features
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
        truth = None
        if clip.tracks is not None and clip.visible is not None:
            tolerance = SURE_PIXELS * scale_256(encoded.grey_levels[0][0])
            true_xy = rescale(clip.tracks[t], size, encoded.net_size)
            truth = Truth(true_xy[None].to(device), clip.visible[t][None].to(device), tolerance)
        yield frame_loss(prediction, target, truth)


def trainable_features(student: ReTracker, features: FeaturePyramid) -> FeaturePyramid:
    """Copies of maps that were made in inference mode, and a matching map through which gradients flow."""
    levels = tuple(replace(level, map=level.map.clone()) for level in features.levels)
    features = replace(features, levels=levels)
    if features.semantic is not None:
        features = replace(features, semantic=replace(features.semantic, map=features.semantic.map.clone()))
    return replace(features, matching=student.coarse.encode(features))


def frame_loss(
    prediction: FramePrediction, target: FramePrediction, truth: Truth | None
) -> Float[Tensor, ""]:
    """Distance of every iteration from the goal, and cross-entropies of cells and beliefs."""
    goal = target.refined[-1].xy
    weight = visible_probability(target.refined[-1]).clamp(min=HIDDEN_WEIGHT)
    cells = target.cells.softmax(-1)
    if truth is not None:
        goal = torch.where(truth.visible[..., None], truth.xy, goal)
        weight = torch.where(truth.visible, 1.0, HIDDEN_WEIGHT)
        index, inside = cell_index(prediction.grid, goal)
        share = TRUE_CELL_SHARE * (truth.visible & inside)[..., None]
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
    return loss[prediction.supervised].sum() / NUM_POINTS


def belief_loss(estimate: Estimate, target: Estimate, truth: Truth | None) -> Float[Tensor, "1 N"]:
    """Cross-entropy of certainty and occlusion."""
    logits = torch.stack([estimate.certainty, estimate.occlusion])
    targets = torch.stack([target.certainty, target.occlusion]).sigmoid()
    if truth is not None:
        correct = truth.visible & ((estimate.xy - truth.xy).norm(dim=-1) < truth.tolerance)
        targets = targets.lerp(torch.stack([correct, ~truth.visible]).float(), TRUE_BELIEF_SHARE)
    return F.binary_cross_entropy_with_logits(logits, targets, reduction="none").sum(0)
