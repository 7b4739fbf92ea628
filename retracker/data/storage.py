"""The files of a data set under one root: a local folder, or any URL that fsspec knows."""

import errno
import os
import random
import shutil
import struct
import time
import warnings
import zipfile
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path, PurePosixPath

import cv2
import numpy as np
import torch
from fsspec import AbstractFileSystem
from fsspec.core import url_to_fs
from jaxtyping import UInt8
from numpy.lib import format as npy
from torch import Tensor

from retracker.data.cache import DiskCache
from retracker.data.safe_pickle import BROKEN, read_npy_header, reason_of
from retracker.host import Outage
from retracker.media.files import archive_read, existing_file, exists
from retracker.media.image import read_frame
from retracker.media.listing import Entries, LocalTree

CACHE_VERSION = 1  # increase it when the output of a decoder changes: caches outlive releases
PAUSES = (1, 2, 4, 8, 16, 32, 60, 60, 60, 60)  # s between retries: 5 minutes in all
INITIAL_RETRIES = 2  # if the storage has never answered: the address may be wrong
LOCAL_HEADER = struct.Struct("<26xHH")  # of a zip member: the lengths of its name and extra field
SPARE_GB = 5  # of a disk, which inflated arrays leave to checkpoints and logs
# What decoders raise for damaged files. A bug that raises these soon exceeds the tolerated share of samples.
CORRUPT = (OSError, ValueError, KeyError, EOFError, zlib.error, zipfile.BadZipFile)


