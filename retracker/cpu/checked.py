"""A kernel runs in its operator's place only if both compute the same, so an edited operator takes effect."""

import warnings
from collections.abc import Callable
from functools import cached_property
from inspect import signature
from typing import Any

import torch
from torch import Tensor

from retracker.cpu.examples import Examples
from retracker.cpu.jit import Unsupported
from retracker.models.dispatch import NO_KERNELS, using

TOLERANCE = 5e-4  # of a result's largest number: 16-bit integers and the soft-max's exponential stay below it


class CheckedKernel:
    """Calls a kernel, or its operator's definition where the kernel cannot stand in for it."""

    def __init__(self, operator: Any, kernel: Callable) -> None:
        self.operator = operator
        self.definition = operator.__wrapped__
        self.kernel = kernel

    def __call__(self, *arguments: Any) -> Any:
        if self.agrees:
            try:
                return self.kernel(*arguments)
            except Unsupported:
                pass
        return self.definition(*arguments)

    @cached_property
    def agrees(self) -> bool:
        """Whether both give the same result for the operator's example; warns if they do not."""
        with torch.inference_mode(), torch.autocast("cpu", enabled=False), using(NO_KERNELS):
            agrees = self._same_results()
        if not agrees:
            name = f"{self.operator.__module__}.{self.operator.__name__}"
            message = (
                f"{name} differs from its kernel in retracker/cpu, so it runs in PyTorch, which is slower"
            )
            warnings.warn(message, RuntimeWarning, stacklevel=1)
        return agrees

    def _same_results(self) -> bool:
        examples = Examples()
        arguments = examples.of(self.operator)
        if len(signature(self.definition).parameters) != len(arguments):
            return False
        try:
            expected = examples.result(self.operator, self.definition(*arguments))
        except (RuntimeError, IndexError, TypeError, ValueError):  # it has come to take other arguments
            return False
        return same(examples.result(self.operator, self.kernel(*arguments)), expected)


def same(actual: Any, expected: Any) -> bool:
    """Whether two tensors, or tuples of them, are equal up to the kernels' rounding."""
    if isinstance(actual, tuple):
        return (
            isinstance(expected, tuple) and len(actual) == len(expected) and all(map(same, actual, expected))
        )
    if not isinstance(expected, Tensor) or actual.shape != expected.shape:
        return False
    if not expected.is_floating_point():
        return torch.equal(actual, expected)
    return bool((actual - expected).abs().max() <= TOLERANCE * expected.abs().max())
