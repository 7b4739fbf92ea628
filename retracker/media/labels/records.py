"""What the readers of label files return, and what they may ask about the video."""

import re
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from math import nan
from pathlib import Path, PureWindowsPath
from typing import NamedTuple
from unicodedata import normalize

from tifffile import TiffFile

from retracker.media.sources import open_frames

PIXEL_UNITS = ("", "pixel", "pixels")


class Label(NamedTuple):
    """One point in one frame, in ReTracker's coordinates."""

    name: str  # of its point; empty if it has none
    frame: float
    x: float  # NaN if the point is missing in this frame
    y: float
    confidence: float = nan  # of a program's prediction; NaN if a person placed it
    video: str = ""  # the file's name without its ending, if it is stored


class LabelFile(NamedTuple):
    """The contents of a file. Its labels may be read lazily, and only once."""

    program: str
    labels: Iterable[Label]
    size: tuple[int, int] | None = None  # height and width of the video that was labelled
    remark: str = ""  # an assumption that users should know of


class Calibration(NamedTuple):
    """How Fiji measures in an image."""

    unit: str = ""
    pixel_size: tuple[float, float] = (1.0, 1.0)  # width and height, in units
    origin: tuple[float, float] = (0.0, 0.0)  # px
    planes_per_frame: int = 1  # channels times depths

    def to_pixels(self, x: float, y: float) -> tuple[float, float]:
        return x / self.pixel_size[0] + self.origin[0], y / self.pixel_size[1] + self.origin[1]


@dataclass(frozen=True)
class LabelledVideo:
    """The video for which labels are read; its path is None if it is not known."""

    path: Path | None

    @property
    def stem(self) -> str:
        if self.path is None:
            return ""
        return normalize("NFC", self.path.resolve().name if self.path.is_dir() else self.path.stem)

    @cached_property
    def frame_of_image(self) -> dict[str, int]:
        """If the video is a folder of images: the frame that each of them is, by its name without ending."""
        if self.path is None or not self.path.is_dir():
            return {}
        source = open_frames(self.path)
        return {stem_of(source.name(t)): t for t in range(source.declared() or 0)}

    @cached_property
    def calibration(self) -> Calibration:
        """That of a TIFF of ImageJ or OME; pixels for any other video."""
        if self.path is None or self.path.suffix.lower() not in (".tif", ".tiff") or not self.path.is_file():
            return Calibration()
        try:
            with TiffFile(self.path) as tiff:
                return _calibration(tiff)
        except (ValueError, TypeError, IndexError, ZeroDivisionError, struct.error) as error:
            raise ValueError(f"{self.path}: the size of its pixels cannot be read ({error})") from error


def stem_of(path: str) -> str:
    """A file's name without its ending, from a path of any operating system."""
    return normalize("NFC", PureWindowsPath(path).stem)


def point_name(animal: str, part: str, num_animals: int) -> str:
    """The name of a body part; among several animals, it starts with the animal's."""
    return normalize("NFC", f"{animal}_{part}" if animal and num_animals > 1 else part)


def _calibration(tiff: TiffFile) -> Calibration:
    if tiff.is_ome:
        sizes = dict(re.findall(r'PhysicalSize([XY]|XUnit)="([^"]+)"', tiff.ome_metadata or ""))
        if not {"X", "Y"} <= sizes.keys():
            return Calibration()
        return Calibration(sizes.get("XUnit", "µm"), (float(sizes["X"]), float(sizes["Y"])))
    about = tiff.imagej_metadata or {}
    depths = about.get("slices", 1) if about.get("frames", 1) > 1 else 1  # a plain stack's slices are frames
    planes = about.get("channels", 1) * depths
    unit = str(about.get("unit", "")).replace("\\u00B5", "µ")
    if unit in PIXEL_UNITS:
        return Calibration(planes_per_frame=planes)
    per_unit_x, per_unit_y = tiff.pages.first.resolution
    origin = float(about.get("xorigin", 0)), float(about.get("yorigin", 0))
    return Calibration(unit, (1 / per_unit_x, 1 / per_unit_y), origin, planes)
