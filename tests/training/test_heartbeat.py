"""A silent run says what it is doing."""

import logging
import threading

import pytest
from training_runs import NO_SAVING, NO_VALIDATION, hooks, run

from retracker import heartbeat
from retracker.progress import progress_bar
from retracker.train import main


@pytest.fixture(autouse=True)
def informative(caplog):
    caplog.set_level(logging.INFO)


def test_a_silence_gets_one_line_with_phase_and_progress(caplog):
    with heartbeat.heartbeat() as beat, progress_bar("tracking", 5, "clips") as step:
        heartbeat.note_phase("fitting the verifier")
        step()
        for seconds in (10, 50, 55):
            beat.check(beat.started + seconds)
    assert caplog.messages == ["fitting the verifier (tracking: 1 clips of 5), 0:00:50 since the start"]


def test_any_line_of_the_log_ends_a_silence(caplog):
    with heartbeat.heartbeat() as beat:
        beat.last_output -= 30
        logging.getLogger("retracker.train").info("step 1")
        beat.check(beat.started + 20)
    assert caplog.messages == ["step 1"]


def test_a_run_speaks_within_a_long_step(tmp_path, monkeypatch):
    monkeypatch.setenv("RETRACKER_DATE", "today")
    monkeypatch.setattr(heartbeat, "SILENCE_S", 0)
    has_spoken = threading.Event()

    def listen(record):
        if "training the network (step 1 of 1)" in record.getMessage():
            has_spoken.set()

    monkeypatch.setattr(heartbeat.log, "filters", [listen])
    long_step = hooks(on_before_backward=lambda _: has_spoken.wait(120))
    run(tmp_path, NO_SAVING, NO_VALIDATION, "total_steps=1", callback=long_step, command=main)
    assert has_spoken.is_set()
