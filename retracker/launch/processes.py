"""Records of the processes of a run, by which tools/kill_process.py finds them.

Pids are reused, so a record also holds the start time (field 22 of /proc/PID/stat), the boot id and the host.
Without /proc nothing is recorded.
"""

import json
import os
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from retracker.media.files import write_text

FOLDER = "processes"  # in a run's output directory
TRAIN, AGENT, DAEMON = "train", "torchrun", "daemon"
DAEMON_RECORD = (
    "RETRACKER_DAEMON"  # environment variable: the record of the daemon that supervises this process
)
ALIVE, GONE, REUSED, ELSEWHERE = "alive", "gone", "gone, its pid was reused", "on another host"


def start_ticks(pid: int) -> int | None:
    """When a process started, in clock ticks since boot; None if it does not exist or is a zombie."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError, NotADirectoryError:
        return None
    fields = text.rpartition(")")[2].split()  # the command's name may hold anything; state is field 3
    return None if fields[0] in "ZX" else int(fields[19])


def boot_id() -> str:
    path = Path("/proc/sys/kernel/random/boot_id")
    return path.read_text().strip() if path.is_file() else ""


@dataclass(frozen=True)
class ProcessRecord:
    """Identifies one process; ``rank`` is -1 unless it trains."""

    role: str
    rank: int
    pid: int
    start_ticks: int | None
    boot: str
    host: str
    command: str

    @classmethod
    def of(cls, role: str, pid: int, rank: int = -1) -> ProcessRecord:
        """The record of a running process of this host."""
        command = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
        return cls(role, rank, pid, start_ticks(pid), boot_id(), socket.gethostname(), command.strip())

    @property
    def state(self) -> str:
        """Whether the process still runs; only its own host can tell."""
        if self.host != socket.gethostname():
            return ELSEWHERE
        found = start_ticks(self.pid) if self.boot == boot_id() else None
        if found is None:
            return GONE
        return ALIVE if found == self.start_ticks else REUSED

    def write(self, run: Path) -> Path:
        """Write the record to a run's directory, atomically; returns its path."""
        path = run / FOLDER / f"{self.host}_{self.pid}.json"
        write_text(path, json.dumps(asdict(self), indent=2) + "\n")
        return path


@contextmanager
def recorded(run: Path, environ: Mapping[str, str], rank: int) -> Iterator[None]:
    """Keep a record of this process in ``run`` while it trains, and of the torchrun and daemon above it.

    A daemon on another host (srun passes its variable on) or outside this container is not recorded: its pid
    may belong to another process here.
    """
    if start_ticks(os.getpid()) is None:
        yield
        return
    remove_stale(run)
    if "TORCHELASTIC_RUN_ID" in environ and start_ticks(os.getppid()) is not None:
        ProcessRecord.of(AGENT, os.getppid()).write(run)
    with suppress(TypeError, json.JSONDecodeError):  # there is no daemon
        daemon = ProcessRecord(**json.loads(environ.get(DAEMON_RECORD, "")))
        if daemon.state == ALIVE:
            daemon.write(run)
    own = ProcessRecord.of(TRAIN, os.getpid(), rank).write(run)
    try:
        yield
    finally:
        own.unlink(missing_ok=True)


def records(run: Path) -> list[ProcessRecord]:
    """All records in a run's directory. Raises ValueError for a file that is not a record."""
    found = []
    for path in sorted((run / FOLDER).glob("[!.]*.json")):  # hidden ones are still being written
        try:
            found.append(ProcessRecord(**json.loads(path.read_text())))
        except FileNotFoundError:
            continue  # the process has just ended
        except (TypeError, json.JSONDecodeError) as error:
            raise ValueError(f"{path}: not the record of a process: {error}") from error
    return found


def remove_stale(run: Path) -> None:
    """Remove the records of processes of this host that have ended."""
    for old in records(run):
        if old.state in (GONE, REUSED):
            (run / FOLDER / f"{old.host}_{old.pid}.json").unlink(missing_ok=True)
