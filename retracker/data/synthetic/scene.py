"""Scenes of sheets and ellipsoids that move in closed form, and what the ray caster is given of them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.data.rays.cpu import on_cpu
from retracker.data.rays.kernels import ELLIPSOID, FORM, PAINT, SHEET
from retracker.data.rays.rendering import Light, Renderer, Sensor, render
from retracker.data.rays.shot import Material, Shot, dense_flow, follow
from retracker.types import DenseFlow, TensorStruct, stack


@dataclass(frozen=True, kw_only=True)
class Waves(TensorStruct):
    """C quantities that each follow ``base + drift * t + sum of sinusoids``; time is in frames."""

    base: Float[Tensor, "*A C"]
    drift: Float[Tensor, "*A C"]  # per frame
    amplitude: Float[Tensor, "*A C J"]
    frequency: Float[Tensor, "*A C J"]  # radians per frame
    phase: Float[Tensor, "*A C J"]

    def at(self, time: Float[Tensor, " F"]) -> Float[Tensor, "*A F C"]:
        clock = time[..., None]
        angle = self.frequency[..., None, :, :] * clock[..., None] + self.phase[..., None, :, :]
        swing = (self.amplitude[..., None, :, :] * angle.sin()).sum(-1)
        return self.base[..., None, :] + self.drift[..., None, :] * clock + swing

    def sped_up(self, factor: float) -> Waves:
        """The same path, run ``factor`` times as fast."""
        return replace(self, drift=self.drift * factor, frequency=self.frequency * factor)


@dataclass(frozen=True, kw_only=True)
class Ripple:
    """Two crossed, travelling shear waves that deform a sheet; invertible whatever their amplitude."""

    amplitude: Sequence[float] = (0.0, 0.0)  # local units
    frequency: Sequence[float] = (0.0, 0.0)  # cycles per local unit
    speed: Sequence[float] = (0.0, 0.0)  # cycles per frame
    phase: Sequence[float] = (0.0, 0.0)  # cycles


@dataclass(frozen=True, kw_only=True)
class Surface:
    """A textured sheet or ellipsoid."""

    motion: Waves  # 11: position xyz, yaw pitch roll, curvature a b, log-scale xyz
    density: float  # texels per local unit
    shift: Sequence[float] = (0.0, 0.0)  # of the texture, texels
    scale: Sequence[float] = (1.0, 1.0, 1.0)  # world units per local unit
    ellipsoid: bool = False
    outline: Sequence[float] | None = None  # of a sheet: three lobes, four lobes, radius^2 of a hole
    ripple: Ripple = Ripple()
    occluder: bool = False  # moves in the camera's frame, not the world's

    @property
    def foreground(self) -> bool:
        return self.ellipsoid or self.outline is not None

    def sped_up(self, factor: float) -> Surface:
        ripple = replace(self.ripple, speed=[speed * factor for speed in self.ripple.speed])
        return replace(self, motion=self.motion.sped_up(factor), ripple=ripple)


@dataclass(frozen=True, kw_only=True)
class DirectionalLight:
    """A directional light that moves with the camera."""

    direction: Float[Tensor, "3"]  # unit vector from the scene to the light, in the camera's frame
    ambient: float  # the share of the light that reaches a surface which faces away from it
    gloss: float  # share of full white in the middle of a highlight


@dataclass(frozen=True, kw_only=True)
class Scene:
    """Surfaces and the camera that takes T frames of them; the principal point is the image centre."""

    camera: Waves  # 7: yaw, pitch, roll, position xyz, log-zoom
    focal: float  # px, at zoom 1
    surfaces: Sequence[Surface]
    textures: Sequence[UInt8[Tensor, "3 K K"]]  # one per surface
    sensor: Sensor
    light: DirectionalLight | None = None  # None: no shading
    time: Float[Tensor, " T"]  # when each frame is taken
    height: int
    width: int


def pose(scene: Scene, time: Float[Tensor, " F"]) -> Shot:
    """Put all surfaces into the camera's frame at F times."""
    surfaces = scene.surfaces
    view = scene.camera.at(time)  # F 7
    motions = stack([surface.motion for surface in surfaces]).at(time).transpose(0, 1)  # F S 11
    scale = time.new_tensor([surface.scale for surface in surfaces]) * motions[..., 8:].exp()
    axes, position = rotation(motions[..., 3:6]) * scale[..., None, :], motions[..., :3, None]
    filmed = rotation(view[:, None, :3]).mT @ torch.cat([axes, position - view[:, None, 3:6, None]], -1)
    is_occluder = torch.tensor([surface.occluder for surface in surfaces])[:, None, None]
    speed, phase = np.array([(x.ripple.speed, x.ripple.phase) for x in surfaces]).transpose(1, 0, 2)

    forms = np.zeros(len(surfaces), FORM)
    for form, surface in zip(forms, surfaces, strict=True):
        form["kind"], form["radii"] = ELLIPSOID if surface.ellipsoid else SHEET, surface.scale
        form["has_outline"], form["outline"] = surface.outline is not None, surface.outline or 0
        form["ripple"] = np.transpose([surface.ripple.amplitude, surface.ripple.frequency])
    return Shot(
        forms=forms,
        to_camera=torch.where(is_occluder, torch.cat([axes, position], -1), filmed).numpy(),
        bend=motions[..., 6:8].numpy(),
        phase=phase + speed * time.numpy()[:, None, None],
        focal=scene.focal * view[:, 6].exp().numpy(),
        height=scene.height,
        width=scene.width,
        textures=scene.textures,
    )


