"""Running the tracker on a pair of images, as if they were a video of two frames."""

from collections import OrderedDict
from dataclasses import dataclass, replace
from math import prod
from pathlib import Path

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Float64, Int, UInt8
from torch import Tensor, nn

from retracker.backends.slots import GROUP_SIZE, common_group_size, gpu_group_size, slots_to_compute
from retracker.cpu.accelerate import accelerate, can_accelerate, inference, map_groups, threads_to_encode
from retracker.geometry.coords import inside, rescale
from retracker.geometry.homography import for_indices, jacobian, transform
from retracker.matching.subpixel import refine_subpixel
from retracker.media.files import existing_file
from retracker.media.image import read_image
from retracker.media.resizing import SHORTEST_PX, Size, resize, working_size, zoom
from retracker.media.sources import FrameArray
from retracker.models.network import above_threshold
from retracker.tracking.checks import check_tracker
from retracker.tracking.queries import grid_points
from retracker.types import FeaturePyramid, TensorStruct

# Choosing the scale of the second view.
SAME_SIZE = 1.1  # sizes within this factor count as equal
MAX_ZOOM = 2.0  # limit on scaling a view's working size: larger is too slow, smaller loses too much detail
SCALE_PROBES = 11  # points per side of the grid on which scales are compared

# Warping a view.
FIT_PROBES = 14  # points per side of the grid on which homographies are fitted and scored; fills two groups
ALIASED = 1.5  # an image is resized first if a warp shrinks it by more than this factor

# Rejecting matches in regions without texture.
SURROUNDINGS_PX = 16  # radius at the working size: two cells of the coarsest feature map
FLAT_LEVELS = 2  # of 255: how much rounding and JPEG compression vary a uniform colour

# The cache of encoded images.
KEPT_IMAGES = 16  # by default; each takes about 6 MB with the tiny network
KEPT_SIZES = 4  # encodings per image: partners of different sizes need it at different scales
UNCACHED = ("", 0)  # the key of a view that is never cached

Key = tuple[str, int]
ImageSource = Tensor | np.ndarray | str | Path  # a file, or a uint8 array of shape (3, H, W) or (H, W, 3)
Homography = Float64[Tensor, "3 3"]  # from pixels of the first view to pixels of the second


@dataclass(frozen=True, kw_only=True)
class View(TensorStruct):
    """One image of a pair."""

    image: UInt8[Tensor, "3 H W"]  # RGB
    key: Key  # in the cache: a file's path and modification time, or "" and the serial number of an array

    @property
    def size(self) -> Size:
        return self.image.shape[-2], self.image.shape[-1]


@dataclass(frozen=True, kw_only=True)
class EncodedView(TensorStruct):
    """The features of a view at one working size."""

    features: FeaturePyramid
    textured: Bool[Tensor, "h w"]  # whether there is texture around each pixel of the working size
    size: Size  # of the original view
    net_size: Size  # the working size at which it was encoded

    def has_texture(self, xy: Float[Tensor, "N 2"]) -> Bool[Tensor, " N"]:
        """Whether there is texture around each point, given in pixels of the working size."""
        height, width = self.textured.shape
        column, row = xy.floor().long().unbind(-1)
        return self.textured[row.clamp(0, height - 1), column.clamp(0, width - 1)]


@dataclass(frozen=True, kw_only=True)
class PairMatches(TensorStruct):
    """Where points of the first view lie in the second, on the CPU."""

    xy: Float[Tensor, "N 2"]  # in pixels of the second view
    matched: Bool[Tensor, " N"]  # visible and inside the second view, with texture around both ends
    confidence: Float[Tensor, " N"]  # in [0, 1]


class ImageEncoder:
    """Reads and encodes images, and caches the last ``kept_images``, since lists of pairs repeat them."""

    def __init__(self, model: nn.Module, image_size: int | None, kept_images: int) -> None:
        self.model = check_tracker(model)
        self.kept_images = max(2, kept_images)  # at least one pair
        self.image_size = image_size or self.model.image_size
        # In another image a point's former position says nothing about which of two matches is right.
        net = self.model.with_tracking(self.model.tracking.override({"redetection.rival_cells": None}))
        self.net = accelerate(net, sparse=False) if can_accelerate(net) else net  # what computes
        self._views: OrderedDict[Key, View] = OrderedDict()
        self._encoded: dict[Key, dict[Size, EncodedView]] = {}
        self._num_arrays = 0

    def open(self, source: ImageSource) -> View:
        """Open a file or an array as a view. Raises ValueError or OSError, as ``read_image`` does."""
        if isinstance(source, (str, Path)):
            path = existing_file(source)
            key = (str(path.resolve()), path.stat().st_mtime_ns)
            view = self._views.get(key) or View(image=read_source(path), key=key)
        else:
            self._num_arrays += 1
            view = View(image=read_source(source), key=("", self._num_arrays))
        self._views[view.key] = view
        self._views.move_to_end(view.key)
        self._encoded.setdefault(view.key, {})
        while len(self._views) > self.kept_images:
            oldest, _ = self._views.popitem(last=False)
            del self._encoded[oldest]
        return view

    def own_size(self, view: View) -> Size:
        """The default working size of a view: its aspect ratio, and about ``image_size ** 2`` pixels."""
        return working_size(*view.size, self.image_size)

    def encode(self, view: View, small: Size) -> EncodedView:
        """Encode a view at the working size ``small``, or take its features from the cache."""
        cache = self._encoded.get(view.key, {})  # a throwaway if the view was evicted, or is never cached
        encoded = cache.pop(small, None)
        if encoded is None:
            frame = resize(view.image.to(next(self.model.parameters()).device), small)
            with inference(self.net), threads_to_encode(self.net):
                features = self.net.encode(frame[None])
            encoded = EncodedView(features=features, textured=textured(frame), size=view.size, net_size=small)
        cache[small] = encoded  # the most recently used comes last
        if len(cache) > KEPT_SIZES:
            del cache[next(iter(cache))]
        return encoded


