"""torchrun passes exit codes on and does not repeat a mistake; two agents on loopback act as two nodes."""

import multiprocessing
import os
import signal
import sys

import pytest
import torch
from launch_tools import ROOT, bash, fake_python, wait_for
from small_training import CLIPS, QUICK
from torch.distributed.elastic.multiprocessing import api as processes

from retracker.launch.elastic import main

AGENT = (sys.executable, "-m", "retracker.launch.elastic", "--nnodes=1", "--rdzv-backend=c10d")
AGENT += ("--rdzv-endpoint=localhost:0", "--local-addr=localhost", "--no-python", "--max-restarts=1")
PATIENCE = 600  # s, on a busy machine: a start takes most of it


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


def start_saving_agent(folder):
    saves = f"trap 'echo saved > {folder}/saved; exit 75' TERM INT;"
    saves += f" touch {folder}/ready; while kill -0 $PPID; do sleep 0.1; done"
    return start_agent("--nproc-per-node=1", "bash", "-c", saves)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_an_agent_that_is_told_to_stop_says_so_when_its_processes_have_saved(number, tmp_path):
    agent = start_saving_agent(tmp_path)
    wait_for((tmp_path / "ready").exists)
    os.kill(agent.pid, number)
    agent.join(60)
    assert agent.exitcode == 75 and (tmp_path / "saved").exists()


def test_an_agent_that_is_told_to_stop_while_it_starts_its_processes_stops_them(tmp_path, monkeypatch):
    start = processes.get_subprocess_handler

    def interrupted(**settings):
        process = start(**settings)
        wait_for((tmp_path / "ready").exists)
        signal.raise_signal(signal.SIGTERM)
        return process

    monkeypatch.setattr(processes, "get_subprocess_handler", interrupted)
    agent = start_saving_agent(tmp_path)
    agent.join(60)
    assert agent.exitcode == 75 and (tmp_path / "saved").exists()


def test_a_mistake_in_a_training_under_a_daemon_is_not_tried_again(tmp_path):
    environ = os.environ | {"RETRACKER_SKIP_CHECKS": "1", "RETRACKER_OUTPUTS": str(tmp_path)}
    environ |= {"RETRACKER_DAEMONS": str(tmp_path / "daemons")}
    environ["PYTHON"] = str(fake_python(tmp_path, f'exec {sys.executable} "$@"'))  # counts GPUs without torch
    train = ("bash", ROOT / "scripts/train_elastic.sh", "--processes", "1", "tracking", "data.batchsize=1")
    done = bash("scripts/daemon.sh", "run", "mine", "--pause", "0.1", "--", *train, env=environ)
    log = (tmp_path / "daemons" / "mine" / "log").read_text()
    assert done.returncode == 1 and "exit code 2: something must be put right" in done.stderr, log
    assert log.count("error: ") == 1 and "batchsize" in log


@pytest.mark.slow
def test_processes_have_time_to_save_when_another_node_joins(started, free_port, tmp_path):
    """Longer than the 30 s that torch leaves them by itself."""
    saved = tmp_path / "saved"
    saves = (
        f"trap '[[ -e {saved} ]] || sleep 32; echo saved > {saved}; exit 75' TERM; touch {tmp_path}/ready;"
    )
    # A busy second node may miss the last call, and would fail if the first one then ended without it.
    saves += " until [[ $WORLD_SIZE == 2 ]]; do sleep 0.1; done"
    words = [each.replace("localhost:0", f"localhost:{free_port}") for each in AGENT if "nnodes" not in each]
    words += ["--nnodes=1:2", "--rdzv-id=both", "--rdzv-conf=last_call_timeout=1", "bash", "-c", saves]
    environ = os.environ | {"PET_SHUTDOWN_TIMEOUT": "110", "TORCH_DISABLE_SHARE_RDZV_TCP_STORE": "1"}
    first = started(*words, env=environ)
    wait_for((tmp_path / "ready").exists)
    second = started(*words, env=environ)
    assert (first.wait(200), second.wait(200)) == (0, 0) and saved.exists()


@pytest.mark.slow
def test_two_nodes_train_in_one_folder_and_one_goes_on_alone_to_the_end(started, free_port, tmp_path):
    """Only the agent is killed: its process of training must not go on without it."""
    environ = os.environ | {"PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": "1"}
    environ |= {"RETRACKER_OUTPUTS": str(tmp_path), "RETRACKER_SKIP_CHECKS": "1"}
    line = ("bash", ROOT / "scripts/train_elastic.sh", "--nnodes", "1:2", "--head", f"127.0.0.1:{free_port}")
    line += ("--id", "both", "--processes", "1", "tracking", *QUICK, *CLIPS, "total_steps=40")
    line += ("trainer.limit_val_batches=0", "callbacks.checkpoints.every_n_steps=2")

    def node(log, is_host):  # who holds the rendezvous cannot be lost: scripts/daemon.sh mends that
        own = {"RETRACKER_RDZV_CONF": f"join_timeout=300,last_call_timeout=10,is_host={is_host}"}
        with log.open("a") as file:
            return started(*line, stdout=file, stderr=file, env=environ | own)

    log, run = tmp_path / "log", tmp_path / "debug_fast" / "both"
    kept, lost, last = node(log, 1), node(log, 0), run / "checkpoints" / "last.ckpt"
    wait_for(lambda: "with 2 processes" in log.read_text(), PATIENCE)
    written = last.stat().st_mtime_ns if last.exists() else 0
    wait_for(lambda: last.exists() and last.stat().st_mtime_ns > written, PATIENCE)
    lost.kill()
    assert kept.wait(PATIENCE) == 0, log.read_text()[-3000:]
    before, after = log.read_text().rsplit("resume=auto: ", 1)
    assert "MEMBER: 1/2" in before and "MEMBER: 2/2" in before and list(run.parent.iterdir()) == [run]
    assert "last.ckpt" in after.splitlines()[0] and "trained 40 steps" in after
    assert torch.load(last, weights_only=True)["global_step"] == 40
