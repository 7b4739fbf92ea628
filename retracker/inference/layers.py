"""Linear layers, layer norms and GELUs on arrays, and the matrix product of all kernels.

For a hundred rows, torch takes long to start each layer, and a BLAS to lay out its weights anew in each call.
Here they are laid out once. Every row is summed in the same order, whatever other rows there are.
"""

from collections.abc import Callable
from functools import partial
from inspect import unwrap
from typing import Any

import numba
import numpy as np
import torch
from jaxtyping import Float
from llvmlite import ir
from numba.core import cgutils, types
from numba.extending import intrinsic, models, register_model
from torch import Tensor, nn

from retracker.inference.kernels import Array, array, jit

LANES = 16  # columns computed at once; LLVM splits them among the registers that a processor has
VECTOR = ir.VectorType(ir.FloatType(), LANES)
# 1 - erf(x) is a polynomial to the power of -16, to 3e-7 (Abramowitz & Stegun, 7.1.28); the highest first.
ERF = tuple(
    map(np.float32, [4.30638e-5, 2.765672e-4, 1.520143e-4, 9.2705272e-3, 4.22820123e-2, 7.05230784e-2, 1])
)


class Layers(nn.Module):
    """A copy of such layers, one after another."""

    def __init__(self, *layers: nn.Module) -> None:
        super().__init__()
        leaves = (x for layer in layers for x in (layer if type(layer) is nn.Sequential else [layer]))
        self.steps = [REPLACEMENTS[type(layer)](layer) for layer in leaves]

    @staticmethod
    def can_replace(module: nn.Module) -> bool:
        """Whether it is such a layer, or a sequence of them, without options and hooks (as of pruning)."""
        layers = list(module) if type(module) is nn.Sequential else [module]
        return not any(x._forward_hooks or x._forward_pre_hooks for x in (module, *layers)) and all(
            type(x) in REPLACEMENTS
            and getattr(x, "approximate", "none") == "none"
            and (not isinstance(x, nn.LayerNorm) or (x.bias is not None and x.bias.ndim == 1))
            for x in layers
        )

    def forward(self, x: Float[Tensor, "*B C"]) -> Float[Tensor, "*B D"]:
        rows = self.run(array(x).reshape(-1, x.shape[-1]))
        return torch.from_numpy(rows.reshape(*x.shape[:-1], rows.shape[1]))

    def run(self, rows: Array) -> Array:
        for step in self.steps:
            rows = step(rows)
        return rows


class Linear:
    """The function ``rows @ matrix + bias``."""

    def __init__(self, matrix: Array, bias: Array | float = 0.0) -> None:
        depth, self.columns = matrix.shape
        both = np.zeros((depth + 1, self.columns + -self.columns % LANES), np.float32)
        both[:-1, : self.columns], both[-1, : self.columns] = matrix, bias
        self.panels = np.ascontiguousarray(both.reshape(depth + 1, -1, LANES).transpose(1, 0, 2))

    def __call__(self, rows: Array) -> Array:
        return np.ascontiguousarray(_multiply(rows, self.panels)[:, : self.columns])


@jit
def _multiply(rows: Array, panels: Array) -> Array:
    if rows.shape[1] != panels.shape[1] - 1:
        raise ValueError("the rows do not have the shapes of this layer")
    out, starts = np.empty((len(rows), len(panels) * LANES), np.float32), np.empty(len(rows), np.intp)
    for n in range(len(rows)):
        starts[n] = n * rows.shape[1]
    matmul(rows, starts, 1, panels, out)
    return out


@jit
def _layer_norm(weight: Array, bias: Array, epsilon: float, rows: Array) -> Array:
    out, count = np.empty_like(rows), rows.shape[1]
    if len(weight) != count:
        raise ValueError("the rows do not have the shapes of this layer")
    for n in range(len(rows)):
        mean = variance = np.float32(0)
        for k in range(count):
            mean += rows[n, k]
        mean /= np.float32(count)
        for k in range(count):
            variance += (rows[n, k] - mean) * (rows[n, k] - mean)
        gain = np.float32(1 / np.sqrt(variance / count + epsilon))
        for k in range(count):
            out[n, k] = (rows[n, k] - mean) * gain * weight[k] + bias[k]
    return out


