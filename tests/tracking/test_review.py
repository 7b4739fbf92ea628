"""The doubtful stretches and contradicting keyframes of results that are written by hand."""

import csv
from dataclasses import replace

import pytest
import torch

from retracker.results import TrackResult, read_tracks
from retracker.results.review import (
    Why,
    contradicting_keyframes,
    doubtful_mask,
    doubtful_stretches,
    write_stretches,
)

T = 40


@pytest.fixture
def result():
    """Two confident points that move to the right, 100 pixels apart, from their queries in frame 0."""
    x = 20 + 2.0 * torch.arange(T)
    tracks = torch.stack([torch.stack([x, torch.full((T,), y)], -1) for y in (50.0, 150.0)], dim=1)
    confidence = torch.full((T, 2), 0.95)
    confidence[0] = 1
    return TrackResult(
        tracks=tracks,
        visible=torch.ones(T, 2, dtype=torch.bool),
        confidence=confidence,
        size=(256, 256),
        queries=torch.tensor([[0, 20, 50], [0, 20, 150]], dtype=torch.float64),
        names=("ear", "tail"),
    )


def spans(result):
    return [(one.point, one.first, one.last, one.why) for one in doubtful_stretches(result)]


def with_keyframes(result, *frames):
    """The first point is also given in these frames."""
    result.confidence[list(frames), 0] = 1
    rows = [(n, t, *result.tracks[t, n].tolist()) for n, t in [(0, 0), *((0, t) for t in frames), (1, 0)]]
    return replace(result, keyframes=torch.tensor(rows, dtype=torch.float64))


def test_confident_tracks_have_no_stretch(result):
    assert spans(result) == []
    assert not doubtful_mask(result).any()


@pytest.mark.parametrize("empty", [lambda x: x[:0], lambda x: x[:, :0]])
def test_a_result_without_frames_or_points_has_no_stretch(result, empty):
    bare = TrackResult(**{name: empty(getattr(result, name)) for name in ("tracks", "visible", "confidence")})
    assert doubtful_stretches(bare) == contradicting_keyframes(bare) == []


def test_stretches_are_ranked_by_their_expected_errors(result):
    result.confidence[5:8, 0] = 0.4
    result.confidence[20:25, 1] = 0.1
    result.visible[20:25, 1] = False
    worst, other = doubtful_stretches(result)
    assert spans(result) == [(1, 20, 24, Why.HIDDEN), (0, 5, 7, Why.UNSURE)]
    assert (worst.best_frame, other.best_frame) == (22, 6)
    assert (worst.expected_errors, other.expected_errors) == pytest.approx((4.5, 1.8))


def test_the_mask_is_the_union_of_the_stretches(result):
    noisy = replace(result, confidence=torch.rand(T, 2, generator=torch.Generator().manual_seed(0)) ** 0.2)
    union = torch.zeros(T, 2, dtype=torch.bool)
    for point, first, last, _ in spans(noisy):
        union[first : last + 1, point] = True
    assert union.any()
    assert torch.equal(union, doubtful_mask(noisy))


def test_doubt_lingers_until_the_point_is_steadily_sure(result):
    result.confidence[1:30, 0] = 0.7
    result.confidence[10, 0] = 0.55
    result.confidence[15:18, 0] = 0.9
    assert spans(result) == [(0, 10, 29, Why.UNSURE)]


def test_a_fall_of_confidence_begins_a_stretch_although_the_level_alone_would_not(result):
    result.confidence[1:, 0] = 0.7
    result.confidence[20:, 1] = 0.7
    assert spans(result) == [(1, 20, T - 1, Why.UNSURE)]


def test_a_jump_is_listed_but_steady_speed_is_not(result):
    result.tracks[:, 0, 0] *= 3
    result.tracks[20:, 1, 1] += 30
    assert spans(result) == [(1, 20, 20, Why.JUMP)]


def test_a_detected_point_that_is_fast_from_the_start_does_not_jump(result):
    result.tracks[:, 0, 0] *= 9
    assert spans(replace(result, queries=None)) == []


def test_the_step_out_of_frames_that_are_not_tracked_is_no_jump(result):
    result.visible[10:20, 0], result.confidence[10:20, 0] = False, 0
    result.tracks[10:20, 0] = result.tracks[9, 0]
    assert spans(result) == []


def test_a_keyframe_ends_a_stretch(result):
    result.confidence[10:, 0] = 0.7
    result.confidence[10, 0] = 0.3
    assert spans(with_keyframes(result, 20)) == [(0, 10, 19, Why.UNSURE)]


def test_before_its_query_doubt_lingers_backward(result):
    result.queries[0, 0] = 30
    result.confidence[:30, 0] = 0.7
    result.confidence[10, 0] = 0.3
    assert spans(result) == [(0, 0, 10, Why.UNSURE)]


def test_of_two_points_on_one_thing_the_less_confident_is_listed(result):
    result.tracks[20:, 1] = result.tracks[20:, 0] + 1
    result.confidence[20:, 1] = 0.9
    assert spans(result) == [(1, 20, T - 1, Why.OVERLAP)]


def test_points_that_were_given_close_together_may_stay_so(result):
    result.tracks[:, 1] = result.tracks[:, 0] + 1
    assert spans(result) == []


def test_what_is_outside_the_image_or_not_tracked_is_not_listed(result):
    result.visible[30:] = False
    result.confidence[30:] = torch.tensor([0.0, 0.1])
    result.tracks[30:, 1, 0] = 300
    assert spans(result) == []


def test_frames_are_numbered_as_in_the_video(result):
    result.confidence[5:8, 0] = 0.5
    result.queries[:, 0] = 100
    [stretch] = doubtful_stretches(replace(result, frames=100 + 2 * torch.arange(T)))
    assert (stretch.first, stretch.best_frame, stretch.last, stretch.why) == (110, 112, 114, Why.UNCONFIRMED)


@pytest.fixture
def mixed_up(result):
    result.tracks[15:, 0, 1] += 40
    result.confidence[11:20, 0] = 0.5
    return with_keyframes(result, 10, 20, 30)


@pytest.mark.parametrize("ending", [".npz", ".csv"])
def test_contradicting_keyframes_are_named_also_in_a_file(mixed_up, tmp_path, ending):
    mixed_up.save(tmp_path / f"tracks{ending}")
    stored = read_tracks(tmp_path / f"tracks{ending}")
    [contradiction] = contradicting_keyframes(stored)
    assert str(contradiction).startswith("point ear: the keyframes in frames 10 and 20 contradict")
    assert spans(stored) == [(0, 11, 19, Why.CONTRADICTION)]


def test_doubt_between_keyframes_without_a_jump_is_no_contradiction(result):
    result.confidence[1:20, 0] = 0.5
    assert contradicting_keyframes(with_keyframes(result, 20)) == []


def test_the_table_has_a_row_for_each_stretch_and_names_stay_text(mixed_up, tmp_path):
    write_stretches(tmp_path / "review.csv", replace(mixed_up, names=("=öhr, left", "")))
    with (tmp_path / "review.csv").open(encoding="utf-8-sig", newline="") as file:
        _, *rows = csv.reader(file)
    assert rows == [["1", "0", "'=öhr, left", "11", "19", "keyframes contradict each other", "15", "4.5"]]
