"""Check a data set: missing and broken files, statistics of its labels, and reading speed."""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import torch
from jaxtyping import Float, Int
from torch import Tensor
from torch.utils.data import Dataset

from retracker.data.recordings import NoUsablePoints, Pairs, Recordings
from retracker.data.storage import CORRUPT
from retracker.data.supervision import query_points, supervised_clip
from retracker.types import VideoSample

PAIR_POINTS = 512  # of each pair: enough to tell its overlap to some percent
MOST_VALUES = 1024  # kept per clip of each distribution: 10^5 clips take 3 GB


@dataclass(frozen=True, kw_only=True)
class DatasetPart:
    """What is read in one go: one item of a data set, or these frames of one of its recordings."""

    index: int
    frames: range | None = None


@dataclass(frozen=True, kw_only=True)
class Fault:
    """An item that cannot be read, and why. ``missing``: a file is not there, rather than broken."""

    index: int
    reason: str
    missing: bool


@dataclass(frozen=True, kw_only=True)
class Inventory:
    """Counts from the file names alone."""

    items: int
    scenes: int | None  # None: the data set has none
    frames: int | None
    faults: tuple[Fault, ...]


@dataclass(frozen=True, kw_only=True)
class ClipStatistics:
    """Label counts of one clip, and subsamples of their distributions."""

    num_frames: int
    height: int
    width: int
    num_points: int
    visible: int  # of the num_frames * num_points labels, and so for the two below
    labelled: int
    located: int
    last_visible_share: float  # of what is labelled in the last frame: of a pair, the overlap
    motion: Float[Tensor, " a"]  # px from one frame to the next, where the point is visible in both
    seen: Int[Tensor, " b"]  # frames in which each point is visible
    hidden: Int[Tensor, " c"]  # length of each gap between two frames in which a point is visible
    colour_change: Float[Tensor, " d"]  # along a track, from one frame to the next; grey levels
    chance_change: Float[Tensor, " d"]  # the same to where another point is: what wrong labels would show


@dataclass(frozen=True, kw_only=True)
class Inspection:
    """The result of reading items."""

    clips: tuple[ClipStatistics, ...]
    sound: tuple[DatasetPart, ...]  # what each of ``clips`` is of
    unusable: tuple[Fault, ...]  # valid files without a single visible point
    faults: tuple[Fault, ...]
    seconds: float  # spent on reading what is in ``clips``


def census_of(dataset: Dataset, progress: Callable[[], None]) -> Inventory:
    """Count recordings, scenes and frames; ``progress`` is called once per item."""
    scenes, frames, faults = set(), 0, []
    if isinstance(dataset, Recordings | Pairs):
        for index in range(len(dataset)):
            scenes.add(dataset.scene(index))
            try:
                frames += _num_frames(dataset, index) if isinstance(dataset, Recordings) else 0
            except CORRUPT as error:
                faults.append(_fault(index, error))
            progress()
    return Inventory(
        items=len(dataset),  # type: ignore[arg-type]  # torch does not say that it has a length
        scenes=len(scenes) or None,
        frames=frames if isinstance(dataset, Recordings) else None,
        faults=tuple(faults),
    )


def kind_of(dataset: Dataset) -> str:
    """What its items are: a recording, a pair, or a clip; clips are made on demand, as many as one likes."""
    kinds = {"pair": Pairs, "recording": Recordings, "clip": Dataset}
    return next(name for name, kind in kinds.items() if isinstance(dataset, kind))


def inspect(
    dataset: Dataset,
    indices: Sequence[int],
    num_frames: int,
    rng: np.random.Generator,
    progress: Callable[[], None],
    *,
    whole: bool,
) -> Inspection:
    """Read the given items one by one (see ``parts_of``), each up to its first fault; ``progress`` is called
    after each."""
    clips, sound, unusable, faults, seconds = [], [], [], [], 0.0
    for index in indices:
        try:
            for part in parts_of(dataset, index, num_frames, rng, whole=whole):
                start = time.perf_counter()
                try:
                    clip = excerpt(dataset, part)
                except NoUsablePoints as error:
                    unusable.append(_fault(index, error))
                    continue
                seconds += time.perf_counter() - start
                clips.append(statistics_of(clip))
                sound.append(part)
        except CORRUPT as error:
            faults.append(_fault(index, error))
        progress()
    return Inspection(
        clips=tuple(clips),
        sound=tuple(sound),
        unusable=tuple(unusable),
        faults=tuple(faults),
        seconds=seconds,
    )


def parts_of(
    dataset: Dataset, index: int, num_frames: int, rng: np.random.Generator, *, whole: bool = False
) -> Iterator[DatasetPart]:
    """What to read of one item: so many frames in a row anywhere in a recording, or all such runs."""
    if not isinstance(dataset, Recordings):
        yield DatasetPart(index=index)
        return
    total = _num_frames(dataset, index)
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


