"""python tools/convert_movi.py movi_e/256x256 data/movi_e: MOVi-E, MOVi-F or panning MOVi-E, with tracks.

MOVi comes as a TensorFlow data set without tracks. This reads it once, derives tracks from object poses,
cameras, depth and segments, and writes files that `dataset=movi_e` reads without TensorFlow:

    <out>/<split>/00000/000.png ...  <out>/<split>/00000.npz

An interrupted run resumes with the missing clips. Needs tensorflow and tensorflow_datasets.
"""

import argparse
import importlib
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor, as_completed
from contextlib import contextmanager
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Float, Float32, Int
from scipy.spatial.transform import Rotation

from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import exit_code, say
from retracker.media.files import replacing
from retracker.media.image import write_image

PUBLIC = "gs://kubric-public/tfds"
RENDERED = {"movi_e": 256, "panning_movi_e": 256, "movi_f": 512}  # px; smaller sets are downsampled
CHUNK = 16  # clips that one process takes at a time
FEATURES = {  # what is decoded of an example of T frames and O objects; quaternions are w x y z, to the world
    "video": True,  # T H W 3
    "segmentations": True,  # T H W 1; 0: background, i + 1: object i
    "depth": True,  # T H W 1, uint16 over depth_range: distance from the camera's centre, not z
    "normal": True,  # T H W 3, uint16 over [-1, 1], in the world
    "object_coordinates": True,  # T H W 3, uint16 over the object's box
    "metadata": {"depth_range": True},
    # positions T 3, quaternions T 4; the camera looks along its -z, y is up
    "camera": {"focal_length": True, "sensor_width": True, "positions": True, "quaternions": True},
    "instances": {"bboxes_3d": True, "quaternions": True},  # O T 8 3, corners in the world; O T 4
}
STRIDE = 4  # of the grid over frames, rows and columns that points are chosen from
MAX_SHARE = 0.1  # of the grid points on one object: more would be redundant
SAME_DEPTH = 0.99  # a surface occludes a point if it is nearer than this share of the point's distance
MAX_REPROJECTION = 1.0  # px from a point's source pixel; beyond it the pixel's labels contradict each other
ROUGH = 0.05  # normals of diagonal neighbours that differ by more come from a bump map, not from the mesh
FULL = 65535  # the range of uint16
# Of the unit box, in the order of Kubric's bboxes_3d: z changes fastest.
CORNERS = np.stack(np.meshgrid(*[[-0.5, 0.5]] * 3, indexing="ij"), axis=-1).reshape(8, 3)


