"""A small world like Kubric's, ray-cast in numpy: every label that MOVi stores, and the truth behind it."""

from dataclasses import dataclass
from functools import cache

import numpy as np
from scipy.spatial.transform import Rotation

from retracker.data.prepare.movi_tracks import CORNERS, FULL

DOME = 14.0  # radius
FAR = 1e9


@dataclass(frozen=True, kw_only=True, eq=False)
class Box:
    """A box that moves and turns: its own frame to the world in every frame."""

    half: np.ndarray  # 3: half of its sides
    xyz: np.ndarray  # T 3
    turn: np.ndarray  # T 3 3


@dataclass(frozen=True, kw_only=True, eq=False)
class World:
    """Boxes on a floor under a dome, and a camera that looks along its -z."""

    boxes: tuple[Box, ...]
    eye: np.ndarray  # T 3
    view: np.ndarray  # T 3 3, camera to world
    height: int
    width: int
    focal: float = 35 / 32  # in widths, as in MOVi

    def cast(self, t, xy):
        """What is seen at raster px ``xy`` (N 2) of a frame: segment, distance, world point, normal."""
        px = (xy - np.array([self.width, self.height]) / 2) / (self.focal * self.width)
        ray = np.stack([px[:, 0], -px[:, 1], -np.ones(len(px))], axis=-1)
        ray = (ray / np.linalg.norm(ray, axis=-1, keepdims=True)) @ self.view[t].T
        hits = [background(self.eye[t], ray)] + [meet(box, t, self.eye[t], ray) for box in self.boxes]
        distance, normal = (np.stack(part) for part in zip(*hits, strict=True))
        segment, row = distance.argmin(0), np.arange(len(xy))
        point = self.eye[t] + ray * distance[segment, row][:, None]
        return segment, distance[segment, row], point, normal[segment, row]

    def follow(self, t, segment, point):
        """Where what is at ``point`` (world) of frame t is in every frame: px T N 2, whether it is seen."""
        tracks, seen = [], []
        for then in range(len(self.eye)):
            moved = point.copy()
            for index, box in enumerate(self.boxes, start=1):
                own = segment == index
                moved[own] = (point[own] - box.xyz[t]) @ box.turn[t] @ box.turn[then].T + box.xyz[then]
            x, y, z = ((moved - self.eye[then]) @ self.view[then]).T
            ahead = np.where(z < 0, -z, np.nan) / (self.focal * self.width)
            xy = np.stack([x / ahead + self.width / 2, -y / ahead + self.height / 2], axis=-1)
            distance = np.linalg.norm(moved - self.eye[then], axis=-1)
            shown, depth, _, _ = self.cast(then, xy)
            inside = ((xy >= 0) & (xy < [self.width, self.height])).all(-1)
            tracks.append(xy)
            seen.append(inside & (shown == segment) & (np.abs(depth - distance) < 1e-6 * distance))
        return np.stack(tracks), np.stack(seen)


def background(eye, ray):
    """The floor z = 0, or the dome above it."""
    floor = np.where(ray[:, 2] < 0, -eye[2] / np.where(ray[:, 2] < 0, ray[:, 2], 1), FAR)
    along = ray @ eye
    distance = np.minimum(floor, -along + np.sqrt(along**2 - eye @ eye + DOME**2))
    inward = -(eye + ray * distance[:, None]) / DOME
    return distance, np.where((floor == distance)[:, None], [0.0, 0.0, 1.0], inward)


def meet(box, t, eye, ray):
    origin, way = ((eye - box.xyz[t]) @ box.turn[t]) / box.half, (ray @ box.turn[t]) / box.half
    sides = np.stack([(-1 - origin) / way, (1 - origin) / way])
    enter, leave = sides.min(0), sides.max(0).min(-1)
    distance = np.where((enter.max(-1) < leave) & (enter.max(-1) > 0), enter.max(-1), FAR)
    return distance, -np.sign(way) * (enter == enter.max(-1, keepdims=True)) @ box.turn[t].T


