"""Derive point tracks from the object poses, cameras, depth and segments of a MOVi example."""

from collections.abc import Mapping

import numpy as np
from jaxtyping import Bool, Float, Float32, Int
from scipy.spatial.transform import Rotation

RENDERED = {"movi_e": 256, "panning_movi_e": 256, "movi_f": 512}  # pixels; smaller sets are downsampled
STRIDE = 4  # of the grid over frames, rows and columns that points are chosen from
MAX_SHARE = 0.1  # of the grid points on one object: more would be redundant
SAME_DEPTH = 0.99  # a surface occludes a point if it is nearer than this share of the point's distance
MAX_REPROJECTION = 1.0  # px from a point's source pixel; beyond it the pixel's labels contradict each other
ROUGH = 0.05  # normals of diagonal neighbours that differ by more come from a bump map, not from the mesh
FULL = 65535  # the range of uint16
# Of the unit box, in the order of Kubric's bboxes_3d: z changes fastest.
CORNERS = np.stack(np.meshgrid(*[[-0.5, 0.5]] * 3, indexing="ij"), axis=-1).reshape(8, 3)


class Scene:
    """The cameras and objects of an example, whose labels were sampled at ``centre`` in each pixel.

    A point on an object moves with the object's box; a point of the background stays where it is. To avoid
    the known faults of such labels (kubric#280, #281: tracks half a pixel off, occluded points that stay
    visible), pixels are taken at their centres, a point's own pixel must show its object, and points from
    pixels that mix two surfaces are dropped. Raises ValueError if a segment has no object.
    """

    def __init__(self, example: Mapping, centre: float) -> None:
        self.example = example
        self.centre = centre
        self.segments = example["segmentations"][..., 0]  # T H W
        camera = example["camera"]
        objects = example["instances"]
        num_objects = len(objects["bboxes_3d"])
        if self.segments.max() > num_objects:
            raise ValueError(f"segments up to {self.segments.max()}, but only {num_objects} objects")
        num_frames, height, width = self.segments.shape
        self.size = np.array([width, height])
        self.focal = float(camera["focal_length"]) / float(camera["sensor_width"]) * width  # px
        self.camera_xyz = camera["positions"]
        self.camera_rotation = rotations(camera["quaternions"])

        # By segment and frame, to the world. Segment 0, the background, has the identity.
        identity = np.tile([1.0, 0, 0, 0], (1, num_frames, 1))
        self.rotations = rotations(np.concatenate([identity, objects["quaternions"]]))  # O+1 T 3 3
        corners = np.concatenate([CORNERS, np.ones((8, 1))], axis=1)
        boxes = (np.linalg.pinv(corners) @ objects["bboxes_3d"].astype(np.float64)).swapaxes(-1, -2)
        self.boxes = np.concatenate([np.tile(np.eye(3, 4), (1, num_frames, 1, 1)), boxes])  # O+1 T 3 4

    def tracks(
        self, num_points: int, rng: np.random.Generator
    ) -> tuple[Float32[np.ndarray, "T N 2"], Bool[np.ndarray, "T N"]]:
        """Tracks (pixels; nan behind the camera) and visibility of at most ``num_points`` points."""
        axes = [np.arange(rng.integers(min(STRIDE, n)), n, STRIDE) for n in self.segments.shape]
        pixels = np.stack(np.meshgrid(*axes, indexing="ij")).reshape(3, -1)
        local, consistent = self.unproject(pixels)
        candidates = np.flatnonzero(consistent)
        chosen = candidates[balanced(self.segments[*pixels][candidates], num_points, rng)]
        pixels = pixels[:, chosen]
        local = local[chosen]
        segment = self.segments[*pixels]

        poses = self.boxes[segment].swapaxes(0, 1)  # T N 3 4
        xyz = np.einsum("tnij,nj->tni", poses[..., :3], local) + poses[..., 3]
        xy, distance = self.project(xyz, np.arange(len(xyz)))
        shown, floating = self.depth_test(segment, xy, distance)
        visible = shown & ~self.faces_away(pixels, xyz)
        # A pixel that mixes two surfaces gives a point on neither: other frames must confirm the point.
        confirmed = (shown & ~floating).sum(0) - 1 > floating.sum(0)
        reliable = visible[pixels[0], np.arange(len(chosen))] & confirmed
        return xy[:, reliable].astype(np.float32), visible[:, reliable]

    def distance(self, pixels: Int[np.ndarray, "3 ..."]) -> Float[np.ndarray, "..."]:
        """From the camera's centre to the surface at pixels (frame, row, column), in world units."""
        near, far = np.asarray(self.example["metadata"]["depth_range"], np.float32).astype(np.float64)
        return near + self.example["depth"][*pixels, 0] * ((far - near) / FULL)

    def unproject(
        self, pixels: Int[np.ndarray, "3 N"]
    ) -> tuple[Float[np.ndarray, "N 3"], Bool[np.ndarray, " N"]]:
        """The points that pixels show, in their object's box (background: in the world), and whether they
        project back to these pixels; they do not where a pixel mixes surfaces."""
        frame, row, column = pixels
        segment = self.segments[*pixels]
        xy = np.stack([column, row], axis=-1) + self.centre
        x, y = (xy - self.size / 2).T / self.focal
        ray = np.stack([x, -y, -np.ones_like(x)], axis=-1)
        ray *= (self.distance(pixels) / np.linalg.norm(ray, axis=-1))[:, None]
        world = np.einsum("nij,nj->ni", self.camera_rotation[frame], ray) + self.camera_xyz[frame]
        in_box = self.example["object_coordinates"][*pixels] / FULL - 0.5
        local = np.where((segment == 0)[:, None], world, in_box)

        poses = self.boxes[segment, frame]
        xyz = np.einsum("nij,nj->ni", poses[..., :3], local) + poses[..., 3]
        reprojected, _ = self.project(xyz[:, None], frame)
        error = np.linalg.norm(reprojected[:, 0] - xy, axis=-1)
        return local, error < MAX_REPROJECTION  # False for nan

    def project(
        self, xyz: Float[np.ndarray, "F N 3"], frames: Int[np.ndarray, " F"]
    ) -> tuple[Float[np.ndarray, "F N 2"], Float[np.ndarray, "F N"]]:
        """Positions in pixels (nan behind the camera), and the distance from the camera's centre."""
        offset = xyz - self.camera_xyz[frames, None]
        x, y, z = np.moveaxis(offset @ self.camera_rotation[frames], -1, 0)  # world to camera: the transpose
        depth = np.where(z < 0, -z, np.nan)[..., None]
        xy = self.size / 2 + self.focal * np.stack([x, -y], -1) / depth
        return xy, np.linalg.norm(offset, axis=-1)

    def depth_test(
        self,
        segment: Int[np.ndarray, " N"],
        xy: Float[np.ndarray, "T N 2"],
        distance: Float[np.ndarray, "T N"],
    ) -> tuple[Bool[np.ndarray, "T N"], Bool[np.ndarray, "T N"]]:
        """Whether a point is shown: it lies in a pixel of its object, and one such pixel of the four around
        it is at least as deep. And whether it floats: all of these are deeper, so it is on no surface."""
        inside = np.asarray(((xy >= 0) & (xy < self.size)).all(-1))  # False for nan
        index = np.where(inside[..., None], xy, 0) - self.centre
        frame = np.broadcast_to(np.arange(len(xy))[:, None], inside.shape)

        def object_depth(index: np.ndarray) -> Float[np.ndarray, "T N"]:
            """The distance at these pixels; nan where they show another object."""
            column, row = np.moveaxis(np.clip(index.astype(np.int64), 0, self.size - 1), -1, 0)
            pixels = np.stack([frame, row, column])
            return np.where(self.segments[*pixels] == segment, self.distance(pixels), np.nan)

        around = np.stack([object_depth(np.floor(index) + offset) for offset in np.ndindex(2, 2)])  # 4 T N
        on_object = ~np.isnan(object_depth(np.floor(index + 0.5)))
        shown = inside & on_object & (around >= SAME_DEPTH * distance).any(0)
        floating = shown & ~(SAME_DEPTH * around <= distance).any(0)
        return shown, floating

    def faces_away(
        self, pixels: Int[np.ndarray, "3 N"], xyz: Float[np.ndarray, "T N 3"]
    ) -> Bool[np.ndarray, "T N"]:
        """Whether the surface at a point faces away from the camera; never for the background, rough
        surfaces, or points that already do so in their source frame."""
        frame, row, column = pixels
        segment = self.segments[*pixels]
        normal = self.example["normal"][*pixels] * (2 / FULL) - 1
        num_different = np.zeros(len(frame), int)
        for step in ((-1, -1), (1, -1), (-1, 1), (1, 1)):
            x, y = np.clip(np.stack([column, row], axis=-1) + step, 0, self.size - 1).T
            neighbour = self.example["normal"][frame, y, x] * (2 / FULL) - 1
            num_different += np.linalg.norm(neighbour - normal, axis=-1) > ROUGH
        in_object = np.einsum("nji,nj->ni", self.rotations[segment, frame], normal)
        in_world = np.einsum("ntij,nj->tni", self.rotations[segment], in_object)
        away = ((xyz - self.camera_xyz[:, None]) * in_world).sum(-1) > 0  # T N
        smooth = num_different <= 2
        away_at_source = away[frame, np.arange(len(frame))]
        return away & smooth & (segment > 0) & ~away_at_source


