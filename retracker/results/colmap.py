"""Tracks for COLMAP: a folder with keyframes, and a database in which the tracks are verified matches."""

import csv
import importlib
import signal
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from copy import copy
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np
from PIL import Image

from retracker.media.resizing import with_square_pixels
from retracker.media.result_folders import files_of, replacing_folder
from retracker.media.sources import FrameSource
from retracker.media.sparse_tracks import SparseTracks, video_of
from retracker.media.track_files import frame_numbers
from retracker.results.tracked_frames import Progress, frames_to_draw
from retracker.results.views import MIN_KEYFRAMES, MIN_MATCHES, View, choose_keyframes
from retracker.types import VideoTracks

DATABASE, IMAGES, TABLE = "database.db", "images", "keyframes.csv"
PAIR_STEPS = tuple(2**power for power in range(10))  # in keyframes, as in COLMAP's sequential matching
JPEG_QUALITY = 95
# A match may lie this share of the longer side from its epipolar line, but within these limits in pixels.
# The upper one is COLMAP's, which is meant for photographs, and lets drifted tracks pass in a small video.
MAX_ERROR, MAX_ERROR_LIMITS = 0.002, (1.0, 4.0)


def write_colmap(
    folder: Path, result: VideoTracks | SparseTracks, source: FrameSource, progress: Progress
) -> None:
    """Write the folder, or replace one that holds nothing else.

    Raises ValueError if it does, or if the tracks are too few for a reconstruction.
    """
    _check_replaceable(folder)
    video = video_of(result)
    keyframes = choose_keyframes(result, source.size())
    if not keyframes:
        raise ValueError(f"COLMAP needs at least {MIN_MATCHES} visible points in a frame; track more")
    if len(keyframes) < MIN_KEYFRAMES:
        raise ValueError(
            f"COLMAP needs at least {MIN_KEYFRAMES} keyframes, but the points move only enough for "
            f"{len(keyframes)}; track more frames of a moving camera, and mask what travels with it"
        )

    numbers = frame_numbers(video)
    names = {view.t: f"frame_{numbers[view.t]:06d}.jpg" for view in keyframes}
    with replacing_folder(folder) as partial:
        _write_images(partial / IMAGES, names, source, progress)
        _write_database(partial, keyframes, names, source, progress)
        with (partial / TABLE).open("w", encoding="utf-8", newline="") as file:
            times = dict.fromkeys(names, "") if video.times is None else video.times.tolist()
            rows = ((name, numbers[t], times[t]) for t, name in names.items())
            csv.writer(file, lineterminator="\n").writerows([("image", "frame", "time_s"), *rows])


def import_pycolmap() -> ModuleType:
    """Import it, and take back SIGTERM, on which its logging library would abort the process."""
    handler = signal.getsignal(signal.SIGTERM)
    pycolmap = importlib.import_module("pycolmap")
    with suppress(ValueError, TypeError):  # in a thread, or if Python has not set the handler
        signal.signal(signal.SIGTERM, handler)
    return pycolmap


def _check_replaceable(folder: Path) -> None:
    """Only what an earlier export has written may go: people keep their reconstruction in this folder."""
    if not folder.exists():
        return
    written: set[Path] = set()
    with suppress(OSError):
        lines = (folder / TABLE).read_text(encoding="utf-8", errors="replace").splitlines()
        images = (folder / IMAGES / line.partition(",")[0] for line in lines)
        written = {folder / TABLE, folder / DATABASE, *images}
    if others := [file for file in files_of(folder) if file not in written]:
        raise ValueError(f"{folder}: replacing it would delete {others[0]}; choose another name")


def _write_images(folder: Path, names: dict[int, str], source: FrameSource, progress: Progress) -> None:
    """Their pixels are square, because COLMAP's usual camera has one focal length."""
    folder.mkdir()
    span = range(max(names) + 1)
    for t, frame in enumerate(progress(frames_to_draw(source, span), "keyframes of", len(span))):
        if t in names:
            pixels = with_square_pixels(frame, source.pixel_aspect).permute(1, 2, 0).cpu().numpy()
            Image.fromarray(pixels).save(folder / names[t], quality=JPEG_QUALITY)
    if not (folder / names[span[-1]]).exists():
        raise ValueError(f"{source.where}: has fewer frames than the tracks")


def _write_database(
    folder: Path, keyframes: Sequence[View], names: dict[int, str], source: FrameSource, progress: Progress
) -> None:
    pycolmap = import_pycolmap()
    camera = pycolmap.infer_camera_from_image(folder / IMAGES / names[keyframes[0].t])
    height, width = source.size()
    # COLMAP, too, has the centre of the upper-left pixel at (0.5, 0.5).
    scale = np.array([camera.width / width, camera.height / height])
    keyframes = [view._replace(xy=(view.xy * scale).astype(np.float32)) for view in keyframes]

    is_verified = False
    with pycolmap.Database.open(folder / DATABASE) as database:
        camera.camera_id = database.write_camera(camera)
        rig = pycolmap.Rig()
        rig.add_ref_sensor(camera.sensor_id)
        rig_id = database.write_rig(rig)
        ids = []
        for n, view in enumerate(progress(keyframes, "matches of", len(keyframes))):
            ids.append(_add_image(pycolmap, database, names[view.t], camera.camera_id, rig_id))
            database.write_keypoints(ids[n], view.xy)
            for m, matches in _earlier_matches(keyframes, n):
                geometry = _verify(pycolmap, camera, keyframes[m], view, matches)
                database.write_matches(ids[m], ids[n], matches)
                database.write_two_view_geometry(ids[m], ids[n], geometry)
                is_verified |= len(geometry.inlier_matches) >= MIN_MATCHES
    if not is_verified:
        raise ValueError(f"COLMAP finds no two keyframes that share {MIN_MATCHES} points of a rigid scene")
    # COLMAP 3 cannot open a database with this empty table of COLMAP 4, and each version adds its own.
    with closing(sqlite3.connect(folder / DATABASE)) as connection:
        connection.execute("DROP TABLE IF EXISTS pose_priors")


def _add_image(pycolmap: ModuleType, database: Any, name: str, camera_id: int, rig_id: int) -> int:
    """Add an image as the only one of a frame, and return its id."""
    image = pycolmap.Image(name=name, camera_id=camera_id)
    image.image_id = database.write_image(image)
    frame = pycolmap.Frame(rig_id=rig_id)
    frame.add_data_id(image.data_id)
    database.write_frame(frame)
    return image.image_id


def _verify(pycolmap: ModuleType, camera: Any, view0: View, view1: View, matches: np.ndarray) -> Any:
    """Let COLMAP find the geometry of two views, and the matches that fit it."""
    # For two images of one camera, pycolmap 4.2.1 has a solver that crashes the process if points move in
    # parallel. As images of two cameras, they are verified by their fundamental matrix.
    other = copy(camera)
    other.camera_id += 1
    max_error = float(np.clip(MAX_ERROR * max(camera.width, camera.height), *MAX_ERROR_LIMITS))
    options = pycolmap.TwoViewGeometryOptions(ransac={"random_seed": 0, "max_error": max_error})
    return pycolmap.estimate_two_view_geometry(camera, view0.xy, other, view1.xy, matches, options)


def _earlier_matches(keyframes: Sequence[View], n: int) -> Iterator[tuple[int, np.ndarray]]:
    """The earlier keyframes that the n-th is paired with, each with the matches from it."""
    for m in (n - step for step in PAIR_STEPS if step <= n):
        matches = keyframes[m].matches(keyframes[n])
        if len(matches) >= MIN_MATCHES:
            yield m, matches.astype(np.uint32)
