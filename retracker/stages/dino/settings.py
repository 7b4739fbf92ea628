"""The settings of the frames on which DINOv2 runs."""

from dataclasses import dataclass

from retracker.ranges import Amount, Count, Probability


@dataclass(frozen=True, kw_only=True)
class DinoConfig:
    """DINOv2 may run on only some frames. In between, its tokens follow the optical flow."""

    every: Count = 1  # DINOv2 runs on one frame in so many, counted from the first.
    # Grey levels by which a cell of the flow's grid must differ from what the flow has brought there since
    # DINOv2 last ran, to count as changed.
    changed_grey: Amount = 20.0
    # Share of changed cells above which DINOv2 runs on an extra frame, as it also does on one without
    # flow. Nearly all cuts change more, and one in fifty other frames.
    max_changed_share: Probability = 0.2


EVERY_FRAME = {"dino.every": 1}  # overrides whatever the weights store
