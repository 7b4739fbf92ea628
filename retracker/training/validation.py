"""Further validation: on held-out films with pseudo-labels, and by the relative pose of two views."""

from collections.abc import Callable, Mapping
from functools import partial
from math import isfinite
from typing import Any

import pytorch_lightning as pl
import torch
from torch import nn
from torch.func import functional_call

from retracker.metrics.tracks import pck_scores
from retracker.training.module import NetModule, TrackingModule, of_all_ranks
from retracker.types import stack

Scores = Mapping[str, float]


class HeldOutLabels(pl.Callback):
    """After each validation, log ``val/films_<name>``: PCK and end-point error on pseudo-labelled clips."""

    def __init__(self, clips: Any) -> None:
        self.clips = clips  # a sized data set of VideoSample

    @torch.no_grad()
    def on_validation_epoch_end(self, trainer: pl.Trainer, pl_module: TrackingModule) -> None:
        def score(index: int) -> Scores:
            batch = stack([self.clips[index]]).to(pl_module.device)
            found = pck_scores(pl_module.predict(batch.video, batch.queries), batch)
            return {name: float(value) for name, value in found.items()}

        clips = list(score_on_all_ranks(trainer, len(self.clips), score).values())
        for name in clips[0] if clips else ():
            if values := [clip[name] for clip in clips if isfinite(clip[name])]:
                pl_module.log(f"val/films_{name}", sum(values) / len(values))


class PoseValidation(pl.Callback):
    """After each validation, log ``val/pose_<name>`` of the averaged weights on posed pairs."""

    def __init__(self, scorer: Any) -> None:
        self.scorer = scorer  # PoseScores of benchmarks/methods.py: __len__, score and summarise

    def on_validation_epoch_end(self, trainer: pl.Trainer, pl_module: NetModule) -> None:
        averaged = {f"net.{name}": weight for name, weight in pl_module.average.weights.items()}
        scoring = Scoring(pl_module.net, self.scorer.score)
        scores = score_on_all_ranks(trainer, len(self.scorer), partial(functional_call, scoring, averaged))
        pl_module.log_dict({f"val/pose_{name}": x for name, x in self.scorer.summarise(scores).items()})


def score_on_all_ranks(trainer: pl.Trainer, total: int, score: Callable[[int], Scores]) -> dict[int, Scores]:
    """Share ``total`` items among the ranks, up to ``limit_val_batches``; returns all scores, by index."""
    limit = trainer.limit_val_batches
    num = min(limit, total) if isinstance(limit, int) else max(1, round(limit * total))
    own = [(index, score(index)) for index in range(trainer.global_rank, num, trainer.world_size)]
    return dict(sorted(item for part in of_all_ranks(own, trainer.world_size) for item in part))


class Scoring(nn.Module):
    """Scores a net on pairs; a module, since ``functional_call`` replaces weights only in calls of one."""

    def __init__(self, net: nn.Module, score: Callable[[nn.Module, int], Scores]) -> None:
        super().__init__()
        self.net, self.score = net, score

    def forward(self, index: int) -> Scores:
        return self.score(self.net, index)
