"""Check a data set: missing and broken files, statistics of its labels, and reading speed."""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.utils.data import Dataset

from retracker.data.augment import has_supervision
from retracker.data.recordings import NoUsablePoints, Pairs, Recordings, frames_across
from retracker.data.storage import CORRUPT
from retracker.data.supervision import query_points, supervised_clip
from retracker.types import VideoSample

PAIR_POINTS = 512  # per pair: enough to estimate its overlap to a few percent
MAX_VALUES = 1024  # kept per clip of each distribution: 10^5 clips take 3 GB
MASKS = ("visible", "labelled", "located")


@dataclass(frozen=True, kw_only=True)
class DatasetPart:
    """One item of a data set, or some frames of one of its recordings."""

    index: int
    frames: Sequence[int] | None = None


class Inspection:
    """Collects what ``count`` and ``read`` find in the items of a data set."""

    def __init__(self, dataset: Any) -> None:
        self.dataset, self.labels = dataset, LabelStatistics()
        self.scenes: set[str] = set()
        self.num_frames, self.seconds = 0, 0.0
        self.first_parts: dict[int, DatasetPart] = {}  # of each item that could be read
        self.faults: list[dict] = []
        self.unusable: list[dict] = []  # valid files without a visible point
        self.num_checked = 0  # items that were read without a fault
        self.num_unlearnable = 0  # of those: no point is visible before a frame with a label of it

    def count(self, index: int) -> None:
        """Count the scene and the frames of a recording or pair, from file names alone."""
        self.scenes.add(self.dataset.scene(index))
        try:
            self.num_frames += _num_frames(self.dataset, index) if isinstance(self.dataset, Recordings) else 0
        except CORRUPT as error:
            self.faults.append(_fault(index, error))

    def read(self, index: int, num_frames: int, rng: np.random.Generator, *, whole: bool) -> None:
        """Read the ``parts_of`` an item, up to its first fault."""
        can_learn = not isinstance(self.dataset, Recordings)  # training draws the points of others itself
        try:
            is_sparse = not can_learn and self.dataset.label_spans(index) is not None
            for part in parts_of(self.dataset, index, num_frames, rng, whole=whole):
                start = time.perf_counter()
                try:
                    clip = excerpt(self.dataset, part)
                except NoUsablePoints as error:
                    self.unusable += [] if is_sparse and whole else [_fault(index, error)]
                    continue
                self.seconds += time.perf_counter() - start
                self.labels.add(clip)
                self.first_parts.setdefault(index, part)
                # Windows that are not laid as in training cannot tell.
                can_learn |= is_sparse or num_frames == 1 or bool(has_supervision(clip).any())
        except NoUsablePoints as error:
            self.unusable.append(_fault(index, error))
        except CORRUPT as error:
            self.faults.append(_fault(index, error))
            return
        self.num_checked += 1
        self.num_unlearnable += not can_learn

    def report(self) -> dict[str, Any]:
        """The findings as JSON."""
        kinds = {"pair": Pairs, "recording": Recordings, "clip": object}
        counts, seconds = self.labels.counts, max(self.seconds, 1e-9)
        return {
            "kind": next(name for name, kind in kinds.items() if isinstance(self.dataset, kind)),
            "items": len(self.dataset),
            "scenes": len(self.scenes) or None,
            "frames": self.num_frames if isinstance(self.dataset, Recordings) else None,
            "items_read": len(self.first_parts),
            "items_unlearnable": self.num_unlearnable,
            "labels_without_video": getattr(self.dataset, "left_out", []),
            "unusable": self.unusable,
            "faults": self.faults,
            "labels": self.labels.summary() if self.first_parts else None,
            "clips_per_second": counts["clips"] / seconds,
            "frames_per_second": counts["frames"] / seconds,
        }


def parts_of(
    dataset: Dataset, index: int, num_frames: int, rng: np.random.Generator, *, whole: bool = False
) -> Iterator[DatasetPart]:
    """What to read of an item: of a recording, a random window of ``num_frames``, or all windows.

    Between sparse labels, the random window is laid as in training.
    """
    if not isinstance(dataset, Recordings):
        yield DatasetPart(index=index)
        return
    total = _num_frames(dataset, index)
    if not whole and (spans := dataset.label_spans(index)) is not None:
        frames = frames_across(spans[rng.integers(len(spans))].tolist(), num_frames, stride=1)
        yield DatasetPart(index=index, frames=[frame for frame in frames if frame < total])
        return
    starts = range(0, total, num_frames) if whole else [int(rng.integers(max(1, total - num_frames + 1)))]
    for start in starts:
        yield DatasetPart(index=index, frames=range(start, min(start + num_frames, total)))


