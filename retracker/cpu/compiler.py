"""Numba's compiler without the work that kernels have no use for: loops as fast, in half the time.

Numba optimises every function that a kernel calls and makes machine code of it, only to do both again once it
is part of the kernel. It compiles a function for each ``min`` or ``np.empty`` of other types, and most of the
code that it hands to LLVM takes arrays apart. This module builds on Numba's internals, so ``jit.py`` uses it
only with the versions that it was tested with.
"""

import gc
import operator
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from typing import Any

import numpy as np
from llvmlite import binding
from numba.core import cgutils, ir, typed_passes, types, untyped_passes
from numba.core.codegen import JITCodeLibrary
from numba.core.compiler import Compiler
from numba.core.compiler_machinery import FunctionPass, register_pass
from numba.core.errors import ConstantInferenceError
from numba.core.ir_utils import build_definitions
from numba.core.lowering import Lower
from numba.core.runtime.context import NRTContext
from numba.core.typing.npydecl import parse_dtype, parse_shape
from numba.cpython.builtins import do_minmax
from numba.extending import intrinsic
from numba.np.arrayobj import _empty_nd_impl, _parse_shape, load_item, store_item

WRAPPER = "_ZN7cpython"  # how the name of the function starts through which Python calls a kernel
ARITHMETIC = {getattr(operator, name) for name in "add sub mul truediv floordiv mod lt le gt ge".split()}
# For closures, ``with`` blocks, and fusing expressions of whole arrays: kernels are plain loops.
NEEDLESS_PASSES = (
    untyped_passes.WithLifting,
    untyped_passes.InlineClosureLikes,
    typed_passes.NopythonRewrites,
)


class KernelLibrary(JITCodeLibrary):
    """LLVM's code of a kernel, which is optimised once, together with all that it calls."""

    def _optimize_functions(self, module: Any) -> None:
        module.data_layout = self._codegen._data_layout
        self._run(module, "sroa", "instruction_combine", "simplify_cfg", "refprune")

    def _optimize_final_module(self) -> None:
        module = self._final_module
        for function in module.functions:
            if function.name.startswith(WRAPPER):  # its time goes into Python's own functions
                function.add_function_attribute("noinline")
                function.add_function_attribute("optnone")
        self._run(module, "always_inliner", "global_dead_code_eliminate", "sroa")
        # Reference counts must cancel first: they would keep loops from being vectorised.
        self._run(module, "loop_rotate", "instruction_combine", "jump_threading", "refprune")
        passes, builder = self._codegen._module_pass_manager(opt=2)  # 3 makes no kernel faster
        passes.run(module, builder)

    def _run(self, module: Any, *names: str) -> None:
        passes = binding.create_new_module_pass_manager()
        for name in names:
            getattr(passes, f"add_{name}_pass")()
        passes.run(module, self._codegen._pass_builder())


class InlineLibrary(KernelLibrary):
    """LLVM's code of a function that only runs as a part of others."""

    def _optimize_final_module(self) -> None:
        pass

    def _finalize_final_module(self) -> None:
        self._finalized = True
        self._get_module_for_linking()  # keeps a copy for the callers
        for function in self._final_module.functions:
            if not function.is_declaration:
                function.linkage = "available_externally"  # no machine code is made of these
        super()._finalize_final_module()


