"""Two views, brought to the scale and perspective at which the network finds points of one in the other."""

from collections import OrderedDict
from dataclasses import dataclass, replace
from math import prod
from pathlib import Path

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Float64, UInt8
from torch import Tensor, nn

from retracker.cpu.accelerate import cpu_twin, has_twin, inference, map_groups
from retracker.geometry.coords import rescale
from retracker.geometry.homography import for_indices, jacobian, transform
from retracker.matching.subpixel import refine_subpixel
from retracker.media.files import existing_file
from retracker.media.image import read_image
from retracker.media.resizing import SHORTEST_PX, Size, resize, working_size, zoom
from retracker.media.sources import FrameArray
from retracker.models.tracker import above_threshold
from retracker.tracking.checks import check_tracker
from retracker.tracking.groups import GROUP_SIZE
from retracker.tracking.queries import grid_points, inside
from retracker.types import FeaturePyramid, TensorStruct

SAME_SIZE = 1.1  # sizes within this factor count as equal
MAX_ZOOM = 2.0  # of a side against its own working size: more costs too much, less shows too little
SCALE_PROBES = 11  # points a side
FIT_PROBES = 14  # points a side, two groups: a homography is fitted to their matches, and scored by them
ALIASED = 1.5  # an image that a warp shrinks more is resized first
UNCACHED = ("", 0)  # the key of a view that no encoder keeps
SURROUNDINGS_PX = 16  # at the working size: two cells of the coarsest grid to each side
FLAT_LEVELS = 2  # of 255: what rounding and JPEG do to one colour
KEPT_IMAGES = 16  # by default; with the tiny net one takes about 6 MB
KEPT_SIZES = 4  # encodings of each image: partners of many sizes ask for as many

Key = tuple[str, int]
ImageSource = Tensor | np.ndarray | str | Path  # a file, or uint8 (3,H,W) or (H,W,3)
Homography = Float64[Tensor, "3 3"]  # from raster px of the first view to those of the second


@dataclass(frozen=True, kw_only=True)
class View(TensorStruct):
    """One image of a pair."""

    image: UInt8[Tensor, "3 H W"]  # RGB
    key: Key  # its file and when that was written, or the number of an array

    @property
    def size(self) -> Size:
        return self.image.shape[-2], self.image.shape[-1]


@dataclass(frozen=True, kw_only=True)
class EncodedView(TensorStruct):
    """A view at one working size, encoded."""

    features: FeaturePyramid
    textured: Bool[Tensor, "h w"]  # the surroundings of each working pixel show more than one colour
    size: Size  # of the view
    net_size: Size  # at which it was encoded

    def has_texture(self, xy: Float[Tensor, "N 2"]) -> Bool[Tensor, " N"]:
        """Whether there is anything to see around each point (px of the working size)."""
        height, width = self.textured.shape
        column, row = xy.floor().long().unbind(-1)
        return self.textured[row.clamp(0, height - 1), column.clamp(0, width - 1)]


class ImageEncoder:
    """Reads and encodes images. It keeps the last ``kept_images``, as lists of pairs repeat them."""

    def __init__(self, model: nn.Module, image_size: int | None, kept_images: int) -> None:
        self.model, self.kept_images = check_tracker(model), max(2, kept_images)  # a pair, at least
        self.image_size = image_size or self.model.image_size
        self.net = cpu_twin(self.model, sparse=False) if has_twin(self.model) else self.model  # what computes
        self._views: OrderedDict[Key, View] = OrderedDict()
        self._encoded: dict[Key, dict[Size, EncodedView]] = {}
        self._num_arrays = 0

    def open(self, source: ImageSource) -> View:
        """An image by its file, or as an array. Raises ValueError or OSError, as ``read_image`` does."""
        if isinstance(source, (str, Path)):
            path = existing_file(source)
            key = (str(path.resolve()), path.stat().st_mtime_ns)
            view = self._views.get(key) or View(image=read_image(path), key=key)
        else:
            self._num_arrays += 1
            view = View(image=FrameArray([source]).read([0])[0], key=("", self._num_arrays))
        self._views[view.key] = view
        self._views.move_to_end(view.key)
        self._encoded.setdefault(view.key, {})
        while len(self._views) > self.kept_images:
            oldest, _ = self._views.popitem(last=False)
            del self._encoded[oldest]
        return view

    def own_size(self, view: View) -> Size:
        """The working size that an image has by itself: its own aspect, about ``image_size ** 2`` px."""
        return working_size(*view.size, self.image_size)

    def encode(self, view: View, small: Size) -> EncodedView:
        """A view at a working size."""
        kept = self._encoded.get(view.key, {})  # empty if others have taken its place
        found = kept.pop(small, None)
        if found is None:
            frame = resize(view.image.to(next(self.model.parameters()).device), small)
            with inference(self.net):
                features = self.net.encode(frame[None])
            found = EncodedView(features=features, textured=textured(frame), size=view.size, net_size=small)
        kept[small] = found  # the last one asked for comes last
        if len(kept) > KEPT_SIZES:
            del kept[next(iter(kept))]
        return found


