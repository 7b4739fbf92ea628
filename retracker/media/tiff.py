"""Which pages of a TIFF are the frames of a video, and when they were taken."""

import json
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from math import inf, prod
from pathlib import Path
from statistics import median
from typing import NamedTuple
from xml.etree import ElementTree

import numpy as np
from tifffile import TiffFile, TiffFrame, TiffPage, TiffPageSeries

SECONDS = {  # by the names of units in ImageJ and OME
    **dict.fromkeys(("ns", "nsec"), 1e-9),
    **dict.fromkeys(("us", "usec", "µs", "µsec", "μs", "\\u00b5s", "\\u00b5sec", "microsecond"), 1e-6),
    **dict.fromkeys(("ms", "msec", "millisecond"), 1e-3),
    **dict.fromkeys(("s", "sec", "second"), 1.0),
    **dict.fromkeys(("m", "min", "minute"), 60.0),
    **dict.fromkeys(("h", "hr", "hour"), 3600.0),
    **dict.fromkeys(("d", "day"), 86400.0),
}
# How tifffile begins a description for ImageJ. It calls every stack without axes a composite of channels.
BY_TIFFFILE = "ImageJ=1.11a\n"
UNNAMED = "Q"  # tifffile's letter for an axis whose meaning is not stored


class NoVideoError(ValueError):
    """An undamaged TIFF whose pages are not one video."""


class Plane(NamedTuple):
    """Where the pixels of a frame, or of one of its colours, are stored."""

    page: TiffPage | TiffFrame
    offset: int | None = None  # in the file, if planes follow each other there without pages of their own
    sample: int | None = None  # if frames were stored as the colours of one page

    @property
    def key(self) -> TiffPage:
        """The page whose tags say how the pixels are stored."""
        assert self.page.keyframe is not None
        return self.page.keyframe


Planes = tuple[Plane, ...]  # of one frame: one, or red, green and blue


@dataclass(frozen=True, kw_only=True)
class TiffVideo:
    """The frames of a TIFF."""

    frames: list[Planes]
    times: list[float] | None  # s
    fps: float | None
    doubts: list[str]  # what users should know about how the pages were read


class _Part(NamedTuple):
    """Planes that were written together."""

    planes: Sequence[Plane | None]  # None: missing
    sides: tuple[int, ...]  # of the axes that run across planes
    axes: str
    name: str = ""


def find_video(path: Path, *, as_image: bool = False) -> TiffVideo:
    """The frames of a TIFF in the order in which they were written, also if OME spreads them over files.

    ``as_image`` is for a file that should hold one image: other files, and pages of other sizes, are ignored.
    """
    with TiffFile(path, _multifile=not as_image) as tiff:
        tiff.filehandle.seek(tiff.pages.next_page_offset or 0)
        if any(tiff.filehandle.read(tiff.tiff.offsetsize)):  # there should be another page
            raise ValueError(f"it ends too early, after page {len(tiff.pages) - 1}")
        if not len(tiff.pages):
            raise ValueError("it ends too early, before its first page")
        doubts: list[str] = []
        parts = _of_one_size(_parts(tiff), doubts, strict=not as_image)
        if not as_image:
            parts = _with_colours_as_frames(parts, doubts)
            _check_single_video(parts, tiff)
        frames: list[Planes] = []
        for part in parts:
            numbers, axes = _stored_planes(part, tiff, doubts)
            rows = _rows_of_frames(numbers, axes, part, doubts, as_image=as_image, is_alone=len(parts) == 1)
            planes = ([part.planes[number] for number in row] for row in rows.tolist())
            frames += [tuple(filter(None, frame)) for frame in planes if None not in frame]
        interval, times = _timing(tiff, len(frames))
    return TiffVideo(frames=frames, times=times, fps=interval and 1 / interval, doubts=doubts)


def _parts(tiff: TiffFile) -> list[_Part]:
    """The parts of a file, in order."""
    # tifffile's series leave out what was appended to some files, and are slow if there are thousands.
    first = tiff.pages.first
    if not (tiff.is_ome or tiff.is_micromanager) and (tiff.is_shaped or tiff.is_imagej):
        sides, _, _, is_truncated = _description(first)
        if len(tiff.pages) > (1 if is_truncated else prod(sides)):
            return list(_parts_by_pages(tiff))
    series = [one for one in tiff.series if not one.keyframe.is_reduced] or tiff.series[:1]
    if series[0].kind == "generic":  # sorted by how pages are stored, not by their order
        return list(_parts_by_pages(tiff))
    return [_part_of_series(one) for one in series]


