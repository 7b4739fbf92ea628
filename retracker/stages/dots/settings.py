"""The settings of dots."""

from dataclasses import dataclass

from retracker.ranges import Amount, Scale


@dataclass(frozen=True, kw_only=True)
class DotConfig:
    """Dots that are too small for the network. Needs ``patches.enabled``."""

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
