"""Build the student, and train it in two stages.

First an XFeat backbone gets ``separate_fine`` and ``patch_stem``, unless it has them: the new layers learn
the features of those they replace. Then the tracker, with fewer iterations and attention on a smaller map,
follows points through videos and rendered clips. In each frame it learns what the teacher would have found
from the same place (DAgger, Ross et al. 2011), and the truth where that is known.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor

from retracker.checkpoint.settings import with_settings
from retracker.devices import net_device
from retracker.models.backbones.xfeat import XFeat
from retracker.stages.tracker import ReTracker
from retracker.training.parts.distillation.losses import backbone_losses, tracker_losses
from retracker.training.parts.fitting import Fitting
from retracker.training.parts.trainer import Objective, Training
from retracker.training.weight_files import load_tracker, rebuilt

STEM_LAYERS = ("backbone.stem", "backbone.fuse4", "backbone.trunk.block3.0")  # that patch_stem replaces


@dataclass(frozen=True, kw_only=True)
class Distillation:
    """The part of ``configs/part/distillation.yaml``, which explains the fields."""

    student: str | None
    channels: int
    iterations: list[int]
    pool: int
    visible_threshold: float | None
    backbone_training: Training | None
    training: Training

    def __call__(self, teacher: ReTracker, fitting: Fitting) -> ReTracker:
        """A faster net that tracks as ``teacher`` does."""
        start = teacher if self.student is None else load_tracker(self.student).to(net_device(teacher))
        torch.manual_seed(0)
        student, new_layers = self.build_student(start)
        for net in (teacher, start, student):
            net.requires_grad_(requires_grad=False)

        def from_step(losses: Callable, model: ReTracker) -> Callable[[int], Iterator[Tensor]]:
            def resumed(done: int) -> Iterator[Tensor]:
                clips = (clip for _, clip in fitting.clips(skipped=done))
                return losses(student, model, clips, np.random.default_rng((fitting.seed, done)))

            return resumed

        if new_layers and self.backbone_training is not None:
            layers = [student.get_submodule(name) for name in new_layers]
            objective = Objective(name="stem", layers=layers, losses=from_step(backbone_losses, start))
            fitting.learn(objective, self.backbone_training)
        layers = [student.coarse, student.refiner]
        objective = Objective(name="distillation", layers=layers, losses=from_step(tracker_losses, teacher))
        fitting.learn(objective, self.training)
        return student

    def build_student(self, start: ReTracker) -> tuple[ReTracker, tuple[str, ...]]:
        """The faster net, with the weights that it can keep; and the names of its new layers."""
        config = with_settings(start.config)
        config["coarse"] = config["coarse"] | {"pool": self.pool, "pooled_context": True}
        config["refiner"] = config["refiner"] | {"iterations": self.iterations}
        if self.visible_threshold is not None:
            config["visible_threshold"] = self.visible_threshold
        new_layers: tuple[str, ...] = ()
        if self.backbone_training and isinstance(start.backbone, XFeat) and not start.backbone.patch_stem:
            stem = {"separate_fine": True, "patch_stem": True, "stem_channels": self.channels}
            config["backbone"] = config["backbone"] | stem
            new_layers = STEM_LAYERS if start.backbone.separate_fine else (*STEM_LAYERS, "backbone.fine")
        student = rebuilt(start, config, {})
        replaced = tuple(f"{name}." for name in new_layers)
        inherited = {name: x for name, x in start.state_dict().items() if not name.startswith(replaced)}
        student.load_state_dict(inherited, strict=False)
        return student, new_layers
