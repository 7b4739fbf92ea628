"""The frames of a shot: its paint, its light and the camera's sensor."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.kernels import CELLS, VIEW, Geometry, Lighting
from retracker.data.rays.shot import Shot, atlas_of, listed_by_cell

Renderer = Callable[[Geometry, Lighting, int, int], np.ndarray]  # as ``on_cpu``


class Rendered:
    """A dataset whose frames the ray caster makes. A training on a GPU gives it another renderer."""

    renderer: Renderer = staticmethod(on_cpu)


@dataclass(frozen=True, kw_only=True)
class Light:
    """A distant light, in the camera's frame. Strengths are shares of a surface's own colour."""

    direction: Float[np.ndarray, "#F 3"]  # of unit length, towards the light
    ambient: float
    direct: float
    sky: Float[np.ndarray, "#F 3"] | float = 0.0  # the ambient light grows by its product with a normal
    shadow: float = 0.0  # share of the direct light that a shape in between takes


@dataclass(frozen=True, kw_only=True)
class Sensor:
    """Exposure, motion blur and noise of the camera."""

    gain: Float[Tensor, "T 3"]
    shutter: float = 0.0  # exposure time in frames, centred on the frame's time
    noise: float = 0.0  # standard deviation, grey levels
    noise_seed: int = 0
    grey: bool = False


def render(
    shot: Shot, paints: np.ndarray, light: Light | None, sensor: Sensor, renderer: Renderer = on_cpu
) -> UInt8[Tensor, "F 3 H W"]:
    """All frames. Each shape has a ``kernels.PAINT``, which shows as it is if there is no light."""
    views = np.zeros(len(shot.focal), VIEW)
    views["focal"], views["gain"] = shot.focal, sensor.gain.numpy()
    views["noise"], views["is_grey"] = sensor.noise, sensor.grey
    views["seed"] = np.random.default_rng(sensor.noise_seed).integers(2**30, size=len(views))
    light = light or Light(direction=np.array([[0.0, 0.0, -1.0]]), ambient=1.0, direct=0.0)
    views["light"], views["sky"] = light.direction, light.sky
    views["ambient"], views["direct"], views["shadow"] = light.ambient, light.direct, light.shadow

    views["to_cells"] = to_cells = grid_of_light(shot, views["light"])
    cells = shot.corners @ to_cells[:, None, :, :3].mT + to_cells[:, None, None, :, 3]
    order = np.broadcast_to(np.arange(len(paints)), cells.shape[:2])
    lists = listed_by_cell(cells.min(-2), cells.max(-2), shot.is_bounded & (light.shadow > 0), order)
    geometry = shot.geometry
    if not len(geometry.atlas):
        atlas, levels = atlas_of(shot.textures)
        geometry = geometry._replace(atlas=atlas, levels=levels)
    return torch.from_numpy(renderer(geometry, Lighting(paints, views, *lists), shot.height, shot.width))


def grid_of_light(shot: Shot, direction: Float[np.ndarray, "F 3"]) -> Float[np.ndarray, "F 2 4"]:
    """From the camera's frame to the cells of a grid across the light, which covers all bounded shapes."""
    axes = np.linalg.svd(direction[:, None].astype(float))[2][:, 1:]  # F 2 3
    if not shot.is_bounded.any():
        return np.zeros((len(axes), 2, 4))
    places = shot.corners[:, shot.is_bounded].reshape(len(axes), -1, 3) @ axes.mT
    low, high = places.min(1)[..., None], places.max(1)[..., None]
    return np.concatenate([axes, -low], -1) * CELLS / np.maximum(high - low, 1e-6)
