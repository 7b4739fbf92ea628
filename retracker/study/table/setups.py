"""A camera's setup: all that measuring needs to know of a video besides its tracks."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from retracker.media.timing import check_fps
from retracker.media.units import Axes, Scale, checked_smoothing
from retracker.study.table.measuring import Measuring
from retracker.study.table.zones import Zone, checked_zones


@dataclass(frozen=True, kw_only=True)
class Setup:
    """How the videos of one camera are measured.

    Attributes:
        scale: The size of a pixel. Without it, lengths are in pixels.
        axes: The coordinate system. The default starts at the lower-left corner, with y pointing up.
        fps: The rate at which the camera filmed, if the times of the tracks are missing or wrong.
        smoothing: As for ``measure``. A path is fitted to twice as many frames, less one.
        zones: Each a ``Polygon`` or a ``Circle``.
    """

    scale: Scale | None = None
    axes: Axes | None = None
    fps: float | int | None = None
    smoothing: int | None = None
    zones: Sequence[Zone] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "zones", checked_zones(self.zones))
        if self.smoothing is not None:
            object.__setattr__(self, "smoothing", checked_smoothing(self.smoothing))
        if self.fps is not None:
            check_fps(self.fps)


def overridden(setup: Setup, stated: Setup) -> Setup:
    """Replace those parts of a setup that another one states. Raises ValueError if they cannot fit."""
    pixel_aspect = setup.scale.pixel_aspect if setup.scale else 1
    if stated.scale and stated.scale.pixel_aspect == 1 != pixel_aspect:
        raise ValueError(f"the given scale is for square pixels, but the pixel aspect is {pixel_aspect:.4g}")
    return Setup(**vars(setup) | {name: value for name, value in vars(stated).items() if value})


def stored_setup(about: Mapping[str, Any], pixel_aspect: float) -> Setup:
    """Read the setup from what a project of the browser app says of a video."""
    # A result may number its points otherwise than the app does, so their names come first.
    names = {point["id"]: point["name"] or point["id"] for point in about.get("points", ())}
    measuring = Measuring().updated(about.get("measuring", {}), names)
    scale = None
    if about.get("ruler"):
        scale = Scale.between(**about["ruler"], pixel_aspect=pixel_aspect)
    elif pixel_aspect != 1:
        scale = Scale(unit_per_px=1.0, unit="px", pixel_aspect=pixel_aspect)

    axes = measuring.axes
    if axes is not None and isinstance(axes.origin, int):
        axes = replace(axes, origin=names[axes.origin])
    return Setup(
        scale=scale, axes=axes, fps=measuring.fps, smoothing=measuring.smoothing, zones=measuring.zones
    )
