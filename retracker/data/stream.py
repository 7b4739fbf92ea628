"""The endless training stream: the n-th sample with its augmentation and noise, from a mix of data sets."""

import multiprocessing
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from statistics import median_high
from typing import Any, Protocol, runtime_checkable

import numpy as np
import torch
from jaxtyping import Int
from torch.utils.data import Dataset, Sampler

from retracker.data.recordings import NoUsablePoints, Pairs, Recordings, frames_across
from retracker.data.storage import CORRUPT
from retracker.data.supervision import negative_clip, query_points, supervised_clip
from retracker.host import DataFault
from retracker.types import Noise, TensorStruct, VideoSample

NOISE, LENGTHS = 1, 3  # seeds of random streams independent of augmentation; WarpedImages has 2
MAX_DRAWS = 100  # of one source in a row without usable points
TOLERATED_SHARE = 0.01  # of corrupt samples
MESSAGE_BYTES = 1024  # kept of the first corrupt sample's error: a long path, and the remedy
NUM_PROBES = 5  # recordings that tell how long those of a data set are
GOLDEN = (5**0.5 - 1) / 2


@runtime_checkable
class FiniteDataset(Protocol):
    """A data set with a length, which torch's ``Dataset`` does not promise."""

    def __len__(self) -> int: ...

    def __getitem__(self, index: int, /) -> Any: ...


class Source(ABC):
    """An endless supply of samples, most of ``num_frames`` frames; None if unknown or not clips."""

    num_frames: int | None

    @abstractmethod
    def draw(self, rng: np.random.Generator) -> TensorStruct:
        """One sample, a function of ``rng``. Raises NoUsablePoints (draw again) or CorruptSample."""


class CorruptSample(ValueError):
    """A sample cannot be read; the message starts with its index in its data set."""


@contextmanager
def reading_sample(index: int) -> Iterator[None]:
    """Turn read errors into CorruptSample."""
    try:
        yield
    except NoUsablePoints:
        raise
    except CORRUPT as error:
        raise CorruptSample(f"[{index}]: {error}") from error


