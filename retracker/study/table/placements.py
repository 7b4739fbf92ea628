"""Where a camera's setup lies in one video."""

from cmath import phase
from dataclasses import dataclass
from math import degrees
from typing import TypeVar

import numpy as np

Places = TypeVar("Places", complex, np.ndarray)


@dataclass(frozen=True)
class Placement:
    """A similarity from one picture to another. Places are x + iy in square pixels, with y pointing down."""

    factor: complex = 1  # turns and zooms about the upper-left corner
    shift: complex = 0

    def __call__(self, places: Places) -> Places:
        return self.factor * places + self.shift

    @property
    def zoom(self) -> float:
        return abs(self.factor)

    @property
    def turn_deg(self) -> float:
        """Counter-clockwise, as the picture is seen."""
        return -degrees(phase(self.factor))

    def after(self, first: "Placement") -> "Placement":
        return Placement(self.factor * first.factor, self(first.shift))

    def inverse(self) -> "Placement":
        return Placement(1 / self.factor, -self.shift / self.factor)


UNMOVED = Placement()
