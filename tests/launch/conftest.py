"""What tests of launching share: a clean environment, a free port, and commands that end with the test."""

import os
import signal
import subprocess
import sys
from contextlib import suppress

import pytest
from gpu_days import Estimate
from launch_tools import unused_port


@pytest.fixture
def free_port():
    return unused_port()


@pytest.fixture
def given_estimate(monkeypatch):
    """The checks are told the GPU-days, which take them longer than all else."""
    monkeypatch.setattr("preflight.estimate", lambda *_: Estimate(66, 140, 18, waits_for_data=False))


@pytest.fixture
def started():
    """Starts commands in sessions of their own; what is left of them is killed with the test."""
    begun = []

    def begin(*words, **how):
        begun.append(subprocess.Popen(words, start_new_session=True, **how))
        return begun[-1]

    yield begin
    for each in begun:
        with suppress(ProcessLookupError):
            os.killpg(each.pid, signal.SIGKILL)
        each.wait()


@pytest.fixture(autouse=True)
def clean_process(monkeypatch):
    """No variable of a launcher or a user is set, and signal handlers that a tool sets end with the test."""
    for name in list(os.environ):
        if name.startswith(("RETRACKER_", "SLURM_", "SCRATCH")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("PYTHON", sys.executable)
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    yield
    for number, handler in handlers.items():
        signal.signal(number, handler)
