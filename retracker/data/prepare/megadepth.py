"""Make the pair index of MegaDepth, in LoFTR's layout, from the sparse models beside the undistorted images.

    <root>/Undistorted_SfM/<scene>/{images, sparse or sparse-txt}
    <root>/phoenix/S6/zl548/MegaDepth_v1/<scene>/dense0/depths/<name>.h5
    <root>/depth_undistorted/<scene>/<name>.h5                 in place of phoenix
    -> <out>/scene_info_0.1_0.7/<scene>_0.1_0.3.npz ..._0.3_0.5.npz ..._0.5_0.7.npz
    -> <out>/trainvaltest_list/train_list.txt

The overlap of (i, j) is D2-Net's: the share of view i's 3-D points that view j sees. It is asymmetric, so
both orders of a pair are listed. The files are pickles of plain lists.
"""

import pickle
from collections.abc import Iterator
from pathlib import Path

import numpy as np
from scipy import sparse

from retracker.data.prepare.colmap import ColmapView, read_colmap
from retracker.media.files import replacing, write_text

BINS = ((0.1, 0.3), (0.3, 0.5), (0.5, 0.7))  # of overlap
DEPTHS = "phoenix/S6/zl548/MegaDepth_v1/{scene}/dense0/depths/{stem}.h5"
GLUE_FACTORY_DEPTHS = "depth_undistorted/{scene}/{stem}.h5"
INDEX_FOLDER = "scene_info_0.1_0.7"


def find_scenes(root: Path) -> list[str]:
    """The scenes that have a sparse model. Raises FileNotFoundError if there are none."""
    scenes = [path.name for path in sorted((root / "Undistorted_SfM").glob("*")) if find_model(path)]
    if not scenes:
        raise FileNotFoundError(f"{root}: has no Undistorted_SfM/<scene>/sparse")
    return scenes


def write_scene(root: Path, scene: str, out: Path, smallest_depth: int) -> dict[str, int]:
    """Write the index files of a scene; returns the number of pairs in each, by name.

    Views whose depth file has fewer than ``smallest_depth`` bytes are in no pair.
    """
    pair_counts = {}
    for stem, content in index_scene(root, scene, smallest_depth):
        with replacing(out / INDEX_FOLDER / f"{stem}.npz") as partial:
            partial.write_bytes(pickle.dumps(content, protocol=4))
        pair_counts[stem] = len(content["pair_infos"])
    return pair_counts


def write_train_list(out: Path) -> None:
    """List all index files below ``out``, those of earlier runs included."""
    stems = sorted(path.stem for path in (out / INDEX_FOLDER).glob("[!.]*.npz"))
    write_text(out / "trainvaltest_list" / "train_list.txt", "".join(f"{stem}\n" for stem in stems))


def find_model(scene: Path) -> Path | None:
    """The folder of a scene's sparse model, if it has one."""
    folders = (scene / "sparse", scene / "sparse-txt")
    return next((folder for folder in folders if any(folder.glob("images.*"))), None)


def index_scene(root: Path, scene: str, smallest_depth: int) -> Iterator[tuple[str, dict]]:
    """Name and content of a scene's index files, one for each bin of overlap that holds a pair."""
    folder = f"Undistorted_SfM/{scene}"
    model = find_model(root / folder)
    if model is None:
        raise FileNotFoundError(f"{root / folder}: has no model in sparse or sparse-txt")
    views = read_colmap(model)
    pattern = DEPTHS if (root / "phoenix").exists() else GLUE_FACTORY_DEPTHS
    depths = [pattern.format(scene=scene, stem=Path(view.name).stem) for view in views]
    depth_files = [root / depth for depth in depths]
    usable = np.array([file.exists() and file.stat().st_size >= smallest_depth for file in depth_files])
    if not usable.any():
        return
    count, example = common_points(views)
    overlap = count / np.maximum(1, np.diagonal(count))[:, None] * (usable & usable[:, None])
    np.fill_diagonal(overlap, 0)
    images = [f"{folder}/images/{view.name}" for view in views]
    per_view: dict[str, list] = {
        "image_paths": [path if has_depth else None for path, has_depth in zip(images, usable, strict=True)],
        "depth_paths": [path if has_depth else None for path, has_depth in zip(depths, usable, strict=True)],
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
            yield f"{scene}_{low}_{high}", per_view | {"pair_infos": infos}


def common_points(views: list[ColmapView]) -> tuple[np.ndarray, np.ndarray]:
    """For all views i and j: how many points both see, and the index in view i of the last one."""
    ids, point = np.unique(np.concatenate([view.points["id"] for view in views]), return_inverse=True)
    starts = np.cumsum([0, *(len(view.points) for view in views)])
    sees = sparse.csr_array((np.ones(len(point), bool), point, starts), (len(views), len(ids))).tocsc()
    count = np.zeros((len(views), len(views)), np.int64)
    example = np.zeros_like(count)
    for i, seen_by_i in enumerate(np.split(point, starts[1:-1])):
        other, index = sees[:, seen_by_i].nonzero()
        count[i] = np.bincount(other, minlength=len(views))
        np.maximum.at(example[i], other, index)
    return count, example