@cache
def record(world, step=1):
    """An example as tensorflow_datasets gives it; ``step`` keeps the labels of every step-th pixel only."""
    frames, height, width = len(world.eye), world.height // step, world.width // step
    x, y = np.meshgrid(np.arange(width), np.arange(height))
    sample = ((step - 1) // 2 + 0.5) / step
    xy = (np.stack([x, y], axis=-1).reshape(-1, 2) + sample) * step
    seen = [world.cast(t, xy) for t in range(frames)]
    segment, distance, point, normal = (np.stack(part) for part in zip(*seen, strict=True))
    place = np.zeros_like(point)
    for index, box in enumerate(world.boxes, start=1):
        local = np.einsum("tni,tij->tnj", point - box.xyz[:, None], box.turn) / (2 * box.half)
        place = np.where((segment == index)[..., None], local, place)
    low, high = distance.min(), distance.max()
    corners = [(CORNERS * 2 * b.half) @ b.turn.swapaxes(1, 2) + b.xyz[:, None] for b in world.boxes]
    shape = (frames, height, width)
    shade = ((segment * 37 + x.ravel() * 3 + y.ravel() * 5) % 256)[..., None] * np.ones(3)
    camera = {"focal_length": np.float32(world.focal * 32), "sensor_width": np.float32(32)}
    turns = np.stack([quaternion(box.turn) for box in world.boxes])
    return {
        "metadata": {"depth_range": np.float32([low, high])},
        "camera": camera | {"positions": np.float32(world.eye), "quaternions": quaternion(world.view)},
        "instances": {"bboxes_3d": np.float32(corners), "quaternions": turns},
        "video": shade.reshape(*shape, 3).astype(np.uint8),
        "segmentations": segment.reshape(*shape, 1).astype(np.uint8),
        "depth": whole((distance - low) / (high - low)).reshape(*shape, 1),
        "normal": whole(normal / 2 + 0.5).reshape(*shape, 3),
        "object_coordinates": whole(place + 0.5).reshape(*shape, 3),
    }


def whole(share):
    return np.round(np.clip(share, 0, 1) * FULL).astype(np.uint16)


def quaternion(matrix):
    """w x y z."""
    return np.roll(Rotation.from_matrix(matrix).as_quat(), 1, axis=-1).astype(np.float32)


def turning(axis, angles):
    return Rotation.from_rotvec(np.outer(angles, axis) / np.linalg.norm(axis)).as_matrix()


def looking(eye, at):
    """Camera to world: x right, y up, z away from what it looks at."""
    back = (eye - at) / np.linalg.norm(eye - at, axis=-1, keepdims=True)
    right = np.cross([0.0, 0.0, 1.0], back)
    right /= np.linalg.norm(right, axis=-1, keepdims=True)
    return np.stack([right, np.cross(back, right), back], axis=-1)


@cache
def usual(frames=12, height=64, width=96, *, around=False, shift=0.0):
    """Three boxes that move and turn, before a camera that moves, or turns right around."""
    time = np.linspace(0, 1, frames)[:, None]
    boxes = [  # half of the sides, start, motion, axis and angle
        ([1.0, 0.7, 0.5], [-1.5, 0.0, 0.9], [2.5, 0.4, 0.3], [1, 2, 3], 1.5),
        ([0.5, 0.8, 0.4], [1.2, 1.0, 0.7], [-1.8, 0.0, 0.0], [0, 0.3, 1], 2.0),
        ([0.9, 0.9, 0.03], [0.2, -1.5, 0.05], [0.0, 0.5, 0.0], [0, 0, 1], 1.0),  # nearly on the floor
    ]
    eye = np.array([3.0 + shift, -6.0, 3.0]) + time * [-2.0, 0.7, 0.4]
    view = looking(eye, np.array([0.0, 0.0, 0.5]))
    return World(
        boxes=tuple(
            Box(half=np.array(half), xyz=start + time * move, turn=turning(axis, time[:, 0] * angle))
            for half, start, move, axis, angle in boxes
        ),
        eye=eye,
        view=turning([0, 0, 1], time[:, 0] * np.pi) @ view[:1] if around else view,
        height=height,
        width=width,
    )
