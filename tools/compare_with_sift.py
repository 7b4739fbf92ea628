"""python tools/compare_with_sift.py FOLDER...: reconstruct from tracks, and from SIFT on the same keyframes.

Each folder is one that ``retracker track --save colmap`` has written. It is not changed.
"""

import shutil
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from retracker.commands.arguments import OneLineParser
from retracker.results.colmap import DATABASE, IMAGES, import_pycolmap
from retracker.shell import say

pycolmap = import_pycolmap()
COLUMNS = "video", "matches", "tries", "registered", "points", "track length", "error, pixels", "s", "CPU s"
MAX_TRIES = 3  # of the mapper, which fails by chance if its first pair gives a wrong focal length
ONE_THREAD = {"num_threads": 1}  # so that a run can be repeated
MAPPER = {"init_max_forward_motion": 1.0}  # as in the manual


def main() -> None:
    parser = OneLineParser(description=__doc__)
    parser.add_argument("folders", nargs="+", type=Path, metavar="FOLDER")
    folders = parser.parse_args().folders
    for folder in folders:
        if not (folder / DATABASE).is_file():
            parser.error(f"{folder}: has no {DATABASE}")
    pycolmap.logging.minloglevel = pycolmap.logging.FATAL
    say(" | ".join(COLUMNS))
    for folder in folders:
        for matches in ("tracks", "SIFT"):
            name = folder.name.removesuffix("_tracks_colmap")
            say(" | ".join([name, matches, *measure(folder, matches)]))


def measure(folder: Path, matches: str) -> list[str]:
    """The figures of the largest model. The times are the mapper's, with extracting and matching for SIFT."""
    num_keyframes = len(list((folder / IMAGES).iterdir()))
    start_s, start_cpu_s = time.perf_counter(), time.process_time()
    with TemporaryDirectory() as scratch:
        database = Path(scratch, DATABASE)
        if matches == "SIFT":
            match_sift(database, folder / IMAGES)
        else:
            shutil.copyfile(folder / DATABASE, database)
        models = []
        for seed in range(MAX_TRIES):
            models.append(reconstruct(database, folder / IMAGES, seed))
            if models[-1].num_reg_images() == num_keyframes:
                break
    model = max(models, key=lambda one: one.num_reg_images())
    return [
        f"{len(models)}",
        f"{model.num_reg_images()} of {num_keyframes}",
        f"{model.num_points3D()}",
        f"{model.compute_mean_track_length():.1f}",
        f"{model.compute_mean_reprojection_error():.2f}",
        f"{time.perf_counter() - start_s:.0f}",
        f"{time.process_time() - start_cpu_s:.0f}",
    ]


def reconstruct(database: Path, images: Path, seed: int) -> Any:
    """The largest of the mapper's models, or an empty one."""
    options = ONE_THREAD | {"random_seed": seed, "mapper": MAPPER}
    with TemporaryDirectory() as scratch:
        models = pycolmap.incremental_mapping(database, images, scratch, options)
    return max(models.values(), key=lambda one: one.num_reg_images(), default=pycolmap.Reconstruction())


def match_sift(database: Path, images: Path) -> None:
    """COLMAP's own features and sequential matching, with its defaults and one camera."""
    pycolmap.extract_features(
        database, images, camera_mode=pycolmap.CameraMode.SINGLE, extraction_options=ONE_THREAD
    )
    pycolmap.match_sequential(database, ONE_THREAD, verification_options={"ransac": {"random_seed": 0}})


if __name__ == "__main__":
    main()
