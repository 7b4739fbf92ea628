"""Scenes of moving surfaces in closed form: ray casting, projection, shading and rendering.

Every surface is a quadric in its own frame, ``square . p^2 + linear p_z + constant = 0``: a sheet is
``z = (a x^2 + b y^2) / 2`` (a plane when a = b = 0), an ellipsoid the unit sphere before scaling. Its
material points have constant coordinates (u, v): on a sheet (x, y) up to two shears that change with time,
on an ellipsoid the octahedral map of the direction. Both maps have exact inverses, so that tracks, visibility
and frames agree.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor
from torch.nn.functional import pad

from retracker.geometry.coords import sample_image
from retracker.types import DenseFlow, TensorStruct, stack, where

SAME_DEPTH = 1e-4  # a point is visible if it is as deep as what its pixel shows, up to this share
NEAR = 0.05  # nothing is drawn closer to the camera than this (scenes are about 10 deep)
UNBOUNDED = 1e6  # margin of a surface without an outline, px
SOFTENING = 0.3  # keeps the lobes of an outline finite at its centre and far away
SUBFRAMES = 4  # averaged into a frame with motion blur
RAYS_AT_ONCE = 1 << 18  # bounds memory
ATLAS_TILES = 10  # the most surfaces of a scene; the size of the atlas affects how texels round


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
class Sensor:
    """Exposure, motion blur and noise of the camera."""

    gain: Float[Tensor, "T 3"]
    shutter: float = 0.0  # exposure time in frames, centred on the frame's time
    noise: float = 0.0  # standard deviation, grey levels
    noise_seed: int = 0
    grey: bool = False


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


@dataclass(frozen=True, kw_only=True)
class Material(TensorStruct):
    """Material points: each stays at its coordinates (u, v) on a surface."""

    surface: Int[Tensor, "*A"]
    u: Float[Tensor, "*A"]
    v: Float[Tensor, "*A"]


@dataclass(frozen=True, kw_only=True)
class Posed(TensorStruct):
    """A surface relative to the camera at F times; the two unit axes broadcast with pixels or points."""

    surface: Surface
    rays: Float[Tensor, "F 1 1 3 3"]  # (x, y, 1) px -> direction in the local frame, scaled to depth 1
    origin: Float[Tensor, "F 1 1 3"]  # the camera in the local frame
    axes: Float[Tensor, "F 1 1 3 3"]  # local -> camera
    position: Float[Tensor, "F 1 1 3"]
    square: Float[Tensor, "F 1 1 3"]
    sharpness: Float[Tensor, "F 1 1"]  # px per unit of the outline function
    phase: Float[Tensor, "F 1 1 2"]  # of the ripple, cycles
    focal: Float[Tensor, "F 1 1"]
    centre: Float[Tensor, "2"]

    def shear(self, axis: int, along: Tensor) -> Tensor | float:
        """How far the ripple moves points on one axis, given their coordinate on the other."""
        ripple = self.surface.ripple
        if not ripple.amplitude[axis]:
            return 0.0
        # A wave of parabolas: unlike a sine, it has the same bits on every machine.
        cycles = ripple.frequency[axis] * along + self.phase[..., axis]
        cycles = cycles - cycles.floor() - 0.5
        return ripple.amplitude[axis] * (cycles * (8 - 16 * cycles.abs()))


@dataclass(frozen=True, kw_only=True)
class Hit(TensorStruct):
    """Where the rays of a block of pixels meet one surface, or each of S."""

    depth: Float[Tensor, "*S F P Q"]  # along the optical axis; infinite where they miss
    margin: Float[Tensor, "*S F P Q"]  # px inside the outline; negative outside
    u: Float[Tensor, "*S F P Q"]  # material coordinates, local units
    v: Float[Tensor, "*S F P Q"]


def raycast(posed: Sequence[Posed], x: Tensor, y: Tensor) -> tuple[Float[Tensor, "F P Q"], Material]:
    """Depth and material point of what is visible at pixels (x, y), which broadcast to ``F P Q``."""
    found = stack([intersect(each, x, y) for each in posed])
    depth, index = torch.where(found.margin > 0, found.depth, torch.inf).min(0)
    u, v = (value.gather(0, index[None])[0] for value in (found.u, found.v))
    return depth, Material(surface=index, u=u, v=v)


def trace_points(
    scene: Scene, points: Material, time: Float[Tensor, " F"]
) -> tuple[Float[Tensor, "F P Q 2"], Bool[Tensor, "F P Q"], Bool[Tensor, "F P Q"]]:
    """Tracks of material points in px, whether each is visible, and whether it is in the frame."""
    posed = pose(scene, time)
    xy, depth = project_points(posed, points)
    nearest, _ = raycast(posed, *xy.unbind(-1))
    inside = (xy >= 0).all(-1) & (xy[..., 0] < scene.width) & (xy[..., 1] < scene.height)
    return xy, inside & ((nearest - depth).abs() <= SAME_DEPTH * depth), inside


def pixel_centres(scene: Scene) -> tuple[Float[Tensor, " W"], Float[Tensor, "H 1"]]:
    """The x of every column and the y of every row, px."""
    x, y = (torch.arange(size, dtype=torch.float64) + 0.5 for size in (scene.width, scene.height))
    return x, y[:, None]


def scene_flow(scene: Scene, source: int, targets: Sequence[int]) -> DenseFlow:
    """The flow of every pixel of frame ``source`` to each of the frames ``targets``."""
    x, y = pixel_centres(scene)
    depth, points = raycast(pose(scene, scene.time[[source]]), x, y)
    traced = [trace_points(scene, points, scene.time[[t]]) for t in targets]  # one by one, to bound memory
    xy, visible, _ = map(torch.cat, zip(*traced, strict=True))
    valid, absent = depth.isfinite() & visible, depth.isfinite() & ~visible
    displacement = xy - torch.stack(torch.broadcast_tensors(x, y), dim=-1)
    return DenseFlow(displacement=torch.where(valid[..., None], displacement, 0), valid=valid, absent=absent)


def pose(scene: Scene, time: Float[Tensor, " F"]) -> list[Posed]:
    """Put all surfaces into the camera's frame at F times."""
    view = scene.camera.at(time)[:, None, None]  # F 1 1 7
    world_to_camera, focal = rotation(view[..., :3]).mT, scene.focal * view[..., 6].exp()
    centre = time.new_tensor([scene.width / 2, scene.height / 2])
    motions = stack([surface.motion for surface in scene.surfaces]).at(time)[:, :, None, None]  # S F 1 1 11
    posed = []
    for surface, motion, axes in zip(scene.surfaces, motions, rotation(motions[..., 3:6]), strict=True):
        position = motion[..., :3]
        if not surface.occluder:
            position = matvec(world_to_camera, position - view[..., 3:6])
            axes = (world_to_camera[..., None] * axes[..., None, :, :]).sum(-2)  # a product, as in matvec
        scale = time.new_tensor(surface.scale) * motion[..., 8:11].exp()
        local = axes.mT / scale[..., None]  # camera -> local
        rays = local[..., :2] / focal[..., None, None]
        cycles = time[:, None, None, None] * time.new_tensor(surface.ripple.speed)
        posed.append(
            Posed(
                surface=surface,
                rays=torch.cat([rays, local[..., 2:] - (rays * centre).sum(-1, keepdim=True)], dim=-1),
                origin=-matvec(local, position),
                axes=axes * scale[..., None, :],
                position=position,
                square=torch.ones_like(scale) if surface.ellipsoid else pad(motion[..., 6:8] / 2, (0, 1)),
                sharpness=focal * scale[..., :2].amin(-1) / position[..., 2].clamp(min=NEAR) / 2,
                phase=cycles + time.new_tensor(surface.ripple.phase),
                focal=focal,
                centre=centre,
            )
        )
    return posed


