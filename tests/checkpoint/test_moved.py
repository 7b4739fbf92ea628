"""What configurations and programs of earlier releases name is still found."""

import importlib
import pickle

import pytest
import torch

from retracker.legacy.moved import MOVED, MOVED_NAMES, homes_of
from retracker.results import TrackResult, read_tracks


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


@pytest.mark.parametrize("old", MOVED_NAMES)
def test_a_name_that_left_its_module_is_still_found_there(old):
    module = importlib.import_module(f"retracker.{old}")
    for name, home in MOVED_NAMES[old].items():
        assert getattr(module, name) is getattr(importlib.import_module(f"retracker.{home}"), name)
    assert not hasattr(module, "never_there")


def test_a_result_pickled_under_its_old_path_can_be_saved(tmp_path):
    result = TrackResult(
        tracks=torch.rand(3, 2, 2), visible=torch.ones(3, 2) > 0, confidence=torch.ones(3, 2)
    )
    del vars(result)["reason"]  # older results have no such field
    pickled = pickle.dumps(result, protocol=2)  # this protocol stores paths as plain lines
    assert b"retracker.results\nTrackResult" in pickled
    restored = pickle.loads(pickled.replace(b"retracker.results\n", b"retracker.types\n"))
    restored.save(tmp_path / "tracks.npz")
    assert torch.equal(read_tracks(tmp_path / "tracks.npz").tracks, result.tracks)
