"""Log a run's curves and images to Weights & Biases."""

import importlib
import io
import secrets
import sys
from collections.abc import Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from jaxtyping import UInt8
from pytorch_lightning.loggers.logger import rank_zero_experiment
from pytorch_lightning.utilities import rank_zero_only
from torch import Tensor

from retracker.host import Outage
from retracker.media.files import write_text
from retracker.training.callbacks import PatientLogger
from retracker.training.identity import read_config

RUN_ID = "wandb_id.txt"  # in a run's directory: all its starts and parts log to one run of W&B


class WandbLogger(PatientLogger):
    """Logs to W&B, and also to TensorBoard's files, from which the summary and the sweeps read the curves.

    Lightning's own logger would draw all curves over one axis, though each part counts its steps from 0.
    The arguments after ``prefix`` are those of ``wandb.init``.
    """

    def __init__(
        self,
        save_dir: str,
        version: str,
        prefix: str = "",
        project: str | None = None,
        entity: str | None = None,
        name: str | None = None,
        mode: str | None = None,
        **options: Any,
    ) -> None:
        package = find_spec("wandb")
        if package is None or package.origin is None:  # the latter: only a folder of that name
            raise ValueError("logger=wandb needs the package wandb: pip install wandb")
        super().__init__(save_dir, name="tensorboard", version=version, prefix=prefix)
        self.options = {"project": project, "entity": entity, "name": name, "mode": mode, **options}
        self.config: Mapping | None = None  # of this start; None: that with which the run began
        self._wandb = importlib.import_module("wandb")
        self._run: Any = None
        self._curves: set[str] = set()

    @property
    @rank_zero_experiment
    def experiment(self) -> object:
        """TensorBoard's writer. Lightning asks for it before the first step, so a login fails early."""
        if self._run is None:
            self._run = self._open_run()
        return super().experiment

    @rank_zero_only
    def log_metrics(self, metrics: Mapping[str, float], step: int | None = None) -> None:
        super().log_metrics(metrics, step)
        self._send(metrics, step)

    def log_image(self, tag: str, image: UInt8[Tensor, "3 H W"], step: int) -> None:
        self._send({tag: self._wandb.Image(image.permute(1, 2, 0).numpy(force=True))}, step)

    def log_animation(self, tag: str, gif: bytes, step: int) -> None:
        self._send({tag: self._wandb.Video(io.BytesIO(gif), format="gif")}, step)

    def _send(self, values: Mapping[str, object], step: int | None) -> None:
        if not values:
            return
        prefix = f"{self._prefix}-" if self._prefix else ""
        axis = f"{prefix}step"
        row = {f"{prefix}{name}": value for name, value in values.items()}
        for name in row.keys() - self._curves:
            self._run.define_metric(name, step_metric=axis)
        self._curves.update(row)
        self._run.log(row | {axis: step})

    def _open_run(self) -> Any:
        """Begin or continue the run of this directory. W&B ends it with the process."""
        directory = Path(self.save_dir)
        directory.mkdir(parents=True, exist_ok=True)
        if not (directory / RUN_ID).exists():
            write_text(directory / RUN_ID, secrets.token_hex(8))
        options = {"id": (directory / RUN_ID).read_text("utf-8").strip(), "dir": directory, "resume": "allow"}
        options |= self.options
        if self._wandb.run is not None and self._wandb.run.id == options["id"]:
            return self._wandb.run
        try:
            run = self._wandb.init(reinit="finish_previous", **options)
        except TypeError as error:  # an unknown key
            raise ValueError(f"logger: {error}") from None
        except self._wandb.Error as error:
            errors = self._wandb.errors
            may_pass = isinstance(error, errors.CommError) and not isinstance(
                error, errors.AuthenticationError
            )
            raise (Outage if may_pass else ValueError)(  # after an outage, a job is queued again
                f"logger=wandb: {str(error).rstrip('.')}; without a login or a network, "
                "add logger.mode=offline"
            ) from None
        if config := self.config or read_config(directory):
            run.config.update(config, allow_val_change=True)
        return run


def mark_preempted() -> None:
    """Tell the open run of W&B, if any, that this process ends to be resumed. Else it counts as failed."""
    run = getattr(sys.modules.get("wandb"), "run", None)
    if run is not None:
        run.mark_preempting()
