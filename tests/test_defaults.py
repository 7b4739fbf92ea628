"""What a calling program has made torch's default changes no result, and is left as it was."""

from contextlib import contextmanager

import pytest
import torch

import retracker
from retracker.defaults import usual_defaults


@contextmanager
def default_dtype(dtype):
    torch.set_default_dtype(dtype)
    try:
        yield
        assert torch.get_default_dtype() == dtype
    finally:
        torch.set_default_dtype(torch.float32)


def tracked(video, folder):
    model = retracker.load("tiny")
    result = retracker.track(model, video, [[0, 20.1, 30], [2, 21, 30]], names=["a", "a"])
    retracker.correct(model, video, result, "a", (1, 22, 30)).save(
        folder / "a.csv", folder / "a.mp4", video=video
    )
    return retracker.read_tracks(folder / "a.csv").tracks


def streamed(video, _):
    tracker = retracker.OnlineTracker(retracker.load("tiny"))
    tracker.add_queries([[20.1, 30]])
    tracker.step(video[0])
    tracker.restore(tracker.snapshot())
    return tracker.step(tracker.encode(video[1])).tracks


def matched(video, _):
    return retracker.match(retracker.load("tiny"), video[0], video[1], grid=3, rectify=False).points_b


def predicted(video, _):
    return retracker.CoTrackerPredictor("tiny")(video[None], grid_size=2)[0]


@pytest.mark.parametrize("use", [tracked, streamed, matched, predicted])
def test_results_are_the_same_under_float64(sample, tmp_path, use):
    usual = use(sample.video[:3], tmp_path)
    with default_dtype(torch.float64):
        result = use(sample.video[:3], tmp_path)
    assert result.dtype == torch.float32
    assert torch.equal(result, usual)


def test_the_callers_defaults_return_after_an_error_and_only_when_the_last_call_ends():
    with default_dtype(torch.float16), torch.device("meta"):
        with pytest.raises(KeyError), usual_defaults():
            with usual_defaults():
                pass
            assert (torch.zeros(1).dtype, torch.zeros(1).device.type) == (torch.float32, "cpu")
            raise KeyError
        assert torch.zeros(1).is_meta
