"""Scenes of moving surfaces in closed form: what a ray meets, and where a point of a surface is seen.

Every surface is a quadric in its own frame, ``square . p^2 + linear p_z + constant = 0``: a sheet is
``z = (a x^2 + b y^2) / 2`` (a plane when a = b = 0), an ellipsoid the unit sphere before scaling. Its
material points have constant coordinates (u, v): on a sheet (x, y) up to two shears that change with time,
on an ellipsoid the octahedral map of the direction. Both maps have exact inverses, so that tracks, visibility
and frames agree.
"""

from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from types import SimpleNamespace

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.types import DenseFlow, TensorStruct, stack

SAME_DEPTH = 1e-4  # a point is visible if it is as deep as what its pixel shows, up to this share
ATLAS_TILES = 10  # the most surfaces of a scene; fixed, so that texels round alike in every batch
NEAR = 0.05  # nothing is drawn closer to the camera than this (scenes are about 10 deep)
UNBOUNDED = 1e6  # margin of a surface without an outline, px
SOFTENING = 0.3  # keeps the lobes of an outline finite at its centre and far away


@dataclass(frozen=True, kw_only=True)
class Waves(TensorStruct):
    """C quantities that each follow ``base + drift * t + sum of sinusoids``; time is in frames."""

    base: Float[Tensor, "*A C"]
    drift: Float[Tensor, "*A C"]  # per frame
    amplitude: Float[Tensor, "*A C J"]
    frequency: Float[Tensor, "*A C J"]  # radians per frame
    phase: Float[Tensor, "*A C J"]

    def at(self, time: Float[Tensor, "*A F"]) -> Float[Tensor, "*A F C"]:
        clock = time[..., None]
        angle = self.frequency[..., None, :, :] * clock[..., None] + self.phase[..., None, :, :]
        swing = (self.amplitude[..., None, :, :] * angle.sin()).sum(-1)
        return self.base[..., None, :] + self.drift[..., None, :] * clock + swing

    def sped_up(self, factor: Float[Tensor, "*A"]) -> "Waves":
        """The same path, run ``factor`` times as fast."""
        return replace(
            self, drift=self.drift * factor[..., None], frequency=self.frequency * factor[..., None, None]
        )


@dataclass(frozen=True, kw_only=True)
class Camera(TensorStruct):
    motion: Waves  # *A 7: yaw, pitch, roll, position xyz, log-zoom
    focal: Float[Tensor, "*A"]  # px, at zoom 1
    centre: Float[Tensor, "*A 2"]  # principal point, px


@dataclass(frozen=True, kw_only=True)
class Surfaces(TensorStruct):
    """S surfaces of each clip, absent ones included so that clips can be stacked."""

    motion: Waves  # *A S 11: position xyz, yaw pitch roll, curvature a b, log-scale xyz
    present: Bool[Tensor, "*A S"]
    round: Bool[Tensor, "*A S"]  # an ellipsoid; else a sheet
    attached: Bool[Tensor, "*A S"]  # moves with the camera's frame, not the world's
    mover: Bool[Tensor, "*A S"]  # not part of the background
    bounded: Bool[Tensor, "*A S"]  # has an outline (sheets only)
    scale: Float[Tensor, "*A S 3"]  # world units per local unit
    outline: Float[Tensor, "*A S 3"]  # three-lobe, four-lobe, radius^2 of a hole
    ripple: Float[Tensor, "*A S 2"]  # shear amplitudes, local units
    ripple_waves: Float[Tensor, "*A S 2"]  # cycles per local unit
    ripple_speed: Float[Tensor, "*A S 2"]  # cycles per frame
    ripple_phase: Float[Tensor, "*A S 2"]  # cycles
    density: Float[Tensor, "*A S"]  # texels per local unit
    shift: Float[Tensor, "*A S 2"]  # texels


@dataclass(frozen=True, kw_only=True)
class Lamp(TensorStruct):
    """One far lamp that moves with the camera. Ambient 1 and gloss 0: the light changes nothing."""

    towards: Float[Tensor, "*A 3"]  # unit vector from the scene to the lamp, in the camera's axes
    ambient: Float[Tensor, "*A"]
    gloss: Float[Tensor, "*A"]

    @property
    def lit(self) -> Bool[Tensor, "*A"]:
        return (self.ambient < 1) | (self.gloss > 0)


