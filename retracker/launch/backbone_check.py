"""Check a researcher's own backbone before a run, for what the tests check of ReTracker's backbones."""

import json
import logging
import random
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from math import ceil

import numpy as np
import torch
from jaxtyping import Float
from omegaconf import DictConfig
from pytorch_lightning.utilities.seed import isolate_rng
from torch import Tensor, nn

from retracker.checkpoint.building import build_backbone, is_stock, is_tracker
from retracker.checkpoint.pretrained import enumerate_names, external_parts
from retracker.configuration import to_dict
from retracker.devices import choose_precision
from retracker.models.backbones.backbone import Backbone, freeze_statistics, start_training
from retracker.models.backbones.xfeat import XFeat
from retracker.types import FeaturePyramid

log = logging.getLogger(__name__)
ODD_SIZE = (75, 101)  # tracking keeps a video's aspect ratio, so a side may have any length
WIDE_SIZE = (64, 448)  # the usual strides divide this width, 14 among them
PROBE_SIZE = (64, 224)
ROUNDING = 1e-5  # of features, which have unit length
SWITCHED_OFF = 1e-3  # a parameter without a larger value switches its branch off until it has learnt
# An offset may be off by the larger of these. Taking 0.5 for stride / 2 is 0.375 cells at a stride of 4.
TOLERANCE_CELLS = 0.25
TOLERANCE_PIXELS = 1.0
NUM_REPEATS = 4  # of a measurement of offsets that seem wrong


def check_own_backbone(cfg: DictConfig) -> None:
    """Raise ValueError, with what to change, if a run's backbone would not train or track rightly."""
    model = to_dict(cfg.model)
    if is_tracker(model) and not is_stock(model["backbone"]) and cfg.check_backbone:
        precision = choose_precision(cfg.trainer.precision, cfg.trainer.accelerator, cfg.trainer.devices)
        pretrained = cfg.pretrained != "none" or cfg.ckpt is not None
        _check_once(json.dumps(model["backbone"]), mixed="bf16" in str(precision), pretrained=pretrained)


@lru_cache(maxsize=1)
def _check_once(config: str, *, mixed: bool, pretrained: bool) -> None:
    with isolate_rng(include_cuda=False):
        seed_generators()
        try:
            backbone = build_backbone(json.loads(config))
        except (RuntimeError, AssertionError) as error:
            reason = explain(error, "in its constructor", "check its arguments")
            raise ValueError(f"backbone: {reason}") from None
        warn_of_new_batch_norms(backbone, pretrained=pretrained)
        try:
            check_backbone(backbone, mixed=mixed)
            check_reloading(json.loads(config))
        except ValueError as error:
            name = type(backbone).__name__
            raise ValueError(f"backbone {name}: {error} (check_backbone=false skips this check)") from None


def check_backbone(backbone: Backbone, *, mixed: bool) -> None:
    """Run all checks on the CPU; ``mixed``: also in bf16. They spoil the backbone's weights."""
    start_training(backbone)
    backbone.eval()
    with torch.no_grad():
        symmetrise_kernels(backbone)
        activate_layers(backbone)
        check_levels(backbone)
        check_repeatable(backbone)
        check_independent_frames(backbone)
    check_mode_switch(backbone)
    backbone.train()
    freeze_statistics(backbone)
    check_frozen_state(backbone)
    check_independent_frames(backbone)
    check_gradients(backbone)
    backbone.eval()
    with torch.no_grad():
        if mixed:
            with explained("in bfloat16", "convert with .float() there"), torch.autocast("cpu"):
                backbone(torch.rand(1, 3, *ODD_SIZE))
        # XFeat's offsets are those of its released weights, and do not follow from its architecture.
        if not any(isinstance(module, XFeat) for module in backbone.modules()):
            check_offsets(backbone)


@torch.no_grad()
def check_reloading(config: dict) -> None:
    """Check that a backbone's stored tensors are all that another process needs to rebuild it."""
    saved = build_backbone(config)
    frame = torch.rand(1, 3, *ODD_SIZE)  # drawn in between, so that the two start from different weights
    loaded = build_backbone(config)
    loaded.load_state_dict(saved.state_dict())
    for part, original in zip(external_parts(loaded), external_parts(saved), strict=True):
        part.module.load_state_dict(original.module.state_dict())
    saved.eval()
    loaded.eval()
    if not are_equal(encode(saved, frame), encode(loaded, frame)):
        raise ValueError(
            "it gives other features once it is saved and loaded; keep its layers in an nn.ModuleList, not "
            "a list, and its random tensors in parameters or persistent buffers"
        )


def warn_of_new_batch_norms(backbone: Backbone, *, pretrained: bool) -> None:
    """Name the batch norms that get their statistics neither from the constructor nor from a file."""
    targets = (*backbone.external_targets(), *(backbone.weight_targets() if pretrained else ()))
    released = {module for target in targets for module in target.module.modules()}
    new = []
    for name, module in backbone.named_modules():
        variance = getattr(module, "running_var", None)
        if variance is not None and (variance == 1).all() and module not in released:
            new.append(name)
    if new:
        log.warning(
            "these batch norms of the backbone are frozen without trained statistics, so they normalise "
            "nothing, and several in a row can leave all cells alike; replace them with GroupNorm: %s",
            enumerate_names(new),
        )


