"""MegaDepth and ScanNet++: posed pairs whose views and cameras are in index files, one per scene.

MegaDepth with the pair index of LoFTR (also ELoFTR, XFeat, ReTracker) or of DKM and RoMa:

    <root>/index/trainvaltest_list/train_list.txt              0001_0.1_0.3, ... one per line
    <root>/index/scene_info_0.1_0.7/0001_0.1_0.3.npz
    <root>/train/Undistorted_SfM/0001/images/<name>.jpg        undistorted by D2-Net's script
    <root>/train/phoenix/S6/zl548/MegaDepth_v1/0001/dense0/depths/<name>.h5
    <root>/train/depth_undistorted/0001/<name>.h5              in place of phoenix, in glue-factory's download

An index file is a pickle of one kind or another (see safe_pickle.py), of n views:

    LoFTR   .npz   image_paths, depth_paths, intrinsics, poses, pair_infos [((i, j), overlap, ...), ...]
    DKM     .npy   the same, but pairs [M, 2] and overlaps [M] for pair_infos
    D2-Net  .npz   the same, but overlap_matrix and scale_ratio_matrix [n, n]; much more that is not read

Intrinsics are those of the image as it is stored, in raster pixels (COLMAP's); poses are world -> camera;
paths lie below ``dataset_name`` where a file has one. Views without a path (None) are skipped.
"""

import gc
import io
import re
import warnings
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path, PurePosixPath
from typing import Any

import numpy as np
import torch

from retracker.data import safe_pickle
from retracker.data.cache import DiskCache
from retracker.data.recordings import Pairs, PosedView, read_depth, read_size, read_view, subsample_pairs
from retracker.data.safe_pickle import parsing
from retracker.data.storage import Storage
from retracker.geometry.camera import scale_intrinsics
from retracker.media.text_tables import open_text

OVERLAP_BIN = re.compile(r"_\d\.\d+_\d\.\d+$")  # LoFTR splits a scene: 0015_0.1_0.3, 0015_0.3_0.5
D2_NET_PARTS = ("image_paths", "depth_paths", "intrinsics", "poses", "overlap_matrix", "scale_ratio_matrix")
GLUE_FACTORY_DEPTHS = "depth_undistorted"


@dataclass(frozen=True, kw_only=True)
class IndexFiles:
    """Which index files of a data set are used, and which of their pairs."""

    folder: str  # below the root
    scenes: str | None  # a text file that names them, one per line; None: all in the folder
    without: Sequence[str]  # scenes that are left out, in all their overlap bins
    min_overlap: float | int
    max_overlap: float | int
    max_pairs: int | None  # per file, evenly spaced; None: all

    def __post_init__(self) -> None:
        if not self.min_overlap <= self.max_overlap or (self.max_pairs is not None and self.max_pairs < 1):
            raise ValueError(
                f"index: expected min_overlap <= max_overlap and max_pairs of at least 1, "
                f"got {self.min_overlap}, {self.max_overlap} and {self.max_pairs}"
            )
        # yaml reads an unquoted 0015 as a number, and the scene would be trained on.
        is_list = not isinstance(self.without, str) and isinstance(self.without, Sequence)
        if not is_list or not all(isinstance(scene, str) for scene in self.without):
            raise ValueError(f"index.without: expected a list of names in quotes, got {self.without!r}")


@dataclass(frozen=True, kw_only=True)
class SceneInfo:
    """The selected pairs of one index file, and their views."""

    images: np.ndarray  # V, bytes: paths below the root of the images
    depths: np.ndarray  # V, bytes
    intrinsics: np.ndarray  # V 3 3, float64
    poses: np.ndarray  # V 4 4, float64
    pairs: np.ndarray  # M 2, int32: indices of views