class KernelCompiler(Compiler):
    """The ``pipeline_class`` of kernels."""

    library_class = KernelLibrary

    def define_pipelines(self) -> list[Any]:
        (pipeline,) = super().define_pipelines()
        pipeline.passes = [
            (LoopLowering if step is typed_passes.NativeLowering else step, description)
            for step, description in pipeline.passes
            if step not in NEEDLESS_PASSES
        ]
        pipeline.add_pass_after(SubstituteBuiltins, untyped_passes.IRProcessing)
        pipeline.finalize()
        return [pipeline]

    def compile_extra(self, func: Any) -> Any:
        context, typing = self.state.targetctx, self.state.typingctx
        self.state.targetctx = context.subtarget(nrt=ArrayReferences(context, context.enable_nrt))
        self.state.library = self.library_class(context.codegen(), func.__qualname__)
        self.state.library.enable_object_caching()
        # Numba compiles in one thread at a time, so what is set here reaches only what this function calls.
        with ExitStack() as stack:
            stack.enter_context(_set(context.codegen(), "_library_class", InlineLibrary))
            stack.enter_context(_set(typing, "resolve_function_type", _remembering_resolver(typing)))
            if gc.isenabled():  # it would scan the same growing graphs again and again
                gc.disable()
                stack.callback(gc.enable)
            return super().compile_extra(func)


class InlineCompiler(KernelCompiler):
    """That of the functions that kernels call."""

    library_class = InlineLibrary


@contextmanager
def _set(owner: Any, name: str, value: Any) -> Iterator[None]:
    usual = getattr(owner, name)
    setattr(owner, name, value)
    try:
        yield
    finally:
        setattr(owner, name, usual)


@cache
def _remembering_resolver(typing: Any) -> Callable:
    """Finds the signature of a call of a built-in function once for each combination of types."""
    usual = typing.resolve_function_type
    signatures: dict[Any, Any] = {}

    def resolve(function: Any, args: Any, kws: Any) -> Any:
        if kws or not isinstance(function, types.Function | types.NumberClass):
            return usual(function, args, kws)
        key = function, tuple(args)
        if signatures.get(key) is None:
            signatures[key] = usual(function, args, kws)
        return signatures[key]

    return resolve


class ArrayReferences(NRTContext):
    """Counts references without taking apart values that hold none."""

    def get_meminfos(self, builder: Any, ty: Any, val: Any) -> list[Any]:
        model = self._context.data_model_manager[ty]
        if isinstance(ty, types.Array):
            return [(ty, model.get(builder, val, "meminfo"))]
        return super().get_meminfos(builder, ty, val) if model.contains_nrt_meminfo() else []


class LoopLower(Lower):
    """Shortcuts for what loops consist of: arithmetic, and single numbers of contiguous arrays."""

    def lower_binop(self, resty: Any, expr: Any, op: Any) -> Any:
        """Numba would resolve the types again, several times, in search of a special form for constants."""
        signature = self.fndesc.calltypes[expr]
        if op not in ARITHMETIC or not all(isinstance(x, types.Number) for x in signature.args):
            return super().lower_binop(resty, expr, op)
        operands = list(map(self._cast_var, (expr.lhs, expr.rhs), signature.args))
        result = self.context.get_function(op, signature)(self.builder, operands)
        return self.context.cast(self.builder, result, signature.return_type, resty)

    def lower_getitem(self, resty: Any, expr: Any, value: Any, index: Any, signature: Any) -> Any:
        if not self._is_element(value, index):
            return super().lower_getitem(resty, expr, value, index, signature)
        kind = self.typeof(value.name)
        number = load_item(self.context, self.builder, kind, self._address(value, index))
        return self.context.cast(self.builder, number, kind.dtype, resty)

    def lower_setitem(self, target_var: Any, index_var: Any, value_var: Any, signature: Any) -> Any:
        if not self._is_element(target_var, index_var):
            return super().lower_setitem(target_var, index_var, value_var, signature)
        kind = self.typeof(target_var.name)
        number = self._cast_var(value_var, kind.dtype)
        return store_item(self.context, self.builder, kind, number, self._address(target_var, index_var))

    def delvar(self, name: str) -> None:
        if self.context.data_model_manager[self.typeof(name)].contains_nrt_meminfo():
            super().delvar(name)

    def _is_element(self, array: Any, index: Any) -> bool:
        kind = self.typeof(array.name)
        if self.context.enable_boundscheck or not (isinstance(kind, types.Array) and kind.layout == "C"):
            return False
        return [isinstance(x, types.Integer) for x in self._index_types(index)] == kind.ndim * [True]

    def _index_types(self, index: Any) -> list[Any]:
        kind = self.typeof(index.name)
        return list(getattr(kind, "types", [kind]))  # those of a tuple

    def _address(self, array: Any, index: Any) -> Any:
        """Only constants count from the end: to prove other indices positive, LLVM needs a second round."""
        builder = self.builder
        field = self.context.data_model_manager[self.typeof(array.name)].get_field_position
        fields, indices = self.loadvar(array.name), self.loadvar(index.name)
        is_tuple = isinstance(self.typeof(index.name), types.BaseTuple)
        offset = None
        for axis, kind in enumerate(self._index_types(index)):
            at = builder.extract_value(indices, axis) if is_tuple else indices
            at = self.context.cast(builder, at, kind, types.intp)
            length = builder.extract_value(fields, [field("shape"), axis])
            if self._is_negative_constant(index, axis):
                at = builder.add(at, length)
            offset = at if offset is None else builder.add(builder.mul(offset, length), at)
        return builder.gep(builder.extract_value(fields, field("data")), [offset])

    def _is_negative_constant(self, index: Any, axis: int) -> bool:
        with suppress(KeyError, ConstantInferenceError):
            definition = self.func_ir.get_definition(index)
            if isinstance(definition, ir.Expr) and definition.op == "build_tuple":
                index = definition.items[axis]
            constant = self.func_ir.infer_constant(index)
            return (constant[axis] if isinstance(constant, tuple) else constant) < 0
        return False


