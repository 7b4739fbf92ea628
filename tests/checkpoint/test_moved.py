"""What configurations and programs of earlier releases name is still found."""

import importlib

import pytest

from retracker.moved import MOVED, homes_of


@pytest.mark.parametrize("old", MOVED)
def test_an_old_path_gives_what_is_at_the_new_ones(old):
    moved = importlib.import_module(f"retracker.{old}")
    homes = [importlib.import_module(path) for path in homes_of(old)]
    defined = {
        name: value
        for home in reversed(homes)
        for name, value in vars(home).items()
        if getattr(value, "__module__", "") == home.__name__
    }
    assert defined
    assert {name: getattr(moved, name) for name in defined} == defined
