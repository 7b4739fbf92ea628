"""What is checked before a run: each machine by itself, and all processes of the run together."""

import json
import os
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import preflight
import pytest
import torch
from launch_tools import called
from torch import distributed
from torch.multiprocessing import start_processes

from retracker.configuration import compose_config
from retracker.launch import group
from retracker.launch.group import NodeInfo, SameCode, differences, node_info
from retracker.launch.place import ALONE, LaunchInfo

OK, WARNING, FAILURE = preflight.OK, preflight.WARNING, preflight.FAILURE
ON_CPU = ("+experiment=tracking", "trainer.accelerator=cpu", "data.num_workers=0")
HERE = NodeInfo(host="a", clock=100.0, revision="abc", versions={"torch": "2.15.0", "numpy": "2.4.6"})


def plan(folder, **changes):
    usual = dict(num_processes=1, num_workers=2, num_parameters=10**6, num_checkpoints=5, precision="32-true")
    return preflight.Plan(folder, **usual | dict(on_gpu=False, needs_gpu=False, own_gpu=None) | changes)


@pytest.mark.parametrize(
    ("built_for", "supported", "level", "words"),
    [
        ("13.2", (13, 0), OK, "13.0"),  # minor versions are compatible
        ("13.0", (12, 8), FAILURE, "newer driver"),
        ("13.0", None, OK, "none is installed"),
        (None, (13, 0), OK, "CPUs only"),
    ],
)
def test_the_driver_must_fit_torch(built_for, supported, level, words):
    found = preflight.check_driver(built_for, supported)
    assert found.level == level and words in found.text


def test_the_disk_must_hold_all_checkpoints_beside_those_that_are_there(tmp_path):
    planned = plan(tmp_path, num_parameters=300_000_000)  # 4.8e9 bytes a checkpoint, 2.4e10 for five
    for free, level in ((23 * 10**9, FAILURE), (25 * 10**9, WARNING), (100 * 2**30, OK)):
        assert preflight.check_disk(planned, free).level == level
    assert preflight.check_disk(replace(planned, num_checkpoints=4), 20 * 10**9).level == WARNING
    (tmp_path / "checkpoints").mkdir()
    for name in ("last", "last.1", "last.2", "best"):
        with (tmp_path / "checkpoints" / f"{name}.ckpt").open("w") as file:
            file.truncate(4_800_000_000)  # a sparse file
    found = preflight.check_disk(planned, 5 * 10**9)
    assert found.level == WARNING and "17.9 GB of them there" in found.text
    assert preflight.check_disk(planned, 4 * 10**9).level == FAILURE  # one more must fit in any case


def test_each_data_worker_needs_shared_memory(tmp_path):
    assert preflight.check_shared_memory(plan(tmp_path, num_workers=10**6), tmp_path).level == WARNING


def test_folders_shared_memory_and_gpus(tmp_path):
    assert preflight.check_writable(tmp_path / "not" / "yet" / "there").level == OK
    assert not (tmp_path / "not").exists()  # the check leaves nothing behind
    assert "not needed" in preflight.check_shared_memory(plan(tmp_path, num_workers=0), tmp_path).text
    found = preflight.check_shared_memory(plan(tmp_path, num_processes=10**6), tmp_path)
    assert found.level == WARNING and "would be safe" in found.text
    needing = plan(tmp_path, on_gpu=torch.cuda.is_available(), needs_gpu=True, num_processes=10**3)
    assert FAILURE in {found.level for found in preflight.check_gpus(needing)}
    assert [found.level for found in preflight.check_gpus(plan(tmp_path, num_processes=10**3))] == [OK]


@pytest.mark.gpu
def test_a_gpu_is_named_with_its_memory(capsys):
    assert preflight.main(["+experiment=tracking", "trainer=gpu"]) == 0
    said = capsys.readouterr().out
    assert torch.cuda.get_device_name(0) in said and "NCCL" in said


