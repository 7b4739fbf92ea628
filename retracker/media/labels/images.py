"""Reading and comparing the image on which a label was placed, and its frame in a video."""

from collections.abc import Iterator, Sequence
from math import inf, nan
from pathlib import Path

import cv2
import numpy as np
from jaxtyping import UInt8

from retracker.media.image import read_image, to_bytes, to_rgb, value_range
from retracker.media.labels.formats.sleap import packaged_frame
from retracker.media.labels.nearby import find_image, is_packaged
from retracker.media.labels.records import EXTRACTED_FRAME, Label, LabelledVideo, folder_of, stem_of
from retracker.media.layout import interleaved

Image = UInt8[np.ndarray, "H W 3"]

REACH = 12  # pixels around a label in which two images are compared
BLUR = 7  # pixels, over which the noise of compression averages out
MAX_DIFFERENCE = 20  # grey levels after that, between two copies of one image


def labelled_image(label: Label, path: Path) -> Image | None:
    """The image on which a label was placed, if the file holds it or names it and it is there.

    Raises ValueError if it is damaged.
    """
    if (file := find_image(label, path)) is None:
        return None
    if not is_packaged(label, path):
        return interleaved(read_image(file))
    pixels = packaged_frame(file, label.video.dataset, int(label.frame))
    if label.video.crop and pixels.shape[:2] != label.video.size:  # of a virtual crop, it holds whole frames
        left, top, right, bottom = label.video.crop
        pixels = pixels[top:bottom, left:right].copy()
    pixels = pixels if pixels.dtype == np.uint8 else to_bytes(pixels, value_range([pixels]))
    return interleaved(to_rgb(pixels))


def frame_in(label: Label, video: LabelledVideo) -> float:
    """The frame of the video in which a label lies; NaN if that is not known."""
    stem = stem_of(label.image)
    extracted = EXTRACTED_FRAME.fullmatch(stem)
    # In a folder of extracted frames, an image's number is not its place. FFmpeg's frames have such names,
    # too, and an image that was extracted from those is named after its place.
    is_extracted = EXTRACTED_FRAME.fullmatch(next(iter(video.frame_of_image), ""))
    if extracted and is_extracted and _is_named_after_place(label.image, int(extracted[1]), video):
        return int(extracted[1])
    if stem in video.frame_of_image:
        return video.frame_of_image[stem]
    if label.image and is_extracted and label.video.name in (video.stem, ""):
        return nan
    if (
        label.image
        and not extracted
        and video.frame_of_image
        and video.stem in (label.video.name, folder_of(label.image))
    ):
        return nan  # its folder has lost it, and another image has its place
    return int(extracted[1]) if extracted and video.path is not None else label.frame


def video_frame(label: Label, video: LabelledVideo) -> Image | None:
    """That frame, if the video has it."""
    [(_, image)] = video_frames([label], video)
    return image


def video_frames(labels: Sequence[Label], video: LabelledVideo) -> Iterator[tuple[int, Image | None]]:
    """Yield the index of each label with its frame, if the video has it, in one pass through the video."""
    numbers = {}
    for index, label in enumerate(labels):
        number = frame_in(label, video)
        if video.frames is not None and 0 <= number < inf:
            numbers[index] = int(number)
        else:
            yield index, None
    if video.frames is not None:
        order = sorted(numbers, key=numbers.__getitem__)
        frames = video.frames.read_each(sorted(numbers.values()))
        for index, frame in zip(order, frames, strict=True):
            yield index, None if frame is None else interleaved(frame, copy=True)


def is_same_image(image: Image, other: Image, labels: Sequence[Label]) -> bool:
    """Whether two images show the same around the labels, up to compression, brightness and contrast.

    Without labels, they are compared everywhere.
    """
    if image.shape != other.shape:
        return False
    first, second = (cv2.blur(one.mean(-1, dtype=np.float32), (BLUR, BLUR)) for one in (image, other))
    gain = (first.std() + 1) / (second.std() + 1)
    difference = np.abs(first - first.mean() - gain * (second - second.mean()))
    is_near = np.full(difference.shape, not labels)
    for label in labels:
        left, top = (int(np.clip(value - REACH, 0, max(image.shape))) for value in (label.x, label.y))
        is_near[top : top + 2 * REACH, left : left + 2 * REACH] = True
    return bool(difference[is_near].max(initial=0) <= MAX_DIFFERENCE)


def _is_named_after_place(image: str, number: int, video: LabelledVideo) -> bool:
    """Tell whether an image shows a folder's frame of that number, and not the frame of its own name."""
    namesake = video.frame_of_image.get(stem_of(image))
    if number == namesake or number >= len(video.frame_of_image) or not video.has_copy(image, number):
        return False
    return namesake is None or not video.has_copy(image, namesake)
