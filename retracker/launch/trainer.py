"""Lightning's trainer for a configuration, wherever the process was started."""

import os

import pytorch_lightning as pl
import torch
from hydra.utils import instantiate
from omegaconf import DictConfig
from pytorch_lightning.strategies import DDPStrategy

from retracker.checkpoint.building import is_stock
from retracker.configuration import to_dict
from retracker.devices import best_device
from retracker.launch.place import choose_precision, trainer_settings
from retracker.training.callbacks import Checkpoints
from retracker.training.loops import with_own_loops


def build_trainer(cfg: DictConfig, callbacks: list[pl.Callback], logger: object) -> pl.Trainer:
    """Lightning's trainer; torchrun and SLURM decide the number of devices and nodes."""
    precision = choose_precision(cfg.trainer.precision, cfg.trainer.accelerator)
    own: dict[str, object] = {"callbacks": callbacks, "logger": logger, "precision": precision}
    own |= reporting(cfg)
    if cfg.trainer.accelerator == "auto" and torch.backends.mps.is_available():
        own["accelerator"] = best_device(to_train=True)
    trainer = instantiate(cfg.trainer, _convert_="all", **own, **trainer_settings(os.environ))
    trainer = with_own_loops(trainer)
    if isinstance(trainer.strategy, DDPStrategy):
        # Buffers never differ: batch statistics are frozen.
        trainer.strategy._ddp_kwargs |= {"forward_sync_buffers": False, "gradient_as_bucket_view": True}
        if not is_stock(to_dict(cfg.model)):  # it may keep a classifier, or skip layers at random
            trainer.strategy._ddp_kwargs.setdefault("find_unused_parameters", True)
    if any(isinstance(callback, Checkpoints) for callback in trainer.callbacks):
        # Lightning broadcasts in each batch whether it got SIGTERM: Checkpoints handles that.
        trainer.fit_loop.epoch_loop._broadcast_sigterm_tensor = lambda: None
    return trainer


def reporting(cfg: DictConfig) -> dict[str, int]:
    """What gives even a short run its curves, and a run from weights a validation at step 0."""
    steps = cfg.trainer.max_steps
    changes = {}
    if 0 < steps < cfg.trainer.log_every_n_steps:
        changes["log_every_n_steps"] = 1
    if cfg.ckpt is not None and not cfg.trainer.num_sanity_val_steps:
        changes["num_sanity_val_steps"] = -1  # all batches
    return changes
