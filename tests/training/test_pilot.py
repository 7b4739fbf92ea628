"""A pilot reports what a run would cost, and leaves nothing that the run would find."""

import re
import subprocess
import sys

import pytest
from training_runs import NO_VALIDATION, run, saved

from retracker.train import main
from retracker.training.throughput import children

PILOT = ("pilot_minutes=0.0001", "total_steps=86400", "global_batch=2")


def test_it_reports_memory_speed_waiting_and_days_and_leaves_nothing(tmp_path, capsys):
    assert run(tmp_path / "my run", *PILOT, NO_VALIDATION, command=main) == 0
    report = capsys.readouterr().out
    assert "2 steps measured on 1 x CPU" in report and not list(tmp_path.iterdir())
    assert re.search(r"memory +[\d.]+ GiB", report) and re.search(r"waiting for data +[\d.]+%", report)
    patterns = (r"([\d.]+) clips a second", r"a step took ([\d.]+) s", r"([\d.]+) days")
    clips, seconds, days = (float(re.search(pattern, report)[1]) for pattern in patterns)
    assert (days, clips) == pytest.approx((seconds, 2 / seconds), rel=0.01)  # three digits; a day's seconds


def test_it_validates_and_leaves_a_run_in_its_folder_alone(tmp_path, capsys):
    run(tmp_path, "trainer.max_steps=1", NO_VALIDATION)
    files, checkpoint = set(tmp_path.rglob("*")), saved(tmp_path).read_bytes()
    assert run(tmp_path, *PILOT, "resume=auto", "finish=true", command=main) == 0
    assert re.search(r"validation +[\d.]+ s", capsys.readouterr().out)
    assert set(tmp_path.rglob("*")) == files and saved(tmp_path).read_bytes() == checkpoint


def test_it_reports_on_a_run_that_validates_by_the_clock(tmp_path, capsys):
    assert run(tmp_path, *PILOT, "trainer.val_check_interval='00:00:10:00'", command=main) == 0
    assert re.search(r"the run +[\d.]+ days", capsys.readouterr().out)


@pytest.mark.parametrize(
    ("override", "message"),
    [
        ("pilot_minutes=soon", "pilot_minutes: expected a number"),
        ("~callbacks.throughput", "a pilot measures"),
    ],
)
def test_what_cannot_be_measured_is_refused(override, message, tmp_path, capsys):
    assert run(tmp_path, *PILOT, override, command=main) == 2
    assert message in capsys.readouterr().err


def test_another_rank_does_not_count_as_a_data_worker():
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as rank:
        assert str(rank.pid) not in children()
        rank.communicate(b"\n")
