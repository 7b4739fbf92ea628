"""The record of labels, which all readers return and all writers take, and the video that they are of."""

import os
import re
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from math import isnan, nan
from pathlib import Path, PureWindowsPath
from types import MappingProxyType
from typing import Any, NamedTuple
from unicodedata import normalize

from tifffile import TiffFile

from retracker.media.cropping import with_frame_size
from retracker.media.image import read_image
from retracker.media.sources import WHOLE, FrameSource, ImageFiles, open_frames
from retracker.media.text_tables import Sheet

PIXEL_UNITS = ("", "pixel", "pixels")
MICRONS = {"pm": 1e-6, "Å": 1e-4, "nm": 1e-3, "µm": 1.0, "mm": 1e3, "cm": 1e4, "m": 1e6, "inch": 25400.0}
MICRONS |= dict.fromkeys(("um", "μm", "micron", "microns", "micrometer"), 1.0)
MISCOUNTED = 1  # frames by which two programs may disagree on a video's length
EXTRACTED_FRAME = re.compile(r"img(\d+)")  # DeepLabCut names an image after its frame
UNSCORED = "with positions that have no score taken as a person's labels, even if they were interpolated"
MAX_LISTED = 5  # things, in a message

Edges = tuple[tuple[str, str], ...]  # a skeleton: the pairs of parts that are joined


class UnknownFormat(ValueError):
    """A file looked like one of a program's, but is not."""


class Provenance(StrEnum):
    """Where a label comes from. Only what a person placed, answered or skipped is ever learnt from."""

    PLACED = "placed"  # by a person
    PREDICTED = "predicted"  # by a program
    REJECTED = "rejected"  # a person marked it as wrong
    HIDDEN = "hidden"  # the point is said not to be seen in this frame; it may be an empty cell
    OCCLUDED = "occluded"  # a person has answered that it cannot be seen; a position is an estimate


class StoredVideo(NamedTuple):
    """Which video labels belong to. Two videos of one name differ in their paths or in their frames."""

    name: str = ""  # of its file, without the ending, or of its folder of images
    path: str = ""  # on the machine where it was labelled
    size: tuple[int, int] | None = None  # height and width of what was labelled
    crop: tuple[int, int, int, int] | None = None  # left, top, right, bottom; labels may be of this part
    dataset: str = ""  # in which a package of SLEAP holds its labelled frames
    num_bytes: int | None = None  # of its file
    is_ambiguous: bool = False  # the project has several videos of this name, and mixes their labels
    frames: FrameSource | None = None  # of a video that is in memory
    is_stills: bool = False  # these frames do not follow each other
    package: str = ""  # the file that holds ``dataset``, if that is not the file of the labels
    num_frames: int | None = None  # when it was labelled
    is_listed: bool = False  # its frames are image files, whose EXIF orientation was ignored
    first_size: tuple[int, int] | None = None  # of the first of these; the others may differ

    @property
    def title(self) -> str:
        """What messages call it."""
        return self.path or self.name

    @property
    def whole_size(self) -> tuple[int, int] | None:
        """The size of its frames, which DeepLabCut states as a crop from their corner."""
        left, top, right, bottom = self.crop or (0, 0, 0, 0)
        return (bottom, right) if self.crop and not (self.size or left or top) else self.size

    def is_other_file(self, file: Path | None) -> bool:
        """Tell whether the size of its file is known, and this one has another."""
        if self.num_bytes is None or file is None or not os.path.isfile(file):
            return False
        return file.stat().st_size != self.num_bytes

    @classmethod
    def of(cls, video: Any, name: str = "video") -> StoredVideo:
        """A video as ``track`` takes it, but for an iterator. ``name`` is for one that is no file."""
        frames = open_frames(video)
        if isinstance(video, str | os.PathLike) and Path(video).exists():
            return cls.at(str(Path(video).absolute()))
        if not frames.repeatable:
            raise ValueError("video: an iterator's frames can be read only once; give a file or a list")
        return cls(name, frames=frames)

    @classmethod
    def at(cls, path: str, size: tuple[int, int] | None = None) -> StoredVideo:
        """The video at a path of any machine."""
        return cls(stem_of(path), path, size)


