# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""The training step: loss, averaged weights, and steps that are skipped because a value is not finite."""

import logging
import random
import zlib
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pytorch_lightning as pl
import torch
from jaxtyping import Float, Int, UInt8
from torch import Tensor, distributed, nn
from torch.func import functional_call
from torch.optim import Optimizer

from retracker.checkpoint import FORMAT_VERSION
from retracker.checkpoint.packages import packages_of
from retracker.geometry.coords import can_read
from retracker.losses.tracking import anchor_grid
from retracker.metrics.tracks import pck_scores, tapvid_scores
from retracker.models.network import Network
from retracker.training.optimisation import Optimisation
from retracker.training.optimiser_state import with_hyperparameters
from retracker.training.replay import Replay, Scored
from retracker.training.turning import TurnTemplates
from retracker.training.undo import LateRead, Undo
from retracker.types import Prediction, Queries, Tracks, VideoSample

log = logging.getLogger(__name__)
MAX_SAVED_STATES = 10  # of skipped steps: each is as large as the net


class StepCheck(NamedTuple):
    """Whether a step is to be skipped, and what is saved of it then."""

    step: int
    batches: list[tuple[tuple[str, ...], dict[str, Tensor]]]  # clip names and loss terms of each
    gradient: Float[Tensor, ""]  # its norm
    votes: LateRead  # the ranks on which a value is not finite, and those that want to stop


