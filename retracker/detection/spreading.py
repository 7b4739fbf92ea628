"""The tracker carries labels into the frames around them."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from jaxtyping import Complex, Float
from torch import Tensor, nn

from retracker.detection.body import as_complex
from retracker.media.sources import FrameSource
from retracker.tracking.video import track

REACH = 8  # frames before and after a label; limbs are seldom followed rightly for longer
BLOCK_BYTES = 2**28  # of frames that are read together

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


class Excerpt(Sequence):
    """Some frames of a source, which are read a few at a time: all of them may not fit into memory."""

    def __init__(self, source: FrameSource, frames: range) -> None:
        self._source, self._frames = source, frames
        height, width = source.size()
        self._length = max(1, BLOCK_BYTES // (3 * height * width))
        self._block: tuple[int, Tensor] = -1, torch.zeros(0)

    def __len__(self) -> int:
        return len(self._frames)

    def __getitem__(self, index: Any) -> Any:
        number, place = divmod(range(len(self))[index], self._length)
        block = self._block  # the tracker reads ahead in another thread
        if block[0] != number:
            block = self._block = (
                number,
                self._source.read(self._frames[number * self._length :][: self._length]),
            )
        return block[1][place].clone()


def labelled_points(labels: Complex[np.ndarray, " N"]) -> Iterator[int]:
    return iter(np.flatnonzero(np.isfinite(labels)).tolist())