def excerpt(dataset: Dataset, part: DatasetPart) -> VideoSample:
    """Read one part as a clip; a pair as two frames, with random points in the first."""
    if isinstance(dataset, Recordings) and part.frames is not None:
        return dataset.read(part.index, part.frames)
    if isinstance(dataset, Pairs):
        pair = dataset[part.index]
        xy = query_points(pair, PAIR_POINTS, np.random.default_rng(part.index))
        return supervised_clip(pair, xy, dense=False)
    return dataset[part.index]


def stratified_indices(total: int, limit: int, rng: np.random.Generator) -> list[int]:
    """Up to ``limit`` of ``total`` indices in ascending order: a random one from each of equal intervals."""
    if total <= limit:
        return list(range(total))
    edges = np.linspace(0, total, limit + 1).astype(int)
    return rng.integers(edges[:-1], edges[1:]).tolist()


def _num_frames(recordings: Recordings, index: int) -> int:
    total = recordings.num_frames(index)
    if total < 1:
        raise FileNotFoundError(f"a recording of the scene {recordings.scene(index)} has no frames")
    return total


def _fault(index: int, error: Exception) -> dict:
    reason = " ".join(str(error).split()) or type(error).__name__
    return {"index": index, "reason": reason, "missing": isinstance(error, FileNotFoundError)}


class LabelStatistics:
    """Counts and distributions of the labels of many clips."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.sizes: set[tuple[int, int]] = set()
        self.points: list[int] = []  # per clip
        self.overlaps: list[float] = []  # per clip: the visible share of the labels of its last frame
        self.values: dict[str, list[Tensor]] = defaultdict(list)  # per clip: a subsample of each distribution

    def add(self, clip: VideoSample) -> None:
        (num_frames, num_points), (height, width) = clip.visible.shape, clip.video.shape[-2:]
        self.counts.update(clips=1, frames=num_frames, labels=num_frames * num_points)
        self.counts.update({name: int(getattr(clip, name).sum()) for name in MASKS})
        self.sizes.add((height, width))
        self.points.append(num_points)
        self.overlaps.append(clip.visible[-1].sum().item() / max(1, clip.labelled[-1].sum().item()))

        both = clip.visible[1:] & clip.visible[:-1]  # T-1 N
        motion = clip.tracks.diff(dim=0)[both].norm(dim=-1)
        point, frame = clip.visible.T.nonzero(as_tuple=True)  # sorted by point, then by frame
        gap = frame.diff() - 1
        # With correct labels the colour changes far less along a track than between points; with swapped
        # axes or a wrong scale it does not.
        x, y = clip.tracks.long().unbind(-1)
        frames = torch.arange(num_frames)[:, None]
        colours = clip.video[frames, :, y.clamp(0, height - 1), x.clamp(0, width - 1)].float()  # T N 3
        before, after = colours[:-1][both], colours[1:][both]
        distributions = {
            "motion_px": motion,
            "motion_per_width": motion / width,
            "seen_frames": clip.visible.sum(0),
            "hidden_frames": gap[(point.diff() == 0) & (gap > 0)],  # the length of each occlusion
            "colour_change": (after - before).abs().mean(-1),
            "chance_colour_change": (after.roll(max(1, len(after) // 2), 0) - before).abs().mean(-1),
        }
        for name, values in distributions.items():
            kept = torch.linspace(0, len(values) - 1, min(len(values), MAX_VALUES)).long()
            self.values[name].append(values[kept])

    def summary(self) -> dict[str, Any]:
        """The statistics as JSON; shares lie in [0, 1], and the quantiles of no values are None."""

        def quantile(share: float, values: Tensor) -> float | None:
            return float(np.quantile(values.numpy(), share)) if len(values) else None

        def extent(values: list[int] | list[float]) -> dict[str, float | int | None]:
            return {"least": min(values), "median": quantile(0.5, torch.tensor(values)), "most": max(values)}

        values = {name: torch.cat(parts).float() for name, parts in self.values.items()}
        return {
            "clips": self.counts["clips"],
            "frames": self.counts["frames"],
            "frame_sizes": sorted(self.sizes),
            "points": sum(self.points),
            "points_per_clip": extent(self.points),
            **{f"{name}_share": self.counts[name] / self.counts["labels"] for name in MASKS},
            "last_visible_share": extent(self.overlaps),
            "hidden_runs_per_point": len(values["hidden_frames"]) / len(values["seen_frames"]),
            **{name: {"median": quantile(0.5, x), "p95": quantile(0.95, x)} for name, x in values.items()},
        }
