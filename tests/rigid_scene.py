"""Static scenes that a moving camera films, for 3-D reconstructions."""

from dataclasses import replace

import torch

from retracker import TrackResult
from retracker.data.rays.rendering import Sensor
from retracker.data.synthetic.posed import posed_scene
from retracker.data.synthetic.scene import Scene

SIZE = 64, 96


def room(seed: int = 0, num_frames: int = 16, size: int = 256) -> Scene:
    """A camera goes past some objects in an arc, without zooming."""
    scene = posed_scene(seed, "hard", size)
    camera = scene.camera.map(torch.clone)
    camera.base[6] = camera.drift[6] = 0
    camera.amplitude[4, 0], camera.frequency[4, 0], camera.phase[4, 0] = -0.5, torch.pi, 0
    time = torch.linspace(0, 1, num_frames, dtype=torch.float64)
    return replace(scene, camera=camera, time=time, sensor=Sensor(gain=torch.ones(num_frames, 3), noise=2.0))


def moving_points(num_frames: int, num_points: int = 150) -> TrackResult:
    """The tracks of a cloud of points in frames of ``SIZE``, while the camera moves to the right."""
    generator = torch.Generator().manual_seed(0)
    unit = torch.rand(num_points, 3, generator=generator)
    cloud = unit * torch.tensor([2.0, 2.0, 3.0]) + torch.tensor([-1.0, -1.0, 4.0])
    centres = (torch.arange(num_frames) - 6)[:, None] * torch.tensor([0.13, 0.0, 0.0])
    seen = cloud - centres[:, None]
    tracks = 100 * seen[..., :2] / seen[..., 2:] + torch.tensor(SIZE[::-1]) / 2
    tracks += 0.05 * torch.randn(tracks.shape, generator=generator)  # COLMAP's mapper crashes on exact ones
    ones = torch.ones(num_frames, num_points)
    return TrackResult(tracks=tracks, visible=ones > 0, confidence=ones, size=SIZE)
