"""A supervised command is restarted, later each time, until it succeeds, is stopped, or fails too often."""

import fcntl
import json
import os
import signal
from dataclasses import asdict, replace
from functools import partial

import daemon as supervisor
import pytest
from launch_tools import bash, called, notes, wait_for

from retracker.launch.processes import DAEMON, ProcessRecord, start_ticks

daemon = partial(bash, "scripts/daemon.sh")
FAILS_TWICE = 'echo x >> "$1"; echo "step $(wc -l < "$1")/9"; [ "$(wc -l < "$1")" -gt 2 ]'


@pytest.fixture(autouse=True)
def environ(tmp_path, monkeypatch):
    """A folder of the test's own, in which nothing is left running."""
    monkeypatch.setenv("RETRACKER_DAEMONS", str(tmp_path))
    yield
    for status in tmp_path.glob("*/status.json"):
        left = supervisor.running_daemon(status.parent)
        if left is not None and left.pid != os.getpid():
            daemon("stop", status.parent.name, "--grace", "1")


def status(tmp_path):
    return json.loads((tmp_path / "mine" / "status.json").read_text())


@pytest.mark.parametrize(
    ("command", "failures", "ending", "reason"),
    [
        (FAILS_TWICE, "3", ("finished", 2, 0), "exit code 0"),
        (f"{FAILS_TWICE}; exit 7", "2", ("gave up", 1, 7), "2 failures within 21600 s, the last"),
        (f"{FAILS_TWICE}; exit 2", "2", ("gave up", 0, 2), "something must be put right"),  # a user error
    ],
)
def test_a_command_is_restarted(tmp_path, capsys, command, failures, ending, reason):
    words = ("run", "mine", "--pause", "0.01", "--failures", failures, "--", "bash", "-c", command)
    done, found = called(supervisor.main, (*words, "_", str(tmp_path / "tries")), capsys), status(tmp_path)
    assert (done.code, "gave up: " in done.err) == ((0, False) if "finished" in ending else (1, True))
    assert (found["state"], found["restarts"], found["last_exit"]) == ending
    assert reason in found["reason"] and reason in supervisor.report(tmp_path / "mine")
    assert found["last_step"] == found["restarts"] + 1
    assert notes(tmp_path / "mine" / "log") == [f"step {step + 1}/9" for step in range(found["last_step"])]


def test_it_outlives_its_terminal_excludes_others_and_is_stopped_with_its_children(tmp_path, capsys):
    saves = "trap 'echo saved; exit 75' TERM; echo $$ $RETRACKER_DATE; sleep 300 & wait"
    assert "running" in daemon("start", "mine", "--grace", "60", "--", "bash", "-c", saves).stdout
    log = tmp_path / "mine" / "log"
    wait_for(lambda: notes(log))
    pid, name = log.read_text().split()
    again = called(supervisor.main, ("start", "mine", "--", "true"), capsys)
    assert again.code == 2 and "already running" in again.err
    assert name == "mine" and start_ticks(int(pid)) is not None
    stopped = called(supervisor.main, ("stop", "mine", "--grace", "20"), capsys)
    assert "stopped" in stopped.out and log.read_text().endswith("saved\n")
    assert status(tmp_path)["last_exit"] == 75 and start_ticks(int(pid)) is None
    assert supervisor.main(["stop", "mine"]) == 2


def test_when_the_daemon_is_killed_its_command_is_stopped(tmp_path):
    daemon("start", "mine", "--", "bash", "-c", "echo $$; exec sleep 300")
    log = tmp_path / "mine" / "log"
    wait_for(lambda: notes(log))
    os.kill(supervisor.running_daemon(tmp_path / "mine").pid, signal.SIGKILL)
    wait_for(lambda: start_ticks(int(log.read_text())) is None, 10)
    assert "dead" in supervisor.report(tmp_path / "mine")


def test_logs_are_rotated_by_size(tmp_path):
    lines = "for i in $(seq 300); do echo line $i of a log that is rotated by size; done"
    assert supervisor.main([*"run mine --log-mb 0.004 --logs 2 -- bash -c".split(), lines]) == 0
    logs = sorted((tmp_path / "mine").glob("log*"))
    assert [log.name for log in logs] == ["log", "log.1", "log.2"]
    assert all(log.stat().st_size <= 0.004 * 2**20 for log in logs)
    assert logs[0].read_text().splitlines()[-1].startswith("line 300 ")


@pytest.mark.parametrize("full", ["status.json", "log"])
def test_what_cannot_be_written_never_blocks_the_command(tmp_path, full):
    """A folder of that name stands for a full disk; the output is more than a pipe holds."""
    (tmp_path / "mine").mkdir()
    says = f"cd {tmp_path}/mine; until mkdir -p {full}; do rm {full}; done; echo step 1/9; "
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
    (folder / "status.json").write_text(json.dumps(asdict(written)))
    assert supervisor.read_status(folder) == written
    assert "according to a daemon on node7: ask there" in supervisor.report(folder)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert supervisor.main(["run", "mine", "--", "true"]) == 2
    said = capsys.readouterr().err
    assert "a daemon on node7 is running" in said and "another RETRACKER_DAEMONS" in said
