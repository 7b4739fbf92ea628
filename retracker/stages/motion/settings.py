"""The settings of the optical flow and of motion layers."""

from dataclasses import dataclass

from retracker.ranges import Amount, Probability, Scale


@dataclass(frozen=True, kw_only=True)
class FlowConfig:
    """The optical flow of a fixed grid, to which motion layers are fitted (``flow.py``)."""

    # (Grey levels per pixel) squared, the smaller eigenvalue of a window's structure tensor. Below it the
    # window is flat, or shows a single edge along which it could slide.
    min_texture: Amount = 0.1
    # Pixels by which the flow backward and then forward may miss its start; more means an occlusion.
    max_cycle_error: Amount = 3.0
    # Share of the cells that must pass that check, or the frame has no flow: so many pass by chance at a cut.
    min_valid_share: Probability = 0.05


@dataclass(frozen=True, kw_only=True)
class MotionConfig:
    """Lost points move with the surface they lie on. Needs ``patches.enabled``."""

    enabled: bool = True
    # Confidence below which a point is looked for where its layer has taken it, not where it was last found.
    lost_confidence: Probability = 0.35
    # Confidence above which the tracked position replaces the layer's. It is high, because a point that is
    # dragged along by an occluder is still fairly confident.
    trust_confidence: Probability = 0.85
    # The same where the layer is not reliable, and so has little to offer.
    trust_confidence_without_layer: Probability = 0.5
    # Pixels per frame by which a point may differ from its layer and still move with it: the flow's noise.
    tolerance: Amount = 1.5
    # Frames in which the point moved with its layer, less those in which it did not, above which the layer
    # is reliable. Points on small objects stay below it, and are not left behind with the background.
    reliable_votes: Amount = 0.5
    # Share of those votes that is kept from frame to frame, so that about the last 20 frames count.
    vote_decay: Probability = 0.95
    # Pixels from a point at which the flow counts a quarter: an affine motion only holds nearby.
    reach: Scale = 64.0
    # Share by which one frame changes a layer's mask, so that a single bad flow does not erase it.
    mask_rate: Probability = 0.3
    # Keep uncertain points that leave their layer from remembering what they see, which is often an occluder.
    # An animal that sets off after a rest leaves its layer, too, and then loses its points.
    forget_occluders: bool = True