class NetModule(pl.LightningModule, ABC):
    """Train ``net``; a subclass says how it predicts and is scored. Validation uses the averaged weights."""

    def __init__(
        self,
        net: nn.Module,
        net_config: Mapping,
        loss: nn.Module,
        optimisation: Optimisation,
        ema_decay: float,
        guard: NonFiniteGuard,
    ) -> None:
        super().__init__()
        self.net, self.loss, self.net_config = net, loss, dict(net_config)
        self.optimisation, self.guard = optimisation, guard
        self.average = WeightAverage(net, ema_decay)
        self.train_means, self.val_means = ClipMeans(), ClipMeans()
        self.wants_to_stop = False  # a callback may set it on any rank before the optimiser's step
        self.all_stop = False  # whether some rank is known to want that; it changes only within a step
        self._is_stop_voted = False
        # Clip names and loss terms of the batches of this step.
        self._batches: list[tuple[tuple[str, ...], dict[str, Tensor]]] = []
        self._skip = False  # whether the optimiser's step is to be skipped
        self._unsettled: tuple[StepCheck, Undo] | None = None  # the last step, until its votes are read

    @abstractmethod
    def compute_loss(self, batch: Any) -> tuple[object, Tensor, dict[str, Tensor]]:
        """The prediction for a training batch, its loss, and the terms of the loss."""

    def training_scores(self, prediction: Any, batch: Any) -> Mapping[str, Tensor]:
        """Scores of each sample of a training batch; NaN where it has none."""
        return {}

    def num_frames(self, batch: Any) -> int:
        """Frames per sample."""
        return 1

    def on_fit_start(self) -> None:
        self.average.to(self.device)

    def training_step(self, batch: Any, batch_idx: int) -> Tensor:
        prediction, loss, terms = self.compute_loss(batch)
        terms = {name: value.detach() for name, value in (terms | {"loss": loss}).items()}
        self._batches.append((batch.name, terms))
        if self._is_logged():
            self.train_means.add_means(terms, len(batch.name))
            self.train_means.add(self.training_scores(prediction, batch))
        return loss

    def on_before_optimizer_step(self, optimizer: Optimizer) -> None:
        """Skip the step on all ranks if a loss or gradient is not finite on one of them."""
        self._settle()
        norm = nn.utils.get_total_norm(p.grad for p in self.net.parameters() if p.grad is not None)
        batches, self._batches = self._batches, []
        values = torch.stack([*(terms["loss"] for _, terms in batches), norm])
        # The only thing that ranks exchange in a step beside gradients.
        votes = torch.stack([~values.isfinite().all(), norm.new_full((), self.wants_to_stop).bool()]).float()
        if self.trainer.world_size > 1:
            distributed.all_reduce(votes)
        check = StepCheck(self.global_step, batches, norm, LateRead(votes))

        if not (can_read(votes) or self._is_logged()):  # to log, the host waits anyway
            self._unsettled = check, Undo(optimizer, votes[0] > 0)
        elif not self._passes(check):
            self._skip, self.train_means = True, ClipMeans()
            optimizer.zero_grad(set_to_none=True)  # without gradients the optimiser changes nothing
        elif self._is_logged():
            self._log_step(norm)
        self.all_stop = self._is_stop_voted

    def _passes(self, check: StepCheck) -> bool:
        """Read the votes on a step, and tell the guard."""
        num_not_finite, num_stopping = check.votes.tolist()
        self._is_stop_voted |= num_stopping > 0
        if not num_not_finite:
            self.guard.in_a_row = 0
            return True
        names, terms = next((b for b in check.batches if not b[1]["loss"].isfinite()), check.batches[-1])
        terms = terms | {"gradient": check.gradient}
        self.guard.skip_step(self.net, terms, names, check.step, self.global_rank)
        return False

    def _settle(self) -> None:
        """Finish a step whose votes were not read yet: before the next, a validation, saving or the end."""
        if self._unsettled is None:
            return
        (check, undo), self._unsettled = self._unsettled, None
        if self._passes(check):
            self.average.update(self.net)
        else:
            undo.restore_optimiser()

    def _log_step(self, gradient: Tensor) -> None:
        means = self.train_means.take(self.trainer.world_size)
        self.log_dict({f"train/{name}": value for name, value in means.items()})
        parameters = torch.stack([p.detach().norm() for p in self.net.parameters()])
        self.log_dict({"norm/parameters": parameters.norm(), "norm/gradient": gradient})
        self.log_dict({f"norm_of/{name}": value for name, value in norms_by_part(self.net).items()})

    def _is_logged(self) -> bool:
        return (self.global_step + 1) % self.trainer.log_every_n_steps == 0  # it counts finished steps

    def optimizer_step(self, epoch: int, batch_idx: int, optimizer, optimizer_closure=None) -> None:
        """Also update the average: callbacks save before this module's ``on_train_batch_end``."""
        super().optimizer_step(epoch, batch_idx, optimizer, optimizer_closure)
        if self._unsettled is not None:
            self._unsettled[1].restore_weights_if_void()
        elif not self._skip:
            self.average.update(self.net)
        self._skip = False

    def on_validation_start(self) -> None:
        self._settle()

    def on_train_end(self) -> None:
        self._settle()

    def add_validation_scores(self, scores: Mapping[str, Tensor]) -> None:
        """Add the scores of a batch: one value per sample, or one for all of them."""
        self.val_means.add({name: value.detach().flatten().cpu().double() for name, value in scores.items()})

    def on_validation_epoch_end(self) -> None:
        means = self.val_means.take(self.trainer.world_size, count_skipped=True)
        self.log_dict({f"val/{name}": value for name, value in means.items()})

    def configure_optimizers(self) -> dict:
        optimizer, schedule = self.optimisation(self.net, step_size(self.trainer).clips)
        optimizer.register_state_dict_pre_hook(lambda _: self._settle())  # on_save_checkpoint comes too late
        return {"optimizer": optimizer, "lr_scheduler": {"scheduler": schedule, "interval": "step"}}

    def on_save_checkpoint(self, checkpoint: dict) -> None:
        """Add what rebuilds the net, and what resumes the training exactly."""
        checkpoint["format_version"] = FORMAT_VERSION
        checkpoint["net_config"] = self.net_config
        checkpoint["packages"] = packages_of(self.net_config)
        checkpoint["ema_state_dict"] = self.average.weights
        checkpoint["ema_updates"] = self.average.num_updates
        checkpoint["refused_in_a_row"] = self.guard.in_a_row
        checkpoint["step_size"] = asdict(step_size(self.trainer))

    def on_load_checkpoint(self, checkpoint: dict) -> None:
        self.average.restore(checkpoint["ema_state_dict"], checkpoint["ema_updates"])
        self.guard.in_a_row = checkpoint["refused_in_a_row"]
        size = step_size(self.trainer)
        adapt_progress(checkpoint, size)
        checkpoint |= with_hyperparameters(checkpoint, *self.optimisation(self.net, size.clips))


