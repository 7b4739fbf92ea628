"""How long a training would take on A100s, estimated from what its network computes. preflight.py prints it.

Operations and operator calls are counted for one frame, forward and backward, on tensors without data. A
frame then takes as long as the GPU computes, or as the host needs to launch the operators, whichever is more.
Both rates are assumptions; tools/scale_plan.py measures on your own GPUs.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import torch
from hydra.utils import get_object
from omegaconf import DictConfig, OmegaConf
from torch._subclasses import FakeTensorMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils.flop_counter import FlopCounterMode

from retracker.checkpoint import build_net
from retracker.configuration import to_dict
from retracker.data.recordings import Pairs
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_tracker

OPERATIONS_PER_SECOND = 0.2 * 312e12  # a fifth of an A100's peak in bf16
SECONDS_PER_OPERATOR = 10e-6  # of the host
RECOMPUTING = 4 / 3  # activation checkpointing adds a forward pass to one forward and backward
DAY = 86400


class Clips(NamedTuple):
    """The clips of one dataset of a mixture."""

    weight: float
    num_frames: int
    size: tuple[int, int]
    num_points: int


def gpu_days(cfg: DictConfig, clips_per_step: int) -> float:
    """Of ``cfg.total_steps`` steps of a tracker."""
    mixture = [clips_of(cfg, name) for name in cfg.data.train]
    mixture = [clips for clips in mixture if clips.weight]
    with torch.device("meta"):
        net = check_tracker(build_net(to_dict(cfg.model)))
    net.to_empty(device="cpu")  # its memory is never touched
    with FakeTensorMode(allow_non_fake_inputs=True):
        costs = {shape: frame_cost(net, *shape) for shape in {(x.size, x.num_points) for x in mixture}}
    seconds = 0.0
    for clips in mixture:
        operations, operators = costs[clips.size, clips.num_points]
        launching = operators * SECONDS_PER_OPERATOR / cfg.data.batch_size
        seconds += clips.weight * clips.num_frames * max(operations / OPERATIONS_PER_SECOND, launching)
    seconds /= sum(clips.weight for clips in mixture)
    if cfg.recompute.encode or cfg.recompute.follow:
        seconds *= RECOMPUTING
    return cfg.total_steps * clips_per_step * seconds / DAY


def clips_of(cfg: DictConfig, name: str) -> Clips:
    """What a dataset states of itself counts, unless the transforms crop its clips or choose their points."""
    dataset = cfg.data.train[name]
    kind = get_object(dataset._target_)
    is_pairs = isinstance(kind, type) and issubclass(kind, Pairs)
    transforms = cfg.data.transform.get("transforms")
    transforms = transforms if OmegaConf.is_dict(transforms) else {}
    size = dataset.get("size") or cfg.model.image_size
    size = transforms["crop"].size if "crop" in transforms else size
    points = transforms.get("points") or dataset
    return Clips(
        weight=cfg.data.weights.get(name, 1.0),
        num_frames=dataset.get("num_frames", 2 if is_pairs else cfg.data.window.num_frames),
        size=(size, size) if isinstance(size, int) else tuple(size),
        num_points=points.get("num_points", cfg.data.pairing.num_points),
    )


def frame_cost(net: ReTracker, size: tuple[int, int], num_points: int) -> tuple[int, int]:
    """Floating-point operations and operator calls of one frame in training."""
    image = torch.zeros(1, 3, *size, dtype=torch.uint8)
    xy = torch.zeros(1, num_points, 2)
    born = torch.zeros(1, num_points, dtype=torch.bool)
    with FlopCounterMode(display=False) as operations, OperatorCounter() as operators:
        frame, _ = net.step(net.encode(image), None, xy, born)
        (frame.cells.sum() + sum(estimate.xy.sum() for estimate in frame.refined)).backward()
    return operations.get_total_flops(), operators.count


class OperatorCounter(TorchDispatchMode):
    """Counts the operators that would launch a kernel: views do not."""

    count = 0

    def __torch_dispatch__(self, operator: Callable, _: Any, args: tuple = (), kwargs: Any = None) -> Any:
        self.count += operator.namespace == "aten" and not operator.is_view
        return operator(*args, **(kwargs or {}))
