"""Where compiled kernels are kept on the disk. A cache that fails costs time, and changes no result.

Numba compiles a kernel anew when its own file changes, but not when a function or a constant of another file
does. So the folder is named after all sources of this package, and after the processor.
"""

import hashlib
import os
from collections.abc import Callable
from contextlib import suppress
from functools import cache, cached_property
from pathlib import Path
from typing import Any

import numba
from llvmlite import binding
from numba.core.caching import FunctionCache, NullCache

SOURCES = Path(__file__).parent
NUMBA_SETTINGS: Any = numba.config  # its attributes are made at run time


class KernelCache(NullCache):
    """Keeps a kernel's machine code between processes. A damaged or unwritable file counts as missing."""

    def __init__(self, function: Callable) -> None:
        self.function = function

    def load_overload(self, sig: Any, target_context: Any) -> Any:
        try:
            return self.disk.load_overload(sig, target_context)
        except Exception:  # noqa: BLE001 -- unpickling a damaged file can raise anything
            with suppress(OSError):
                self.disk.flush()
            return None

    def save_overload(self, sig: Any, cres: Any) -> None:
        with suppress(Exception):  # a full disk, or an index that is damaged and could not be replaced
            self.disk.save_overload(sig, cres)

    @cached_property
    def disk(self) -> Any:
        """Numba's own cache. It is made at the kernel's first call, so that importing writes nothing."""
        folder = cache_folder()
        if folder is None:
            return NullCache()
        users_own = NUMBA_SETTINGS.CACHE_DIR
        NUMBA_SETTINGS.CACHE_DIR = str(folder)  # read while a cache is made, which takes no argument for it
        try:
            return FunctionCache(self.function)
        except RuntimeError:  # the function has no file
            return NullCache()
        finally:
            NUMBA_SETTINGS.CACHE_DIR = users_own


@cache
def cache_folder() -> Path | None:
    """Below the first that can be written of ``NUMBA_CACHE_DIR``, this package, and the user's cache."""
    name = f"kernels-{fingerprint(SOURCES)}"
    users_cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    for parent in filter(
        None, (NUMBA_SETTINGS.CACHE_DIR, SOURCES / "__pycache__", Path(users_cache, "retracker"))
    ):
        folder = Path(parent, name)
        with suppress(OSError):
            folder.mkdir(parents=True, exist_ok=True)
            if os.access(folder, os.W_OK):
                return folder
    return None


def fingerprint(sources: Path) -> str:
    """A hash of all that machine code depends on: the sources in a folder, Numba, and the processor."""
    sha256 = hashlib.sha256(f"{numba.__version__} {binding.get_host_cpu_name()}".encode())
    for path in sorted(sources.glob("*.py")):
        sha256.update(path.read_bytes())
    return sha256.hexdigest()[:16]
