"""A plugin for pytest that lets jaxtyping check functions whose annotations name a later class.

jaxtyping reads annotations when a function is defined. Those that cannot be read yet are given to it as text,
of which it checks the parts that it can resolve.
"""

import inspect
from annotationlib import Format
from types import SimpleNamespace

from jaxtyping import _decorator


def signature(function):
    try:
        return inspect.signature(function)
    except NameError:
        return inspect.signature(function, annotation_format=Format.STRING)


_decorator.inspect = SimpleNamespace(**vars(inspect) | {"signature": signature})
