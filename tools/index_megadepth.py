"""python tools/index_megadepth.py data/megadepth/train --out data/megadepth/index: which views overlap.

Makes the pair index of MegaDepth, in LoFTR's layout, from the sparse models beside the undistorted images:

    <root>/Undistorted_SfM/<scene>/{images, sparse or sparse-txt}
    <root>/phoenix/S6/zl548/MegaDepth_v1/<scene>/dense0/depths/<name>.h5
    -> <out>/scene_info_0.1_0.7/<scene>_0.1_0.3.npz ..._0.3_0.5.npz ..._0.5_0.7.npz
    -> <out>/trainvaltest_list/train_list.txt

The overlap of (i, j) is D2-Net's: the share of view i's 3-D points that view j sees. It is asymmetric, so
both orders of a pair are listed. The files are pickles of plain lists.
"""

import pickle
import struct
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from scipy import sparse
from scipy.spatial.transform import Rotation

from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import exit_code, say
from retracker.media.files import existing_file, replacing, write_text
from retracker.media.text_tables import open_text

BINS = ((0.1, 0.3), (0.3, 0.5), (0.5, 0.7))
DEPTHS = "phoenix/S6/zl548/MegaDepth_v1/{scene}/dense0/depths/{stem}.h5"
ORDINAL_BYTES = 100 * 1024  # MegaDepth's depth files below this are masks that order regions (D2-Net)
PINHOLES = {"SIMPLE_PINHOLE": 0, "PINHOLE": 1}  # COLMAP's numbers of the models without distortion
POINT = np.dtype([("x", "<f8"), ("y", "<f8"), ("id", "<i8")])
NO_POINT = -1  # the id of a keypoint that was not triangulated


@dataclass(frozen=True, kw_only=True)
class ColmapView:
    """One registered image."""

    name: str  # below the folder of images
    intrinsics: np.ndarray  # 3 3; COLMAP counts from the corner, too: the first centre is (0.5, 0.5)
    pose: np.ndarray  # 4 4, world -> camera
    points: np.ndarray  # P of POINT: position in px, and id of the 3-D point; by id, each once


