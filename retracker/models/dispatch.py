"""Operators: functions in plain PyTorch that a backend may replace by kernels, for the length of a block."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from functools import wraps
from types import MappingProxyType
from typing import Any, cast

from torch.compiler import is_compiling

Kernels = Mapping[Callable, Callable]  # from operators to what runs in their place
NO_KERNELS: Kernels = MappingProxyType({})
_active: ContextVar[Kernels] = ContextVar("kernels", default=NO_KERNELS)


def operator[Function: Callable](definition: Function) -> Function:
    """Make a function an operator. It runs as written, unless a ``using`` block has a kernel for it."""

    @wraps(definition)
    def dispatch(*arguments: Any, **options: Any) -> Any:
        if is_compiling() or options:  # kernels take their arguments by position
            return definition(*arguments, **options)
        return _active.get().get(dispatch, definition)(*arguments)

    return cast(Function, dispatch)


@contextmanager
def using(kernels: Kernels) -> Iterator[None]:
    """Let these kernels, and no others, replace their operators in this thread."""
    token = _active.set(kernels)
    try:
        yield
    finally:
        _active.reset(token)


def also_using(kernels: Kernels) -> AbstractContextManager[None]:
    """As ``using``, but the other kernels of this thread stay."""
    return using({**_active.get(), **kernels})