def textured(frame: UInt8[Tensor, "3 h w"]) -> Bool[Tensor, "h w"]:
    """Where the surroundings of a pixel differ by more than ``FLAT_LEVELS`` in some channel."""
    square = np.ones((2 * SURROUNDINGS_PX + 1,) * 2, np.uint8)
    pixels = np.ascontiguousarray(frame.cpu().permute(1, 2, 0).numpy())
    spread = cv2.morphologyEx(pixels, cv2.MORPH_GRADIENT, square)  # the highest less the lowest
    return torch.from_numpy(spread.max(-1) > FLAT_LEVELS)


@dataclass(frozen=True, kw_only=True)
class PairMatches(TensorStruct):
    """Where points of one view are in the other, on the CPU."""

    xy: Float[Tensor, "N 2"]  # px of the other view
    matched: Bool[Tensor, " N"]  # visible there, inside, and with texture around both ends
    confidence: Float[Tensor, " N"]  # in [0, 1]


class EncodedPair:
    """Two views, encoded as a clip of two frames; ``find`` looks for points of the first in the second.

    A network that has learnt from videos expects its second frame to show things about as large as the first,
    and a point near where it was. Two images of different shape, each brought to the same area, break both: a
    portrait cut out of a landscape appears enlarged, and positions of the one may lie outside the other. So
    images of different shape or number of pixels are tried at each sensible scale, on a fixed grid of points,
    and the scale with the highest confidence is kept: it does not depend on the points asked for.

    With a ``homography`` the network sees the second view warped onto the first; positions stay px of the
    second view itself.
    """

    def __init__(
        self, encoder: ImageEncoder, first: View, second: View, homography: Homography | None = None
    ) -> None:
        self.net, self.second, self.homography = encoder.net, second, homography
        self.own_threshold = min(self.net.match_threshold, self.net.visible_threshold)
        if homography is not None:
            second = View(image=warp_image(second.image, homography, first.size), key=UNCACHED)
        self.images, own = (first.image, second.image), encoder.own_size(second)
        self.source = encoder.encode(first, encoder.own_size(first))

        # Beside its own working size: that at which both images are scaled alike.
        factor = prod(self.source.net_size) / prod(first.size)
        factor = min(MAX_ZOOM, max(1 / MAX_ZOOM, factor**0.5 * (prod(second.size) / prod(own)) ** 0.5))
        scaled = max(SHORTEST_PX, round(factor * own[0])), max(SHORTEST_PX, round(factor * own[1]))
        scales = [
            (encoder.encode(second, size), relative)
            for size in ([own] if _same_size(scaled, own) else [own, scaled])
            for relative in ([False] if _same_size(size, self.source.net_size) else [False, True])
        ]

        def confidence(scale: tuple[EncodedView, bool]) -> float:
            # By the network's own threshold: another one is to choose among matches, not to move them.
            found = self._find(grid_points(*self.source.net_size, SCALE_PROBES), self.own_threshold, *scale)
            return found.confidence[found.matched].double().sum().item()

        self.target, self.relative = scales[0] if len(scales) == 1 else max(scales, key=confidence)

    def find(self, xy: Float[Tensor, "N 2"], threshold: float | int) -> PairMatches:
        """Look for points of the first view (px)."""
        xy = rescale(xy, self.source.size, self.source.net_size)
        found = self._find(xy, threshold, self.target, self.relative)
        xy, valid = self._unwarp(found.xy)
        return PairMatches(xy=xy, matched=found.matched & valid, confidence=found.confidence * valid)

    def refine(self, xy: Float[Tensor, "N 2"], found: Float[Tensor, "N 2"]) -> Float[Tensor, "N 2"]:
        """Refine where points were ``found`` in the second view (px) by least-squares matching."""
        start = found if self.homography is None else transform(self.homography.inverse(), found)[0]
        refined = refine_subpixel(self.images, (xy, start), (self.source.net_size, self.target.net_size)).xy
        refined, valid = self._unwarp(refined.where(inside(refined, self.target.size)[:, None], start))
        return refined.where(valid[:, None], found)

    def _unwarp(self, xy: Float[Tensor, "N 2"]) -> tuple[Float[Tensor, "N 2"], Bool[Tensor, " N"]]:
        """From px of the warped view to those of the second view, and whether they lie in it."""
        if self.homography is None:
            return xy, torch.ones(len(xy), dtype=torch.bool)
        xy, ahead = transform(self.homography, xy)
        return xy.float(), ahead & inside(xy, self.second.size)

    def _find(
        self, xy: Float[Tensor, "N 2"], threshold: float | int, target: EncodedView, relative: bool
    ) -> PairMatches:
        """Look for points (px of the source's working size) in the second view at one scale.

        ``relative``: the search starts at the same fraction of the frame instead of the same px.
        """
        device = self.source.features.levels[0].map.device

        def find(group: Float[Tensor, "n 2"]) -> tuple[Tensor, Tensor, Tensor]:
            """Padded to the same size, as in tracking."""
            start = F.pad(group, (0, 0, 0, GROUP_SIZE - len(group)))[None].to(device)
            born = (torch.arange(GROUP_SIZE) < len(group))[None].to(device)
            _, state = self.net.step(self.source.features, None, start, born)
            if relative:
                last = rescale(state.last.xy, self.source.net_size, target.net_size)
                state = replace(state, last=replace(state.last, xy=last))
            frame, _ = self.net.step(target.features, state, start, torch.zeros_like(born))
            return frame.xy, above_threshold(frame.refined[-1], threshold), frame.confidence

        groups = map_groups(self.net, find, xy.split(GROUP_SIZE))
        # Outside of inference mode, so that these are ordinary tensors, which users may write into.
        found, matched, confidence = (torch.cat(x, 1)[0, : len(xy)].cpu() for x in zip(*groups, strict=True))
        matched = matched & self.source.has_texture(xy) & target.has_texture(found)
        found = rescale(found.float(), target.net_size, target.size)
        matched &= inside(found, target.size)
        return PairMatches(xy=found, matched=matched, confidence=confidence.float())


def _same_size(size: Size, other: Size) -> bool:
    return all(max(a, b) <= SAME_SIZE * min(a, b) for a, b in zip(size, other, strict=True))


def warp_image(image: UInt8[Tensor, "3 H W"], homography: Homography, size: Size) -> UInt8[Tensor, "3 h w"]:
    """An image of ``size`` whose pixels come from where the homography takes them; elsewhere its mean."""
    own, probes = (image.shape[-2], image.shape[-1]), grid_points(*size, FIT_PROBES)
    there, ahead = transform(homography, probes)
    shown = probes[ahead & inside(there, own)]
    shrink = jacobian(homography, shown).det().abs().sqrt().median().item() if len(shown) else 1.0
    if shrink > ALIASED:
        small = max(1, round(own[0] / shrink)), max(1, round(own[1] / shrink))
        image = resize(image, small)
        homography = F.pad(zoom(own, small), (0, 1), value=1)[:, None] * homography
    pixels, flags = image.permute(1, 2, 0).contiguous().cpu().numpy(), cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    matrix = for_indices(homography).numpy()
    warped = cv2.warpPerspective(pixels, matrix, size[::-1], flags=flags, borderValue=cv2.mean(pixels))
    return torch.from_numpy(warped).permute(2, 0, 1)
