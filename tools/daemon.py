"""Keep a training running here: python tools/daemon.py start|stop|status|run NAME [options] -- COMMAND.

start returns at once, and the command outlives the terminal; run stays in the foreground. A command that
fails is restarted after a pause that doubles with each failure, until it ends with exit code 0, is stopped,
ends with exit code 2 (a user's mistake) or has failed too often: status says why. Logs and status.json are in
outputs/daemons/NAME. RETRACKER_DAEMONS replaces outputs/daemons; each of several nodes needs its own.
The command gets RETRACKER_DATE=NAME unless that is set, so that every restart writes to the same outputs.
"""

import argparse
import fcntl
import json
import logging
import os
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import IO

from kill_process import descendants, kill, send, still_running, wait_until

from retracker import host
from retracker.commands.arguments import OneLineParser
from retracker.configuration import run_command
from retracker.launch import DATE, processes
from retracker.launch.processes import ALIVE, DAEMON, ELSEWHERE, ProcessRecord, records
from retracker.media.files import write_text

START_TIMEOUT = 60  # s for a daemon to start: on a busy machine Python takes long
ORPHAN_TIMEOUT = 3  # s for processes that outlive the command
STEP = re.compile(r"\bstep (\d+)/\d+|\btrained (\d+) steps")  # in the log of a training
RUNNING, WAITING, FINISHED, STOPPED, GAVE_UP = "running", "waiting", "finished", "stopped", "gave up"


@dataclass(frozen=True)
class Status:
    """The state of a command, as in status.json."""

    state: str
    reason: str
    command: list[str]
    since: float  # s since 1970: when the state began
    restarts: int = 0
    last_exit: int | None = None
    last_step: int | None = None


def main(argv: Sequence[str] | None = None) -> int:
    """Run one of the four actions; returns the exit code."""
    return run_command(run, argv)


def run(words: Sequence[str]) -> None:
    at = list(words).index("--") if "--" in words else len(words)
    own, command = list(words[:at]), list(words[at + 1 :])
    arguments = parse(own)
    folder = Path(os.environ.get("RETRACKER_DAEMONS", "outputs/daemons")) / arguments.name
    if arguments.action in ("start", "run") and not command:
        raise ValueError(f"{arguments.action}: expected a command: {arguments.action} NAME -- COMMAND ...")
    if arguments.action == "run":
        last = Daemon(folder, command, arguments).run()
        if last.state == GAVE_UP:
            sys.stderr.write(f"{arguments.name}: gave up: {last.reason}\n")
            sys.exit(1)
        return
    if arguments.action == "start":
        start(folder, own, command)
    elif arguments.action == "stop":
        stop(folder, arguments.grace)
    sys.stdout.write(report(folder))


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = OneLineParser(prog="daemon", description=__doc__)
    add = parser.add_argument
    add("action", choices=["start", "stop", "status", "run"])
    add("name", help="of the run: letters, digits, dots, dashes and underscores")
    add("--pause", type=float, default=5, metavar="S", help="after the first failure")
    add("--longest", type=float, default=600, metavar="S", help="longest pause")
    add("--healthy", type=float, default=1800, metavar="S", help="a run this long resets the pause")
    add("--failures", type=int, default=5, help="it gives up after this many within --window")
    add("--window", type=float, default=6 * 3600, metavar="S")
    add("--grace", type=float, default=120, metavar="S", help="time to save when stopped")
    add("--log-mb", type=float, default=20, help="size at which a new log is started")
    add("--logs", type=int, default=5, help="old logs to keep")
    return parser.parse_args(words)


