"""Rendering the frames of a scene: textures, shading, anti-aliasing, motion blur and sensor noise."""

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.data.synthetic.scene import Scene, intersect, pixel_centres, pose, shading
from retracker.geometry.coords import sample_image
from retracker.types import stack

SUBFRAMES = 4  # averaged into a frame with motion blur
RAYS_AT_ONCE = 1 << 18  # bounds memory
ATLAS_TILES = 10  # the most surfaces of a scene; the size of the atlas affects how texels round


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