def main(argv: list[str] | None = None) -> int:
    """Index every scene; returns the exit code."""
    parser = OneLineParser(prog="index_megadepth", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("root", type=Path, help="the folder that holds Undistorted_SfM and phoenix")
    parser.add_argument("--out", type=Path, required=True, help="the folder of the index")
    parser.add_argument("--scenes", nargs="+", help="such as 0001 0002; without: all")
    parser.add_argument(
        "--smallest-depth", type=int, default=ORDINAL_BYTES, help="bytes; smaller depth files hold no depth"
    )
    arguments = parser.parse_args(argv)
    return exit_code("index_megadepth", lambda: run(**vars(arguments)))


def run(root: Path, out: Path, scenes: list[str] | None, smallest_depth: int) -> None:
    folder, sfm = out / "scene_info_0.1_0.7", root / "Undistorted_SfM"
    scenes = scenes or [path.name for path in sorted(sfm.glob("*")) if find_model(path)]
    if not scenes:
        raise FileNotFoundError(f"{root}: has no Undistorted_SfM/<scene>/sparse")
    for scene in scenes:
        counts = []
        for stem, info in index_scene(root, scene, smallest_depth):
            with replacing(folder / f"{stem}.npz") as partial:
                partial.write_bytes(pickle.dumps(info, protocol=4))
            counts.append(f"{stem} {len(info['pair_infos'])}")
        say(f"{scene}: {', '.join(counts) or 'no pairs'}")
    stems = sorted(path.stem for path in folder.glob("[!.]*.npz"))  # those of earlier runs, too
    write_text(out / "trainvaltest_list" / "train_list.txt", "".join(f"{stem}\n" for stem in stems))


def find_model(scene: Path) -> Path | None:
    folders = (scene / "sparse", scene / "sparse-txt")
    return next((folder for folder in folders if any(folder.glob("images.*"))), None)


def index_scene(root: Path, scene: str, smallest_depth: int) -> Iterator[tuple[str, dict]]:
    """Name and content of a scene's index files, one for each bin of overlap that holds a pair."""
    folder = f"Undistorted_SfM/{scene}"
    model = find_model(root / folder)
    if model is None:
        raise FileNotFoundError(f"{root / folder}: has no model in sparse or sparse-txt")
    views = read_colmap(model)
    depths = [DEPTHS.format(scene=scene, stem=Path(view.name).stem) for view in views]
    usable = np.array([(root / d).exists() and (root / d).stat().st_size >= smallest_depth for d in depths])
    if not usable.any():
        return
    count, example = common_points(views)
    overlap = count / np.maximum(1, np.diagonal(count))[:, None] * (usable & usable[:, None])
    np.fill_diagonal(overlap, 0)
    shared = {
        "image_paths": np.where(usable, [f"{folder}/images/{view.name}" for view in views], None).tolist(),
        "depth_paths": np.where(usable, depths, None).tolist(),
        "intrinsics": [view.intrinsics.tolist() for view in views],
        "poses": [view.pose.tolist() for view in views],
    }
    for low, high in BINS:
        infos = []  # (i, j), overlap, [y, x of a common point in view i, and in view j]
        for i, j in np.argwhere((overlap >= low) & (overlap < high)).tolist():
            x0, y0, _ = views[i].points[example[i, j]].item()
            x1, y1, _ = views[j].points[example[j, i]].item()
            infos.append(((i, j), float(overlap[i, j]), [y0, x0, y1, x1]))
        if infos:
            yield f"{scene}_{low}_{high}", shared | {"pair_infos": infos}


def common_points(views: list[ColmapView]) -> tuple[np.ndarray, np.ndarray]:
    """For views i and j, (n,n) each: how many points both see, and the index in view i of the last one."""
    ids, point = np.unique(np.concatenate([view.points["id"] for view in views]), return_inverse=True)
    starts = np.cumsum([0, *(len(view.points) for view in views)])
    sees = sparse.csr_array((np.ones(len(point), bool), point, starts), (len(views), len(ids))).tocsc()
    count, example = np.zeros((2, len(views), len(views)), np.int64)
    for i, own in enumerate(np.split(point, starts[1:-1])):
        other, index = sees[:, own].nonzero()
        count[i] = np.bincount(other, minlength=len(views))
        np.maximum.at(example[i], other, index)
    return count, example


def read_colmap(folder: Path) -> list[ColmapView]:
    """The views of COLMAP's model in ``folder``, in the order of its files: .bin, or .txt.

    Raises FileNotFoundError if there is no model, ValueError if it is broken or its images are distorted.
    """
    suffix = "bin" if (folder / "images.bin").exists() else "txt"
    read_cameras, read_images = (cameras_bin, images_bin) if suffix == "bin" else (cameras_txt, images_txt)
    paths = [existing_file(folder / f"{name}.{suffix}") for name in ("cameras", "images")]
    path, views = paths[0], []
    try:
        cameras = {camera: intrinsics(model, numbers) for camera, model, numbers in read_cameras(path)}
        path = paths[1]
        for name, camera, motion, points in read_images(path):
            pose = np.eye(4)
            pose[:3, :3], pose[:3, 3] = Rotation.from_quat(np.roll(motion[:4], -1)).as_matrix(), motion[4:]
            ids, first = np.unique(points["id"], return_index=True)
            points = points[first[ids != NO_POINT]]
            views.append(ColmapView(name=name, intrinsics=cameras[camera], pose=pose, points=points))
        return views
    except KeyError as error:
        raise ValueError(f"{path}: asks for camera {error}, which {paths[0].name} does not have") from error
    except (ValueError, IndexError, struct.error) as error:
        raise ValueError(f"{path}: cannot be read as COLMAP's {path.name} ({error})") from error


def intrinsics(model: str | int, numbers: np.ndarray) -> np.ndarray:
    if model not in PINHOLES and model not in PINHOLES.values():
        raise ValueError(
            f"camera model {model}, expected {' or '.join(PINHOLES)}: undistort the images first"
        )
    *focal, x, y = numbers.tolist()
    return np.array([[focal[0], 0, x], [0, focal[-1], y], [0, 0, 1]], np.float64)


def lines_of(path: Path) -> Iterator[str]:
    with open_text(path) as file:
        yield from (line.rstrip("\n") for line in file if not line.startswith("#"))


def cameras_txt(path: Path) -> Iterator[tuple[int, str | int, np.ndarray]]:
    for line in lines_of(path):
        if line.strip():
            camera, model, _, _, *numbers = line.split()
            yield int(camera), model, np.array(numbers, np.float64)


def images_txt(path: Path) -> Iterator[tuple[str, int, np.ndarray, np.ndarray]]:
    """Name, camera, quaternion (w x y z) with translation, and points; the line of points may be empty."""
    lines = lines_of(path)
    for line in lines:
        if line.strip():
            _, *motion, camera, name = line.split(maxsplit=9)
            values = np.array(next(lines, "").split(), np.float64).reshape(-1, 3)
            points = np.empty(len(values), POINT)
            points["x"], points["y"], points["id"] = values.T
            yield name, int(camera), np.array(motion, np.float64), points


def cameras_bin(path: Path) -> Iterator[tuple[int, str | int, np.ndarray]]:
    content, at = path.read_bytes(), 8
    for _ in range(struct.unpack_from("<Q", content)[0]):
        camera, model, _, _ = struct.unpack_from("<IiQQ", content, at)
        count = 3 + (model == PINHOLES["PINHOLE"])
        yield camera, model, np.frombuffer(content, "<f8", count, at + 24)
        at += 24 + 8 * count


def images_bin(path: Path) -> Iterator[tuple[str, int, np.ndarray, np.ndarray]]:
    content, at = path.read_bytes(), 8
    for _ in range(struct.unpack_from("<Q", content)[0]):
        _, *motion, camera = struct.unpack_from("<I7dI", content, at)
        end = content.index(b"\0", at + 64)
        (count,) = struct.unpack_from("<Q", content, end + 1)
        points = np.frombuffer(content, POINT, count, end + 9)
        yield content[at + 64 : end].decode(), camera, np.array(motion), points
        at = end + 9 + count * POINT.itemsize


if __name__ == "__main__":
    sys.exit(main())
