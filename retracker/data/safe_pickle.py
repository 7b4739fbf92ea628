"""Read untrusted pickles of arrays, numbers, text and plain containers without running their code.

Public data sets are pickles under many names: ``.pkl`` (TAP-Vid), ``.npy`` around a dict (CoTracker-Kubric,
DKM), ``.npz`` with object arrays (D2-Net), or a bare pickle named ``.npz`` (LoFTR). The unpickler gets
stand-ins for the few globals that such data need, and arrays are built from them afterwards.
"""

import copyreg
import math
import mmap
import pickle
import pickletools
import re
import struct
import sys
import tokenize
import zipfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from io import BytesIO
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np
from numpy.lib import format as npy

from retracker.media.files import BROKEN_ARCHIVE, archive_read, existing_file

# What the unpickler, numpy's header parser and zipfile raise on malformed input.
BROKEN = (
    pickle.UnpicklingError,
    *BROKEN_ARCHIVE,  # and RuntimeError: nesting that is too deep
    ArithmeticError,
    AttributeError,
    LookupError,
    MemoryError,
    SyntaxError,
    struct.error,
    tokenize.TokenError,
    TypeError,
    ValueError,
)
ZIP = (b"PK\x03\x04", b"PK\x05\x06")  # an archive; an empty one
PLAIN_DTYPE = re.compile(r"[biufcSU]\d+|O\d*|\?")  # no records, dates or raw memory


class UnsafePickleError(ValueError):
    """A pickle asks for something that data does not need."""


def load(path: str | Path, names: Sequence[str] | None = None) -> Any:
    """The arrays, scalars and plain containers in a pickle, a .npy or a .npz, whatever the suffix says.

    An npz gives a dict of the arrays ``names``, or of all; a 0-d object array gives its content. An
    OrderedDict becomes a dict, mediapy's video an array, a string of Python 2 text if it is ASCII, else
    bytes. Raises UnsafePickleError for anything else, ValueError for a broken file, and FileNotFoundError.
    """
    path = existing_file(path)
    with path.open("rb") as file:
        if file.read(4) not in ZIP:
            return loads(path.read_bytes(), str(path))
    with parsing(path), archive_read(), zipfile.ZipFile(path) as archive:
        files = archive.namelist() if names is None else [f"{name}.npy" for name in names]
        members = {name: archive.read(name) for name in files}
    return {name.removesuffix(".npy"): loads(data, f"{path}/{name}") for name, data in members.items()}


def loads(content: bytes, where: str, *, skip_objects: bool = False) -> Any:
    """What ``load`` finds in a pickle or .npy file of that content; ``where`` names it in messages.

    With ``skip_objects``, what is not data is not refused, but replaced by ``...``. An object that was
    made of a single number, as ruamel.yaml's are, becomes that number.
    """
    with parsing(where):
        file = BytesIO(content)
        if content.startswith(npy.MAGIC_PREFIX) and not read_npy_header(file)[2].hasobject:
            return npy.read_array(BytesIO(content), allow_pickle=False)
        start = file.tell()
        check_sizes(file)
        file.seek(start)
        return _unpickled((_SkippingUnpickler if skip_objects else _Unpickler)(file, where))


def load_mapped(path: str | Path) -> Any:
    """As ``load``, for a pickle or a .npy around one, but arrays are read-only memory maps.

    Long byte strings become memory views. Protocols up to 2 store bytes as text, which is still copied.
    """
    path = existing_file(path)
    with path.open("rb") as file:
        content = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    with parsing(path):
        if content[: len(npy.MAGIC_PREFIX)] == npy.MAGIC_PREFIX:
            _, _, dtype = read_npy_header(content)
            if not dtype.hasobject:
                raise ValueError(f"it holds {dtype}")
        return _unpickled(_MappedUnpickler(content, str(path)))


def release_pages(array: np.ndarray) -> None:
    """Drop the resident pages of a memory-mapped array: else all that was read counts as used memory."""
    base: Any = array
    while base is not None and not isinstance(base, mmap.mmap):
        base = base.obj if isinstance(base, memoryview) else getattr(base, "base", None)
    if sys.platform != "win32" and base is not None:
        base.madvise(mmap.MADV_DONTNEED)