def start(folder: Path, own: Sequence[str], command: Sequence[str]) -> None:
    """Start a daemon in a session of its own, and wait until it runs."""
    if running_daemon(folder) is not None:
        raise ValueError(already_running(folder))
    folder.mkdir(parents=True, exist_ok=True)
    status = folder / "status.json"
    status.unlink(missing_ok=True)  # of an earlier daemon
    words = [sys.executable, __file__, "run", *own[1:], "--", *command]
    with (folder / "daemon.out").open("w") as out:
        new = subprocess.Popen(
            words, stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True
        )
    wait_until(lambda: status.exists() or new.poll() is not None, START_TIMEOUT)
    if new.poll() not in (None, 0, 1):  # 1: it has run and given up already
        raise ValueError((folder / "daemon.out").read_text().strip().removeprefix("error: "))


def stop(folder: Path, grace: float) -> None:
    """Stop a daemon and its command, and wait until both have ended."""
    daemon = running_daemon(folder)
    if daemon is None:
        raise ValueError(f"{folder.name}: no daemon is running: {read_status(folder).state}")
    send(daemon.pid, daemon.start_ticks or 0, signal.SIGTERM)
    if not wait_until(lambda: daemon.state != ALIVE, limit := grace + START_TIMEOUT):
        raise ValueError(f"{folder.name}: still running after {limit:g} s: tools/kill_process.py {folder}")


def report(folder: Path) -> str:
    """The lines that status prints."""
    status = read_status(folder)
    if running_daemon(folder) is None and status.state in (RUNNING, WAITING):
        if hosts := other_hosts(folder):
            status = replace(status, reason=f"according to a daemon on {', '.join(hosts)}: ask there")
        else:
            status = replace(status, state="dead", reason="the daemon was killed, and the command with it")
    began = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(status.since))
    ended = status.state in (FINISHED, STOPPED, GAVE_UP)
    shown = {
        folder.name: f"{status.state}, {'at' if ended else 'since'} {began}",
        "because": status.reason,
        "restarts": status.restarts,
        "last exit": status.last_exit,
        "last step": status.last_step,
        "command": shlex.join(status.command),
        "log": folder / "log",
    }
    return "".join(f"{name:<10}{value}\n" for name, value in shown.items() if value not in ("", None))


