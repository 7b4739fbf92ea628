"""The CPU backend's two tables: which layers and which operators it replaces, and by what.

It never replaces the ``forward`` of a model. The accelerated network is a shallow copy that runs the code of
``models/`` as it stands; only torch's own layers, and the operators of ``models/ops.py`` and
``stages/ops.py``, are computed by kernels. Whatever has no kernel runs in PyTorch, and so does an operator
that has been edited (``fingerprints.py``).
"""

import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from copy import copy
from functools import cache, lru_cache, partial
from typing import Any

import torch
from torch import nn
from torch.nn.utils.parametrize import is_parametrized

from retracker.cpu import (
    affine_fit,
    alignment,
    attention,
    classification,
    images,
    layers,
    lucas_kanade,
    maps,
    narrow,
    pixels,
    points,
    smoothed,
    sparse,
    steering,
)
from retracker.cpu.fingerprints import is_as_tested
from retracker.cpu.jit import Unsupported, can_compile
from retracker.cpu.layers import Forward
from retracker.cpu.threads import divided_threads, spare_threads, threads_for_kernels
from retracker.models import ops as network
from retracker.models.attention import Attention
from retracker.models.backbones.cnn import Smoothing
from retracker.models.dispatch import Kernels, using
from retracker.stages import ops as tracker
from retracker.stages.selection import Exactly, selecting
from retracker.stages.tracker import ReTracker

# By exact type: a subclass may compute something else.
LAYERS: Mapping[type, Callable[[Any], Forward | None]] = {
    nn.Linear: layers.row_layers,
    nn.LayerNorm: layers.row_layers,
    nn.GELU: layers.row_layers,
    nn.Conv2d: layers.convolutions,
    nn.Sequential: lambda module: layers.sequence(module) or narrow.narrow_layers(module),
    Smoothing: layers.convolutions,
    nn.AvgPool2d: layers.average_pool,
    nn.MaxPool2d: layers.max_pool,
    nn.GRUCell: layers.gru_cell,
}
# For networks with ``fast_cpu``, on x86 processors.
NETWORK_OPERATORS: Kernels = {
    network.to_unit_range: images.to_unit_range,
    network.grey_statistics: images.grey_statistics,
    network.standardise: images.standardise,
    network.normalise: sparse.normalise,
    network.average_pool: maps.average_pool,
    network.add_upsampled: maps.add_upsampled,
    network.add_resampled: maps.add_resampled,
    network.relu_of_sum_with_sine: maps.relu_of_sum_with_sine,
    network.rotate: attention.rotate,
    network.attention: attention.attention,
    network.attend_to_past: attention.attend_to_past,
    network.dot_products: classification.dot_products,
    network.best_cell: classification.best_cell,
    network.best_cell_near: classification.best_cell_near,
    network.best_cells_in_rings: classification.best_cells_in_rings,
    network.sample_patches: points.sample_patches,
    network.stack_patches: points.stack_patches,
    network.correlation: points.correlation,
    network.volume_embedding: points.volume_embedding,
    network.peak_features: points.peak_features,
    network.motion_features: points.motion_features,
    network.corrected: points.corrected,
    network.probability: points.probability,
    network.shift: points.shift,
    network.with_lengths: steering.with_lengths,
    network.mapped: steering.mapped,
}
# For all networks, on any CPU.
TRACKER_OPERATORS: Kernels = {
    tracker.luma: alignment.luma,
    tracker.blur: pixels.blur,
    tracker.image_pyramid: pixels.image_pyramid,
    tracker.read_patches: alignment.read_patches,
    tracker.align_patches: alignment.align_patches,
    tracker.determinant: alignment.determinant,
    tracker.lucas_kanade: lucas_kanade.lucas_kanade,
    tracker.sample_masks: affine_fit.sample_masks,
    tracker.fit_affine_flow: affine_fit.fit_affine_flow,
    tracker.read_circles: pixels.read_circles,
    tracker.circle_changes: pixels.circle_changes,
    tracker.stands_out: pixels.stands_out,
    tracker.crop_cells: pixels.crop_cells,
    tracker.colour_planes: pixels.colour_planes,
}

MOST_WORKERS = 4  # groups tracked at once: each holds the GIL for part of its time
KEPT_EMBEDDINGS = 16  # packed weights of ``volume_embedding``: more than a refiner has levels
LARGE_LAYER = 500_000  # weights of a linear layer: a vision transformer has such


def can_accelerate(net: ReTracker) -> bool:
    """Whether the network asks for it and is on a processor with AVX2, and nobody asks for bf16."""
    on_cpu = next(net.parameters()).device.type == "cpu"
    return on_cpu and not torch.is_autocast_enabled("cpu") and net.fast_cpu and has_avx2() and can_compile()


def is_accelerated(net: ReTracker) -> bool:
    return "kernels" in vars(net)


def has_avx2() -> bool:
    return torch.backends.cpu.get_cpu_capability() in ("AVX2", "AVX512")


