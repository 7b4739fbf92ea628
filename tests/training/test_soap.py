"""SOAP against AdamW, and across a checkpoint."""

import pytest
import torch
from stand_in_gpu import GPU, StandInGpu

from retracker.training.optimisation import SOAP

SETTINGS = {"lr": 0.02, "betas": (0.9, 0.99), "weight_decay": 1e-3}


def fit(optimizer, steps):
    """Least squares with inputs that are nearly equal; returns the distance from the solution."""
    [weight], rng = optimizer.param_groups[0]["params"], torch.Generator().manual_seed(0)
    inputs = torch.randn(1, 99, generator=rng) + 0.02 * torch.randn(12, 99, generator=rng)
    truth = 0.3 * torch.randn(4, 12, generator=rng)
    for _ in range(steps):
        optimizer.zero_grad()
        ((weight.reshape(4, 12) - truth) @ inputs).square().mean().backward()
        optimizer.step()
    return (weight.detach().reshape(4, 12) - truth).norm()


def zeros(*shape):
    return [torch.zeros(shape, requires_grad=True)]


@pytest.mark.parametrize(("shape", "refresh"), [((48,), 1), ((4, 3, 2, 2), 99)])
def test_without_rotation_it_is_adamw(shape, refresh):
    ours, theirs = zeros(*shape), zeros(*shape)
    fit(SOAP(ours, refresh=refresh, **SETTINGS), 9), fit(torch.optim.AdamW(theirs, **SETTINGS), 9)
    torch.testing.assert_close(ours, theirs)


def test_it_learns_from_correlated_inputs_faster_than_adamw():
    adam = fit(torch.optim.AdamW(zeros(4, 12), **SETTINGS), 600)
    assert fit(SOAP(zeros(4, 12), refresh=5, **SETTINGS), 600) < 0.3 * adam


def test_it_resumes_exactly(tmp_path):
    weights = zeros(4, 3, 2, 2)
    first = SOAP(weights, refresh=3, **SETTINGS)
    fit(first, 7)
    torch.save((weights, first.state_dict()), tmp_path / "state")
    copies, state = torch.load(tmp_path / "state", weights_only=True)
    second = SOAP(copies, refresh=3, **SETTINGS)
    second.load_state_dict(state)
    assert fit(first, 7) == fit(second, 7) and torch.equal(weights[0], copies[0])


def test_on_a_gpu_without_float64_it_takes_the_steps_of_the_cpu():
    def trained(device):
        weight = torch.zeros(4, 6, device=device)
        optimizer = SOAP([weight], refresh=2, **SETTINGS)
        for gradient in torch.randn(5, 4, 6, generator=torch.Generator().manual_seed(0)):
            weight.grad = gradient.to(device)
            optimizer.step()
        return weight.cpu()

    with StandInGpu():
        assert torch.equal(trained(GPU), trained("cpu"))
