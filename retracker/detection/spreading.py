"""The tracker carries labels into the frames around them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

import numpy as np
from jaxtyping import Complex, Float
from torch import nn

from retracker.detection.body import as_complex
from retracker.media.sources import FrameSource
from retracker.tracking.video import track

REACH = 8  # frames before and after a label; limbs are seldom followed rightly for longer

Given = Mapping[int, Complex[np.ndarray, " N"]]  # by frame, the labels of N points; NaN: none


@dataclass(frozen=True, kw_only=True)
class Spread:
    """The tracks of N points through a stretch of frames. A point that is hidden has confidence 0."""

    frames: range
    points: Complex[np.ndarray, "T N"]
    confidence: Float[np.ndarray, "T N"]


def stretches(labelled: list[int], num_frames: int, reach: int, budget: int) -> list[range]:
    """The frames within reach of labelled ones, and the shortest gaps between, up to ``budget`` in all."""
    ordered = np.unique(labelled)
    gaps = (np.diff(ordered) - 2 * reach - 1).clip(0)
    spare = max(0, budget - (ordered[-1] - ordered[0] + 2 * reach + 1 - gaps.sum()))
    order = np.argsort(gaps, kind="stable")
    is_open = np.zeros(len(gaps), bool)
    is_open[order] = gaps[order].cumsum() > spare
    groups = np.split(ordered, np.flatnonzero(is_open) + 1)
    return [range(max(0, group[0] - reach), min(num_frames, group[-1] + reach + 1)) for group in groups]


def spread(model: nn.Module, clip: FrameSource, frames: range, given: Given) -> Spread:
    """Track the labels that lie in ``frames`` both ways through ``clip``, which holds just these frames."""
    rows = [
        (t - frames.start, n, given[t][n]) for t in given if t in frames for n in labelled_points(given[t])
    ]
    height, width = clip.size()
    queries = [(t, np.clip(z.real, 0, width - 0.01), np.clip(z.imag, 0, height - 0.01)) for t, _, z in rows]
    result = track(model, clip, queries, backward=True, progress=False, names=[str(n) for _, n, _ in rows])

    columns = [int(name) for name in result.names or ()]
    shape = len(result.tracks), len(next(iter(given.values())))
    points, confidence = np.full(shape, np.nan + 0j), np.zeros(shape)
    points[:, columns] = as_complex(result.tracks.double().numpy())
    confidence[:, columns] = (result.confidence * result.visible).numpy()
    return Spread(frames=frames[: shape[0]], points=points, confidence=confidence)


def labelled_points(labels: Complex[np.ndarray, " N"]) -> Iterator[int]:
    return iter(np.flatnonzero(np.isfinite(labels)).tolist())