def balanced(
    segment: Int[np.ndarray, " N"], num_points: int, rng: np.random.Generator
) -> Int[np.ndarray, " M"]:
    """Choose points without repetition, evenly over segments; larger segments make up for small ones."""
    names, counts = np.unique(segment, return_counts=True)
    chosen = [np.zeros(0, np.int64)]
    missing = num_points
    for rank, index in enumerate(counts.argsort(kind="stable")):
        count = min(round(missing / (len(names) - rank)), round(counts[index] * MAX_SHARE))
        chosen.append(rng.choice(np.flatnonzero(segment == names[index]), count, replace=False))
        missing -= count
    return np.concatenate(chosen)


def rotations(wxyz: Float[np.ndarray, "*B 4"]) -> Float[np.ndarray, "*B 3 3"]:
    """The matrices of quaternions in Kubric's order."""
    xyzw = np.roll(wxyz, -1, axis=-1).reshape(-1, 4).astype(np.float64)
    return Rotation.from_quat(xyzw).as_matrix().reshape(*wxyz.shape[:-1], 3, 3)


def label_centre(name: str, width: int) -> float:
    """Where in its pixel a label was sampled: smaller sets average colours, but subsample labels."""
    rendered = RENDERED.get(name.split("/")[0], width)
    if rendered % width:
        raise ValueError(f"{name}: expected frames {rendered} px wide, or a whole part of it, got {width}")
    step = rendered // width
    return ((step - 1) // 2 + 0.5) / step
