"""Positions in an image's pixels as they are stored. DeepLabCut and SLEAP ignore its EXIF orientation."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import numpy as np
from jaxtyping import Float

from retracker.media.image import TURNS, stored_orientation, upright_position
from retracker.media.labels.records import Label, LabelledVideo, counted, listed

INVERSE = {6: 8, 8: 6}  # each other orientation undoes itself
# For labels that may count in either way.
TURNED = "with images turned by their EXIF orientation; check that the labels fit them"
VIEWERS = ("napari", "Fiji")  # whether they turn an image depends on the plugin that has opened it

Orientation = tuple[int, tuple[int, int]]  # with the height and the width as they are stored


def orientations_of(files: Mapping[str, Path]) -> dict[str, Orientation]:
    """Read the orientations of those images that are not upright."""
    orientations = {}
    for name, file in files.items():
        with suppress(ValueError, OSError):  # an image that is missing or damaged is named where it is needed
            if orientation := stored_orientation(file):
                orientations[name] = orientation
    return orientations


def upright(labels: Iterable[Label], orientations: Mapping[str, Orientation]) -> list[Label]:
    """Move labels from the stored pixels to their places in the images as viewers show them."""

    def turned(label: Label) -> Label:
        x, y = upright_position(label.x, label.y, *orientations[label.image])
        return label._replace(x=x, y=y)

    return [turned(label) if label.image in orientations else label for label in labels]


def remark_on_turning(orientations: Mapping[str, Orientation]) -> str:
    names = listed(Path(image).name for image in orientations)
    return f"turned with the EXIF orientation of their images ({names})" if orientations else ""


def doubt_on_turning(program: str, frames: Collection[float], video: LabelledVideo) -> str:
    """Name the labelled images of a folder that a program may have shown turned or not; empty if none."""
    if video.frames is None or not program.startswith(VIEWERS):
        return ""
    images = {image.name: image for t, image in enumerate(video.frames.images) if t in frames}
    turned = list(orientations_of(images))
    return f"{TURNED} ({counted(turned)})" if turned else ""


def as_stored(xy: Float[np.ndarray, "R N 2"], images: Sequence[str]) -> Float[np.ndarray, "R N 2"]:
    """Move positions in upright images, one in each row, to their stored pixels."""
    orientations = orientations_of({image: Path(image) for image in images if image})
    stored = xy.copy()
    for row, image in enumerate(images):
        if image in orientations:
            orientation, size = orientations[image]
            shown = size[::-1] if TURNS.get(orientation, 0) % 2 else size
            inverse = INVERSE.get(orientation, orientation)
            stored[row] = [upright_position(x, y, inverse, shown) for x, y in xy[row].tolist()]
    return stored