class Storage:
    """Reads files by their path below ``root``, such as ``train/ani/rgbs/rgb_00000.jpg``.

    ``root`` is a local folder or a URL, such as ``s3://bucket/folder`` or ``zip://folder::file.zip``, whose
    files are assumed immutable. With a cache, files that are fetched and what ``array`` and ``video``
    decode are kept on local disk; without one every call fetches and decodes. A busy or unreachable URL is
    retried for minutes, then Outage is raised. Raises FileNotFoundError or ValueError, naming the root, if
    it is missing or unreachable.
    """

    def __init__(self, root: str, cache: DiskCache | None) -> None:
        root = root.removeprefix("file://")
        self.local = None if "://" in root or "::" in root else Path(root)
        self.url = root.replace("*::", "::")  # zip://*::file.zip means all of it
        self.cache = cache or DiskCache(folder="", limit_gb=0)
        self.answered = False

        def is_folder(files: AbstractFileSystem, place: str) -> bool:
            return files.isdir(place) or not files.info(place)  # in an outage info() raises

        try:
            found = self.local.is_dir() if self.local else self._retry("", is_folder)
        except FileNotFoundError:
            found = False
        except (ImportError, ValueError) as error:
            raise ValueError(f"{root}: cannot be opened ({reason_of(error)})") from error
        except OSError as error:
            raise OSError(f"{root}: cannot be reached ({reason_of(error)})") from error
        if not found:
            raise FileNotFoundError(f"{root}: no such folder")

    def where(self, path: str) -> str:
        """The full name of a file, for messages."""
        if self.local:
            return str(self.local / path)
        # simplecache::zip://folder::file.zip: the path goes behind the first part that has one.
        layers = self.url.split("::")
        layer = next(i for i, text in enumerate(layers) if "://" in text or i == len(layers) - 1)
        slash = "/" if path and not layers[layer].endswith("/") else ""
        return "::".join([*layers[:layer], f"{layers[layer]}{slash}{path}", *layers[layer + 1 :]])

    def names(self, folder: str = "") -> tuple[str, ...]:
        """The names of the files and folders in ``folder``, sorted; none if it does not exist."""
        files, folders = self.entries(folder)
        return tuple(sorted({*files, *folders}))

    def entries(self, folder: str) -> Entries:
        """The same names, those of files apart from those of folders."""
        if self.local:
            return LocalTree(self.local).entries(folder)
        root = self._open(folder)[1]
        try:
            found = self._retry(folder, lambda files, place: files.ls(place, detail=True))
        except FileNotFoundError, NotADirectoryError:
            return Entries()
        # Some file systems list a file, or a folder itself among what is in it.
        below = [entry for entry in found if entry["name"].strip("/") != root.strip("/")]
        folders = {PurePosixPath(entry["name"]).name for entry in below if entry["type"] == "directory"}
        files = {PurePosixPath(entry["name"]).name for entry in below} - folders
        return Entries(sorted(files), sorted(folders))

    def exists(self, path: str) -> bool:
        """Whether there is a file or folder of that name."""
        if self.local:
            return exists(self.local / path)
        try:
            self._retry(path, lambda files, place: files.info(place))  # exists() says no in an outage, too
        except FileNotFoundError, NotADirectoryError:
            return False
        return True

    def identity(self, path: str) -> str:
        """A cache key that changes with the file."""
        if not self.local:
            return self.where(path)
        file = existing_file(self.local / path)
        return f"{file.absolute()} {file.stat().st_size} {file.stat().st_mtime_ns}"

    def load[T](self, path: str, decode: Callable[[Path], T]) -> T:
        """Call ``decode`` on a local copy of the file. Raises FileNotFoundError or ValueError, naming it."""

        def decoded(local: Path) -> T:
            with _naming(self.where(path), local):
                return decode(local)

        if self.local:
            return decoded(self.local / path)
        key = f"fetched\n{self.where(path)}\n{PurePosixPath(path).suffix}"
        return self.cache.get(key, partial(self._fetch, path), decoded)

    def array(self, path: str, decode: Callable[[Path], np.ndarray], label: str) -> np.ndarray:
        """As ``load``, for an array, which the cache keeps under the file and ``label``. It is read-only and
        may be memory-mapped, so that slicing it reads only the slice."""
        if not self.cache.limit:
            array = self.load(path, decode).view()
            array.flags.writeable = False  # like a mapped one, so that writes also fail without a cache
            return array

        def write(entry: Path) -> None:
            with _naming(self.where(path), entry):
                write_array(entry, self.load(path, decode))

        key = f"decoded {CACHE_VERSION}\n{self.identity(path)}\n{label}\n.npy"
        return self.cache.get(key, write, map_array)

    def video(
        self, paths: Sequence[str], prepare: Callable[[np.ndarray], np.ndarray] | None = None
    ) -> UInt8[Tensor, "T 3 H W"]:
        """A video from one image per frame; ``prepare`` transforms each (H,W,3) as soon as it is read, so
        that only its result is kept. Raises ValueError if frames differ in size."""
        video, first = np.empty(0, np.uint8), self.array(paths[0], read_frame, "rgb")  # H W 3
        for t, path in enumerate(paths):
            frame = first if t == 0 else self.array(path, read_frame, "rgb")
            if frame.shape != first.shape:
                raise ValueError(
                    f"{self.where(path)}: expected a frame of {tuple(first.shape[:2])} (height, width) "
                    f"as in {PurePosixPath(paths[0]).name}, got {tuple(frame.shape[:2])}"
                )
            frame = frame if prepare is None else prepare(frame)
            if t == 0:
                video = np.empty((len(paths), 3, *frame.shape[:2]), np.uint8)
            cv2.split(frame, list(video[t]))  # numpy's copy takes three times as long
        return torch.from_numpy(video)

    def arrays(self, path: str, names: Sequence[str]) -> list[np.ndarray]:
        """Arrays of an .npz file by name. Raises ValueError, listing those it has, if one is missing."""
        return [self.array(path, partial(read_npz_array, name=name), name) for name in names]

    def inflated_arrays(self, path: str, names: Sequence[str], cache: DiskCache) -> list[np.ndarray]:
        """As ``arrays``, for large ones: if they are compressed, one process inflates them into ``cache``,
        and all map that copy. Where it cannot be written, each call inflates them, with a warning."""
        if not cache.limit or (self.local and not self.load(path, is_compressed_npz)):
            return self.arrays(path, names)

        def write(entry: Path, name: str) -> None:
            self.load(path, partial(inflate_npz_array, name=name, target=entry))

        key = f"inflated\n{self.identity(path)}\n"
        try:
            return [cache.get(f"{key}{name}.npy", partial(write, name=name), map_array) for name in names]
        except OSError as error:
            arrays = self.arrays(path, names)  # raises again if the fault is the dataset's
            reason = os.strerror(error.errno) if error.errno else f"less than {SPARE_GB} GB would be free"
            warnings.warn(f"{cache.folder}: {reason}; labels are inflated anew for each clip", stacklevel=2)
            return arrays

    def _fetch(self, path: str, local: Path) -> None:
        where = self.where(path)
        try:
            with _naming(where, self._open(path)[1]):
                self._retry(path, lambda files, place: files.get_file(place, str(local)))
        except FileNotFoundError as error:
            raise FileNotFoundError(f"{where}: no such file") from error
        if not local.exists():  # as some file systems answer for a folder
            raise FileNotFoundError(f"{where}: is a folder, expected a file")

    def _retry[T](self, path: str, request: Callable[[AbstractFileSystem, str], T]) -> T:
        """Run a request for a path, retrying with backoff during an outage."""
        attempt = 0
        while True:
            try:
                answer = request(*self._open(path))
                self.answered = True
                return answer
            except Exception as error:
                if not is_outage(error):
                    if _is_client_error(error):
                        raise OSError(reason_of(error)) from error
                    raise
                reached = self.answered or http_status(error) is not None
                if attempt == len(PAUSES) or (attempt == INITIAL_RETRIES and not reached):
                    message = f"{self.where(path)}: storage does not answer ({reason_of(error)})"
                    raise (Outage if reached else OSError)(message) from error
                warnings.warn(f"{self.where(path)}: {reason_of(error)}; trying again", stacklevel=2)
            # Jitter spreads the workers' retries; SystemRandom leaves training's generators untouched.
            time.sleep(PAUSES[attempt] * random.SystemRandom().uniform(0.5, 1.5))
            attempt += 1

    def _open(self, path: str = "") -> tuple[AbstractFileSystem, str]:
        files, root = url_to_fs(self.url)
        return files, f"{root.rstrip('/')}/{path}".rstrip("/") if root.strip("/") else path


