"""Cycle consistency: points are tracked forward and back, and scored without labels."""

import torch
from benchmarking import tracked

from retracker.benchmarks.baselines import stay
from retracker.labelling.labeller import cycle

POINTS = torch.tensor([[10.0, 20.0], [30.0, 5.0], [60.0, 40.0]])
VIDEO = torch.zeros(9, 3, 48, 64, dtype=torch.uint8)


def drift(step, lost=()):
    """A tracker that moves every point by ``step`` px a frame, and hides those that are ``lost``."""

    def track(video, queries):
        answer = tracked(queries[:, 1:] + torch.arange(len(video))[:, None, None] * torch.tensor(step))
        answer.visible[-1, list(lost)] = False
        return answer

    return track


def test_what_drifts_both_ways_ends_twice_as_far_away():
    found = cycle(drift([1.0, 0.5], lost=[1]), VIDEO[:4], POINTS)
    torch.testing.assert_close(found.error[0], torch.tensor([6.0, 3.0]).norm())
    # The second is hidden, the third would leave the frame forward (63 px) and is still inside.
    assert found.kept.tolist() == [True, False, True]
    scores = found.scores()
    assert round(scores["survived %"], 1) == 66.7 and round(scores["moved px"], 2) == 3.35
    found = cycle(drift([1.0, 0.0]), VIDEO, POINTS)
    assert found.kept.tolist() == [True, True, False] and found.scores()["survived %"] == 0  # 16 px away
    assert cycle(stay, VIDEO, POINTS).scores()["survived %"] == 100


def test_a_point_that_drifts_away_and_back_has_no_error():
    answers = iter([drift([0.5, 0.0]), drift([-0.5, 0.0])])
    assert cycle(lambda *asked: next(answers)(*asked), VIDEO[:4], POINTS).error.max() < 1e-5
