"""The settings of the verifier."""

from dataclasses import dataclass

from retracker.ranges import Amount


@dataclass(frozen=True, kw_only=True)
class VerifierConfig:
    """The learned check of each track. Needs ``motion.enabled``."""

    enabled: bool = True  # only weights with a verifier have this stage
    # Times 1 - NCC: the largest share of the way from the patch's position to the network's. A patch that
    # fits perfectly is more precise than the network, and keeps its position.
    max_blend: Amount = 30.0
