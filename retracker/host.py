"""Exit codes, and what the rest of the package asks of the operating system. Only the standard library."""

import ctypes
import errno
import importlib
import io
import math
import mmap
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

# Exit codes. After all but MISTAKE another start may help.
FAILURE = 1
MISTAKE = 2  # a user error, explained in one line
HUNG = 70  # ended by the watchdog
STOPPED = 75  # stopped by a signal and saved (EX_TEMPFAIL of sysexits.h)
MEGABYTE = 2**20

WINDOWS = sys.platform == "win32"
IN_USE = (5, 32)  # Windows' errors for a file that is open elsewhere: access denied, sharing violation
PAUSES_S = (0.01, 0.05, 0.2, 0.5, 1.0)  # virus scanners and indexers hold a new file for a moment
LOCKED_BYTE = 2**30  # far behind the content: on Windows nobody else can read a locked byte
LOCK_POLL_S = 0.01
# Where Linux states the CPU quota of a container or a job, and its period; in versions 2 and 1 of cgroups.
CGROUPS = Path("/sys/fs/cgroup")
OWN_CGROUPS = Path("/proc/self/cgroup")
QUOTA_FILES = {"": ["cpu.max"], "cpu": ["cpu.cfs_quota_us", "cpu.cfs_period_us"]}


def _module_if_any(name: str) -> Any:
    """A standard module that only some systems have; None on the others."""
    try:
        return importlib.import_module(name)
    except ImportError:
        return None


fcntl = _module_if_any("fcntl")
msvcrt = _module_if_any("msvcrt")
resource = _module_if_any("resource")


class DataFault(RuntimeError):
    """A fault in the data that stops a run. The message is one line, unless it comes from a worker."""


class Outage(DataFault):
    """Remote storage did not answer for minutes: nothing is damaged, and a later start may succeed."""


def signals(*names: str) -> tuple[signal.Signals, ...]:
    """Those of the named signals that this system has; Windows has few."""
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))


def die_with_parent(number: signal.Signals | None = None) -> None:
    """Get a signal (None: SIGKILL) when the parent process dies, so that no orphan keeps writing (Linux)."""
    if sys.platform == "linux":
        pr_set_pdeathsig = 1  # prctl.h
        ctypes.CDLL(None).prctl(pr_set_pdeathsig, number or signal.SIGKILL)


def worker_start_method() -> str:
    """How worker processes start: as forks on Linux, although Python's own default there is a fork server.

    A fork shares the imported modules and the datasets' indices with its parent, and needs nothing pickled,
    so a dataset may be defined in a script or a notebook. A fork server would also come between a worker and
    the process that it must die with. On other systems a fork is unsafe, or missing.
    """
    return "fork" if sys.platform == "linux" else "spawn"


def num_cores() -> int:
    """The number of cores that this process may use."""
    return os.process_cpu_count() or 1


def num_granted_cores() -> int:
    """As ``num_cores``, but no more than the CPU quota of a container or a job keeps busy."""
    cores: float = num_cores()
    for line in OWN_CGROUPS.read_text(encoding="utf-8").splitlines() if OWN_CGROUPS.exists() else []:
        _, controllers, own = line.split(":", 2)
        for controller in QUOTA_FILES.keys() & controllers.split(","):
            for group in (Path(own), *Path(own).parents):
                cores = min(cores, _quota(CGROUPS / controller / group.relative_to("/"), controller))
    return max(1, round(cores))


def _quota(folder: Path, controller: str) -> float:
    """The cores that a cgroup may use."""
    with suppress(OSError, ValueError):  # no such group, or "max" for no limit
        words = b" ".join((folder / name).read_bytes() for name in QUOTA_FILES[controller]).split()
        quota, period = map(int, words)
        return quota / period if quota > 0 else math.inf
    return math.inf


def peak_memory() -> int:
    """The most memory that this process has had resident, in bytes; 0 if the system does not tell."""
    if sys.platform == "win32":
        counters = (ctypes.c_uint64 * 9)()  # PROCESS_MEMORY_COUNTERS, whose second word is the peak
        this_process = ctypes.c_void_p(-1)
        ctypes.windll.psapi.GetProcessMemoryInfo(this_process, counters, ctypes.sizeof(counters))
        return counters[1]
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss if resource else 0
    return peak if sys.platform == "darwin" else 1024 * peak


