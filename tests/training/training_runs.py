# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Short trainings of the real configuration, and what can happen to them."""

import multiprocessing
import os
import signal
import socket
import warnings

import pytest
import pytorch_lightning as pl
import torch
from small_training import CHECKED, CLIPS, QUICK, SMALL_NET
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

from retracker.configuration import compose_config
from retracker.train import build_trainer, train

BRIEF = ("+experiment=tracking", *QUICK, *CLIPS, *CHECKED, "data.val.length=1", "total_steps=4")
BRIEF += ("trainer.devices=1", "data.train.synthetic.difficulty=easy", "callbacks.pictures.num_clips=0")
BRIEF += ("trainer.log_every_n_steps=9", "model.refiner.iterations=1")
SMALL = (*BRIEF, *SMALL_NET)
NO_VALIDATION = "trainer.limit_val_batches=0"
NO_SAVING = "~callbacks.checkpoints"  # a save takes longer than a step
SAVE_OFTEN = "callbacks.checkpoints.every_n_steps=1"


def run(directory, *overrides, callback=None, base=SMALL, command=train):
    """Train with one more callback; returns the trainer, or what another ``command`` makes of the words."""
    words = [*base, f"paths.output_dir={directory}", *overrides]
    warnings.filterwarnings("ignore", "Be aware that when using `ckpt_path`")  # resumed with NO_SAVING
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("retracker.training.summary.CHARTS", ())  # they take longer than the training
        if callback is not None:
            patch.setattr(
                "retracker.train.build_trainer",
                lambda cfg, callbacks, logger: build_trainer(cfg, [*callbacks, callback], logger),
            )
        return command(compose_config("train", words) if command is train else words)


def saved(folder, name="last"):
    return folder / "checkpoints" / f"{name}.ckpt"


def weights(trainer):
    module = trainer.lightning_module
    return module.net.state_dict() | {f"average.{k}": v for k, v in module.average.weights.items()}


def assert_same(found, expected):
    torch.testing.assert_close(found, expected, rtol=0, atol=0)


def events(directory):
    """What the only start of a run has logged."""
    [file] = (directory / "tensorboard").rglob("events.*")
    return EventAccumulator(str(file)).Reload()


def scalars(directory):
    """{name: {step: value}}."""
    log = events(directory)
    return {name: {e.step: e.value for e in log.Scalars(name)} for name in log.Tags()["scalars"]}


def spawn(work, world_size, *given):
    """Run ``work(*given)`` in so many processes of a group."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    # A fork starts at once, but neither CUDA nor OpenMP's threads survive it.
    safe = os.environ.get("OMP_NUM_THREADS") == "1" and not torch.cuda.is_available()
    method = "fork" if safe else "spawn"
    torch.multiprocessing.start_processes(as_rank, (port, work, given), world_size, start_method=method)


def as_rank(rank, port, work, given):
    os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=str(port), LOCAL_RANK=str(rank), NODE_RANK="0")
    torch.set_num_threads(1)
    work(*given)


def hooks(**functions):
    """A callback that calls each function with the trainer, in the hook of its name."""
    callback = pl.Callback()
    for name, function in functions.items():
        setattr(callback, name, lambda trainer, *_, function=function, **__: function(trainer))
    return callback


class Trace(pl.Callback):
    """Notes the clips of each batch and the steps before validations; calls ``act`` at one of them."""

    def __init__(self, act=None, at=None):
        self.act, self.at, self.names, self.validated = act, at, [], []

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx):
        self.names.append(batch.name)
        if len(self.names) - 1 == self.at:
            self.act()

    def on_validation_start(self, trainer, pl_module):
        self.validated.append(trainer.global_step)


class Spoil(pl.Callback):
    """Makes the loss of some batches NaN, and in another one a gradient, while the loss stays finite."""

    def __init__(self, *losses, gradient=None):
        self.losses, self.gradient, self.batch = losses, gradient, 0

    def on_train_start(self, trainer, pl_module):
        parameter = next(p for p in pl_module.net.parameters() if p.requires_grad)
        parameter.register_hook(lambda found: found * float("nan") if self.batch == self.gradient else found)

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx):
        self.batch = batch_idx
        pl_module.loss.weights["position"] = float("nan") if batch_idx in self.losses else 1.0


def send(number):
    """Signal this process and its data workers, as clusters do."""

    def act():
        for process in multiprocessing.active_children():
            os.kill(process.pid, number)
        signal.raise_signal(number)  # on Windows, os.kill ends a process without asking its handler

    return act
