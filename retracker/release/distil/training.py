"""The loop that trains some layers of the student, and goes on after an interruption."""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from statistics import fmean
from typing import Any

import torch
from torch import Tensor, nn

from retracker.media.files import replacing
from retracker.release.held_out import progress
from retracker.training.optimisation import SOAP, onecycle

SAVE_EVERY = {"backbone": 1000, "tracker": 50, "refiner": 100}  # steps
REFRESH_STEPS = 25  # between two computations of SOAP's eigenvectors
WARMUP_SHARE = 0.02  # of the steps
MAX_WARMUP_SHARE = 0.5  # the shortest runs need a decay, too


class Training:
    """Stages that each train some layers, and the file at ``path`` from which they go on.

    Raises ValueError if that file is of a run with other ``options``.
    """

    def __init__(
        self, student: nn.Module, path: Path, options: Mapping, seed: int, report: Callable[[str], None]
    ) -> None:
        self.student = student
        self.path = path
        self.seed = seed
        self.report = report
        self.state: dict[str, Any] = {"arguments": {name: str(x) for name, x in options.items()}, "steps": {}}
        if path.exists():
            stored = torch.load(path, map_location="cpu", weights_only=True)
            if stored["arguments"] != self.state["arguments"]:
                raise ValueError(f"{path} is of a run with other options: repeat those, or delete it")
            student.load_state_dict(stored["weights"])
            self.state = stored

    def learn(
        self,
        stage: str,
        layers: tuple[str, ...],
        losses: Callable[[int], Iterator[Iterator[Tensor]]],
        steps: int,
        lr: float,
        after_step: Callable[[int, float], None] = lambda _step, _lr: None,
        min_warmup_steps: int = 0,
    ) -> None:
        """Train the layers whose names begin so. ``losses`` yields, for a seed, the losses of each step.

        ``after_step`` is given the number of each step and its learning rate.
        """
        done = self.state["steps"].get(stage, 0)
        if done == steps:
            return
        for name, weight in self.student.named_parameters():
            weight.requires_grad_(name.startswith(layers))
        weights = [weight for weight in self.student.parameters() if weight.requires_grad]
        optimizer = SOAP(weights, lr=lr, betas=(0.95, 0.99), weight_decay=0.0, refresh=REFRESH_STEPS)
        warmup_share = max(WARMUP_SHARE, min(min_warmup_steps / steps, MAX_WARMUP_SHARE))
        schedule = onecycle(optimizer, steps, warmup_share, final=0.0)
        if done:
            optimizer.load_state_dict(self.state["optimizer"])
            schedule.load_state_dict(self.state["schedule"])
        batches = losses(self.seed + done)
        recent_losses = []
        for step in progress(range(done + 1, steps + 1), stage):
            optimizer.zero_grad()
            for loss in next(batches):
                loss.backward()
                recent_losses.append(loss.item())
            if not nn.utils.clip_grad_norm_(weights, 1.0).isfinite():
                raise ValueError(f"step {step}: the gradients are not finite; try a lower --lr")
            optimizer.step()
            after_step(step, optimizer.param_groups[0]["lr"])
            schedule.step()
            if step % SAVE_EVERY[stage] == 0 or step == steps:
                self.state["steps"][stage] = step
                self.state |= {"optimizer": optimizer.state_dict(), "schedule": schedule.state_dict()}
                self._save()
                self.report(f"{stage}, step {step} of {steps}: loss {fmean(recent_losses):.3f}")
                recent_losses.clear()

    def _save(self) -> None:
        with replacing(self.path) as file:
            torch.save(self.state | {"weights": self.student.state_dict()}, file)
