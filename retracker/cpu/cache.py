"""Where compiled kernels are kept on the disk. A cache that fails costs time, and changes no result.

Numba's own cache notices no change in another file than the kernel's, runs damaged machine code, and has an
index that can name the wrong file after a failed write or two at once. Here the folder is named after all
sources of this package and the processor, and each kernel is one file that starts with its own hash.
"""

import hashlib
import inspect
import logging
import os
import pickle
import sys
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any

import llvmlite
import numba
from llvmlite import binding
from numba.core.caching import NullCache
from numba.core.compiler import CompileResult
from numba.core.runtime import rtsys
from numba.core.serialize import dumps

from retracker.media.files import replacing

log = logging.getLogger(__name__)
SOURCES = Path(__file__).parent
NUMBA_SETTINGS: Any = numba.config  # its attributes are made at run time
CODE_SETTINGS = ("OPT", "BOUNDSCHECK", "LOOP_VECTORIZE", "SLP_VECTORIZE", "USING_SVML")  # change machine code
HASH_BYTES = 32
QUIET_MISSES = 2  # kernels that are compiled without a word: they take about a second
COMPILING = "compiling the tracker for this processor, which takes up to a minute; later runs skip this"
NOT_KEPT = "compiled code cannot be kept in %s (%s), so every run compiles; set NUMBA_CACHE_DIR"
_misses = count()
_failed_saves = count()


class KernelCache(NullCache):
    """Keeps a kernel's machine code between processes. A damaged or unwritable file counts as missing."""

    def __init__(self, function: Callable) -> None:
        self.name = function.__name__
        self.source: bytes | None = None  # a hash; None for a function that cannot be recognised again
        if not function.__closure__:
            with suppress(OSError):
                text = Path(inspect.getfile(function)).read_bytes()
                self.source = hashlib.sha256(b"%d " % function.__code__.co_firstlineno + text).digest()

    def load_overload(self, sig: Any, target_context: Any) -> Any:
        rtsys.initialize(target_context)  # all that loading needs; ``refresh`` imports the whole compiler
        for path in self._paths(sig, target_context.codegen()):
            with suppress(Exception):  # unpickling can raise anything
                content = path.read_bytes()
                code = content[HASH_BYTES:]
                if content[:HASH_BYTES] == _seal(path, code):
                    return CompileResult._rebuild(target_context, *pickle.loads(code))
        if next(_misses) == QUIET_MISSES:
            log.warning(COMPILING)
        return None

    def save_overload(self, sig: Any, cres: Any) -> None:
        if cres.library.has_dynamic_globals:  # addresses of this process
            return
        failure = None
        for path in self._paths(sig, cres.codegen):
            try:
                return _write(path, dumps(cres._reduce()))
            except (OSError, pickle.PicklingError) as error:
                failure = path.parent, getattr(error, "strerror", error)
        if failure and next(_failed_saves) == QUIET_MISSES:
            log.warning(NOT_KEPT, *failure)

    def _paths(self, sig: Any, codegen: Any) -> list[Path]:
        """Where the code for arguments of these types may lie."""
        if self.source is None:
            return []
        settings = [getattr(NUMBA_SETTINGS, name, None) for name in CODE_SETTINGS]
        key = hashlib.sha256(repr((self.source, sig, codegen.magic_tuple(), settings)).encode())
        return [folder / f"{self.name}-{key.hexdigest()[:16]}.nbc" for folder in cache_folders()]


def _write(path: Path, code: bytes) -> None:
    with replacing(path) as partial:
        partial.write_bytes(_seal(path, code) + code)


def _seal(path: Path, code: bytes) -> bytes:
    return hashlib.sha256(path.name.encode() + code).digest()


def cache_folders() -> list[Path]:
    """Below ``NUMBA_CACHE_DIR``, or else in this package and the user's cache.

    All are read, and the first that can be is written: an administrator's first run serves all users.
    """
    if NUMBA_SETTINGS.CACHE_DIR:
        return [Path(NUMBA_SETTINGS.CACHE_DIR, FOLDER)]
    users_cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return [SOURCES / "__pycache__" / FOLDER, Path(users_cache, "retracker", FOLDER)]


def fingerprint(sources: Path) -> str:
    """A hash of all that machine code depends on: the sources in a folder, the compilers, the processor."""
    versions = numba.__version__, llvmlite.__version__, sys.implementation.cache_tag
    sha256 = hashlib.sha256(f"{versions} {binding.get_host_cpu_name()}".encode())
    for path in sorted(sources.glob("[!.]*.py")):  # editors leave hidden links that lead nowhere
        sha256.update(path.read_bytes())
    return sha256.hexdigest()[:16]


# At import, with the kernels themselves: the sources may be updated while a program runs.
FOLDER = f"kernels-{fingerprint(SOURCES)}"
