"""Convolutions to a few channels are torch's."""

import pytest
import torch
from torch import nn

from retracker.cpu.narrow import narrow_layers


@pytest.mark.parametrize("size", [(1, 1), (4, 8), (13, 23)])
@pytest.mark.parametrize("last", [[], [nn.ReLU()]])
def test_narrow_convolutions_are_torchs(size, last):
    torch.manual_seed(0)
    first = nn.Conv2d(6, 9, (3, 5), padding=(5, 2), dilation=(5, 1))
    layers = nn.Sequential(first, nn.ReLU(), nn.Conv2d(9, 2, 1, bias=False), *last).requires_grad_(
        requires_grad=False
    )
    x = torch.randn(1, 6, *size)
    torch.testing.assert_close(narrow_layers(layers)(x), layers(x))


@pytest.mark.parametrize(
    "layers",
    [
        [],
        [nn.Conv2d(4, 17, 1)],
        [nn.Conv2d(4, 4, 3)],
        [nn.Conv2d(4, 4, 1, stride=2)],
        [nn.Conv2d(4, 4, 3, padding="same")],
        [nn.Conv2d(4, 4, 1), nn.Conv2d(4, 4, 1)],
    ],
)
def test_other_layers_are_not_taken(layers):
    assert narrow_layers(nn.Sequential(*layers)) is None
