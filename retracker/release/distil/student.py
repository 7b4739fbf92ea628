"""Build the student, and train it in two stages.

First an XFeat backbone gets ``separate_fine`` and ``patch_stem``, unless it has them: the new layers learn
the features of those they replace. Then the tracker, with fewer iterations and attention on a smaller map,
follows points through videos and rendered clips. In each frame it learns what the teacher would have found
from the same place (DAgger, Ross et al. 2011), and the truth where that is known.
"""

from collections.abc import Callable
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

import torch

from retracker.checkpoint import build_net, save_safetensors
from retracker.devices import net_device
from retracker.models.backbones.xfeat import XFeat
from retracker.release.distil.losses import backbone_losses, tracker_losses
from retracker.release.distil.training import Training
from retracker.release.files import load_tracker
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_tracker

STEM_LAYERS = ("backbone.stem.", "backbone.fuse4.", "backbone.trunk.block3.0.")  # that patch_stem replaces
TRACKER_LAYERS = ("coarse.", "refiner.")
BACKBONE_LR = 3e-3


@dataclass(frozen=True, kw_only=True)
class Options:
    """The options of ``retracker weights distil``, whose help explains them."""

    teacher: str
    out: Path
    student: str | None
    films: str | None
    channels: int
    backbone_steps: int
    iterations: list[int]
    pool: int
    steps: int
    lr: float
    seed: int
    visible_threshold: float | None
    half: bool


def distil(options: Options, report: Callable[[str], None], device: torch.device | str = "cpu") -> None:
    """Write the student to ``options.out``; a run that was stopped goes on from the file beside it."""
    teacher = load_tracker(options.teacher).to(device).requires_grad_(requires_grad=False)
    start = load_tracker(options.student or options.teacher).to(device).requires_grad_(requires_grad=False)
    student, new_layers = build_student(start, options)
    training = Training(student, options.out.with_suffix(".resume"), asdict(options), options.seed, report)
    if new_layers:
        losses = partial(backbone_losses, student, start, options.films)
        training.learn("backbone", new_layers, losses, options.backbone_steps, BACKBONE_LR)
    losses = partial(tracker_losses, student, teacher, options.films)
    training.learn("tracker", TRACKER_LAYERS, losses, options.steps, options.lr)
    save_safetensors(student, student.config, options.out, half=options.half)
    training.path.unlink()


def build_student(start: ReTracker, options: Options) -> tuple[ReTracker, tuple[str, ...]]:
    """The faster net, with the weights that it can keep; and how the names of the others begin."""
    config = start.config | {
        "coarse": start.config["coarse"] | {"pool": options.pool, "pooled_context": True},
        "refiner": start.config["refiner"] | {"iterations": options.iterations},
    }
    if options.visible_threshold is not None:
        config["visible_threshold"] = options.visible_threshold
    new_layers: tuple[str, ...] = ()
    if options.backbone_steps and isinstance(start.backbone, XFeat) and not start.backbone.patch_stem:
        stem = {"separate_fine": True, "patch_stem": True, "stem_channels": options.channels}
        config["backbone"] = config["backbone"] | stem
        new_layers = STEM_LAYERS if start.backbone.separate_fine else (*STEM_LAYERS, "backbone.fine.")
    torch.manual_seed(0)
    student = check_tracker(build_net(config)).eval().to(net_device(start))
    student.config = config
    inherited = {name: x for name, x in start.state_dict().items() if not name.startswith(new_layers)}
    student.load_state_dict(inherited, strict=False)
    return student, new_layers
