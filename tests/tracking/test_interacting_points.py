"""Models whose points see each other: how they say so, and how the tracker treats them."""

import pytest

from retracker import load

PARTS = ("coarse", "choice", "refiner", "memory")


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