class Daemon:
    """Keep one command running, with the options of ``parse``; the lock in ``folder`` excludes others."""

    def __init__(self, folder: Path, command: Sequence[str], options: argparse.Namespace) -> None:
        self.folder, self.command, self.options = folder, list(command), options
        self.stopping, self.writing = threading.Event(), threading.Lock()
        self.num_interrupts = 0  # times that Ctrl-C was pressed
        self.status = Status(WAITING, "", self.command, time.time())
        size = int(options.log_mb * host.MEGABYTE)
        self.log = RotatingFileHandler(folder / "log", maxBytes=size, backupCount=options.logs, delay=True)

    def run(self) -> Status:
        """Restart the command until it succeeds, is stopped or fails too often; returns the last status."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise ValueError(already_running(self.folder)) from None
            processes.remove_stale(self.folder)
            record = ProcessRecord.of(DAEMON, os.getpid())
            record.write(self.folder)
            for number in (signal.SIGTERM, signal.SIGINT):
                signal.signal(number, self._on_signal)
            own = {processes.DAEMON_RECORD: json.dumps(asdict(record))}
            return self._restart_loop({DATE: self.options.name, **os.environ, **own})

    def _on_signal(self, number: int, _frame: object) -> None:
        self.num_interrupts += number == signal.SIGINT
        self.stopping.set()

    def _restart_loop(self, environ: Mapping[str, str]) -> Status:
        options, failures, in_a_row = self.options, [], 0  # failures: their times
        while True:
            began = time.time()
            code = self._run_once(environ)
            healthy = time.time() - began >= options.healthy or code == host.STOPPED
            in_a_row = 1 if healthy else in_a_row + 1
            failures = [when for when in failures if when > time.time() - options.window]
            failures += [] if healthy else [time.time()]
            if end := self._verdict(code, len(failures)):
                return self._update(*end, last_exit=code)
            pause = min(options.longest, options.pause * 2 ** (in_a_row - 1))
            self._update(WAITING, f"restarts in {pause:g} s after exit code {code}", last_exit=code)
            if self.stopping.wait(pause):
                return self._update(STOPPED, "by a signal")
            self.status = replace(self.status, restarts=self.status.restarts + 1)

    def _verdict(self, code: int, num_failures: int) -> tuple[str, str] | None:
        """The final state and its reason; None if the command is to be restarted."""
        if self.stopping.is_set():
            return STOPPED, "by a signal"
        if code == 0:
            return FINISHED, "the command ended with exit code 0"
        if code == host.MISTAKE:
            return GAVE_UP, "exit code 2: something must be put right first, see the log"
        if num_failures >= self.options.failures:
            within = f"{num_failures} failures within {self.options.window:g} s"
            return GAVE_UP, f"{within}, the last with exit code {code}"
        return None

    def _run_once(self, environ: Mapping[str, str]) -> int:
        """Run the command in a session of its own, with its output in the log; returns its exit code."""
        child = subprocess.Popen(
            self.command,
            env=environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            preexec_fn=lambda: host.die_with_parent(signal.SIGTERM),  # SIGTERM: it saves first
            text=True,
            errors="replace",
        )
        self._update(RUNNING, "")
        reader = threading.Thread(target=self._copy, args=(child.stdout,), daemon=True)
        reader.start()
        while child.poll() is None:
            if self.stopping.wait(0.2):
                self._stop(child)
        reader.join(timeout=5)  # orphans may keep the pipe open
        return child.returncode

    def _stop(self, child: subprocess.Popen) -> None:
        """Ask the command to stop; kill it and its descendants after the grace time or a second Ctrl-C."""
        everybody = descendants(os.getpid())
        child.send_signal(signal.SIGTERM)
        wait_until(lambda: child.poll() is not None or self.num_interrupts > 1, self.options.grace)
        if child.poll() is not None:
            wait_until(lambda: not still_running(everybody), ORPHAN_TIMEOUT)
        kill(everybody)
        child.wait()

    def _copy(self, lines: IO[str]) -> None:
        """Copy the output until it ends, whatever happens: a full pipe would block the command.

        The handler ignores errors of its file.
        """
        for line in lines:
            self.log.emit(logging.makeLogRecord({"msg": line.rstrip("\n")}))
            if found := STEP.search(line):
                with self.writing:
                    self.status = replace(self.status, last_step=int(found[1] or found[2]))
                    self._write()

    def _update(self, state: str, reason: str, **changes: int | None) -> Status:
        with self.writing:
            since = self.status.since if state == self.status.state else time.time()
            self.status = replace(self.status, state=state, reason=reason, since=since, **changes)
            self._write()
            return self.status

    def _write(self) -> None:
        with suppress(OSError):  # a full disk must not end the command
            write_text(self.folder / "status.json", json.dumps(asdict(self.status), indent=2) + "\n")


def already_running(folder: Path) -> str:
    hosts = other_hosts(folder)
    if running_daemon(folder) is None and hosts:
        return (
            f"{folder.name}: a daemon on {', '.join(hosts)} is running in {folder.parent}: "
            "use another RETRACKER_DAEMONS on each node"
        )
    return f"{folder.name}: a daemon is already running (see status and stop)"


def other_hosts(folder: Path) -> list[str]:
    """Other hosts with a daemon that has left a record in this folder."""
    return sorted({each.host for each in records(folder) if each.role == DAEMON and each.state == ELSEWHERE})


def running_daemon(folder: Path) -> ProcessRecord | None:
    return next((each for each in records(folder) if each.role == DAEMON and each.state == ALIVE), None)


def read_status(folder: Path) -> Status:
    """The stored status. Raises ValueError if there is none of this name."""
    path = folder / "status.json"
    if not path.is_file():
        known = ", ".join(sorted(each.parent.name for each in folder.parent.glob("*/status.json"))) or "none"
        raise ValueError(f"{folder.name}: no daemon of this name (known: {known})")
    return Status(**json.loads(path.read_text()))


if __name__ == "__main__":
    sys.exit(main())
