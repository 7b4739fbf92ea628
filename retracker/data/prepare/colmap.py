"""Read the cameras, poses and keypoints of a sparse COLMAP model, stored as .bin or .txt."""

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from scipy.spatial.transform import Rotation

from retracker.media.files import existing_file
from retracker.media.text_tables import open_text

PINHOLES = {"SIMPLE_PINHOLE": 0, "PINHOLE": 1}  # COLMAP's numbers of the models without distortion
POINT = np.dtype([("x", "<f8"), ("y", "<f8"), ("id", "<i8")])
NO_POINT = -1  # the id of a keypoint that was not triangulated
COUNT = struct.Struct("<Q")  # of the records that follow
CAMERA = struct.Struct("<IiQQ")  # id, model, width, height; then its parameters
IMAGE = struct.Struct("<I7dI")  # id, quaternion and translation, camera; then its name and points

CameraRecord = tuple[int, str | int, np.ndarray]  # id, model, parameters
ImageRecord = tuple[str, int, np.ndarray, np.ndarray]  # name, camera, quaternion (w x y z) and shift, points


@dataclass(frozen=True, kw_only=True)
class ColmapView:
    """One registered image."""

    name: str  # below the folder of images
    intrinsics: np.ndarray  # 3 3; COLMAP counts from the corner, too: the first centre is (0.5, 0.5)
    pose: np.ndarray  # 4 4, world -> camera
    points: np.ndarray  # P of POINT: position in px, and id of the 3-D point; by id, each once


def read_colmap(folder: Path) -> list[ColmapView]:
    """The views of the model in ``folder``, in the order of its files.

    Raises FileNotFoundError if there is no model, ValueError if it is broken or its images are distorted.
    """
    binary = (folder / "images.bin").exists()
    suffix = "bin" if binary else "txt"
    cameras_path = existing_file(folder / f"cameras.{suffix}")
    images_path = existing_file(folder / f"images.{suffix}")
    with _naming_errors(cameras_path):
        camera_records = _cameras_bin(cameras_path) if binary else _cameras_txt(cameras_path)
        cameras = {camera: _intrinsics(model, parameters) for camera, model, parameters in camera_records}
    with _naming_errors(images_path):
        image_records = _images_bin(images_path) if binary else _images_txt(images_path)
        views = []
        for name, camera, motion, points in image_records:
            if camera not in cameras:
                raise ValueError(f"it asks for camera {camera}, which {cameras_path.name} does not have")
            ids, first = np.unique(points["id"], return_index=True)
            points = points[first[ids != NO_POINT]]
            views.append(ColmapView(name=name, intrinsics=cameras[camera], pose=_pose(motion), points=points))
    return views


@contextmanager
def _naming_errors(path: Path) -> Iterator[None]:
    """Turn the errors of parsing into a ValueError that names the file."""
    try:
        yield
    except (ValueError, IndexError, struct.error) as error:
        raise ValueError(f"{path}: cannot be read as COLMAP's {path.name} ({error})") from error


def _intrinsics(model: str | int, parameters: np.ndarray) -> np.ndarray:
    if model not in PINHOLES and model not in PINHOLES.values():
        expected = " or ".join(PINHOLES)
        raise ValueError(f"camera model {model}, expected {expected}: undistort the images first")
    *focal, x, y = parameters.tolist()
    return np.array([[focal[0], 0, x], [0, focal[-1], y], [0, 0, 1]], np.float64)


def _pose(motion: np.ndarray) -> np.ndarray:
    """The 4 x 4 matrix of a quaternion (w x y z) followed by a translation."""
    pose = np.eye(4)
    pose[:3, :3] = Rotation.from_quat(np.roll(motion[:4], -1)).as_matrix()
    pose[:3, 3] = motion[4:]
    return pose


def _lines(path: Path) -> Iterator[str]:
    with open_text(path) as file:
        yield from (line.rstrip("\n") for line in file if not line.startswith("#"))


def _cameras_txt(path: Path) -> Iterator[CameraRecord]:
    for line in _lines(path):
        if line.strip():
            camera, model, _, _, *parameters = line.split()
            yield int(camera), model, np.array(parameters, np.float64)


def _images_txt(path: Path) -> Iterator[ImageRecord]:
    """Each image has two lines; the second, of its points, may be empty."""
    lines = _lines(path)
    for line in lines:
        if line.strip():
            _, *motion, camera, name = line.split(maxsplit=9)
            values = np.array(next(lines, "").split(), np.float64).reshape(-1, 3)
            points = np.empty(len(values), POINT)
            points["x"], points["y"], points["id"] = values.T
            yield name, int(camera), np.array(motion, np.float64), points


def _cameras_bin(path: Path) -> Iterator[CameraRecord]:
    content = path.read_bytes()
    (num_cameras,) = COUNT.unpack_from(content)
    offset = COUNT.size
    for _ in range(num_cameras):
        camera, model, _, _ = CAMERA.unpack_from(content, offset)
        num_parameters = 4 if model == PINHOLES["PINHOLE"] else 3
        parameters = np.frombuffer(content, "<f8", num_parameters, offset + CAMERA.size)
        yield camera, model, parameters
        offset += CAMERA.size + parameters.nbytes


def _images_bin(path: Path) -> Iterator[ImageRecord]:
    content = path.read_bytes()
    (num_images,) = COUNT.unpack_from(content)
    offset = COUNT.size
    for _ in range(num_images):
        _, *motion, camera = IMAGE.unpack_from(content, offset)
        name_start = offset + IMAGE.size
        name_end = content.index(b"\0", name_start)
        (num_points,) = COUNT.unpack_from(content, name_end + 1)
        points_start = name_end + 1 + COUNT.size
        points = np.frombuffer(content, POINT, num_points, points_start)
        yield content[name_start:name_end].decode(), camera, np.array(motion), points
        offset = points_start + points.nbytes
