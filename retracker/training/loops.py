"""When a trainer validates, and the step at which it logs.

Step k stands for the weights after k updates: in the log, the curves, the images and the checkpoints.
Lightning would log them at k - 1, leave the last weights unvalidated, and skip a validation that was cut off.
"""

from collections.abc import Mapping
from datetime import timedelta
from functools import cached_property
from typing import Any

import pytorch_lightning as pl
import torch
from pytorch_lightning.loops import _FitLoop, _TrainingEpochLoop
from pytorch_lightning.trainer.connectors.logger_connector import _LoggerConnector
from pytorch_lightning.utilities.seed import isolate_rng
from torch import distributed


def with_own_loops(trainer: pl.Trainer) -> pl.Trainer:
    """Give a new trainer the loops of this module, for which Lightning has no argument."""
    loop = FitLoop(trainer, trainer.min_epochs, trainer.max_epochs)
    loop.epoch_loop = StepLoop(trainer, trainer.min_steps, trainer.max_steps)
    trainer.fit_loop = loop
    trainer._logger_connector = StepLogging(trainer)
    if trainer._val_check_time_interval is not None:  # Lightning then leaves the public attribute undefined
        trainer.val_check_interval = timedelta(seconds=trainer._val_check_time_interval)
    return trainer


def step_loop(trainer: pl.Trainer) -> StepLoop:
    loop = trainer.fit_loop.epoch_loop
    assert isinstance(loop, StepLoop), type(loop)
    return loop


class FitLoop(_FitLoop):
    """Begins a resumed run with the validation that its checkpoint still lacks, even if no step is left."""

    @property
    def skip(self) -> bool:
        return super().skip and self.trainer.ckpt_path is None

    def on_run_start(self) -> None:
        super().on_run_start()
        step_loop(self.trainer).catch_up()


class StepLoop(_TrainingEpochLoop):
    """Validates at the trainer's interval and after the last step, and the same weights only once."""

    def __init__(self, trainer: pl.Trainer, min_steps: int | None, max_steps: int) -> None:
        super().__init__(trainer, min_steps, max_steps)
        self.validated_step = 0  # of the last whole validation; that of step 0 is Lightning's sanity check
        self.scores: dict[str, float] = {}  # of that validation

    @property
    def is_unvalidated(self) -> bool:
        """Whether this run validates, and the present weights have no scores yet."""
        validates = self.trainer.enable_validation and not self.val_loop.skip
        return validates and self.validated_step != self.global_step

    def catch_up(self) -> None:
        is_timed = self.trainer.val_check_batch is None  # nothing says any more whether its time had come
        if self._should_check_val_fx(None) or (is_timed and self.is_unvalidated):
            self.val_loop.restarting = False  # else it would go on from a batch of the earlier start
            self.trainer.validating = True
            with isolate_rng():
                self.val_loop.run()
            self.trainer.training = True
            self._note_validation()

    def on_advance_end(self, data_fetcher: Any) -> None:
        self.val_loop._has_run = False
        super().on_advance_end(data_fetcher)
        if self.val_loop._has_run:
            self._note_validation()

    def _should_check_val_fx(self, data_fetcher: Any) -> bool:
        # After a signal, the process would be killed before a validation has ended.
        if not self.is_unvalidated or self.trainer.lightning_module.all_stop:
            return False
        if self._is_training_done:
            return True
        is_due = super()._should_check_val_fx(data_fetcher)
        is_ending = self.trainer.should_stop and self.trainer.fit_loop._can_stop_early
        if self.trainer._val_check_time_interval is None or is_ending:
            return is_due
        # Lightning asks each rank's own clock. They agree after a step, as they may differ in its batches.
        return not self._should_accumulate() and bool(self.of_first_rank(is_due))

    def of_first_rank(self, value: float) -> float:
        """The value that rank 0 gives. To be called on all ranks; none of them waits for its GPU."""
        if self.trainer.world_size == 1:
            return value
        shared = torch.tensor(value, dtype=torch.float64)
        distributed.broadcast(shared, src=0, group=self._hosts)
        return float(shared)

    @cached_property
    def _hosts(self) -> Any:
        return distributed.new_group(backend="gloo")

    def _note_validation(self) -> None:
        self.validated_step, self.scores = self.global_step, validation_scores(self.trainer)

    def on_save_checkpoint(self) -> dict:
        return super().on_save_checkpoint() | {"validated_step": self.validated_step, "scores": self.scores}

    def on_load_checkpoint(self, state_dict: dict) -> None:
        """A checkpoint of 0.8.0 or earlier does not say what was validated, so it may be done again."""
        super().on_load_checkpoint(state_dict)
        self.validated_step, self.scores = state_dict.get("validated_step", 0), state_dict.get("scores", {})


def validation_scores(trainer: pl.Trainer) -> dict[str, float]:
    return {name: float(x) for name, x in trainer.callback_metrics.items() if name.startswith("val/")}


class StepLogging(_LoggerConnector):
    """Logs at the number of steps taken. Given a step, Lightning leaves out its curve ``epoch``."""

    def log_metrics(self, metrics: Mapping, step: int | None = None) -> None:
        super().log_metrics(dict(metrics), self.trainer.global_step if step is None else step)

    @property
    def should_update_logs(self) -> bool:
        """Lightning would also log when a run stops, and so repeat the values of an earlier step."""
        every = self.trainer.log_every_n_steps
        return every > 0 and self.trainer.global_step % every == 0