class EncodedPair:
    """Two views encoded as a video of two frames; ``find`` looks for points of the first in the second.

    A network trained on videos expects objects to keep their size from frame to frame, and points to stay
    near their last position. Resizing two images of different shape to the same area breaks both assumptions:
    a portrait cropped from a landscape image appears enlarged, and positions in one image may lie outside the
    other. Such pairs are therefore tried at each plausible scale, and the most confident one is kept. The
    trial uses a fixed grid of points, so the choice does not depend on the queries.

    Given a ``homography``, the network sees the second view warped onto the first. Positions are still
    returned in pixels of the original second view.
    """

    def __init__(
        self, encoder: ImageEncoder, first: View, second: View, homography: Homography | None = None
    ) -> None:
        self.net = encoder.net
        self.second = second
        self.homography = homography
        self.own_threshold = min(self.net.match_threshold, self.net.visible_threshold)
        if homography is not None:
            second = View(image=warp_image(second.image, homography, first.size), key=UNCACHED)
        self.images = (first.image, second.image)
        self.source = encoder.encode(first, encoder.own_size(first))

        # Each candidate is an encoding of the second view, and where the search starts in it (see _find).
        candidates = []
        for size in _candidate_sizes(self.source, second.size, encoder.own_size(second)):
            target = encoder.encode(second, size)
            candidates.append((target, False))
            if not _same_size(size, self.source.net_size):
                candidates.append((target, True))
        best = candidates[0] if len(candidates) == 1 else max(candidates, key=self._total_confidence)
        self.target, self.relative = best

    def find(self, xy: Float[Tensor, "N 2"], threshold: float | int) -> PairMatches:
        """Look for points, given in pixels of the first view, in the second view."""
        queries = rescale(xy, self.source.size, self.source.net_size)
        matches = self._find(queries, threshold, self.target, self.relative)
        end, valid = self._unwarp(matches.xy)
        return PairMatches(xy=end, matched=matches.matched & valid, confidence=matches.confidence * valid)

    def find_some(
        self, xy: Float[Tensor, "N 2"], chosen: Int[Tensor, " n"], threshold: float | int
    ) -> PairMatches:
        """Look for the ``chosen`` points; in the company of the others, if they depend on each other."""
        if self.net.independent_points:
            return self.find(xy[chosen], threshold)
        return self.find(xy, threshold).map(lambda x: x[chosen])

    def refine(self, xy: Float[Tensor, "N 2"], found: Float[Tensor, "N 2"]) -> Float[Tensor, "N 2"]:
        """Refine the positions at which the points ``xy`` were ``found``, by patch alignment."""
        start = found if self.homography is None else transform(self.homography.inverse(), found)[0]
        working_sizes = (self.source.net_size, self.target.net_size)
        refined = refine_subpixel(self.images, (xy, start), working_sizes).xy
        refined = refined.where(inside(refined, self.target.size)[:, None], start)
        refined, valid = self._unwarp(refined)
        return refined.where(valid[:, None], found)

    def _total_confidence(self, candidate: tuple[EncodedView, bool]) -> float:
        """The summed confidence of the matches of a fixed grid."""
        probes = grid_points(*self.source.net_size, SCALE_PROBES)
        # Use the network's own threshold: a user's threshold should filter matches, not move them.
        matches = self._find(probes, self.own_threshold, *candidate)
        return matches.confidence[matches.matched].double().sum().item()

    def _unwarp(self, xy: Float[Tensor, "N 2"]) -> tuple[Float[Tensor, "N 2"], Bool[Tensor, " N"]]:
        """Map points from the warped view back to the second view, and say which of them lie inside it."""
        if self.homography is None:
            return xy, torch.ones(len(xy), dtype=torch.bool)
        xy, in_front = transform(self.homography, xy)
        return xy.float(), in_front & inside(xy, self.second.size)

    def _find(
        self, xy: Float[Tensor, "N 2"], threshold: float | int, target: EncodedView, relative: bool
    ) -> PairMatches:
        """Look for points, given in pixels of the source's working size, in one encoding of the second view.

        The search starts at the same pixel or, with ``relative``, at the same fraction of the frame.
        """
        device = self.source.features.levels[0].map.device
        if not self.net.independent_points:
            size = slots_to_compute(self.net, len(xy), common_group_size(self.net, target.features, len(xy)))
        elif device.type == "cpu":
            size = GROUP_SIZE
        else:
            size = gpu_group_size(self.net, target.features, len(xy))

        def find(group: Float[Tensor, "n 2"]) -> tuple[Tensor, Tensor, Tensor]:
            """Track one group of points, padded to a fixed size so that they are rounded alike."""
            start = F.pad(group, (0, 0, 0, size - len(group)))[None].to(device)
            born = (torch.arange(size, device=device) < len(group))[None]
            _, state = self.net.step(self.source.features, None, start, born)
            if relative:
                last = rescale(state.last.xy, self.source.net_size, target.net_size)
                state = replace(state, last=replace(state.last, xy=last))
            frame, _ = self.net.step(target.features, state, start, torch.zeros_like(born), births=False)
            return frame.xy, above_threshold(frame.refined[-1], threshold), frame.confidence

        groups = map_groups(self.net, find, xy.split(size))
        # Concatenate outside inference mode, so that users get ordinary tensors which they can modify.
        end, matched, confidence = (torch.cat(x, 1)[0, : len(xy)].cpu() for x in zip(*groups, strict=True))
        matched = matched & self.source.has_texture(xy) & target.has_texture(end)
        end = rescale(end.float(), target.net_size, target.size)
        matched &= inside(end, target.size)
        return PairMatches(xy=end, matched=matched, confidence=confidence.float())


