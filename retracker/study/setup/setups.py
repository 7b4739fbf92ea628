"""A camera's setup: all that measuring needs to know of a video besides its tracks."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from os import PathLike

from retracker.media.timing import check_fps
from retracker.media.units import Axes, Scale, checked_smoothing, fitted_scale
from retracker.study.setup.placements import IDENTITY, UNPLACED, Finding, Placement, Similarity
from retracker.study.setup.rules import (
    Rest,
    Trial,
    check_switch,
    checked_confidence,
    checked_num_animals,
    checked_parts,
)
from retracker.study.setup.zones import Zone, checked_zones

IN_PIXELS = (
    "scale",
    "axes",
    "zones",
    "arena",
)  # the fields that hold for one video, and are placed in others
OF_ITS_VIDEO = ("follows_camera", "video", "video_sample", "video_height", "background")  # how that is done
METRES = {"µm": 1e-6, "mm": 1e-3, "cm": 1e-2, "m": 1.0, "km": 1e3, "in": 0.0254, "ft": 0.3048}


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
        body_parts: The names of the points that make an animal's body. Others, such as objects, are ignored.
        body_ends: The names of the two points between which its middle lies.
        darts: Whether a jump of the whole body is the animal's own move, and adds to its distance.
        num_animals: How many animals each video shows. If it has more tracks, these are joined.
        follows_camera: Whether the setup is placed in each video by matching its background. The scale then
            follows a camera that has moved, and the arena, the zones and the axes follow the box.
        video: The video that the pixels of this setup are of. The default is one that looks like most others.
        video_sample: A hash by which a saved setup knows that video from another of its name.
        video_height: The height of that video's frames.
        background: Its background as a JPEG. A saved setup has it, and so does not need the video.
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
    body_parts: Sequence[str] = ()
    body_ends: Sequence[str] = ()
    darts: bool | None = None
    num_animals: int | None = None
    follows_camera: bool = True
    video: str | PathLike | None = None
    video_sample: str | None = None
    video_height: int | None = None
    background: bytes | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "zones", checked_zones(self.zones))
        if self.smoothing is not None:
            object.__setattr__(self, "smoothing", checked_smoothing(self.smoothing))
        if self.fps is not None:
            check_fps(self.fps)
        if self.min_confidence is not None:
            checked_confidence(self.min_confidence)
        object.__setattr__(self, "body_parts", checked_parts(self.body_parts, "body_parts"))
        object.__setattr__(self, "body_ends", checked_parts(self.body_ends, "body_ends"))
        if len(self.body_ends) not in (0, 2):
            raise ValueError(f"body_ends: expected two different points, got {', '.join(self.body_ends)}")
        check_switch(self.darts, "darts")
        if self.num_animals is not None:
            object.__setattr__(self, "num_animals", checked_num_animals(self.num_animals))
        if self.background is not None and self.video_height is None:
            raise ValueError("background: expected video_height, too")


NO_SETUP = Setup()


def stated_in(setup: Setup) -> list[str]:
    """Name the fields that differ from their defaults."""
    return [name for name, value in vars(setup).items() if value != getattr(NO_SETUP, name)]


def taking(setup: Setup, names: Sequence[str], other: Setup) -> Setup:
    """Give a setup some fields of another."""
    return replace(setup, **{name: getattr(other, name) for name in names})


def without(setup: Setup, names: Sequence[str]) -> Setup:
    return taking(setup, names, NO_SETUP)


def overridden(setup: Setup, stated: Setup) -> Setup:
    """Replace those parts of a setup that another one states. Raises ValueError if they cannot fit."""
    pixel_aspect = setup.scale.pixel_aspect if setup.scale else 1
    if stated.scale and stated.scale.pixel_aspect == 1 != pixel_aspect:
        raise ValueError(f"the given scale is for square pixels, but the pixel aspect is {pixel_aspect:.4g}")
    if setup.scale and stated.scale:
        setup = rescaled(setup, stated.scale)
    return taking(setup, stated_in(stated), stated)


def rescaled(setup: Setup, scale: Scale | None) -> Setup:
    """Give a setup another scale. The speed of rest is converted to its unit."""
    before, after = (one or in_pixels(1.0) for one in (setup.scale, scale))
    if setup.rest is None or before.unit == after.unit:
        return replace(setup, scale=scale)
    factor = after.unit_per_px / before.unit_per_px  # the same number of pixels a second
    if "px" not in (before.unit, after.unit):
        # The same length was measured again, unless the former unit was a slip. Units differ by more than 2.
        exact = METRES[before.unit] / METRES[after.unit]
        factor = exact if 1 / 2 < factor / exact < 2 else factor
    return replace(
        setup, scale=scale, rest=replace(setup.rest, speed=float(f"{setup.rest.speed * factor:.6g}"))
    )


def in_pixels(pixel_aspect: float) -> Scale:
    """Make the scale of a setup that has none."""
    return Scale(unit_per_px=1.0, unit="px", pixel_aspect=pixel_aspect)


def with_pixel_aspect(setup: Setup, pixel_aspect: float) -> Setup:
    """Fit a project's setup to the pixels of a video, whose shape an older project does not know."""
    return replace(setup, scale=fitted_scale(setup.scale or in_pixels(pixel_aspect), pixel_aspect))


