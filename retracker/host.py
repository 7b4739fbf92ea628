"""Exit codes, and what the rest of the package asks of the operating system. Only the standard library."""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

# Exit codes. After all but MISTAKE another start may help.
FAILURE = 1
MISTAKE = 2  # a user error, explained in one line
HUNG = 70  # ended by the watchdog
STOPPED = 75  # stopped by a signal and saved (EX_TEMPFAIL of sysexits.h)
MEGABYTE = 2**20


class DataFault(RuntimeError):
    """A fault in the data that stops a run. The message is one line, unless it comes from a worker."""


class Outage(DataFault):
    """Remote storage did not answer for minutes: nothing is damaged, and a later start may succeed."""


def die_with_parent(number: signal.Signals) -> None:
    """Get a signal when the parent process dies (Linux), so that no orphan of a killed run keeps writing."""
    if sys.platform == "linux":
        pr_set_pdeathsig = 1  # prctl.h
        ctypes.CDLL(None).prctl(pr_set_pdeathsig, number)


def num_cores() -> int:
    """The number of cores that this process may use."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def flush(path: Path) -> None:
    """Wait until a file or folder is on disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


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
            done = subprocess.run(command, capture_output=True, text=True, timeout=10, check=True)
        except (OSError, subprocess.SubprocessError):
            return None
        return done.stdout.strip()

    if git("ls-files", "--error-unmatch", str(file)) is None:
        return {"revision": None, "dirty": None}  # also installed inside another repository
    changes = git("status", "--porcelain", "-uno")
    return {"revision": git("rev-parse", "HEAD"), "dirty": None if changes is None else changes != ""}
