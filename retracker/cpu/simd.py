"""Vectors of 16 numbers for Numba's kernels, and the few functions that all of them use.

Numba cannot keep sums in vector registers by itself. So here are types for vectors, which LLVM splits among
the registers that a processor has, and instructions. Arrays are contiguous; indices are flat and unchecked.
"""

import operator
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
from llvmlite import ir
from numba.core import cgutils, types
from numba.core.codegen import get_host_cpu_features
from numba.extending import intrinsic, lower_builtin, models, register_model, type_callable

from retracker.cpu.cache import NUMBA_SETTINGS
from retracker.cpu.jit import Array, inline


@inline
def to_index(number: float, least: int, most: int) -> int:
    """A whole number within limits, also of NaN."""
    return int(min(number, most) if number > least else least)


@inline
def exp(x: np.float32) -> np.float32:
    """For soft-max, so up to 0; right to 2e-5. Unlike the C library's, it uses vector instructions."""
    one = np.float32(1)
    x = (np.float32(-40) if x < -40 else x) * np.float32(1 / 128)
    power = one + x * (one + x * (np.float32(1 / 2) + x * np.float32(1 / 6)))
    for _ in range(7):
        power *= power
    return power


LANES = 16
FLOAT, SHORT, INT = ir.FloatType(), ir.IntType(16), ir.IntType(32)
ROUNDER = 1.5 * 2**23  # the lowest bits of its sum with a float32 are that number, rounded


class Vector(types.Type):
    """Numba's type for one of LLVM's."""

    def __init__(self, element: Any, count: int) -> None:
        self.llvm = ir.VectorType(element, count)
        super().__init__(str(self.llvm))


register_model(Vector)(lambda manager, kind: models.PrimitiveModel(manager, kind, kind.llvm))
FLOATS, SUMS, PAIRS = Vector(FLOAT, LANES), Vector(INT, LANES), Vector(SHORT, 2 * LANES)


def instruction(result: Any, *kinds: Any) -> Callable[[Callable], Any]:
    """Make what emits LLVM's code for arguments of these kinds a function that kernels can call.

    A number counts as a vector of it, and an array as the address of its first element.
    """

    def decorate(emit: Callable) -> Any:
        def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
            convert = partial(_convert, context, builder)
            values = cgutils.unpack_tuple(builder, arguments[0])
            emitted = emit(builder, *map(convert, values, signature.args[0], kinds, strict=True))
            return context.get_dummy_value() if result is types.void else emitted

        return intrinsic(lambda _, *given: (result(types.StarArgTuple.from_types(given)), generate))

    return decorate


def _convert(context: Any, builder: Any, value: Any, given: Any, kind: Any) -> Any:
    if kind is types.Array:
        return context.data_model_manager[given].get(builder, value, "data")
    if kind is FLOATS and given != FLOATS:
        return _repeat(builder, context.cast(builder, value, given, types.float32))
    return context.cast(builder, value, given, kind)


def _repeat(builder: Any, value: Any) -> Any:
    first = builder.insert_element(ir.VectorType(value.type, LANES)(None), value, INT(0))
    return _choose(builder, first, [0] * LANES)


def _choose(builder: Any, vector: Any, indices: Any) -> Any:
    return builder.shuffle_vector(vector, vector, ir.VectorType(INT, len(indices))(list(indices)))


def _at(builder: Any, array: Any, index: Any, kind: Any) -> Any:
    return builder.bitcast(builder.gep(array, [index]), kind.as_pointer())


@instruction(FLOATS, FLOATS)
def repeat(_: Any, lanes: Any) -> Any:
    return lanes


@instruction(FLOATS, types.Array, types.intp)
def load(builder: Any, array: Any, index: Any) -> Any:
    return builder.load(_at(builder, array, index, FLOATS.llvm), align=4)


@instruction(FLOATS, types.Array, types.intp)
def load_one(builder: Any, array: Any, index: Any) -> Any:
    return _repeat(builder, builder.load(builder.gep(array, [index])))


