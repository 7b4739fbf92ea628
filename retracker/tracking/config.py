"""Every threshold of the tracker, by stage of ``pipeline.py``, with its unit and its reason.

Pixels are those of the working size. NCC is the normalised cross-correlation of a patch with a frame, from -1
to 1. Weights store these values; those that store none get the defaults, so a changed default changes them.
The numerical settings of solvers, such as window sizes and damping, are constants of their modules.

    model.tracking                                                       # the weights' own values
    retracker.track(model, video, queries, config={"verifier.enabled": False})
    python -m retracker.eval benchmark=synthetic_val tracking.verifier.enabled=false
"""

from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, fields, replace
from difflib import get_close_matches
from math import inf
from typing import Annotated, Any, get_args

# The lowest and the highest value that a setting may have.
Probability = Annotated[float, 0, 1]
NCC = Annotated[float, -1, 1]
Amount = Annotated[float, 0, inf]
Scale = Annotated[float, 0.01, inf]
Count = Annotated[int, 1, 1000]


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
    """Lost points move with the surface they lie on (``motion_layers.py``). Needs ``patches.enabled``."""

    enabled: bool = False  # off for weights that do not mention it; ``model.motion_layers`` in yaml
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


@dataclass(frozen=True, kw_only=True)
class RedetectionConfig:
    """Where the network starts its search for a lost point (``Choice`` in ``models/tracker.py``)."""

    enabled: bool = True  # only networks with ``choice.redetect`` have this stage
    # Probability of being visible below which a point is lost, and its previous position is a poor start.
    lost_probability: Probability = 0.3
    # Cells: scale of the prior around the previous position. Of two similar places the nearer one wins.
    prior_cells: Scale = 3.0
    # Logits by which a cell may stay below the dustbin and still be tried; refinement rejects wrong ones.
    dustbin_margin: Amount = 3.5
    # Cells: scale of such a prior for certain matches, of any point. One far away must then beat the best
    # cell nearby by as much as the prior asks. None: any certain match wins, a look-alike too.
    rival_cells: Scale | None = None
    # Cells per frame up to which a point is expected to keep its velocity, so that look-alikes which cross
    # each go their way. A larger step was rather a re-detection. 0: it is expected where it was.
    max_speed_cells: Amount = 0.0
    # Probability of being visible above which its velocity counts.
    moving_probability: Probability = 0.5


@dataclass(frozen=True, kw_only=True)
class PatchConfig:
    """Which alignment of a point's patch of grey values to trust, and when to renew it (``patches.py``)."""

    enabled: bool = True  # ``subpixel=False`` switches it off, too
    # Carry each patch's scale, rotation and motion from frame to frame; else it starts upright in each.
    follow: bool = False  # off for weights that do not mention it; ``model.follow_patches`` in yaml
    # Gauss-Newton steps per frame and size. A followed patch starts close to its solution, and needs fewer.
    rounds: Count = 3
    upright_rounds: Count = 6
    # NCC above which a followed patch knows better than the network where its point is.
    min_ncc: NCC = 0.8
    # NCC above which it counts as found even if alignment cannot improve on its start, as in a still video.
    in_place_ncc: NCC = 0.93
    # NCC above which it is certain: it makes its point visible, and may be renewed.
    certain_ncc: NCC = 0.9
    # NCC at the place to which it was moving, above which it is aligned though the network sees no point:
    # under zoom and rotation the network's template stops fitting before the patch does.
    keep_occluded_ncc: NCC = 0.8
    # NCC by which that place must beat the network's position. With less, points stick to their occluders.
    motion_start_margin: Amount = 0.25
    # Above ``in_place_ncc`` no such margin is left, so it also wins if its 1 - NCC is so many times smaller.
    motion_start_ratio: Amount = 3.0
    # Share of its first area below which a patch covers too few pixels to be precise, and is renewed.
    renew_area: Amount = 0.5
    # Leave out the part of a query's patch that lies beyond the frame, and renew no patch there. Otherwise
    # the border repeats, and the patch stops fitting when its point moves inwards.
    crop_at_border: bool = False


@dataclass(frozen=True, kw_only=True)
class AlignmentConfig:
    """When least-squares matching has converged on the right place (``alignment.py``)."""

    # Pixels of the size that is aligned. A patch that moves farther has found something else.
    max_shift: Amount = 3.5
    # NCC below which the result is a chance fit.
    min_ncc: NCC = 0.6
    # Factors by which one alignment may change a patch's area. Beyond them it has collapsed or diverged.
    min_area_change: Amount = 0.1
    max_area_change: Amount = 6.0