@dataclass(frozen=True)
class Supervision:
    """What the tracker is given in training beside video and queries."""

    forced_writes_until: int  # step until which true visibility decides what enters the memory
    num_anchors: int  # extra points of frame 0 for global matching, if the clip has dense flow; 0: none
    turn_templates: bool = False  # between frames, as in tracking; the network needs a steerer


class TrackingModule(NetModule):
    """Train a tracker on clips; an image pair is a clip of two frames."""

    net: Network

    def __init__(
        self,
        net: nn.Module,
        net_config: Mapping,
        loss: nn.Module,
        optimisation: Optimisation,
        supervision: Supervision,
        ema_decay: float,
        guard: NonFiniteGuard,
    ) -> None:
        super().__init__(net, net_config, loss, optimisation, ema_decay, guard)
        self.supervision = supervision
        self.stages = {"between_frames": TurnTemplates(net)} if supervision.turn_templates else {}
        self.replay: Replay | None = None  # of the objective; ``Replaying`` sets it on a GPU

    def on_train_batch_start(self, batch: VideoSample, batch_idx: int) -> None:
        """Seed dropout by step and clips, so that processes differ in it and a resumed run repeats it."""
        seed = zlib.crc32(repr((self.global_step, *batch.name)).encode())
        torch.manual_seed(seed)
        np.random.seed(seed)  # published backbones also skip layers by these two
        random.seed(seed)

    def compute_loss(self, batch: VideoSample) -> Scored:
        step = self._step_on_device()
        return self.objective(self.net, batch, step) if self.replay is None else self.replay(batch, step)

    def objective(self, net: Network, batch: VideoSample, step: Int[Tensor, ""]) -> Scored:
        """Track a batch, and score that. A graph replays this, so only tensors may differ between steps."""
        num_anchors = self.supervision.num_anchors if batch.flow is not None else 0
        anchors = anchor_grid(batch, num_anchors) if num_anchors else None
        visible = batch.visible.float().where(step < self.supervision.forced_writes_until, torch.nan)
        given = {"anchors": anchors, "noise": batch.noise, "true_visible": visible}
        prediction = net(batch.video, batch.queries, **given, **self.stages)
        return prediction, *self._loss(prediction, batch, step)

    def validation_step(self, batch: VideoSample, batch_idx: int) -> dict[str, Prediction]:
        """Returns the prediction for the callbacks that draw it."""
        prediction = self.predict(batch.video, batch.queries)
        loss, _ = self._loss(prediction, batch, self._step_on_device())
        if batch.labelled.any():  # else a clip that only keeps this rank in step with the others
            scores = pck_scores(prediction, batch) | tapvid_scores(prediction, batch)
            self.add_validation_scores(scores | {"loss": loss})
        return {"prediction": prediction}

    def on_validation_end(self) -> None:
        """Let layers undo what their ``eval`` did. Lightning then restores only their ``training`` flags."""
        self.net.train()

    def predict(self, video: UInt8[Tensor, "B T 3 H W"], queries: Queries) -> Prediction:
        """Track with the averaged weights."""
        return functional_call(self.net, self.average.weights, (video, queries), self.stages)

    def training_scores(self, prediction: Tracks, batch: VideoSample) -> Mapping[str, Tensor]:
        return pck_scores(prediction, batch)

    def num_frames(self, batch: VideoSample) -> int:
        return batch.video.shape[1]

    def _loss(
        self, prediction: Prediction, batch: VideoSample, step: Int[Tensor, ""]
    ) -> tuple[Tensor, dict[str, Tensor]]:
        with torch.autocast(self.device.type, enabled=False):  # coordinates and logarithms
            return self.loss(prediction, batch, step)

    def _step_on_device(self) -> Int[Tensor, ""]:
        return torch.full((), self.global_step, device=self.device)