def rotation(angles: Float[Tensor, "*A 3"]) -> Float[Tensor, "*A 3 3"]:
    """The matrix that rotates by yaw (about y), then pitch (about x), then roll (about z); radians."""
    (cy, cp, cr), (sy, sp, sr) = angles.cos().unbind(-1), angles.sin().unbind(-1)
    rows = [
        torch.stack([cr * cy - sr * sp * sy, -sr * cp, cr * sy + sr * sp * cy], dim=-1),
        torch.stack([sr * cy + cr * sp * sy, cr * cp, sr * sy - cr * sp * cy], dim=-1),
        torch.stack([-cp * sy, sp, cp * cy], dim=-1),
    ]
    return torch.stack(rows, dim=-2)


def matvec(a: Float[Tensor, "*#A 3 3"], x: Float[Tensor, "*#A 3"]) -> Float[Tensor, "*A 3"]:
    """Matrix times vector, written as a sum so that its last bit does not depend on the size of the batch."""
    return (a * x[..., None, :]).sum(-1)


def intersect(posed: Posed, x: Tensor, y: Tensor) -> Hit:
    """Where the rays through pixels (x, y) meet one surface."""

    def affine(row: Sequence[Tensor]) -> Tensor:
        return row[0] * x + (row[1] * y + row[2])

    rays = [row.unbind(-1) for row in posed.rays.unbind(-2)]  # 3 x 3 of F 1 1
    origin, square = posed.origin.unbind(-1), posed.square.unbind(-1)
    direction = [affine(row) for row in rays]
    linear, constant = (0, -1) if posed.surface.ellipsoid else (-1, 0)
    # a s^2 + b s + c = 0 along the ray, with s the depth; b is affine in the pixel.
    weights = [2 * k * o for k, o in zip(square, origin, strict=True)]
    weights[2] = weights[2] + linear
    a = _dot([k * d for k, d in zip(square, direction, strict=True)], direction)
    b = affine([_dot(weights, column) for column in zip(*rays, strict=True)])
    c = _dot((posed.square * posed.origin).unbind(-1), origin) + linear * origin[2] + constant
    discriminant = b * b - 4 * a * c
    # The stable form of the roots: 2 c / twice is also the plane's, where a = 0.
    twice = -(b + torch.copysign(discriminant.clamp(min=0).sqrt(), b))

    def at(depth: Tensor) -> Hit:
        px, py, pz = (o + depth * d for o, d in zip(origin, direction, strict=True))
        if posed.surface.ellipsoid:
            total = px.abs() + py.abs() + pz.abs()
            u, v = _fold(px / total, py / total, pz > 0)
            margin = discriminant / (4 * a) * posed.sharpness  # 1 - r^2: 1 at the centre, 0 at the limb
        else:
            v = py - posed.shear(1, px)
            u = px - posed.shear(0, v)
            margin = torch.where(discriminant < 0, -1, _outline_margin(posed, u, v))
        hit = (depth > NEAR) & (margin > -0.5)
        return Hit(
            depth=depth.where(hit, torch.inf),
            margin=margin.where(hit, -1),
            u=u.where(hit, 0),
            v=v.where(hit, 0),
        )

    first = at(2 * c / twice)
    # A bent sheet may be hit twice; an ellipsoid and the wall hide what lies beyond the first hit.
    if posed.surface.outline is None or not posed.square.any():
        return first
    second = at(twice / (2 * a))
    return where(second.depth < first.depth, second, first)


