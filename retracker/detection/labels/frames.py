"""Images with their labels as arrays of animals and parts, which a detector learns from."""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Float, Int

from retracker.detection.crops import Image, image_of
from retracker.media.labels.doubts import Doubt, Kind, plain, sentences
from retracker.media.labels.records import Edges
from retracker.media.sources import FrameSource, open_frames

FORMER_NAME = 40  # characters of a layer's name with which 0.4.0 named its frames
BACKGROUND = Kind("Frames without an animal are learnt as background")
NOT_EMPTY = Kind("Frames that are marked as empty but have labels keep these")


@dataclass(frozen=True, kw_only=True)
class LabelledFrame:
    """One image, and the points that were placed on it."""

    pixels: Image | Callable[[], Image]  # the image, or what reads it
    points: Float[np.ndarray, "A P 2"]  # animals x parts; NaN where not labelled
    video: Path | FrameSource | None  # if that is at hand, and this really is its frame
    frame: int | None  # its number in that video
    name: str  # which no other frame has
    checksum: bytes = b""  # of the image
    num_bytes: int = 0  # of the image as it was read
    recording: str = ""  # the path or the name of its video, also if that is not at hand
    hidden: Bool[np.ndarray, "A P"] | None = None  # points that a person said to be hidden, or skipped
    guide: Float[np.ndarray, "A P 2"] | None = None  # guesses, which place the crop where labels are missing
    is_by_hand: bool = True  # else an earlier detector labelled it

    @property
    def labelled(self) -> Bool[np.ndarray, "A P"]:
        """The points that are placed, or said to be hidden."""
        is_placed = np.isfinite(self.points[..., 0])
        return is_placed if self.hidden is None else is_placed | self.hidden

    def rearranged(self, columns: Int[np.ndarray, "a p"]) -> LabelledFrame:
        """The frame with these of its points, which are counted animal by animal; -1 is one without label."""

        def taken(values: np.ndarray, missing: float) -> np.ndarray:
            flat = np.concatenate(values)
            return np.concatenate([flat, np.full_like(flat[:1], missing)])[columns]

        return replace(
            self,
            points=taken(self.points, np.nan),
            hidden=None if self.hidden is None else taken(self.hidden, 0.0),
            guide=None if self.guide is None else taken(self.guide, np.nan),
        )

    @property
    def image(self) -> Image:
        """RGB, as the frames of its video are decoded for tracking."""
        return self.pixels() if callable(self.pixels) else self.pixels

    @property
    def aliases(self) -> set[str]:
        """What ``learnt_frames`` may call it. Release 0.4.0 named napari's frames as DeepLabCut's images."""
        if (found := re.fullmatch(r"(.*), frame (\d+)", self.name)) is None:
            return {self.name}
        folders = found[1], re.sub(r"\W+", "_", found[1])[:FORMER_NAME]
        return {self.name, *(f"labeled-data/{folder}/img{found[2]}.png" for folder in folders)}


class SourceCount(NamedTuple):
    """How many frames one source labels."""

    name: str
    num_frames: int
    num_shared: int  # of these, with earlier sources
    files: tuple[Path, ...]  # the videos and images from which they were read


@dataclass(frozen=True, kw_only=True)
class LabelledFrames:
    """What people placed, as arrays of animals and parts: all that a detector learns from."""

    parts: tuple[str, ...]  # P
    individuals: tuple[str, ...]  # A
    names: tuple[str, ...]  # A * P, animal by animal, as ``read_labels`` names the points
    frames: tuple[LabelledFrame, ...]  # may have several sizes
    doubts: tuple[Doubt, ...] = ()  # whatever was left out or assumed
    edges: Edges = ()
    sources: tuple[SourceCount, ...] = ()
    order: tuple[str, ...] = ()  # of the parts, and of the landmarks that the sources list among them
    landmarks: LabelledFrames | None = None  # the points of no animal, as the parts of one further body
    empty_frames: tuple[LabelledFrame, ...] = ()  # without points: a person said that they show no animal

    @property
    def remarks(self) -> tuple[str, ...]:
        """The doubts, as they are said."""
        return tuple(sentences(self.doubts))

    def with_empty_frames(self, frames: Sequence[LabelledFrame]) -> LabelledFrames:
        """Add frames without an animal, each image once. An image that has labels is not empty."""
        labelled = {frame.checksum for frame in self.frames}
        empty = {frame.checksum: frame for frame in frames if frame.checksum not in labelled}
        doubts = [BACKGROUND.of(frame.name) for frame in empty.values()]
        doubts += [NOT_EMPTY.of(frame.name) for frame in frames if frame.checksum in labelled]
        return replace(self, empty_frames=tuple(empty.values())).with_doubts(*doubts)

    def with_doubts(self, *doubts: Doubt) -> LabelledFrames:
        return replace(self, doubts=(*self.doubts, *doubts))

    def with_remarks(self, *remarks: str) -> LabelledFrames:
        return self.with_doubts(*plain(*remarks))

    def with_parts(self, parts: Sequence[str]) -> LabelledFrames:
        """Only these of its parts, in this order."""
        columns = np.arange(len(self.names)).reshape(-1, len(self.parts))
        columns = columns[:, [self.parts.index(part) for part in parts]]
        names = tuple(self.names[column] for column in columns.ravel())
        frames = tuple(frame.rearranged(columns) for frame in self.frames)
        return replace(self, parts=tuple(parts), names=names, frames=frames)


def with_images(frames: Sequence[LabelledFrame]) -> Iterator[tuple[int, LabelledFrame]]:
    """Yield each frame's index, and the frame with its image in memory, in one pass through each video."""
    by_video: dict[Path | FrameSource, list[tuple[int, int]]] = {}
    for index, frame in enumerate(frames):
        if callable(frame.pixels) and frame.video is not None and frame.frame is not None:
            by_video.setdefault(frame.video, []).append((frame.frame, index))
        else:
            yield index, replace(frame, pixels=frame.image)
    for video, places in by_video.items():
        numbers, indices = zip(*sorted(places), strict=True)
        for index, decoded in zip(indices, open_frames(video).read_each(numbers), strict=True):
            if decoded is None:
                raise ValueError(f"{frames[index].name}: can no longer be read")
            yield index, replace(frames[index], pixels=image_of(decoded))
