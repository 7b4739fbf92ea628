"""The hook that says where each stage has put the points."""

import cv2
import numpy as np
import pytest
import torch

import retracker

SPEED = 3  # pixels a frame, to the left
POINTS = torch.tensor([[60.0, 30.0], [90.0, 50.0], [120.0, 70.0]])


@pytest.fixture(scope="module")
def model():
    return retracker.load("tiny")


@pytest.fixture(scope="module")
def video():
    noise = np.random.default_rng(0).integers(0, 256, (20, 40, 3), dtype=np.uint8)
    texture = cv2.resize(noise, (200, 100), interpolation=cv2.INTER_CUBIC)
    return np.stack([texture[:, SPEED * t : SPEED * t + 160] for t in range(5)])


def truth(t):
    return POINTS - torch.tensor([SPEED * t, 0])


def test_every_stage_is_in_pixels_of_the_video_and_belongs_to_its_column(model, video):
    born = [2, 0, 1]  # so that ids are not columns
    queries = [[t, *truth(t)[n]] for n, t in enumerate(born)]
    seen = {}
    options = {"image_size": 192, "group_size": 2}
    result = retracker.track(model, video, queries, on_stages=seen.__setitem__, **options)

    assert [sorted(seen[t].ids.tolist()) for t in range(5)] == [[1], [1, 2], *[[0, 1, 2]] * 3]
    stages = seen[4]
    for name in ("coarse", "start", "refined", "aligned", "redetected"):
        error = (getattr(stages, name) - truth(4)[stages.ids]).abs()
        assert (error < stages.cell_size).all(), name
    assert (stages.aligned - truth(4)[stages.ids]).abs().max() < 0.5
    unwatched = retracker.track(model, video, queries, **options)
    assert all(map(torch.equal, result.tensors(), unwatched.tensors(), strict=True))


def test_a_point_has_a_row_for_each_of_its_keyframes(model, video):
    queries = [[0, *POINTS[0]], [0, *POINTS[1]], [2, *truth(2)[1]]]
    seen = []
    retracker.track(model, video, queries, names=["a", "b", "b"], on_stages=lambda *call: seen.append(call))
    assert [sorted(stages.ids.tolist()) for t, stages in seen if t == 3] == [[0, 1, 1]]
    assert [stages.ids.tolist() for _, stages in seen[5:]] == [[1]] * 3  # on the way back


def test_a_stream_tells_the_stages_of_its_points_and_may_be_written_into(model, video):
    def scribble(stages):
        seen.append(stages.ids.tolist())
        stages.map(torch.Tensor.zero_)

    seen, answers = [], []
    for hook in (scribble, None):
        tracker = retracker.OnlineTracker(model)
        tracker.step(video[0], hook)
        ids = tracker.add_queries(truth(1))
        tracker.step(video[1], hook)
        tracker.remove_queries(ids[:1])
        answers.append(tracker.step(video[2], hook))
    assert seen == [[], [0, 1, 2], [1, 2]]
    assert all(map(torch.equal, *(answer.tensors() for answer in answers), strict=True))
