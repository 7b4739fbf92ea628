# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""A training whose length is given in minutes, so that it ends in time on a machine of any speed."""

from collections.abc import Callable, Mapping
from time import monotonic

import pytorch_lightning as pl

from retracker.training.callbacks import Checkpoints
from retracker.training.loops import step_loop


class ByTheClock(pl.Callback):
    """Run through the learning rate's schedule in ``minutes``, and stop, unless ``total_steps`` come first.

    A resumed run has the minutes that were left at its checkpoint.
    """

    def __init__(self, minutes: float | int, total_steps: int) -> None:
        self.limit_s = 60 * minutes
        self.total_steps = total_steps
        self.elapsed_s = 0.0
        self._began = 0.0

    @property
    def is_over(self) -> bool:
        return self.elapsed_s >= self.limit_s

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        self._began = monotonic() - self.elapsed_s
        schedule = trainer.lr_scheduler_configs[0].scheduler
        schedule.lr_lambdas = [self._hurried(factor) for factor in schedule.lr_lambdas]
        for group, factor in zip(schedule.optimizer.param_groups, schedule.lr_lambdas, strict=True):
            group["lr"] = group["initial_lr"] * factor(trainer.global_step)
        trainer.should_stop |= self.is_over

    def on_before_optimizer_step(self, trainer, pl_module, optimizer) -> None:
        # All ranks go by the first one's clock, or their weights would drift apart.
        self.elapsed_s = step_loop(trainer).of_first_rank(monotonic() - self._began)
        trainer.should_stop |= self.is_over

    def state_dict(self) -> dict[str, float]:
        return {"elapsed_s": self.elapsed_s}

    def load_state_dict(self, state: Mapping[str, float]) -> None:
        self.elapsed_s = state["elapsed_s"]

    def _hurried(self, factor: Callable[[float], float]) -> Callable[[int], float]:
        return lambda step: factor(max(step, self.total_steps * self.elapsed_s / self.limit_s))


def has_ended(trainer: pl.Trainer) -> bool:
    """Whether a run has had all its steps and their validation, or has reached another limit of its own."""
    has_all_steps = trainer.global_step >= trainer.max_steps
    return (has_all_steps and not step_loop(trainer).is_unvalidated) or is_cut_short(trainer)


def is_cut_short(trainer: pl.Trainer) -> bool:
    """Whether a limit such as ``trainer.max_time`` has ended the training, which a resumed run would keep.

    It asks no clock, because all ranks must give the same answer.
    """
    return trainer.should_stop and not is_preempted(trainer)


def is_preempted(trainer: pl.Trainer) -> bool:
    """Whether a signal has stopped the training."""
    return any(isinstance(each, Checkpoints) and each.stopped for each in trainer.callbacks)
