"""Recorded tracks with their labels: which of them to keep, and their loss."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from operator import itemgetter

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from numpy.random import Generator
from torch import Tensor

from retracker.devices import net_device
from retracker.geometry.coords import rescale
from retracker.metrics.tracks import SURE_PIXELS
from retracker.models.refiner import Refiner
from retracker.stages.encoding import tracking_size
from retracker.tracking.online import OnlineTracker
from retracker.training.parts.refiner.recording import Recording, Symmetry, record, replay
from retracker.types import Estimate, TensorStruct, VideoSample

LOST_PIXELS = 20.0  # beyond which a point is lost; with less, the refiner would not learn to undo drift
LOST_FRAMES = 5  # that are kept of a point that is lost for good
EASY_WEIGHT = 0.15  # of a track without any error, in choosing those to keep
HARD_PIXELS = 12.0  # error from which a frame counts as no harder
REACH_CELLS = 6.0  # from which an iteration cannot see its point
OUTLIER_CELLS = 2.0  # from which errors count less; with less, points keep to their memory and drift
OCCLUDED_WEIGHT = 0.2  # of positions
UNGUIDED_RETENTION = 0.3  # weight of the starting refiner's position where no label is within reach
BELIEF_RETENTION = 0.2  # share of its certainty and occlusion in the targets
BELIEF_WEIGHT = 2.0


@dataclass(frozen=True, kw_only=True)
class Source:
    """How the clips of one dataset are learnt from."""

    num_tracks: int  # that are kept of a clip
    retention: float  # weight of the starting refiner's positions as a second target
    label_noise: float  # pixels within which the loss of positions is quadratic
    num_repeats: int  # entries that each of its tracks gets in the replay buffer


@dataclass(frozen=True, kw_only=True)
class Examples(TensorStruct):
    """A recording and its targets, in pixels of the working size."""

    recording: Recording
    reference: tuple[Estimate, ...]  # what the starting refiner makes of it
    xy: Float[Tensor, "L F 2"]
    visible: Bool[Tensor, "L F"]
    labelled: Bool[Tensor, "L F"]
    counted: Bool[Tensor, "L F"]  # all frames but those of queries
    retention: Float[Tensor, "L F"]  # these two: ``Source``
    label_noise: Float[Tensor, "L F"]

    @property
    def num_frames(self) -> int:
        return self.xy.shape[1]

    @property
    def recorded_error(self) -> Float[Tensor, "L F"]:
        return (self.recording.estimates[-1].xy - self.xy).norm(dim=-1)


def collect(
    tracker: OnlineTracker, reference: Refiner, clip: VideoSample, source: Source, rng: Generator
) -> list[Examples]:
    """Track a clip, and keep some of its tracks: the harder, the more likely."""
    size = (clip.video.shape[-2], clip.video.shape[-1])
    true_xy = rescale(clip.tracks, size, tracking_size(tracker.model, size, tracker.image_size))
    points = rng.permutation(clip.visible[:-1].any(0).nonzero()[:, 0].numpy())[: tracker.group_size].tolist()
    if not points:
        return []
    queries = clip.queries.map(lambda x: x[points])
    tracks = []
    for point, recording in zip(points, record(tracker, clip.video, queries), strict=True):
        frames = torch.arange(int(clip.queries.frame[point]), len(clip.video))[None]
        track = Examples(
            recording=recording,
            reference=(),
            xy=true_xy[frames, point],
            visible=clip.visible[frames, point],
            labelled=(clip.labelled & clip.located)[frames, point],
            counted=frames > frames[0, 0],
            retention=torch.full(frames.shape, source.retention),
            label_noise=torch.full(frames.shape, source.label_noise),
        )
        tracks.append(until_lost(track))

    weights = torch.stack([EASY_WEIGHT + difficulty(track) for track in tracks]).double().numpy()
    count = min(len(tracks), source.num_tracks)
    chosen = rng.choice(len(tracks), count, replace=False, p=weights / weights.sum())
    return source.num_repeats * with_reference([tracks[index] for index in chosen], reference)


def until_lost(track: Examples) -> Examples:
    """A point on a look-alike seems right and is wrong: such frames would lower certainty everywhere."""
    is_held = (track.visible & (track.recorded_error < LOST_PIXELS)) | ~track.counted
    last_held = int(is_held[0].nonzero().max())
    return excerpt(track, 0, last_held + 1 + LOST_FRAMES)


def difficulty(track: Examples) -> Float[Tensor, ""]:
    return (track.recorded_error.clamp(max=HARD_PIXELS).log1p() * track.visible).mean()


@torch.no_grad()
def with_reference(tracks: Sequence[Examples], reference: Refiner) -> list[Examples]:
    """The tracks with the reference's estimates, copied so that the clip's other tracks are freed."""
    rows = stacked(tracks)
    estimates = replay(reference, rows.recording.to(net_device(reference)))
    rows = replace(rows, reference=tuple(estimate.map(Tensor.cpu) for estimate in estimates))
    places = ((slice(row, row + 1), slice(track.num_frames)) for row, track in enumerate(tracks))
    return [rows.map(itemgetter(place)).map(Tensor.clone) for place in places]


def excerpt(examples: Examples, first: int, end: int) -> Examples:
    return examples.map(lambda x: x[:, first:end])


def joined(tracks: Sequence[Examples]) -> Examples:
    return tracks[0].map(lambda *parts: torch.cat(parts, dim=1), *tracks[1:])


def stacked(rows: Sequence[Examples]) -> Examples:
    """Rows below each other. Shorter ones repeat their last frame, which does not count."""
    frames = torch.arange(max(row.num_frames for row in rows))
    padded = []
    for row in rows:
        longer = row.map(itemgetter((slice(None), frames.clamp(max=row.num_frames - 1))))
        padded.append(replace(longer, counted=longer.counted & (frames < row.num_frames)))
    return padded[0].map(lambda *parts: torch.cat(parts), *padded[1:])


def mirrored(examples: Examples, symmetry: Symmetry, template_radius: int) -> Examples:
    return replace(
        examples,
        recording=symmetry.of_recording(examples.recording, template_radius),
        reference=tuple(map(symmetry.of_estimate, examples.reference)),
        xy=symmetry.of_points(examples.xy),
    )


def replay_loss(refiner: Refiner, examples: Examples) -> Float[Tensor, ""]:
    """The mean over iterations and frames. Each iteration learns from the labels and from the reference."""
    losses = []
    for i, estimate in enumerate(replay(refiner, examples.recording)):
        stride = examples.recording.strides[refiner.level_of_iteration[i]]
        position = position_loss(estimate, examples, i, stride)
        losses.append(position + BELIEF_WEIGHT * belief_loss(estimate, examples, i))
    return (torch.stack(losses) * examples.counted).mean()


def position_loss(
    estimate: Estimate, examples: Examples, iteration: int, stride: float
) -> Float[Tensor, "L F"]:
    start = examples.recording.estimates[iteration]
    is_guided = examples.labelled & ((start.xy - examples.xy).norm(dim=-1) < REACH_CELLS * stride)
    error = ((estimate.xy - examples.xy).square().sum(-1) + examples.label_noise.square()).sqrt()
    outlier = OUTLIER_CELLS * stride
    from_label = outlier * (error / outlier).log1p() * torch.where(examples.visible, 1.0, OCCLUDED_WEIGHT)
    change = F.smooth_l1_loss(estimate.xy, examples.reference[iteration].xy, reduction="none").sum(-1)
    return is_guided * from_label + (examples.retention + UNGUIDED_RETENTION * ~is_guided) * change.log1p()


def belief_loss(estimate: Estimate, examples: Examples, iteration: int) -> Float[Tensor, "L F"]:
    """Cross-entropy of certainty and occlusion."""
    reference = examples.reference[iteration]
    is_right = examples.visible & ((estimate.xy - examples.xy).norm(dim=-1) < SURE_PIXELS)
    truth = torch.stack([is_right, ~examples.visible]).float()
    believed = torch.stack([reference.certainty, reference.occlusion]).sigmoid()
    targets = believed.lerp(truth, (1 - BELIEF_RETENTION) * examples.labelled)
    logits = torch.stack([estimate.certainty, estimate.occlusion])
    return F.binary_cross_entropy_with_logits(logits, targets, reduction="none").sum(0)
