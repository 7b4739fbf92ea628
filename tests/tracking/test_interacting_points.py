"""Models whose points see each other: how they say so, and how the tracker treats them."""

from dataclasses import replace

import pytest
import torch

from retracker import load
from retracker.models.coarse import CoarseMatcher
from retracker.models.refiner import Refiner
from retracker.tracking.independence import check_independence

PARTS = ("coarse", "choice", "refiner", "memory")


class Herding(Refiner):
    """It moves each point toward the mean motion of the living ones."""

    share = 0.5

    def counted(self, state):
        return state.alive

    def forward(self, state, features, start):
        (*earlier, found), *others = super().forward(state, features, start)
        motion, counted = found.xy - state.last.xy, self.counted(state)[..., None]
        mean = (motion * counted).sum(1, keepdim=True) / counted.sum(1, keepdim=True).clamp(min=1)
        return (*earlier, replace(found, xy=found.xy + self.share * (mean - motion))), *others


class Sharing(CoarseMatcher):
    """It gives each point a little of its neighbour's token."""

    def forward(self, token, *others):
        return super().forward(token + 1e-3 * token.roll(1, dims=1), *others)


class Shaky(Refiner):
    independent_points = True

    def forward(self, state, features, start):
        return super().forward(state, features, replace(start, xy=start.xy + torch.randn_like(start.xy)))


def subclassed(part, **attributes):
    part.__class__ = type("Mine", (type(part),), attributes)


def test_our_points_are_independent(net):
    assert net.independent_points is True
    assert load("tiny").independent_points is True


@pytest.mark.parametrize("name", [*PARTS, ""])
def test_a_subclass_that_sees_points_has_to_state_independence_itself(net, name):
    part = net.get_submodule(name)
    subclassed(part)
    assert net.independent_points is False
    subclassed(part, independent_points=True)
    assert net.independent_points is True
    subclassed(part, independent_points=False)
    assert net.independent_points is False


@pytest.mark.parametrize("name", ["backbone", "descriptor"])
def test_a_part_that_sees_only_frames_need_state_nothing(net, name):
    subclassed(net.get_submodule(name))
    assert net.independent_points is True


@pytest.mark.parametrize("bf16", [False, True])
def test_the_check_accepts_our_networks(net, bf16):
    with torch.autocast("cpu", enabled=bf16):
        for ours in (net, load("tiny")):
            check_independence(ours)


@pytest.mark.parametrize(
    ("name", "kind", "share"),
    [("refiner", Herding, 0.5), ("refiner", Herding, 1e-3), ("coarse", Sharing, None)],
)
def test_the_check_refuses_a_false_claim_however_weakly_points_interact(name, kind, share):
    net = load("tiny")
    part = net.get_submodule(name)
    part.__class__, part.share = kind, share
    check_independence(net)
    part.independent_points = True
    with pytest.raises(ValueError, match="depend on each other.*independent_points = False"):
        check_independence(net)


def test_the_check_takes_noise_for_no_interaction_and_uses_up_no_random_numbers(model):
    model.refiner.__class__ = Shaky
    before = torch.get_rng_state()
    check_independence(model)
    assert torch.equal(torch.get_rng_state(), before)


def test_the_check_compiles_nothing(model):
    model.compile(backend=lambda *_: pytest.fail("it is compiled"))
    check_independence(model)
    assert model.compiled