def read_npy_header(file: Any) -> tuple[tuple[int, ...], bool, np.dtype]:
    """Shape, Fortran order and type of the array that follows in a .npy file. Raises ValueError if broken."""
    version = npy.read_magic(file)
    read = {(1, 0): npy.read_array_header_1_0, (2, 0): npy.read_array_header_2_0}.get(version)
    if read is None:
        raise ValueError(f"version {version} of the npy format is not supported")
    return read(file)


def reason_of(error: BaseException) -> str:
    """What is wrong, in one line."""
    unnamed = "it ends too early" if isinstance(error, EOFError) else type(error).__name__
    return (str(error) or unnamed).splitlines()[0]


@contextmanager
def parsing(where: str | Path, problem: str = "cannot be read as a pickle, npy or npz") -> Iterator[None]:
    """Turn whatever malformed content raises into a ValueError of one line that names the file."""
    try:
        yield
    except UnsafePickleError:
        raise
    except BROKEN as error:
        raise ValueError(f"{where}: {problem} ({reason_of(error)})") from error


def _unpickled(unpickler: Any) -> Any:
    copyreg.clear_extension_cache()  # it would be asked before find_class
    value = _materialise(unpickler.load(), {})
    wrapped = isinstance(value, np.ndarray) and value.dtype == object and value.ndim == 0
    return value.item() if wrapped else value


class _Unpickler(pickle.Unpickler):
    def __init__(self, file: BytesIO, where: str) -> None:
        # Escaped bytes tell a binary string of Python 2 from text: see _text.
        super().__init__(file, encoding="ascii", errors="surrogateescape")
        self.where = where

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) not in NAMES:
            raise UnsafePickleError(f"{self.where}: asks for {module}.{name}, which is not data")
        return NAMES[module, name]

    def persistent_load(self, pid: Any) -> None:
        raise UnsafePickleError(f"{self.where}: asks for an object outside of the file, {_short(pid)}")