class IndexedPairs(Pairs):
    """Pairs of many index files, kept in a few arrays, which forked workers share.

    ``images``: the folder below the root that the paths of the index start from.
    Raises ValueError if no pair is left.
    """

    label = ""  # names the data set in its samples
    cached_as = "pair infos"  # tells its index from others in the cache
    lists_absent_scenes = False  # its lists of scenes may name some that have no index file

    def __init__(
        self, root: str, images: str, index: IndexFiles, size: int, cache: DiskCache | None = None
    ) -> None:
        super().__init__(size)
        if not isinstance(images, str):
            raise ValueError(f"images: expected a folder below the root, or '' for the root, got {images}")
        self.storage, self.folder = Storage(root, cache), images
        folders = self.storage.names(images)
        self.has_moved_depths = GLUE_FACTORY_DEPTHS in folders and "phoenix" not in folders
        files = _index_files(self.storage, index, skip_absent=self.lists_absent_scenes)
        scenes = self._read_scenes(files, index)
        self.scenes = [_scene_of(PurePosixPath(file).stem) for file in files]
        self.starts = np.cumsum([0, *(len(scene.pairs) for scene in scenes)]).tolist()  # of each file's pairs
        if self.starts[-1] == 0:
            raise ValueError(f"{self.storage.where('')}: no pair of the index overlaps as asked for")
        views = np.cumsum([0, *(len(scene.images) for scene in scenes)])
        pairs = [scene.pairs + first for scene, first in zip(scenes, views[:-1], strict=True)]
        self.pairs = np.concatenate(pairs).astype(np.int32)
        self.images, self.depths, self.intrinsics, self.poses = (
            np.concatenate([getattr(scene, name) for scene in scenes])
            for name in ("images", "depths", "intrinsics", "poses")
        )

    def read_scene(self, path: Path, index: IndexFiles) -> SceneInfo:
        return read_pair_infos(path, index)

    def _read_scenes(self, files: Sequence[str], index: IndexFiles) -> list[SceneInfo]:
        """Unpickling is slow, so the cache keeps each result, packed into one array of bytes."""

        def packed(path: Path) -> np.ndarray:
            buffer = io.BytesIO()
            np.savez(buffer, **asdict(self.read_scene(path, index)))
            return np.frombuffer(buffer.getvalue(), np.uint8)

        label = f"{self.cached_as} {index.min_overlap} {index.max_overlap} {index.max_pairs}"
        # An index is millions of small objects without cycles: collecting garbage takes 40 % of the time.
        collects = gc.isenabled()
        gc.disable()
        try:
            arrays = [self.storage.array(file, packed, label) for file in files]
        finally:
            if collects:
                gc.enable()
        return [SceneInfo(**np.load(io.BytesIO(array.tobytes()), allow_pickle=False)) for array in arrays]

    def __len__(self) -> int:
        return len(self.pairs)

    def scene(self, index: int) -> str:
        """The scene, whatever the overlap."""
        return self.scenes[bisect_right(self.starts, index) - 1]

    def name(self, index: int) -> str:
        first, second = (PurePosixPath(self.images[view].decode()).stem for view in self.pairs[index])
        return f"{self.label}/{self.scene(index)}/{first}-{second}"

    def view(self, index: int, side: int) -> PosedView:
        number = self.pairs[index, side]
        return self.posed(number, *self.paths(number))

    def paths(self, view: int | np.integer) -> tuple[str, str]:
        """The paths of a view's image and depth, relative to the root."""
        image = PurePosixPath(self.folder, self.images[view].decode())
        depth = PurePosixPath(self.folder, self.depths[view].decode())
        if self.has_moved_depths:  # whatever the index says, as glue-factory does
            scene = image.parent.parent.name
            depth = PurePosixPath(self.folder, GLUE_FACTORY_DEPTHS, scene, f"{image.stem}.h5")
        return str(image), str(depth)

    def posed(self, view: int | np.integer, image_path: str, depth_path: str) -> PosedView:
        """A view from these files, with its camera from the index."""
        image, depth = read_view(self.storage, image_path, depth_path, self.size)
        camera, pose = torch.from_numpy(self.intrinsics[view]), torch.from_numpy(self.poses[view])
        intrinsics = scale_intrinsics(camera, read_size(self.storage, image_path), depth.shape)
        return PosedView(image=image, depth=depth, intrinsics=intrinsics, pose=pose)