@dataclass(frozen=True, kw_only=True)
class Sensor(TensorStruct):
    """How light becomes grey levels."""

    gain: Float[Tensor, "*A T 3"]
    shutter: Float[Tensor, "*A"]  # exposure time, frames; centred on the frame's own time
    noise: Float[Tensor, "*A"]  # standard deviation, grey levels
    noise_seed: Int[Tensor, "*A"]
    grey: Bool[Tensor, "*A"]  # without colours


@dataclass(frozen=True, kw_only=True)
class Scene(TensorStruct):
    """B scenes of T frames, H x W px. Tile s of the atlas, from the top, is the texture of surface s."""

    camera: Camera
    surfaces: Surfaces
    lamp: Lamp
    film: Sensor
    atlas: UInt8[Tensor, "*A 3 SK K"]  # ATLAS_TILES of K x K texels, one below the other
    time: Float[Tensor, "*A T"]  # when each frame is taken
    height: int
    width: int


@dataclass(frozen=True, kw_only=True)
class Material(TensorStruct):
    """Points that stick to surfaces."""

    surface: Int[Tensor, "*A"]
    u: Float[Tensor, "*A"]
    v: Float[Tensor, "*A"]


@dataclass(frozen=True, kw_only=True)
class Posed(TensorStruct):
    """All surfaces at F times, as the camera sees them then."""

    surfaces: Surfaces
    rays: Float[Tensor, "B S F 3 3"]  # (x, y, 1) px -> direction in the local frame; its length makes depth 1
    origin: Float[Tensor, "B S F 3"]  # the camera in the local frame
    axes: Float[Tensor, "B S F 3 3"]  # local -> camera
    place: Float[Tensor, "B S F 3"]
    square: Float[Tensor, "B S F 3"]
    sharpness: Float[Tensor, "B S F"]  # px per unit of the outline function
    phase: Float[Tensor, "B S F 2"]  # of the ripples, cycles
    focal: Float[Tensor, "B S F"]
    centre: Float[Tensor, "B S F 2"]

    def surface(self, index: int, num_axes: int) -> SimpleNamespace:
        """One surface's fields of both records, to broadcast with ``B F`` and axes of points or pixels."""
        wide = (None,) * num_axes
        moving = {f.name: getattr(self, f.name) for f in fields(self) if f.name != "surfaces"}
        fixed = {f.name: getattr(self.surfaces, f.name) for f in fields(self.surfaces) if f.name != "motion"}
        return SimpleNamespace(
            **{name: value[:, index, :, *wide] for name, value in moving.items()},
            **{name: value[:, index, None, *wide] for name, value in fixed.items()},
        )


@dataclass(frozen=True, kw_only=True)
class Hit(TensorStruct):
    """Where the rays of a block of pixels meet one surface, or each of S."""

    depth: Float[Tensor, "*S B F P Q"]  # along the optical axis; infinite where they miss
    margin: Float[Tensor, "*S B F P Q"]  # px inside the outline; negative outside
    u: Float[Tensor, "*S B F P Q"]  # material coordinates, local units
    v: Float[Tensor, "*S B F P Q"]


def raycast(posed: Posed, x: Tensor, y: Tensor) -> tuple[Float[Tensor, "B F P Q"], Material]:
    """Depth and material point of what is visible at pixels (x, y)."""
    found = hits(posed, x, y)
    depth, index = torch.where(found.margin > 0, found.depth, torch.inf).min(0)
    u, v = (value.gather(0, index[None])[0] for value in (found.u, found.v))
    return depth, Material(surface=index, u=u, v=v)


def trace_points(
    scene: Scene, points: Material, time: Float[Tensor, "B F"]
) -> tuple[Float[Tensor, "B F P 2"], Bool[Tensor, "B F P"], Bool[Tensor, "B F P"]]:
    """Tracks of material points (``B P``) in px, whether each is visible, and whether it is in the frame."""
    posed = pose(scene, time)
    xy, depth = project_points(posed, points)
    nearest = raycast(posed, *xy[..., None, :].unbind(-1))[0][..., 0]
    inside = (xy >= 0).all(-1) & (xy[..., 0] < scene.width) & (xy[..., 1] < scene.height)
    return xy, inside & ((nearest - depth).abs() <= SAME_DEPTH * depth), inside


def pixel_centres(scene: Scene) -> tuple[Float[Tensor, " W"], Float[Tensor, "H 1"]]:
    """The x of every column and the y of every row, px."""
    x, y = (torch.arange(size, dtype=torch.float64) + 0.5 for size in (scene.width, scene.height))
    return x, y[:, None]