def symmetrise_kernels(backbone: Backbone) -> None:
    """Make each convolution its own mirror image, so that only the architecture decides the offsets."""
    for module in backbone.modules():
        if isinstance(module, nn.Conv2d):
            module.weight.copy_((module.weight + module.weight.flip(-1)) / 2**0.5)


def activate_layers(backbone: Backbone) -> None:
    """Let every layer of an untrained backbone affect its features, as it will after training."""
    for parameter in backbone.parameters():
        if parameter.is_floating_point() and (parameter.abs() < SWITCHED_OFF).all():
            parameter.normal_(std=0.02)
    # With their initial statistics, batch norms let the signal die out in a deep network.
    for module in backbone.modules():
        if isinstance(module, nn.BatchNorm2d):
            module.momentum = 1.0
            module.train()
    encode(backbone, torch.rand(4, 3, *ODD_SIZE))
    freeze_statistics(backbone)


def check_levels(backbone: Backbone) -> None:
    """Compare the maps with the stated channels and strides."""
    width = WIDE_SIZE[1]
    maps = encode(backbone, torch.rand(1, 3, *WIDE_SIZE))
    shapes = [tuple(level.shape) for level in maps]
    if [shape[:2] for shape in shapes] != [(1, channels) for channels in backbone.channels]:
        raise ValueError(
            f"it states the channels {list(backbone.channels)}, but its maps of one frame have the shapes "
            f"{shapes}; return a map (B, C, H, W) for each level, from coarse to fine"
        )
    for level, stride, offset in zip(maps, backbone.strides, backbone.offsets, strict=True):
        num_columns = level.shape[-1]
        margin = backbone.strides[0] + 2 * abs(offset)  # padding adds cells, and unpadded kernels lose some
        if abs(num_columns * stride - width) > margin:
            raise ValueError(
                f"the map with the stated stride {stride:g} has {num_columns} cells for {width} pixels; "
                "correct its strides or the order of its maps, and do not resize the frame"
            )


def check_repeatable(backbone: Backbone) -> None:
    """Check that a frame gets the same features each time, whatever came before it."""
    frame = torch.rand(1, 3, *ODD_SIZE)
    first = encode(backbone, frame)
    encode(backbone, 1 - frame)
    if not are_equal(first, encode(backbone, frame)):
        raise ValueError(
            "in eval mode it gives the same frame different features; add noise such as dropout only if "
            "self.training, call super().train(mode) in train(), and keep nothing from earlier frames"
        )


def check_independent_frames(backbone: Backbone) -> None:
    """Check that a frame's features stay the same when the frames around it change."""
    frames = torch.rand(3, 3, *ODD_SIZE)
    features = []
    for brightness in (0.2, 1.0):
        seed_generators()  # the same dropout for both
        gains = torch.tensor([brightness, 0.5, brightness])[:, None, None, None]
        features.append([level[1:2].detach() for level in encode(backbone, gains * frames)])
    if not are_equal(*features):
        raise ValueError(
            "a frame's features depend on the other frames of its batch, so it would see the future in "
            "training; compute nothing across the batch, and give batch norms track_running_stats=True"
        )


def check_mode_switch(backbone: Backbone) -> None:
    """Check that both modes have the same parameters: a file does not say in which it was written."""
    backbone.train()
    before = {name: tensor.clone() for name, tensor in backbone.named_parameters()}
    backbone.eval()
    after = dict(backbone.named_parameters())
    if changed := [name for name in before if name not in after or not before[name].equal(after[name])]:
        raise ValueError(
            f"eval() changes {enumerate_names(changed)}, so its saved weights would not load as they were; "
            "merge no layers there, and give LoRA layers merge_weights=False"
        )


def check_frozen_state(backbone: Backbone) -> None:
    """Check that encoding changes no stored buffer: the processes of a run do not exchange them."""
    stored = backbone.state_dict().keys()
    before = {name: buffer.clone() for name, buffer in backbone.named_buffers() if name in stored}
    encode(backbone, torch.rand(2, 3, *ODD_SIZE))
    if moved := [name for name in before if not torch.equal(before[name], backbone.get_buffer(name))]:
        raise ValueError(
            f"its forward changes {enumerate_names(moved)} in training; freeze these statistics, or use a "
            "layer without any, such as GroupNorm"
        )


def check_gradients(backbone: Backbone) -> None:
    """Check that the backward pass runs, and warn of parameters that it does not reach."""
    trained = {name: parameter for name, parameter in backbone.named_parameters() if parameter.requires_grad}
    maps = encode(backbone, torch.rand(2, 3, *ODD_SIZE))
    loss = torch.stack([level.sum() for level in maps]).sum()
    unused = list(trained)
    if trained and loss.requires_grad:
        with explained("in the backward pass", "avoid in-place operations and use_reentrant=True"):
            gradients = torch.autograd.grad(loss, list(trained.values()), allow_unused=True)
        unused = [name for name, gradient in zip(trained, gradients, strict=True) if gradient is None]
    if unused:
        log.warning(
            "these parameters of the backbone got no gradient in a trial; remove or freeze those that are "
            "not meant to learn: %s",
            enumerate_names(unused),
        )


