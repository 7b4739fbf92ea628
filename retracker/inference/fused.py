"""A network's twin for x86 CPUs: the same weights and method, with its costly parts replaced.

The backbone computes in 8 bits (``int8.py``), its finest level only around points (``sparse.py``). The
refiner loops over points (``fused_refiner.py``), and other small layers run on arrays (``layers.py``).
"""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any, TypeVar

import torch
from jaxtyping import Float
from torch import Tensor, nn

from retracker.inference.fused_refiner import FusedMemory, FusedRefinerLevel
from retracker.inference.int8 import int8_available, int8_compiles, quantised
from retracker.inference.layers import Layers
from retracker.inference.sparse import can_be_sparse, encode_coarser, sparse_encoder
from retracker.models.backbones.xfeat import XFeat
from retracker.models.descriptor import Unboosted
from retracker.models.memory import Memory
from retracker.models.refiner import RefinerLevel
from retracker.models.tracker import LOST, Choice, ReTracker, allow_graphs, visible_probability
from retracker.types import CellGrid, Estimate

M = TypeVar("M", bound=nn.Module)


def has_twin(net: ReTracker) -> bool:
    """Whether the net asks for 8 bits and is on a processor that has them, and nobody asks for bf16."""
    on_cpu = next(net.parameters()).device.type == "cpu"
    return net.int8 and on_cpu and not torch.is_autocast_enabled("cpu") and int8_available()


def cpu_twin(net: ReTracker) -> ReTracker:
    """For one frame at a time, in float32 and without gradients. It holds copies of most weights.

    Of a compiled net, the coarse matcher and what a sparse encoder computes densely are compiled.
    """
    net = getattr(
        net, "_orig_mod", net
    )  # the wrapper of ``torch.compile(net)`` hands on what is written to it
    parts = {name: _fused(getattr(net, name)) for name in ("coarse", "choice", "refiner", "memory")}
    twin: Any = _with_parts(net, parts | {"backbone": quantised(net.backbone)})
    coarser: Callable = encode_coarser
    if net.compiled is not None:
        del twin.encode, twin.follow  # they are bound to the other net, and slower than the kernels
        coarser = _compiled(net, encode_coarser) if int8_compiles() else encode_coarser
        twin.coarse = copy(net.coarse)
        twin.coarse.forward = partial(_compiled(net, type(net.coarse).forward), net.coarse)
    only_refined = isinstance(net.descriptor, Unboosted) and net.coarse.level < len(net.backbone.channels) - 1
    if only_refined and isinstance(net.backbone, XFeat) and can_be_sparse(net.backbone):  # its finest level
        twin.encode = sparse_encoder(net.backbone, partial(coarser, twin.backbone, twin.coarse))
    return twin


def _compiled(net: ReTracker, function: Callable) -> Callable:
    """Called from C++, a graph runs without the GIL. It is not frozen, or each twin would compile it anew."""
    assert net.compiled is not None
    given = net.compiled.keywords
    options = {key: value for key, value in (given.get("options") or {}).items() if key != "freezing"}
    options = options if given.keys() & {"backend", "mode"} else {"cpp_wrapper": True} | options
    compiled = net.compiled(function, options=options or None)

    def call(*args: Any) -> Any:
        allow_graphs()  # in this thread
        return compiled(*args)

    return call


def _fused(module: nn.Module) -> nn.Module:
    """A module with its parts replaced. Subclasses, and layers of other kinds, stay as they are."""
    if Layers.can_replace(module):
        return Layers(module)
    if type(module) in REPLACEMENTS and all(map(Layers.can_replace, module.children())):
        return REPLACEMENTS[type(module)](module)
    return _with_parts(module, {name: _fused(part) for name, part in module.named_children()})


def _with_parts(module: M, parts: dict[str, nn.Module]) -> M:
    twin = copy(module)
    vars(twin)["_modules"] = {**module._modules, **parts}
    return twin


class LazyChoice(Choice):
    """A copy that searches only for the points that are lost."""

    def __init__(self, choice: Choice) -> None:
        vars(self).update(vars(choice))

    def redetected(
        self, cells: Float[Tensor, "B N classes"], grid: CellGrid, last: Estimate
    ) -> Float[Tensor, "B N 2"]:
        lost = visible_probability(last) < LOST
        if not lost.any():
            return last.xy
        found = super().redetected(cells[lost][None], grid, last.map(lambda x: x[lost][None]))
        return last.xy.index_put((lost,), found[0])


REPLACEMENTS: dict[type, Callable[..., nn.Module]] = {
    RefinerLevel: FusedRefinerLevel,
    Memory: FusedMemory,
    Choice: LazyChoice,
}