def scene_flow(scene: Scene, source: int, target: int) -> DenseFlow:
    """Where every pixel of frame ``source`` is in frame ``target``: displacement ``B H W 2`` and validity."""
    x, y = pixel_centres(scene)
    shape = (scene.height, scene.width)
    depth, points = raycast(pose(scene, scene.time[:, source, None]), x, y)
    xy, visible, _ = trace_points(scene, points.map(lambda p: p.flatten(1)), scene.time[:, target, None])
    solid, visible = depth[:, 0].isfinite(), visible[:, 0].unflatten(1, shape)
    displacement = xy[:, 0].unflatten(1, shape) - torch.stack([x.expand(shape), y.expand(shape)], dim=-1)
    valid = solid & visible
    return DenseFlow(
        displacement=torch.where(valid[..., None], displacement, 0), valid=valid, absent=solid & ~visible
    )


def pose(scene: Scene, time: Float[Tensor, "B F"]) -> Posed:
    """Put all surfaces in front of the camera at F times."""
    surfaces, camera = scene.surfaces, scene.camera
    view = camera.motion.at(time)  # B F 7
    motion = surfaces.motion.at(time[:, None].expand(-1, surfaces.present.shape[1], -1))  # B S F 11
    world_to_camera = rotation(view[..., :3])[:, None].mT.expand(*motion.shape[:-1], 3, 3)
    place, axes = motion[..., :3], rotation(motion[..., 3:6])
    attached = surfaces.attached[..., None, None]
    place = torch.where(attached, place, matvec(world_to_camera, place - view[:, None, :, 3:6]))
    # A product written as a sum, so that its last bit does not depend on how much is in the batch.
    turned = (world_to_camera[..., :, :, None] * axes[..., None, :, :]).sum(-2)
    axes = torch.where(attached[..., None], axes, turned)
    scale = surfaces.scale[..., None, :] * motion[..., 8:11].exp()
    focal = (camera.focal[:, None] * view[..., 6].exp())[:, None].expand(motion.shape[:-1])
    centre = camera.centre[:, None, None].expand(*motion.shape[:-1], 2)
    local = axes.mT / scale[..., None]  # camera -> local
    rays = local / focal[..., None, None]
    shifted = (rays[..., :2] * centre[..., None, :]).sum(-1)
    ball = surfaces.round[..., None].to(place.dtype).expand(motion.shape[:-1])
    bend = torch.where(surfaces.round[..., None, None], 1.0, motion[..., 6:8] / 2)
    radius = focal * scale[..., :2].amin(-1) / place[..., 2].clamp(min=NEAR)
    cycles = time[:, None, :, None] * surfaces.ripple_speed[..., None, :]
    return Posed(
        surfaces=surfaces,
        rays=torch.cat([rays[..., :2], (local[..., 2] - shifted)[..., None]], dim=-1),
        origin=-matvec(local, place),
        axes=axes * scale[..., None, :],
        place=place,
        square=torch.cat([bend, ball[..., None]], dim=-1),
        sharpness=radius / 2,
        phase=cycles + surfaces.ripple_phase[..., None, :],
        focal=focal,
        centre=centre,
    )


def rotation(angles: Float[Tensor, "*A 3"]) -> Float[Tensor, "*A 3 3"]:
    """The matrix that turns by yaw (about y), then pitch (about x), then roll (about z); radians."""
    (cy, cp, cr), (sy, sp, sr) = angles.cos().unbind(-1), angles.sin().unbind(-1)
    rows = [
        torch.stack([cr * cy - sr * sp * sy, -sr * cp, cr * sy + sr * sp * cy], dim=-1),
        torch.stack([sr * cy + cr * sp * sy, cr * cp, sr * sy - cr * sp * cy], dim=-1),
        torch.stack([-cp * sy, sp, cp * cy], dim=-1),
    ]
    return torch.stack(rows, dim=-2)


def matvec(a: Float[Tensor, "*A 3 3"], x: Float[Tensor, "*A 3"]) -> Float[Tensor, "*A 3"]:
    """Matrix times vector, written as a sum for the same reason as the product in ``pose``."""
    return (a * x[..., None, :]).sum(-1)


def hits(posed: Posed, x: Tensor, y: Tensor) -> Hit:
    """Where the rays through pixels (x, y) meet each of the S surfaces (stacked first)."""
    return stack([_intersect(posed.surface(s, 2), x, y) for s in range(posed.focal.shape[1])])


