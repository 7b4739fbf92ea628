"""Entry points for ``torch.hub.load``, named like CoTracker's. The packaged weights need no download."""

import typing

import torch

import retracker

dependencies = [
    "av",
    "cv2",
    "einops",
    "h5py",
    "huggingface_hub",
    "jaxtyping",
    "kornia",
    "llvmlite",
    "numba",
    "numpy",
    "PIL",
    "psutil",
    "rich",
    "safetensors",
    "scipy",
    "tifffile",
    "timm",
    "torch",
]


def tracker(checkpoint: str = "tiny") -> torch.nn.Module:
    """The network that ``retracker.track`` and ``retracker.match`` take: packaged weights, or a file."""
    return retracker.load(checkpoint)


def retracker_offline(*, pretrained: bool = True, **options: typing.Any) -> torch.nn.Module:
    """A ``CoTrackerPredictor``, in place of CoTracker's ``cotracker3_offline``."""
    _check(pretrained=pretrained)
    return retracker.CoTrackerPredictor(**options)


def retracker_online(*, pretrained: bool = True, **options: typing.Any) -> torch.nn.Module:
    """A ``CoTrackerOnlinePredictor``, in place of CoTracker's ``cotracker3_online``."""
    _check(pretrained=pretrained)
    return retracker.CoTrackerOnlinePredictor(**options)


def _check(*, pretrained: bool) -> None:
    if not pretrained:
        raise ValueError("pretrained: there is no untrained predictor; choose other weights with checkpoint=")