def _part_of_series(series: TiffPageSeries) -> _Part:
    key, start = series.keyframe, series.dataoffset
    sides = series.shape[: series.ndim - key.ndim]
    planes: list[Plane | None]
    if start is None or key.dtype is None:
        planes = [None if page is None else Plane(page) for page in series]
    else:  # ImageJ's large videos have one page, followed by the pixels of all frames
        planes = [Plane(key, start + number * key.nbytes) for number in range(prod(sides))]
    return _Part(planes, sides, series.axes[: len(sides)], series.name)


def _parts_by_pages(tiff: TiffFile) -> Iterator[_Part]:
    """Each page with those that its description counts; without thumbnails."""
    pages = [page.aspage() for page in tiff.pages]
    pages = [page for page in pages if not page.is_reduced] or pages[:1]
    index = 0
    while index < len(pages):
        page = pages[index]
        sides, axes, name, is_truncated = _description(page)
        if is_truncated:
            planes = [Plane(page, page.dataoffsets[0] + n * page.nbytes) for n in range(prod(sides))]
        else:
            planes = [Plane(one) for one in pages[index : index + prod(sides)]]
        if len(planes) < prod(sides):  # pages that were copied out of a stack keep its description
            sides, axes = (len(planes),), UNNAMED
        yield _Part(planes, sides, axes, name)
        index += 1 if is_truncated else len(planes)


def _description(page: TiffPage) -> tuple[tuple[int, ...], str, str, bool]:
    """What a page says of the part that it begins: sides, axes, name, and whether it is its only page."""
    if page.imagej_description:
        counts = dict(re.findall(r"^(\w+)=([1-9]\d*)$", page.imagej_description, re.MULTILINE))
        sides = tuple(int(counts.get(name, 1)) for name in ("frames", "slices", "channels"))
        return sides, "TZC", "", False
    with suppress(ValueError, KeyError, TypeError):
        stated = json.loads(page.shaped_description or "")
        shape = stated["shape"]
        ndim = next((n for n in range(len(shape)) if prod(shape[n:]) == page.size), 0)
        axes = stated.get("axes", UNNAMED * ndim)[:ndim]
        if all(shape):
            return tuple(shape[:ndim]), axes, str(stated.get("name", "")), bool(stated.get("truncated"))
    return (), "", "", False


def _key(part: _Part) -> TiffPage:
    return next(plane for plane in part.planes if plane is not None).key


def _of_one_size(parts: list[_Part], doubts: list[str], *, strict: bool) -> list[_Part]:
    """The parts of the size and type that most planes have; others are taken for previews if they are few."""
    keys = map(_key, parts)
    kinds = [(key.imagewidth * key.imagelength, key.imagewidth, key.imagelength, key.dtype) for key in keys]
    counts: Counter[tuple] = Counter()
    for kind, part in zip(kinds, parts, strict=True):
        counts[kind] += len(part.planes)
    main = max(counts, key=lambda kind: (counts[kind], kind[0]))
    others = [kind for kind in counts if kind != main]

    def describe(kind: tuple) -> str:
        _, width, height, dtype = kind
        return f"{counts[kind]} page{'s' * (counts[kind] > 1)} of {width} x {height} px ({dtype})"

    if others:
        both = f"holds {describe(main)} and {describe(max(others, key=counts.__getitem__))}"
        if strict and any(counts[kind] > 1 for kind in others):
            raise NoVideoError(f"{both}, expected one video; save each in a file of its own")
        doubts.append(f"{both}; only the former are read")
    return [part for kind, part in zip(kinds, parts, strict=True) if kind == main]


def _with_colours_as_frames(parts: list[_Part], doubts: list[str]) -> list[_Part]:
    """Undo that tifffile stores three or four grey frames as one colour image, unless it is told not to."""

    def may_be_frames(part: _Part) -> bool:
        key = _key(part)
        is_labelled = re.search(r'"axes": "[CS]YX"', key.description) is not None
        return key.axes == "SYX" and key.is_shaped and not part.sides and not is_labelled

    suspects = [may_be_frames(part) for part in parts]
    if not any(suspects):
        return parts
    if all(_key(part).samplesperpixel == 3 for part in parts):
        advice = "if they are three grey frames, write them with photometric='minisblack'"
        doubts.append(f"each array of shape (3, H, W) in it is read as one colour frame; {advice}")
        return parts

    def split(part: _Part) -> _Part:
        key = _key(part)
        planes = [Plane(key, sample=sample) for sample in range(key.samplesperpixel)]
        return _Part(planes, (len(planes),), UNNAMED, part.name)

    return [split(part) if suspect else part for part, suspect in zip(parts, suspects, strict=True)]


