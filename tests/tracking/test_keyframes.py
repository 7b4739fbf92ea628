"""A point that is given in several frames has one track, which passes through all of them."""

from dataclasses import replace

import pytest
import torch

import retracker
from retracker.tracking.keyframes import (
    BACKWARD_REACH,
    ENDLESS,
    FORWARD_REACH,
    Keyframes,
    group_by_name,
    plan_correction,
    plan_runs,
)
from retracker.types import Queries

ROWS = [[4, 30.0, 31.0], [0, 50.5, 12.0], [1, 20.0, 30.25]]
NAMES = ["nose", "tail", "nose"]


def same(one, other):
    return all(torch.equal(getattr(one, x), getattr(other, x)) for x in ("tracks", "visible", "confidence"))


def of_one_point(frames):
    frames = torch.tensor(frames)
    return Keyframes(xy=torch.full((len(frames), 2), 30.0), frame=frames, point=torch.zeros_like(frames))


@pytest.fixture
def result(model, sample):
    return retracker.track(model, sample.video, ROWS, names=NAMES)


@pytest.mark.parametrize(
    ("names", "frames", "points"),
    [
        (["b", "a", "b"], [5, 0, 0], [0, 1, 0]),
        (["", "", None], [0, 1, 2], [0, 1, 2]),
        (["fish", "fish", "fish"], [0, 0, 7], [0, 1, 2]),
        (["\u00e9", "e\u0301", "e"], [0, 1, 2], [0, 0, 1]),
        (torch.tensor([7, 3, 7]), [0, 1, 2], [0, 1, 0]),
    ],
)
def test_rows_of_one_name_are_one_point_unless_two_share_a_frame(names, frames, points):
    keyframes, point_names = group_by_name(Queries(xy=torch.zeros(3, 2), frame=torch.tensor(frames)), names)
    assert keyframes.point.tolist() == points
    assert len(point_names) == max(points) + 1


@pytest.mark.parametrize(
    ("changed", "backward", "expected"),
    [
        (20, False, (10, 31)),
        (15, False, (10, 21)),
        (35, False, (30, 50)),
        (5, False, (5, 11)),
        (5, True, (0, 11)),
    ],
)
def test_a_correction_reaches_to_the_keyframes_beside_it(changed, backward, expected):
    frames = range(0 if backward else 10, 50)
    assert plan_correction({30, 10, 20, changed}, [changed], frames) == [range(*expected)]


@pytest.mark.parametrize(
    ("changed", "expected"),
    [([], []), ([15, 25], [(10, 31)]), ([5, 35], [(0, 11), (30, 50)]), ([10, 30], [(0, 50)])],
)
def test_corrections_are_tracked_together_where_they_share_a_keyframe(changed, expected):
    assert plan_correction([10, 20, 30], changed, range(50)) == [range(*ends) for ends in expected]


def test_runs_in_one_column_never_overlap_and_few_are_alive_however_many_keyframes():
    runs = plan_runs(of_one_point(list(range(3, 200))), torch.tensor([True]), backward=True)
    used = torch.zeros(210, int(runs.column.max()) + 1, dtype=torch.long)
    for birth, last, column in zip(runs.frame, runs.last, runs.column, strict=True):
        start, end = sorted([birth, 209 if last == ENDLESS else last])
        used[start : end + 1, column] += 1
    assert used.max() == 1
    assert used.sum(1).min() >= 1
    assert used.sum(1).max() == FORWARD_REACH + BACKWARD_REACH + 2


def test_a_track_is_exactly_its_keyframes_and_starts_at_the_first(result):
    assert result.names == ("nose", "tail")
    assert result.queries.tolist() == [ROWS[2], ROWS[1]]
    for column, t, x, y in result.keyframes.tolist():
        place = int(t), int(column)
        assert (result.tracks[place].tolist(), result.visible[place]) == ([x, y], True)
        assert result.confidence[place] == 1
    assert result.first_frame.tolist() == [1, 0]
    assert result.reason[0, 0] == retracker.Reason.NOT_TRACKED
    assert torch.equal(result.visible, result.reason == retracker.Reason.VISIBLE)


def test_a_point_with_one_keyframe_is_tracked_as_without_names(model, sample, result):
    alone = retracker.track(model, sample.video, ROWS[1:2])
    assert torch.equal(result.tracks[:, 1:], alone.tracks)
    assert torch.equal(result.confidence[:, 1:], alone.confidence)


def test_keyframes_give_the_same_in_chunks_from_an_iterator_and_in_any_order(model, sample, result):
    assert same(result, retracker.track(model, sample.video, ROWS, names=NAMES, points_per_chunk=1))
    assert same(result, retracker.track(model, iter(sample.video), ROWS[::-1], names=NAMES))


def test_backward_tracks_before_the_first_keyframe(model, sample):
    assert (retracker.track(model, sample.video, ROWS, names=NAMES, backward=True).confidence > 0).all()