def _fold(u: Tensor, v: Tensor, far: Tensor) -> tuple[Tensor, Tensor]:
    """Fold the far side of an octahedron out to the corners of the square [-1, 1]^2, or back."""
    return torch.copysign(1 - v.abs(), u).where(far, u), torch.copysign(1 - u.abs(), v).where(far, v)


def _outline_margin(posed: Posed, u: Tensor, v: Tensor) -> Tensor | float:
    """How many pixels inside the outline of a sheet its points lie, to first order."""
    if posed.surface.outline is None:
        return UNBOUNDED
    # Star-shaped, of radius about 1 (disc, clover, cross, ring): positive inside, 0 on the edge.
    three, four, hole = posed.surface.outline
    uu, vv = u * u, v * v
    square = uu + vv
    lobes = three * u * (uu - 3 * vv) + four * (square * square - 8 * uu * vv)
    return torch.minimum(1 - square - lobes / (square + SOFTENING), square - hole) * posed.sharpness


def project_points(
    posed: Sequence[Posed], points: Material
) -> tuple[Float[Tensor, "F P Q 2"], Float[Tensor, "F P Q"]]:
    """Pixel position and depth of material points, which broadcast to ``F P Q``."""
    u, v, xyz = points.u, points.v, points.u.new_zeros(())
    for index, each in enumerate(posed):
        if each.surface.ellipsoid:
            z = u.abs() + v.abs() - 1
            local = torch.stack([*_fold(u, v, z > 0), z], dim=-1)
            local = local / (local * local).sum(-1, keepdim=True).sqrt()
        else:
            x = u + each.shear(0, v)
            y = v + each.shear(1, x)
            z = each.square[..., 0] * x * x + each.square[..., 1] * y * y
            local = torch.stack(torch.broadcast_tensors(x, y, z), dim=-1)
        xyz = torch.where(points.surface[..., None] == index, matvec(each.axes, local) + each.position, xyz)
    xy = xyz[..., :2] / xyz[..., 2:].clamp(min=NEAR) * posed[0].focal[..., None] + posed[0].centre
    return xy, xyz[..., 2]


def shading(
    light: DirectionalLight, posed: Posed, depth: Float[Tensor, "F P Q"], x: Tensor, y: Tensor
) -> tuple[Float[Tensor, "F P Q"], Float[Tensor, "F P Q"]]:
    """The diffuse factor (Lambert) and the specular term (Blinn) of a surface at ``depth`` behind pixels."""
    centre, focal = posed.centre, posed.focal
    view = _unit([(x - centre[0]) / focal, (y - centre[1]) / focal, torch.ones_like(depth)])
    # The normal is the gradient of the quadric, transformed to the camera's frame.
    depth = torch.where(depth.isfinite(), depth, 0)
    rays = [row[..., 0] * x + row[..., 1] * y + row[..., 2] for row in posed.rays.unbind(-2)]
    gradient = [2 * posed.square[..., i] * (posed.origin[..., i] + depth * rays[i]) for i in range(3)]
    if not posed.surface.ellipsoid:
        gradient[2] = gradient[2] - 1
    to_camera = posed.axes / posed.axes.square().sum(-2, keepdim=True)
    normal = _unit([_dot(row.unbind(-1), gradient) for row in to_camera.unbind(-2)])
    away = _dot(normal, view) > 0
    normal = [torch.where(away, -n, n) for n in normal]
    direction, ambient = light.direction.to(depth).unbind(), depth.new_tensor(light.ambient)
    halfway = _unit([d - v for d, v in zip(direction, view, strict=True)])
    shine = _dot(normal, halfway).clamp(min=0)
    for _ in range(5):  # to the 32nd power, by products alone: the same bits everywhere
        shine = shine * shine
    return ambient + (1 - ambient) * _dot(normal, direction).clamp(min=0), light.gloss * shine