def is_outage(error: BaseException | None) -> bool:
    """Whether an error of fsspec, or its cause, is transient."""
    if error is None:
        return False
    status = http_status(error)
    if status is not None:
        return status >= 500 or status in (408, 425, 429)  # Request Timeout, Too Early, Too Many Requests
    # s3fs's translations of these statuses, and network errors.
    remote = getattr(errno, "EREMOTEIO", errno.EIO)  # only Linux has it; elsewhere s3fs takes EIO
    network = (errno.EBUSY, remote, errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTUNREACH)
    if isinstance(error, ConnectionError | TimeoutError) or getattr(error, "errno", None) in network:
        return True
    if _is_client_error(error):
        return not isinstance(error, ValueError) and "Credentials" not in type(error).__name__
    return is_outage(error.__cause__)


def _is_client_error(error: BaseException) -> bool:
    """Whether a client library of fsspec raised it: those do not use Python's error types."""
    clients = ("aiohttp", "azure", "botocore", "gcsfs", "google", "requests", "urllib3")
    return type(error).__module__.partition(".")[0] in clients


def http_status(error: BaseException) -> int | None:
    """Find an error's HTTP status: aiohttp has it as status, gcsfs as code, the others in a response."""
    response = getattr(error, "response", None)
    if isinstance(response, dict):
        return response.get("ResponseMetadata", {}).get("HTTPStatusCode")
    for holder, name in ((error, "status"), (response, "status_code"), (error, "code")):
        number = str(getattr(holder, name, None))
        if number.isdecimal():
            return int(number)
    return None


@contextmanager
def _naming(where: str, local: str | Path) -> Iterator[None]:
    """Let errors name a file as ``where``, not by its local copy; make damage of any kind a ValueError."""
    try:
        yield
    except (EOFError, MemoryError, zlib.error, zipfile.BadZipFile) as error:  # memory: a header asks too much
        raise ValueError(f"{where}: is damaged ({reason_of(error)})") from error
    except (OSError, ValueError) as error:
        reason = reason_of(error)
        reason = reason if where in reason else reason.replace(str(local), where)
        reason = reason if where in reason else f"{where}: {reason}"
        if reason == str(error):
            raise
        if isinstance(error, ValueError):
            kind = type(error) if error.args == (str(error),) else ValueError  # UnicodeDecodeError has five
            raise kind(reason) from error
        renamed = FileNotFoundError(reason) if isinstance(error, FileNotFoundError) else OSError(reason)
        renamed.errno = error.errno  # the cache knows a full disk by it
        raise renamed from error


