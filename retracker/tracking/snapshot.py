"""The saved state of an ``OnlineTracker``, and its versions."""

import hashlib

import torch
from torch import nn


def digest(net: nn.Module) -> str:
    """A hash of a net's weights."""
    found = hashlib.sha256()
    for name, value in sorted(net.state_dict().items()):
        found.update(name.encode())
        found.update(value.detach().cpu().contiguous().flatten().view(torch.uint8).numpy())
    return found.hexdigest()