@dataclass(frozen=True, kw_only=True)
class TurningConfig:
    """Templates turn with their points (``turning.py``). Probabilities of being visible are the network's."""

    enabled: bool = True  # only weights with a steerer have this stage
    # Cosine by which a point's centre cell must fit better at another angle, for its angle to be estimated.
    min_gain: Amount = 0.05
    # Cosine between that cell and the query's below which the point's look has changed, and is renewed.
    min_likeness: NCC = 0.8
    # Mean cosine by which another angle must beat the upright one until the point is known to turn: the
    # first look is exact, and the turned ones are estimates.
    upright_bonus: Amount = 0.075
    # Probability that a point turns by one step of the steerer between two frames, and to any given angle.
    step_probability: Probability = 0.3
    leap_probability: Probability = 1e-7
    # Logits per unit of the mean cosine between a turned template and the frame.
    sharpness: Amount = 40.0
    # Probability of being visible above which a point's look enters its mean, and its angle counts as seen.
    renew_probability: Probability = 0.55
    # Share by which one frame changes that mean.
    renew_rate: Probability = 0.06
    # Share of the mean in the templates. The rest is the first look, which pulls a drifting point back.
    mean_share: Probability = 0.5
    # Frames in which a point must have been seen turned to be known to turn. Others are looked for upright:
    # each further angle is a further chance of a false match.
    turned_frames: Count = 3
    # Probability of being visible below which a point is lost.
    lost_probability: Probability = 0.2
    # Frames for which a point that turns must be lost to forget what it last looked like: that is at another
    # angle, or of the place where it slipped off. None: it never forgets.
    forget_frames: Count | None = None
    # Share by which each further such frame takes its mean back to the first look.
    forget_rate: Probability = 0.15
    # Frames between two searches for a lost point that turns.
    search_every: Count = 3
    # Cells by which that search widens in each frame for which the point is lost. A look-alike further away
    # fits as well as the point itself, and better while that is half hidden.
    search_speed: Scale = 1.0
    # What a place loses in that search, of the sum of two cosines, per logarithm of its distance in cells.
    distance_cost: Amount = 0.05


@dataclass(frozen=True, kw_only=True)
class SpotConfig:
    """Small things that move against their ground (``spots.py``). Needs ``motion.enabled``."""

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
    # Pixels of the working size within which a point counts as having stayed at its origin. Only there is the
    # lookout asked (``departures.py``): elsewhere it would take a limb that moves for a thing that has left.
    max_slip: Amount = 4.0
    # Length in RGB by which a point must differ from its query for the lookout to be asked.
    min_departure: Amount = 10.0
    # Share of that difference below which some circle around the point must stay, too. The lookout is trained
    # on such places alone.
    max_circle_change: Amount = 0.35
    # Odds from which the lookout is believed. A false alarm costs a point that the network had right.
    departure_odds: Scale = 3.0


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
class VerifierConfig:
    """The learned check of each track (``models/verifier.py``). Needs ``motion.enabled``."""

    enabled: bool = True  # only weights with a verifier have this stage
    # Times 1 - NCC: the largest share of the way from the patch's position to the network's. A patch that
    # fits perfectly is more precise than the network, and keeps its position.
    max_blend: Amount = 30.0


@dataclass(frozen=True, kw_only=True)
class VisibilityConfig:
    """What is reported as visible (``visibility.py``)."""

    # Probability above which the network sees a point, so that its patch is aligned, and below which the
    # verifier vetoes it. Chosen for each set of weights; ``model.visible_threshold`` in yaml.
    threshold: Probability = 0.2
    # Replaces ``threshold`` in what is reported, while positions and confidence stay the same: 0 shows every
    # point, 1 none after its query. It is the ``visible_threshold`` of ``track``, and turns ``cuts`` off.
    report_threshold: Probability | None = None
    # Factor on the odds of that threshold for the verifier's veto: 4 makes 0.35 of 0.12. A verifier that
    # knows of look-alikes is worth hearing sooner.
    veto_odds: Scale = 1.0
    # Confidence of a point whose patch is certain, at least: about how often such a point is right.
    patch_confidence: Probability = 0.9
    # The network's probability of occlusion above which a hidden point is called occluded, not lost. It
    # only chooses between these two reasons, so the more probable one is named.
    occluded_probability: Probability = 0.5


