"""Which device a network should run on, and which one it is on."""

import time
from collections.abc import Callable

import torch
import torch.nn.functional as F
from torch import nn

from retracker.geometry.coords import sample_image


def best_device(*, to_train: bool = False) -> str:
    """The name of an NVIDIA GPU if there is one, else of Apple's if it can do the work, else of the CPU."""
    if torch.cuda.is_available():
        return "cuda"
    can_track = torch.backends.mps.is_available() and has_operators("mps")
    return "mps" if can_track and (not to_train or has_gradients("mps")) else "cpu"


def net_device(net: nn.Module) -> torch.device:
    """The device of a network's weights."""
    return next(net.parameters()).device


def time_when_done(device: torch.device, clock: Callable[[], float] = time.perf_counter) -> float:
    """The time in seconds, once a GPU has finished the work that it was given."""
    if device.type != "cpu":
        torch.accelerator.synchronize(device)
    return clock()


def has_operators(device: str) -> bool:
    """Whether a device has the less common operators of tracking: not every torch has them for Apple's."""
    try:
        image = torch.ones(1, 1, 2, 2, device=device)
        F.interpolate(image, (1, 1), mode="bilinear", antialias=True)
        sample_image(image, image[0])
        torch.linalg.solve_ex(torch.eye(2, device=device), image[0, 0])
        image.nanmedian(-1)
        image.index_copy(0, torch.zeros(1, dtype=torch.long, device=device), image)
        torch.triu_indices(2, 2, device=device)
    except RuntimeError:  # NotImplementedError is one
        return False
    return True


@torch.enable_grad()
def has_gradients(device: str) -> bool:
    """Whether a device has the backward pass of sampling, which came late to Apple's."""
    try:
        image = torch.ones(1, 1, 2, 2, device=device, requires_grad=True)
        sample_image(image, image[0]).sum().backward()
    except RuntimeError:
        return False
    return True
