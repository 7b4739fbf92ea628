"""The data of a run: one endless training stream and a fixed validation set."""

import multiprocessing
import signal
import sys
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from math import ceil
from typing import Any, Literal

import cv2
import pytorch_lightning as pl
import torch
import torch.nn.functional as F
from pytorch_lightning.utilities import CombinedLoader
from torch import Tensor
from torch.utils.data import DataLoader, Dataset, Subset, get_worker_info

from retracker.data.augment import Augment, Transform, map_points
from retracker.data.keypoint_pairs import FeatureSource, FixedPairs, KeypointSource, Views, collate_pairs
from retracker.data.rays.process import RenderProcess, render_process
from retracker.data.rays.rendering import Rendered
from retracker.data.recordings import Pairs
from retracker.data.storage import CORRUPT
from retracker.data.stream import (
    FiniteDataset,
    Pairing,
    Source,
    StreamSampler,
    TrainingStream,
    Window,
    as_source,
)
from retracker.host import DataFault, die_with_parent, worker_start_method
from retracker.types import DenseFlow, FeaturePair, TensorStruct, VideoSample, dataset_number, stack

GRACE_S = 120  # the longest that a cluster waits between SIGTERM and SIGKILL
IDLE = -1
POINTS_STEP = 32  # where no transform limits the points, their number is padded to a multiple of this
ADVICE = {
    "SIGKILL": "most likely the machine ran out of memory: lower data.num_workers or data.batch_size",
    "SIGBUS": "most likely /dev/shm is full: make it larger (docker run --shm-size=8g), or lower "
    "data.num_workers or data.batch_size",
    "SIGSEGV": "most likely a decoder failed on a damaged file: data.num_workers=0 shows which",
}


class StreamModule(pl.LightningDataModule):
    """Loaders for ``stream``, from the run's current position, and for ``val``, one sample at a time."""

    trainer: pl.Trainer  # set by Lightning before anything is read

    def __init__(
        self,
        stream: TrainingStream,
        val: FiniteDataset,
        collate: Callable[[Sequence[Any]], TensorStruct],
        batch_size: int,
        num_workers: int,
    ) -> None:
        super().__init__()
        whole = isinstance(batch_size, int) and isinstance(num_workers, int)
        if not whole or batch_size < 1 or num_workers < 0:
            raise ValueError(
                f"data: batch_size must be >= 1 and num_workers >= 0, got {batch_size!r} and {num_workers!r}"
            )
        self.stream, self.val, self.collate = stream, Padded(val), collate
        self.batch_size, self.num_workers = batch_size, num_workers
        self.deaths = ""  # describes dead workers after a failure
        self._loaders: list[DataLoader] = []
        self._resumed = {"samples": 0, "step": 0}  # if a checkpoint lacks it, its batch size is assumed
        self._pins_memory = False

    def setup(self, stage: str) -> None:  # noqa: ARG002  Lightning's signature
        self.prepare_for(self.trainer.strategy.root_device)

    def prepare_for(self, device: torch.device) -> None:
        """Make batches as the device that trains takes them best."""
        self._pins_memory = device.type == "cuda"

    def train_dataloader(self) -> DataLoader:
        """The stream from the run's position. Ranks take turns, so each batch is a run of positions."""
        sampler = StreamSampler(self._samples_read() + self.trainer.global_rank, self.trainer.world_size)
        label = f"the stream of {', '.join(self.stream.names)}"
        return self._loader(self.stream, label, sampler, self.batch_size)

    def val_dataloader(self) -> DataLoader:
        """Every ``world_size``-th sample, one at a time, and as many on each rank."""
        rank, world_size = self.trainer.global_rank, self.trainer.world_size
        positions = range(rank, ceil(len(self.val) / world_size) * world_size, world_size)
        return self._loader(self.val, "the validation set", positions, batch_size=1)

    def _loader(self, source: Dataset, label: str, positions: Iterable[int], batch_size: int) -> DataLoader:
        loader = DataLoader(
            MonitoredDataset(source, label, self.num_workers),
            sampler=positions,
            batch_size=batch_size,
            num_workers=self.num_workers,
            persistent_workers=self.num_workers > 0,
            multiprocessing_context=worker_start_method() if self.num_workers else None,
            collate_fn=self.collate,
            worker_init_fn=init_worker,
            pin_memory=self._pins_memory,
        )
        self._loaders.append(loader)
        return loader

    def state_dict(self) -> dict[str, int]:
        """How far the stream has been read, in samples: a resumed run may have another batch size."""
        return {"samples": self._samples_read(), "step": self.trainer.global_step}

    def load_state_dict(self, state: dict[str, int]) -> None:
        self._resumed = state

    def _samples_read(self) -> int:
        """The number of samples consumed so far by all ranks."""
        steps = self.trainer.global_step - self._resumed["step"]
        batches = steps * self.trainer.accumulate_grad_batches * self.trainer.world_size
        return self._resumed["samples"] + batches * self.batch_size

    def teardown(self, stage: str) -> None:  # noqa: ARG002  Lightning's signature
        """Report the skipped samples."""
        if report := self.stream.faults.report():
            warnings.warn(report, stacklevel=2)

    def on_exception(self, exception: BaseException) -> None:  # noqa: ARG002  Lightning's signature
        """Record dead workers, then stop all: Lightning stops only those of the running loop."""
        self.deaths = describe_dead_workers(self._loaders, self.trainer.global_rank)
        CombinedLoader(self._loaders).reset()


