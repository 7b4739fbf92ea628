# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Whole runs whose step is replayed, and whose host learns a step late whether it was finite."""

import os
import signal
from collections import Counter

import pytest
import pytorch_lightning as pl
import torch
from stand_in_gpu import GPU, StandInGpu
from traced_graphs import as_on_a_gpu
from training_runs import (
    NO_SAVING,
    NO_VALIDATION,
    Spoil,
    Trace,
    assert_same,
    hooks,
    run,
    saved,
    scalars,
    send,
    spawn,
    weights,
)

from retracker.training.module import NonFiniteLoss
from retracker.training.summary import read_record

ADAMW = ("+module.optimisation.optimizer.eps=1.0e-6",)  # else rounding below it would become a whole step
SOAP = ("optim@module.optimisation=soap", "module.optimisation.optimizer.refresh=2")
OPTIMISERS = pytest.mark.parametrize("optimiser", [ADAMW, SOAP], ids=["AdamW", "SOAP"])


def everything(trainer):
    state = trainer.optimizers[0].state_dict()["state"]
    return weights(trainer), state, trainer.lightning_module.average.num_updates


@OPTIMISERS
@pytest.mark.parametrize("spoilt", [(0,), (1, 2), (4,)], ids=["first", "two", "last"])
def test_a_step_that_is_undone_leaves_what_a_skipped_one_does(optimiser, spoilt, tmp_path):
    words = (*optimiser, NO_VALIDATION, "compile=false", "total_steps=5", "trainer.log_every_n_steps=4")
    skipped = run(tmp_path / "skipped", *words, NO_SAVING, callback=Spoil(*spoilt))
    with as_on_a_gpu():
        undone = run(tmp_path, *words, callback=Spoil(*spoilt))
    assert_same(everything(undone), everything(skipped))
    assert_same(torch.load(saved(tmp_path))["optimizer_states"][0]["state"], everything(skipped)[1])
    assert read_record(tmp_path)["refused_steps"] == list(spoilt)
    assert scalars(tmp_path)["train/loss"] == scalars(tmp_path / "skipped")["train/loss"]


def test_too_many_undone_steps_stop_the_run(tmp_path):
    with as_on_a_gpu(), pytest.raises(NonFiniteLoss, match="2 steps in a row"):
        run(tmp_path, NO_VALIDATION, "compile=false", "module.guard.patience=2", callback=Spoil(0, 1))


def replayed_run(folder, *words, callback=None):
    ways = []
    note = hooks(on_train_batch_end=lambda trainer: ways.append(trainer.lightning_module.replay.way))
    if callback is not None:
        note.on_train_batch_start = callback.on_train_batch_start
    with as_on_a_gpu():
        trainer = run(folder, *words, callback=note)
    assert set(ways) == {"replayed"}
    return trainer


@OPTIMISERS
def test_a_replayed_run_that_is_stopped_and_resumed_is_the_unbroken_one(optimiser, tmp_path):
    words = (*optimiser, "total_steps=5", "trainer.val_check_interval=4", "trainer.log_every_n_steps=5")
    unbroken = replayed_run(tmp_path / "unbroken", *words)
    stopped = replayed_run(tmp_path, *words, callback=Trace(send(signal.SIGUSR1), at=0))
    assert stopped.global_step == 2  # the vote, too, is read a step late
    assert_same(everything(replayed_run(tmp_path, *words, "resume=auto")), everything(unbroken))


def replay_on_this_rank(folder, *words):
    trainer = replayed_run(folder, *words, "trainer.devices=2", "trainer.strategy=ddp", "data.batch_size=1")
    torch.save(weights(trainer), folder / f"{os.environ['LOCAL_RANK']}.pt")


@OPTIMISERS
def test_two_ranks_that_replay_end_as_one_that_does_not(optimiser, tmp_path):
    words = (
        *optimiser[:1],  # SOAP's first eigenvectors are partly those of rounding errors
        NO_VALIDATION,
        NO_SAVING,
        "global_batch=4",
        "total_steps=3",
        "trainer.log_every_n_steps=3",
    )
    alone = weights(run(tmp_path / "alone", *words, "data.batch_size=2"))
    spawn(replay_on_this_rank, 2, tmp_path, *words)
    first, second = (torch.load(tmp_path / f"{rank}.pt") for rank in range(2))
    assert_same(first, second)
    torch.testing.assert_close(first, alone, rtol=0, atol=5e-5)  # a tenth of one step of Adam


class OnStandIn(pl.Callback):
    """Moves a run to the stand-in GPU, and counts the stalls of each step."""

    def __init__(self):
        self.gpu, self.stalls = StandInGpu(), []

    def on_train_start(self, trainer, pl_module):
        self.gpu.__enter__()
        pl_module.to(GPU).average.to(GPU)
        pl_module.transfer_batch_to_device = lambda batch, *_: batch.to(GPU)

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx):
        if (batch_idx + 1) % trainer.accumulate_grad_batches == 0:
            self.stalls.append(Counter(self.gpu.stalls))
            self.gpu.stalls.clear()

    def on_train_end(self, trainer, pl_module):
        self.gpu.__exit__(None, None, None)


@OPTIMISERS
@pytest.mark.filterwarnings("ignore:You have overridden `transfer_batch_to_device`")
def test_between_logged_steps_the_host_reads_one_flag_a_step_late(optimiser, tmp_path):
    """SOAP also waits in each step in which it renews its eigenvectors, which none of these does."""
    words = (
        *optimiser[:1],
        NO_VALIDATION,
        NO_SAVING,
        "total_steps=9",
        "trainer.max_steps=3",
        "global_batch=4",
    )
    run(tmp_path, *words, "trainer.log_every_n_steps=3", callback=(gpu := OnStandIn()))
    first, second, logged = gpu.stalls
    assert "tolist in tolist" not in first and logged.total() > second.total()
    del second["upload in <lambda>"]  # of the batches, to the GPU
    for copy in ("upload", "download"):  # none: torch's C++ sees through the stand-in
        del second[f"{copy} in _clip_grads_with_norm_"]
    assert second == {"tolist in tolist": 1}
