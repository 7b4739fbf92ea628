"""The settings of the lookout, which are part of the section ``spots``."""

from dataclasses import dataclass

from retracker.ranges import Amount, Scale


@dataclass(frozen=True, kw_only=True)
class LookoutConfig:
    """The settings of ``spots`` that only weights with a lookout read."""

    # Pixels of the working size within which a point counts as having stayed at its origin. Only there is the
    # lookout asked: elsewhere it would take a limb that moves for a thing that has left.
    max_slip: Amount = 4.0
    # Length in RGB by which a point must differ from its query for the lookout to be asked.
    min_departure: Amount = 10.0
    # Share of that difference below which some circle around the point must stay, too. The lookout is trained
    # on such places alone.
    max_circle_change: Amount = 0.35
    # Odds from which the lookout is believed. A false alarm costs a point that the network had right.
    departure_odds: Scale = 3.0