class Label(NamedTuple):
    """One point in one frame of one video.

    Attributes:
        part: What the point is, such as ``nose``; empty if that is not known.
        frame: Its number in the video, from 0 on; NaN if only the image is known.
        x: In ReTracker's coordinates; NaN for a point that has no position in this frame.
        y: Likewise.
        individual: The animal that it belongs to. It is empty for an animal without a name, and None if the
            source cannot tell animals apart; only then does ``learn`` guess them from the parts' names.
        provenance: Where it comes from.
        confidence: That of a prediction; NaN if there is none.
        video: Which video it lies in.
        image: The path of the image file that was labelled, if there is one.
        name: What results call the point. If it is left empty, it is the part, and among several animals the
            individual and the part, as in ``mouse1_nose``.
        is_skipped: Whether a person left it empty in a program in which hidden parts are skipped.
        is_guess: Whether a program wrote it among a person's labels, and it has not been moved since.
    """

    part: str
    frame: float
    x: float
    y: float
    individual: str | None = None
    provenance: Provenance = Provenance.PLACED
    confidence: float = nan
    video: StoredVideo = StoredVideo()
    image: str = ""
    name: str = ""
    is_skipped: bool = False
    is_guess: bool = False

    @property
    def has_position(self) -> bool:
        return not (isnan(self.x) or isnan(self.y))


class LabelFile(NamedTuple):
    """The contents of a file. Its labels may be read lazily, and only once."""

    program: str
    labels: Iterable[Label]
    remark: str = ""  # what users should know was assumed or left out
    individuals: tuple[str, ...] | None = None  # all that it declares; None: those of its labels
    unreadable: Mapping[str, str] = MappingProxyType({})  # why a project's labels of a video are missing
    lines: Mapping[str, int] = MappingProxyType({})  # of a table: where each image is named
    unpack_video: Callable[[StoredVideo], Path] | None = None  # if the file holds its videos
    edges: Edges = ()
    empty_frames: Sequence[Label] = ()  # one without a part for each frame that is said to show no animal
    unlisted: frozenset[str] = frozenset()  # names of points that may be tracked, but are not to be learnt
    on_placed: str = ""  # a further remark, if any of its labels are used as a person's


type TableReader = Callable[[Sheet, LabelledVideo], LabelFile]


class Export(NamedTuple):
    """A choice of ``--save``, which ``LabelFormat.write`` writes."""

    kind: str
    ending: str  # of the file's name
    title: str  # in the browser app's menu
    package: tuple[str, str] | None = None  # that it needs: the module, and its name on PyPI
    only_confident: bool = False  # whether ``--min-confidence`` applies
    has_skeleton: bool = False  # whether ``write`` takes ``edges``
    has_images: bool = False  # whether it takes ``images``, the files of a video's frames


@dataclass(frozen=True, kw_only=True)
class LabelFormat:
    """How the labels of one program are read and written. Each file in ``formats`` has one as ``FORMAT``."""

    title: str = ""  # in the list of the formats that are read; without one, its endings stand there
    endings: tuple[str, ...]  # of its files, which the browser app offers to open
    # The labels of a file or a folder; None for one of another program. Raises ValueError if it is damaged.
    read: Callable[[Path, LabelledVideo], LabelFile | None] | None = None
    # From the cells of a text table's line and of the lines above: its reader, if this is the header.
    table_reader: Callable[[list[str], list[list[str]]], TableReader | None] | None = None
    write: Callable[[Path, Iterable[Label]], None] | None = None
    exports: tuple[Export, ...] = ()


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

    def in_unit(self, unit: str) -> Calibration:
        """The same in another unit; unchanged unless both are known lengths."""
        if not {unit, self.unit} <= MICRONS.keys():
            return self
        factor = MICRONS[self.unit] / MICRONS[unit]
        return self._replace(unit=unit, pixel_size=(self.pixel_size[0] * factor, self.pixel_size[1] * factor))


