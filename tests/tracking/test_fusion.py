"""Which run a fused track follows, on runs that are written by hand."""

import torch

from retracker.tracking import fusion
from retracker.tracking.fusion import Candidates, fuse
from retracker.tracking.keyframes import FORWARD_LANES, LANES
from retracker.types import Reason

T = 21
SIZE = (256, 256)
LINE = torch.stack([20 + 2.0 * torch.arange(T), torch.full((T,), 50.0)], dim=-1)
ASIDE = torch.tensor([0.0, 60.0])


def runs(*lanes):
    """The candidates of one point, from tuples (lane, frame of the keyframe, positions)."""
    tracks, born = torch.zeros(T, 1, LANES, 2), torch.zeros(T, 1, LANES, dtype=torch.bool)
    tracked = born.clone()
    for lane, birth, positions in lanes:
        frames = slice(birth, None) if lane < FORWARD_LANES else slice(birth + 1)
        tracks[frames, 0, lane] = positions[frames]
        tracked[frames, 0, lane] = True
        born[birth, 0, lane] = True
    reason = torch.where(tracked, Reason.VISIBLE, Reason.NOT_TRACKED).byte()
    confidence = torch.where(born, 1.0, 0.95 * tracked)
    return Candidates(tracks=tracks, visible=tracked, confidence=confidence, reason=reason, born=born)


def between_two_keyframes(forward, backward):
    return runs((0, 0, forward), (1, T - 1, backward), (FORWARD_LANES, T - 1, backward))


def aside(frames):
    """The line, but on a look-alike in some frames."""
    positions = LINE.clone()
    positions[frames] += ASIDE
    return positions


def fused(*points, min_distance=None):
    candidates = points[0].map(lambda *parts: torch.cat(parts, dim=1), *points[1:])
    return fuse(candidates, SIZE, min_distance, torch.ones(len(points), dtype=torch.bool))


def test_a_single_run_is_left_as_it_is():
    candidates = runs((0, 0, aside(slice(9, None))))
    result = fused(candidates)
    assert torch.equal(result.tracks, candidates.tracks[:, :, 0])
    assert torch.allclose(result.confidence, candidates.confidence[:, :, 0])
    assert result.visible.all()


def test_groups_of_points_give_the_same_tracks(monkeypatch):
    points = [between_two_keyframes(aside(slice(t, None)), LINE + t / 9) for t in range(3, 10)]
    together = fused(*points)
    monkeypatch.setattr(fusion, "GROUP_POSITIONS", 1)
    torch.testing.assert_close(vars(fused(*points)), vars(together), rtol=0, atol=0)


def test_each_end_is_followed_until_it_jumps_to_a_look_alike():
    result = fused(between_two_keyframes(aside(slice(15, None)), aside(slice(12))))
    assert torch.allclose(result.tracks[:, 0], LINE)
    assert result.visible.all()


def test_where_both_ends_have_jumped_the_point_is_hidden_and_not_confident():
    backward = 2 * LINE - aside(slice(14))
    result = fused(between_two_keyframes(aside(slice(7, None)), backward))
    assert result.visible[:, 0].tolist() == [True] * 7 + [False] * 7 + [True] * 7
    assert result.confidence[7:14].max() < 0.5
    assert (result.reason[7:14] == Reason.LOST).all()


def test_ends_that_disagree_a_little_are_joined_without_a_step():
    result = fused(between_two_keyframes(LINE, LINE + torch.tensor([0.0, 2.0])))
    assert torch.allclose(result.tracks[:, 0, 1], torch.linspace(50, 52, T), atol=0.05)


def test_an_earlier_keyframe_finds_the_point_that_the_latest_has_lost():
    candidates = runs((0, 0, LINE), (1, 5, aside(slice(12, None))), (FORWARD_LANES, 5, LINE))
    assert torch.allclose(fused(candidates).tracks[:, 0], LINE)


def test_of_two_points_in_one_place_the_one_that_jumped_there_gives_way():
    result = fused(runs((0, 0, aside(slice(9, None)))), runs((0, 0, LINE + ASIDE)), min_distance=4.0)
    assert result.visible[:, 0].tolist() == [True] * 9 + [False] * 12
    assert result.visible[:, 1].all()


def test_a_point_that_gives_way_follows_another_of_its_runs():
    drifts = LINE + ASIDE * ((torch.arange(T) - 5) / 10).clamp(0, 1)[:, None]
    unsure = runs((0, 0, LINE), (1, 5, drifts))
    unsure.confidence[6:, 0, 0] = 0.2
    other = runs((0, 0, LINE + ASIDE))
    assert torch.allclose(fused(unsure, other).tracks[-1, 0], drifts[-1])
    assert torch.allclose(fused(unsure, other, min_distance=4.0).tracks[-1, 0], LINE[-1])


def test_between_keyframes_on_two_things_the_track_is_not_confident():
    result = fused(between_two_keyframes(LINE, LINE + ASIDE))
    assert result.confidence[:, 0].tolist() == [1.0] + [0.5] * (T - 2) + [1.0]


def test_runs_that_relieve_each_other_without_a_jump_stay_confident():
    result = fused(between_two_keyframes(aside(slice(12, None)), aside(slice(12))))
    assert torch.allclose(result.tracks[:, 0], LINE)
    assert result.confidence.min() > 0.8
