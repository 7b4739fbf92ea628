"""What configurations of ReTracker 0.1 name is still found."""

import importlib

import pytest

from retracker.moved import MOVED


@pytest.mark.parametrize(("old", "new"), MOVED.items())
def test_an_old_path_gives_what_is_at_the_new_one(old, new):
    home = importlib.import_module(f"retracker.{new}")
    moved = importlib.import_module(f"retracker.{old}")
    names = [name for name, value in vars(home).items() if getattr(value, "__module__", "") == home.__name__]
    assert names and all(getattr(moved, name) is getattr(home, name) for name in names)
