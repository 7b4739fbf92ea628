"""What DeepLabCut has analysed of a video, as the pickle beside its table states it."""

import re
from collections import defaultdict
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from retracker.data import safe_pickle
from retracker.media.files import folded
from retracker.media.labels.grid import LabelGrid
from retracker.media.resizing import Size

SCORER = re.compile(r"(?<=.)(?:DLC|DeepCut|_superanimal)_")  # follows the video's name
PICKLE = re.compile(r"(.+)(?:_meta|includingmetadata)\.pickle")  # the second is of early versions
ROUNDED_PX = 2  # encoders round a side to an even length, and DeepLabCut rounds the sides of a crop
# A network may place a point a little outside what it was shown, and a filter may overshoot.
CROP_MARGIN, MAX_OUTSIDE_SHARE = 0.1, 0.05


class Metadata(NamedTuple):
    """The frames of one analysis. All its tables count from the corner of the crop."""

    size: Size | None = None  # of the whole frames
    crop: tuple[int, int, int, int] | None = None  # left, top, right, bottom
    num_frames: int | None = None

    def is_of_resized_copy(self, size: Size | None) -> bool:
        """Tell whether a video of this size has the proportions of the analysed one, but not its size."""
        if size is None or self.size is None or self.size == size:
            return False
        (height, width), (large_height, large_width) = sorted([self.size, size])
        zoom = max(height, width) / max(large_height, large_width)
        return max(abs(height - zoom * large_height), abs(width - zoom * large_width)) <= ROUNDED_PX

    def in_video(self, grid: LabelGrid, size: Size | None, min_confidence: float) -> LabelGrid:
        """Convert a table to the pixels of a video. Raises ValueError if the crop does not fit both."""
        xy = grid.xy
        if self.crop:
            left, top, right, bottom = self.crop
            reach = (1 + CROP_MARGIN) * np.array([right - left, bottom - top])
            is_outside = xy[grid.confidence >= min_confidence] > reach
            if is_outside.any(1).sum() > MAX_OUTSIDE_SHARE * len(is_outside):
                raise ValueError(
                    "has positions outside the crop that its _meta.pickle states; if they count from the "
                    "video's corner, move that file away"
                )
            if size and not self.size and max(bottom - size[0], right - size[1]) > ROUNDED_PX:
                raise ValueError("was made for a crop that does not lie within the video's frames")
            xy = xy + np.array([left, top])
        if size and self.size and self.is_of_resized_copy(size):
            xy = xy * np.divide(size, self.size)[::-1]
        return replace(grid, xy=xy)


class Pickles:
    """Finds the metadata of each table in a folder."""

    def __init__(self, files: list[Path]) -> None:
        self._by_table: dict[str, list[Path]] = defaultdict(list)
        for file in files:
            if named := PICKLE.fullmatch(file.name):
                # People shorten a table's name to that of its video.
                videos = [named[1][: scorer.start()] for scorer in SCORER.finditer(named[1])]
                for stem in (named[1], *videos[-1:]):
                    self._by_table[folded(stem)].append(file)

    def of(self, table: Path) -> Metadata:
        """Read those of a table, which are empty without a pickle. Raises ValueError or OSError."""
        stated = set(map(read_metadata, self.files_of(table)))
        if len(stated) > 1:
            raise ValueError(f"{table}: several _meta.pickle may be its own; keep only that one beside it")
        return stated.pop() if stated else Metadata()

    def files_of(self, table: Path) -> list[Path]:
        """List the pickles that may be a table's."""
        # Tracking and filtering append to the name of an analysis, as in _el_filtered, and write no pickle.
        stem = table.stem
        shorter = [stem[: part.start()] for part in re.finditer(r"[_ .-]", stem)]
        stems = [stem, *filter(SCORER.search, reversed(shorter))]
        return next(filter(None, (self._by_table.get(folded(one)) for one in stems)), [])


def pickles_beside(table: Path) -> Pickles:
    return Pickles(list(table.parent.glob("[!.]*.pickle")))


def read_metadata(path: Path) -> Metadata:
    """Read a pickle without running its code. Raises ValueError if it is damaged, or OSError."""
    try:
        # It holds the network's settings, too, as objects of ruamel.yaml, easydict or DeepLabCut.
        return _metadata_of(safe_pickle.loads(path.read_bytes(), path.name, skip_objects=True)["data"])
    except (ValueError, TypeError, LookupError, AttributeError, OverflowError) as error:
        raise ValueError(
            f"{path.name}, which states the crop and the size, cannot be read; if the video's whole frames "
            "were analysed, move it away"
        ) from error


def _metadata_of(stated: dict[str, Any]) -> Metadata:
    num_frames = int(stated.get("nframes") or 0) or None
    height, width = map(int, stated["frame_dimensions"])
    if min(height, width) <= 0:
        raise ValueError("it states frames without pixels")
    left, right, top, bottom = map(int, stated.get("cropping_parameters", (0, width, 0, height)))
    # The engine PyTorch of DeepLabCut 3 gives the width first. Without a crop, the whole frame is the crop.
    is_cropped = int(stated.get("cropping") or 0)
    is_of_pytorch = "pytorch-config" in stated
    if is_of_pytorch or (not is_cropped and (height, width) == (right, bottom)):
        height, width = width, height
    if not is_cropped:
        return Metadata((height, width), None, num_frames)
    if not (0 <= left < right and 0 <= top < bottom):
        raise ValueError("it states a crop without pixels")

    # That engine also gives the size of the crop, where its early releases gave that of the whole frames.
    if is_of_pytorch and max(height - (bottom - top), width - (right - left)) <= ROUNDED_PX:
        return Metadata(None, (left, top, left + width, top + height), num_frames)
    return Metadata((height, width), (left, top, right, bottom), num_frames)
