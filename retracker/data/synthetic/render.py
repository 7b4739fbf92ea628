"""From seeds to samples: clips are drawn one by one and rendered together."""

from collections.abc import Sequence
from dataclasses import replace

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.data.synthetic.clip import SceneClip, sample_clip
from retracker.data.synthetic.content import ClipSettings
from retracker.data.synthetic.scene import (
    Hit,
    Scene,
    Surfaces,
    hits,
    lighting,
    pixel_centres,
    pose,
    scene_flow,
)
from retracker.geometry.coords import sample_image
from retracker.types import VideoSample

SUBFRAMES = 4  # pictures averaged into one with motion blur
WHITE = 255.0
RAYS_AT_ONCE = 1 << 18  # bounds memory; a block of about this many rays is worked on at a time


def render(seeds: Sequence[int], settings: ClipSettings) -> VideoSample:
    """One clip per seed as a batch. A clip's bytes depend on its seed and the settings alone."""
    clip = join([sample_clip(seed, settings) for seed in seeds])
    flow = None
    if settings.dense_flow:
        frames = [scene_flow(clip.scene, 0, target) for target in range(settings.num_frames)]
        flow = frames[0].map(lambda *values: torch.stack(values, dim=1), *frames[1:])
        flow = replace(flow, displacement=flow.displacement.float())
    return VideoSample(
        video=render_frames(clip.scene),
        queries=clip.queries,
        tracks=clip.tracks,
        visible=clip.visible,
        labelled=torch.ones_like(clip.visible),
        located=torch.ones_like(clip.visible),
        name=tuple(f"synthetic/{settings.difficulty}-{seed}" for seed in seeds),
        flow=flow,
    )


def join(clips: Sequence[SceneClip]) -> SceneClip:
    """Put clips of equal settings together along B; those with fewer surfaces repeat the wall as absent."""
    count = max(clip.scene.surfaces.present.shape[1] for clip in clips)
    padded = []
    for clip in clips:
        own = clip.scene.surfaces.present.shape[1]
        index = [*range(own), *[0] * (count - own)]
        surfaces = clip.scene.surfaces.map(lambda value, index=index: value[:, index])
        surfaces.present[:, own:] = False
        padded.append(replace(clip, scene=replace(clip.scene, surfaces=surfaces)))
    return padded[0].map(lambda *values: torch.cat(values), *padded[1:])


def render_frames(scene: Scene) -> UInt8[Tensor, "B T 3 H W"]:
    """Render every frame of every scene."""
    blurred = scene.film.shutter > 0
    video = scene.atlas.new_empty((*scene.time.shape, 3, scene.height, scene.width))
    for which, subframes in ((blurred, SUBFRAMES), (~blurred, 1)):
        index = which.nonzero()[:, 0]
        if len(index):
            video[index] = _expose(scene.map(lambda value, index=index: value[index]), subframes)
    return video


def _expose(scene: Scene, subframes: int) -> UInt8[Tensor, "B T 3 H W"]:
    """Frames as the film records them, each the mean of some instants of its exposure time."""
    film = scene.film
    instants = (torch.arange(subframes, dtype=torch.float64) + 0.5) / subframes - 0.5
    offsets = film.shutter[:, None] * instants  # B subframes
    atlas, noise = scene.atlas.float(), _noise(scene)
    num_frames = max(1, RAYS_AT_ONCE // (subframes * scene.height * scene.width))
    video = []
    for first in range(0, scene.time.shape[1], num_frames):
        block = slice(first, first + num_frames)
        time = scene.time[:, block, None] + offsets[:, None]
        colour = _colours(scene, atlas, time.flatten(1)).unflatten(1, time.shape[1:]).mean(2)
        colour = colour * film.gain[:, block, :, None, None] + noise[:, block]
        if film.grey.any():
            grey = film.grey[:, None, None, None, None]
            colour = torch.where(grey, colour.mean(2, keepdim=True), colour)
        video.append(colour.round().clamp(0, 255).to(torch.uint8))
    return torch.cat(video, dim=1)


def _noise(scene: Scene) -> Float[Tensor, "B T 3 H W"]:
    """Sensor noise in grey levels."""
    shape = (scene.time.shape[1], 3, scene.height, scene.width)
    rows = []
    for seed, level in zip(scene.film.noise_seed.tolist(), scene.film.noise.tolist(), strict=True):
        generator = torch.Generator().manual_seed(seed)
        noise = torch.randn(shape, generator=generator) * level if level > 0 else torch.zeros(1).expand(shape)
        rows.append(noise)
    return torch.stack(rows)


def _colours(scene: Scene, atlas: Tensor, time: Float[Tensor, "B F"]) -> Float[Tensor, "B F 3 H W"]:
    """Colours (0..255) at F instants; motion is worked out in double precision, rays in single."""
    posed = pose(scene, time).map(lambda value: value.float() if value.is_floating_point() else value)
    x, y = (centres.float() for centres in pixel_centres(scene))
    found = hits(posed, x, y)  # S B F H W
    nearest, first = found.depth.min(0)
    beyond, second = found.depth.scatter(0, first[None], torch.inf).min(0)
    near, far = (_texture(found, posed.surfaces, atlas, index) for index in (first, second))
    if scene.lamp.lit.any():
        shade, highlight = lighting(scene.lamp.map(Tensor.float), posed, found.depth, x, y)
        near = near * _at(shade, first) + WHITE * _at(highlight, first)
        far = far * _at(shade, second) + WHITE * _at(highlight, second)
    # A pixel on an outline mixes the two nearest surfaces.
    cover = (_at(found.margin, first) + 0.5).clamp(0, 1)
    near_share = cover * nearest.isfinite()[:, :, None]
    far_share = (1 - cover) * beyond.isfinite()[:, :, None]
    return near * near_share + far * far_share


def _at(values: Float[Tensor, "S B F H W"], index: Tensor) -> Float[Tensor, "B F 1 H W"]:
    """The values of surface ``index`` of each pixel."""
    return values.gather(0, index[None])[0][:, :, None]


def _texture(found: Hit, surfaces: Surfaces, atlas: Tensor, index: Tensor) -> Float[Tensor, "B F 3 H W"]:
    """The colour of surface ``index`` of each pixel; textures go on beyond their tile as in a mirror."""
    tile, flat = atlas.shape[-1], index.flatten(1)
    density = surfaces.density.gather(1, flat).view_as(index)
    texels = []
    for axis, value in enumerate((found.u, found.v)):
        shift = surfaces.shift[..., axis].gather(1, flat).view_as(index)
        turn = (value.gather(0, index[None])[0] * density + shift) / (2 * tile)
        texels.append(((turn - turn.floor() - 0.5).abs() * (2 * tile)).clamp(0.5, tile - 0.5))
    xy = torch.stack([texels[0], texels[1] + index * tile], dim=-1).flatten(1, 3)
    return sample_image(atlas, xy).unflatten(1, index.shape[1:]).movedim(-1, 2)
