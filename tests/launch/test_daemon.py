"""A supervised command is restarted, later each time, until it succeeds, is stopped, or fails too often."""

import json
import os
import signal
import subprocess
import sys
from dataclasses import replace

import daemon as supervisor
import pytest
from launch_tools import ROOT, called, notes, wait_for

from retracker.launch.processes import DAEMON, ProcessRecord, start_ticks

FAILS_TWICE = 'echo x >> "$1"; echo "step $(wc -l < "$1")/9"; [ "$(wc -l < "$1")" -gt 2 ]'


@pytest.fixture(autouse=True)
def environ(tmp_path, monkeypatch):
    """A folder of the test's own, in which nothing is left running; our signal handlers are restored."""
    before = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    monkeypatch.setenv("RETRACKER_DAEMONS", str(tmp_path))
    monkeypatch.setenv("PYTHON", sys.executable)
    monkeypatch.delenv("RETRACKER_DATE", raising=False)
    yield
    for number, handler in before.items():
        signal.signal(number, handler)
    for status in tmp_path.glob("*/status.json"):
        left = supervisor.running_daemon(status.parent)
        if left is not None and left.pid != os.getpid():
            daemon("stop", status.parent.name, "--grace", "1")


def daemon(*words):
    """Call scripts/daemon.sh."""
    words = ["bash", str(ROOT / "scripts" / "daemon.sh"), *words]
    return subprocess.run(words, capture_output=True, text=True, timeout=300)


def status(tmp_path):
    return json.loads((tmp_path / "mine" / "status.json").read_text())


def test_a_command_that_fails_twice_is_started_three_times(tmp_path, capsys):
    tries = tmp_path / "tries"
    words = ("run", "mine", "--pause", "0.1", "--", "bash", "-c", FAILS_TWICE, "_", str(tries))
    done, found = called(supervisor.main, words, capsys), status(tmp_path)
    assert done.code == 0 and tries.read_text() == "x\n" * 3
    assert (found["state"], found["restarts"], found["last_exit"]) == ("finished", 2, 0)
    assert found["last_step"] == 3
    assert (tmp_path / "mine" / "log").read_text() == "step 1/9\nstep 2/9\nstep 3/9\n"


@pytest.mark.parametrize(
    ("code", "restarts", "reason"),
    [(7, 1, "2 failures within 21600 s, the last with exit code 7"), (2, 0, "something must be put right")],
)
def test_it_gives_up_with_a_reason(tmp_path, capsys, code, restarts, reason):
    """A user's mistake (2) is not tried again."""
    words = ("run", "mine", "--pause", "0.1", "--failures", "2", "--", "bash", "-c", f"exit {code}")
    done, found = called(supervisor.main, words, capsys), status(tmp_path)
    assert done.code == 1 and "gave up: " in done.err
    assert (found["state"], found["restarts"], found["last_exit"]) == ("gave up", restarts, code)
    assert reason in found["reason"] and reason in supervisor.report(tmp_path / "mine")


def test_it_outlives_its_terminal_excludes_others_and_is_stopped_with_its_children(tmp_path):
    saves = "trap 'echo saved; exit 75' TERM; echo $$ $RETRACKER_DATE; sleep 300 & wait"
    assert "running" in daemon("start", "mine", "--grace", "60", "--", "bash", "-c", saves).stdout
    log = tmp_path / "mine" / "log"
    wait_for(lambda: notes(log))
    pid, name = log.read_text().split()
    again = daemon("start", "mine", "--", "true")
    assert again.returncode == 2 and "already running" in again.stderr
    assert name == "mine" and start_ticks(int(pid)) is not None
    stopped = daemon("stop", "mine", "--grace", "20")
    assert "stopped" in stopped.stdout and log.read_text().endswith("saved\n")
    assert status(tmp_path)["last_exit"] == 75 and start_ticks(int(pid)) is None
    assert daemon("stop", "mine").returncode == 2


def test_when_the_daemon_is_killed_its_command_is_stopped(tmp_path):
    daemon("start", "mine", "--", "bash", "-c", "echo $$; exec sleep 300")
    log = tmp_path / "mine" / "log"
    wait_for(lambda: notes(log))
    os.kill(supervisor.running_daemon(tmp_path / "mine").pid, signal.SIGKILL)
    wait_for(lambda: start_ticks(int(log.read_text())) is None, 10)
    assert "dead" in supervisor.report(tmp_path / "mine")


def test_logs_are_rotated_by_size(tmp_path):
    lines = "for i in $(seq 300); do echo line $i of a log that is rotated by size; done"
    assert (
        supervisor.main(["run", "mine", "--log-mb", "0.004", "--logs", "2", "--", "bash", "-c", lines]) == 0
    )
    logs = sorted((tmp_path / "mine").glob("log*"))
    assert [log.name for log in logs] == ["log", "log.1", "log.2"]
    assert all(log.stat().st_size <= 0.004 * 2**20 for log in logs)
    assert logs[0].read_text().splitlines()[-1].startswith("line 300 ")


@pytest.mark.parametrize("full", ["status.part", "log"])
def test_what_cannot_be_written_never_blocks_the_command(tmp_path, full):
    """A folder of that name stands for a full disk; the output is more than a pipe holds."""
    (tmp_path / "mine").mkdir()
    says = f"until mkdir -p {tmp_path}/mine/{full}; do :; done; echo step 1/9; "
    says += "head -c 300000 /dev/zero | tr '\\0' x | fold -w 3000; echo done > $RETRACKER_DAEMONS/done"
    if full == "log":
        (tmp_path / "mine" / "log").mkdir()
    assert supervisor.main(["run", "mine", "--", "bash", "-c", says]) == 0
    assert (tmp_path / "done").exists()


def test_mistakes_are_one_line(capsys):
    for words, message in ((["status", "mine"], "no daemon of this name"), (["start", "mine"], "-- COMMAND")):
        assert supervisor.main(words) == 2
        said = capsys.readouterr().err
        assert message in said and said.count("\n") == 1


def test_a_daemon_of_another_node_in_the_same_folder_is_named(tmp_path, capsys):
    folder = tmp_path / "mine"
    replace(ProcessRecord.of(DAEMON, os.getpid()), host="node7").write(folder)
    written = supervisor.Status("running", "", ["true"], 1.5, restarts=2, last_step=7)
    supervisor.write_status(folder, written)
    assert supervisor.read_status(folder) == written
    assert "according to a daemon on node7: ask there" in supervisor.report(folder)
    with supervisor.locked(folder):
        assert supervisor.main(["run", "mine", "--", "true"]) == 2
    said = capsys.readouterr().err
    assert "a daemon on node7 is running" in said and "another RETRACKER_DAEMONS" in said
