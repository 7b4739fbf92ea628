"""Further validation: of the whole pipeline, on held-out pseudo-labels, and by the pose of two views."""

from collections.abc import Callable, Mapping
from functools import partial
from math import isfinite
from typing import Any

import pytorch_lightning as pl
import torch
from torch import nn
from torch.func import functional_call
from torch.utils.data import ConcatDataset

from retracker.benchmarks.tracking import queries_txy
from retracker.metrics.tracks import pck_scores, tapvid_scores
from retracker.stages.tracker import ReTracker
from retracker.tracking.video import track
from retracker.training.module import NetModule, TrackingModule, of_all_ranks
from retracker.training.weight_files import rebuilt
from retracker.types import Tracks, VideoSample, stack

Scores = Mapping[str, float]


class PipelineValidation(pl.Callback):
    """After each validation, log ``val/pipeline_<name>``: AJ, delta_avg and OA of ``retracker.track``.

    ``val/AJ`` scores the network alone. This scores what users would get from the checkpoint: the averaged
    weights at their working size, with patch alignment, motion layers, verifier and stored thresholds.
    """

    def __init__(self, clips: Mapping[str, Any]) -> None:
        self.clips: ConcatDataset[VideoSample] = ConcatDataset(list(clips.values()))

    def on_validation_epoch_end(self, trainer: pl.Trainer, pl_module: NetModule) -> None:
        net = net_as_shipped(pl_module)

        def score(index: int) -> Scores:
            clip = self.clips[index]
            result = track(net, clip.video, queries_txy(clip))
            tracks = Tracks(tracks=result.tracks, visible=result.visible, confidence=result.confidence)
            scores = tapvid_scores(tracks.map(lambda x: x[None]), stack([clip]))
            return {name: float(value) for name, value in scores.items()}

        log_means(pl_module, "val/pipeline_", score_within_limit(trainer, len(self.clips), score))


def net_as_shipped(module: NetModule) -> ReTracker:
    """What ``retracker.load`` would make of a checkpoint of this moment, on the module's device.

    It is a net of its own, as the CPU backend copies weights and would miss those of ``functional_call``.
    """
    with torch.random.fork_rng(devices=[]):  # building draws random weights, which must not change training
        return rebuilt(module.net, module.net_config, module.net.state_dict() | module.average.weights)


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

        log_means(pl_module, "val/films_", score_within_limit(trainer, len(self.clips), score))


class PoseValidation(pl.Callback):
    """After each validation, log ``val/pose_<name>`` of the averaged weights on posed pairs."""

    def __init__(self, scorer: Any) -> None:
        self.scorer = scorer  # PoseScores of benchmarks/methods.py: __len__, score and summarise

    def on_validation_epoch_end(self, trainer: pl.Trainer, pl_module: NetModule) -> None:
        averaged = {f"net.{name}": weight for name, weight in pl_module.average.weights.items()}
        scoring = Scoring(pl_module.net, self.scorer.score)
        scores = score_within_limit(trainer, len(self.scorer), partial(functional_call, scoring, averaged))
        pl_module.log_dict({f"val/pose_{name}": x for name, x in self.scorer.summarise(scores).items()})


def score_within_limit(trainer: pl.Trainer, total: int, score: Callable[[int], Scores]) -> dict[int, Scores]:
    """Score as many of ``total`` items as ``limit_val_batches`` allows."""
    limit = trainer.limit_val_batches
    num = min(limit, total) if isinstance(limit, int) else max(1, round(limit * total))
    return score_on_all_ranks(trainer, num, score)


def score_on_all_ranks(trainer: pl.Trainer, num: int, score: Callable[[int], Scores]) -> dict[int, Scores]:
    """Share ``num`` items among the ranks; returns all scores, by index."""
    own = [(index, score(index)) for index in range(trainer.global_rank, num, trainer.world_size)]
    return dict(sorted(item for part in of_all_ranks(own, trainer.world_size) for item in part))


def log_means(module: pl.LightningModule, prefix: str, scores: Mapping[int, Scores]) -> None:
    """Log the mean of each score over the clips that have one."""
    for name in next(iter(scores.values()), ()):
        if values := [clip[name] for clip in scores.values() if isfinite(clip[name])]:
            module.log(f"{prefix}{name}", sum(values) / len(values))


class Scoring(nn.Module):
    """Scores a net on pairs; a module, since ``functional_call`` replaces weights only in calls of one."""

    def __init__(self, net: nn.Module, score: Callable[[nn.Module, int], Scores]) -> None:
        super().__init__()
        self.net, self.score = net, score

    def forward(self, index: int) -> Scores:
        return self.score(self.net, index)
