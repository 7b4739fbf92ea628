"""End the processes of one run and no other: python tools/kill_process.py RUN_DIR [--list|--now] [--wait S].

RUN_DIR is the output directory of a run, in which each process leaves a record. The processes are asked to
save and stop; what still runs after --wait seconds is killed, data workers included. A process that has the
pid of an ended one is left alone. Exit code 1 if there are records of other hosts: run it there, too.
"""

import os
import signal
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from retracker.commands.arguments import OneLineParser
from retracker.configuration import run_command
from retracker.launch.processes import (
    AGENT,
    ALIVE,
    DAEMON,
    ELSEWHERE,
    FOLDER,
    TRAIN,
    ProcessRecord,
    records,
    start_ticks,
)

WAIT = 120  # s: for a checkpoint of a large net on a slow file system
POLL = 0.2  # s
KILL_WAIT = 10  # s: a process killed during a disk access ends later
FROM_THE_TOP = (DAEMON, AGENT, TRAIN)  # each forwards SIGTERM to those below


def main(argv: Sequence[str] | None = None) -> int:
    """List or end processes; returns the exit code."""
    return run_command(run, argv)


def run(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="kill_process", description=__doc__)
    parser.add_argument("run_dir", type=Path)
    parser.add_argument("--list", action="store_true", help="only list the processes")
    parser.add_argument("--now", action="store_true", help="kill at once, without saving")
    parser.add_argument("--wait", type=float, default=WAIT, help="seconds to save and stop in")
    arguments = parser.parse_args(words)
    if not (arguments.run_dir / FOLDER).is_dir():
        raise ValueError(
            f"{arguments.run_dir}: not a run with recorded processes: expected {arguments.run_dir / FOLDER}"
        )
    known = from_the_top(records(arguments.run_dir))
    if arguments.list:
        for each in known:
            below = len(descendants(each.pid)) if each.state == ALIVE else 0
            rank = f"rank {each.rank}" if each.rank >= 0 else ""
            sys.stdout.write(
                f"{each.role:<9}{rank:<8}{each.host} pid {each.pid}: {each.state}, {below} below it\n"
            )
        sys.stdout.write(f"{len(known)} records\n")
        return
    found, killed = end(arguments.run_dir, 0 if arguments.now else arguments.wait)
    for each in from_the_top(found):
        rank = f"rank {each.rank} " if each.rank >= 0 else ""
        how = "killed" if each.pid in killed else "stopped"
        sys.stdout.write(f"{each.role} {rank}pid {each.pid}: {how}\n")
    orphans = len(set(killed) - {each.pid for each in found})
    sys.stdout.write(f"{len(found)} processes ended, {orphans} of their children had to be killed\n")
    elsewhere = sorted({each.host for each in known if each.state == ELSEWHERE})
    if elsewhere:
        sys.stderr.write(f"there are records of {', '.join(elsewhere)}: run the same command there\n")
        sys.exit(1)


def end(run: Path, wait: float) -> tuple[list[ProcessRecord], dict[int, int]]:
    """End a run, and kill what is left after ``wait`` seconds; returns all it found, and those killed."""
    found = [each for each in records(run) if each.state == ALIVE]
    everybody = family(found)
    if wait > 0:
        for pid in uppermost(found):
            send(pid, everybody[pid], signal.SIGTERM)
    deadline = time.monotonic() + wait
    while still_running(everybody) and time.monotonic() < deadline:
        time.sleep(POLL)
        everybody |= family(each for each in found if each.state == ALIVE)  # those started meanwhile
    killed = still_running(everybody)
    for pid in (*[each.pid for each in from_the_top(found) if each.pid in killed], *killed):
        send(pid, everybody[pid], signal.SIGKILL)
    deadline = time.monotonic() + KILL_WAIT
    while still_running(killed) and time.monotonic() < deadline:
        time.sleep(POLL)
    return found, killed


def uppermost(found: Iterable[ProcessRecord]) -> list[int]:
    """The recorded processes that no other one started: a second SIGTERM would keep torchrun from waiting."""
    below: set[int] = set()
    top = []
    for each in from_the_top(found):
        if each.pid not in below:
            top.append(each.pid)
        below |= descendants(each.pid).keys()
    return top


def from_the_top(found: Iterable[ProcessRecord]) -> list[ProcessRecord]:
    """Sorted so that those that restart others come first."""
    return sorted(found, key=lambda each: (FROM_THE_TOP.index(each.role), each.rank))


def family(found: Iterable[ProcessRecord]) -> dict[int, int]:
    """Recorded processes and all their descendants, as {pid: start ticks}."""
    members: dict[int, int] = {}
    for each in found:
        members |= {each.pid: each.start_ticks or 0} | descendants(each.pid)
    return members


def descendants(pid: int) -> dict[int, int]:
    """The children of a process, their children, and so on, as {pid: start ticks}."""
    parents = {}
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            parents[int(folder.name)] = int((folder / "stat").read_text().rpartition(")")[2].split()[1])
        except (FileNotFoundError, ProcessLookupError):
            continue
    found: set[int] = set()
    latest = {pid}
    while latest:
        latest = {child for child, parent in parents.items() if parent in latest} - found
        found |= latest
    return {child: ticks for child in found if (ticks := start_ticks(child)) is not None}


def still_running(members: Mapping[int, int]) -> dict[int, int]:
    return {pid: ticks for pid, ticks in members.items() if start_ticks(pid) == ticks}


def send(pid: int, ticks: int, number: signal.Signals) -> bool:
    """Signal a process unless its pid was reused; returns whether it was there."""
    try:
        handle = os.pidfd_open(pid)
    except ProcessLookupError:
        return False
    try:
        if start_ticks(pid) != ticks:  # checked while the handle prevents another reuse
            return False
        signal.pidfd_send_signal(handle, number)
    except ProcessLookupError:
        return False
    finally:
        os.close(handle)
    return True


if __name__ == "__main__":
    sys.exit(main())
