"""The settings of all stages together. Each stage's ``settings.py`` has their units and reasons.

Pixels are those of the working size. NCC is the normalised cross-correlation of a patch with a frame, from -1
to 1. Weights store these values; those that store none get the defaults, so a changed default changes them.
Sizes of windows, radii and the numbers of solvers are constants of their modules.

    model.tracking                                                       # the weights' own values
    retracker.track(model, video, queries, config={"verifier.enabled": False})
    python -m retracker.eval benchmark=synthetic_val tracking.verifier.enabled=false
"""

from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, fields, replace
from difflib import get_close_matches
from math import inf
from typing import Any, get_args

from retracker.models.settings import RedetectionConfig
from retracker.stages.dino.settings import DinoConfig
from retracker.stages.dots.settings import DotConfig
from retracker.stages.motion.settings import FlowConfig, MotionConfig
from retracker.stages.patches.settings import AlignmentConfig, PatchConfig
from retracker.stages.returns.settings import ReturnConfig
from retracker.stages.small_objects.settings import SpotConfig
from retracker.stages.turning.settings import TurningConfig
from retracker.stages.verifier.settings import VerifierConfig
from retracker.stages.visibility.settings import CutConfig, VisibilityConfig

LATER_SECTIONS = ("dino", "returns")  # than release 0.7.0
# A stage does nothing without these.
NEEDS = {
    "motion": ("patches",),  # their grey values, for its optical flow
    "spots": ("patches", "motion"),  # the frame at their finest size; the camera's motion
    "dots": ("patches",),
    "returns": ("patches",),  # their fit, by which the gate judges
    "verifier": ("patches", "motion"),  # their estimates, to compare with the network's
}


@dataclass(frozen=True, kw_only=True)
class TrackingConfig:
    """The settings of all stages. The defaults are those of weights that store none."""

    flow: FlowConfig = FlowConfig()
    motion: MotionConfig = MotionConfig()
    redetection: RedetectionConfig = RedetectionConfig()
    returns: ReturnConfig = ReturnConfig()
    patches: PatchConfig = PatchConfig()
    alignment: AlignmentConfig = AlignmentConfig()
    turning: TurningConfig = TurningConfig()
    spots: SpotConfig = SpotConfig()
    dots: DotConfig = DotConfig()
    verifier: VerifierConfig = VerifierConfig()
    visibility: VisibilityConfig = VisibilityConfig()
    cuts: CutConfig = CutConfig()
    dino: DinoConfig = DinoConfig()

    @property
    def needs_flow(self) -> bool:
        """Whether there are motion layers: their flow is computed from the grey values of the patches."""
        return self.is_on("motion")

    def is_on(self, stage: str) -> bool:
        """Whether a stage is enabled, and so are those that it needs."""
        return all(getattr(self, name).enabled for name in (stage, *NEEDS.get(stage, ())))

    def override(self, changes: TrackingConfig | Mapping[str, Any] | None) -> TrackingConfig:
        """Return a copy with some settings changed: ``{"motion.enabled": False}``, or nested mappings.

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
        """Return the plain values by stage and name."""
        return asdict(self)

    def to_stored(self) -> dict[str, dict[str, Any]]:
        """Return the values as weights store them, with the later sections only if they have been changed.

        Results and trainings are known by a hash of these values, which must stay that of release 0.7.0.
        """
        return {
            name: values
            for name, values in self.to_dict().items()
            if name not in LATER_SECTIONS or getattr(self, name) != getattr(TrackingConfig, name)
        }


Overrides = TrackingConfig | Mapping[str, Any] | None
# The type of every setting, by its full name.
SETTINGS = {
    f"{stage.name}.{setting.name}": setting.type
    for stage in fields(TrackingConfig)
    for setting in fields(getattr(TrackingConfig, stage.name))
}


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
        advice = f"did you mean {similar[0]}?" if similar else "docs/settings.md lists them"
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
