"""Rendered clips with all that any public data set stores about one: depth, cameras, segments, flow."""

from dataclasses import dataclass, replace
from functools import cache

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.data.rays.rendering import Sensor
from retracker.data.rays.shot import raycast
from retracker.data.synthetic import ClipSettings
from retracker.data.synthetic.clip import sample_clip
from retracker.data.synthetic.scene import Scene, pixel_centres, pose, render_frames, rotation, trace_points


@dataclass(frozen=True, kw_only=True, eq=False)
class Truth:
    """One unbatched clip, everything exact. Lengths are in the renderer's world units."""

    video: UInt8[Tensor, "T 3 H W"]
    tracks: Float[Tensor, "T N 2"]  # raster px
    visible: Bool[Tensor, "T N"]
    depth: Float[Tensor, "T H W"]  # of pixel centres, along the optical axis; finite
    segment: Int[Tensor, "T H W"]  # which surface each pixel centre shows; 0 is the wall
    intrinsics: Float[Tensor, "T 3 3"]  # raster
    poses: Float[Tensor, "T 4 4"]  # world -> camera (x right, y down, z ahead)
    scene: Scene  # for flow and for other questions


@cache
def rendered(seed, *, difficulty="medium", num_frames=8, num_points=32, height=64, width=96, static=False):
    """The clip of one seed, without blur or noise. ``static``: only the camera moves, without zooming, so
    that depth and poses explain all motion; its tracks are then meaningless."""
    settings = ClipSettings(
        difficulty=difficulty, num_frames=num_frames, num_points=num_points, height=height, width=width
    )
    scene, _, tracks, visible = sample_clip(seed, settings)
    if static:
        surfaces = [each.sped_up(0.0) for each in scene.surfaces if not each.occluder]
        amplitude = scene.camera.amplitude * (torch.arange(7) < 6)[:, None]  # the last channel is the zoom
        scene = replace(scene, surfaces=surfaces, camera=replace(scene.camera, amplitude=amplitude))
    scene = with_ideal_sensor(scene)
    depth, points = raycast(pose(scene, scene.time), *pixel_centres(scene))
    view = scene.camera.at(scene.time)  # T 7
    intrinsics = torch.eye(3, dtype=torch.float64).repeat(len(view), 1, 1)
    intrinsics[:, [0, 1], [0, 1]] = (scene.focal * view[:, 6].exp())[:, None]
    intrinsics[:, :2, 2] = torch.tensor([scene.width, scene.height]) / 2
    poses = torch.eye(4, dtype=torch.float64).repeat(len(view), 1, 1)
    poses[:, :3, :3] = rotation(view[:, :3]).mT
    poses[:, :3, 3] = -(poses[:, :3, :3] * view[:, None, 3:6]).sum(-1)
    return Truth(
        video=render_frames(scene),
        tracks=tracks,
        visible=visible,
        depth=depth,
        segment=points.surface,
        intrinsics=intrinsics,
        poses=poses,
        scene=scene,
    )


def positions_of(truth: Truth, source: int, xy: Tensor, target: int) -> tuple[Tensor, Tensor]:
    """Where what one frame shows at ``xy`` (N 2) is in another, px, and whether it is visible there."""
    scene = truth.scene
    x, y = xy.to(scene.time.dtype)[:, None].unbind(-1)  # N 1
    _, points = raycast(pose(scene, scene.time[[source]]), x, y)
    found, visible, _ = trace_points(scene, points, scene.time[[target]])
    return found[0, :, 0], visible[0, :, 0]


def with_ideal_sensor(scene: Scene) -> Scene:
    """The same scene taken by a perfect camera: no blur, no change of brightness, no noise."""
    return replace(scene, sensor=Sensor(gain=torch.ones_like(scene.sensor.gain)))