def read_source(source: ImageSource) -> UInt8[Tensor, "3 H W"]:
    """The pixels of a file or an array."""
    return read_image(source) if isinstance(source, (str, Path)) else FrameArray([source]).read([0])[0]


def warp_image(image: UInt8[Tensor, "3 H W"], homography: Homography, size: Size) -> UInt8[Tensor, "3 h w"]:
    """Warp an image to ``size``; the homography maps pixels of the result to pixels of ``image``.

    Pixels that fall outside the image get its mean colour.
    """
    # Bilinear warping aliases where it shrinks the image, so shrink it with antialiasing first.
    height, width = image.shape[-2:]
    probes = grid_points(*size, FIT_PROBES)
    sources, in_front = transform(homography, probes)
    shown = probes[in_front & inside(sources, (height, width))]
    shrink = jacobian(homography, shown).det().abs().sqrt().median().item() if len(shown) else 1.0
    if shrink > ALIASED:
        smaller = max(1, round(height / shrink)), max(1, round(width / shrink))
        image = resize(image, smaller)
        homography = F.pad(zoom((height, width), smaller), (0, 1), value=1)[:, None] * homography

    pixels = image.permute(1, 2, 0).contiguous().cpu().numpy()
    matrix = for_indices(homography).numpy()
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    warped = cv2.warpPerspective(pixels, matrix, size[::-1], flags=flags, borderValue=cv2.mean(pixels))
    return torch.from_numpy(warped).permute(2, 0, 1)


def textured(frame: UInt8[Tensor, "3 h w"]) -> Bool[Tensor, "h w"]:
    """Whether the surroundings of each pixel vary by more than ``FLAT_LEVELS`` in some channel."""
    square = np.ones((2 * SURROUNDINGS_PX + 1,) * 2, np.uint8)
    pixels = np.ascontiguousarray(frame.cpu().permute(1, 2, 0).numpy())
    spread = cv2.morphologyEx(pixels, cv2.MORPH_GRADIENT, square)  # local maximum minus local minimum
    return torch.from_numpy(spread.max(-1) > FLAT_LEVELS)


def _candidate_sizes(source: EncodedView, full_size: Size, default_size: Size) -> list[Size]:
    """Working sizes to try for the second view: its default, and the one that scales it like the first."""
    source_scale = (prod(source.net_size) / prod(source.size)) ** 0.5
    factor = source_scale * (prod(full_size) / prod(default_size)) ** 0.5
    factor = min(MAX_ZOOM, max(1 / MAX_ZOOM, factor))
    height, width = default_size
    scaled = max(SHORTEST_PX, round(factor * height)), max(SHORTEST_PX, round(factor * width))
    return [default_size] if _same_size(scaled, default_size) else [default_size, scaled]


def _same_size(size: Size, other: Size) -> bool:
    return all(max(a, b) <= SAME_SIZE * min(a, b) for a, b in zip(size, other, strict=True))