class WeightAverage:
    """Exponential moving average of the trainable parameters: what is validated, and what users load."""

    def __init__(self, net: nn.Module, decay: float) -> None:
        self.decay, self.num_updates = decay, 0
        self.weights = {name: p.detach().clone() for name, p in trainable(net).items()}

    @torch.no_grad()
    def update(self, net: nn.Module) -> None:
        """Average in the current weights. The decay grows, so that the random start is soon forgotten."""
        self.num_updates += 1
        decay = min(self.decay, (1 + self.num_updates) / (10 + self.num_updates))
        parameters = trainable(net)
        averages = [self.weights[name] for name in parameters]
        torch._foreach_lerp_(averages, list(parameters.values()), 1 - decay)  # few launches on a GPU

    def to(self, device: torch.device) -> None:
        self.weights = {name: weight.to(device) for name, weight in self.weights.items()}

    def restore(self, weights: dict[str, Tensor], num_updates: int) -> None:
        self.weights = {name: weights[name].clone() for name in self.weights}
        self.num_updates = num_updates


def trainable(net: nn.Module) -> dict[str, nn.Parameter]:
    return {name: p for name, p in net.named_parameters() if p.requires_grad}


def norms_by_part(net: nn.Module) -> dict[str, Float[Tensor, ""]]:
    """The norms of trainable weights and of gradients, for each child of a net that has some."""
    norms = {}
    for name, part in net.named_children():
        weights = [weight.detach() for weight in part.parameters() if weight.requires_grad]
        gradients = [weight.grad for weight in part.parameters() if weight.grad is not None]
        if weights:
            norms[f"{name}/parameters"] = nn.utils.get_total_norm(weights)
            norms[f"{name}/gradient"] = nn.utils.get_total_norm(gradients)
    return norms


class NonFiniteLoss(ValueError):
    """The loss or its gradients were not finite in too many steps in a row."""


class NonFiniteGuard:
    """Save the state of skipped steps to ``directory``; after ``patience`` of them in a row, stop the run."""

    def __init__(self, patience: int, directory: str) -> None:
        self.patience, self.directory = patience, Path(directory)
        self.in_a_row = 0
        self.skipped: list[int] = []  # the steps, since this process started

    def skip_step(
        self, net: nn.Module, terms: Mapping[str, Tensor], names: tuple[str, ...], step: int, rank: int
    ) -> None:
        """Save net, terms and clip names. Raises NonFiniteLoss after ``patience``."""
        self.in_a_row += 1
        self.skipped.append(step)
        values = {name: float(value.detach()) for name, value in terms.items()}
        path = self.directory / f"step{step}_rank{rank}.pt"
        saved = f"see {path}"
        try:
            self.directory.mkdir(parents=True, exist_ok=True)
            if len(list(self.directory.glob("*.pt"))) >= MAX_SAVED_STATES:
                saved = f"{self.directory} is full: {MAX_SAVED_STATES} states"
            else:
                torch.save({"names": list(names), "terms": values, "state_dict": net.state_dict()}, path)
        except (OSError, RuntimeError) as error:  # a full disk is no reason to stop
            path.unlink(missing_ok=True)
            saved = f"{path} could not be written: {error}"
        here = f"{values} on {', '.join(names)}; {saved}"
        log.warning("step skipped: not finite on some rank; here %s", here)
        if self.in_a_row >= self.patience:
            raise NonFiniteLoss(
                f"the loss or its gradients were not finite in {self.in_a_row} steps in a row; last {here}"
            )