class _SkippingUnpickler(_Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        return NAMES.get((module, name), _Skipped)


class _Skipped:
    """Stands for any other class or function, and for what that would make. It keeps only a number."""

    stands_for: Any

    def __new__(cls, *arguments: Any, **_: Any) -> _Skipped:
        skipped = super().__new__(cls)
        skipped.stands_for = arguments[0] if [*map(type, arguments)] in ([int], [float]) else ...
        return skipped

    def __setstate__(self, state: Any) -> None:
        """Its second argument keeps a pickle from changing the class itself."""

    def __setitem__(self, key: Any, value: Any) -> None:
        pass

    def extend(self, values: Any) -> None:
        pass


_PythonUnpickler: Any = pickle._Unpickler  # slower than the one in C, which cannot skip bytes


class _MappedUnpickler(_PythonUnpickler):
    dispatch = dict(_PythonUnpickler.dispatch)
    find_class = _Unpickler.find_class
    persistent_load = _Unpickler.persistent_load

    def __init__(self, content: mmap.mmap, where: str) -> None:
        super().__init__(content, encoding="ascii", errors="surrogateescape")
        self.content, self.where = content, where

    def load_frame(self) -> None:
        self.read(8)  # a prefetch size, which a memory map does not need

    def load_long_bytes(self, length_format: str) -> None:
        (length,) = struct.unpack(length_format, self.read(struct.calcsize(length_format)))
        start = self.content.tell()
        self.content.seek(start + length)
        self.append(memoryview(self.content)[start : start + length])

    dispatch[pickle.FRAME[0]] = load_frame
    dispatch[pickle.BINBYTES[0]] = lambda self: self.load_long_bytes("<I")
    dispatch[pickle.BINBYTES8[0]] = lambda self: self.load_long_bytes("<Q")
    dispatch[pickle.BYTEARRAY8[0]] = lambda self: self.load_long_bytes("<Q")


class _Callable:
    """Stands for a callable; unlike a function or a class, a pickle cannot change or instantiate it."""

    def __init__(self, make: Any) -> None:
        self.make = make

    def __call__(self, *arguments: Any) -> Any:
        return self.make(*arguments)

    def __setstate__(self, state: Any) -> None:
        raise ValueError("changes what it may only call")


class _Dtype:
    """Stands for a numpy.dtype, whose own state could make numpy take numbers for addresses."""

    def __init__(self, name: Any, *_: Any) -> None:
        if not isinstance(name, str) or not PLAIN_DTYPE.fullmatch(name):
            raise ValueError(f"an array of type {_short(name)}, not of numbers, text or objects")
        self.value = np.dtype(object if name.startswith("O") else name)

    def __setstate__(self, state: Any) -> None:
        _, byteorder, subarray, names, fields, *_ = state
        if (subarray, names, fields) != (None, None, None) or byteorder not in ("<", ">", "=", "|"):
            raise ValueError("an array of records")
        self.value = self.value.newbyteorder(byteorder)


class _Array:
    """Stands for an array until its content is complete: see _materialise."""

    def __init__(self, kind: Any, shape: Any, _: Any) -> None:
        if kind is not NAMES["numpy", "ndarray"] or shape != (0,):
            raise ValueError("an array that is not made empty")
        self.state: tuple = ()

    def __setstate__(self, state: Any) -> None:
        self.state = tuple(state[-4:])  # a version number may come first

    def materialise(self, seen: dict[int, Any]) -> np.ndarray:
        shape, stand_in, fortran, raw = self.state
        dtype = _dtype(stand_in)
        if not dtype.hasobject:
            return _array(raw, shape, dtype, fortran=fortran)
        if type(raw) is not list or len(raw) != _size(shape):
            raise ValueError(f"the objects of an array of shape {shape} are missing")
        items = (_materialise(item, seen) for item in raw)  # always row by row
        return np.fromiter(items, dtype=object, count=len(raw)).reshape(shape)


def _array(raw: Any, shape: Any, dtype: np.dtype, *, fortran: bool) -> np.ndarray:
    raw = _as_bytes(raw)
    if _size(shape) * dtype.itemsize != len(raw):
        raise ValueError(f"{len(raw)} bytes for an array {dtype} of shape {shape}")
    # Neither way copies the bytes, which may be gigabytes of video, and both keep the array writable.
    if isinstance(raw, bytearray | memoryview):
        return np.frombuffer(raw, dtype).reshape(shape, order="F" if fortran else "C")
    array: Any = np.ndarray(0, dtype)
    array.__setstate__((1, shape, dtype, bool(fortran), raw))
    return array


def _from_buffer(raw: Any, dtype: Any, shape: Any, order: Any, axes: Any = None) -> np.ndarray:
    """An array of protocol 5; ``axes`` permutes the axes as they lie in memory."""
    if order == "K":
        return _array(raw, shape, _dtype(dtype), fortran=False).transpose(axes)
    return _array(raw, shape, _dtype(dtype), fortran=order == "F")


def _dtype(dtype: Any) -> np.dtype:
    if not isinstance(dtype, _Dtype):
        raise ValueError("an array without a type")
    return dtype.value


def _size(shape: Any) -> int:
    if not isinstance(shape, tuple) or not all(type(side) is int and side >= 0 for side in shape):
        raise ValueError(f"an array of shape {_short(shape)}")
    return math.prod(shape)


def _encoded(text: Any, encoding: Any) -> bytes:
    """Protocol 2 stores bytes as Latin-1 text."""
    if not isinstance(text, str) or encoding != "latin1":
        raise ValueError(f"text to be encoded as {_short(encoding)}")
    return text.encode("latin1")


def _as_bytes(raw: Any) -> bytes | bytearray | memoryview:
    if isinstance(raw, str):  # of Python 2
        return raw.encode("ascii", "surrogateescape")
    if not isinstance(raw, bytes | bytearray | memoryview):
        raise ValueError(f"the memory of an array is a {type(raw).__name__}")
    return raw


def _short(value: Any) -> str:
    """For messages; the repr of a nested value may take for ever."""
    return repr(value)[:50] if isinstance(value, str | int) else f"a {type(value).__name__}"


def _text(text: str) -> str | bytes:
    """Text, or the bytes that a binary string of Python 2 was."""
    try:
        return text if text.isascii() else text.encode("ascii", "surrogateescape")
    except UnicodeEncodeError:  # text of Python 3
        return text


NAMES = {
    ("collections", "OrderedDict"): _Callable(dict),
    ("_codecs", "encode"): _Callable(_encoded),
    ("numpy", "ndarray"): _Callable(_Array),  # only compared with, for _Array
    ("numpy", "dtype"): _Callable(_Dtype),
}
NAMES["mediapy", "_VideoArray"] = NAMES["numpy", "ndarray"]  # RoboTAP's videos; the subclass stores no more
for core in ("numpy.core", "numpy._core"):
    NAMES[f"{core}.multiarray", "_reconstruct"] = _Callable(_Array)
    NAMES[f"{core}.multiarray", "scalar"] = _Callable(
        lambda dtype, raw: _array(raw, (), _dtype(dtype), fortran=False)[()]
    )
    NAMES[f"{core}.numeric", "_frombuffer"] = _Callable(_from_buffer)
for builtins in ("builtins", "__builtin__"):
    NAMES |= {(builtins, kind.__name__): _Callable(kind) for kind in (set, frozenset, complex)}
    NAMES[builtins, "bytearray"] = _Callable(lambda raw=b"": bytearray(_as_bytes(raw)))
    NAMES[builtins, "bytes"] = _Callable(lambda: b"")  # how protocol 2 writes empty ones
CONTAINERS = (dict, list, tuple, set, frozenset, _Array)
LEAVES = (bool, int, float, complex, bytes, bytearray, memoryview, type(None))


def _materialise(value: Any, seen: dict[int, Any]) -> Any:
    """The value with its arrays in place of their stand-ins; ``seen`` preserves shared references."""
    kind = type(value)
    if kind in (str, _Skipped):
        return _text(value) if kind is str else value.stands_for
    if kind in LEAVES or value is _Skipped or isinstance(value, np.ndarray | np.generic):
        return value
    if kind not in CONTAINERS:
        raise ValueError(f"a {kind.__name__.strip('_')} is no data")
    if id(value) not in seen:
        seen[id(value)] = seen  # marks a container as in progress
        if kind is _Array:
            seen[id(value)] = value.materialise(seen)
        elif kind is dict:
            pairs = value.items()
            seen[id(value)] = {_materialise(key, seen): _materialise(item, seen) for key, item in pairs}
        else:
            seen[id(value)] = kind(_materialise(item, seen) for item in value)
    if seen[id(value)] is seen:
        raise ValueError("a container that contains itself")
    return seen[id(value)]


# How the argument of each instruction is read; text of Python 2 may be any bytes up to the end of its line.
ARGUMENTS: dict[bytes, tuple[str, Any]] = {
    op.code.encode("latin1"): (op.name, op.arg and op.arg.reader) for op in pickletools.opcodes
}
ARGUMENTS[pickle.STRING] = ("STRING", BytesIO.readline)


def check_sizes(file: BytesIO) -> None:
    """Scan the opcodes of a pickle, so that loading it cannot allocate more memory than its data fill.

    Raises ValueError for a string longer than the rest of the file, a huge memo index, or an unknown opcode.
    """
    for num_instructions in count(1):
        code = file.read(1)
        if code not in ARGUMENTS:
            raise ValueError(f"{code!r} is no instruction of a pickle" if code else "it ends too early")
        name, read = ARGUMENTS[code]
        argument = read(file) if read else 0
        if name in ("PUT", "LONG_BINPUT") and argument > num_instructions:
            raise ValueError(f"entry {argument} of a table after {num_instructions} instructions")
        if name == "STOP":
            return
