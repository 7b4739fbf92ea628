"""Rendered clips with all that any public data set stores about one: depth, cameras, segments, flow."""

from dataclasses import dataclass, replace
from functools import cache

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.data.synthetic import ClipSettings
from retracker.data.synthetic.clip import sample_clip
from retracker.data.synthetic.render import render_frames
from retracker.data.synthetic.scene import (
    Scene,
    Sensor,
    matvec,
    pixel_centres,
    pose,
    raycast,
    rotation,
    trace_points,
)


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
def rendered(
    seed: int,
    *,
    difficulty: str = "medium",
    num_frames: int = 8,
    num_points: int = 32,
    height: int = 64,
    width: int = 96,
    static: bool = False,
) -> Truth:
    """The clip of one seed, without blur or noise. ``static``: nothing but the camera moves, so that depth
    and poses say all about its motion (its tracks are left as they were)."""
    settings = ClipSettings(
        difficulty=difficulty, num_frames=num_frames, num_points=num_points, height=height, width=width
    )
    scene, _, tracks, visible = sample_clip(seed, settings)
    scene = with_ideal_sensor(frozen(scene) if static else scene)
    return truth_of(scene, tracks, visible)


def truth_of(scene: Scene, tracks: Tensor, visible: Tensor) -> Truth:
    depth, points = raycast(pose(scene, scene.time), *pixel_centres(scene))
    view = scene.camera.at(scene.time)  # T 7
    intrinsics = torch.eye(3, dtype=torch.float64).repeat(len(view), 1, 1)
    intrinsics[:, [0, 1], [0, 1]] = (scene.focal * view[:, 6].exp())[:, None]
    intrinsics[:, :2, 2] = torch.tensor([scene.width, scene.height]) / 2
    poses = torch.eye(4, dtype=torch.float64).repeat(len(view), 1, 1)
    poses[:, :3, :3] = rotation(view[:, :3]).mT
    poses[:, :3, 3] = -matvec(poses[:, :3, :3], view[:, 3:6])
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


def frozen(scene: Scene) -> Scene:
    """The same scene with its objects standing where they are in the first frame, and without occluders."""
    return replace(scene, surfaces=[each.sped_up(0.0) for each in scene.surfaces if not each.occluder])