class MegaDepth(IndexedPairs):
    """Pairs of MegaDepth. The unit of depth and poses is each scene's own.

    A missing undistorted image is replaced by MegaDepth's own (``dense0/imgs``), which must be as large as
    the depth map, or the intrinsics would not hold.
    """

    label = "megadepth"

    def view(self, index: int, side: int) -> PosedView:
        try:
            return super().view(index, side)
        except FileNotFoundError:
            number = self.pairs[index, side]
            image, depth = self.paths(number)
            other = str(PurePosixPath(depth).parent.parent / "imgs" / PurePosixPath(image).name)
            if not self.storage.exists(other):
                raise
        expected, found = self.storage.load(depth, read_depth).shape, read_size(self.storage, other)
        if found != expected:
            raise ValueError(
                f"{self.storage.where(image)}: no such file, and {other} has {found} (height, width), "
                f"which differs from its depth, {expected}"
            )
        return self.posed(number, other, depth)


class MegaDepthD2Net(IndexedPairs):
    """MegaDepth with the scene files of D2-Net, which FeatureBooster and glue-factory use, too.

        <root>/scene_info/0001.npz                               overlap of any two views
        <root>/Undistorted_SfM/0001/images/<name>.jpg
        <root>/phoenix/S6/zl548/MegaDepth_v1/0001/dense0/depths/<name>.h5
        <root>/depth_undistorted/0001/<name>.h5                  in place of phoenix

    Overlap is the share of a view's 3-D points that the other sees, too. A pair is used if one view is no
    more than ``max_scale_ratio`` times closer than the other.
    """

    label = "megadepth_d2net"
    lists_absent_scenes = True  # D2-Net's script writes no file for a scene without a model or depth

    def __init__(
        self,
        root: str,
        images: str,
        index: IndexFiles,
        max_scale_ratio: float | int,
        size: int,
        cache: DiskCache | None = None,
    ) -> None:
        if max_scale_ratio < 1:
            raise ValueError(f"max_scale_ratio must be at least 1, got {max_scale_ratio}")
        self.max_scale_ratio, self.cached_as = max_scale_ratio, f"overlap matrix {max_scale_ratio}"
        super().__init__(root, images, index, size, cache)

    def read_scene(self, path: Path, index: IndexFiles) -> SceneInfo:
        return read_overlap_matrix(path, index, self.max_scale_ratio)


class ScanNetPP(IndexedPairs):
    """ScanNet++, in metres, with MatchAnything's pair index: LoFTR's, but with ``dataset_name``.

        <root>/scannet_plus/matching_indices_0.1_0.7_0.0/train_list.txt
        <root>/scannet_plus/matching_indices_0.1_0.7_0.0/scene_info/<scene>.npz
        <root>/<dataset_name>/<image path>  <root>/<dataset_name>/<depth path>     16-bit png in millimetres

    The index names the iPhone's frames, undistorted, and depth rendered for them by ScanNet++'s toolbox.
    """

    label = "scannetpp"