@pytest.mark.parametrize(
    ("overrides", "place", "processes", "expected"),
    [
        (("trainer.devices=[0,1]",), LaunchInfo(ALONE, 0, 1, 1), None, 2),
        (("trainer.devices='4'",), LaunchInfo(ALONE, 0, 1, 1), None, 4),
        (("trainer.devices=auto",), LaunchInfo(ALONE, 0, 1, 1), None, 1),
        (("trainer.devices=3",), LaunchInfo("torchrun", 1, 8, 2), None, 4),
        (("callbacks.checkpoints.keep=7",), LaunchInfo(ALONE, 0, 1, 1), 2, 2),
    ],
)
def test_the_plan_counts_processes_and_checkpoints(overrides, place, processes, expected):
    cfg = compose_config("train", [*ON_CPU, *overrides])
    made = preflight.plan_of(cfg, place, processes)
    assert made.num_processes == expected and made.precision == "32-true"
    assert made.num_parameters > 10**6 and not made.needs_gpu
    assert made.num_checkpoints == cfg.callbacks.checkpoints.keep + 2  # the best, and one being written


@pytest.mark.usefixtures("given_estimate")
def test_the_report_is_the_same_for_people_and_programs(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("RETRACKER_OUTPUTS", str(tmp_path))
    monkeypatch.setattr(preflight, "free_space", lambda _: 2**40)  # other programs write meanwhile
    assert preflight.main(["--processes", "2", *ON_CPU]) == 0
    lines = capsys.readouterr().out
    assert "all-reduce: 2 processes of this machine" in lines
    assert preflight.main(["--json", *ON_CPU]) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["processes"] == 1 and report["output_dir"].startswith(str(tmp_path))
    for finding in report["findings"]:
        assert finding["level"] != FAILURE and f" {finding['check']}: {finding['told'][:9]}" in lines


@pytest.mark.usefixtures("given_estimate")
def test_what_must_be_put_right_is_exit_code_2_and_a_line_each(tmp_path, capsys):
    (tmp_path / "taken").touch()
    done = called(preflight.main, [*ON_CPU, f"paths.output_dir={tmp_path / 'taken'}"], capsys)
    [line] = done.err.strip().splitlines()
    assert done.code == 2 and line.startswith("error: ") and "taken: nothing can be written" in line
    assert "RETRACKER_OUTPUTS" in line and preflight.main(["totl_steps=3"]) == 2


# All processes together.


def test_a_missing_process_is_reported(free_port):
    environ = {"TORCHELASTIC_RUN_ID": "mine", "LOCAL_RANK": "0", "MASTER_ADDR": "127.0.0.1"}
    with pytest.raises(preflight.GroupFault, match="rank 0 on .*: no all-reduce with the 1 other processes"):
        here = LaunchInfo("torchrun", 0, 2, 1)
        preflight.rendezvous(here, environ | {"MASTER_PORT": str(free_port)}, 1, on_gpu=False)


def test_processes_meet_after_their_parent_has_used_several_threads():
    torch.set_num_threads(2)
    torch.ones(2**20).sum()
    assert preflight.reduce_locally(2, 30, on_gpu=False) is None  # else it raises GroupFault


def meet_as_task(rank, environ, store):
    torch.set_num_threads(1)  # it is forked
    here, trainer = LaunchInfo("SLURM", rank, 2, 1), SimpleNamespace(world_size=2)
    gathered = preflight.rendezvous(here, environ | {"SLURM_LOCALID": str(rank)}, 60, on_gpu=False)
    assert [each.host for each in gathered] == [node_info().host] * 2
    distributed.init_process_group("gloo", store=distributed.FileStore(store, 2), rank=rank, world_size=2)
    SameCode().on_fit_start(trainer, None)
    group.node_info = lambda: replace(HERE, host=f"host{rank}", revision=f"rev{rank}")
    with pytest.raises(ValueError, match="host1 runs revision rev1, host0 rev0"):
        SameCode().on_fit_start(trainer, None)


def test_the_tasks_of_a_job_meet_and_all_refuse_to_train_with_different_code(tmp_path):
    environ = {"SLURM_JOB_ID": str(os.getpid()), "MASTER_ADDR": "127.0.0.1"}  # another for each test process
    start_processes(meet_as_task, (environ, str(tmp_path / "store")), 2, start_method="fork")


def fetch_as_task(rank, folder, level):
    def fetch():
        with open(folder / "fetched", "a") as file:
            file.write(f"{rank} ")
        return preflight.Finding("weights", level, f"by {rank}")

    store = distributed.FileStore(str(folder / "store"), 4)
    distributed.init_process_group("gloo", store=store, rank=rank, world_size=4)
    assert preflight.fetch_in_turn(fetch, local_rank=rank % 2) == preflight.Finding("weights", level, "by 0")
    distributed.barrier()


@pytest.mark.parametrize(("level", "fetched"), [(OK, "0 2 "), (FAILURE, "0 ")])
def test_one_process_of_each_machine_fetches_weights_and_all_hear_the_result(tmp_path, level, fetched):
    start_processes(fetch_as_task, (tmp_path, level), 4, start_method="fork")
    assert (tmp_path / "fetched").read_text() == fetched


def test_missing_weights_stop_only_a_run_that_starts_from_them(tmp_path):
    def level(*overrides):
        own = [f"pretrained={tmp_path / 'missing'}", f"paths.output_dir={tmp_path}"]
        return preflight.check_weights(compose_config("train", [*ON_CPU, *own, *overrides])).level

    assert level() == FAILURE and level("ckpt=tiny") == OK
    (tmp_path / "checkpoints").mkdir()
    (tmp_path / "checkpoints" / "last.ckpt").touch()
    assert level("resume=auto") == OK


def test_a_host_with_other_code_or_packages_is_named_once():
    same, unknown = replace(HERE, host="b"), replace(HERE, host="b", revision="unknown")
    other = replace(HERE, host="c", revision="abd", versions={"torch": "2.14.0", "numpy": "2.4.6"})
    assert differences([HERE, same]) == differences([HERE, unknown]) == differences([unknown, HERE]) == []
    revision, versions = differences([HERE, same, other, other])
    assert "c runs revision abd, a abc" in revision and "c has torch 2.14.0 (not 2.15.0)" in versions


def test_the_revision_is_that_of_the_repository_which_tracks_the_file(monkeypatch, tmp_path):
    def git(*words):
        own = ("-c", "user.name=a", "-c", "user.email=a@b")
        subprocess.run(["git", *own, *words], cwd=tmp_path, check=True, capture_output=True)

    installed = tmp_path / "site-packages" / "group.py"
    installed.parent.mkdir()
    installed.touch()
    monkeypatch.setattr(group, "__file__", str(installed))
    assert node_info().revision == "unknown"  # no repository
    git("init")
    git("commit", "--allow-empty", "-m", "theirs")
    assert node_info().revision == "unknown"  # that of another project
    git("add", str(installed))
    git("commit", "-m", "ours")
    assert len(node_info().revision) == 12
    installed.write_text("changed")
    assert node_info().revision.endswith(" with changes")
    monkeypatch.setenv("PATH", str(tmp_path))
    assert node_info().revision == "unknown"  # no git


@pytest.mark.parametrize(
    ("message", "on_gpu", "backend"),
    [
        ("timed out", False, "GLOO"),
        ("Gloo connectFullMesh failed", True, "GLOO"),
        ("NCCL error", True, "NCCL"),
    ],
)
def test_the_advice_on_networks_is_for_the_backend_that_failed(message, on_gpu, backend):
    assert preflight.network_variable(RuntimeError(message), on_gpu=on_gpu) == f"{backend}_SOCKET_IFNAME"


def test_a_missing_ckpt_stops_the_run(tmp_path):
    cfg = compose_config("train", [*ON_CPU, f"ckpt={tmp_path / 'missing.safetensors'}"])
    assert preflight.check_weights(cfg).level == FAILURE
