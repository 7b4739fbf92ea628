"""Clips for each launch and activation checkpointing, chosen for the memory of the GPUs."""

import logging
from collections.abc import Mapping
from itertools import product
from typing import NamedTuple

import torch
from hydra.utils import get_object
from omegaconf import DictConfig, OmegaConf

from retracker.checkpoint.building import build_outline, is_stock
from retracker.configuration import to_dict
from retracker.data.recordings import Pairs
from retracker.devices import choose_precision, training_gpus
from retracker.tracking.checks import check_tracker
from retracker.training.cost import SLOW, FrameCost, Launch, Rates, frame_cost

log = logging.getLogger(__name__)
GIB = 2**30
USABLE_SHARE = 0.8  # of a GPU's memory; the rest is for CUDA, NCCL, fragmentation and errors of the count
SEGMENTS = (0, 8, 4)  # frames between two activation checkpoints; 0: none
NEARLY_AS_FAST = 1.05  # of launches within this factor of the fastest, that with the least memory is taken


class Clips(NamedTuple):
    """The clips of one dataset of a mixture."""

    weight: float
    num_frames: int  # at most: recordings may be shorter
    size: tuple[int, int]
    num_points: int


class Mixture:
    """The counted cost of a tracker's training clips, in the precision that it has on a GPU."""

    def __init__(self, cfg: DictConfig) -> None:
        self.clips = [clips for name in cfg.data.train if (clips := clips_of(cfg, name)).weight]
        drawn = [cfg.data.train[name] for name in cfg.data.train if cfg.data.weights.get(name, 1.0)]
        is_stated = "crop" in transforms_of(cfg) or all(dataset.get("size") for dataset in drawn)
        self.has_one_size = is_stated and len({clips.size for clips in self.clips}) == 1
        self.is_replayed = bool(cfg.compile)
        model = to_dict(cfg.model)
        net = check_tracker(build_outline(model))
        needs_data = not is_stock(model)
        if not needs_data:
            net.to_empty(device="cpu")  # its memory is never touched
        mixed = is_mixed(cfg.trainer)
        shapes = {(clips.size, clips.num_points) for clips in self.clips}
        costs = {shape: frame_cost(net, *shape, mixed=mixed, needs_data=needs_data) for shape in shapes}
        self.costs: list[FrameCost] = [costs[clips.size, clips.num_points] for clips in self.clips]

    def mean(self, values: list[float]) -> float:
        """Of a value for each of ``clips``, over the clips that are drawn."""
        weights = [clips.weight for clips in self.clips]
        return sum(weight * value for weight, value in zip(weights, values, strict=True)) / sum(weights)

    def seconds(self, launch: Launch, rates: Rates) -> float:
        """For a mean clip."""
        pairs = zip(self.clips, self.costs, strict=True)
        replayed = self.is_replayed
        return self.mean([cost.seconds(x.num_frames, launch, rates, replayed=replayed) for x, cost in pairs])

    def peak_gib(self, launch: Launch) -> float:
        """A batch is padded to its longest clip."""
        num_frames = max(clips.num_frames for clips in self.clips)
        if self.is_replayed:  # with a graph for each dataset, at most
            return max(cost.replayed_bytes(num_frames, launch, len(self.clips)) for cost in self.costs) / GIB
        return max(cost.peak_bytes(num_frames, launch) for cost in self.costs) / GIB


def is_mixed(trainer: DictConfig) -> bool:
    """Whether a run computes in half precision: on this machine's GPUs, or without any, on an A100."""
    precision = trainer.precision
    if training_gpus(trainer.accelerator, trainer.devices):
        precision = choose_precision(precision, trainer.accelerator, trainer.devices)
    return not str(precision).startswith(("32", "64"))


def clips_of(cfg: DictConfig, name: str) -> Clips:
    """What a dataset states of itself counts, unless the transforms crop its clips or choose their points."""
    dataset = cfg.data.train[name]
    kind = get_object(dataset._target_)
    is_pairs = isinstance(kind, type) and issubclass(kind, Pairs)
    transforms = transforms_of(cfg)
    size = dataset.get("size") or cfg.model.image_size
    size = transforms["crop"].size if "crop" in transforms else size
    points = transforms.get("points") or dataset
    return Clips(
        weight=cfg.data.weights.get(name, 1.0),
        num_frames=dataset.get("num_frames", 2 if is_pairs else cfg.data.window.num_frames),
        size=(size, size) if isinstance(size, int) else tuple(size),
        num_points=points.get("num_points", cfg.data.pairing.num_points),
    )


def transforms_of(cfg: DictConfig) -> Mapping:
    """The transforms of the training clips by their names; none if they have no names."""
    transforms = cfg.data.transform.get("transforms")
    return transforms if OmegaConf.is_dict(transforms) else {}


def launch_of(cfg: DictConfig) -> Launch:
    return Launch(cfg.data.batch_size, cfg.recompute.encode, cfg.recompute.follow)


def describe_launch(launch: Launch) -> str:
    """As the overrides that choose it."""
    return "data.batch_size={} recompute.encode={} recompute.follow={}".format(*launch)


def gpu_memory_gib(cfg: DictConfig) -> float | None:
    """``gpu_memory_gb``, or else the memory of this machine's smallest GPU; None if it trains on none."""
    stated = cfg.gpu_memory_gb
    if stated is not None:
        if not isinstance(stated, int | float) or not stated > 0:
            raise ValueError(f"gpu_memory_gb: expected a number above 0, such as 40, or null, got {stated!r}")
        return stated
    gpus = training_gpus(cfg.trainer.accelerator, cfg.trainer.devices)
    return min((torch.cuda.get_device_properties(index).total_memory / GIB for index in gpus), default=None)


def choose_launch(mixture: Mixture, memory_gib: float, num_clips: int, fixed: Mapping[str, int]) -> Launch:
    """The fastest way for a GPU to take its ``num_clips`` of a step, with the user's ``fixed`` fields."""
    batch_sizes = [size for size in range(1, num_clips + 1) if num_clips % size == 0]
    if not mixture.has_one_size:  # its clips cannot be stacked
        batch_sizes = [1]
    launches = [Launch(*values)._replace(**fixed) for values in product(batch_sizes, SEGMENTS, SEGMENTS)]
    fitting = [launch for launch in launches if mixture.peak_gib(launch) <= USABLE_SHARE * memory_gib]
    if not fitting:
        smallest = min(launches, key=mixture.peak_gib)
        needed = mixture.peak_gib(smallest)
        log.warning("a batch may not fit: it needs an estimated %.0f GiB of %.0f", needed, memory_gib)
        return smallest
    seconds = {launch: mixture.seconds(launch, SLOW) for launch in fitting}
    limit = NEARLY_AS_FAST * min(seconds.values())
    return min((launch for launch in fitting if seconds[launch] <= limit), key=mixture.peak_gib)
