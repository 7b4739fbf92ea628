"""Images that have nothing to do with each other, as a source of frames."""

import warnings
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from os import PathLike
from pathlib import Path

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.media.files import existing_file
from retracker.media.folders import own_pictures_in
from retracker.media.resizing import Size
from retracker.media.sources import WHOLE, Frame, FrameSource, ImageFiles, TimedFrame


class Stills(FrameSource):
    """Unrelated images of any names and sizes. Given to ``track``, a detector searches each by itself.

    Row t of the result belongs to ``files[t]``, and is in pixels of that image. Where the images are drawn,
    the smaller ones are filled up with black on the right and below. One warning names all images that
    cannot be read. They keep their rows, in which every point has confidence 0.

    Args:
        images: A folder, whose images are taken in the order of their names, or image files.

    Raises:
        FileNotFoundError: If a file does not exist.
        ValueError: If there is no image.
    """

    is_stills = True

    def __init__(self, images: str | PathLike | Iterable[str | PathLike]) -> None:
        self.window = WHOLE
        self.where = "the stills"
        if isinstance(images, str | PathLike):
            path = Path(images)
            self.where = str(path)
            images = own_pictures_in(path) if path.is_dir() else [path]
        # An empty file is a damaged image, not a mistake of the caller.
        self.files = [file if file.is_file() else existing_file(file) for file in map(Path, images)]
        self.images = self.files
        if not self.files:
            raise ValueError(f"{self.where}: expected images, got none")

    def image(self, index: int) -> Frame:
        """Read one image in its own size. Raises ValueError or OSError if it cannot be read."""
        file = self.files[index]
        frames = ImageFiles(file, [file], WHOLE)
        if frames.declared() > 1:
            raise ValueError(f"{file}: is a video of {frames.declared()} frames, not a still")
        return frames.read([0])[0]

    @cached_property
    def readable(self) -> dict[int, Size]:
        """Height and width of each image that can be read, by its index. Raises ValueError if none can."""
        sizes, problems = {}, []
        for index in range(len(self.files)):
            try:
                _, height, width = self.image(index).shape
                sizes[index] = height, width
            except (ValueError, OSError) as error:
                problems.append(str(error))
        if not sizes:
            raise ValueError("; ".join(problems))
        if problems:
            left_out = f"left out {len(problems)} of {len(self.files)} images, which cannot be read"
            warnings.warn("\n  ".join([f"{self.where}: {left_out}:", *problems]), stacklevel=1)
        return sizes

    @cached_property
    def sizes(self) -> list[Size]:
        """Height and width of each image. One that cannot be read is black, and as large as the smallest."""
        smallest = min(self.readable.values())
        return [self.readable.get(index, smallest) for index in range(len(self.files))]

    @cached_property
    def _largest(self) -> Size:
        heights, widths = zip(*self.sizes, strict=True)
        return max(heights), max(widths)

    def size(self) -> Size:
        return self._largest

    def declared(self, *, exact: bool = False) -> int:  # noqa: ARG002 -- it always is
        return len(self.files)

    def name(self, index: int) -> str:
        return str(self.files[index])

    def timed(self) -> Iterator[TimedFrame]:
        return ((None, self.read([t])[0]) for t in range(len(self.files)))

    def read(self, indices: Sequence[int]) -> UInt8[Tensor, "T 3 H W"]:
        frames = torch.zeros(len(indices), 3, *self.size(), dtype=torch.uint8)
        for frame, index in zip(frames, indices, strict=True):
            if index in self.readable:
                height, width = self.readable[index]
                frame[:, :height, :width] = self.image(index)
        return frames

    def read_each(self, indices: Sequence[int]) -> Iterator[Frame | None]:
        """Yield images in their own sizes, for which no other image has to be read."""
        for index in indices:
            try:
                yield self.image(index)
            except ValueError, IndexError, OSError:
                yield None
