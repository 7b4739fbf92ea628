"""Comparing the image files that a project of SLEAP lists with those that were labelled."""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from retracker.media.image import read_image
from retracker.media.labels.nearby import find_image
from retracker.media.labels.records import Label
from retracker.media.labels.stored_pixels import Orientation, orientations_of, remark_on_turning
from retracker.media.resizing import Size, format_size


def inspect_listed(labels: Iterable[Label], path: Path) -> tuple[dict[str, Orientation], list[str]]:
    """Find the orientations by which the labels of a file must be turned, and remark on their images."""
    by_image = {label.image: label for label in labels if label.video.is_listed}
    files = {image: file for image, label in by_image.items() if (file := find_image(label, path))}
    orientations = orientations_of(files)
    remarks = [remark_on_turning(orientations)] if orientations else []

    by_size: dict[Size, list[Path]] = {}
    for image, file in files.items():
        if size := by_image[image].video.first_size:
            by_size.setdefault(size, []).append(file)
    for size, own in by_size.items():
        if not any(_may_have(file, size) for file in own):
            risk = "if they were resized, the labels lie in the wrong places"
            remarks.append(f"made for {format_size(size)}, which no labelled image has here; {risk}")
    return orientations, remarks


def _may_have(file: Path, size: Size) -> bool:
    with suppress(ValueError, OSError):
        return sorted(read_image(file).shape[1:]) == sorted(size)  # it may have been turned
    return True