@instruction(FLOATS, types.Array, types.intp)
def load_bytes(builder: Any, array: Any, index: Any) -> Any:
    octets = builder.load(_at(builder, array, index, ir.VectorType(ir.IntType(8), LANES)), align=1)
    return builder.uitofp(octets, FLOATS.llvm)


@instruction(types.void, types.Array, types.intp, FLOATS)
def store(builder: Any, array: Any, index: Any, lanes: Any) -> None:
    builder.store(lanes, _at(builder, array, index, FLOATS.llvm), align=4)


@instruction(types.void, types.Array, types.intp)
def prefetch(builder: Any, array: Any, index: Any) -> None:
    """Start to bring a vector into the cache, without waiting for it."""
    address = _at(builder, array, index, ir.IntType(8))
    signature = ir.FunctionType(ir.VoidType(), [address.type, INT, INT, INT])
    function = builder.module.declare_intrinsic("llvm.prefetch", [address.type], signature)
    builder.call(function, [address, INT(0), INT(3), INT(1)])  # to read, into all caches, data


@instruction(types.UniTuple(FLOATS, 2), types.Array, types.intp, types.Array, types.intp)
def gather_neighbours(builder: Any, array: Any, shift: Any, indices: Any, first: Any) -> Any:
    """The numbers at some ``indices`` plus a shift, and those after them: two are read at once."""
    array = builder.gep(array, [shift])
    long = ir.IntType(64)
    both = ir.VectorType(long, LANES)(None)
    for lane in range(LANES):
        index = builder.load(builder.gep(builder.gep(indices, [first]), [INT(lane)]))
        both = builder.insert_element(
            both, builder.load(_at(builder, array, index, long), align=4), INT(lane)
        )
    both = builder.bitcast(both, ir.VectorType(FLOAT, 2 * LANES))
    return cgutils.pack_array(builder, [_choose(builder, both, range(i, 2 * LANES, 2)) for i in (0, 1)])


@instruction(FLOATS, FLOATS, FLOATS)
def at_least(builder: Any, lanes: Any, least: Any) -> Any:
    """NaN stays."""
    return builder.select(builder.fcmp_ordered(">", least, lanes), least, lanes)


@instruction(types.float32, FLOATS)
def total(builder: Any, lanes: Any) -> Any:
    return _fold(builder, lanes, builder.fadd)


@inline
def largest(numbers: Array) -> np.float32:
    """Of a contiguous row."""
    if len(numbers) < LANES:
        highest = numbers[0]
        for k in range(len(numbers)):
            highest = max(highest, numbers[k])
        return highest
    most = load(numbers, len(numbers) - LANES)
    for k in range(0, len(numbers) - LANES, LANES):
        most = at_least(most, load(numbers, k))
    return _largest_lane(most)


@instruction(types.float32, FLOATS)
def _largest_lane(builder: Any, lanes: Any) -> Any:
    return _fold(builder, lanes, lambda a, b: builder.select(builder.fcmp_ordered(">", a, b), a, b))


