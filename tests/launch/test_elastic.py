"""torchrun passes exit codes on and does not repeat a mistake; two agents on loopback act as two nodes."""

import multiprocessing
import os
import signal
import sys
from pathlib import Path

import pytest
import torch
from launch_tools import ROOT, bash, fake_python, wait_for
from small_training import CHECKED, CLIPS, QUICK

from retracker.launch.elastic import main

AGENT = (sys.executable, "-m", "retracker.launch.elastic", "--nnodes=1", "--rdzv-backend=c10d")
AGENT += ("--rdzv-endpoint=localhost:0", "--local-addr=localhost", "--no-python", "--max-restarts=1")
PATIENCE = 600  # s, on a busy machine: a start takes most of it
SMALL = (*QUICK, *CLIPS, *CHECKED, "data.val.length=1", "total_steps=4")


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
    saves = f"trap 'sleep 32; echo saved > {tmp_path}/saved; exit 75' TERM; touch {tmp_path}/ready;"
    saves += f" until [[ -e {tmp_path}/saved ]]; do sleep 0.1; done"
    words = [each.replace("localhost:0", f"localhost:{free_port}") for each in AGENT if "nnodes" not in each]
    words += ["--nnodes=1:2", "--rdzv-id=both", "--rdzv-conf=last_call_timeout=1", "bash", "-c", saves]
    environ = os.environ | {"PET_SHUTDOWN_TIMEOUT": "110", "TORCH_DISABLE_SHARE_RDZV_TCP_STORE": "1"}
    first = started(*words, env=environ)
    wait_for((tmp_path / "ready").exists)
    second = started(*words, env=environ)
    assert (first.wait(200), second.wait(200)) == (0, 0) and (tmp_path / "saved").exists()


@pytest.fixture
def node(started, free_port, tmp_path):
    """Starts one agent; its output goes to a file of its name."""

    def begin(name, nnodes, *words):
        environ = os.environ | {"PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": "1"}
        environ |= {"RETRACKER_OUTPUTS": str(tmp_path), "RETRACKER_SKIP_CHECKS": "1"}
        environ["RETRACKER_RDZV_CONF"] = "join_timeout=300,last_call_timeout=10"
        own = ("--nnodes", nnodes, "--head", f"127.0.0.1:{free_port}", "--id", "both", "--processes", "1")
        script = str(ROOT / "scripts" / "train_elastic.sh")
        with (tmp_path / f"{name}.log").open("w") as log:
            line = ("bash", script, *own, "tracking", *SMALL, *words)
            return started(*line, stdout=log, stderr=log, env=environ)

    return begin


@pytest.mark.slow
def test_two_nodes_train_together_and_leave_one_set_of_files(node, tmp_path):
    nodes = [node(name, "2") for name in ("a", "b")]
    logs = [tmp_path / f"{name}.log" for name in ("a", "b")]
    assert [each.wait(PATIENCE) for each in nodes] == [0, 0], [log.read_text()[-2000:] for log in logs]
    members = "".join(log.read_text() for log in logs)
    assert "MEMBER: 1/2" in members and "MEMBER: 2/2" in members
    [run] = (tmp_path / "debug_fast").iterdir()
    assert run.name == "both"
    kept = {path.name for path in (run / "checkpoints").glob("*.ckpt")}
    assert kept == {"best.ckpt", "last.ckpt", "last.1.ckpt", "last.2.ckpt"}
    assert len(list(run.rglob("events.*"))) == len(list(run.rglob("config.yaml"))) == 1
    assert torch.load(run / "checkpoints" / "last.ckpt", weights_only=True)["global_step"] == 4


@pytest.mark.slow
def test_a_node_that_loses_the_other_goes_on_alone_to_the_end(node, free_port, tmp_path):
    """Only the agent is killed: its process of training must not go on without it."""
    words = ("total_steps=40", "trainer.val_check_interval=1000", "trainer.limit_val_batches=0")
    words += ("callbacks.checkpoints.every_n_steps=2",)
    first, second = node("a", "1:2", *words), node("b", "1:2", *words)
    log, last = tmp_path / "a.log", tmp_path / "debug_fast" / "both" / "checkpoints" / "last.ckpt"
    wait_for(lambda: "with 2 processes" in log.read_text() + (tmp_path / "b.log").read_text(), PATIENCE)
    written = last.stat().st_mtime_ns if last.exists() else 0
    wait_for(lambda: last.exists() and last.stat().st_mtime_ns > written, PATIENCE)
    # Who holds the rendezvous (the first to open its port) cannot be lost: scripts/daemon.sh mends that.
    holder = listens(free_port, (first.pid, second.pid))
    lost, kept = (second, first) if holder == first.pid else (first, second)
    os.kill(lost.pid, signal.SIGKILL)
    assert kept.wait(PATIENCE) == 0, log.read_text()[-3000:]
    assert torch.load(last, weights_only=True)["global_step"] == 40
    text = (tmp_path / ("a.log" if kept is first else "b.log")).read_text()
    before, after = text.rsplit("resume=auto: ", 1)
    assert "last.ckpt" in after.splitlines()[0] and "trained 40 steps" in after and "MEMBER: " in before


def listens(port, pids):
    """Which of these processes listens on a port."""
    tables = [Path(f"/proc/net/{name}").read_text().splitlines()[1:] for name in ("tcp", "tcp6")]
    rows = [line.split() for table in tables for line in table]
    sockets = {f"socket:[{row[9]}]" for row in rows if row[3] == "0A" and row[1].endswith(f":{port:04X}")}
    [found] = [
        pid for pid in pids if sockets & {os.readlink(link) for link in Path(f"/proc/{pid}/fd").iterdir()}
    ]
    return found
