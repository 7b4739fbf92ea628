"""A record identifies one process, and what ends a run ends no other."""

import json
import os
import signal
import subprocess
from dataclasses import asdict, replace
from unittest.mock import Mock

import kill_process
import pytest
from launch_tools import called

from retracker.launch import processes
from retracker.launch.processes import AGENT, ALIVE, TRAIN, ProcessRecord, recorded, records, start_ticks
from retracker.media.files import replacing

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


def test_a_record_that_another_rank_is_writing_is_not_read(tmp_path):
    with replacing(tmp_path / processes.FOLDER / "node_7.json") as partial:
        partial.touch()
        assert records(tmp_path) == []


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ({}, ALIVE),
        ({"start_ticks": 1}, processes.REUSED),
        ({"boot": "another"}, processes.GONE),
        ({"host": "another"}, processes.ELSEWHERE),
        ({"pid": NO_PID}, processes.GONE),
    ],
)
def test_a_daemon_is_recorded_only_if_it_is_that_process_here(tmp_path, start, changes, state):
    """Else kill_process could end another process with its pid."""
    daemon = replace(ProcessRecord.of(processes.DAEMON, start(FAMILY).pid), **changes)
    assert daemon.state == state
    with recorded(tmp_path, {processes.DAEMON_RECORD: json.dumps(asdict(daemon))}, rank=0):
        assert (daemon in records(tmp_path)) == (state == ALIVE)


def test_another_value_of_the_variable_is_ignored(tmp_path):
    for text in ("", "12", "12 of another version", "{}"):
        with recorded(tmp_path, {processes.DAEMON_RECORD: text}, rank=0):
            assert [each.role for each in records(tmp_path)] == [TRAIN]


def test_records_of_ended_processes_are_removed_and_other_files_named(tmp_path, start):
    alive, dead = start(FAMILY), start(FAMILY)
    for each in (alive, dead):
        ProcessRecord.of(TRAIN, each.pid).write(tmp_path)
    os.killpg(dead.pid, signal.SIGKILL)
    dead.wait()
    processes.remove_stale(tmp_path)
    assert [each.pid for each in records(tmp_path)] == [alive.pid]
    (tmp_path / "processes" / "host_1.json").write_text('{"pid": 1}')
    with pytest.raises(ValueError, match="host_1.json: not the record of a process"):
        records(tmp_path)


def test_a_signal_never_reaches_another_process_with_the_same_pid(start):
    child = start(FAMILY)
    kill_process.send(child.pid, start_ticks(child.pid) + 1, signal.SIGKILL)
    assert child.poll() is None
    kill_process.send(child.pid, start_ticks(child.pid), signal.SIGKILL)
    assert child.wait(10) == -signal.SIGKILL


def test_one_run_is_ended_with_all_its_children_and_no_other(tmp_path, start, capsys, monkeypatch):
    own, stubborn, other = start(FAMILY), start(STUBBORN), start(FAMILY)
    children = kill_process.descendants(own.pid)
    for rank, pid in enumerate((own.pid, *children, stubborn.pid, other.pid)):
        ProcessRecord.of(TRAIN, pid, rank).write(tmp_path / ("other" if pid == other.pid else "own"))
    monkeypatch.setattr(kill_process, "send", send := Mock(wraps=kill_process.send))
    said = called(kill_process.main, [str(tmp_path / "own"), "--wait", "1"], capsys).out
    asked = {call.args[0] for call in send.call_args_list if call.args[2] == signal.SIGTERM}
    assert asked == {own.pid, stubborn.pid}  # the topmost alone: they pass it on
    assert f"pid {own.pid}: stopped" in said  # although it is a zombie until it is waited for
    assert f"pid {stubborn.pid}: killed" in said and "3 processes" in said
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
    done = called(kill_process.main, [str(tmp_path)], capsys)
    assert done.code == 1 and "node7" in done.err
