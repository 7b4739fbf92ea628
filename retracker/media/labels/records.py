"""What the readers of label files return, and what they may ask about the video."""

import re
import struct
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from math import isnan, nan
from pathlib import Path, PureWindowsPath
from types import MappingProxyType
from typing import NamedTuple
from unicodedata import normalize

from tifffile import TiffFile

from retracker.media.sources import WHOLE, FrameSource, ImageFiles, open_frames

PIXEL_UNITS = ("", "pixel", "pixels")
MICRONS = {"pm": 1e-6, "Å": 1e-4, "nm": 1e-3, "µm": 1.0, "mm": 1e3, "cm": 1e4, "m": 1e6, "inch": 25400.0}
MICRONS |= dict.fromkeys(("um", "μm", "micron", "microns", "micrometer"), 1.0)
NO_ANIMAL = "single"  # DeepLabCut's individual for landmarks
EXTRACTED_FRAME = re.compile(r"img(\d+)")  # DeepLabCut names an image after its frame
MAX_LISTED = 5  # things, in a message


class StoredVideo(NamedTuple):
    """What a file of labels says of a video. Any of it may be unknown."""

    name: str = ""  # of its file, without the ending, or of its folder of images
    path: str = ""  # on the machine where it was labelled
    size: tuple[int, int] | None = None  # height and width of what was labelled
    crop: tuple[int, int, int, int] | None = None  # left, top, right, bottom; labels may be of this part
    dataset: str = ""  # in which a package of SLEAP holds its labelled frames
    num_bytes: int | None = None  # of its file
    is_ambiguous: bool = False  # the project has several videos of this name, and mixes their labels

    @classmethod
    def at(cls, path: str, size: tuple[int, int] | None = None) -> "StoredVideo":
        return cls(stem_of(path), path, size)


class Label(NamedTuple):
    """One point in one frame, in ReTracker's coordinates."""

    name: str  # of its point; empty if it has none
    frame: float  # NaN if only its image is known
    x: float  # NaN if the point is missing in this frame
    y: float
    confidence: float = nan  # of a program's prediction; NaN if a person placed it
    video: StoredVideo = StoredVideo()
    animal: str = ""  # if the file tells animals apart
    part: str = ""  # of that animal
    image: str = ""  # the path of the file that was labelled, as it is stored
    line: int = 0  # of a table that names images

    @property
    def is_placed(self) -> bool:
        return not (isnan(self.x) or isnan(self.y))


class LabelFile(NamedTuple):
    """The contents of a file. Its labels may be read lazily, and only once."""

    program: str
    labels: Iterable[Label]
    remark: str = ""  # an assumption that users should know of
    unreadable: Mapping[str, str] = MappingProxyType({})  # why a project's labels of a video are missing


class Calibration(NamedTuple):
    """How Fiji measures in an image."""

    unit: str = ""
    pixel_size: tuple[float, float] = (1.0, 1.0)  # width and height, in units
    origin: tuple[float, float] = (0.0, 0.0)  # px
    planes_per_frame: int = 1  # channels times depths
    is_y_up: bool = False

    def to_pixels(self, x: float, y: float) -> tuple[float, float]:
        down = -y if self.is_y_up else y
        return x / self.pixel_size[0] + self.origin[0], down / self.pixel_size[1] + self.origin[1]

    def in_unit(self, unit: str) -> "Calibration":
        """The same in another unit; unchanged unless both are known lengths."""
        if not {unit, self.unit} <= MICRONS.keys():
            return self
        factor = MICRONS[self.unit] / MICRONS[unit]
        return self._replace(unit=unit, pixel_size=(self.pixel_size[0] * factor, self.pixel_size[1] * factor))


@dataclass(frozen=True)
class LabelledVideo:
    """The video for which labels are read; its path is None if it is not known."""

    path: Path | None
    files: tuple[Path, ...] = ()  # its frames, if they are known: a pattern may match other images, too

    @cached_property
    def is_images(self) -> bool:
        """Whether it is a folder of images, or a pattern that names some."""
        if self.path is None or self.path.is_file():
            return False
        return self.path.is_dir() or bool(re.search(r"\*|%\d*d", self.path.name))

    @cached_property
    def place(self) -> Path | None:
        """The absolute path of its file, or of the folder of its images."""
        if self.path is None:
            return None
        return (self.path.parent if self.is_images and not self.path.is_dir() else self.path).resolve()

    @property
    def stem(self) -> str:
        if self.path is None or self.place is None:
            return ""
        return normalize("NFC", self.place.name if self.is_images else self.path.stem)

    @property
    def is_tiff(self) -> bool:
        return self.path is not None and self.path.suffix.lower() in (".tif", ".tiff") and self.path.is_file()

    @cached_property
    def frames(self) -> FrameSource | None:
        """All its frames, if it is on this machine and can be opened."""
        if self.path is not None and (self.is_images or self.path.is_file()):
            with suppress(ValueError, OSError):
                return (
                    ImageFiles(self.path, self.files, WHOLE)
                    if len(self.files) > 1
                    else open_frames(self.path)
                )
        return None

    @cached_property
    def frame_of_image(self) -> dict[str, int]:
        """If the video is made of images: the frame that each of them is, by its name without ending."""
        if not self.is_images or self.frames is None:
            return {}
        return {stem_of(self.frames.name(t)): t for t in range(self.frames.declared() or 0)}

    @cached_property
    def calibration(self) -> Calibration:
        """That of a TIFF of ImageJ or OME; pixels for any other video."""
        if self.path is None or not self.is_tiff:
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


def folder_of(path: str) -> str:
    """The name of the folder in which a file lies, from a path of any operating system."""
    return normalize("NFC", PureWindowsPath(path).parent.name)


def listed(items: Iterable[str]) -> str:
    """The first few of some things, each once, for a message."""
    each = list(dict.fromkeys(items))
    return ", ".join(each[:MAX_LISTED]) + (", ..." if len(each) > MAX_LISTED else "")


def _calibration(tiff: TiffFile) -> Calibration:
    if tiff.is_ome:
        sizes = dict(re.findall(r'PhysicalSize([XY](?:Unit)?)="([^"]+)"', tiff.ome_metadata or ""))
        if not {"X", "Y"} <= sizes.keys():
            return Calibration()
        units = [sizes.get(f"{axis}Unit", "µm").replace("&#181;", "µ") for axis in "XY"]
        if not set(units) <= MICRONS.keys():
            return Calibration(units[0], (float(sizes["X"]), float(sizes["Y"])))
        # Bio-Formats opens it in microns, whatever its unit.
        return Calibration(
            "µm", (float(sizes["X"]) * MICRONS[units[0]], float(sizes["Y"]) * MICRONS[units[1]])
        )
    about = tiff.imagej_metadata or {}
    depths = about.get("slices", 1) if about.get("frames", 1) > 1 else 1  # a plain stack's slices are frames
    planes = about.get("channels", 1) * depths
    unit = str(about.get("unit", "")).replace("\\u00B5", "µ")
    per_unit_x, per_unit_y = (1, 1) if unit in PIXEL_UNITS else tiff.pages.first.resolution
    left, top = float(about.get("xorigin", 0)), float(about.get("yorigin", 0))
    is_y_up = str(about.get("inverty", "")).lower() == "true"
    if is_y_up and not top:  # ImageJ then counts from the last row
        top = tiff.pages.first.imagelength - 1
    pixel_size = 1 / per_unit_x, 1 / per_unit_y
    return Calibration("" if unit in PIXEL_UNITS else unit, pixel_size, (left, top), planes, is_y_up)
