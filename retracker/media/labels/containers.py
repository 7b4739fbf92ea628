"""What the formats share: how their files begin, archives, HDF5, and packages that are optional."""

import importlib
import importlib.util
import struct
import zipfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import ModuleType

import h5py

from retracker.media.files import BROKEN_ARCHIVE, archive_read

HDF5, ZIP, XML = b"\x89HDF", b"PK\x03\x04", (b"<?xml", b"\xef\xbb\xbf<?xml")  # how they start
MAX_MEMBER_BYTES = 2**28  # of the labels in an archive, unpacked
# What libraries raise when they index, convert or decode the parts of a damaged file.
DAMAGED = (OSError, ValueError, TypeError, LookupError, AttributeError, RuntimeError, struct.error)


def starts_with(path: Path, signature: bytes | tuple[bytes, ...]) -> bool:
    """Whether this is a file that begins so. Its contents tell its format, not its name."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(8).startswith(signature)


def names_in(path: Path) -> list[str]:
    """The paths within a zip archive; none for another file, or a damaged one."""
    with suppress(OSError, ValueError, *BROKEN_ARCHIVE), zipfile.ZipFile(path) as archive:
        return archive.namelist()
    return []


def members_of(path: Path, is_wanted: Callable[[str], bool]) -> list[bytes]:
    """The contents of some files in a zip archive; none for another file. Raises ValueError."""
    if not starts_with(path, ZIP):
        return []
    try:
        with archive_read(), zipfile.ZipFile(path) as archive:
            members = [one for one in archive.infolist() if not Path(one.filename).name.startswith("._")]
            chosen = [one for one in members if is_wanted(one.filename)]
            if sum(one.file_size for one in chosen) <= MAX_MEMBER_BYTES:
                return [archive.read(one) for one in chosen]
    except (*BROKEN_ARCHIVE, ValueError) as error:
        raise ValueError(f"{path}: is a damaged archive ({error})") from error
    raise ValueError(f"{path}: expected at most {MAX_MEMBER_BYTES >> 20} MB of labels")


def hdf5_names(path: Path) -> set[str]:
    """The datasets, groups and attributes at the top of an HDF5 file; none for another file."""
    if not starts_with(path, HDF5):
        return set()
    try:
        with h5py.File(path, "r") as file:
            return {*file, *file.attrs}
    except DAMAGED as error:
        raise ValueError(f"{path}: is a damaged HDF5 file ({error})") from error


def optional(package: tuple[str, str], path: Path, program: str, submodule: str = "") -> ModuleType:
    """A module, given with its name on PyPI. Raises ValueError if it is not installed.

    A package that loads lazily has a ``submodule`` as an attribute only after something has imported it.
    """
    module, name = package
    if importlib.util.find_spec(module) is None:
        raise ValueError(f"{path}: labels of {program} need the package {name} (pip install {name})")
    return importlib.import_module(f"{module}.{submodule}" if submodule else module)