def resident_mb(process: str) -> float:
    """Resident memory of a process; 0 if it has ended, or without /proc."""
    try:
        return int(Path("/proc", process, "statm").read_bytes().split()[1]) * mmap.PAGESIZE / MEGABYTE
    except OSError:
        return 0.0


def own_memory_mb() -> float:
    """Resident memory of this process; without /proc, the most that it has had."""
    return resident_mb("self") or peak_memory() / MEGABYTE


def tolerate_any_text() -> None:
    """Escape the letters that standard output cannot encode. On Windows, pipes and logs know only 256."""
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.errors in ("strict", "surrogateescape"):
        is_unicode = sys.stdout.encoding.lower().startswith("utf")
        sys.stdout.reconfigure(errors="surrogateescape" if is_unicode else "backslashreplace")


def flush(path: Path) -> None:
    """Wait until a file or folder is on disk. Raises OSError where folders cannot be flushed."""
    descriptor = os.open(path, os.O_RDWR if WINDOWS else os.O_RDONLY)  # Windows flushes only for writers
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def replace(source: Path, target: Path) -> None:
    """Rename a file over another, and wait a little if Windows refuses because one of them is open."""
    for pause in PAUSES_S:
        try:
            return os.replace(source, target)
        except OSError as error:
            if not is_in_use(error) or target.is_dir():
                raise
        time.sleep(pause)
    os.replace(source, target)


def is_in_use(error: OSError) -> bool:
    """Whether Windows has refused to rename or remove a file, as it does while the file is open or mapped."""
    return getattr(error, "winerror", None) in IN_USE


def remove(path: Path) -> bool:
    """Remove a file unless it is in use; returns whether it is gone."""
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        if not is_in_use(error):
            raise
        return False
    return True


@contextmanager
def locked(descriptor: int, *, wait: bool) -> Iterator[None]:
    """Hold an open file's lock against other processes and threads; the system frees it if this one dies.

    Raises BlockingIOError if another holds it and ``wait`` is false. File systems without locks do without.
    """
    while True:
        try:
            _lock(descriptor, wait=wait)
            break
        except BlockingIOError, PermissionError:
            if not wait:
                raise BlockingIOError(errno.EAGAIN, "the file is locked") from None
            time.sleep(LOCK_POLL_S)
        except OSError:
            break
    try:
        yield
    finally:
        with suppress(OSError):
            _unlock(descriptor)  # closing is not enough: a process forked meanwhile has the file open, too


def _lock(descriptor: int, *, wait: bool) -> None:
    if fcntl:
        fcntl.flock(descriptor, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
    elif msvcrt:
        _lock_byte(descriptor, msvcrt.LK_NBLCK)  # the waiting mode gives up after ten seconds


def _unlock(descriptor: int) -> None:
    if fcntl:
        fcntl.flock(descriptor, fcntl.LOCK_UN)
    elif msvcrt:
        _lock_byte(descriptor, msvcrt.LK_UNLCK)


def _lock_byte(descriptor: int, mode: int) -> None:
    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    os.lseek(descriptor, LOCKED_BYTE, os.SEEK_SET)
    try:
        msvcrt.locking(descriptor, mode, 1)
    finally:
        os.lseek(descriptor, position, os.SEEK_SET)


def nearest(path: Path) -> Path:
    """The path, or its nearest parent that exists."""
    whole = path.resolve()
    return next(folder for folder in (whole, *whole.parents) if folder.exists())


def free_space(path: Path) -> int:
    """Free bytes where ``path`` is or would be."""
    return shutil.disk_usage(nearest(path)).free


def revision(file: Path) -> dict[str, str | bool | None]:
    """The commit of ``file``, and whether tracked files have changed; None without git or a repository."""

    def git(*arguments: str) -> str | None:
        command = ["git", "--no-optional-locks", "-C", str(file.parent), *arguments]
        try:  # a slow network drive must not hold up a run
            done = subprocess.run(command, capture_output=True, timeout=10, check=True)
        except OSError, subprocess.SubprocessError:
            return None
        return done.stdout.decode(errors="replace").strip()

    if git("ls-files", "--error-unmatch", str(file)) is None:
        return {"revision": None, "dirty": None}  # also installed inside another repository
    changes = git("status", "--porcelain", "-uno")
    return {"revision": git("rev-parse", "HEAD"), "dirty": None if changes is None else changes != ""}
