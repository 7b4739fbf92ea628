"""Fit the steerer to a tracker's features of the run's images, and of their turned copies."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import islice

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from numpy.random import Generator
from torch import Tensor

from retracker.cpu.accelerate import accelerate, can_accelerate, inference
from retracker.devices import net_device
from retracker.geometry.coords import sample
from retracker.progress import with_progress
from retracker.stages.tracker import ReTracker
from retracker.stages.turning.regression import cyclic_products, least_squares_maps
from retracker.training.parts.fitting import Fitting
from retracker.training.weight_files import with_part
from retracker.types import VideoSample

STEERER = "retracker.stages.turning.steerer.Steerer"
LARGEST = 256  # pixels: the side of the square that is cut from a frame
REACH = 0.4  # of that side: how far from its centre points lie, which then stay inside when it is turned
NUM_POINTS = 400  # of each image


@dataclass(frozen=True, kw_only=True)
class SteererFit:
    """The part of ``configs/part/steerer.yaml``, which explains the fields."""

    images: int
    num_angles: int

    def __call__(self, start: ReTracker, fitting: Fitting) -> ReTracker:
        """A copy of a tracker with a steerer for its present features, in place of any that it has."""
        if not start.tracking.turning.enabled:
            fitting.report("steerer: none is fitted, because turning.enabled is false")
            return start
        # Levels that are coarser than the matched one are DINOv2's: maps of their channels would be huge.
        level = start.coarse.level
        channels = [0] * level + [*start.backbone.channels[level:], start.coarse.channels]
        part = {"_target_": STEERER, "channels": channels, "num_angles": self.num_angles}
        net = with_part(start, "steerer", part)
        num_images = fitting.limited(self.images)
        images = (central_square(clip) for _, clip in islice(fitting.clips(), num_images))
        counted = with_progress(images, "encoding", total=num_images, unit="images")
        fit_steerer(net, counted, np.random.default_rng(fitting.seed))
        fitting.report(f"steerer: fitted to {num_images} images")
        return net


def fit_steerer(net: ReTracker, images: Iterable[UInt8[np.ndarray, "H W 3"]], rng: Generator) -> None:
    """Set the maps of ``net.steerer`` from square images. They belong to this backbone and coarse matcher."""
    steerer = net.steerer
    assert steerer is not None
    encoder = accelerate(net, sparse=False) if can_accelerate(net) else net
    levels = range(steerer.first_level, len(steerer.maps))
    products = {level: torch.zeros(steerer.maps[level].shape, dtype=torch.float64) for level in levels}
    for image in images:
        xy = textured_points(image, rng)
        turned = [
            features(encoder, image, xy, step / steerer.num_angles) for step in range(steerer.num_angles)
        ]
        for level in levels:
            products[level] += cyclic_products(torch.stack([cells[level] for cells in turned]).double())
    for level in levels:
        steerer.maps[level][1:] = least_squares_maps(products[level]).to(steerer.maps[level])


def central_square(clip: VideoSample) -> UInt8[np.ndarray, "H W 3"]:
    """The middle of a clip's first frame."""
    _, _, height, width = clip.video.shape
    side = min(height, width, LARGEST)
    top = (height - side) // 2
    left = (width - side) // 2
    return clip.video[0, :, top : top + side, left : left + side].permute(1, 2, 0).contiguous().numpy()


def textured_points(image: UInt8[np.ndarray, "H W 3"], rng: Generator) -> Float[np.ndarray, "N 2"]:
    """Points around the middle, the more where there is more to see: nobody clicks on a blank wall."""
    grey = cv2.GaussianBlur(image.mean(-1), (0, 0), 1.5)
    detail = cv2.GaussianBlur(np.abs(cv2.Laplacian(grey, -1)), (0, 0), 3) ** 2 + 1e-3
    side = len(image)
    rows, columns = np.mgrid[:side, :side]
    weight = (detail * (np.hypot(columns - side / 2, rows - side / 2) < REACH * side)).ravel()
    pixels = rng.choice(weight.size, NUM_POINTS, p=weight / weight.sum())
    return np.column_stack([pixels % side, pixels // side]) + rng.random((NUM_POINTS, 2))


def features(
    net: ReTracker, image: UInt8[np.ndarray, "H W 3"], xy: Float[np.ndarray, "N 2"], turns: float
) -> list[Float[Tensor, "N C"]]:
    """Of the points on every level, when the image is turned clockwise by a share of a full turn."""
    side = len(image)
    motion = cv2.getRotationMatrix2D((side / 2 - 0.5, side / 2 - 0.5), -360 * turns, 1)
    turned = cv2.warpAffine(image, motion, (side, side), None, cv2.INTER_CUBIC, cv2.BORDER_REFLECT)
    moved = torch.tensor((xy - 0.5) @ motion[:, :2].T + motion[:, 2] + 0.5, dtype=torch.float32)
    device = net_device(net)
    with inference(net):
        pyramid = net.encode(torch.from_numpy(turned).permute(2, 0, 1)[None].to(device))
        assert pyramid.matching is not None
        levels = (*pyramid.levels, pyramid.matching)
        *cells, token = (sample(level, moved[None].to(device))[0].cpu() for level in levels)
        return [*cells, token[:, : net.coarse.channels]]
