# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""When a run replays its step, and whether Inductor fuses it."""

import logging
from math import inf

import pytorch_lightning as pl
from pytorch_lightning.callbacks import Timer

from retracker.graphs import CudaGraphs
from retracker.training.clock import ByTheClock
from retracker.training.module import TrackingModule
from retracker.training.replay import Replay

log = logging.getLogger(__name__)
# Compiling takes minutes for each shape of batches, and then saves a fraction of a second in each batch.
BATCHES_WORTH_FUSING = 5000  # for each dataset, which may have a shape of its own
SECONDS_WORTH_FUSING = 3600


class Replaying(pl.Callback):
    """Let a tracker on a GPU train by replaying its step. ``always_fuse``: also in a short run."""

    def __init__(self, *, always_fuse: bool) -> None:
        self.always_fuse = always_fuse

    def on_train_start(self, trainer: pl.Trainer, pl_module: TrackingModule) -> None:  # type: ignore[override]
        if why := obstacle(trainer, pl_module):
            log.warning("the training step cannot be replayed, and runs plainly: %s", why)
            if self.always_fuse:
                pl_module.net.compile()
            return
        fuse = self.always_fuse or is_worth_fusing(trainer)
        pl_module.replay = Replay(pl_module.objective, pl_module.net, CudaGraphs(pl_module.device), fuse=fuse)
        if trainer.is_global_zero:
            fusing = ", after minutes in which Inductor fuses it" if fuse else ""
            log.info("the training step is replayed as a CUDA graph%s", fusing)

    def on_validation_start(self, trainer: pl.Trainer, pl_module: TrackingModule) -> None:  # type: ignore[override]
        """A validation needs the graphs' memory, and may push constants that they read out of their cache."""
        if pl_module.replay is not None:
            pl_module.replay.release()

    def on_train_end(self, trainer: pl.Trainer, pl_module: TrackingModule) -> None:  # type: ignore[override]
        self.on_validation_start(trainer, pl_module)
        pl_module.replay = None


def obstacle(trainer: pl.Trainer, module: TrackingModule) -> str | None:
    """What speaks against a replay, and no comparison with the plain step would show."""
    for name in ("compute_loss", "training_scores"):  # a replay gives them only tracks, without gradients
        if getattr(type(module), name) is not getattr(TrackingModule, name):
            return f"{type(module).__name__} overrides {name}"
    if getattr(trainer.precision_plugin, "scaler", None) is not None:
        return f"trainer.precision={trainer.precision} scales the loss"
    if trainer._detect_anomaly:
        return "trainer.detect_anomaly looks at every operator"
    return None


def is_worth_fusing(trainer: pl.Trainer) -> bool:
    """Whether enough batches and time are left to pay for compiling."""
    if any(isinstance(each, ByTheClock) for each in trainer.callbacks):
        return False  # its learning rate's warm-up would pass meanwhile
    num_batches = (trainer.max_steps - trainer.global_step) * trainer.accumulate_grad_batches
    num_datasets = len(trainer.datamodule.stream.names)
    limits = [each.time_remaining() or inf for each in trainer.callbacks if isinstance(each, Timer)]
    has_time = min(limits, default=inf) >= SECONDS_WORTH_FUSING
    return has_time and num_batches >= BATCHES_WORTH_FUSING * num_datasets
