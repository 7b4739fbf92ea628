"""The settings of how often DINOv2 looks at a frame."""

from dataclasses import dataclass

from retracker.ranges import Amount, Count, Probability


@dataclass(frozen=True, kw_only=True)
class DinoConfig:
    """DINOv2 may look at only some frames. In between, its tokens follow the optical flow."""

    every: Count = 1  # DINOv2 looks at one frame in so many, counted from the first
    # Grey levels by which a cell of the flow's grid must differ from what the flow has brought there since
    # the last look, to count as changed.
    changed_grey: Amount = 20.0
    # Share of changed cells above which DINOv2 looks out of turn, as it also does in a frame without flow.
    # Nearly all cuts change more, and one in fifty other frames.
    max_changed_share: Probability = 0.2


EVERY_FRAME = {"dino.every": 1}  # overrides whatever the weights store