def _intersect(surface: SimpleNamespace, x: Tensor, y: Tensor) -> Hit:
    """Where the rays through pixels (x, y), which broadcast to ``B F P Q``, meet one surface."""
    rays = [row.unbind(-1) for row in surface.rays.unbind(-2)]  # 3 x 3 of B F 1 1
    origin, square = surface.origin.unbind(-1), surface.square.unbind(-1)
    direction = [_affine(row, x, y) for row in rays]
    ball = surface.round.to(x.dtype)  # linear: ball - 1, constant: -ball
    # a s^2 + b s + c = 0 along the ray, with s the depth; b is affine in the pixel.
    weights = [2 * k * o for k, o in zip(square, origin, strict=True)]
    weights[2] = weights[2] + (ball - 1)
    a = sum(k * d * d for k, d in zip(square, direction, strict=True))
    b = _affine([sum(w * row[i] for w, row in zip(weights, rays, strict=True)) for i in range(3)], x, y)
    c = sum(k * o * o for k, o in zip(square, origin, strict=True))
    c = c + (ball - 1) * origin[2] - ball
    discriminant = b * b - 4 * a * c
    # The stable form of the roots: 2 c / twice is also the plane's, where a = 0.
    twice = -(b + torch.copysign(discriminant.clamp(min=0).sqrt(), b))

    def at(depth: Tensor) -> Hit:
        u, v = _material(surface, *(o + depth * d for o, d in zip(origin, direction, strict=True)))
        margin = _margin(surface, u, v, discriminant, a)
        hit = (depth > NEAR) & (margin > -0.5) & surface.present
        return Hit(
            depth=torch.where(hit, depth, torch.inf),
            margin=torch.where(hit, margin, -1),
            u=torch.where(hit, u, 0),
            v=torch.where(hit, v, 0),
        )

    first = at(2 * c / twice)
    # A bent sheet may be met twice; beyond an ellipsoid's and the wall's first meeting nothing is visible.
    twofold = surface.bounded & ~surface.round
    if not twofold.any() or not surface.square.any():
        return first
    second = at(twice / (2 * a))
    nearer = (second.depth < first.depth) & twofold
    return first.map(lambda one, two: torch.where(nearer, two, one), second)


def _affine(row: list | tuple, x: Tensor, y: Tensor) -> Tensor:
    return row[0] * x + (row[1] * y + row[2])


def _material(surface: SimpleNamespace, x: Tensor, y: Tensor, z: Tensor) -> tuple[Tensor, Tensor]:
    """Coordinates (u, v) of a point of the surface; only branches that some clip needs are run."""
    if surface.ripple.any():
        size, cycles, phase = (p.unbind(-1) for p in (surface.ripple, surface.ripple_waves, surface.phase))
        v = y - size[1] * _wave(cycles[1] * x + phase[1])
        u = x - size[0] * _wave(cycles[0] * v + phase[0])
    else:
        u, v = x, y
    if not surface.round.any():
        return u, v
    # The octahedral map of the direction to the square [-1, 1]^2; the far side (z > 0) is folded out.
    total = x.abs() + y.abs() + z.abs()
    ball_u, ball_v = x / total, y / total
    folded_u, folded_v = torch.copysign(1 - ball_v.abs(), ball_u), torch.copysign(1 - ball_u.abs(), ball_v)
    ball_u, ball_v = torch.where(z > 0, folded_u, ball_u), torch.where(z > 0, folded_v, ball_v)
    return torch.where(surface.round, ball_u, u), torch.where(surface.round, ball_v, v)


def project_points(posed: Posed, points: Material) -> tuple[Float[Tensor, "B F P 2"], Float[Tensor, "B F P"]]:
    """Where material points (``B P``) are in the image (px) at each of the posed times, and how deep."""
    u, v = points.u[:, None], points.v[:, None]
    # The octahedral map's inverse.
    height = u.abs() + v.abs() - 1
    x = torch.where(height > 0, torch.copysign(1 - v.abs(), u), u)
    y = torch.where(height > 0, torch.copysign(1 - u.abs(), v), v)
    ball = torch.stack([x, y, height], dim=-1)
    ball = ball / (ball * ball).sum(-1, keepdim=True).sqrt()
    xy, depth = u.new_zeros(()), u.new_zeros(())
    for index in range(posed.focal.shape[1]):
        surface = posed.surface(index, 1)
        size, cycles, phase = (p.unbind(-1) for p in (surface.ripple, surface.ripple_waves, surface.phase))
        x = u + size[0] * _wave(cycles[0] * v + phase[0])
        y = v + size[1] * _wave(cycles[1] * x + phase[1])
        z = surface.square[..., 0] * x * x + surface.square[..., 1] * y * y
        local = torch.where(surface.round[..., None], ball, torch.stack([x, y, z], dim=-1))
        x, y, z = ((surface.axes * local[..., None, :]).sum(-1) + surface.place).unbind(-1)
        ahead = z.clamp(min=NEAR)
        image = torch.stack([x / ahead * surface.focal, y / ahead * surface.focal], dim=-1) + surface.centre
        own = (points.surface == index)[:, None]
        xy, depth = torch.where(own[..., None], image, xy), torch.where(own, z, depth)
    return xy, depth


