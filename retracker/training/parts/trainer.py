"""Train some layers of a tracker with Lightning, with curves, checkpoints and early stopping."""

import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

import pytorch_lightning as pl
import torch
from pytorch_lightning.callbacks import EarlyStopping
from pytorch_lightning.plugins.environments import LightningEnvironment
from torch import Tensor, nn
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LambdaLR

from retracker.checkpoint import PREFIX, newest_valid, read_torch
from retracker.devices import net_device
from retracker.training.callbacks import Checkpoints, Preempted, ProgressBar
from retracker.training.loops import with_own_loops
from retracker.training.module import NetModule, NonFiniteGuard
from retracker.training.optimisation import Optimisation, check_keywords

LOG_EVERY = 10  # steps
NUM_REPORTS = 10  # lines of progress for each part, without a terminal
PATIENCE_NOT_FINITE = 5  # skipped steps in a row
MAX_FAILED_SAVES = 3


@dataclass(frozen=True, kw_only=True)
class Training:
    """How a part is optimised: the section ``training`` of its configuration."""

    steps: int
    optimizer: Callable[..., Optimizer]
    schedule: Callable[..., LambdaLR]  # takes ``total_steps``
    check_every: int  # steps between two checkpoints, and two validations
    patience: int | None = None  # validations without a new lowest loss; with it, the best weights are kept

    def __post_init__(self) -> None:
        check_keywords(self.optimizer)
        check_keywords(self.schedule)
        if min(self.steps, self.check_every) < 1:
            raise ValueError(
                f"steps and check_every: expected 1 or more, got {self.steps}, {self.check_every}"
            )


@dataclass(frozen=True, kw_only=True)
class Objective:
    """What some layers learn."""

    name: str  # of the curves and of the checkpoints' folder
    layers: Sequence[nn.Module]
    losses: Callable[[int], Iterator[Tensor]]  # given the number of steps done, the loss of each further one
    validate: Callable[[], Mapping[str, float]] | None = None  # scores on held-out data, "loss" among them
    after_step: Callable[[int, float], None] | None = None  # given the step and its learning rate


def train_layers(objective: Objective, training: Training, folder: Path, logger: Any, seed: int) -> None:
    """Train layers in place, going on from a checkpoint in ``folder`` if there is one. Raises Preempted."""
    layers = nn.ModuleList(objective.layers)
    device = net_device(layers)
    module = PartModule(layers.requires_grad_(), objective, training, seed, folder)
    checkpoints = Checkpoints(str(folder), "val/loss", "min", training.check_every, 1, MAX_FAILED_SAVES)
    trainer = build_trainer(module, checkpoints, logger, device)

    first_weights = {name: x.clone() for name, x in layers.state_dict().items()}
    first_scores = module.scores()
    resume = newest_valid(folder)
    if resume is None and trainer.logger is not None:
        trainer.logger.log_metrics(first_scores, step=0)
    fit_interruptibly(trainer, module, Steps(objective.name), resume)
    if checkpoints.signalled:
        raise Preempted
    layers.requires_grad_(requires_grad=False).to(device)  # Lightning leaves them on the CPU

    if training.patience is not None:
        candidates = [(first_scores["val/loss"], first_weights)]
        if checkpoints.best is not None:
            candidates.append((checkpoints.best, weights_in(checkpoints.best_path)))
        _, best_weights = min(candidates, key=lambda candidate: candidate[0])
        layers.load_state_dict(best_weights)


class Step(NamedTuple):
    """Stands for a batch. A part draws its own, as some track with the weights that they are training."""

    name: tuple[str, ...]


class Steps(pl.LightningDataModule):
    """One ``Step`` after another, and a single one for each validation."""

    batch_size = 1

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name

    def train_dataloader(self) -> Iterator[Step]:
        return (Step((self.name,)) for _ in count())

    def val_dataloader(self) -> range:
        return range(1)


class PartModule(NetModule):
    """Train the layers of an ``Objective``, with the checkpoints and the guard of any network."""

    def __init__(
        self, layers: nn.Module, objective: Objective, training: Training, seed: int, folder: Path
    ) -> None:
        schedule = partial(training.schedule, total_steps=training.steps)
        optimisation = Optimisation(training.optimizer, schedule, 1.0, None, 1.0)
        guard = NonFiniteGuard(PATIENCE_NOT_FINITE, str(folder / "refused"))
        super().__init__(layers, {}, nn.Identity(), optimisation, ema_decay=0.0, guard=guard)
        self.objective = objective
        self.plan = training
        self.seed = seed

    def on_train_start(self) -> None:
        self.losses = self.objective.losses(self.global_step)

    def compute_loss(self, batch: Step) -> tuple[None, Tensor, dict[str, Tensor]]:  # noqa: ARG002
        torch.manual_seed(self.seed + self.global_step)  # so that a resumed run draws the same batches
        return None, next(self.losses), {}

    def optimizer_step(
        self, epoch: int, batch_idx: int, optimizer: Any, optimizer_closure: Any = None
    ) -> None:
        step = self.global_step + 1
        rate = optimizer.param_groups[0]["lr"]
        super().optimizer_step(epoch, batch_idx, optimizer, optimizer_closure)
        if self.objective.after_step is not None:
            self.objective.after_step(step, rate)

    def validation_step(self, *_: object) -> None:
        self.log_dict(self.scores(), batch_size=1)

    @torch.no_grad()
    def scores(self) -> dict[str, float]:
        scores = {} if self.objective.validate is None else self.objective.validate()
        return {f"val/{name}": value for name, value in scores.items()}


def build_trainer(
    module: PartModule, checkpoints: Checkpoints, logger: Any, device: torch.device
) -> pl.Trainer:
    """A trainer of one process, also within a distributed run: parts are small."""
    steps = module.plan.steps
    callbacks = [checkpoints, ProgressBar(["val/loss"], max(1, steps // NUM_REPORTS), module.objective.name)]
    if module.plan.patience is not None:
        callbacks.append(EarlyStopping("val/loss", patience=module.plan.patience))
    trainer = pl.Trainer(
        accelerator=device.type,
        devices=[device.index or 0] if device.type == "cuda" else 1,
        plugins=[LightningEnvironment()],
        callbacks=callbacks,
        logger=logger or False,
        max_epochs=-1,
        max_steps=steps,
        gradient_clip_val=1.0,
        val_check_interval=module.plan.check_every,
        check_val_every_n_epoch=None,
        limit_val_batches=None if module.objective.validate else 0,
        num_sanity_val_steps=0,
        log_every_n_steps=LOG_EVERY if steps >= NUM_REPORTS * LOG_EVERY else 1,
        enable_checkpointing=False,
        enable_progress_bar=False,
        enable_model_summary=False,
    )
    return with_own_loops(trainer)


def fit_interruptibly(
    trainer: pl.Trainer, module: NetModule, data: pl.LightningDataModule, resume: Path | str | None
) -> None:
    """``trainer.fit``, with KeyboardInterrupt left to the caller: Lightning would end the process."""
    on_interrupt = signal.getsignal(signal.SIGINT)
    try:
        trainer.fit(module, datamodule=data, ckpt_path=resume, weights_only=True)
    except SystemExit as error:
        if not isinstance(error.__context__, KeyboardInterrupt):
            raise
        signal.signal(signal.SIGINT, on_interrupt)
        raise KeyboardInterrupt from None


def weights_in(path: Path) -> dict[str, Tensor]:
    checkpoint: Any = read_torch(path)
    return {name.removeprefix(PREFIX): x for name, x in checkpoint["state_dict"].items()}
