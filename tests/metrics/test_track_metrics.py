"""Metrics of long videos and of confidences: by hand, and by their definitions."""

import math

import numpy as np
import pytest
import torch

from retracker.metrics import tracks as metrics
from retracker.metrics.tracks import median_trajectory_error, reliability, share_within, survival
from retracker.types import Queries, Tracks, VideoSample

# Frame by frame: three points, the second of which does not count in frame 2.
DISTANCE = np.array([[0.0, 0.0, 9.0], [1.0, 4.0, 0.5], [3.0, 90.0, 8.0], [0.5, 2.0, 7.0]], np.float32)
COUNTED = np.array([[True, True, True], [True, True, True], [True, False, True], [True, True, True]])
NOWHERE = np.zeros_like(COUNTED)
RETURNING = np.array([[0.0], [99.0], [0.0], [0.0]])


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (share_within(DISTANCE, COUNTED, 1), 4 / 11),  # 0, 0.5, 0, 0.5; not 1.0
        (share_within(DISTANCE, COUNTED, 1.01), 5 / 11),
        (share_within(DISTANCE, NOWHERE, 1), math.nan),
        (survival(DISTANCE, COUNTED, 8), (4 + 4 + 0) / 12),
        (survival(DISTANCE, COUNTED, 3), (4 + 1 + 0) / 12),  # 3 is not farther off than 3
        (survival(RETURNING, np.ones((4, 1), bool), 50), 1 / 4),
        (survival(np.zeros((4, 0)), np.zeros((4, 0), bool), 50), math.nan),
        # 0, 0.5, 1, 3 -> 0.75;  0, 2, 4 -> 2;  0.5, 7, 8, 9 -> 7.5
        (median_trajectory_error(DISTANCE, COUNTED), (0.75 + 2 + 7.5) / 3),
        (median_trajectory_error(DISTANCE, COUNTED & np.array([True, False, True])), (0.75 + 7.5) / 2),
        (median_trajectory_error(DISTANCE, NOWHERE), math.nan),
    ],
)
def test_metrics_of_long_videos_are_those_computed_by_hand(found, expected):
    assert found == pytest.approx(expected, abs=1e-12, nan_ok=True)


def test_pck_and_end_point_error_are_of_the_counted_points_of_each_clip():
    xy, shown = torch.zeros(2, 2, 4, 2), torch.zeros(2, 2, 4, dtype=torch.bool)
    shown[0, :, :3] = True
    labels = {"tracks": xy, "visible": shown, "labelled": shown, "located": shown, "name": ("a", "b")}
    queries = Queries(xy=xy[:, 0], frame=torch.zeros(2, 4, dtype=torch.long))
    truth = VideoSample(video=torch.zeros(2, 2, 3, 8, 8, dtype=torch.uint8), queries=queries, **labels)
    found = xy + torch.tensor([[0.5, 0], [1, 0], [3, 0], [100, 0]])
    scores = metrics.pck_scores(Tracks(tracks=found, visible=shown, confidence=shown.float()), truth)
    np.testing.assert_allclose([scores["PCK@1"], scores["EPE"]], [[1 / 3, math.nan], [1.5, math.nan]])


def mask(*tracks):
    """One string for each point, "x" where it is set; T N."""
    return np.array([[letter == "x" for letter in track] for track in tracks]).T