def trace_points(
    scene: Scene, points: Material, time: Float[Tensor, " F"]
) -> tuple[Float[Tensor, "F P Q 2"], Bool[Tensor, "F P Q"], Bool[Tensor, "F P Q"]]:
    """Tracks of material points in px, whether each is visible, and whether it is in the frame."""
    return follow(pose(scene, time), points)


def pixel_centres(scene: Scene) -> tuple[Float[Tensor, " W"], Float[Tensor, "H 1"]]:
    """The x of every column and the y of every row, px."""
    x, y = (torch.arange(size, dtype=torch.float64) + 0.5 for size in (scene.width, scene.height))
    return x, y[:, None]


def scene_flow(scene: Scene, source: int, targets: Sequence[int]) -> DenseFlow:
    """The flow of every pixel of frame ``source`` to each of the frames ``targets``."""
    return dense_flow(pose(scene, scene.time), source, targets)


def render_frames(scene: Scene, renderer: Renderer = on_cpu) -> UInt8[Tensor, "T 3 H W"]:
    """All frames, each the mean of its exposure time."""
    shot, half = pose(scene, scene.time), scene.sensor.shutter / 2
    if half:
        shot = replace(
            shot, exposure=np.stack([pose(scene, scene.time + x).to_camera for x in (-half, half)])
        )
    light, tile = scene.light, scene.textures[0].shape[-1]
    paints = np.zeros(len(scene.surfaces), PAINT)
    paints["mixing"] = np.eye(3, 4)
    paints["is_lit"], paints["gloss"] = light is not None, 0 if light is None else light.gloss
    for index, (paint, surface) in enumerate(zip(paints, scene.surfaces, strict=True)):
        unit = np.full(2, max(surface.scale)) if surface.ellipsoid else np.array(surface.scale[:2])
        paint["texture"] = index
        paint["layout"] = np.column_stack([np.diag(surface.density / unit), surface.shift]) / tile
    if light is None:
        return render(shot, paints, None, scene.sensor, renderer)
    lit = Light(direction=light.direction.numpy()[None], ambient=light.ambient, direct=1 - light.ambient)
    return render(shot, paints, lit, scene.sensor, renderer)


def rotation(angles: Float[Tensor, "*A 3"]) -> Float[Tensor, "*A 3 3"]:
    """The matrix that rotates by yaw (about y), then pitch (about x), then roll (about z); radians."""
    (cy, cp, cr), (sy, sp, sr) = angles.cos().unbind(-1), angles.sin().unbind(-1)
    rows = [
        torch.stack([cr * cy - sr * sp * sy, -sr * cp, cr * sy + sr * sp * cy], dim=-1),
        torch.stack([sr * cy + cr * sp * sy, cr * cp, sr * sy - cr * sp * cy], dim=-1),
        torch.stack([-cp * sy, sp, cp * cy], dim=-1),
    ]
    return torch.stack(rows, dim=-2)