class TrainingStream(Dataset[Any]):
    """An endless weighted mix of sources.

    Sample n is a pure function of the seed and n, whatever the GPUs, workers or restarts; so is the
    replacement of a corrupt sample. All clips in a ``block`` of positions come from sources of one length,
    so that batches need no padding, and no process waits for one with a longer clip. The stream repeats after
    ``distinct`` samples, unless that is None.
    """

    def __init__(
        self,
        sources: Mapping[str, Source],
        weights: Mapping[str, float | int],
        transform: Callable[[Any, np.random.Generator], TensorStruct] | None,
        seed: int,
        block: int,
        distinct: int | None,
    ) -> None:
        if not sources or weights.keys() - sources.keys():
            raise ValueError(
                f"mixture: weights name {', '.join(weights) or 'nothing'}; "
                f"the datasets are {', '.join(sources) or 'none'}"
            )
        share = np.array([weights.get(name, 1.0) for name in sources], dtype=float)
        if not np.isfinite(share).all() or (share < 0).any() or share.sum() == 0:
            raise ValueError(f"mixture: weights must be >= 0 and not all 0, got {share.tolist()}")
        if block < 1 or (distinct is not None and distinct < 1):
            raise ValueError(
                f"mixture: block and distinct (if not null) must be at least 1, got {block} and {distinct}"
            )
        self.names, self.sources = list(sources), list(sources.values())
        self.transform, self.seed, self.block, self.distinct = transform, seed, block, distinct
        self.faults = Faults(self.names)
        frames = [source.num_frames for source in self.sources]
        self.lengths = list(dict.fromkeys(n for n, part in zip(frames, share, strict=True) if part > 0))
        self.weights = share * np.array([[n == length for n in frames] for length in self.lengths])
        self.cumulative = self.weights.sum(1).cumsum() / share.sum()  # over lengths
        self.offset = np.random.default_rng((seed, 0, 0, LENGTHS)).random()

    def describe(self) -> str:
        """Each source that is drawn from, with its share of the samples and their usual length."""
        shares = self.weights.sum(0) / self.weights.sum()
        lengths = [f", {source.num_frames} frames" if source.num_frames else "" for source in self.sources]
        rows = zip(self.names, shares, lengths, strict=True)
        return ", ".join(f"{name} ({share:.0%}{length})" for name, share, length in rows if share)

    def __getitem__(self, position: int) -> TensorStruct:
        return self.with_source(position)[1]

    def with_source(self, position: int) -> tuple[str, TensorStruct]:
        """The name of the source that a position is drawn from, and its sample."""
        position = position if self.distinct is None else position % self.distinct
        # A golden ratio sequence picks each block's length: random draws would need thousands of blocks to
        # match the weights.
        phase = (self.offset + position // self.block * GOLDEN) % 1.0
        weights = self.weights[np.searchsorted(self.cumulative[:-1], phase, side="right")]
        attempt = 0
        while True:
            rng = np.random.default_rng((self.seed, position, attempt) if attempt else (self.seed, position))
            which = int(rng.choice(len(self.sources), p=weights / weights.sum()))
            try:
                sample = draw_usable(self.names[which], partial(self._draw, which), rng)
            except CorruptSample as error:
                self.faults.add_corrupt(which, error)
                attempt += 1
                continue
            self.faults.add_valid(which)
            return self.names[which], self.with_noise(sample, position)

    def _draw(self, which: int, rng: np.random.Generator) -> TensorStruct:
        sample = self.sources[which].draw(rng)
        return sample if self.transform is None else self.transform(sample, rng)

    def with_noise(self, sample: TensorStruct, position: int) -> TensorStruct:
        """Add the random numbers that training uses on the clip at this position."""
        if not isinstance(sample, VideoSample):
            return sample
        rng, shape = np.random.default_rng((self.seed, position, 0, NOISE)), tuple(sample.visible.shape)
        noise = Noise(
            choice=torch.from_numpy(rng.random(shape, dtype=np.float32)),
            jitter=torch.from_numpy(rng.standard_normal((*shape, 2), dtype=np.float32)),
            drop=torch.from_numpy(rng.random(shape, dtype=np.float32)),
        )
        return replace(sample, noise=noise)


def draw_usable[S: TensorStruct](
    name: str, draw: Callable[[np.random.Generator], S], rng: np.random.Generator
) -> S:
    """Draw until a sample has usable points. Raises DataFault after MAX_DRAWS."""
    for _ in range(MAX_DRAWS):
        try:
            return draw(rng)
        except NoUsablePoints as error:
            reason = error
    raise DataFault(f"{name}: nothing to learn from in {MAX_DRAWS} draws in a row, the last one: {reason}")


class StreamSampler(Sampler[int]):
    """The positions of the stream that one rank reads: ``start``, ``start + step``, and so on for ever."""

    def __init__(self, start: int, step: int) -> None:
        self.start, self.step = start, step

    def __iter__(self) -> Iterator[int]:
        return count(self.start, self.step)


@dataclass(frozen=True, kw_only=True)
class Window:
    """How clips are sampled from recordings."""

    num_frames: int  # at most: a shorter recording gives a shorter clip
    strides: Sequence[int]  # in frames; one is drawn among those that fit into the recording
    scene_balance: float | int  # scenes are drawn by size ** balance: 0 evenly, 1 by their recordings

    def __post_init__(self) -> None:
        if self.num_frames < 1 or not self.strides or min(self.strides) < 1:
            raise ValueError(
                f"window: num_frames and every stride must be at least 1, "
                f"got {self.num_frames} and {list(self.strides)}"
            )


@dataclass(frozen=True, kw_only=True)
class Pairing:
    """How clips of two frames are sampled from posed pairs."""

    num_points: int
    negative_share: float | int  # of clips whose views show different scenes: no point has a match
    dense: bool  # with the displacement of every pixel
    scene_balance: float | int  # as in Window

    def __post_init__(self) -> None:
        if self.num_points < 1 or not 0 <= self.negative_share <= 1:
            raise ValueError(
                f"pairing: expected at least 1 point and a negative_share in [0, 1], "
                f"got {self.num_points} and {self.negative_share}"
            )


class ClipSource(Source):
    """Uniform draws from a data set of clips."""

    def __init__(self, dataset: FiniteDataset) -> None:
        length = getattr(dataset, "num_frames", None)
        self.dataset, self.num_frames = dataset, length if isinstance(length, int) else None
        if len(dataset) == 0:
            raise ValueError(f"{type(dataset).__name__}: an empty dataset cannot be trained on")

    def draw(self, rng: np.random.Generator) -> VideoSample:
        index = int(rng.integers(len(self.dataset)))
        with reading_sample(index):
            return self.dataset[index]


class RecordingSource(Source):
    """Windows of recordings: draws a scene, one of its recordings, a stride and a start."""

    def __init__(self, recordings: Recordings, window: Window) -> None:
        self.recordings = recordings
        self.window = window
        self.scenes = Scenes(map(recordings.scene, range(len(recordings))), window.scene_balance)
        self.num_frames = min(window.num_frames, usual_length(recordings) or window.num_frames)

    def draw(self, rng: np.random.Generator) -> VideoSample:
        index = self.scenes.draw(rng)
        with reading_sample(index):
            length = self.recordings.num_frames(index)
            frames = sample_frames(length, self.window, rng, self.recordings.label_spans(index))
            if len(frames) == 1 < self.window.num_frames:
                raise NoUsablePoints(f"recording {index} has a single frame")
            return self.recordings.read(index, frames)


def usual_length(recordings: Recordings) -> int:
    """The median number of frames of a few recordings; 0 if none of them can be read."""
    lengths = []
    for index in np.unique(np.linspace(0, len(recordings) - 1, NUM_PROBES).astype(int)).tolist():
        with suppress(*CORRUPT):  # it is reported when it is drawn
            lengths.append(recordings.num_frames(index))
    return median_high(lengths or [0])


def sample_frames(
    length: int, window: Window, rng: np.random.Generator, spans: Int[np.ndarray, "S 2"] | None = None
) -> list[int]:
    """The frames of one clip; it ends where the recording does.

    With the ``spans`` between sparse labels, it starts at a label and includes the next.
    """
    if length < 1:
        raise ValueError(f"a recording of {length} frames")
    fitting = [stride for stride in window.strides if (window.num_frames - 1) * stride < length] or [1]
    stride = fitting[rng.integers(len(fitting))]
    if spans is None:
        latest = max(0, length - 1 - (window.num_frames - 1) * stride)
        frames = rng.integers(latest + 1) + stride * np.arange(window.num_frames)
    else:
        frames = np.array(frames_across(spans[rng.integers(len(spans))].tolist(), window.num_frames, stride))
    return frames[frames < length].tolist()


class PairSource(Source):
    """Posed pairs as clips of two frames: draws a scene, one of its pairs, and points with known depth."""

    num_frames = 2

    def __init__(self, pairs: Pairs, pairing: Pairing) -> None:
        self.pairs, self.pairing = pairs, pairing
        self.scenes = Scenes(map(pairs.scene, range(len(pairs))), pairing.scene_balance)
        if pairing.negative_share > 0 and len(self.scenes) < 2:
            raise ValueError(
                f"pairing.negative_share is {pairing.negative_share}, but all {len(pairs)} pairs "
                f"are of one scene, {pairs.scene(0)}: set it to 0"
            )

    def draw(self, rng: np.random.Generator) -> VideoSample:
        negative = rng.random() < self.pairing.negative_share
        index, other = self.scenes.draw_two(rng) if negative else (self.scenes.draw(rng), None)
        with reading_sample(index):
            pair = self.pairs[index] if other is None else self.pairs.negative(index, other)
        xy = query_points(pair, self.pairing.num_points, rng)
        return (supervised_clip if other is None else negative_clip)(pair, xy, dense=self.pairing.dense)


class Scenes:
    """Draws a scene by ``size ** balance``, then one of its items. Takes 4 bytes per item and worker."""

    def __init__(self, labels: Iterable[str], balance: float | int) -> None:
        numbers: dict[str, int] = {}
        scene = np.fromiter((numbers.setdefault(label, len(numbers)) for label in labels), np.int32)
        if len(scene) == 0:
            raise ValueError("an empty dataset cannot be trained on")
        sizes = np.bincount(scene)
        self.items = np.argsort(scene, kind="stable").astype(np.int32)  # scene by scene
        self.start = np.concatenate([[0], np.cumsum(sizes)])
        self.cumulative = np.concatenate([[0.0], np.cumsum(sizes.astype(float) ** balance)])

    def __len__(self) -> int:
        return len(self.start) - 1

    def draw(self, rng: np.random.Generator) -> int:
        return self._item(self._scene(rng.random() * self.cumulative[-1]), rng)

    def draw_two(self, rng: np.random.Generator) -> tuple[int, int]:
        """Two items of different scenes."""
        first = self._scene(rng.random() * self.cumulative[-1])
        low, high = self.cumulative[first], self.cumulative[first + 1]
        weight = rng.random() * (self.cumulative[-1] - (high - low))  # along the scenes without the first one
        second = self._scene(weight + (high - low) * (weight >= low))
        second += second == first  # only by rounding
        return self._item(first, rng), self._item(second % len(self), rng)

    def _scene(self, weight: float) -> int:
        return min(int(np.searchsorted(self.cumulative, weight, side="right")) - 1, len(self) - 1)

    def _item(self, scene: int, rng: np.random.Generator) -> int:
        return int(self.items[rng.integers(self.start[scene], self.start[scene + 1])])


def as_source(dataset: FiniteDataset | Source, window: Window, pairing: Pairing) -> Source:
    """The source that draws clips from a data set of any kind."""
    if isinstance(dataset, Source):
        return dataset
    if isinstance(dataset, Pairs):
        return PairSource(dataset, pairing)
    return RecordingSource(dataset, window) if isinstance(dataset, Recordings) else ClipSource(dataset)


class Faults:
    """Counts of the drawn and the corrupt samples of each source, shared by all data workers."""

    def __init__(self, names: Sequence[str]) -> None:
        shared = multiprocessing.get_context("spawn")  # also works with forked workers
        self.names, self.lock = names, shared.Lock()  # only for writing: a killed worker may still hold it
        self.drawn, self.corrupt = (shared.RawArray("q", len(names)) for _ in range(2))
        self.first = shared.RawArray("c", MESSAGE_BYTES)

    def add_valid(self, which: int) -> None:
        with self.lock:
            self.drawn[which] += 1

    def add_corrupt(self, which: int, error: CorruptSample) -> None:
        """Count and warn. Raises DataFault if too many are corrupt, overall or of one, maybe rare, source."""
        sample = f"{self.names[which]}{error}"  # pointodyssey[17]: <path>: ...
        with self.lock:
            self.drawn[which] += 1
            self.corrupt[which] += 1
            drawn, corrupt = self.drawn[:], self.corrupt[:]
            self.first.value = self.first.value or " ".join(sample.split()).encode()[: MESSAGE_BYTES - 1]
        warnings.warn(f"skipped corrupt sample {sample} ({sum(corrupt)} so far)", stacklevel=3)
        of_source = (drawn[which], corrupt[which], f" of {self.names[which]}")
        for total, failed, whose in (of_source, (sum(drawn), sum(corrupt), "")):
            if too_many(total, failed):
                first = self.first.value.decode(errors="ignore")
                message = f"{failed} of {total} samples{whose} could not be read; the first: {first}"
                raise DataFault(message) from error

    def report(self) -> str:
        """One line on the skipped samples; empty if there were none."""
        of_each = zip(self.names, self.drawn, self.corrupt, strict=True)
        counts = ", ".join(f"{failed} of {total} of {name}" for name, total, failed in of_each if failed)
        first = self.first.value.decode(errors="ignore")
        return f"skipped as corrupt: {counts}; the first: {first}" if counts else ""


def too_many(drawn: int, corrupt: int) -> bool:
    """Whether failures exceed the tolerated share by two standard deviations, or are most of a few draws."""
    if drawn < 100:
        return drawn >= 10 and corrupt > drawn / 2
    tolerated = TOLERATED_SHARE * drawn
    return corrupt > tolerated + 2 * tolerated**0.5
