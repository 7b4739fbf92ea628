"""The settings of the search for lost points in the whole frame."""

from dataclasses import dataclass

from retracker.ranges import Amount, Count, Probability


@dataclass(frozen=True, kw_only=True)
class ReturnConfig:
    """The search for lost points anywhere in the frame. Needs ``patches.enabled``."""

    enabled: bool = True  # only weights with a gate have this stage
    # Confidence above which the first result stands, although its point was hidden in the last frame.
    found_confidence: Probability = 0.85
    # Cosine that a place loses for each unit of log(1 + distance / 24 pixels) from where the point is
    # expected. Of two equal places, the nearer one is proposed.
    distance_cost: Amount = 0.005
    # The gate's probability that a proposal is right, above which it gets a second start, which takes time.
    try_probability: Probability = 0.2
    # The gate's probability above which the point goes on from the second start. At 0.75, a wrong position
    # costs three times as much as a point that stays lost.
    accept_probability: Probability = 0.75
    # Cosine by which DINOv2's best match must beat the expected place for a hidden point to be reported
    # there. It is still looked for where it is expected. None: it is reported where it is expected.
    report_gain: Amount | None = None
    # Frames for which it must have been hidden before that.
    report_after: Count = 3
    # As ``distance_cost``, for that match. No gate checks it, so a far one must be clearly better.
    report_distance_cost: Amount = 0.02
