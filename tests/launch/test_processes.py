"""A record identifies one process, and what ends a run ends no other."""

import json
import os
import signal
import subprocess
import sys
from dataclasses import asdict, replace
from pathlib import Path

import kill_process
import pytest
from launch_tools import wait_for

from retracker.launch.processes import (
    AGENT,
    ALIVE,
    DAEMON,
    ELSEWHERE,
    GONE,
    KEPT_BY,
    REUSED,
    TRAIN,
    ProcessRecord,
    recorded,
    records,
    remove_stale,
    start_ticks,
)

STUBBORN = "trap '' TERM; echo ready; while true; do sleep 0.1; done"
FAMILY = "sleep 60 & echo ready; wait"
NO_PID = 2**22 + 1  # more than Linux gives out


@pytest.fixture
def start(started):
    """Starts shell commands that print "ready"."""

    def begin(command):
        made = started("bash", "-c", command, stdout=subprocess.PIPE)
        assert made.stdout.readline() == b"ready\n"
        return made

    return begin


def test_a_training_process_is_recorded_with_its_agent_while_it_trains(tmp_path):
    with recorded(tmp_path, {"TORCHELASTIC_RUN_ID": "mine"}, rank=3):
        found = {each.role: (each.rank, each.pid, each.state) for each in records(tmp_path)}
    assert found == {TRAIN: (3, os.getpid(), ALIVE), AGENT: (-1, os.getppid(), ALIVE)}
    assert [each.role for each in records(tmp_path)] == [AGENT]


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ({}, ALIVE),
        ({"start_ticks": 1}, REUSED),
        ({"boot": "another"}, GONE),
        ({"host": "another"}, ELSEWHERE),
        ({"pid": NO_PID}, GONE),
    ],
)
def test_a_daemon_is_recorded_only_if_it_is_that_process_here(tmp_path, start, changes, state):
    """Else kill_process could end another process with its pid."""
    daemon = replace(ProcessRecord.of(DAEMON, start(FAMILY).pid), **changes)
    assert daemon.state == state
    with recorded(tmp_path, {KEPT_BY: json.dumps(asdict(daemon))}, rank=0):
        assert (daemon in records(tmp_path)) == (state == ALIVE)


def test_another_value_of_the_variable_is_ignored(tmp_path):
    for text in ("", "12", "12 of another version", "{}"):
        with recorded(tmp_path, {KEPT_BY: text}, rank=0):
            assert [each.role for each in records(tmp_path)] == [TRAIN]


def test_records_of_ended_processes_are_removed_and_other_files_named(tmp_path, start):
    alive, dead = start(FAMILY), start(FAMILY)
    for each in (alive, dead):
        ProcessRecord.of(TRAIN, each.pid).write(tmp_path)
    os.killpg(dead.pid, signal.SIGKILL)
    dead.wait()
    remove_stale(tmp_path)
    assert [each.pid for each in records(tmp_path)] == [alive.pid]
    (tmp_path / "processes" / "host_1.json").write_text('{"pid": 1}')
    with pytest.raises(ValueError, match="host_1.json: not the record of a process"):
        records(tmp_path)


def test_a_zombie_has_ended(start):
    child = start("echo ready")
    wait_for(lambda: start_ticks(child.pid) is None, 10)
    assert Path(f"/proc/{child.pid}/stat").exists()  # nobody has waited for it yet


def test_a_signal_never_reaches_another_process_with_the_same_pid(start):
    child = start(FAMILY)
    assert not kill_process.send(child.pid, start_ticks(child.pid) + 1, signal.SIGKILL)
    assert child.poll() is None
    assert kill_process.send(child.pid, start_ticks(child.pid), signal.SIGKILL)
    assert child.wait(10) == -signal.SIGKILL


def test_one_run_is_ended_with_all_its_children_and_no_other(tmp_path, start):
    own, stubborn, other = start(FAMILY), start(STUBBORN), start(FAMILY)
    children = kill_process.descendants(own.pid)
    for folder, pid in (("own", own.pid), ("own", *children), ("own", stubborn.pid), ("other", other.pid)):
        ProcessRecord.of(TRAIN, pid).write(tmp_path / folder)
    uppermost = {own.pid, stubborn.pid}  # they alone get SIGTERM, and pass it on
    assert set(kill_process.uppermost(records(tmp_path / "own"))) == uppermost
    found, killed = kill_process.end(tmp_path / "own", wait=1.0)
    assert {each.pid for each in found} == {*uppermost, *children}
    assert own.pid not in killed and stubborn.pid in killed
    assert own.wait(10) == -signal.SIGTERM and stubborn.wait(10) == -signal.SIGKILL
    assert children and not kill_process.still_running(children)
    assert other.poll() is None


def test_the_tool_lists_and_ends(tmp_path, start, capsys):
    assert kill_process.main([str(tmp_path)]) == 2
    assert "not a run with recorded processes" in capsys.readouterr().err
    child = start(STUBBORN)
    ProcessRecord.of(TRAIN, child.pid, 0).write(tmp_path)
    for words, line in (
        (["--list"], f"pid {child.pid}: alive"),
        (["--now"], f"train rank 0 pid {child.pid}: killed"),
        (["--list"], f"pid {child.pid}: gone"),
    ):
        assert kill_process.main([str(tmp_path), *words]) == 0
        assert line in capsys.readouterr().out
        child.poll()
    replace(ProcessRecord.of(TRAIN, os.getpid()), host="node7").write(tmp_path)
    with pytest.raises(SystemExit) as ended:
        kill_process.main([str(tmp_path)])
    assert ended.value.code == 1 and "node7" in capsys.readouterr().err


def test_a_child_dies_with_its_parent():
    code = (
        "import os, signal, subprocess, sys\n"
        "from retracker.host import die_with_parent\n"
        "child = subprocess.Popen(['sleep', '60'], preexec_fn=lambda: die_with_parent(signal.SIGKILL))\n"
        "print(child.pid, flush=True)\n"
        "os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    wait_for(lambda: start_ticks(int(done.stdout)) is None, 10)