@dataclass(frozen=True)
class LabelledVideo:
    """The video for which labels are read; its path is None if it is not known, or in memory."""

    path: Path | None
    files: tuple[Path, ...] = ()  # its frames, if they are known: a pattern may match other images, too
    in_memory: FrameSource | None = None
    # Finds an image by its name and checksum in the folder to which it may have moved.
    search: Callable[[str, str], Path | None] | None = field(default=None, compare=False, repr=False)
    is_upload: bool = False  # the labels come from another machine: no file that they name is opened
    _compared: dict[tuple[str, int], bool] = field(
        default_factory=dict, init=False, compare=False, repr=False
    )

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
    def title(self) -> str:
        """What messages call it."""
        return str(self.path or "the video that was given")

    @property
    def is_stills(self) -> bool:
        return self.in_memory is not None and self.in_memory.is_stills

    @property
    def is_tiff(self) -> bool:
        return self.path is not None and self.path.suffix.lower() in (".tif", ".tiff") and self.path.is_file()

    @cached_property
    def frames(self) -> FrameSource | None:
        """All its frames, if it is on this machine and can be opened."""
        if self.in_memory is None and self.path is not None and (self.is_images or self.path.is_file()):
            with suppress(ValueError, OSError):
                return (
                    ImageFiles(self.path, self.files, WHOLE)
                    if len(self.files) > 1
                    else open_frames(self.path)
                )
        return self.in_memory

    def with_size(self, size: tuple[int, int] | None) -> LabelledVideo:
        """The same video, but without its file's crop if its labels were placed in frames of that size."""
        path = self.path and with_frame_size(self.path, size)
        return self if path is self.path else replace(self, path=path)

    @cached_property
    def frame_of_image(self) -> dict[str, int]:
        """If the video is made of images: the frame that each of them is, by its name without ending."""
        if not self.is_images or self.frames is None:
            return {}
        return {stem_of(self.frames.name(t)): t for t in range(self.frames.declared() or 0)}

    def has_copy(self, image: str, frame: int) -> bool:
        """Tell whether a frame has the very pixels of an image file."""
        if (image, frame) not in self._compared:
            self._compared[image, frame] = False
            with suppress(ValueError, OSError):
                [own] = self.frames.read_each([frame]) if self.frames else [None]
                self._compared[image, frame] = own is not None and own.equal(read_image(image))
        return self._compared[image, frame]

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


NO_VIDEO = LabelledVideo(None)


def stem_of(path: str) -> str:
    """A file's name without its ending, from a path of any operating system."""
    return normalize("NFC", PureWindowsPath(path).stem)


def existing_spelling(path: Path) -> Path | None:
    """The path, if it exists with its accents as they are or in either of their forms; a Mac splits them."""
    spellings = (str(path), normalize("NFC", str(path)), normalize("NFD", str(path)))
    return next((Path(one) for one in spellings if os.path.exists(one)), None)


def folder_of(path: str) -> str:
    """The name of the folder in which a file lies, from a path of any operating system."""
    return normalize("NFC", PureWindowsPath(path).parent.name)


def listed(items: Iterable[str]) -> str:
    """The first few of some things, each once, for a message."""
    each = list(dict.fromkeys(items))
    return ", ".join(each[:MAX_LISTED]) + (", ..." if len(each) > MAX_LISTED else "")


def counted(items: Sequence[str]) -> str:
    """The same after their number, if they are several."""
    count = len(set(items))
    return listed(items) if count == 1 else f"{count}: {listed(items)}"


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


def other_length(stored: StoredVideo, video: LabelledVideo) -> str:
    """Say that a video is not as long as when it was labelled; empty if it may be."""
    if not stored.num_frames or video.frames is None:
        return ""
    for exact in (False, True):  # the exact count reads the whole file
        count = video.frames.declared(exact=exact)
        if count is None or abs(count - stored.num_frames) <= MISCOUNTED:
            return ""
    lengths = f"{stored.num_frames} frames of {stored.name}, which has {count} here"
    return f"made for {lengths}; if its start has changed, the labels lie in the wrong frames"
