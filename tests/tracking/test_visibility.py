"""What is reported of a point, from what network, patch and verifier say: cases worked by hand."""

from types import SimpleNamespace

import pytest
import torch

from retracker import Reason, TrackingConfig
from retracker.stages.patches.alignment import PatchAlignment
from retracker.stages.verifier.step import Verdict
from retracker.stages.visibility.step import decide
from retracker.types import Estimate

CONFIG = TrackingConfig().override({"patches.follow": True, "visibility.threshold": 0.2})


def reported(certainty=0.5, occlusion=0.1, ncc=0.0, verifier=None, x=50.0, config=CONFIG):
    """For one point in a frame of 100 x 100 pixels; the network's calibration changes nothing."""
    xy = torch.tensor([[x, 50.0]])
    certainty, occlusion = torch.tensor([[certainty]]), torch.tensor([[occlusion]])
    estimate = Estimate(xy=xy[None], certainty=certainty.logit(), occlusion=occlusion.logit())
    prediction = SimpleNamespace(confidence=certainty, refined=(estimate,))
    accepted = torch.tensor([ncc > 0])
    aligned = PatchAlignment(xy=xy, affine=torch.eye(2)[None], accepted=accepted, ncc=torch.tensor([ncc]))
    verdict = None if verifier is None else Verdict(xy=xy, probability=torch.tensor([verifier]))
    tracks = decide(prediction, aligned, verdict, torch.tensor([False]), (100, 100), config)
    return SimpleNamespace(reason=Reason(tracks.reason.item()), confidence=tracks.confidence.item())


@pytest.mark.parametrize(
    ("evidence", "reason"),
    [
        ({"certainty": 0.5, "occlusion": 0.5}, Reason.VISIBLE),  # 0.5 * 0.5 is above 0.2
        ({"certainty": 0.5, "occlusion": 0.7}, Reason.OCCLUDED),  # 0.5 * 0.3 is not
        ({"certainty": 0.2, "occlusion": 0.1}, Reason.LOST),
        ({"certainty": 0.1, "occlusion": 0.9, "x": 101.0}, Reason.OUTSIDE),
        ({"certainty": 0.1, "ncc": 0.95}, Reason.VISIBLE),
        ({"certainty": 0.1, "ncc": 0.85}, Reason.LOST),
        ({"verifier": 0.1}, Reason.VETOED),
        ({"certainty": 0.1, "ncc": 0.95, "verifier": 0.1}, Reason.VETOED),
        ({"certainty": 0.1, "verifier": 0.99}, Reason.LOST),
    ],
)
def test_the_reason(evidence, reason):
    assert reported(**evidence).reason == reason


@pytest.mark.parametrize(
    ("evidence", "confidence"),
    [
        ({"certainty": 0.3}, 0.3),
        ({"certainty": 0.3, "ncc": 0.95}, 0.9),
        ({"certainty": 0.97, "ncc": 0.95}, 0.97),
        ({"certainty": 0.3, "ncc": 0.95, "verifier": 0.5}, 0.7),
    ],
)
def test_the_confidence(evidence, confidence):
    assert reported(**evidence).confidence == pytest.approx(confidence)


def test_a_patch_does_not_meet_a_threshold_above_its_confidence():
    strict = CONFIG.override({"visibility.report_threshold": 0.95})
    assert reported(ncc=0.99, config=strict).reason == Reason.LOST
