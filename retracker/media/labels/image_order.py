"""The order in which each program opens a folder of images.

They all take every image, by name. As a video, a folder has only one series, in the order of its numbers.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from math import nan
from pathlib import Path
from typing import Any

from PIL import Image

from retracker.media.folders import own_pictures_in
from retracker.media.labels.records import LabelFile, LabelledVideo, listed

MAX_DIGITS = 30  # of a number in a name

Order = Callable[[Path], Any]  # the key by which files are sorted


def fijis_order(image: Path) -> str:
    """Sort numbers by size, and ignore capitals."""
    return re.sub(r"\d+", lambda number: number[0].zfill(MAX_DIGITS), image.name).lower()


def listed_otherwise(video: LabelledVideo, order: Order) -> dict[float, Path]:
    """Find a folder's images by their places in an order, where the video has another frame."""
    if video.path is None or not video.path.is_dir() or video.frames is None or not video.frames.images:
        return {}
    names = {t: image.name for t, image in enumerate(video.frames.images)}
    images = sorted(own_pictures_in(video.path), key=order)
    return {t: image.absolute() for t, image in enumerate(images) if names.get(t) != image.name}


def in_order(file: LabelFile, video: LabelledVideo, order: Order) -> LabelFile:
    """Put the labels of a file that only numbers its frames on the images that its program has shown."""
    images = listed_otherwise(video, order)
    if not images or video.frames is None:
        return file
    frames = {image.name: t for t, image in enumerate(video.frames.images)}
    own_names = {"", video.stem.casefold(), *map(str.casefold, video.frame_of_image)}  # SLEAP names an image
    labels, guess = list(file.labels), ""
    for n, label in enumerate(labels):
        image = images.get(label.frame)
        if image is None or label.video.name.casefold() not in own_names:
            continue
        is_frame = image.name in frames
        labels[n] = label._replace(frame=frames.get(image.name, nan), image="" if is_frame else str(image))
        guess = guess or (
            f"in the order in which {file.program} opens the whole folder, with {image.name} in place "
            f"{label.frame + 1:.0f} (if you opened only some images, name them by a pattern)"
        )
    return file._replace(labels=labels, remark=", ".join(filter(None, [guess, file.remark])))


def in_fijis_order(file: LabelFile, video: LabelledVideo) -> LabelFile:
    """Put Fiji's labels on their images. It skips those of another size, except in a virtual stack."""
    file = in_order(file, video, fijis_order)
    if video.path is None or not video.path.is_dir():
        return file
    sizes = {}
    for image in sorted(own_pictures_in(video.path), key=fijis_order):
        with suppress(OSError, ValueError, Image.DecompressionBombError), Image.open(image) as opened:
            sizes[image.name] = opened.size
    first = next(iter(sizes.values()), None)
    if others := listed(name for name, size in sizes.items() if size != first):
        remedy = "if Fiji has skipped these, move them out of the folder"
        doubt = f"with the images of another size counted as slices ({others}; {remedy})"
        return file._replace(remark=", ".join(filter(None, [doubt, file.remark])))
    return file