class ClipMeans:
    """Means over the clips of all ranks, whatever the batch sizes. Non-finite values do not count."""

    def __init__(self) -> None:
        self._sums: dict[str, tuple] = {}  # sum and count of finite values, count of all

    def add(self, values: Mapping[str, Float[Tensor, " _"]]) -> None:
        """Add one value per clip."""
        for name, value in values.items():
            finite = value.detach().isfinite()
            self._add(name, value.detach().where(finite, 0.0).sum(), finite.sum(), len(finite))

    def add_means(self, means: Mapping[str, Float[Tensor, ""]], num_clips: int) -> None:
        """Add means over ``num_clips`` clips."""
        for name, value in means.items():
            self._add(name, value.detach().float() * num_clips, num_clips, num_clips)

    def _add(self, name: str, *values: Tensor | int) -> None:
        before = self._sums.get(name, (0, 0, 0))
        self._sums[name] = tuple(old + new for old, new in zip(before, values, strict=True))

    def take(self, world_size: int, *, count_skipped: bool = False) -> dict[str, float]:
        """The means so far, and ``<name>/skipped``, the clips without a value; then reset.

        To be called on all ranks, which may have added different names.
        """
        ranks = of_all_ranks({name: tuple(map(float, s)) for name, s in self._sums.items()}, world_size)
        self._sums = {}
        means = {}
        for name in dict.fromkeys(name for rank in ranks for name in rank):
            found = zip(*(rank[name] for rank in ranks if name in rank), strict=True)
            total, num, num_all = (sum(column) for column in found)
            if num:
                means[name] = float(torch.tensor(total) / num)
            if count_skipped and num < num_all:
                means[f"{name}/skipped"] = num_all - num
        return means


def of_all_ranks(own: object, world_size: int) -> list:
    """Gather an object from every rank, in their order. To be called on all ranks."""
    if world_size == 1:
        return [own]
    gathered: list = [None] * world_size
    distributed.all_gather_object(gathered, own)
    return gathered


@dataclass(frozen=True, kw_only=True)
class StepSize:
    """How the clips of one optimiser step are batched."""

    batch_size: int  # clips per batch and process
    accumulate: int  # batches per process
    world_size: int

    @property
    def clips(self) -> int:
        return self.batch_size * self.accumulate * self.world_size


def step_size(trainer: pl.Trainer) -> StepSize:
    accumulate, batch_size = trainer.accumulate_grad_batches, trainer.datamodule.batch_size
    return StepSize(batch_size=batch_size, accumulate=accumulate, world_size=trainer.world_size)


def keep_global_batch(trainer: pl.Trainer, clips: int | None, batch_size: int) -> None:
    """Accumulate gradients so that a step has ``clips`` clips, whatever the number of processes.

    Validation intervals then count steps, not batches. Raises ValueError if the clips do not divide evenly.
    """
    if clips is None:
        return
    at_once = batch_size * trainer.world_size
    if not isinstance(clips, int) or clips < 1 or clips % at_once:
        raise ValueError(
            f"global_batch: must be a multiple of the {at_once} clips of one batch of all processes "
            f"({trainer.world_size} of data.batch_size={batch_size}), got {clips!r}"
        )
    if trainer.accumulate_grad_batches != 1:
        raise ValueError("global_batch chooses trainer.accumulate_grad_batches: leave that at 1")
    trainer.accumulate_grad_batches = clips // at_once
    if isinstance(trainer.val_check_interval, int):
        trainer.val_check_interval *= trainer.accumulate_grad_batches


def adapt_progress(checkpoint: dict, now: StepSize) -> None:
    """Convert a checkpoint's count of batches to another step size."""
    before = StepSize(**checkpoint["step_size"]) if "step_size" in checkpoint else now
    progress = checkpoint["loops"]["fit_loop"]["epoch_loop.batch_progress"]
    # A validation or a signal may save between the batches of a step, whose gradients are lost: repeat it.
    rest = progress["current"]["ready"] % before.accumulate
    for counts in (progress["current"], progress["total"]):
        done, closing = counts["ready"] - rest, counts["ready"] - counts["completed"]
        if before.accumulate != now.accumulate:
            done = done // before.accumulate * now.accumulate
        counts.update(ready=done, started=done, processed=done, completed=done - closing)
