"""A callback that records which clips each process trains on, step by step."""

import json
import time
from pathlib import Path

import pytorch_lightning as pl


class StreamTrace(pl.Callback):
    """Append a line per start (its step) and per batch (the names of its clips) to ``rank<r>.jsonl``."""

    def __init__(self, directory: str) -> None:
        self.directory = Path(directory)

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:  # noqa: ARG002
        self._append(trainer, {"start": trainer.global_step})

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx) -> None:  # noqa: ARG002
        self._append(trainer, {"step": trainer.global_step + 1, "clips": list(batch.name)})

    def _append(self, trainer: pl.Trainer, line: dict) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        with (self.directory / f"rank{trainer.global_rank}.jsonl").open("a") as file:
            file.write(json.dumps(line | {"time": time.time()}) + "\n")