def main(argv: list[str] | None = None) -> int:
    """Convert what is not converted yet; returns the exit code."""
    parser = OneLineParser(prog="convert_movi", description=__doc__)
    parser.add_argument("name", help="movi_e/256x256, movi_f/512x512, movi_f/256x256, panning_movi_e/256x256")
    parser.add_argument("out", type=Path, help="the folder to write to, such as data/movi_e")
    parser.add_argument("--source", default=PUBLIC, help="folder or bucket that holds it (%(default)s)")
    parser.add_argument("--split", default="train", help="train, validation or test (%(default)s)")
    parser.add_argument("--limit", type=positive, help="convert only the first LIMIT clips (all)")
    parser.add_argument("--points", type=positive, default=2048, help="at most, in each clip (%(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="of the choice of points (%(default)s)")
    parser.add_argument("--workers", type=int, default=0, help="processes; 0: this one (%(default)s)")
    arguments = parser.parse_args(argv)
    return exit_code("convert_movi", lambda: run(arguments))


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected at least 1, got {text}")
    return int(text)


def run(options: argparse.Namespace) -> None:
    with open_builder(options) as (_, builder):
        splits = builder.info.splits
    if options.split not in splits:
        known = ", ".join(splits) or "none"
        raise ValueError(f"{options.name}: has no split {options.split!r}, only {known}")
    folder, total = options.out / options.split, splits[options.split].num_examples
    wanted = min(total, options.limit or total)
    chunks = missing_chunks(folder, wanted)
    finished = wanted - sum(map(len, chunks))
    say(f"{folder}: {finished} of {wanted} clips are there already ({total} in the split)")
    points: list[int] = []
    for counts in convert_all(options, chunks):
        points += counts
        say(f"{finished + len(points)} of {wanted} clips")
        sys.stdout.flush()  # so that a log file shows the progress
    say(f"{folder}: {len(points)} clips written, {sum(points) / max(len(points), 1):.0f} points in each")


def missing_chunks(folder: Path, num_clips: int) -> list[range]:
    """Runs of at most CHUNK consecutive clips that have no labels yet."""
    finished = {path.stem for path in folder.glob("*.npz")}
    chunks: list[range] = []
    for index in (index for index in range(num_clips) if f"{index:05d}" not in finished):
        extends = chunks and chunks[-1].stop == index and len(chunks[-1]) < CHUNK
        chunks.append(range(chunks.pop().start if extends else index, index + 1))
    return chunks


def convert_all(options: argparse.Namespace, chunks: list[range]) -> Iterator[list[int]]:
    """The results of ``convert``, as they are completed."""
    if not options.workers:
        yield from (convert(options, chunk) for chunk in chunks)
        return
    with ProcessPoolExecutor(options.workers, mp_context=get_context("spawn")) as pool:
        running = [pool.submit(convert, options, chunk) for chunk in chunks]
        try:
            yield from (future.result() for future in as_completed(running))
        finally:
            pool.shutdown(cancel_futures=True)


def convert(options: argparse.Namespace, chunk: range) -> list[int]:
    """Write the clips of a chunk; returns the number of points of each."""
    counts = []
    with open_builder(options) as (tfds, builder):
        examples = builder.as_dataset(
            split=f"{options.split}[{chunk.start}:{chunk.stop}]",
            shuffle_files=False,
            decoders=tfds.decode.PartialDecoding(FEATURES),
            # One file after the other: the n-th clip is the same one in every run.
            read_config=tfds.ReadConfig(interleave_cycle_length=1, try_autocache=False),
        )
        for index, example in enumerate(tfds.as_numpy(examples), start=chunk.start):
            scene = Scene(example, label_centre(options.name, example["video"].shape[2]))
            # Seeded by the clip's number: neither workers nor restarts change its points.
            tracks, visible = scene.tracks(options.points, np.random.default_rng((options.seed, index)))
            write_clip(options.out / options.split / f"{index:05d}", example["video"], tracks, visible)
            counts.append(tracks.shape[1])
    return counts


@contextmanager
def open_builder(options: argparse.Namespace) -> Iterator[tuple[Any, Any]]:
    """tensorflow_datasets and its builder of the data set; their errors become one-line ValueErrors."""
    try:  # here, so that --help needs neither
        tfds, tensorflow = map(importlib.import_module, ("tensorflow_datasets", "tensorflow"))
    except ImportError as error:
        raise ValueError(f"needs TensorFlow (pip install tensorflow tensorflow_datasets): {error}") from error
    try:
        yield tfds, tfds.builder(options.name, data_dir=options.source)
    except tfds.core.DatasetNotFoundError as error:
        raise ValueError(f"{options.source}: has no data set {options.name}/<version>") from error
    except tensorflow.errors.OpError as error:
        reason = error.message.splitlines()[0]
        raise ValueError(f"{options.source}/{options.name}: cannot be read: {reason}") from error


def label_centre(name: str, width: int) -> float:
    """Where in its pixel a label was sampled, px: smaller sets average colours, but subsample labels."""
    rendered = RENDERED.get(name.split("/")[0], width)
    if rendered % width:
        raise ValueError(f"{name}: expected frames {rendered} px wide, or a whole part of it, got {width}")
    step = rendered // width
    return ((step - 1) // 2 + 0.5) / step


def write_clip(path: Path, video: np.ndarray, tracks: np.ndarray, visible: np.ndarray) -> None:
    """Write a folder of frames, then the labels, which mark the clip as finished."""
    for index, frame in enumerate(video):
        write_image(path / f"{index:03d}.png", torch.from_numpy(frame).permute(2, 0, 1))
    with replacing(path.with_suffix(".npz")) as partial:
        np.savez(partial, tracks=tracks, visible=visible)


class Scene:
    """The cameras and objects of an example, whose labels were sampled ``centre`` px into their pixels.

    A point on an object moves with the object's box; a point of the background stays where it is. To avoid
    the known faults of such labels (kubric#280, #281: tracks half a pixel off, occluded points that stay
    visible), pixels are taken at their centres, a point's own pixel must show its object, and points from
    pixels that mix two surfaces are dropped. Raises ValueError if a segment has no object.
    """

    def __init__(self, example: Mapping, centre: float) -> None:
        camera, objects = example["camera"], example["instances"]
        self.example, self.centre, self.segments = example, centre, example["segmentations"][..., 0]
        if self.segments.max() > (num_objects := len(objects["bboxes_3d"])):
            raise ValueError(f"segments up to {self.segments.max()}, but only {num_objects} objects")
        num_frames, height, width = self.segments.shape
        self.size = np.array([width, height])
        self.focal = float(camera["focal_length"]) / float(camera["sensor_width"]) * width  # px
        self.camera_xyz, self.camera_rotation = camera["positions"], rotations(camera["quaternions"])
        # By segment and frame, to the world. Segment 0, the background, has the identity.
        identity = np.tile([1.0, 0, 0, 0], (1, num_frames, 1))
        self.rotations = rotations(np.concatenate([identity, objects["quaternions"]]))  # O+1 T 3 3
        corners = np.concatenate([CORNERS, np.ones((8, 1))], axis=1)
        boxes = (np.linalg.pinv(corners) @ objects["bboxes_3d"].astype(np.float64)).swapaxes(-1, -2)
        self.boxes = np.concatenate([np.tile(np.eye(3, 4), (1, num_frames, 1, 1)), boxes])  # O+1 T 3 4

    def tracks(
        self, num_points: int, rng: np.random.Generator
    ) -> tuple[Float32[np.ndarray, "T N 2"], Bool[np.ndarray, "T N"]]:
        """Tracks (raster px; nan behind the camera) and visibility of at most ``num_points`` points."""
        axes = [np.arange(rng.integers(min(STRIDE, n)), n, STRIDE) for n in self.segments.shape]
        pixels = np.stack(np.meshgrid(*axes, indexing="ij")).reshape(3, -1)
        local, consistent = self.unproject(pixels)
        chosen = np.flatnonzero(consistent)[balanced(self.segments[*pixels][consistent], num_points, rng)]
        pixels, local = pixels[:, chosen], local[chosen]

        poses = self.boxes[self.segments[*pixels]].swapaxes(0, 1)  # T N 3 4
        xyz = np.einsum("tnij,nj->tni", poses[..., :3], local) + poses[..., 3]
        xy, distance = self.project(xyz, np.arange(len(xyz)))
        shown, floating = self.depth_test(self.segments[*pixels], xy, distance)
        visible = shown & ~self.faces_away(pixels, xyz)
        # A pixel that mixes two surfaces gives a point on neither: other frames must confirm the point.
        confirmed = (shown & ~floating).sum(0) - 1 > floating.sum(0)
        kept = visible[pixels[0], np.arange(len(chosen))] & confirmed
        return xy[:, kept].astype(np.float32), visible[:, kept]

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
        xy, segment = np.stack([column, row], axis=-1) + self.centre, self.segments[*pixels]
        x, y = (xy - self.size / 2).T / self.focal
        ray = np.stack([x, -y, -np.ones_like(x)], axis=-1)
        ray *= (self.distance(pixels) / np.linalg.norm(ray, axis=-1))[:, None]
        world = np.einsum("nij,nj->ni", self.camera_rotation[frame], ray) + self.camera_xyz[frame]
        in_box = self.example["object_coordinates"][*pixels] / FULL - 0.5
        local, poses = np.where((segment == 0)[:, None], world, in_box), self.boxes[segment, frame]
        xyz = np.einsum("nij,nj->ni", poses[..., :3], local) + poses[..., 3]
        error = np.linalg.norm(self.project(xyz[:, None], frame)[0][:, 0] - xy, axis=-1)
        return local, error < MAX_REPROJECTION  # False for nan

    def project(
        self, xyz: Float[np.ndarray, "F N 3"], frames: Int[np.ndarray, " F"]
    ) -> tuple[Float[np.ndarray, "F N 2"], Float[np.ndarray, "F N"]]:
        """Raster px (nan behind the camera), and the distance from the camera's centre."""
        offset = xyz - self.camera_xyz[frames, None]
        x, y, z = np.moveaxis(offset @ self.camera_rotation[frames], -1, 0)  # world to camera: the transpose
        depth = np.where(z < 0, -z, np.nan)[..., None]
        return self.size / 2 + self.focal * np.stack([x, -y], -1) / depth, np.linalg.norm(offset, axis=-1)

    def depth_test(
        self,
        segment: Int[np.ndarray, " N"],
        xy: Float[np.ndarray, "T N 2"],
        distance: Float[np.ndarray, "T N"],
    ) -> tuple[Bool[np.ndarray, "T N"], Bool[np.ndarray, "T N"]]:
        """Whether a point is shown: it lies in a pixel of its object, and one such pixel of the four around
        it is at least as deep. And whether it floats: all of these are deeper, so it is on no surface."""
        inside = ((xy >= 0) & (xy < self.size)).all(-1)  # False for nan
        index = np.where(inside[..., None], xy, 0) - self.centre
        frame = np.broadcast_to(np.arange(len(xy))[:, None], inside.shape)

        def own_depth(index: np.ndarray) -> Float[np.ndarray, "T N"]:
            """The distance at these pixels; nan where they show another object."""
            column, row = np.moveaxis(np.clip(index.astype(np.int64), 0, self.size - 1), -1, 0)
            pixels = np.stack([frame, row, column])
            return np.where(self.segments[*pixels] == segment, self.distance(pixels), np.nan)

        around = np.stack([own_depth(np.floor(index) + offset) for offset in np.ndindex(2, 2)])  # 4 T N
        shown = (
            inside & ~np.isnan(own_depth(np.floor(index + 0.5))) & (around >= SAME_DEPTH * distance).any(0)
        )
        return shown, shown & ~(SAME_DEPTH * around <= distance).any(0)

    def faces_away(
        self, pixels: Int[np.ndarray, "3 N"], xyz: Float[np.ndarray, "T N 3"]
    ) -> Bool[np.ndarray, "T N"]:
        """Whether the surface at a point faces away from the camera; never for the background, rough
        surfaces, or points that already do so in their source frame."""
        (frame, row, column), segment = pixels, self.segments[*pixels]
        normal, num_different = self.example["normal"][*pixels] * (2 / FULL) - 1, 0
        for step in ((-1, -1), (1, -1), (-1, 1), (1, 1)):
            x, y = np.clip(np.stack([column, row], axis=-1) + step, 0, self.size - 1).T
            neighbour = self.example["normal"][frame, y, x] * (2 / FULL) - 1
            num_different += np.linalg.norm(neighbour - normal, axis=-1) > ROUGH
        in_object = np.einsum("nji,nj->ni", self.rotations[segment, frame], normal)
        in_world = np.einsum("ntij,nj->tni", self.rotations[segment], in_object)
        away = ((xyz - self.camera_xyz[:, None]) * in_world).sum(-1) > 0  # T N
        return away & (num_different <= 2) & (segment > 0) & ~away[frame, np.arange(len(frame))]


def balanced(
    segment: Int[np.ndarray, " N"], num_points: int, rng: np.random.Generator
) -> Int[np.ndarray, " M"]:
    """Choose points without repetition, evenly over segments; larger segments make up for small ones."""
    names, counts = np.unique(segment, return_counts=True)
    chosen, missing = [np.zeros(0, np.int64)], num_points
    for rank, index in enumerate(counts.argsort(kind="stable")):
        count = min(round(missing / (len(names) - rank)), round(counts[index] * MAX_SHARE))
        chosen.append(rng.choice(np.flatnonzero(segment == names[index]), count, replace=False))
        missing -= count
    return np.concatenate(chosen)


def rotations(wxyz: Float[np.ndarray, "*B 4"]) -> Float[np.ndarray, "*B 3 3"]:
    xyzw = np.roll(wxyz, -1, axis=-1).reshape(-1, 4).astype(np.float64)
    return Rotation.from_quat(xyzw).as_matrix().reshape(*wxyz.shape[:-1], 3, 3)


if __name__ == "__main__":
    sys.exit(main())
