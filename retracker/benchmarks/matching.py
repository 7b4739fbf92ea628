"""The base of image-pair benchmarks: resizing, running a matcher, drawing its matches."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from types import MappingProxyType

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.benchmarks.protocol import Benchmark, Matched, Matcher, size_of
from retracker.data.storage import Storage
from retracker.geometry.coords import rescale
from retracker.media.image import as_video, read_frame, write_image
from retracker.visualize.matches import draw_matches

FILTERS = MappingProxyType({"linear": cv2.INTER_LINEAR, "area": cv2.INTER_AREA})


@dataclass(frozen=True, kw_only=True)
class Resize:
    """A rule for the size of an image."""

    side: str  # which side is given: "long", "short", "exact" for both, or "stored" for neither
    px: int | Sequence[int] | None  # of that side; (width, height) if exact; None if stored
    rounding: str  # of the other side: to the "nearest" px, or "down" (glue-factory)
    multiple: int  # height and width are cut to multiples of it, by squeezing the image
    filter: str  # "linear", or "area" to average where the image shrinks

    def __post_init__(self) -> None:
        px = {
            "stored": self.px is None,
            "long": isinstance(self.px, int) and self.px > 0,
            "short": isinstance(self.px, int) and self.px > 0,
            "exact": isinstance(self.px, Sequence) and len(self.px) == 2,
        }
        known = self.rounding in ("nearest", "down") and self.filter in FILTERS
        if not px.get(self.side) or self.multiple < 1 or not known:
            raise ValueError(
                f"resize: expected side {' or '.join(px)} with its px (none for stored, width and height for "
                f"exact), rounding nearest or down, a multiple of at least 1 and filter "
                f"{' or '.join(FILTERS)}, got {self}"
            )

    def factors(self, height: int, width: int) -> tuple[float, float]:
        """By how much height and width grow, before rounding."""
        if self.px is None:
            return 1.0, 1.0
        if not isinstance(self.px, int):
            return self.px[1] / height, self.px[0] / width
        factor = self.px / (max if self.side == "long" else min)(height, width)
        return factor, factor

    def size(self, height: int, width: int) -> tuple[int, int]:
        """The new height and width."""
        if self.rounding == "down" and isinstance(self.px, int):
            # In glue-factory's order: another one is off by a pixel for some sizes.
            ratio = width / height
            height_given = (self.side == "short") != (ratio < 1)
            sides = (self.px, int(self.px * ratio)) if height_given else (int(self.px / ratio), self.px)
        else:
            by_height, by_width = self.factors(height, width)
            sides = round(height * by_height), round(width * by_width)
        new_height, new_width = (max(side // self.multiple, 1) * self.multiple for side in sides)
        return new_height, new_width

    def __call__(self, image: UInt8[Tensor, "3 H W"]) -> UInt8[Tensor, "3 H1 W1"]:
        """The resized image; the same object if it has that size already."""
        size = self.size(*size_of(image))
        if size == size_of(image):
            return image
        pixels = np.ascontiguousarray(image.permute(1, 2, 0).numpy())
        resized = cv2.resize(pixels, size[::-1], interpolation=FILTERS[self.filter])
        return torch.from_numpy(resized).permute(2, 0, 1).contiguous()

    def describe(self) -> str:
        """The rule in words, for results.json."""
        by = f", multiples of {self.multiple}" if self.multiple > 1 else ""
        if self.px is None:
            return f"stored size{by}"
        px = f"{self.side} side {self.px}" if isinstance(self.px, int) else f"{self.px[0]} x {self.px[1]}"
        down = ", the other rounded down" if self.rounding == "down" else ""
        return f"{px} px{down}{by}"


DRAWN = Resize(side="long", px=640, rounding="nearest", multiple=1, filter="area")  # what pictures show


@dataclass(frozen=True, kw_only=True)
class ImagePair:
    """Two images at their stored size, RGB."""

    images: tuple[UInt8[Tensor, "3 H0 W0"], UInt8[Tensor, "3 H1 W1"]]
    name: str

    @property
    def sizes(self) -> tuple[tuple[int, int], tuple[int, int]]:
        """Height and width of each."""
        return size_of(self.images[0]), size_of(self.images[1])


def load_image(storage: Storage, path: str) -> UInt8[Tensor, "3 H W"]:
    """An image of a data set. Raises OSError or ValueError, naming it, if it cannot be read."""
    return as_video([storage.load(path, read_frame)])[0]


class PairBenchmark[Pair: ImagePair](Benchmark[Pair, Matched], ABC):
    """Pairs of images, which matchers see resized."""

    kind = "matcher"
    default_baselines = ("sift",)
    ranked_by = "closeness"
    resize: Resize

    def run_method(self, method: Matcher, item: Pair) -> Matched:
        """Its matches as float64 raster px of the stored images.

        Raises ValueError, naming the pair, if the answer has the wrong shape or is not finite.
        """
        shown = [self.resize(image) for image in item.images]
        answer = method(*shown).map(lambda x: x.detach().cpu())
        _check(answer, item.name)
        stored = {
            f"{part}{side}": rescale(points.double(), size_of(image), item.sizes[side])
            for side, image in enumerate(shown)
            for part in ("points", "keypoints")
            if (points := getattr(answer, f"{part}{side}")) is not None
        }
        return replace(answer, **stored)

    def arrays(self, item: Pair, answer: Matched) -> Mapping[str, np.ndarray]:
        """Matches in px of the stored images, and their confidence."""
        return {
            "pair_name": np.array(item.name),
            "points0": answer.points0.numpy(),
            "points1": answer.points1.numpy(),
            "confidence": answer.confidence.numpy(),
            "size0": np.array(item.sizes[0]),
            "size1": np.array(item.sizes[1]),
        }

    @abstractmethod
    def correctness(self, item: Pair, answer: Matched) -> Float[Tensor, " M"]:
        """How correct each match is, in [0, 1]; 0.5 at the largest error that is accepted."""

    def picture(self, item: Pair, answer: Matched, path: Path) -> Path:
        """A png with a line for each match, from green for correct ones over yellow to red."""
        small0, small1 = (DRAWN(image) for image in item.images)
        points0 = rescale(answer.points0, item.sizes[0], size_of(small0))
        points1 = rescale(answer.points1, item.sizes[1], size_of(small1))
        drawn = draw_matches(
            small0, small1, points0, points1, self.correctness(item, answer), legend="correct"
        )
        file = Path(f"{path}.png")
        write_image(file, drawn)
        return file


def _check(answer: Matched, name: str) -> None:
    parts, count = (answer.points0, answer.points1, answer.confidence), len(answer.points0)
    shapes = [tuple(part.shape) for part in parts]
    if shapes != [(count, 2), (count, 2), (count,)]:
        raise ValueError(f"{name}: expected points (M, 2) in both images and M confidences, got {shapes}")
    if not all(part.isfinite().all() for part in parts):
        raise ValueError(f"{name}: the matcher returned points or confidences that are not finite")
    keypoints = [xy for xy in (answer.keypoints0, answer.keypoints1) if xy is not None]
    if len(keypoints) == 1 or any(xy.shape[1:] != (2,) or not xy.isfinite().all() for xy in keypoints):
        raise ValueError(f"{name}: expected keypoints (K, 2) of both images, or of neither, all finite")
