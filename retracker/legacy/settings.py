"""The settings of the stages that only packaged weights have."""

from dataclasses import dataclass

from retracker.ranges import Amount, Scale


@dataclass(frozen=True, kw_only=True)
class DotConfig:
    """Dots that are too small for the network (``dots.py``). Needs ``patches.enabled``."""

    enabled: bool = False  # off for weights that do not mention it
    # Pixels from a dot's centre to the ring that it is compared with. The network sees larger things itself.
    radius: Scale = 1.5
    # Grey levels by which a query must differ from that ring to be a dot.
    min_contrast: Amount = 8.0
    # Factor by which its contrast may grow with a ring twice as wide. Beyond it, it is part of a larger blob.
    max_growth: Amount = 2.5
    # Factor by which its contrast must exceed that of every place nearby: at its query, and later.
    first_margin: Amount = 2.0
    margin: Amount = 1.5
    # Share of its first contrast that it must keep.
    min_share: Amount = 0.35
    # Pixels by which the tracker may be off. Further away it has not slipped, but follows something else.
    max_slip: Amount = 32.0


@dataclass(frozen=True, kw_only=True)
class LookoutConfig:
    """The settings of ``spots`` that only weights with a lookout read (``lookout/step.py``)."""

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