def accelerate(net: ReTracker, sparse: bool = True) -> ReTracker:
    """The network with kernels for its layers and operators, to be run inside ``inference``.

    It keeps packed copies of the weights: after changing them, accelerate it again. With ``sparse`` its
    finest level is computed only where it is read, which pays for up to a few hundred points.
    """
    net = getattr(net, "_orig_mod", net)  # out of the wrapper of ``torch.compile(net)``
    fast: Any = _with_kernels(net, sparse)
    if net.compiled:
        del fast.encode, fast.follow  # they are bound to the other network, and slower than the kernels
    table = {**NETWORK_OPERATORS, **TRACKER_OPERATORS}
    table[network.volume_embedding] = lru_cache(KEPT_EMBEDDINGS)(points.volume_embedding)
    fast.kernels = _usable(table)
    has_all_kernels = len(fast.kernels) == len(table) and not any(map(_multiplies_in_torch, fast.modules()))
    fast.rows_are_independent = net.independent_points and has_all_kernels
    fast.has_large_layers = _any_large_layer(net)
    return fast


def with_layer_kernels(net: nn.Module) -> nn.Module:
    """Any net in eval mode with kernels for its layers; the net itself where they cannot run."""
    is_fit = next(net.parameters()).device.type == "cpu" and has_avx2() and can_compile()
    return _with_kernels(net, sparse_level=False) if is_fit else net


def has_large_layers(net: ReTracker) -> bool:
    """Whether an accelerated network encodes a frame fastest with all threads for its kernels."""
    return vars(net).get("has_large_layers", False)


def threads_to_encode(net: ReTracker) -> AbstractContextManager:
    """The use of threads with which this network encodes a frame fastest."""
    return threads_for_kernels() if has_large_layers(net) else nullcontext()


@contextmanager
def inference(net: ReTracker) -> Iterator[None]:
    """Without gradients, and with the kernels that this network may use; those of its own are in float32."""
    precision = torch.autocast("cpu", enabled=False) if is_accelerated(net) else nullcontext()
    kernels = vars(net)["kernels"] if is_accelerated(net) else _tracker_kernels()
    with torch.inference_mode(), precision, using(kernels), selecting(Exactly(net.rows_are_independent)):
        yield


def tracking_kernels() -> AbstractContextManager:
    """With the kernels of ``stages/ops.py``, for code that runs no network."""
    return using(_tracker_kernels())


def map_groups[Group, Result](
    net: ReTracker, work: Callable[[Group], Result], groups: Sequence[Group]
) -> list[Result]:
    """Work on groups of points in ``inference``; side by side if accelerated, as kernels use one thread."""

    def run(group: Group) -> Result:
        with inference(net):
            return work(group)

    threads = spare_threads()
    workers = min(threads, len(groups), MOST_WORKERS)
    if threads == 1 or not is_accelerated(net):
        return [run(group) for group in groups]
    if workers <= 1:
        # Between the kernels there is too little for torch's threads, which would wait long for a busy core.
        with threads_for_kernels():
            return [run(group) for group in groups]
    with divided_threads(1, workers, 1) as submit:
        futures = [submit(run, group) for group in groups]
        return [future.result() for future in futures]


def _any_large_layer(net: ReTracker) -> bool:
    return any(isinstance(layer, nn.Linear) and layer.weight.numel() > LARGE_LAYER for layer in net.modules())


@cache
def _tracker_kernels() -> Kernels:
    return _usable(TRACKER_OPERATORS) if can_compile() else {}


def _usable(table: Kernels) -> Kernels:
    """The kernels of the operators that have not been edited; warns of the others."""
    kernels = {}
    for operator, kernel in table.items():
        definition = getattr(operator, "__wrapped__", None)  # None: it is not marked as an operator
        if definition is not None and is_as_tested(operator):
            kernels[operator] = partial(_run, kernel, definition)
        else:
            name = f"{operator.__module__}.{operator.__name__}"
            message = (
                f"{name} differs from its kernel in retracker/cpu, so it runs in PyTorch, which is slower"
            )
            warnings.warn(message, RuntimeWarning, stacklevel=1)
    return kernels


def _with_kernels(module: nn.Module, sparse_level: bool) -> nn.Module:
    """A shallow copy of a module, in which the layers of ``LAYERS`` run kernels."""
    if is_parametrized(module):  # it cannot be copied
        return module
    replica = copy(module)
    replica._modules = {
        name: None if part is None else _with_kernels(part, sparse_level)
        for name, part in module._modules.items()
    }
    if type(module) in LAYERS and not _is_customised(module):
        kernel: Forward | None = None
        if sparse_level:
            kernel = sparse.sparse_layers(module) or smoothed.deferred_smoothing(module)
        kernel = kernel or LAYERS[type(module)](module)
        if kernel is not None:
            replica.forward = partial(_run, kernel, module)
    return replica


def _run(kernel: Callable, original: Callable, *arguments: Any, **named: Any) -> Any:
    """Call a kernel, or what it stands for if it is not made for these arguments."""
    try:
        return original(*arguments, **named) if named else kernel(*arguments)
    except Unsupported:
        return original(*arguments)


def _multiplies_in_torch(module: nn.Module) -> bool:
    if isinstance(module, Attention):
        return module.backend == "linear"
    return isinstance(module, nn.Linear | nn.GRUCell) and "forward" not in vars(module)


def _is_customised(module: nn.Module) -> bool:
    """Whether a layer or a part of it has hooks, as of pruning, or a ``forward`` of its own."""
    return any(x._forward_hooks or x._forward_pre_hooks or "forward" in vars(x) for x in module.modules())
