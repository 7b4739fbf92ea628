"""What the phase of a small object asks of the place to which the network has tracked it."""

from dataclasses import fields
from types import SimpleNamespace

import pytest
import torch

from retracker.stages.small_objects.phases import Phase, TrackedPlace, is_believed, is_beyond_doubt, phase_of
from retracker.stages.small_objects.settings import SpotConfig

PHASES = torch.tensor(list(Phase))


def place_where(*facts):
    """The same place for a spot of each phase."""
    flags = {
        x.name: torch.full((4,), x.name in facts) for x in fields(TrackedPlace) if x.name.startswith("is_")
    }
    return TrackedPlace(xy=torch.zeros(4, 2), step=torch.zeros(4), **flags)


def test_the_flags_of_a_spot_name_its_phase():
    spots = SimpleNamespace(
        is_moving=torch.tensor([False, True, False, True]),
        leads=torch.tensor([False, False, True, True]),
        missing=torch.tensor([0, 0, 0, 2]),
    )
    assert phase_of(spots).tolist() == [
        Phase.AT_REST,
        Phase.WITH_NETWORK,
        Phase.LED_BY_SPOTTER,
        Phase.MISSING,
    ]


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (("is_confident", "is_present"), [True, False, False, False]),  # a moving spot cannot have been there
        (("is_confident", "is_present", "is_new"), [True, True, False, False]),
        (("is_confident", "is_carried"), [True, True, True, True]),
        (("is_present", "is_new"), [False, False, False, False]),
    ],
)
def test_the_spotter_is_not_asked_where_the_place_is_beyond_doubt(facts, expected):
    assert is_beyond_doubt(PHASES, place_where(*facts)).tolist() == expected


@pytest.mark.parametrize(
    ("facts", "missing", "expected"),
    [
        (("is_present", "is_new"), 0, [True, True, False, False]),  # the spotter keeps what it finds
        (("is_present", "is_new"), 1, [True, True, True, True]),
        (("is_present",), 1, [True, False, False, False]),  # it may be a mark on the background
        (("is_present",), 1 + SpotConfig.patience, [True, True, True, True]),
    ],
)
def test_the_network_is_believed_against_the_spotter_only_on_evidence(facts, missing, expected):
    spots = SimpleNamespace(velocity=torch.ones(4, 2))
    found = SimpleNamespace(missing=torch.full((4,), missing))
    keeps_up = torch.zeros(4, dtype=torch.bool)
    assert is_believed(PHASES, spots, found, place_where(*facts), keeps_up, SpotConfig()).tolist() == expected
