"""Fit ``models/steerer.py`` to a tracker's features of images and of their turned copies."""

from collections.abc import Iterator

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from numpy.random import Generator
from torch import Tensor

from retracker.cpu.accelerate import accelerate, can_accelerate, inference
from retracker.data.arena import Arena
from retracker.data.sprites import Sprites
from retracker.devices import net_device
from retracker.geometry.coords import sample
from retracker.release.files import with_part
from retracker.release.held_out import progress
from retracker.stages.tracker import ReTracker

SEED = 26149721
NUM_ANGLES = 16
SIZE = 256
KINDS = ("swarm", "balls", "animals", "walkers")  # of the arena
MARGIN = 24  # pixels between the points and the circle that stays inside a turned image
NUM_POINTS = 400  # of each image
RIDGE = 0.01  # of the features' mean energy; it pulls towards zero


def with_fitted_steerer(start: ReTracker, num_images: int, textures: str | None) -> ReTracker:
    """A copy of a tracker with a steerer for its present features, in place of any that it has."""
    channels = [*start.backbone.channels, start.coarse.channels]
    part = {
        "_target_": "retracker.stages.turning.steerer.Steerer",
        "channels": channels,
        "num_angles": NUM_ANGLES,
    }
    net = with_part(start, "steerer", part)
    fit_steerer(net, num_images, textures)
    return net


def fit_steerer(net: ReTracker, num_images: int, textures: str | None) -> None:
    """Set the maps of ``net.steerer`` by least squares. They belong to this backbone and coarse matcher."""
    steerer = net.steerer
    assert steerer is not None
    encoder = accelerate(net, sparse=False) if can_accelerate(net) else net
    rng = np.random.default_rng(SEED)
    products = [torch.zeros(maps.shape, dtype=torch.float64) for maps in steerer.maps]
    for image in progress(images(num_images, textures), "encoding", total=num_images):
        xy = textured_points(image, rng)
        turned = [
            features(encoder, image, xy, step / steerer.num_angles) for step in range(steerer.num_angles)
        ]
        for product, cells in zip(products, zip(*turned, strict=True), strict=True):
            product += cyclic_products(torch.stack(cells).double())

    for maps, product in zip(steerer.maps, products, strict=True):
        ridge = RIDGE * product[0].diagonal().mean() * torch.eye(product.shape[-1])
        maps[1:] = torch.linalg.solve(product[0] + ridge, product[1:]).to(maps)


def cyclic_products(cells: Float[Tensor, "A N C"]) -> Float[Tensor, "A C C"]:
    """For each difference of angles, the sum of the outer products of all features that differ by it."""
    return torch.stack(
        [cells.flatten(0, 1).T @ cells.roll(-step, 0).flatten(0, 1) for step in range(len(cells))]
    )


def images(count: int, textures: str | None) -> Iterator[UInt8[np.ndarray, "H W 3"]]:
    """Frames of sprites and of the arena in turn."""
    sprites = Sprites(textures, count, 2, 1, SIZE, [1.0, 1.0], SEED)
    arena = Arena(textures, count, 2, 1, SIZE, [1.0, 1.0], SEED, list(KINDS), held_out=False)
    for index in range(count):
        clip = (arena if index % 2 else sprites)[index // 2]
        yield clip.video[0].permute(1, 2, 0).contiguous().numpy()


def textured_points(image: UInt8[np.ndarray, "H W 3"], rng: Generator) -> Float[np.ndarray, "N 2"]:
    """Points around the middle, the more where there is more to see: nobody clicks on a blank wall."""
    grey = cv2.GaussianBlur(image.mean(-1), (0, 0), 1.5)
    detail = cv2.GaussianBlur(np.abs(cv2.Laplacian(grey, -1)), (0, 0), 3) ** 2 + 1e-3
    rows, columns = np.mgrid[:SIZE, :SIZE]
    weight = (detail * (np.hypot(columns - SIZE / 2, rows - SIZE / 2) < SIZE / 2 - MARGIN)).ravel()
    pixels = rng.choice(weight.size, NUM_POINTS, p=weight / weight.sum())
    return np.column_stack([pixels % SIZE, pixels // SIZE]) + rng.random((NUM_POINTS, 2))


def features(
    net: ReTracker, image: UInt8[np.ndarray, "H W 3"], xy: Float[np.ndarray, "N 2"], turns: float
) -> list[Float[Tensor, "N C"]]:
    """Of the points on every level, when the image is turned clockwise by a share of a full turn."""
    motion = cv2.getRotationMatrix2D((SIZE / 2 - 0.5, SIZE / 2 - 0.5), -360 * turns, 1)
    turned = cv2.warpAffine(image, motion, (SIZE, SIZE), None, cv2.INTER_CUBIC, cv2.BORDER_REFLECT)
    moved = torch.tensor((xy - 0.5) @ motion[:, :2].T + motion[:, 2] + 0.5, dtype=torch.float32)
    device = net_device(net)
    with inference(net):
        pyramid = net.encode(torch.from_numpy(turned).permute(2, 0, 1)[None].to(device))
        assert pyramid.matching is not None
        levels = (*pyramid.levels, pyramid.matching)
        *cells, token = (sample(level, moved[None].to(device))[0].cpu() for level in levels)
        return [*cells, token[:, : net.coarse.channels]]