@jit
def _gelu(rows: Array) -> Array:
    out, half = np.empty_like(rows), np.float32(0.5)
    for n in range(len(rows)):  # row by row, so that each is rounded alike
        for k in range(rows.shape[1]):
            x, power = rows[n, k], np.float32(0)
            for coefficient in ERF:
                power = power * (abs(x) * np.float32(0.5**0.5)) + coefficient
            for _ in range(4):
                power *= power
            out[n, k] = half * (x + abs(x) - abs(x) / power)
    return out


REPLACEMENTS: dict[type, Callable[[Any], Callable[[Array], Array]]] = {
    nn.Linear: lambda layer: Linear(*(array(x).T for x in layer.parameters())),
    nn.LayerNorm: lambda layer: partial(_layer_norm, array(layer.weight), array(layer.bias), layer.eps),
    nn.GELU: lambda _: _gelu,
}


# Numba cannot keep sums in vector registers by itself: a type for them, and three instructions.


class Lanes(types.Type):
    """Numba's type of a ``VECTOR``."""


instruction: Any = intrinsic  # its callers leave out the first argument, which a type checker cannot know
LANES_TYPE = Lanes("lanes")
register_model(Lanes)(lambda manager, kind: models.PrimitiveModel(manager, kind, VECTOR))


def _address(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
    """That of the lanes from a flat index (the second argument) of a contiguous array (the first) on."""
    array = context.make_array(signature.args[0])(context, builder, arguments[0])
    return builder.bitcast(builder.gep(array.data, [arguments[1]]), VECTOR.as_pointer())


@instruction
def _load(_: Any, array: Any, _index: Any) -> Any:
    def emit(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        return builder.load(_address(context, builder, signature, arguments), align=4)

    return LANES_TYPE(array, types.intp), emit


@instruction
def _store(_: Any, array: Any, _index: Any, lanes: Any) -> Any:
    def emit(context: Any, builder: Any, signature: Any, arguments: Any) -> None:
        builder.store(arguments[2], _address(context, builder, signature, arguments), align=4)

    return types.void(array, types.intp, lanes), emit


@instruction
def _multiply_add(_: Any, _factor: Any, lanes: Any, total: Any) -> Any:
    def emit(_context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        first = builder.insert_element(VECTOR(None), arguments[0], ir.IntType(32)(0))
        repeated = builder.shuffle_vector(first, first, ir.VectorType(ir.IntType(32), LANES)(None))
        kind = ir.FunctionType(VECTOR, [VECTOR] * 3)
        operation = cgutils.get_or_insert_function(builder.module, kind, f"llvm.fmuladd.v{LANES}f32")
        return builder.call(operation, [repeated, *arguments[1:]])

    return LANES_TYPE(types.float32, lanes, total), emit


def _matmul(x: Array, starts: Array, runs: int, panels: Array, out: Array) -> None:
    """``out = rows @ matrix + bias``; each of the ``panels`` has ``LANES`` columns of both, the bias last.

    The rows lie in the contiguous ``x`` (h w), each from one of the flat indices ``starts`` on, in ``runs``
    equal pieces one below the other: so a convolution reads its image in place. No shape is checked.
    """
    flat, last, depth = x.reshape(-1), len(starts) - 1, panels.shape[1] - 1
    length = depth // runs
    for column in range(0, len(panels) * LANES, LANES):
        panel = column * (depth + 1)
        for a in range(0, last + 1, 4):  # beyond the last row, that is computed again
            b, c, d = min(a + 1, last), min(a + 2, last), min(a + 3, last)
            sum_a = sum_b = sum_c = sum_d = _load(panels, panel + depth * LANES)
            start_a, start_b, start_c, start_d = starts[a], starts[b], starts[c], starts[d]
            for run in range(runs):
                for k in range(length):
                    lanes, step = _load(panels, panel + (run * length + k) * LANES), run * x.shape[1] + k
                    sum_a = _multiply_add(flat[np.uintp(start_a + step)], lanes, sum_a)
                    sum_b = _multiply_add(flat[np.uintp(start_b + step)], lanes, sum_b)
                    sum_c = _multiply_add(flat[np.uintp(start_c + step)], lanes, sum_c)
                    sum_d = _multiply_add(flat[np.uintp(start_d + step)], lanes, sum_d)
            for row, total in ((a, sum_a), (b, sum_b), (c, sum_c), (d, sum_d)):
                _store(out, row * out.shape[1] + column, total)


matmul = numba.njit(unwrap(_matmul), nogil=True)