class DataModule(StreamModule):
    """Mix ``train`` by ``weights`` (1 where not given); ``val`` is read in order, clip by clip.

    ``window`` turns recordings into clips, ``pairing`` posed pairs. Unless ``distinct`` is None, training and
    validation use only that many samples, to check that the network can overfit them. ``fixed_points``
    pads all batches to one number of points, since each number needs a graph of its own; auto: on a GPU.
    """

    def __init__(  # noqa: PLR0913  the keys of its yaml
        self,
        train: Mapping[str, FiniteDataset | Source],
        weights: Mapping[str, float | int],
        val: FiniteDataset,
        window: Window,
        pairing: Pairing,
        block: int,
        distinct: int | None,
        transform: Transform,
        batch_size: int,
        num_workers: int,
        seed: int,
        *,
        fixed_points: bool | Literal["auto"] = False,
    ) -> None:
        if isinstance(val, Pairs):
            raise ValueError(f"data.val: {type(val).__name__} holds pairs: PairExcerpts makes clips of them")
        sources = {}
        for name, dataset in train.items():
            try:
                sources[name] = as_source(dataset, window, pairing)
            except ValueError as error:
                raise ValueError(f"data.train.{name}: {error}") from error
        augment = transform if isinstance(transform, Augment) else Augment([transform])
        stream = TrainingStream(sources, weights, augment, seed, block, distinct)
        clips = val if distinct is None else Subset(stream, range(distinct))
        super().__init__(stream, clips, collate_clips, batch_size, num_workers)
        self._augment, self._fixed_points = augment, fixed_points
        drawn = (dataset for name, dataset in train.items() if weights.get(name, 1))
        self._rendered = [dataset for dataset in drawn if isinstance(dataset, Rendered)]
        self._render_process: RenderProcess | None = None
        self.prepare_for(torch.device("cpu"))

    def prepare_for(self, device: torch.device) -> None:
        super().prepare_for(device)
        is_fixed = device.type == "cuda" if self._fixed_points == "auto" else self._fixed_points
        self.collate = partial(collate_fixed_points, self._augment) if is_fixed else collate_clips
        if device.type == "cuda" and self._rendered and self._render_process is None:
            self._render_process = render_process(device)
            for dataset in self._rendered:
                dataset.renderer = self._render_process or dataset.renderer

    def teardown(self, stage: str) -> None:
        super().teardown(stage)
        if self._render_process is not None:  # the parts may need the GPU's memory
            self._render_process.close()
            self._render_process = None


class FeatureDataModule(StreamModule):
    """Mix the views of ``train`` by ``weights`` (1 where not given); ``val`` gives ``val_pairs`` pairs. At
    least ``min_known`` keypoints of each image of a pair are visible in the other."""

    def __init__(  # noqa: PLR0913  the keys of its yaml
        self,
        train: Mapping[str, Views],
        weights: Mapping[str, float | int],
        val: Views,
        val_pairs: int,
        val_seed: int,
        extractor: KeypointSource,
        min_known: int,
        batch_size: int,
        num_workers: int,
        seed: int,
    ) -> None:
        sources = {name: FeatureSource(views, extractor, min_known) for name, views in train.items()}
        stream = TrainingStream(sources, weights, None, seed, block=1, distinct=None)
        fixed = FixedPairs(FeatureSource(val, extractor, min_known), val_pairs, val_seed)
        super().__init__(stream, fixed, collate_pairs, batch_size, num_workers)


class Padded(Dataset[Any]):
    """Repeats the samples without labels past the end, so that all ranks read equally many.

    An unreadable sample raises DataFault: scores without it would not be comparable.
    """

    def __init__(self, samples: FiniteDataset) -> None:
        self.samples = samples

    def __len__(self) -> int:
        return len(self.samples)

    def __getitem__(self, position: int) -> VideoSample | FeaturePair:
        index, first = position % len(self.samples), position < len(self.samples)
        try:
            sample = self.samples[index]
        except CORRUPT as error:
            raise DataFault(f"data.val: sample {index} cannot be read: {error}") from error
        if isinstance(sample, FeaturePair):
            return replace(sample, known0=sample.known0 & first, known1=sample.known1 & first)
        return replace(sample, labelled=sample.labelled & first, located=sample.located & first)


