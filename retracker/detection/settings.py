"""The thresholds that decide a detector's tracks. Its file stores them, as they suit the net beside them.

The defaults are those of files that store none: to change a value for new detectors, set it under
``thresholds`` in ``configs/experiment/detector.yaml``. A new body gets the default ``CropSettings``.
"""

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any

# The lowest and the highest value of a setting: by its name, or else by its type.
RANGES = {
    "flow_window": (3, 100),
    "flow_return": (0, 100),
    "narrowing": (1, 4),
    "flow_weight": (0, 100),
    "octaves": (0, 4),
    "stiffness": (0.001, 1),
    "large_error": (0.001, 1),
}
RANGES_BY_TYPE = {int: (1, 100), float: (0, 1), bool: (False, True)}


@dataclass(frozen=True, kw_only=True)
class CropSettings:
    """How crops are cut. The net has learnt from such crops, so these stay with its body."""

    stiffness: float = 0.02  # of the prior on a fit's turn, relative to a whole body's say in it
    large_error: float = 0.2  # a pose error from which a crop tells little of where each part is
    distrust: float = 0.75  # exponent: the share of such a body's small size that is put down to its posture
    wide_length: int = 40  # px; a body is at least so long in a wide view


@dataclass(frozen=True, kw_only=True)
class FollowingSettings:
    """How animals are found and followed. Distances are in body lengths."""

    num_candidates: int = 4  # of a part in a frame
    peak_radius: int = 2  # cells around a peak that make one candidate
    seen: float = 0.3  # score from which a sighting is an animal
    sure: float = 0.6  # score below which something better is searched for
    better: float = 0.1  # by which that must be better
    aligned: float = 0.15  # a crop that is less off is not cut again
    max_looks: int = 3  # at one animal in one frame
    same_animal: float = 0.15  # median distance of two sightings' parts
    same_part: float = 0.0  # a sighting whose parts mostly lie so near to parts of another is its double
    same_place: float = 0.3  # of two centres
    min_centre: float = 0.1  # probability of a centre that is worth a look
    num_angles: int = 6  # in which a centre is tried
    octaves: int = 2  # of smaller and of larger sizes in which it is tried, as far as the body has such
    narrowing: float = 1.0  # of that range of sizes, once an animal is surely seen
    views_per_frame: int = 6  # of a search, on average: a small animal in a large frame has hundreds
    patience: int = 15  # frames for which a place without an animal is not tried again
    retries_after_loss: bool = False  # unless an animal has just vanished
    worth_carrying: float = 0.03  # probability from which the optical flow follows a candidate
    flow_window: int = 15  # px
    flow_levels: int = 2
    flow_return: float = 1.5  # px by which the flow back may miss the start


@dataclass(frozen=True, kw_only=True)
class DecodingSettings:
    """How a part's candidate is chosen. Distances are in body lengths, and a perfect fit is worth 1."""

    rounds: int = 3  # of belief propagation
    softening: float = 0.5  # exponent of the net's probabilities, which are too sure in a new video
    link_freedom: int = 4  # degrees, of the Student distribution of the offset between two linked parts
    link_floor: float = 0.01  # what the candidates of two linked parts are worth at least
    link_none: float = 0.2  # and if one of the parts is not seen
    step_floor: float = 0.02  # the same for a part in two frames
    step_none: float = 0.3
    time_weight: float = 0.5  # exponent: the net errs alike in neighbouring frames
    flow_weight: float = 2.0  # of a step that the optical flow confirms
    flow_error: float = 0.025
    exclusion: float = 0.95  # the share of its probability that a candidate loses if another part is there
    same_place: float = 0.02
    visible: float = 0.3  # confidence from which a point is called visible
    edge: float = 0.5  # from the border of the frame, within which an animal that vanishes has left it


@dataclass(frozen=True, kw_only=True)
class KeyframeSettings:
    """How keyframes change the tracks. Distances are in body lengths."""

    reach: int = 8  # frames before and after a keyframe in which the tracker offers its position
    far: float = 0.5  # from a keyframe; an animal that is farther, or not seen, is not told from others
    likely: float = 0.3  # probability from which a candidate can touch another animal
    touching: float = 0.25  # between the nearest points of two animals
    pause: int = 10  # frames within one touch in which the two may be apart


@dataclass(frozen=True, kw_only=True)
class DetectorSettings:
    following: FollowingSettings = FollowingSettings()
    decoding: DecodingSettings = DecodingSettings()
    keyframes: KeyframeSettings = KeyframeSettings()


def settings_of(values: Mapping[str, Mapping[str, Any]]) -> DetectorSettings:
    """From a file or a configuration. Raises ValueError for an unknown name, or a value out of range."""
    defaults = DetectorSettings()
    _check_names(values, defaults)
    groups = {name: group_of(name, own, getattr(defaults, name)) for name, own in values.items()}
    return DetectorSettings(**groups)


def group_of[Group](name: str, values: Mapping[str, Any], defaults: Group) -> Group:
    """One group of settings, checked as by ``settings_of``."""
    _check_names(values, defaults)
    for key, value in values.items():
        kind = type(getattr(defaults, key))
        low, high = RANGES.get(key, RANGES_BY_TYPE[kind])
        if type(value) not in (int, kind) or not low <= value <= high:
            expected = {int: "a whole number", float: "a number", bool: "a truth value"}[kind]
            raise ValueError(f"{name}.{key}: expected {expected} from {low} to {high}, got {value}")
    return type(defaults)(**values)


def _check_names(values: object, group: Any) -> None:
    known = [field.name for field in fields(group)]
    if not isinstance(values, Mapping):
        raise ValueError(f"expected settings with the names {', '.join(known)}, got {values}")
    if unknown := [name for name in values if name not in known]:
        raise ValueError(f"a detector has no setting {unknown[0]!r}, but {', '.join(known)}")
