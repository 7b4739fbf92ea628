"""End the processes of one run and no other: python tools/kill_process.py RUN_DIR [--list|--now] [--wait S].

RUN_DIR is the output directory of a run, in which each process leaves a record. The processes are asked to
save and stop; what still runs after --wait seconds is killed, data workers included. A process that has the
pid of an ended one is left alone. Exit code 1 if there are records of other hosts: run it there, too.
"""

import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from retracker.commands.arguments import OneLineParser
from retracker.configuration import run_command
from retracker.launch import processes
from retracker.launch.processes import ALIVE, ELSEWHERE, ProcessRecord, records, start_ticks

WAIT = 120  # s: for a checkpoint of a large net on a slow file system
POLL = 0.1  # s
KILL_WAIT = 10  # s: a process killed during a disk access ends later
ROLES = (processes.DAEMON, processes.AGENT, processes.TRAIN)  # each starts the next, and forwards SIGTERM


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
    if not (folder := arguments.run_dir / processes.FOLDER).is_dir():
        raise ValueError(f"{arguments.run_dir}: not a run with recorded processes: expected {folder}")
    known = sorted(records(arguments.run_dir), key=lambda each: (ROLES.index(each.role), each.rank))
    if arguments.list:
        for each in known:
            below = len(descendants(each.pid)) if each.state == ALIVE else 0
            rank = f"rank {each.rank}" if each.rank >= 0 else ""
            sys.stdout.write(
                f"{each.role:<9}{rank:<8}{each.host} pid {each.pid}: {each.state}, {below} below it\n"
            )
        sys.stdout.write(f"{len(known)} records\n")
        return
    found = [each for each in known if each.state == ALIVE]
    killed = end(found, 0 if arguments.now else arguments.wait)
    for each in found:
        rank = f"rank {each.rank} " if each.rank >= 0 else ""
        how = "killed" if each.pid in killed else "stopped"
        sys.stdout.write(f"{each.role} {rank}pid {each.pid}: {how}\n")
    orphans = len(set(killed) - {each.pid for each in found})
    sys.stdout.write(f"{len(found)} processes ended, {orphans} of their children had to be killed\n")
    elsewhere = sorted({each.host for each in known if each.state == ELSEWHERE})
    if elsewhere:
        sys.stderr.write(f"there are records of {', '.join(elsewhere)}: run the same command there\n")
        sys.exit(1)


def end(found: Sequence[ProcessRecord], wait: float) -> dict[int, int]:
    """Stop processes, sorted by ROLES; after ``wait`` seconds kill what is left of them, and return that."""
    topmost, everybody = [], {}
    for each in found:
        if each.pid not in everybody:  # no other one started it
            topmost.append(each.pid)
            everybody |= family(each)
    for pid in topmost if wait > 0 else ():  # a second SIGTERM would keep torchrun from waiting
        send(pid, everybody[pid], signal.SIGTERM)

    def all_ended() -> bool:
        for each in found:
            everybody.update(family(each) if each.state == ALIVE else {})  # those started meanwhile
        return not still_running(everybody)

    wait_until(all_ended, wait)
    return kill(everybody)


def kill(members: Mapping[int, int]) -> dict[int, int]:
    """Kill those that still run, parents first, and wait until they have ended; returns them."""
    killed = still_running(members)
    for pid, ticks in killed.items():
        send(pid, ticks, signal.SIGKILL)
    wait_until(lambda: not still_running(killed), KILL_WAIT)
    return killed


def wait_until(condition: Callable[[], object], seconds: float) -> bool:
    """Poll until the condition holds; returns False if the time ran out first."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL)
    return True


def family(record: ProcessRecord) -> dict[int, int]:
    """A recorded process and its descendants, as {pid: start ticks}."""
    return {record.pid: record.start_ticks or 0} | descendants(record.pid)


def descendants(pid: int) -> dict[int, int]:
    """The descendants of a process, each after its parent, as {pid: start ticks}."""
    try:
        found = psutil.Process(pid).children(recursive=True)
    except psutil.NoSuchProcess:
        return {}
    return {child.pid: ticks for child in found if (ticks := start_ticks(child.pid)) is not None}


def still_running(members: Mapping[int, int]) -> dict[int, int]:
    return {pid: ticks for pid, ticks in members.items() if start_ticks(pid) == ticks}


def send(pid: int, ticks: int, number: signal.Signals) -> None:
    """Signal a process, unless it has ended or its pid was reused."""
    with suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        if start_ticks(pid) == ticks:  # psutil notices a reuse from here on
            process.send_signal(number)


if __name__ == "__main__":
    sys.exit(main())
