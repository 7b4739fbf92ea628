"""Shielding ReTracker from the defaults that a calling program gave torch."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from threading import Lock

import torch


class _DefaultDtype:
    """Holds torch's default dtype at float32 while any thread is inside: torch has one for all threads."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._inside = 0
        self._callers = torch.float32

    def __enter__(self) -> None:
        with self._lock:
            if torch.get_default_dtype() != torch.float32:
                self._callers = torch.get_default_dtype()
                torch.set_default_dtype(torch.float32)
            self._inside += 1

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._inside -= 1
            if not self._inside and self._callers != torch.float32:
                torch.set_default_dtype(self._callers)
                self._callers = torch.float32


_DEFAULT_DTYPE = _DefaultDtype()  # global, like the setting that it guards


@contextmanager
def usual_defaults() -> Iterator[None]:
    """New tensors are float32 and on the CPU inside; the caller's defaults return afterwards.

    Public functions carry it as a decorator, so that no line behind them needs to state a dtype.
    """
    elsewhere = torch.get_default_device().type != "cpu"
    with _DEFAULT_DTYPE, torch.device("cpu") if elsewhere else nullcontext():
        yield