def _index_files(storage: Storage, index: IndexFiles, *, skip_absent: bool) -> list[str]:
    """The index files that the list of scenes names (with or without a suffix), or all in the folder."""
    files = {
        PurePosixPath(name).stem: f"{index.folder}/{name}"
        for name in storage.names(index.folder)
        if name.endswith((".npz", ".npy")) and name[0] != "."
    }
    stems = list(files)
    if index.scenes:
        try:
            lines = storage.load(index.scenes, open_text).readlines()
        except FileNotFoundError as error:
            advice = f"index.scenes=null takes all of {index.folder}"
            raise FileNotFoundError(
                f"{storage.where(index.scenes)}: no such list of scenes ({advice})"
            ) from error
        stems = [line.split()[0].removesuffix(".npz") for line in lines if line.strip()]
        if not stems:
            raise ValueError(f"{storage.where(index.scenes)}: names no scene")
    stems = [stem for stem in stems if _scene_of(stem) not in index.without]
    if absent := [stem for stem in stems if stem not in files]:
        message = f"{storage.where(index.folder)}: has no index of scene {absent[0]}"
        if not skip_absent or len(absent) == len(stems):
            raise FileNotFoundError(message)
        warnings.warn(f"{message}; {len(absent)} of {len(stems)} listed scenes are left out", stacklevel=2)
    if not stems:
        raise ValueError(f"{storage.where(index.folder)}: has no index of pairs (<scene>.npz or .npy)")
    return [files[stem] for stem in stems if stem in files]


def _scene_of(stem: str) -> str:
    return OVERLAP_BIN.sub("", stem)


def read_pair_infos(path: Path, index: IndexFiles) -> SceneInfo:
    """An index of LoFTR or DKM."""
    content = safe_pickle.load(path)
    with parsing(path, "is no index of LoFTR or DKM"):
        if "pair_infos" in content:
            infos = content["pair_infos"]
            pairs = np.array([tuple(info[0]) for info in infos], np.int64).reshape(-1, 2)
            overlaps = np.array([info[1] for info in infos], np.float64)
        else:
            pairs = np.asarray(content["pairs"], np.int64).reshape(-1, 2)
            overlaps = np.asarray(content["overlaps"], np.float64)
        chosen = pairs[(overlaps >= index.min_overlap) & (overlaps <= index.max_overlap)]
        return _scene_info(content, chosen, index.max_pairs)


def read_overlap_matrix(path: Path, index: IndexFiles, max_scale_ratio: float | int) -> SceneInfo:
    """A scene of D2-Net. An overlap is a share of view i, so that of (i, j) is not that of (j, i)."""
    content = safe_pickle.load(path, D2_NET_PARTS)  # the rest is millions of points
    with parsing(path, "is no scene of D2-Net"):
        overlap = np.asarray(content["overlap_matrix"], np.float64)
        ratio = np.asarray(content["scale_ratio_matrix"], np.float64)
        chosen = (overlap >= index.min_overlap) & (overlap <= index.max_overlap)
        np.fill_diagonal(chosen, val=False)
        chosen &= (ratio <= max_scale_ratio) & (ratio * max_scale_ratio >= 1)
        return _scene_info(content, np.argwhere(chosen), index.max_pairs)


def _scene_info(content: Mapping[str, Any], pairs: np.ndarray, max_pairs: int | None) -> SceneInfo:
    """Up to ``max_pairs`` of the pairs whose views have files, and these views."""
    images, depths = content["image_paths"], content["depth_paths"]
    if pairs.size and not 0 <= pairs.min() <= pairs.max() < len(images):
        raise ValueError(f"pairs of views {pairs.min()} to {pairs.max()} among {len(images)}")
    usable = np.array([None not in files for files in zip(images, depths, strict=True)], bool)
    pairs = subsample_pairs(pairs[usable[pairs].all(1)], max_pairs)
    used, renumbered = np.unique(pairs, return_inverse=True)
    folder = str(content.get("dataset_name", ""))

    def paths(stored: Any) -> np.ndarray:
        return np.array([f"{folder}/{stored[view]}".lstrip("/").encode() for view in used], np.bytes_)

    def matrices(stored: Any, side: int) -> np.ndarray:
        found = [np.asarray(stored[view], np.float64).reshape(side, side) for view in used]
        return np.array(found, np.float64).reshape(-1, side, side)

    return SceneInfo(
        images=paths(images),
        depths=paths(depths),
        intrinsics=matrices(content["intrinsics"], 3),
        poses=matrices(content["poses"], 4),
        pairs=renumbered.reshape(-1, 2).astype(np.int32),
    )
