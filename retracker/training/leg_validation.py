# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Which of a run's first and last validation a leg of a training needs."""

import logging

import pytorch_lightning as pl

from retracker.training.clock import is_cut_short
from retracker.training.module import step_size

log = logging.getLogger(__name__)
CLIPS_WORTH_VALIDATING = 200  # far more work than a validation, even with its real videos


class LegValidation(pl.Callback):
    """Leave out the validations that would take the place of a leg's steps.

    A later leg goes on from the one before, so it scores nothing before its first step. When a leg's minutes
    are over, it validates if it is the last, or if the clips of all legs have passed a multiple of
    ``CLIPS_WORTH_VALIDATING`` in it.
    """

    def __init__(self, earlier_clips: int, *, is_last: bool) -> None:
        self.is_first = not earlier_clips
        self.due_after = 0 if is_last else CLIPS_WORTH_VALIDATING - earlier_clips % CLIPS_WORTH_VALIDATING

    def on_fit_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if not self.is_first:
            trainer.num_sanity_val_steps = 0

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        self._end_without_validation_if_early(trainer)  # a resumed leg may have no minutes left

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx) -> None:
        self._end_without_validation_if_early(trainer)

    def _end_without_validation_if_early(self, trainer: pl.Trainer) -> None:
        missing = self.due_after - trainer.global_step * step_size(trainer).clips
        if is_cut_short(trainer) and trainer.enable_validation and missing > 0:
            trainer.limit_val_batches = 0
            if trainer.is_global_zero:
                log.info("this leg is too short to end with a validation: one is due in %d clips", missing)