def _fold(builder: Any, lanes: Any, combine: Callable) -> Any:
    while (count := lanes.type.count) > 1:
        lanes = combine(
            *(_choose(builder, lanes, range(first, first + count // 2)) for first in (0, count // 2))
        )
    return builder.extract_element(lanes, INT(0))


def _define(operation: Callable, name: str) -> None:
    """An operator between vectors, or a vector and a number. A product and a sum may be fused."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        operands = map(
            partial(_convert, context, builder), arguments, signature.args, (FLOATS, FLOATS), strict=True
        )
        return getattr(builder, name)(*operands, flags=["contract"])

    type_callable(operation)(lambda _: lambda a, b: FLOATS if FLOATS in (a, b) else None)
    for kinds in ((Vector, Vector), (Vector, types.Any), (types.Any, Vector)):
        lower_builtin(operation, *kinds)(generate)


for _operation, _name in {
    operator.add: "fadd",
    operator.iadd: "fadd",
    operator.sub: "fsub",
    operator.mul: "fmul",
}.items():
    _define(_operation, _name)


# A matrix product works on a block of rows at once, so that no sum waits for the one before it. Each row is
# computed by itself, whatever the size of the block. That is as many as fit into the registers.

BLOCK = 8 if "+avx512f" in (NUMBA_SETTINGS.CPU_FEATURES or get_host_cpu_features()) else 4
STARTS, FLOAT_BLOCK, SUM_BLOCK = (types.UniTuple(kind, BLOCK) for kind in (types.intp, FLOATS, SUMS))


@instruction(STARTS, types.Array, types.intp, types.intp, types.intp)
def block_of(builder: Any, starts: Any, first: Any, apart: Any, last: Any) -> Any:
    """The ``starts`` of rows so far ``apart``, from the ``first`` on; beyond the ``last``, that repeats."""
    rows = (builder.add(first, builder.mul(apart, apart.type(n))) for n in range(BLOCK))
    rows = (builder.select(builder.icmp_signed("<", row, last), row, last) for row in rows)
    return cgutils.pack_array(builder, [builder.load(builder.gep(starts, [row])) for row in rows])


@instruction(FLOAT_BLOCK, FLOATS)
def for_each_row(builder: Any, lanes: Any) -> Any:
    return cgutils.pack_array(builder, [lanes] * BLOCK)


@instruction(FLOAT_BLOCK, FLOAT_BLOCK, FLOATS, types.Array, STARTS, types.intp)
def add_multiples(builder: Any, block: Any, lanes: Any, array: Any, starts: Any, shift: Any) -> Any:
    """To each row add the lanes times its own number, which lies a ``shift`` after its start."""

    def add(sums: Any, address: Any) -> Any:
        products = builder.fmul(lanes, _repeat(builder, builder.load(address)), flags=["contract"])
        return builder.fadd(sums, products, flags=["contract"])

    return _map_rows(builder, add, block, builder.gep(array, [shift]), starts)


def _map_rows(builder: Any, add: Callable, block: Any, array: Any, starts: Any) -> Any:
    addresses = (builder.gep(array, [start]) for start in cgutils.unpack_tuple(builder, starts))
    return cgutils.pack_array(
        builder, list(map(add, cgutils.unpack_tuple(builder, block), addresses, strict=True))
    )


# Products of 16-bit integers: x86 processors compute twice as many at once as of floats.


@instruction(types.void, types.Array, types.intp, FLOATS)
def store_rounded(builder: Any, array: Any, index: Any, lanes: Any) -> None:
    """Into an array of int16, in which they must fit."""
    bits = builder.bitcast(builder.fadd(lanes, FLOATS.llvm([ROUNDER] * LANES), flags=["contract"]), SUMS.llvm)
    shorts = ir.VectorType(SHORT, LANES)
    builder.store(builder.trunc(bits, shorts), _at(builder, array, index, shorts), align=2)


@instruction(PAIRS, types.Array, types.intp)
def load_pairs(builder: Any, array: Any, index: Any) -> Any:
    return builder.load(_at(builder, array, index, PAIRS.llvm), align=2)


@instruction(SUM_BLOCK)
def no_sums(builder: Any) -> Any:
    return cgutils.pack_array(builder, [SUMS.llvm(None)] * BLOCK)


@instruction(SUM_BLOCK, SUM_BLOCK, PAIRS, types.Array, STARTS, types.intp)
def add_products(builder: Any, block: Any, pairs: Any, array: Any, starts: Any, shift: Any) -> Any:
    """To each row add the dot products of the pairs with its own pair: x86 has an instruction for that."""

    def add(sums: Any, address: Any) -> Any:
        own = builder.load(builder.bitcast(address, INT.as_pointer()), align=2)
        others = builder.bitcast(_repeat(builder, own), PAIRS.llvm)
        products = builder.mul(*(builder.sext(x, ir.VectorType(INT, 2 * LANES)) for x in (pairs, others)))
        halves = (_choose(builder, products, range(first, 2 * LANES, 2)) for first in (0, 1))
        return builder.add(sums, builder.add(*halves))

    return _map_rows(builder, add, block, builder.gep(array, [shift]), starts)


@instruction(FLOATS, SUMS)
def to_floats(builder: Any, sums: Any) -> Any:
    return builder.sitofp(sums, FLOATS.llvm)
