"""Lightning's trainer for a configuration, wherever the process was started."""

import os
import warnings
from types import MappingProxyType
from typing import Any

import pytorch_lightning as pl
import torch
from hydra.utils import instantiate
from omegaconf import DictConfig
from pytorch_lightning.strategies import DDPStrategy

from retracker.checkpoint.building import is_stock
from retracker.configuration import to_dict
from retracker.devices import choose_hardware
from retracker.launch.place import trainer_settings
from retracker.models import attention
from retracker.training.callbacks import Checkpoints
from retracker.training.loops import with_own_loops

HALF_TYPES = MappingProxyType({"bf16": torch.bfloat16, "16": torch.float16})  # as in bf16-mixed, 16-true


def build_trainer(cfg: DictConfig, callbacks: list[pl.Callback], logger: object) -> pl.Trainer:
    """Lightning's trainer; torchrun and SLURM decide the number of devices and nodes."""
    own: dict[str, Any] = {"callbacks": callbacks, "logger": logger}
    own |= reporting(cfg) | trainer_settings(os.environ)
    devices = own.get("devices", cfg.trainer.devices)
    own |= choose_hardware(cfg.trainer.accelerator, devices, cfg.trainer.precision)
    with warnings.catch_warnings():  # the CPU was asked for, or a line has said why the GPU is of no use
        warnings.filterwarnings("ignore", "GPU available but not used")
        trainer = instantiate(cfg.trainer, _convert_="all", **own)
    trainer = with_own_loops(trainer)
    check_attention(cfg.attention, trainer)
    if isinstance(trainer.strategy, DDPStrategy):
        # Buffers never differ: batch statistics are frozen.
        trainer.strategy._ddp_kwargs |= {"forward_sync_buffers": False, "gradient_as_bucket_view": True}
        if not is_stock(to_dict(cfg.model)):  # it may keep a classifier, or skip layers at random
            trainer.strategy._ddp_kwargs.setdefault("find_unused_parameters", True)
    if any(isinstance(callback, Checkpoints) for callback in trainer.callbacks):
        # Lightning broadcasts in each batch whether it got SIGTERM: Checkpoints handles that.
        trainer.fit_loop.epoch_loop._broadcast_sigterm_tensor = lambda: None
    return trainer


def check_attention(kernel: str, trainer: pl.Trainer) -> None:
    """Raise ValueError if the training steps could not use the kernel, which the net would then pass over."""
    dtype = HALF_TYPES.get(trainer.precision.partition("-")[0], torch.float32)
    attention.check_kernel(kernel, trainer.strategy.root_device.type, dtype)


def reporting(cfg: DictConfig) -> dict[str, int]:
    """What gives even a short run its curves, and a run from weights a validation at step 0."""
    steps = cfg.trainer.max_steps
    changes = {}
    if 0 < steps < cfg.trainer.log_every_n_steps:
        changes["log_every_n_steps"] = 1
    if cfg.ckpt is not None and not cfg.trainer.num_sanity_val_steps:
        changes["num_sanity_val_steps"] = -1  # all batches
    return changes
