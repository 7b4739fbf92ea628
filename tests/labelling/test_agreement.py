"""The cycle check of one teacher, and the consensus of several: computed by hand."""

from dataclasses import replace

import pytest
import torch
from toys import numbered, teacher

from retracker.labelling.labeller import VERDICTS, Agreement, Checks, TeacherTracks, agree, track_both_ways

RULE = Agreement(agree_px=1.0, quorum=2, least_frames=2)
ALONE = replace(RULE, quorum=1)
CHECKS = Checks(cycle_px=2.0, confidence=0.5, attempts=3)
QUERY = torch.tensor([[0.0, 100.0, 50.0]])


def answer(x, verified=None, hidden=()):
    """One point at (x[t], 0) in each frame t, verified everywhere or in some frames."""
    frames = range(len(x))
    return TeacherTracks(
        tracks=torch.tensor([[[float(value), 0.0]] for value in x]),
        visible=torch.ones(len(x), 1, dtype=torch.bool),
        verified=torch.tensor([[verified is None or t in verified] for t in frames]),
        hidden=torch.tensor([[t in hidden] for t in frames]),
    )


@pytest.mark.parametrize(
    ("answers", "rule", "scale", "located", "verdicts"),
    [
        ([answer([0, 10]), answer([0, 12])], RULE, 1.0, [1, 1], {"kept": 2}),  # each 1 px from the median
        ([answer([0, 0, 10]), answer([0, 0, 12.2])], RULE, 1.0, [1, 1, 0], {"kept": 2, "disputed": 1}),
        ([answer([0, 0, 10]), answer([0, 0, 14])], RULE, 2.0, [1, 1, 1], {"kept": 3}),  # px at 256 scale
        ([answer([0, 1, 1]), answer([0, 1, 1], [0, 1])], RULE, 1.0, [1, 1, 0], {"kept": 2, "too few": 1}),
        ([answer([0, 1, 1]), answer([0, 1, 1], [0, 1])], ALONE, 1.0, [1, 1, 1], {"kept": 3}),
        ([answer([0, 5, 10]), answer([0, 5, 20])], ALONE, 1.0, [1, 1, 0], {"kept": 2, "disputed": 1}),
        ([answer([0, 1, 2], [0])], ALONE, 1.0, [0, 0, 0], {"no way back": 2, "short": 1}),
    ],
)
def test_a_position_counts_where_enough_teachers_agree(answers, rule, scale, located, verdicts):
    labels, counts = agree(answers, rule, scale)
    assert labels.located[:, 0].int().tolist() == located and not labels.tracks[~labels.located].any()
    assert counts == dict.fromkeys(VERDICTS, 0) | verdicts


def test_a_position_is_the_mean_of_those_near_the_median():
    labels, _ = agree([answer([0, 10]), answer([0, 11]), answer([0, 50])], RULE, 1.0)
    assert labels.tracks[:, 0, 0].tolist() == [0.0, 10.5]  # 50 is far from the median, 11
    assert labels.visible.all() and labels.labelled.all()


def test_hidden_is_labelled_only_between_positions_and_where_enough_agree():
    both = [answer([0] * 5, verified=[0, 1, 3], hidden=[2, 4]) for _ in range(2)]
    labels, _ = agree(both, RULE, 1.0)
    assert labels.labelled[:, 0].tolist() == [True, True, True, True, False]
    assert labels.visible[:, 0].tolist() == [True, True, False, True, False]
    for others in ([both[0], answer([0] * 5, verified=[0, 1, 3])], [*both, answer([0] * 5)]):
        assert not agree(others, RULE, 1.0)[0].labelled[2].any()


def moves(video, queries):
    """By 2 px a frame, in a film whose frames say when they are."""
    when = video[:, 0, 0, 0].float()
    moved = 2.0 * (when[:, None] - when[queries[:, 0].long()])
    tracks = queries[:, 1:] + torch.stack([moved, torch.zeros_like(moved)], dim=-1)
    return replace(teacher()(video, queries), tracks=tracks)


def blinks(video, queries):
    found = teacher()(video, queries)
    gone = torch.isin(video[:, 0, 0, 0], torch.tensor([3, 4], dtype=torch.uint8))
    return replace(found, visible=found.visible & ~gone[:, None])


def jumps(query, s):
    """From frame 5 on it sits somewhere else, where the way back stays, too."""
    return [200.0, 200.0] if query[1] == 200 or s >= 5 else query[1:]


def drifts(query, s, px=1.0):
    """Either way: from frame s it is 2 s px beside its query when it is back."""
    return [query[1] + px * abs(s - query[0]), query[2]]


@pytest.mark.parametrize(
    ("method", "attempts", "visible", "verified", "hidden"),
    [
        (moves, 3, range(9), range(9), []),
        (blinks, 3, [0, 1, 2, 5, 6, 7, 8], [0, 1, 2, 5, 6, 7, 8], [3, 4]),
        (teacher(jumps), 3, range(9), range(5), []),
        (teacher(drifts), 3, range(9), [], []),  # tried from frames 8, 4 and 2
        (teacher(drifts), 4, range(9), [0, 1], []),  # and 1, which returns 2 px beside
        (teacher(lambda q, s: [q[1] + 60 * s, q[2]]), 3, range(3), [], []),  # leaves the frame
        (teacher(confidence=0.4), 3, [0], [], []),
        # After the last frame that shows it nothing is known to be hidden.
        (teacher(seen=lambda q, s: s < 5 or q[0] > 0), 3, range(5), range(5), []),
    ],
)
def test_a_teacher_is_verified_as_far_as_it_tracks_back(method, attempts, visible, verified, hidden):
    found = track_both_ways(method, numbered(9), QUERY, replace(CHECKS, attempts=attempts))
    frames = [mask.nonzero()[:, 0].tolist() for mask in (found.visible, found.verified, found.hidden)]
    assert frames == [list(visible), list(verified), hidden]


def test_points_are_tracked_both_ways_and_judged_one_by_one():
    queries = torch.tensor([[3.0, 100.0, 50.0], [2.0, 20.0, 30.0]])
    found = track_both_ways(moves, numbered(8), queries, CHECKS)
    assert found.verified.all()
    torch.testing.assert_close(found.tracks[:, 0, 0], 100 + 2.0 * (torch.arange(8.0) - 3))
    one_drifts = teacher(lambda query, s: drifts(query, s, 9.0 if query[2] == 50 else 0.0))
    found = track_both_ways(one_drifts, numbered(6), queries, CHECKS)
    assert not found.verified[:, 0].any() and found.verified[:, 1].all()


def test_the_tolerance_grows_with_the_frame():
    """Back 8 px beside the query: too much at 256 px, fine at 4 times that."""
    method = teacher(lambda query, s: drifts(query, s, 2.0))
    assert not track_both_ways(method, numbered(3), QUERY, CHECKS).verified[2].any()
    assert track_both_ways(method, numbered(3, 1024), QUERY, CHECKS).verified.all()


@pytest.mark.parametrize("wrong", [{"agree_px": 0}, {"least_frames": 1}, {"confidence": 2}, {"attempts": 0}])
def test_settings_that_make_no_sense_are_refused(wrong):
    with pytest.raises(ValueError, match="at least 1"):
        replace(RULE if hasattr(RULE, *wrong) else CHECKS, **wrong)
