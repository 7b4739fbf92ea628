"""In half precision training moves fewer bytes, for the same results and gradients up to rounding."""

import pytest
import torch

from retracker.checkpoint.building import build_outline
from retracker.configuration import compose_config, to_dict
from retracker.geometry.coords import interpolate_windows
from retracker.models import ops
from retracker.models.backbones.cnn import standardised
from retracker.training.cost import Launch, frame_cost

FRACTION = torch.tensor([[[0.0, 0.0], [0.3, 0.9], [0.999, 0.5]]])
FILLED = torch.arange(16) < torch.tensor([[[0], [5], [16]]])
# A function, and the shapes of its arguments.
CASES = {
    "interpolating windows": (lambda x: interpolate_windows(x, FRACTION), [(1, 3, 8, 8, 10)]),
    "enlarging beyond the border": (lambda x: ops.resample(x, (22, 29), 0.25, -0.47), [(2, 3, 5, 7)]),
    "enlarging a single cell": (lambda x: ops.resample(x, (2, 2), 0.5, -0.25), [(1, 3, 1, 1)]),
    "standardising": (standardised, [(2, 3, 40, 50)]),
    "standardising a single cell": (standardised, [(1, 3, 1, 1)]),
    "normalising": (lambda x: ops.normalise(x, 1, 1e-4), [(2, 64, 3, 5)]),
    "normalising short vectors": (lambda x: ops.normalise(x, 1, 100.0), [(2, 64, 3, 5)]),
    "attending to the past": (
        lambda *tokens: ops.attend_to_past(*tokens, FILLED),
        [(1, 3, 64)] * 3 + [(1, 3, 16, 2, 32)] * 2,
    ),
}


def test_a_clip_of_small_moves_less_than_100_gb():
    net = build_outline(to_dict(compose_config("train", ["model=small"]).model)).to_empty(device="cpu")
    passes = frame_cost(net, (384, 384), 256, mixed=True).passes(24, Launch(1, 0, 0))
    assert sum(work.traffic for work in passes) < 100e9


@pytest.mark.parametrize("case", CASES)
def test_half_precision_gives_the_results_and_gradients_of_float32(case):
    function, shapes = CASES[case]

    def differentiate(dtype):
        generator = torch.Generator().manual_seed(0)
        inputs = [torch.randn(x, generator=generator).bfloat16().to(dtype).requires_grad_() for x in shapes]
        with torch.autocast("cpu", torch.bfloat16, enabled=dtype == torch.bfloat16):
            result = function(*inputs).float()
        return result, *torch.autograd.grad(result, inputs, torch.randn(result.shape, generator=generator))

    for half, full in zip(differentiate(torch.bfloat16), differentiate(torch.float32), strict=True):
        assert (half - full).norm() <= 0.01 * full.norm() + 1e-3  # a few roundings, each by up to 0.4 %