def _dot(a: Sequence[Tensor], b: Sequence[Tensor]) -> Tensor:
    return a[0] * b[0] + a[1] * b[1] + a[2] * b[2]


def _unit(vector: list[Tensor]) -> list[Tensor]:
    length = _dot(vector, vector).clamp(min=1e-12).sqrt()
    return [part / length for part in vector]


def render_frames(scene: Scene) -> UInt8[Tensor, "T 3 H W"]:
    """All frames, each the mean of some instants of its exposure time."""
    sensor = scene.sensor
    subframes = SUBFRAMES if sensor.shutter > 0 else 1
    offsets = sensor.shutter * ((torch.arange(subframes, dtype=torch.float64) + 0.5) / subframes - 0.5)
    unused = [torch.zeros_like(scene.textures[0])] * (ATLAS_TILES - len(scene.textures))
    atlas = torch.cat([*scene.textures, *unused], dim=1).float()
    video = torch.empty(len(scene.time), 3, scene.height, scene.width, dtype=torch.uint8)
    noise = torch.randn(video.shape, generator=torch.Generator().manual_seed(sensor.noise_seed))
    num_frames = max(1, RAYS_AT_ONCE // (subframes * scene.height * scene.width))
    for first in range(0, len(video), num_frames):
        block = slice(first, first + num_frames)
        time = scene.time[block, None] + offsets
        colour = _colours(scene, atlas, time.flatten()).unflatten(0, time.shape).mean(1)
        colour = colour * sensor.gain[block, :, None, None] + noise[block] * sensor.noise
        if sensor.grey:
            colour = colour.mean(1, keepdim=True)
        video[block] = colour.round().clamp(0, 255)
    return video


def _colours(scene: Scene, atlas: Tensor, time: Float[Tensor, " F"]) -> Float[Tensor, "F 3 H W"]:
    """Colours (0..255) at F instants; motion is computed in double precision, rays in single."""
    posed = [each.map(Tensor.float) for each in pose(scene, time)]
    x, y = (centres.float() for centres in pixel_centres(scene))
    hits = stack([intersect(each, x, y) for each in posed])  # S F H W
    nearest, first = hits.depth.min(0)
    beyond, second = hits.depth.scatter(0, first[None], torch.inf).min(0)
    near, far = (_texture(scene, atlas, i, _at(hits.u, i), _at(hits.v, i)) for i in (first, second))
    if scene.light is not None:
        terms = [shading(scene.light, each, hits.depth[i], x, y) for i, each in enumerate(posed)]
        diffuse, specular = map(torch.stack, zip(*terms, strict=True))
        near = near * _at(diffuse, first) + 255 * _at(specular, first)
        far = far * _at(diffuse, second) + 255 * _at(specular, second)
    # A pixel on an outline mixes the two nearest surfaces.
    cover = (_at(hits.margin, first) + 0.5).clamp(0, 1)
    return (near * (cover * nearest.isfinite()) + far * ((1 - cover) * beyond.isfinite())).transpose(0, 1)


def _at(values: Float[Tensor, "S F H W"], index: Tensor) -> Float[Tensor, "F H W"]:
    """The values of surface ``index`` of each pixel."""
    return values.gather(0, index[None])[0]


def _texture(scene: Scene, atlas: Tensor, index: Tensor, u: Tensor, v: Tensor) -> Float[Tensor, "3 F H W"]:
    """The colour of surface ``index`` at (u, v); textures are mirrored beyond their tile."""
    tile = atlas.shape[-1]
    density = torch.tensor([surface.density for surface in scene.surfaces]).take(index)
    texels = []
    for axis, value in enumerate((u, v)):
        shift = torch.tensor([surface.shift[axis] for surface in scene.surfaces]).take(index)
        turn = (value * density + shift) / (2 * tile)
        texels.append(((turn - turn.floor() - 0.5).abs() * (2 * tile)).clamp(0.5, tile - 0.5))
    xy = torch.stack([texels[0], texels[1] + index * tile], dim=-1).view(1, -1, 2)
    return sample_image(atlas[None], xy)[0].T.unflatten(1, index.shape)