def collate_clips(samples: Sequence[VideoSample]) -> VideoSample:
    """Stack clips of one size; missing frames, points and dense flow are padded as unlabelled."""
    sizes = [tuple(sample.video.shape[-2:]) for sample in samples]
    if len(set(sizes)) > 1:
        found = ", ".join(f"{sample.name} {size}" for sample, size in zip(samples, sizes, strict=True))
        raise ValueError(f"clips of one batch must agree in height and width, got {found}")
    num_frames = max(len(sample.video) for sample in samples)
    num_points = max(sample.tracks.shape[-2] for sample in samples)
    clips = [pad_frames(pad_points(sample, num_points), num_frames) for sample in samples]
    if any(clip.flow is not None for clip in clips):
        nowhere = torch.zeros(num_frames, *sizes[0], dtype=torch.bool)
        unknown = DenseFlow(displacement=torch.zeros(*nowhere.shape, 2), valid=nowhere, absent=nowhere)
        clips = [replace(clip, flow=clip.flow or unknown) for clip in clips]
    numbers = torch.tensor([dataset_number(str(clip.name)) for clip in clips])
    return replace(stack(clips), dataset=numbers)


def collate_fixed_points(augment: Augment, samples: Sequence[VideoSample]) -> VideoSample:
    """Stack clips, padded to as many points as ``augment`` may leave."""
    largest = max(sample.tracks.shape[-2] for sample in samples)
    num_points = augment.max_points(max(len(sample.video) for sample in samples))
    if num_points is None or num_points < largest:  # validation clips are not transformed
        num_points = ceil(largest / POINTS_STEP) * POINTS_STEP
    return collate_clips([pad_points(sample, num_points) for sample in samples])


def pad_frames(sample: VideoSample, num_frames: int) -> VideoSample:
    """Pad a clip to ``num_frames`` with its last frame, unlabelled. Earlier frames do not see the padding."""
    if len(sample.video) == num_frames:
        return sample
    times = torch.arange(num_frames)
    is_real = times < len(sample.video)
    frames = times.clamp(max=len(sample.video) - 1)

    def pad(values: Tensor) -> Tensor:
        padded = values[frames]
        if padded.dtype == torch.bool:  # every mask says what is known
            padded[~is_real] = False
        return padded

    padded = replace(sample, queries=None).map(pad)  # type: ignore[arg-type]  # queries have no axis of time
    return replace(padded, queries=sample.queries)


def pad_points(sample: VideoSample, num_points: int) -> VideoSample:
    """Pad a clip to ``num_points`` with unlabelled points, queried at the corner of frame 0."""
    missing = num_points - sample.tracks.shape[-2]
    return map_points(sample, lambda x, axis: F.pad(x, (0, 0) * (x.ndim - 1 - axis) + (0, missing)))


def init_worker(_: int) -> None:
    """Limit a worker to one thread, and let it survive Ctrl-C or a cluster's signal to the process group.

    The main process saves and stops. On exit it sends SIGTERM to remaining workers and waits for them, so
    they delay that signal instead of ignoring it.
    """
    torch.set_num_threads(1)
    cv2.setNumThreads(0)  # 0: in the caller's own thread
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    if sys.platform != "win32":
        signal.signal(signal.SIGUSR1, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, lambda *_: signal.alarm(GRACE_S))
    die_with_parent()


class MonitoredDataset(Dataset[Any]):
    """Records in shared memory which sample each worker reads, to name it if the worker dies."""

    def __init__(self, source: Dataset, label: str, num_workers: int) -> None:
        self.source, self.label = source, label
        shared = multiprocessing.get_context("spawn")
        self.reading = shared.Array("q", [IDLE] * max(1, num_workers), lock=False)

    def __getitem__(self, index: int) -> Any:
        worker = get_worker_info()
        if worker is None:
            return self.source[index]
        self.reading[worker.id] = index
        sample = self.source[index]
        self.reading[worker.id] = IDLE
        return sample


def describe_dead_workers(loaders: Iterable[DataLoader], rank: int) -> str:
    """One sentence for each worker that died unexpectedly."""
    messages = []
    for loader in loaders:
        data: Any = loader.dataset
        for number, worker in enumerate(getattr(loader._iterator, "_workers", ())):
            if worker.exitcode in (None, 0):
                continue
            if worker.exitcode > 0:
                end, advice = f"ended with exit code {worker.exitcode}", "data.num_workers=0 shows why"
            else:
                killer = signal.Signals(-worker.exitcode)
                end = f"was killed by {killer.name}"
                advice = ADVICE.get(killer.name, "it was sent from outside")
            index = data.reading[number]
            doing = "between two samples" if index == IDLE else f"while reading sample {index}"
            messages.append(
                f"data worker {number} of rank {rank} (pid {worker.pid}) {end} {doing} of {data.label}; "
                f"{advice} (data.num_workers is {loader.num_workers}, data.batch_size {loader.batch_size})"
            )
    return "; ".join(messages)
