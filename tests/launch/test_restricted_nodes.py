"""Nodes with a CPU quota, or without a network."""

import os
import socket
import sys

import cv2
import pytest
import torch
from launch_tools import bash, notes, write_python

import retracker
from retracker import host
from retracker.__main__ import main
from retracker.checkpoint.registers import fetch_pretrained
from retracker.configuration import compose_config, to_dict
from retracker.train import build_module, set_up_process
from retracker.training.run_record import hardware


@pytest.fixture
def threads(tmp_path, monkeypatch):
    """A quota of 3 cores on a host of 48; the numbers of threads that torch has had."""
    (tmp_path / "cpu.max").write_text("300000 100000\n")
    (tmp_path / "own").write_text("0::/\n")
    monkeypatch.setattr(host, "CGROUPS", tmp_path)
    monkeypatch.setattr(host, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(host, "num_cores", lambda: 48)
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    numbers = [48]
    with monkeypatch.context() as patch:
        patch.setattr(torch, "get_num_threads", lambda: numbers[-1])
        patch.setattr(torch, "set_num_threads", numbers.append)
        patch.setattr(cv2, "setNumThreads", lambda _: None)
        yield numbers


def test_every_command_keeps_to_the_quota(threads):
    assert main(["data", "list"]) == 0
    assert threads == [48, 3]


def test_training_shares_the_quota_with_its_data_workers(threads):
    set_up_process(compose_config("train", ["data.num_workers=1"]))
    assert threads == [48, 2]


@pytest.mark.usefixtures("threads")
def test_the_record_of_a_run_has_the_cores_of_the_quota():
    assert hardware()["cores"] == 3


def test_learning_keeps_to_the_quota_and_gives_the_threads_back(threads, tmp_path):
    with pytest.raises((FileNotFoundError, ValueError), match="nowhere"):
        retracker.learn(tmp_path / "nowhere")
    assert threads == [48, 3, 48]


def evaluate(venv, answers):
    """What scripts/evaluate.sh asks of an interpreter that gives these answers."""
    (venv / "bin").mkdir()
    write_python(venv / "bin/python", f'echo "$*" >> {venv}/calls.txt; case "$*" in {answers} esac')
    told = {name: value for name, value in os.environ.items() if not name.startswith("RETRACKER_")}
    done = bash("scripts/evaluate.sh", "tiny", "data", env=told | {"RETRACKER_VENV": str(venv)})
    assert done.returncode == 0, done.stderr
    return notes(venv / "calls.txt")


@pytest.mark.parametrize("lacks_packages", [False, True])
def test_evaluation_installs_only_where_packages_are_missing(tmp_path, lacks_packages):
    calls = evaluate(tmp_path, f"*'import retracker.eval') exit {int(lacks_packages)} ;; -c*) echo 1 ;;")
    assert any("pip install" in call for call in calls) == lacks_packages


def test_evaluation_starts_a_process_for_each_granted_core(tmp_path):
    without_gpus = "import retracker; retracker.devices = Mock(usable_gpus=list)"
    quota = "import retracker.host as host; host.num_granted_cores = lambda: 3"
    code = f"from unittest.mock import Mock; {without_gpus}; {quota}; $2"
    calls = evaluate(tmp_path, f'*usable_gpus*) {sys.executable} -c "{code}" ;;')
    assert "--nproc-per-node 3 " in calls[-1]


def test_training_starts_without_a_network_from_what_the_checks_fetched(from_hub, tmp_path, monkeypatch):
    from_hub("facebook/dinov2-small")
    from_hub("timm/resnet18.a1_in1k")
    monkeypatch.setenv("HOME", str(tmp_path))  # ReTracker's own cache is empty, and the hub's is not
    monkeypatch.delenv("RETRACKER_CACHE", raising=False)
    asked = []
    monkeypatch.setattr(socket, "getaddrinfo", lambda *address, **_: asked.append(address) or [])
    cfg = compose_config("train", ["+experiment=small"])
    fetch_pretrained(to_dict(cfg.model), cfg.pretrained, tmp_path / ".cache/retracker")
    build_module(cfg, fresh=True)
    assert asked == []