def stratified_indices(count: int, most: int, rng: np.random.Generator) -> list[int]:
    """Up to ``most`` of ``count`` indices in rising order, a random one out of each equal stretch."""
    if count <= most:
        return list(range(count))
    edges = np.linspace(0, count, most + 1).astype(int)
    return rng.integers(edges[:-1], edges[1:]).tolist()


def _num_frames(recordings: Recordings, index: int) -> int:
    total = recordings.num_frames(index)
    if total < 1:
        raise FileNotFoundError(f"a recording of the scene {recordings.scene(index)} has no frames")
    return total


def _fault(index: int, error: Exception) -> Fault:
    reason = " ".join(str(error).split()) or type(error).__name__
    return Fault(index=index, reason=reason, missing=isinstance(error, FileNotFoundError))


def statistics_of(clip: VideoSample) -> ClipStatistics:
    """Count and measure the labels of one clip."""
    (num_frames, num_points), (height, width) = clip.visible.shape, clip.video.shape[-2:]
    both = clip.visible[1:] & clip.visible[:-1]  # T-1 N
    point, frame = clip.visible.T.nonzero(as_tuple=True)  # in the order of points, then of frames
    gap = frame.diff() - 1
    # The pixel under a point against the one in the next frame, and against one under another point. Right
    # labels have the first far below the second; swapped axes or a wrong scale do not.
    x, y = clip.tracks.long().unbind(-1)  # the pixel a raster position lies in
    pixel = x.clamp(0, width - 1) + width * y.clamp(0, height - 1)  # T N
    colours = clip.video.flatten(-2).gather(-1, pixel[:, None].expand(-1, 3, -1)).transpose(1, 2).float()
    before, after = colours[:-1][both], colours[1:][both]
    other = after.roll(max(1, len(after) // 2), 0)

    def some(values: Tensor) -> Tensor:
        """All values, or an even selection of them if they are very many."""
        few = len(values) <= MOST_VALUES
        return values if few else values[torch.linspace(0, len(values) - 1, MOST_VALUES).long()]

    return ClipStatistics(
        num_frames=num_frames,
        height=height,
        width=width,
        num_points=num_points,
        visible=int(clip.visible.sum()),
        labelled=int(clip.labelled.sum()),
        located=int(clip.located.sum()),
        last_visible_share=clip.visible[-1].sum().item() / max(1, clip.labelled[-1].sum().item()),
        motion=some((clip.tracks[1:] - clip.tracks[:-1])[both].norm(dim=-1)),
        seen=some(clip.visible.sum(0)),
        hidden=some(gap[(point.diff() == 0) & (gap > 0)]),
        colour_change=some((after - before).abs().mean(-1)),
        chance_change=some((other - before).abs().mean(-1)),
    )


def summary_of(clips: Sequence[ClipStatistics]) -> dict[str, object]:
    """All clips in a few numbers, ready for json; shares lie in 0..1, None where nothing can be said."""

    def quantile(share: float, values: Tensor) -> float | None:
        return float(np.quantile(values.numpy(), share)) if len(values) else None

    def extent(values: list[int] | list[float]) -> dict[str, float | int | None]:
        return {"least": min(values), "median": quantile(0.5, torch.tensor(values)), "most": max(values)}

    def distribution(values: Tensor) -> dict[str, float | None]:
        return {"median": quantile(0.5, values), "p95": quantile(0.95, values)}

    labels = sum(clip.num_frames * clip.num_points for clip in clips)
    motion, seen, hidden, along, chance = (
        torch.cat([getattr(clip, name) for clip in clips]).float()
        for name in ("motion", "seen", "hidden", "colour_change", "chance_change")
    )
    return {
        "clips": len(clips),
        "frames": sum(clip.num_frames for clip in clips),
        "frame_sizes": sorted({(clip.height, clip.width) for clip in clips}),
        "points": sum(clip.num_points for clip in clips),
        "points_per_clip": extent([clip.num_points for clip in clips]),
        "visible_share": sum(clip.visible for clip in clips) / labels,
        "labelled_share": sum(clip.labelled for clip in clips) / labels,
        "located_share": sum(clip.located for clip in clips) / labels,
        "last_visible_share": extent([clip.last_visible_share for clip in clips]),
        "motion_px": distribution(motion),
        "motion_per_width": distribution(torch.cat([clip.motion / clip.width for clip in clips])),
        "seen_frames": distribution(seen),
        "hidden_runs_per_point": len(hidden) / len(seen),
        "hidden_frames": distribution(hidden),
        "colour_change": distribution(along),
        "chance_colour_change": distribution(chance),
    }