def check_offsets(backbone: Backbone) -> None:
    """Refuse stated offsets that differ from the measured ones by more than the measurement's noise."""
    stated = np.array(backbone.offsets)
    tolerance = np.maximum(TOLERANCE_CELLS * np.array(backbone.strides), TOLERANCE_PIXELS)
    if (abs(measure_offsets(backbone) - stated) <= tolerance).all():
        return
    trials = np.array([measure_offsets(backbone) for _ in range(NUM_REPEATS)])
    measured = trials.mean(0)
    is_off = abs(measured - stated) > tolerance + 2 * trials.std(0, ddof=1)
    # The usual feature pyramid over a ResNet shifts what it upsamples, and learns all the same.
    is_blend = (np.arange(len(stated)) > 0) & (stated == 0.5) & (measured < stated)
    finding = (
        f"states the offsets {stated.tolist()}, but its first cells are centred near "
        f"{measured.round(1).tolist()} pixels"
    )
    if (is_off & ~is_blend).any():
        raise ValueError(
            f"it {finding}; state 0.5 after strided odd kernels with padding, stride / 2 after patches or "
            "pooling, and these numbers if it mixes both"
        )
    if is_off.any():
        log.warning("the backbone %s; TopDown adds coarser levels without F.interpolate's shift", finding)
    if np.isnan(measured).any():
        log.warning("the backbone's offsets are not checked: with random weights, it ignores a thin line")


def measure_offsets(backbone: Backbone) -> list[float]:
    """Move a vertical line across one coarse cell, and see which cells respond; NaN where none does."""
    frame = 0.8 * torch.rand(1, 3, *PROBE_SIZE)
    plain = encode(backbone, frame)
    period = ceil(backbone.strides[0])
    columns = torch.arange(period) + (PROBE_SIZE[1] - period) // 2
    responses = []
    for column in columns:
        marked = frame.clone()
        marked[..., column] += 0.2 * torch.rand_like(frame[..., 0])
        changes = [after - before for after, before in zip(encode(backbone, marked), plain, strict=True)]
        responses.append([change.square().sum((0, 1, 2)) for change in changes])

    offsets = []
    for stride, of_level in zip(backbone.strides, zip(*responses, strict=True), strict=True):
        response = torch.stack(of_level).double()  # lines, cells
        # Attention and norms over the frame make every cell respond a little; only the peak counts.
        peak = (response - response.median(dim=1, keepdim=True).values).clamp(min=0).square()
        cells = (peak * torch.arange(peak.shape[1])).sum(1) / peak.sum(1)
        offsets.append(float((columns + 0.5 - stride * cells).nanmean()))
    return offsets


def encode(backbone: Backbone, frames: Float[Tensor, "B 3 H W"]) -> list[Tensor]:
    """Compute the maps of some frames, which must be finite."""
    advice = "it must take frames of any number and size, which pad_to_multiple can pad"
    with explained(f"on frames of the shape {tuple(frames.shape)}", advice):
        pyramid = backbone(frames.clone())
    if not isinstance(pyramid, FeaturePyramid):
        raise ValueError(f"its forward returns a {type(pyramid).__name__}; return self.pyramid(maps, images)")
    maps = [level.map for level in pyramid.levels]
    if not all(level.isfinite().all() for level in maps):
        raise ValueError("its features are not finite; its constructor must initialise every parameter")
    return maps


@contextmanager
def explained(when: str, advice: str) -> Iterator[None]:
    """Turn an error of the backbone's code into one sentence with its file and line."""
    try:
        yield
    except (RuntimeError, AssertionError, TypeError, ValueError, LookupError, AttributeError) as error:
        raise ValueError(explain(error, when, advice)) from None


def explain(error: Exception, when: str, advice: str) -> str:
    """Say where the backbone's code failed, and what to change."""
    calls = traceback.extract_tb(error.__traceback__)
    call = [each for each in calls if not each.filename.startswith(torch.__path__[0])][-1]
    place = "" if call.filename == __file__ else f" at {call.filename}:{call.lineno}"
    if "cuda" in f"{call.line} {error}".lower():
        advice = "name no device: keep constants in buffers, and create other tensors on images.device"
    return f"it fails {when}{place} ({type(error).__name__}: {error}); {advice}"


def are_equal(maps: list[Tensor], others: list[Tensor]) -> bool:
    return all(torch.allclose(a, b, atol=ROUNDING) for a, b in zip(maps, others, strict=True))


def seed_generators() -> None:
    """Seed the CPU's generators, so that every process of a run comes to the same result."""
    torch.default_generator.manual_seed(0)
    np.random.seed(0)
    random.seed(0)