@pytest.mark.parametrize("steps", [0, 3, 8])
def test_what_was_tracked_before_a_stop_is_kept(model, sample, steps):
    calls = iter(range(100))
    result = retracker.track(model, sample.video, ROWS, names=NAMES, stop=lambda: next(calls) >= steps)
    assert result.tracks.shape == (min(steps, 6), 2, 2)
    assert result.tracks.isfinite().all()


def test_a_later_keyframe_mends_the_frames_before_it(sample):
    """The first click is on a card that is taken away; only the second shows the point itself."""
    still = torch.nn.functional.interpolate(sample.video[:1].float(), size=128).byte()[0]
    video = torch.stack([still.roll(3 * t, dims=-1) for t in range(8)])
    video[0, :, 34:94, 10:70] = torch.randint(256, (3, 60, 60), generator=torch.Generator().manual_seed(0))
    truth = torch.tensor([[40.0 + 3 * t, 64.0] for t in range(8)])
    result = retracker.track(retracker.load("tiny"), video, [[0, 40, 64], [7, 61, 64]], names=["a", "a"])
    assert (result.tracks[:, 0] - truth)[2:].norm(dim=-1).max() < 2
    assert result.visible[2:].all()


def test_behind_a_cut_a_point_is_shown_only_in_the_shot_of_a_keyframe(model, sample):
    """No run is ever confident enough to return, and each sees its point everywhere."""
    other_shot = torch.randint(40, (3, 64, 64), generator=torch.Generator().manual_seed(0)).byte()
    video = [sample.video[0]] * 3 + [other_shot] * 6
    config = {"cuts.return_confidence": 1.0, "visibility.threshold": 0.0}
    for last, expected in ((2, [False] * 6), (8, [True] * 6)):
        result = retracker.track(model, video, [[0, 30, 30], [last, 30, 30]], names=["a", "a"], config=config)
        assert result.cuts == (3,)
        assert result.visible[3:, 0].tolist() == expected


def test_named_points_keep_their_distance_except_where_both_were_given(model, sample):
    rows = [[0, 30, 30], [0, 30.5, 30], [0, 30, 30.5]]
    options = {"names": ["a", "b", ""], "visible_threshold": 0}
    result = retracker.track(model, sample.video, rows, min_distance=200, **options)
    assert result.visible[:, :2].sum(1).tolist() == [2, 1, 1, 1, 1, 1]
    assert result.visible[:, 2].all()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"names": ["a"]}, "one for each of the 3 queries, got 1"),
        ({"names": "abc"}, "got 'abc'"),
        ({"min_distance": 3}, "no point has a name"),
        ({"names": NAMES, "min_distance": float("nan")}, "above 0"),
    ],
)
def test_mistakes_with_names_are_refused(model, sample, options, message):
    with pytest.raises(ValueError, match=message):
        retracker.track(model, sample.video, ROWS, **options)


def test_keyframes_are_saved_and_read_back(result, tmp_path):
    result.save(tmp_path / "a.npz")
    assert torch.equal(retracker.read_tracks(tmp_path / "a.npz").keyframes, result.keyframes)
    replace(result, keyframes=result.keyframes[:1]).save(tmp_path / "b.npz")
    with pytest.raises(ValueError, match="keyframes: expected rows"):
        retracker.read_tracks(tmp_path / "b.npz")


def test_a_correction_changes_only_its_stretch_of_its_point(model, sample, result):
    mended = retracker.correct(model, sample.video, result, "nose", (2, 10.0, 11.0))
    changed = (mended.tracks != result.tracks).any(-1)
    assert not changed[:, 1].any() and not changed[[0, 1, 4, 5], 0].any()
    assert mended.tracks[2, 0].tolist() == [10, 11]
    assert mended.keyframes[:, :2].tolist() == [[0, 1], [0, 2], [0, 4], [1, 0]]


def test_a_correction_gives_what_both_keyframes_give_at_once(model, sample):
    once = retracker.track(model, sample.video, ROWS[2:])
    both = retracker.track(model, sample.video, ROWS[::2], names=["a", "a"])
    assert same(retracker.correct(model, sample.video, once, 0, ROWS[0]), both)


def test_a_correction_counts_frames_as_the_video_does(model, sample):
    every_other = retracker.track(model, sample.video[1::2], [[0, 20, 30]])
    result = replace(every_other, frames=torch.tensor([1, 3, 5]), queries=torch.tensor([[1.0, 20, 30]]))
    assert retracker.correct(model, sample.video, result, 0, (3, 9, 8)).tracks[1, 0].tolist() == [9, 8]
    with pytest.raises(ValueError, match="every 2 from 1 to 5"):
        retracker.correct(model, sample.video, result, 0, (2, 9, 8))
    with pytest.raises(ValueError, match="0 are called 'ear'"):
        retracker.correct(model, sample.video, result, "ear", (3, 9, 8))