@pytest.mark.parametrize(
    ("visible", "said", "distance", "expected"),
    [
        # Away for 1, 1 and 2 frames: the second return does not count. From frame 2: visible in 2, 4, 7, 8;
        # right in 3; the one too far away is a miss and a false positive.
        (["x.x.x..xx"], None, {4: 100.0}, {1: (3 / 5 + 1) / 2, 4: math.nan}),
        (["x.xx"], None, dict.fromkeys(range(4), 4.0), {1: 3 / 5}),  # a tie is a hit: at 4, 8 and 16
        (["x.x.x"], ["xxxx."], {}, {1: 1 / 3}),  # right 2; wrong 3; missed 4
        (["....xx"], None, {}, {1: 1.0, 4: 1.0}),  # first visible later
        (["x...xx"], None, {}, {1: 1.0, 4: math.nan}),  # away for three frames only
        (["xxx.", "...."], None, {}, {1: math.nan, 4: math.nan}),  # no return
    ],
)
def test_redetection_is_scored_by_hand(visible, said, distance, expected):
    visible, errors = mask(*visible), np.zeros(mask(*visible).shape)
    for frame, error in distance.items():
        errors[frame] = error
    scores = metrics.redetection_jaccard(errors, mask(*said) if said else visible, visible)
    assert {n: scores[f"redetection_{n}"] for n in expected} == pytest.approx(expected, nan_ok=True)


@pytest.mark.parametrize(
    ("labels", "query", "expected"),
    [
        ("x.xx", 0, 1 / 2),  # frame 2 is right, frame 3 is missed
        ("x??x", 0, math.nan),  # a point without labels is not known to have been away
        ("x.x?", 0, 1.0),  # an answer without a label is not scored
        ("x.xx", 2, math.nan),  # it returned before it was asked for
        ("..xx", 2, 1 / 2),  # first seen at its query
        ("..xx", 0, math.nan),  # the query does not show it
    ],
)
def test_only_returns_that_labels_and_query_show_are_scored(labels, query, expected):
    visible = torch.from_numpy(mask(labels))
    truth = VideoSample(
        video=torch.zeros(4, 3, 8, 8, dtype=torch.uint8),
        queries=Queries(xy=torch.ones(1, 2), frame=torch.tensor([query])),
        tracks=torch.ones(4, 1, 2),
        visible=visible,
        labelled=torch.tensor([[letter != "?"] for letter in labels]),
        located=visible,
        name="toy",
    )
    answer = Tracks(tracks=truth.tracks, visible=torch.from_numpy(mask("xxx.")))
    assert metrics.redetection_scores(answer, truth)["redetection_1"] == pytest.approx(expected, nan_ok=True)


def test_calibration_by_hand():
    confidence, truth = torch.tensor([0.1, 0.1, 0.9, 0.9, 1.0]), torch.tensor([0, 1, 1, 1, 0]).bool()
    bins = reliability(confidence, truth, 2)
    assert bins.count.tolist() == [2, 3] and bins.error == pytest.approx((2 * 0.4 + 2.8 - 2) / 5)
    assert bins.confidence.tolist() == pytest.approx([0.1, 2.8 / 3])
    assert bins.accuracy.tolist() == pytest.approx([0.5, 2 / 3])
    assert metrics.brier(confidence, truth) == pytest.approx((0.01 + 0.81 + 0.01 + 0.01 + 1) / 5)
    with pytest.raises(ValueError, match="at least one answer"):
        reliability(confidence[:0], truth[:0], 10)


def test_a_clip_with_gaps_is_scored_where_it_has_labels():
    """The frames of one point: its query, a hit, a gap, wrongly called hidden, rightly called hidden."""
    xy = torch.full((5, 1, 2), 100.0)
    visible = torch.tensor([[1], [1], [0], [1], [0]]).bool()
    truth = VideoSample(
        video=torch.zeros(5, 3, 256, 256, dtype=torch.uint8),
        queries=Queries(xy=xy[0], frame=torch.zeros(1, dtype=torch.long)),
        tracks=xy,
        visible=visible,
        labelled=torch.tensor([[1], [1], [0], [1], [1]]).bool(),
        located=visible,
        name="gaps",
    )
    called_visible = torch.tensor([[1], [1], [1], [0], [0]]).bool()
    scores = metrics.scores_where_known(
        Tracks(tracks=xy, visible=called_visible, confidence=xy[..., 0]), truth
    )
    assert [scores[name] for name in ("AJ", "delta_avg", "OA", "PCK@1")] == pytest.approx(
        [1 / 2, 1, 2 / 3, 1]
    )
