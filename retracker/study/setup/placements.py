"""Where a camera's setup lies in one video."""

from cmath import isfinite, phase
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from math import degrees
from operator import index
from typing import Any

import numpy as np

from retracker.media.units import Axes

MAX_ZOOM = 1000


@dataclass(frozen=True)
class Placement:
    """A similarity from one picture to another. Places are x + iy in square pixels, with y pointing down."""

    factor: complex = 1  # turns and zooms about the upper-left corner
    shift: complex = 0

    @staticmethod
    def from_json(numbers: Sequence[float]) -> Placement:
        """Read the factor and the shift, each as two numbers. Raises ValueError or TypeError."""
        real, imag, x, y = numbers
        factor, shift = complex(real, imag), complex(x, y)
        if not (1 / MAX_ZOOM < abs(factor) < MAX_ZOOM and isfinite(shift)):
            raise ValueError(f"placement: expected a factor and a shift, got {numbers}")
        return Placement(factor, shift)

    def to_json(self) -> list[float]:
        return [self.factor.real, self.factor.imag, self.shift.real, self.shift.imag]

    def __call__[Places: (complex, np.ndarray)](self, places: Places) -> Places:
        return self.factor * places + self.shift

    @property
    def zoom(self) -> float:
        return abs(self.factor)

    @property
    def turn_deg(self) -> float:
        """Counter-clockwise, as the picture is seen."""
        return -degrees(phase(self.factor))

    def of_position(self, xy: Sequence[float | int], pixel_aspect: float) -> tuple[float, float]:
        """Place a position that is given in pixels of the video."""
        place = self(complex(xy[0] * pixel_aspect, xy[1]))
        return place.real / pixel_aspect, place.imag

    def of_axes(self, axes: Axes, pixel_aspect: float) -> Axes:
        if isinstance(axes.origin, str | int):  # it follows a point
            return axes
        return replace(
            axes, origin=self.of_position(axes.origin, pixel_aspect), tilt=axes.tilt + self.turn_deg
        )

    def after(self, first: Placement) -> Placement:
        return Placement(self.factor * first.factor, self(first.shift))

    def inverse(self) -> Placement:
        return Placement(1 / self.factor, -self.shift / self.factor)


UNMOVED = Placement()


class Placing(StrEnum):
    """How far a video has come with finding its setup's place."""

    WAITING = "waiting"
    UNMOVED = "unmoved"
    MOVED = "moved"
    LOST = "lost"  # its picture does not match


@dataclass(frozen=True, kw_only=True)
class Camera:
    """Which setup a video shares, and how that lies in it."""

    key: str
    picture: str  # the sample of the video in which the setup was made; empty if that is not known
    height: int  # of that video's frames
    follows: bool = True  # whether the setup is placed by matching
    placing: Placing = Placing.WAITING
    found: Placement = UNMOVED  # from the picture; until it is found, by the sizes of the frames
    dragged: Placement = UNMOVED  # from there, by the user

    @staticmethod
    def from_json(about: Mapping[str, Any]) -> Camera:
        return Camera(
            key=str(about["key"]),
            picture=str(about["picture"]),
            height=max(1, index(about["height"])),
            follows=about["follows"] is True,
            placing=Placing(about["placing"]),
            found=Placement.from_json(about["found"]),
            dragged=Placement.from_json(about["dragged"]),
        )

    def to_json(self) -> dict[str, Any]:
        return vars(self) | {"found": self.found.to_json(), "dragged": self.dragged.to_json()}

    @property
    def placement(self) -> Placement:
        return self.dragged.after(self.found)

    @property
    def is_dragged(self) -> bool:
        return self.dragged != UNMOVED

    @property
    def is_waiting(self) -> bool:
        """Whether it is to be matched. The user has put a dragged setup in its place already."""
        return self.follows and self.placing is Placing.WAITING and not self.is_dragged

    def unplaced(self, height: int) -> Camera:
        """Put the setup into a video as if only the height of its frames differed from the picture's."""
        return replace(self, placing=Placing.WAITING, found=Placement(height / self.height), dragged=UNMOVED)