def has_unit(setup: Setup) -> bool:
    return setup.scale is not None and setup.scale.unit != "px"


def shapes_of(setup: Setup) -> list[Zone]:
    return [*setup.zones, setup.arena] if setup.arena else list(setup.zones)


def is_shared(setup: Setup) -> bool:
    """Tell whether a project's setup is that of a camera, rather than in the pixels of its only video."""
    return setup.video_height is not None


def follows_point(setup: Setup) -> bool:
    """Tell whether its origin is a tracked point, as for a camera that is carried."""
    return setup.axes is not None and isinstance(setup.axes.origin, str | int)


def is_in_pixels(setup: Setup) -> bool:
    """Tell whether a setup holds only while the camera stays where it is."""
    return has_unit(setup) or bool(shapes_of(setup)) or setup.axes is not None


def is_matched(setup: Setup) -> bool:
    """Tell whether a setup is to be placed by the background of each video."""
    return setup.follows_camera and is_in_pixels(setup) and not follows_point(setup)


def holds(setup: Setup, finding: Finding) -> bool:
    """Tell whether a setup's numbers can be trusted in a video. A bump or a mirror spares the scale."""
    if finding in (Finding.BUMPED, Finding.MIRRORED):
        return not (shapes_of(setup) or setup.axes)
    return finding not in UNPLACED or not is_in_pixels(setup)


def by_size(setup: Setup, height: int | None) -> Placement:
    """Place a setup in a video as if only the height of its frames differed."""
    return Placement.of(
        Similarity(height / setup.video_height) if height and setup.video_height else IDENTITY
    )


def with_default_axes(placed: Setup, drawn: Setup, placement: Placement, pixel_aspect: float) -> Setup:
    """If a placed setup has no axes, give it those of the video that it was ``drawn`` in."""
    if placed.axes is not None or drawn.video_height is None or placement.box == IDENTITY:
        return placed
    default = Setup(axes=Axes(origin=(0.0, float(drawn.video_height))))
    return replace(placed, axes=placed_setup(default, placement, pixel_aspect).axes)


def placed_setup(setup: Setup, placement: Placement, pixel_aspect: float) -> Setup:
    """Give a setup in the pixels of another video."""
    camera, box = placement.camera, placement.box
    scale, axes = setup.scale, setup.axes
    if scale is not None and scale.unit != "px" and camera != IDENTITY:
        ends = scale.ends and tuple(camera.of_position(xy, pixel_aspect) for xy in scale.ends)
        scale = replace(scale, unit_per_px=scale.unit_per_px / camera.zoom, ends=ends)
    if box == IDENTITY:
        return replace(setup, scale=scale)
    if axes is not None and not isinstance(axes.origin, str | int):
        axes = replace(axes, origin=box.of_position(axes.origin, pixel_aspect), tilt=axes.tilt + box.turn_deg)
    zones = [zone.placed(box, pixel_aspect) for zone in setup.zones]
    arena = setup.arena and setup.arena.placed(box, pixel_aspect)
    return replace(setup, scale=scale, axes=axes, zones=zones, arena=arena)