def _wave(cycles: Tensor) -> Tensor:
    """A smooth wave of period and height 1 made of parabolas: the same bits everywhere, unlike a sine."""
    cycles = cycles - cycles.floor() - 0.5
    return cycles * (8 - 16 * cycles.abs())


def _margin(surface: SimpleNamespace, u: Tensor, v: Tensor, discriminant: Tensor, a: Tensor) -> Tensor:
    """How many pixels inside the outline a ray passes, to first order."""
    outline: Tensor | float = UNBOUNDED
    if (surface.bounded & ~surface.round).any():
        # Star-shaped, of radius about 1 (disc, clover, cross, ring): positive inside, 0 on the edge.
        three, four, hole = surface.outline.unbind(-1)
        uu, vv = u * u, v * v
        square = uu + vv
        lobes = three * u * (uu - 3 * vv) + four * (square * square - 8 * uu * vv)
        inside = torch.minimum(1 - square - lobes / (square + SOFTENING), square - hole)
        outline = torch.where(surface.bounded, inside * surface.sharpness, UNBOUNDED)
    outline = torch.where(discriminant < 0, -1, outline)
    if not surface.round.any():
        return outline
    disc = discriminant / (4 * a) * surface.sharpness  # 1 - r^2: 1 at the centre, 0 at the limb
    return torch.where(surface.round, disc, outline)


def lighting(
    lamp: Lamp, posed: Posed, depth: Float[Tensor, "S B F P Q"], x: Tensor, y: Tensor
) -> tuple[Float[Tensor, "S B F P Q"], Float[Tensor, "S B F P Q"]]:
    """Shading and highlights of each surface at its ``depth`` behind pixels (x, y).

    Its colour is multiplied by the one (Lambert), and the other is added, as a share of white (Blinn).
    """
    pairs = [_lighting(lamp, posed.surface(s, 2), depth[s], x, y) for s in range(len(depth))]
    shades, highlights = zip(*pairs, strict=True)
    return torch.stack(shades), torch.stack(highlights)


def _lighting(
    lamp: Lamp, surface: SimpleNamespace, depth: Float[Tensor, "B F P Q"], x: Tensor, y: Tensor
) -> tuple[Tensor, Tensor]:
    centre, focal = surface.centre, surface.focal
    view = _unit([(x - centre[..., 0]) / focal, (y - centre[..., 1]) / focal, torch.ones_like(depth)])
    # The normal is the gradient of the quadric, brought over from the surface's own frame.
    reached = torch.where(depth.isfinite(), depth, 0)
    gradient = [
        2 * square * (origin + reached * (row[..., 0] * x + row[..., 1] * y + row[..., 2]))
        for square, origin, row in zip(
            surface.square.unbind(-1), surface.origin.unbind(-1), surface.rays.unbind(-2), strict=True
        )
    ]
    gradient[2] = gradient[2] + (surface.round.to(x.dtype) - 1)
    back = surface.axes / surface.axes.square().sum(-2, keepdim=True)
    normal = _unit([sum(back[..., row, axis] * gradient[axis] for axis in range(3)) for row in range(3)])
    away = _dot(normal, view) > 0
    normal = [torch.where(away, -n, n) for n in normal]
    towards = lamp.towards[:, None, None, None].unbind(-1)  # B 1 1 1, thrice
    ambient, gloss = lamp.ambient[:, None, None, None], lamp.gloss[:, None, None, None]
    halfway = _unit([d - v for d, v in zip(towards, view, strict=True)])
    shine = _dot(normal, halfway).clamp(min=0)
    for _ in range(5):  # to the 32nd power, by products alone: the same bits everywhere
        shine = shine * shine
    return ambient + (1 - ambient) * _dot(normal, towards).clamp(min=0), gloss * shine


def _dot(a: Sequence[Tensor], b: Sequence[Tensor]) -> Tensor:
    return a[0] * b[0] + a[1] * b[1] + a[2] * b[2]


def _unit(vector: list[Tensor]) -> list[Tensor]:
    length = _dot(vector, vector).clamp(min=1e-12).sqrt()
    return [part / length for part in vector]