def _check_single_video(parts: list[_Part], tiff: TiffFile) -> None:
    """Raise NoVideoError for several recordings, such as stage positions, and ValueError for a cut one."""
    names = list(dict.fromkeys(part.name for part in parts))
    num_planes = sum(len(part.planes) for part in parts)
    has_videos = any(len(part.planes) > 1 and part.axes != "C" for part in parts)
    if 1 < len(names) < len(parts) or (has_videos and len(parts if tiff.is_ome else names) > 1):
        listed = ", ".join(repr(name) for name in names[:3])
        raise NoVideoError(f"holds several series ({listed}), expected one; save each in a file of its own")
    first = tiff.pages.first
    stated = prod(_description(first)[0])
    if num_planes < stated and len(tiff.pages) == 1 and tiff.filehandle.size > 2 * first.nbytes:
        raise ValueError(f"it ends too early, before the last of its {stated} frames")


def _stored_planes(part: _Part, tiff: TiffFile, doubts: list[str]) -> tuple[np.ndarray, str]:
    """The numbers of the planes to read, along the axes that have more than one; and those axes."""
    numbers = np.arange(prod(part.sides)).reshape(part.sides)
    is_stored = np.array([plane is not None for plane in part.planes]).reshape(part.sides)
    if not (is_stored.all() and _is_video(part.sides, part.axes)):  # this file's share of a set may be one
        is_own = [plane is not None and plane.page.parent is tiff for plane in part.planes]
        own = np.argwhere(np.reshape(is_own, part.sides))
        numbers = numbers[np.ix_(*map(np.unique, own.T))]
        if not is_stored.all():
            doubts.append(f"{np.sum(~is_stored)} of the {is_stored.size} pages that it lists are missing")

    axes = "".join(axis for axis, side in zip(part.axes, numbers.shape, strict=True) if side > 1)
    return numbers.squeeze(), axes


def _rows_of_frames(
    numbers: np.ndarray, axes: str, part: _Part, doubts: list[str], *, as_image: bool, is_alone: bool
) -> np.ndarray:
    """The numbers of the planes, a row for each frame. Raises NoVideoError for channels and volumes."""
    key = _key(part)
    is_composite = "mode=composite" in key.description and not key.description.startswith(BY_TIFFFILE)
    has_colours = "C" in axes and numbers.shape[axes.index("C")] == 3
    if has_colours and (len(axes) == 2 or (len(axes) == 1 and (as_image or is_composite or not is_alone))):
        return np.moveaxis(numbers, axes.index("C"), -1).reshape(-1, 3)

    # Given no axes, tifffile calls the frames of a stack channels, and ImageJ calls them slices.
    is_moment = (axes == "C" and is_composite) or (
        axes in ("C", "Z") and not (is_alone or key.parent.is_imagej)
    )
    if len(axes) > 1 or (is_moment and not as_image):
        shape = " x ".join(f"{side} ({axis})" for side, axis in zip(numbers.shape, axes, strict=True))
        raise NoVideoError(f"holds {shape} pages, expected a video; save one channel, one slice deep")
    if axes == "C" and numbers.size <= 4:
        doubts.append(f"its {numbers.size} channels are read as frames")
    return numbers.reshape(-1, 1)


def _is_video(sides: tuple[int, ...], axes: str) -> bool:
    """Whether planes run along one axis, apart from three colours."""
    along = [(axis, side) for axis, side in zip(axes, sides, strict=True) if side > 1]
    return len(along) - (("C", 3) in along) <= 1


def _timing(tiff: TiffFile, num_frames: int) -> tuple[float | None, list[float] | None]:
    """The interval between frames, and the time of each if it is stored, in seconds."""
    unreadable = (ValueError, KeyError, TypeError, ElementTree.ParseError)
    pixels = None
    with suppress(*unreadable):
        pixels = ElementTree.fromstring(tiff.ome_metadata or "").find(".//{*}Pixels")
    if pixels is not None:
        with suppress(*unreadable):
            planes = [plane for plane in pixels.iterfind("{*}Plane") if plane.get("TheC", "0") == "0"]
            planes.sort(key=lambda plane: (int(plane.get("TheT", 0)), int(plane.get("TheZ", 0))))
            times = [_seconds(plane.attrib["DeltaT"], plane.get("DeltaTUnit")) for plane in planes]
            steps = [later - earlier for earlier, later in pairwise(times)]
            if len(times) == num_frames and steps and all(0 < step < inf for step in steps):
                return median(steps), times
        with suppress(*unreadable):
            if 0 < (step := _seconds(pixels.attrib["TimeIncrement"], pixels.get("TimeIncrementUnit"))) < inf:
                return step, None
    with suppress(*unreadable):  # not ImageJ's "fps", which is the speed of its player
        stated = tiff.imagej_metadata or {}
        if 0 < (step := _seconds(stated["finterval"], stated.get("tunit"))) < inf:
            return step, None
    return None, None


def _seconds(value: str | float, unit: str | None) -> float:
    """Raises KeyError for a unit that is not one of time."""
    unit = str(unit or "s").lower().rstrip(".")
    return float(value) * SECONDS[unit if unit in SECONDS else unit.removesuffix("s")]