@dataclass(frozen=True, kw_only=True)
class CutConfig:
    """Hard cuts between shots, found by ``cuts.py``. Only ``track`` hides points behind them."""

    enabled: bool = True  # whether points are hidden; cuts are listed in either case
    # Share of the colour histogram that must change. Neighbouring frames typically differ by 0.03 and at
    # most by 0.22; those of different videos by 0.77.
    colour_distance: Probability = 0.2
    # Mean NCC of the frames' tiles from which they show the same scene, in which only the light has changed.
    same_structure: NCC = 0.8
    # Grey levels. Tiles with a smaller deviation look alike everywhere, and do not count.
    flat_deviation: Amount = 3.0
    # Frames within which the image must return for the change to be a flash.
    flash_frames: Count = 4
    # Behind a cut, a point stays hidden until it exceeds this confidence in so many frames in a row: in an
    # unrelated shot, single frames do so by chance.
    return_confidence: Probability = 0.5
    return_frames: Count = 3


@dataclass(frozen=True, kw_only=True)
class TrackingConfig:
    """The settings of all stages. The defaults are those of weights that store none."""

    flow: FlowConfig = FlowConfig()
    motion: MotionConfig = MotionConfig()
    redetection: RedetectionConfig = RedetectionConfig()
    patches: PatchConfig = PatchConfig()
    alignment: AlignmentConfig = AlignmentConfig()
    turning: TurningConfig = TurningConfig()
    spots: SpotConfig = SpotConfig()
    dots: DotConfig = DotConfig()
    verifier: VerifierConfig = VerifierConfig()
    visibility: VisibilityConfig = VisibilityConfig()
    cuts: CutConfig = CutConfig()

    @property
    def needs_flow(self) -> bool:
        """Whether there are motion layers: their flow is computed from the grey values of the patches."""
        return self.motion.enabled and self.patches.enabled

    def override(self, changes: "TrackingConfig | Mapping[str, Any] | None") -> "TrackingConfig":
        """A copy with some settings changed: ``{"motion.enabled": False}``, or the same as nested mappings.

        A whole ``TrackingConfig`` replaces all of them. Raises ValueError for an unknown name, and for a
        value of the wrong kind or out of range.
        """
        config = self
        for name, value in flatten(changes.to_dict() if isinstance(changes, TrackingConfig) else changes):
            check_setting(name, value)
            stage, setting = name.split(".")
            config = replace(config, **{stage: replace(getattr(config, stage), **{setting: value})})
        return config

    def to_dict(self) -> dict[str, dict[str, Any]]:
        """Plain values by stage and name, as weights and snapshots store them."""
        return asdict(self)


Overrides = TrackingConfig | Mapping[str, Any] | None
# The type of every setting, by its full name.
SETTINGS = {
    f"{stage.name}.{setting.name}": setting.type
    for stage in fields(TrackingConfig)
    for setting in fields(getattr(TrackingConfig, stage.name))
}
# Keys of a network's configuration that stand for settings. Its section ``tracking`` goes before them.
SHORTHANDS = {
    "visible_threshold": "visibility.threshold",
    "follow_patches": "patches.follow",
    "motion_layers": "motion.enabled",
}


def complete_settings(given: Mapping[str, Any] | None) -> dict[str, dict[str, Any]]:
    """The section ``tracking`` to store with weights: every setting, so that new defaults cannot change them.

    Those that have a shorthand are left to it, unless they are ``given``.
    """
    stored = TrackingConfig().override(given).to_dict()
    for name in set(SHORTHANDS.values()) - dict(flatten(given)).keys():
        stage, setting = name.split(".")
        del stored[stage][setting]
    return stored


def flatten(values: Mapping[str, Any] | None, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """The values of nested mappings, each with its dotted name."""
    if not isinstance(values, Mapping | None):
        raise ValueError(f"tracking: expected settings by name, such as motion.enabled, got {values!r}")
    for key, value in (values or {}).items():
        if isinstance(value, Mapping):
            yield from flatten(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


def check_setting(name: str, value: object) -> None:
    """Raise ValueError unless there is a setting of this name, and it can have this value."""
    if name not in SETTINGS:
        similar = get_close_matches(name, SETTINGS, n=1, cutoff=0.4)
        advice = f"did you mean {similar[0]}?" if similar else "retracker/tracking/config.py lists them"
        raise ValueError(f"tracking.{name}: there is no such setting; {advice}")
    kind = SETTINGS[name]
    if kind is bool:
        if not isinstance(value, bool):
            raise ValueError(f"tracking.{name}: expected true or false, got {value!r}")
        return
    if type(None) in get_args(kind):
        if value is None:
            return
        kind = get_args(kind)[0]
    number, lowest, highest = get_args(kind)
    is_number = isinstance(value, int if number is int else int | float) and not isinstance(value, bool)
    if not (is_number and lowest <= value <= highest):
        noun = "a whole number" if number is int else "a number"
        limits = f"of {lowest} or more" if highest == inf else f"from {lowest} to {highest}"
        raise ValueError(f"tracking.{name}: expected {noun} {limits}, got {value!r}")
