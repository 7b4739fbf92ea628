"""The settings of which frames are DINOv2's keyframes."""

from dataclasses import dataclass

from retracker.ranges import Amount, Count, Probability


@dataclass(frozen=True, kw_only=True)
class DinoConfig:
    """DINOv2 may run on only some frames, its keyframes. In between, its tokens follow the optical flow."""

    every: Count = 1  # One frame in so many, counted from the first, is a keyframe of DINOv2.
    # Grey levels by which a cell of the flow's grid must differ from what the flow has brought there since
    # DINOv2's last keyframe, to count as changed.
    changed_grey: Amount = 20.0
    # Share of changed cells above which a frame becomes an extra keyframe of DINOv2, as one without flow
    # also does. Nearly all cuts change more, and one in fifty other frames.
    max_changed_share: Probability = 0.2


EVERY_FRAME = {"dino.every": 1}  # overrides whatever the weights store
