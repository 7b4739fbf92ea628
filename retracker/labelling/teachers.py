"""Build the trackers that a list such as ``tiny,tiny@384,lucas_kanade,runs/last.ckpt`` names."""

from dataclasses import replace
from pathlib import Path

import torch
from hydra.errors import InstantiationException
from omegaconf import OmegaConf
from torch import Tensor

from retracker import checkpoint
from retracker.benchmarks.methods import choices, load_method
from retracker.benchmarks.protocol import NamedMethod, Tracked
from retracker.configuration import config_dir
from retracker.devices import device_of
from retracker.media.files import existing_file, file_digest
from retracker.tracking.checks import check_tracker
from retracker.tracking.video import track


def teachers_of(words: str, device: str) -> list[NamedMethod]:
    """The trackers of a comma-separated list. Raises ValueError or OSError if one cannot be loaded.

    A name is packaged weights or a checkpoint, with an optional working size (``tiny@384``), a choice of
    configs/tracker, or the path of such a yaml.
    """
    return [_load_teacher(name, device) for name in teacher_names(words)]


def teacher_names(words: str) -> list[str]:
    """The different names in a comma-separated list. Raises ValueError if there are none."""
    names = list(dict.fromkeys(word.strip() for word in words.split(",") if word.strip()))
    if not names:
        raise ValueError("expected at least one tracker, such as tiny,lucas_kanade")
    return names


def _load_teacher(name: str, device: str) -> NamedMethod:
    baselines = [choice for choice in choices("tracker") if choice != "retracker"]  # named by its weights
    if name in baselines:
        return _from_yaml(config_dir() / "tracker" / f"{name}.yaml", device)
    if name.endswith(".yaml"):
        return _from_yaml(Path(name), device)
    try:
        return _from_checkpoint(name, device_of(device))
    except FileNotFoundError as error:
        raise FileNotFoundError(f"{error}, or one of {', '.join(baselines)}") from error


def _from_checkpoint(name: str, device: torch.device) -> NamedMethod:
    weights, _, size = name.rpartition("@")
    has_size = bool(weights) and size.isdecimal()
    ckpt = weights if has_size else name
    image_size = int(size) if has_size else None
    path = checkpoint.resolve(ckpt)
    net = check_tracker(checkpoint.load(ckpt), ckpt).to(device)

    def method(video: Tensor, queries: Tensor) -> Tracked:
        result = track(net, video, queries, image_size=image_size)
        return Tracked(tracks=result.tracks, visible=result.visible, confidence=result.confidence)

    settings = {"sha256": file_digest(path), "image_size": image_size}
    return NamedMethod(
        name="/".join(Path(name).parts[-2:]), method=method, settings=settings, net=lambda: net
    )


def _from_yaml(path: Path, device: str) -> NamedMethod:
    """The tracker follows all queries together: one by one is TAP-Vid's rule, and not needed for labels."""
    cfg = OmegaConf.create({"device": device})
    cfg.tracker = OmegaConf.load(existing_file(path))
    if OmegaConf.select(cfg, "tracker.method.settings.single_point") is not None:
        cfg.tracker.method.settings.single_point = False
    OmegaConf.resolve(cfg)
    try:
        return replace(load_method(cfg.tracker), net=None)  # of its kind only one is kept loaded
    except InstantiationException as error:
        if isinstance(error.__cause__, ValueError | OSError):
            raise error.__cause__ from None
        raise
