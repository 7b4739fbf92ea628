"""A camera's setup: all that measuring needs to know of a video besides its tracks."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from os import PathLike

from retracker.media.timing import check_fps
from retracker.media.units import Axes, Scale, checked_smoothing
from retracker.study.setup.placements import UNMOVED, Placement
from retracker.study.setup.rules import Rest, Trial, checked_confidence
from retracker.study.setup.zones import Zone, checked_zones


@dataclass(frozen=True, kw_only=True)
class Setup:
    """How the videos of one camera are measured.

    Attributes:
        scale: The size of a pixel. Without it, lengths are in pixels.
        axes: The coordinate system. The default starts at the lower-left corner, with y pointing up.
        fps: The rate at which the camera filmed, if the times of the tracks are missing or wrong.
        smoothing: As for ``measure``. A path is fitted to twice as many frames, less one.
        zones: Each a ``Polygon`` or a ``Circle``. Those of one name are one zone.
        arena: A ``Polygon`` or a ``Circle``, outside which a position counts as not seen.
        trial: Which part of each video is measured. The default is all of it.
        rest: If given, each row has the time at rest.
        min_confidence: The likelihood below which a position of DeepLabCut or SLEAP counts as not seen. The
            default is 0.6.
        video: The video that the pixels of this setup are of. If given, the setup is placed in each of the
            others by matching their backgrounds, and so follows a camera that has moved.
        video_sample: A hash by which a saved setup knows that video from another of its name.
    """

    scale: Scale | None = None
    axes: Axes | None = None
    fps: float | int | None = None
    smoothing: int | None = None
    zones: Sequence[Zone] = ()
    arena: Zone | None = None
    trial: Trial | None = None
    rest: Rest | None = None
    min_confidence: float | int | None = None
    video: str | PathLike | None = None
    video_sample: str | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "zones", checked_zones(self.zones))
        if self.smoothing is not None:
            object.__setattr__(self, "smoothing", checked_smoothing(self.smoothing))
        if self.fps is not None:
            check_fps(self.fps)
        if self.min_confidence is not None:
            checked_confidence(self.min_confidence)


def overridden(setup: Setup, stated: Setup) -> Setup:
    """Replace those parts of a setup that another one states. Raises ValueError if they cannot fit."""
    pixel_aspect = setup.scale.pixel_aspect if setup.scale else 1
    if stated.scale and stated.scale.pixel_aspect == 1 != pixel_aspect:
        raise ValueError(f"the given scale is for square pixels, but the pixel aspect is {pixel_aspect:.4g}")
    return replace(setup, **{name: value for name, value in vars(stated).items() if value not in (None, ())})


def left_by(stated: Setup, setup: Setup) -> Setup:
    """Select the parts of a setup that another one does not replace."""
    return Setup(
        **{name: value for name, value in vars(setup).items() if getattr(stated, name) in (None, ())}
    )


def shapes_of(setup: Setup) -> list[Zone]:
    return [*setup.zones, setup.arena] if setup.arena else list(setup.zones)


def is_in_pixels(setup: Setup) -> bool:
    """Tell whether a setup holds only for one picture."""
    has_scale = setup.scale is not None and setup.scale.unit != "px"
    return has_scale or bool(shapes_of(setup)) or setup.axes is not None


def placed_setup(setup: Setup, placement: Placement, pixel_aspect: float) -> Setup:
    if placement == UNMOVED:
        return setup
    scale = setup.scale
    if scale is not None and scale.unit != "px":
        scale = replace(scale, unit_per_px=scale.unit_per_px / placement.zoom)
    return replace(
        setup,
        scale=scale,
        axes=setup.axes and placement.of_axes(setup.axes, pixel_aspect),
        zones=[zone.placed(placement, pixel_aspect) for zone in setup.zones],
        arena=setup.arena and setup.arena.placed(placement, pixel_aspect),
    )
