"""Notice when an operator has been edited: its kernel then computes something else, and must not be used.

A fingerprint covers the operator's code, and the functions and constants of this package that it uses.
Comments, docstrings, annotations and formatting do not count.
"""

import ast
import hashlib
import inspect
import textwrap
from collections.abc import Callable, Iterator
from functools import lru_cache
from types import CodeType, MappingProxyType, ModuleType
from typing import Any

# Of the definitions that the kernels were tested against. After changing an operator and its kernel alike,
# copy the new one from the failure of tests/cpu/test_operators.py.
TESTED = MappingProxyType(
    {
        "to_unit_range": "9ad76345f282",
        "grey_statistics": "96362db4eb08",
        "standardise": "20d375ffb963",
        "normalise": "655e3ee757f1",
        "average_pool": "fe58dc100b4e",
        "add_upsampled": "a35d756cfbe3",
        "add_resampled": "fd527ab03d9b",
        "relu_of_sum_with_sine": "817f02dfaa57",
        "rotate": "2fbd86630a8d",
        "attention": "13e36f16acfa",
        "attend_to_past": "dcd89c9b9216",
        "dot_products": "42f33ff10a5e",
        "best_cell": "1ee3ea83ef58",
        "best_cell_near": "58a6f315e62c",
        "best_cells_in_rings": "125ec3cd232e",
        "sample_patches": "468e8eaf3dab",
        "stack_patches": "d99399bfc68a",
        "correlation": "4c9b99e6b951",
        "volume_embedding": "ce7adada9bcd",
        "peak_features": "42130706e094",
        "motion_features": "0aab2e652ca2",
        "corrected": "34f23e87240d",
        "probability": "bc7cb695a557",
        "shift": "7ea98e41bc2b",
        "with_lengths": "85069cdb8991",
        "mapped": "bc7918b2fc69",
        "luma": "5e8905111821",
        "blur": "93412722fc09",
        "image_pyramid": "b570af01fbc5",
        "read_patches": "b9b22136b024",
        "align_patches": "234111289b27",
        "determinant": "8b28a29cb03f",
        "lucas_kanade": "3598a86b69f5",
        "sample_masks": "5c220354216f",
        "fit_affine_flow": "b4f0a56203ee",
        "read_circles": "64a1bca89136",
        "circle_changes": "c003910cc53e",
        "stands_out": "305c81c2b4f9",
        "crop_cells": "fc770d8de73a",
        "colour_planes": "56930fedf61d",
    }
)
IGNORED_FIELDS = {"annotation", "returns", "decorator_list", "ctx", "type_comment", "kind"}


def is_as_tested(operator: Callable) -> bool:
    """Whether an operator is still the one that its kernel was written for."""
    try:
        return fingerprint(operator) == TESTED.get(operator.__name__)
    except OSError, SyntaxError:  # it has no source file: it was typed in, or has been replaced by hand
        return False


def fingerprint(function: Callable, callers: tuple[Callable, ...] = ()) -> str:
    """A hash of what a function computes, as far as this package defines it."""
    function = inspect.unwrap(function)
    if function in callers:
        return "recursion"
    code, names = parsed(function.__code__)
    parts = [code]
    for name in names:
        value = look_up(name, function.__globals__)
        if isinstance(value, int | float | str | tuple):
            parts.append(repr(value))
        elif inspect.isfunction(value) and value.__module__.startswith("retracker."):
            parts.append(fingerprint(value, (*callers, function)))
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()[:12]


@lru_cache(maxsize=256)
def parsed(code: CodeType) -> tuple[str, tuple[str, ...]]:
    """A function's syntax as text, and the names that it reads."""
    tree = ast.parse(textwrap.dedent(inspect.getsource(code)))
    nodes = list(walk(tree))
    text = " ".join(type(node).__name__ if isinstance(node, ast.AST) else repr(node) for node in nodes)
    names = {node.id for node in nodes if isinstance(node, ast.Name)}
    attributes = (node for node in nodes if isinstance(node, ast.Attribute))
    names |= {f"{node.value.id}.{node.attr}" for node in attributes if isinstance(node.value, ast.Name)}
    return text, tuple(sorted(names))


def walk(node: Any) -> Iterator[Any]:
    """The nodes and values of a syntax tree that bear on its result, each node closed by a bracket."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if isinstance(node, list):
        for part in node:
            yield from walk(part)
    elif isinstance(node, ast.AST) and not is_docstring:
        yield node
        for name, value in ast.iter_fields(node):
            if name not in IGNORED_FIELDS and value not in (None, []):
                yield name
                yield from walk(value)
        yield ")"
    elif not is_docstring:
        yield node


def look_up(name: str, scope: dict[str, Any]) -> object:
    """The value of a global name, or of ``module.name`` for a module of this package; else None."""
    first, _, attribute = name.partition(".")
    value = scope.get(first)
    if not attribute:
        return value
    is_ours = isinstance(value, ModuleType) and value.__name__.startswith("retracker.")
    return getattr(value, attribute, None) if is_ours else None
