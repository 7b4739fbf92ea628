"""The light and the sizes of the labelled frames, and how a tracked video differs from them."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import sqrt

import cv2
import numpy as np
from jaxtyping import Int

from retracker.detection.body import as_complex
from retracker.detection.crops import Image, image_of
from retracker.detection.labels.frames import LabelledFrame, with_images
from retracker.media.sources import FrameSource
from retracker.media.stills import Stills
from retracker.results.animals import lengths_of, visible_animals
from retracker.types import VideoTracks

MAX_LABELLED, NUM_TRACKED = 100, 3  # frames whose light is measured
UNLIKE = 1.4  # the factor beyond the labelled range from which a difference is named
BLACK = 10  # grey levels that are added, since ratios near black mean little
UNSURE = 0.6  # confidence of the better half of an animal's parts; the others may be covered

Range = tuple[float, float]


@dataclass(frozen=True, kw_only=True)
class Conditions:
    """The ranges that the labelled frames cover."""

    brightness: Range
    contrast: Range
    frame_px: Range  # the square root of a frame's area
    length_px: Range  # of an animal; 0 for a single point


def conditions_of(frames: Sequence[LabelledFrame]) -> Conditions:
    samples = frames[:: 1 + len(frames) // MAX_LABELLED]
    measures = [measures_of(frame.image) for _, frame in with_images(samples)]
    brightness, contrast, frame_px = ((min(each), max(each)) for each in zip(*measures, strict=True))
    lengths = lengths_of(np.concatenate([as_complex(frame.points) for frame in frames]))
    low, high = np.quantile(lengths, [0.1, 0.9]).tolist()
    return Conditions(brightness=brightness, contrast=contrast, frame_px=frame_px, length_px=(low, high))


def measures_of(image: Image) -> tuple[float, float, float]:
    """Its brightness, its contrast and its size."""
    grey = cv2.cvtColor(image, cv2.COLOR_RGB2GRAY)
    mean, deviation = cv2.meanStdDev(grey)
    return mean.item() + BLACK, deviation.item() + BLACK, sqrt(grey.size)


def unfamiliar(
    labelled: Conditions | None, result: VideoTracks, source: FrameSource, columns: Int[np.ndarray, "A P"]
) -> str:
    """How a video differs from the labelled ones, if it does. ``columns`` are those of the animals."""
    num_parts = columns.shape[1]
    better_half = np.sort(result.confidence.numpy()[:, columns])[..., num_parts // 2 :]
    unsure_share = (better_half.mean(-1).max(-1) < UNSURE).mean()
    is_unsure = bool(unsure_share > 0.5)

    causes = []
    if labelled is not None:
        lengths = lengths_of(visible_animals(result, columns).reshape(-1, num_parts))
        causes += beyond(np.median(lengths), labelled.length_px, "the animals are {}", "smaller", "larger")
    if labelled is not None and source.repeatable:
        frames = frames_to_measure(len(result.tracks))
        with suppress(ValueError, OSError):  # a video that cannot be read again must not cost its tracks
            causes += differences(labelled, source, frames, with_size=is_unsure)
    if is_unsure:
        guess = "" if causes else " (another size, view or background, or no animal)"
        causes.append(f"the detector is unsure in {unsure_share:.0%} of the frames{guess}")
    return f"Unlike the labelled videos: {'; '.join(causes)}." if causes else ""


def frames_to_measure(num_frames: int) -> list[int]:
    """Choose the frames of a tracked video whose light is compared with that of the labels."""
    return np.unique(np.linspace(0, num_frames, NUM_TRACKED + 2)[1:-1].astype(int)).tolist()


def differences(
    labelled: Conditions, source: FrameSource, frames: list[int], *, with_size: bool
) -> list[str]:
    """Those of some frames in their light; and in their size, which hints at that of an animal not found."""
    images = map(source.image, frames) if isinstance(source, Stills) else source.read(frames)
    brightness, contrast, frame_px = np.median([measures_of(image_of(image)) for image in images], axis=0)
    causes = beyond(brightness, labelled.brightness, "it is {}", "darker", "brighter")
    causes = causes or beyond(contrast, labelled.contrast, "it has {} contrast", "less", "more")
    if with_size:
        causes += beyond(frame_px, labelled.frame_px, "its frames are {}", "smaller", "larger")
    return causes


def beyond(value: float | np.floating, labelled: Range, phrase: str, below: str, above: str) -> list[str]:
    """The phrase with one of the two words, if a value is known and lies well outside the range."""
    low, high = labelled
    if value == 0 or low / UNLIKE <= value <= high * UNLIKE:
        return []
    return [phrase.format(below if value < low else above)]