@register_pass(mutates_CFG=True, analysis_only=False)
class LoopLowering(typed_passes.NativeLowering):
    _name = "retracker_lowering"
    lowering_class = LoopLower


def _extreme(comparison: Callable) -> Any:
    """The least or the greatest of two numbers."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        return do_minmax(context, builder, signature.args, arguments, comparison)

    def typed(context: Any, one: Any, other: Any) -> Any:
        kinds = types.unliteral(one), types.unliteral(other)
        return context.unify_types(*kinds)(*kinds), generate

    return intrinsic(typed)


def _allocation(*, zeroed: bool) -> Any:
    """A new contiguous array of a shape and a type."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        lengths = _parse_shape(context, builder, signature.args[0], arguments[0])
        array = _empty_nd_impl(context, builder, signature.return_type, lengths)
        if zeroed:
            cgutils.memset(builder, array.data, builder.mul(array.itemsize, array.nitems), 0)
        return array._getvalue()

    def typed(_: Any, shape: Any, dtype: Any) -> Any:
        return types.Array(parse_dtype(dtype), parse_shape(shape), "C")(shape, dtype), generate

    return intrinsic(typed)


SUBSTITUTES: dict[Callable, Any] = {
    min: _extreme(operator.lt),
    max: _extreme(operator.gt),
    np.empty: _allocation(zeroed=False),
    np.zeros: _allocation(zeroed=True),
}


@register_pass(mutates_CFG=False, analysis_only=False)
class SubstituteBuiltins(FunctionPass):
    """Calls of ``SUBSTITUTES`` with two arguments become a few instructions in place."""

    _name = "retracker_builtins"

    def __init__(self) -> None:  # Numba declares it abstract
        FunctionPass.__init__(self)

    def run_pass(self, state: Any) -> bool:
        code = state.func_ir
        assignments = [x for block in code.blocks.values() for x in block.find_insts(ir.Assign)]
        by_name = {x.target.name: x for x in assignments}
        for call in (x.value for x in assignments):
            if isinstance(call, ir.Expr) and call.op == "call" and len(call.args) == 2 and not call.kws:
                with suppress(KeyError, ConstantInferenceError):
                    function = code.infer_constant(call.func.name)
                    substitute = ir.Global("substitute", SUBSTITUTES[function], call.loc)
                    by_name[call.func.name].value = substitute
        code._definitions = build_definitions(code.blocks)
        return True
