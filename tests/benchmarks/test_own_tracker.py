"""What other people's trackers may return, and how they are fetched."""

from types import SimpleNamespace

import pytest
import torch
from filelock import FileLock, Timeout

from retracker.benchmarks.peer_nets import load_predictor
from retracker.benchmarks.protocol import Tracked, as_tracked

TRACKS = torch.zeros(1, 2, 2)
VISIBLE = torch.tensor([[True, False]])


@pytest.mark.parametrize("record", [Tracked, SimpleNamespace])
def test_without_a_confidence_a_visible_point_counts_as_sure(record):
    assert as_tracked(record(tracks=TRACKS, visible=VISIBLE)).confidence.tolist() == [[1.0, 0.0]]


def test_an_answer_may_hold_arrays():
    answer = SimpleNamespace(tracks=TRACKS.numpy(), visible=VISIBLE.numpy())
    assert torch.equal(as_tracked(answer).visible, VISIBLE)


def test_an_answer_may_hold_an_array_whose_x_and_y_were_swapped():
    yx = torch.tensor([[[1.0, 2.0], [3.0, 4.0]]]).numpy()
    answer = SimpleNamespace(tracks=yx[..., ::-1], visible=VISIBLE)
    assert as_tracked(answer).tracks.tolist() == [[[2, 1], [4, 3]]]


def test_an_answer_without_the_fields_is_refused_with_their_names():
    with pytest.raises(ValueError, match=r"Tracked\(tracks=..., visible=...\), got a tuple"):
        as_tracked((TRACKS, VISIBLE))


def test_the_cache_of_torch_hub_is_locked_while_a_peer_is_fetched(tmp_path, monkeypatch):
    def load(*_, **__):
        with pytest.raises(Timeout):
            FileLock(tmp_path / "retracker.lock").acquire(timeout=0)
        return "predictor"

    monkeypatch.setattr(torch.hub, "get_dir", lambda: str(tmp_path))
    monkeypatch.setattr(torch.hub, "load", load)
    assert load_predictor("cotracker3_online", "owner/name", "github", None) == "predictor"
