"""Which launcher started a process, how many take part, and what all of them call their run."""

import os
from unittest.mock import patch

import pytest

from retracker.launch.place import ALONE, ELASTIC, SLURM, place, run_id, trainer_settings

TORCHRUN = {"TORCHELASTIC_RUN_ID": "mine", "RANK": "5", "LOCAL_RANK": "1", "WORLD_SIZE": "8"}
TORCHRUN |= {"LOCAL_WORLD_SIZE": "4", "GROUP_WORLD_SIZE": "2"}
BATCH = {"SLURM_JOB_ID": "417", "SLURM_NTASKS": "8", "SLURM_NTASKS_PER_NODE": "4", "SLURM_NNODES": "2"}
STEP = BATCH | {"SLURM_STEP_ID": "0", "SLURM_PROCID": "6", "SLURM_LOCALID": "2", "SLURM_NODEID": "1"}


@pytest.mark.parametrize(
    ("environ", "launcher", "name"),
    [
        ({}, ALONE, None),
        (BATCH, ALONE, None),  # Jupyter, or a batch script without srun: it may train more than once
        (STEP | {"SLURM_JOB_NAME": "bash"}, ALONE, None),
        (STEP | {"SLURM_JOB_NAME": "interactive"}, ALONE, None),
        (STEP | {"SLURM_STEP_ID": "4294967290"}, ALONE, None),  # salloc's shell
        (STEP | {"SLURM_JOB_NAME": "bash", "SLURM_STEP_NUM_TASKS": "8"}, SLURM, "job417"),  # srun bash ...
        (STEP | {"SLURM_RESTART_COUNT": "3"}, SLURM, "job417"),
        (STEP | {"SLURM_ARRAY_JOB_ID": "400", "SLURM_ARRAY_TASK_ID": "7"}, SLURM, "job400_7"),
        (STEP | {"SLURM_STEP_ID": "1"}, SLURM, "job417_step1"),  # the second of a loop over seeds
        (TORCHRUN | {"TORCHELASTIC_RUN_ID": "a/b c"}, ELASTIC, "a_b_c"),
        (STEP | TORCHRUN, ELASTIC, "mine"),
        (STEP | TORCHRUN | {"RETRACKER_DATE": "yesterday"}, ELASTIC, "yesterday"),
    ],
)
def test_the_launcher_gives_all_processes_their_places_and_one_name(environ, launcher, name):
    rank_nodes_each = {ALONE: (0, 1, 1), SLURM: (6, 2, 4), ELASTIC: (5, 2, 4)}[launcher]
    here = place(environ)
    assert (here.launcher, here.rank, here.num_nodes, here.local_size) == (launcher, *rank_nodes_each)
    assert {run_id(environ | {"RANK": str(rank), "SLURM_PROCID": str(rank)}) for rank in range(8)} == {name}


def test_nodes_with_different_numbers_of_processes_are_refused():
    with pytest.raises(ValueError, match="8 processes on 2 nodes.*nproc-per-node"):
        place(TORCHRUN | {"LOCAL_WORLD_SIZE": "3"})
    with pytest.raises(ValueError, match="8 tasks on 2 nodes.*ntasks-per-node"):
        place({name: value for name, value in STEP.items() if name != "SLURM_NTASKS_PER_NODE"})


@pytest.mark.parametrize(
    ("environ", "size", "kind"),
    [
        ({}, {}, []),
        (BATCH, {}, ["LightningEnvironment"]),  # without srun the configuration counts
        (TORCHRUN, {"devices": 4, "num_nodes": 2}, ["TorchElasticEnvironment"]),
        (STEP, {"devices": 4, "num_nodes": 2}, ["SLURMEnvironment"]),
    ],
)
def test_the_trainer_is_as_large_as_the_launcher_says(environ, size, kind):
    with patch.dict(os.environ, environ):
        settings = trainer_settings(os.environ)
    plugins = settings.pop("plugins", [])
    assert settings == size and [type(plugin).__name__ for plugin in plugins] == kind
    assert not any(getattr(plugin, "auto_requeue", False) for plugin in plugins)  # the batch script does that


def test_torchrun_without_a_name_is_named_after_its_start_or_refused_on_several_nodes():
    unnamed = TORCHRUN | {"TORCHELASTIC_RUN_ID": "none"}
    one = unnamed | {"GROUP_WORLD_SIZE": "1"}
    assert run_id(one) == run_id(one) and len(run_id(one)) == len(f"2026-01-31_23-59-59_{os.getppid()}")
    with pytest.raises(ValueError, match="--rdzv-id=NAME"):
        run_id(unnamed)
