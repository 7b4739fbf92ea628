"""A network's twin for x86 CPUs: the same weights and method, with its costly parts replaced.

``models/`` defines what is computed. The files here compute the same on arrays, with layers in
16-bit integers (``layers.py``); ``tests/inference/test_twin.py`` compares the two.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from copy import copy
from typing import Any, TypeVar

import torch
from torch import nn
from torch.nn.utils.parametrize import is_parametrized

from retracker.cpu.backbone import FusedLateral, FusedTrunk, can_be_sparse, sparse_encoder
from retracker.cpu.coarse import FusedMatcher, LazyChoice
from retracker.cpu.layers import ConvLayers, Layers
from retracker.cpu.refiner import FusedMemory, FusedRefiner
from retracker.cpu.threads import divided_threads
from retracker.models.backbones.xfeat import Trunk, XFeat
from retracker.models.descriptor import Unboosted
from retracker.models.memory import Memory
from retracker.models.tracker import Choice, ReTracker

M = TypeVar("M", bound=nn.Module)
T = TypeVar("T")
R = TypeVar("R")
MOST_WORKERS = 4  # groups tracked at once: each holds the GIL for about a quarter of its time
SUBCLASSES: dict[type, type] = {Trunk: FusedTrunk, Memory: FusedMemory, Choice: LazyChoice}


def has_twin(net: ReTracker) -> bool:
    """Whether the net asks for integers and is on a processor with AVX2, and nobody asks for bf16."""
    on_cpu = next(net.parameters()).device.type == "cpu"
    return net.fast_cpu and on_cpu and not torch.is_autocast_enabled("cpu") and has_avx2()


def is_twin(net: ReTracker) -> bool:
    return "is_twin" in vars(net)


def has_avx2() -> bool:
    return torch.backends.cpu.get_cpu_capability() in ("AVX2", "AVX512")


def cpu_twin(net: ReTracker, sparse: bool = True) -> ReTracker:
    """For one image at a time, inside ``inference``. It holds copies of most weights.

    ``sparse``: its finest level is computed only where it is read, which pays for up to a few hundred points.
    """
    net = getattr(net, "_orig_mod", net)  # out of the wrapper of ``torch.compile(net)``
    names = "backbone", "coarse", "choice", "refiner", "memory"
    twin: Any = _with_parts(net, {name: _fused(getattr(net, name)) for name in names})
    twin.is_twin = True
    if net.compiled:
        del twin.encode, twin.follow  # they are bound to the other net, and slower than the kernels
    only_refined = isinstance(net.descriptor, Unboosted) and net.coarse.level < len(net.backbone.channels) - 1
    if sparse and only_refined and isinstance(net.backbone, XFeat) and can_be_sparse(net.backbone):
        twin.backbone.fine = net.backbone.fine  # it stays in floats
        twin.encode = sparse_encoder(twin.backbone, twin.coarse)
    return twin


@contextmanager
def inference(net: ReTracker) -> Iterator[None]:
    """Without gradients; for a twin also in float32."""
    precision = torch.autocast("cpu", enabled=False) if is_twin(net) else nullcontext()
    with torch.inference_mode(), precision:
        yield


def map_groups(net: ReTracker, work: Callable[[T], R], groups: Sequence[T]) -> list[R]:
    """Work on groups of points in ``inference``: side by side for a twin, whose kernels use one thread."""

    def run(group: T) -> R:
        with inference(net):
            return work(group)

    workers = min(torch.get_num_threads(), len(groups), MOST_WORKERS)
    if workers <= 1 or not is_twin(net):
        return [run(group) for group in groups]
    with divided_threads(1, workers, 1) as submit:
        return [found.result() for found in [submit(run, group) for group in groups]]


def _fused(module: nn.Module) -> nn.Module:
    """A module with its parts replaced. Subclasses, and layers of other kinds, stay as they are."""
    for kind in (Layers, ConvLayers, FusedLateral, FusedMatcher, FusedRefiner):
        if kind.can_replace(module):
            return kind(module)
    if is_parametrized(module):  # it cannot be copied
        return module
    twin = _with_parts(module, {name: _fused(part) for name, part in module.named_children()})
    twin.__class__ = SUBCLASSES.get(type(module), type(module))
    return twin


def _with_parts(module: M, parts: dict[str, nn.Module]) -> M:
    twin = copy(module)
    vars(twin)["_modules"] = {**module._modules, **parts}
    return twin
