"""The exit code of a training reaches whoever started torchrun, and a mistake is made only once."""

import multiprocessing
import os
import subprocess
import sys

import pytest
from launch_tools import ROOT, wait_for

from retracker.launch.elastic import main

AGENT = (sys.executable, "-m", "retracker.launch.elastic", "--nnodes=1", "--rdzv-backend=c10d")
AGENT += ("--rdzv-endpoint=localhost:0", "--local-addr=localhost", "--no-python", "--max-restarts=1")


def start_agent(*words):
    """In a fork: it handles signals, and a new interpreter would take seconds to import torch."""
    agent = multiprocessing.get_context("fork").Process(target=lambda: sys.exit(main([*AGENT[3:], *words])))
    agent.daemon = True
    agent.start()
    return agent


@pytest.mark.parametrize(("codes", "code", "starts"), [("0 0", 0, 1), ("1 2", 2, 1), ("75 1", 75, 2)])
def test_the_code_that_tells_most_is_that_of_the_agent(tmp_path, codes, code, starts):
    """Both processes have ended when the agent first looks."""
    ends = f'echo >> {tmp_path}/starts$RANK; codes=({codes}); exit "${{codes[$RANK]}}"'
    agent = start_agent("--nproc-per-node=2", "--monitor-interval=0.7", "bash", "-c", ends)
    agent.join(60)
    assert agent.exitcode == code
    assert len((tmp_path / "starts0").read_text().splitlines()) == starts


def test_an_agent_that_is_told_to_stop_says_so_when_its_processes_have_saved(tmp_path):
    saves = f"trap 'echo saved > {tmp_path}/saved; exit 75' TERM;"
    saves += f" touch {tmp_path}/ready; while true; do sleep 0.1; done"
    agent = start_agent("--nproc-per-node=1", "bash", "-c", saves)
    wait_for((tmp_path / "ready").exists)
    agent.terminate()
    agent.join(60)
    assert agent.exitcode == 75 and (tmp_path / "saved").exists()


def test_a_mistake_in_a_training_under_a_daemon_is_not_tried_again(tmp_path):
    environ = os.environ | {"PYTHON": sys.executable, "RETRACKER_SKIP_CHECKS": "1"}
    environ |= {"RETRACKER_OUTPUTS": str(tmp_path), "RETRACKER_DAEMONS": str(tmp_path / "daemons")}
    words = ("tracking", "+debug=fast", "pretrained=none", "trainer.accelerator=cpu", "data.batch_size=0")
    train = ("bash", str(ROOT / "scripts" / "train_elastic.sh"), "--processes", "1", *words)
    daemon = ("bash", str(ROOT / "scripts" / "daemon.sh"), "run", "mine", "--pause", "0.1", "--", *train)
    done = subprocess.run(daemon, env=environ, capture_output=True, text=True)
    log = (tmp_path / "daemons" / "mine" / "log").read_text()
    assert done.returncode == 1 and "exit code 2: something must be put right" in done.stderr, log
    assert log.count("error: ") == 1 and "batch_size" in log


@pytest.mark.slow
def test_processes_have_time_to_save_when_another_node_joins(started, free_port, tmp_path):
    """Longer than the 30 s that torch leaves them by itself."""
    saves = f"trap 'sleep 32; echo saved > {tmp_path}/saved; exit 75' TERM; touch {tmp_path}/ready;"
    saves += f" until [[ -e {tmp_path}/saved ]]; do sleep 0.1; done"
    words = [each.replace("localhost:0", f"localhost:{free_port}") for each in AGENT if "nnodes" not in each]
    words += ["--nnodes=1:2", "--rdzv-id=both", "--rdzv-conf=last_call_timeout=1", "bash", "-c", saves]
    environ = os.environ | {"PET_SHUTDOWN_TIMEOUT": "110", "TORCH_DISABLE_SHARE_RDZV_TCP_STORE": "1"}
    first = started(*words, env=environ)
    wait_for((tmp_path / "ready").exists)
    second = started(*words, env=environ)
    assert (first.wait(200), second.wait(200)) == (0, 0) and (tmp_path / "saved").exists()
