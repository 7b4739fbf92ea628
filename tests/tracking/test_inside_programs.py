"""What a program that holds a tracker may do: reuse its arrays, add points late, and cast its model."""

import numpy as np
import pytest
import torch

import retracker
from retracker.media.video import read_video
from retracker.tracking.live import LiveTracker
from retracker.tracking.online import OnlineTracker

EARLY, LATE = [[88.0, 50.0], [30.0, 90.0]], [[110.0, 115.0], [60.0, 20.0]]


@pytest.fixture(scope="module")
def tiny():
    return retracker.load("tiny")


@pytest.fixture(scope="module")
def video():
    return read_video(retracker.SAMPLE_VIDEO)[0][:15:3, :, :128, :128].contiguous()


@pytest.mark.parametrize("array", [np.zeros((2, 2), np.float32), torch.zeros(2, 2)], ids=type)
def test_refilled_points_and_frames_change_no_track(tiny, video, array):
    tracker, other, buffer = OnlineTracker(tiny, 128), OnlineTracker(tiny, 128), video[0].clone()
    for points in (EARLY, LATE):
        array[:] = torch.tensor(points)
        tracker.add_queries(array)
        other.add_queries(points)
    for frame in video[:3]:
        found = tracker.step(buffer.copy_(frame))
        torch.testing.assert_close(vars(found), vars(other.step(frame)), atol=0, rtol=0)
        found.tracks.zero_()


@pytest.mark.parametrize("array", [np.ones((4, 4), bool), torch.ones(4, 4)], ids=type)
def test_a_mask_stays_as_it_was_given(array):
    mask, cover = retracker.Mask(array, spacing=2), retracker.Cover(5, array)
    array[:2] = 0
    assert mask.count((4, 4)) == 4 and cover.region((4, 4)).all()


@pytest.mark.parametrize("nothing", [[], np.zeros(0), np.zeros((0, 2)), torch.zeros(0, 2)], ids=repr)
def test_a_detector_may_have_found_nothing(model, video, nothing):
    tracker = OnlineTracker(model)
    assert tracker.add_queries(nothing).tolist() == tracker.step(video[0]).ids.tolist() == []
    assert tracker.add_late_queries(nothing, video[0]).tolist() == []


@pytest.mark.parametrize(("early", "group_size"), [([], None), (EARLY, None), (EARLY, 3)])
def test_late_points_have_the_tracks_of_points_that_were_added_in_time(tiny, video, early, group_size):
    late, timely = (OnlineTracker(tiny, group_size=group_size) for _ in range(2))
    for tracker in (late, timely):
        tracker.add_queries(early)
        tracker.step(video[0])
    late.step(video[1])
    assert late.add_late_queries(LATE, video[1]).tolist() == timely.add_queries(LATE).tolist()
    timely.step(video[1])
    for frame in video[2:]:
        found, expected = late.step(frame), timely.step(frame)
        torch.testing.assert_close(vars(found), vars(expected), atol=1e-4, rtol=0)


def test_points_of_the_next_frame_still_begin_there(model, video):
    tracker = OnlineTracker(model)
    with pytest.raises(ValueError, match="the frame that was tracked last"):
        tracker.add_late_queries(LATE, video[0])
    tracker.step(video[0])
    tracker.add_queries(EARLY)
    tracker.add_late_queries(LATE, video[0])
    tracks = tracker.step(video[1]).tracks.tolist()
    assert tracks[:2] == EARLY and tracks[2:] != LATE


def test_a_live_point_begins_in_the_answered_frame_as_it_was_before_the_caller_drew_on_it(tiny, video):
    live, other = LiveTracker(OnlineTracker(tiny), []), OnlineTracker(tiny)
    live.latest = lambda: ((frame.clone(), 0.0, 0) for frame in video[::4])
    answers = iter(live)
    next(answers).frame.zero_()
    assert live.add_queries(LATE).tolist() == other.add_queries(LATE).tolist()
    other.step(video[0])
    torch.testing.assert_close(next(answers).found.tracks, other.step(video[4]).tracks, atol=1e-4, rtol=0)


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
def test_a_model_that_holds_a_predictor_can_be_cast_and_trained(video, dtype):
    policy = torch.nn.ModuleList([retracker.CoTrackerPredictor("tiny"), torch.nn.Linear(2, 7)])
    expected = policy[0](video[None, :3], grid_size=2)
    policy.to(dtype).train()
    assert policy[1].weight.dtype == dtype
    torch.testing.assert_close(policy[0](video[None, :3].to(dtype), grid_size=2), expected, atol=0, rtol=0)
    assert {(x.device.type, x.dtype) for x in policy.to("meta", dtype)[0].parameters()} == {
        ("meta", torch.float32)
    }


def test_a_network_that_was_cast_itself_is_refused(model):
    with pytest.raises(ValueError, match="must stay in float32"):
        OnlineTracker(model.half())
