"""The tools beside training: fault drill, memory, a run's history, and how many steps fit in a time."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import fault_drill
import pytest
import steps_in
import torch
from profilers import training_endurance
from small_training import SMALL_NET
from torch.utils.tensorboard.writer import SummaryWriter
from training_runs import SMALL

from retracker.configuration import compose_config
from retracker.training.csv_logger import CSVLogger
from retracker.training.run_record import changes
from retracker.training.summary import read_history, read_record

TOOLS = Path(__file__).parents[2] / "tools"


@pytest.mark.parametrize(
    ("main", "words", "message"),
    [
        (training_endurance.main, ["--read", "{folder}"], "at least 4 times"),
        (steps_in.main, ["0", "tracking"], "positive number"),
    ],
)
def test_a_mistake_is_one_line_and_exit_code_2(tmp_path, capsys, main, words, message):
    assert main([word.format(folder=tmp_path) for word in words]) == 2
    said = capsys.readouterr().err
    assert said.count("\n") == 1 and message in said


# The history of a run.


def write_loss(directory, steps, value):
    with SummaryWriter(str(directory)) as writer:
        for step in steps:
            writer.add_scalar("train/loss", value, step)
    [file] = directory.glob("events.*")
    return file


def test_steps_that_a_restart_repeats_replace_the_earlier_ones(tmp_path):
    first = write_loss(tmp_path / "tensorboard/a", range(6), 1.0)
    second = write_loss(tmp_path / "tensorboard/b", range(4, 8), 2.0)
    for file, counter in ((first, 9), (second, 10)):  # opened within one second
        file.rename(file.with_name(f"events.out.tfevents.1700000000.host.7.{counter}"))
    SummaryWriter(str(tmp_path / "tensorboard/c")).close()  # a start that logged nothing replaces nothing
    expected = [(step, 1.0) for step in range(4)] + [(step, 2.0) for step in range(4, 8)]
    assert read_history(tmp_path) == {"train/loss": expected}


@pytest.mark.parametrize("content", ["", "{", "[]", '{"format": 99}'])
def test_a_record_that_cannot_be_read_counts_as_none(tmp_path, content):
    (tmp_path / "run.json").write_text(content)
    assert read_record(tmp_path) is None


def test_changes_between_starts_are_named_by_their_keys():
    before, after = {"a": {"b": 1, "c": [1]}, "d": 2}, {"a": {"b": 1, "c": [2]}, "e": 3}
    assert changes(before, after) == {"a.c": [[1], [2]], "d": [2, None], "e": [None, 3]}


def test_a_file_that_was_cut_off_is_read_as_far_as_it_goes(tmp_path):
    file = write_loss(tmp_path, range(6), 1.0)
    file.write_bytes(file.read_bytes()[:-20])
    assert len(read_history(tmp_path)["train/loss"]) in (4, 5)


def test_a_csv_is_read_where_there_is_no_tensorboard(tmp_path):
    (tmp_path / "csv").mkdir()
    (tmp_path / "csv/metrics.csv").write_text("step,epoch,train/loss,val/AJ\n0,0,1.5,\n1,0,,0.25\n")
    assert read_history(tmp_path) == {"train/loss": [(1, 1.5)], "val/AJ": [(2, 0.25)]}


def test_curves_of_earlier_releases_are_counted_from_one_but_for_the_starting_weights(tmp_path):
    with SummaryWriter(str(tmp_path / "events")) as writer:
        for name, step, value in [
            ("val/AJ", 0, 0.5),
            ("train/loss", 0, 2),
            ("epoch", 0, 0),
            ("val/AJ", 1, 1),
        ]:
            writer.add_scalar(name, value, step)
    rows = "epoch,step,train/loss,val/AJ\n,0,,0.5\n0,0,2,\n0,1,,0.25\n"
    (tmp_path / "table").mkdir()
    (tmp_path / "table/metrics.csv").write_text(f"{rows}0,2,1.")  # it was killed in this row
    logger = CSVLogger(tmp_path, name="table", version="")
    logger.log_metrics({"val/AJ": 1.0}, step=2)
    logger.save()
    expected = {"train/loss": [(1, 2.0)], "val/AJ": [(0, 0.5), (2, 1.0)]}
    assert read_history(tmp_path / "events") == read_history(tmp_path / "table") == expected


def test_endurance_says_how_much_memory_grew(tmp_path, capsys):
    with SummaryWriter(str(tmp_path)) as writer:
        for step in range(50, 2001, 50):
            settled = 1000.0 if step < 400 else 1100.0
            writer.add_scalar("memory/process_mb", settled + 0.1 * step, step)
            writer.add_scalar("memory/workers_mb", 500.0, step)
    assert training_endurance.main(["--read", str(tmp_path)]) == 0
    said = capsys.readouterr().out
    assert "main process: +145.0 MiB since step 550, +100.0 MiB for 1,000 steps" in said
    assert "its workers: +0.0 MiB" in said and (tmp_path / "memory.png").stat().st_size > 1000


# steps_in and train_release.sh.


def test_the_steps_that_fit_leave_a_little_time(monkeypatch, capsys):
    assert steps_in.seconds_per_step([*SMALL, "trainer.max_steps=5"]) > 0
    monkeypatch.setattr(steps_in, "seconds_per_step", lambda overrides: 0.5 * len(overrides))
    for more, steps in (([], "228"), (["data.batch_size=4"], "114")):  # 95 % of 120 s
        assert steps_in.main(["2", "tracking", *more]) == 0
        assert capsys.readouterr().out == f"{steps}\n"


def test_a_release_refuses_what_is_neither_minutes_nor_an_override(tmp_path):
    environ = {"PATH": "/usr/bin:/bin", "RETRACKER_OUT": str(tmp_path / "out")}
    command = ["bash", TOOLS / "train_release.sh", "soon"]
    done = subprocess.run(command, env=environ, capture_output=True, text=True)
    assert done.returncode == 2 and done.stderr.startswith("usage:") and done.stderr.count("\n") == 1
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize("recipe", ["tiny_sprites", "fine_tune", "teacher"])
def test_a_release_sees_no_photograph_that_matchers_are_measured_on(recipe):
    train = compose_config("train", [f"+experiment={recipe}"]).data.train
    rendered = {name: source for name, source in train.items() if "spare_held_out" in source}
    assert all(source.spare_held_out for source in rendered.values())
    others = {train[name]._target_.rpartition(".")[2] for name in train.keys() - rendered.keys()}
    assert others <= {"SyntheticPosed", "Sprites"}  # which are painted with the other photographs


# The drill of faults.


def test_the_drill_compares_states_bit_by_bit_and_reads_what_was_resumed(tmp_path):
    state = {"a": [torch.tensor([1.0]), 2], "b": {"c": (torch.tensor(3),)}}
    assert fault_drill.same(state, {"a": [torch.tensor([1.0]), 2], "b": {"c": (torch.tensor(3),)}})
    assert not fault_drill.same(state, {"a": [torch.tensor([1.0 + 2**-23]), 2], "b": state["b"]})
    assert not fault_drill.same(state, {"a": state["a"]}) and not fault_drill.same([1], [1, 2])
    first = [{"start": 0}, *({"step": step, "clips": [name]} for step, name in enumerate("abx", 1))]
    again = [{"start": 1}, {"step": 2, "clips": ["c"]}, {"step": 2, "clips": ["d"]}]
    lines = [json.dumps(line) for line in first + again] + ['{"step": 3, "cli']
    (tmp_path / "trace").write_text("\n".join(lines))
    trace = fault_drill.read_trace(tmp_path / "trace")
    assert fault_drill.effective_steps(trace) == {1: ["a"], 2: ["c", "d"]}
    said = "resume=auto: passed over /run/last.ckpt: damaged\nx: resume=auto: /run/last.1.ckpt\n"
    assert fault_drill.resumed_from(said) == "last.1.ckpt"
    assert fault_drill.resumed_from("resume=auto: nothing to resume from, starting afresh\n") == "nothing"


@pytest.mark.slow
def test_a_short_drill_ends_as_if_nothing_had_happened(tmp_path):
    """Four faults; ``python tools/fault_drill.py`` does twenty."""
    command = [sys.executable, "-u", Path(__file__).with_name("forked_drill.py"), "--faults=4", "--seed=3"]
    command += ["--out", tmp_path / "drill", "--table", tmp_path / "table.md"]
    command += ["--delay=0.1", *SMALL_NET, "callbacks.watchdog.timeout_s=6"]  # a delay of about one step
    paths = os.pathsep.join([str(TOOLS), str(TOOLS.parent)])
    environ = os.environ | fault_drill.ENVIRONMENT | {"PYTHONPATH": paths}
    done = subprocess.run(command, env=environ, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    rows = (tmp_path / "table.md").read_text().splitlines()
    assert len(rows) == 6 and all(re.search(r"\| exact \|$", row) for row in rows[2:])
