"""Where a setup lies in one video."""

from cmath import isfinite, phase
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from math import degrees
from typing import Any, NamedTuple

import numpy as np

MAX_ZOOM = 1000


@dataclass(frozen=True)
class Similarity:
    """A map from one image to another. Places are x + iy in square pixels, with y pointing down."""

    factor: complex = 1  # turns and zooms about the upper-left corner
    shift: complex = 0

    @staticmethod
    def from_json(numbers: Sequence[float]) -> Similarity:
        """Read the factor and the shift, each as two numbers. Raises ValueError or TypeError."""
        real, imag, x, y = numbers
        factor, shift = complex(real, imag), complex(x, y)
        if not (1 / MAX_ZOOM < abs(factor) < MAX_ZOOM and isfinite(shift)):
            raise ValueError(f"placement: expected a factor and a shift, got {numbers}")
        return Similarity(factor, shift)

    def to_json(self) -> list[float]:
        return [self.factor.real, self.factor.imag, self.shift.real, self.shift.imag]

    def __call__[Places: (complex, np.ndarray)](self, places: Places) -> Places:
        return self.factor * places + self.shift

    @property
    def zoom(self) -> float:
        return abs(self.factor)

    @property
    def turn_deg(self) -> float:
        """Counter-clockwise, as the image is seen."""
        return -degrees(phase(self.factor))

    def of_position(self, xy: Sequence[float | int], pixel_aspect: float) -> tuple[float, float]:
        """Map a position that is given in pixels of the video."""
        place = self(complex(xy[0] * pixel_aspect, xy[1]))
        return place.real / pixel_aspect, place.imag

    def after(self, first: Similarity) -> Similarity:
        return Similarity(self.factor * first.factor, self(first.shift))

    def inverse(self) -> Similarity:
        return Similarity(1 / self.factor, -self.shift / self.factor)


IDENTITY = Similarity()


class Finding(StrEnum):
    """What a video shows, compared with the background of its setup."""

    UNMOVED = "unmoved"  # nothing speaks of a move, although its frames may have another size
    MOVED = "moved"  # the camera has
    BOX_MOVED = "box_moved"  # within its surroundings
    BUMPED = "bumped"  # in the middle of the video; the placement is that of its longer part
    OTHER_BOX = "other_box"  # the box has another size, and its surroundings do not explain that
    MIRRORED = "mirrored"
    LOST = "lost"  # it has changed, and no fit is borne out


UNPLACED = Finding.OTHER_BOX, Finding.MIRRORED, Finding.LOST


class EndBump(NamedTuple):
    """Frames at the beginning or the end of a video, in some of which the camera or the box has moved."""

    first: int
    last: int
    motion: Similarity  # from the rest of the video to the frame at its very end

    @staticmethod
    def from_json(entries: Sequence[Any]) -> EndBump:
        """Raises ValueError or TypeError."""
        first, last, motion = entries
        return EndBump(int(first), int(last), Similarity.from_json(motion))

    def to_json(self) -> list[Any]:
        return [self.first, self.last, self.motion.to_json()]


@dataclass(frozen=True, kw_only=True)
class Placement:
    """The way from the pixels of a setup to those of a video."""

    camera: Similarity = IDENTITY  # which the scale follows
    box: Similarity = IDENTITY  # which the arena, the zones and the axes follow
    finding: Finding = Finding.UNMOVED
    basis: str = (
        ""  # a hash of what it was found from: the setup's background and shapes, and the chosen frames
    )
    end_bumps: tuple[EndBump, ...] = ()

    @staticmethod
    def of(similarity: Similarity, finding: Finding = Finding.UNMOVED) -> Placement:
        """Move the whole setup alike."""
        return Placement(camera=similarity, box=similarity, finding=finding)

    @staticmethod
    def from_json(entries: Mapping[str, Any]) -> Placement:
        """Raises ValueError, TypeError or KeyError."""
        return Placement(
            camera=Similarity.from_json(entries["camera"]),
            box=Similarity.from_json(entries["box"]),
            finding=Finding(entries["finding"]),
            basis=str(entries["basis"]),
            end_bumps=tuple(map(EndBump.from_json, entries.get("end_bumps", ()))),
        )

    def to_json(self) -> dict[str, Any]:
        entries = {"camera": self.camera.to_json(), "box": self.box.to_json()}
        bumps = {"end_bumps": [bump.to_json() for bump in self.end_bumps]} if self.end_bumps else {}
        return entries | {"finding": self.finding, "basis": self.basis} | bumps

    def after(self, first: Placement) -> Placement:
        return Placement(
            camera=self.camera.after(first.camera), box=self.box.after(first.box), finding=self.finding
        )

    def inverse(self) -> Placement:
        return Placement(camera=self.camera.inverse(), box=self.box.inverse())

    @property
    def keeps_scale(self) -> bool:
        """Whether moving it by hand leaves the scale, since the box does not go with its surroundings."""
        return self.finding in (Finding.BOX_MOVED, Finding.OTHER_BOX)

    def dragged(self, step: Similarity) -> Placement:
        camera = self.camera if self.keeps_scale else step.after(self.camera)
        return Placement(camera=camera, box=step.after(self.box), finding=self.finding)
