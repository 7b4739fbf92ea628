"""The settings of small objects, which configurations call ``spots``."""

from dataclasses import dataclass

from retracker.ranges import NCC, Amount, Count, Probability
from retracker.stages.lookout.settings import LookoutConfig


@dataclass(frozen=True, kw_only=True)
class SpotConfig(LookoutConfig):
    """Small things that move against their ground. Needs ``motion.enabled``."""

    enabled: bool = True  # only weights with a spotter have this stage
    # Length in RGB by which a query must stand out on nearly all sides to be a spot.
    min_isolation: Amount = 30.0
    # Share of its contrast by which a spot's place must change from frame to frame: then it has moved.
    min_change: Amount = 0.2
    # The same share, by which the ground around it may change. Beyond it the spot is part of something
    # larger, which the network follows better.
    max_ground_change: Amount = 0.15
    # NCC above which a patch still holds a resting spot, though its place has changed since the last frame:
    # under zoom and parallax the ground does not move with the camera. None: patches have no say.
    held_ncc: NCC | None = None
    # Share of a spot's contrast from which it counts as present at a place.
    min_presence: Amount = 0.35
    # The spotter's probability above which it has found its spot.
    found_probability: Probability = 0.5
    # Radii within which network and spotter agree; the network's position is then the more precise.
    agreement: Amount = 1.5
    # Confidence above which a network that moves along is believed, though the spot is not seen there.
    trust_confidence: Probability = 0.6
    # Share of its contrast below which a spot's place is unchanged: it rests, or the video repeats a frame.
    repeat_change: Amount = 0.08
    # Share of its probability that such a spot keeps, so that before long the network alone vouches for it.
    rest_decay: Probability = 0.85
    # Radii per frame above which a spot that was found is looked for in the next frame, too.
    min_speed: Amount = 0.5
    # Frames for which a spot that has vanished is looked for along its last course.
    patience: Count = 12
    # The same for one that was slow. It is rather covered than gone, and the network finds it again.
    patience_at_rest: Count = 2
    # Pixels. Where the spotter's narrow window spans this many, its wide one is not needed.
    far_enough: Amount = 280.0