def write_array(path: Path, array: np.ndarray) -> None:
    """Write an array for ``map_array``. Raises ValueError if it holds objects."""
    array = np.asarray(array, order="C")
    if array.dtype.hasobject:
        raise ValueError(f"expected an array of numbers or text, got one of {array.dtype}")
    with path.open("wb") as file:  # not np.save, whose error hides that the disk is full
        npy.write_array_header_2_0(file, npy.header_data_from_array_1_0(array))
        if array.nbytes:
            file.write(array.reshape(-1).view(np.uint8).data)


def map_array(path: Path) -> np.ndarray:
    return np.load(path, mmap_mode="r", allow_pickle=False).view(np.ndarray)


def npz_names(path: Path) -> tuple[str, ...]:
    """The names of the arrays in an .npz file. Raises ValueError, naming it, if it is no such file."""
    with _opened_npz(path) as archive:
        return tuple(name.removesuffix(".npy") for name in archive.namelist())


def is_compressed_npz(path: Path) -> bool:
    """Whether an .npz file has arrays that cannot be memory-mapped where they lie."""
    with _opened_npz(path) as archive:
        return any(member.compress_type != zipfile.ZIP_STORED for member in archive.infolist())


def inflate_npz_array(path: Path, name: str, target: Path) -> None:
    """Copy one array of an .npz file to a file for ``map_array``, without holding it in memory.
    Raises ValueError as ``read_npz_array`` does, and OSError if that would nearly fill the disk."""
    with _opened_npz(path) as archive:
        member = _member(archive, name)
        if shutil.disk_usage(target.parent).free < member.file_size + SPARE_GB * 1e9:
            raise OSError(f"{target.parent}: is nearly full")
        with archive.open(member) as content, target.open("wb") as file:
            shutil.copyfileobj(content, file)
        map_array(target)  # here a broken header is reported with the name of the archive


def read_npz_array(path: Path, name: str) -> np.ndarray:
    """One array of an .npz file; an uncompressed one is memory-mapped, without verifying its checksum.
    Raises ValueError, naming the file, if it is broken, has no such array, or one of pickled objects."""
    with _opened_npz(path) as archive:
        member = _member(archive, name)
        with archive.open(member) as content:
            if member.compress_type != zipfile.ZIP_STORED:
                return npy.read_array(content, allow_pickle=False)
            shape, fortran, dtype = read_npy_header(content)
            start = content.tell()
        if dtype.hasobject:
            raise ValueError("an array of pickled objects")
        size = int(np.prod(shape, dtype=np.int64)) * dtype.itemsize
        if start + size > member.file_size:
            raise ValueError(f"{member.filename} ends too early for an array {dtype} of shape {shape}")
        if size == 0:
            return np.empty(shape, dtype)
        with path.open("rb") as file:
            file.seek(member.header_offset)
            start += sum(LOCAL_HEADER.unpack(file.read(LOCAL_HEADER.size))) + file.tell()
            return np.asarray(np.memmap(file, dtype, "r", start, shape, "F" if fortran else "C"))


def _member(archive: zipfile.ZipFile, name: str) -> zipfile.ZipInfo:
    names = [member.removesuffix(".npy") for member in archive.namelist()]
    if name not in names:
        raise ValueError(f"has no array {name!r}, only {', '.join(sorted(names)) or 'none'}")
    return archive.getinfo(f"{name}.npy")


@contextmanager
def _opened_npz(path: Path) -> Iterator[zipfile.ZipFile]:
    path = existing_file(path)
    try:
        with archive_read(), zipfile.ZipFile(path) as archive:
            yield archive
    except BROKEN as error:
        raise ValueError(f"{path}: {reason_of(error)}") from error
