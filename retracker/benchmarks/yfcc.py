"""YFCC100M's test pairs: four tourist sights, with SuperGlue's list of 4,000 pairs or our 1,500 of them.

    yfcc_test_pairs_with_gt.txt     38 fields a line: both paths, turns, cameras [9], pose of 0 to 1 [16]
    <scene>.npz                     the same as a pickled dict like LoFTR's: retracker data prepare yfcc1500
    <scene>/test/images/<name>.jpg  as OANet distributes them, in raw_data/yfcc100m

Some images lie on their side; a turn is by how many quarters numpy.rot90 sets them upright. They are matched
upright, each with the camera that would have taken it so; the files' own EXIF is not read. Listed cameras are
those of the stored images, by pixel indices: (0, 0) is the centre of the upper-left pixel.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import numpy as np
import torch
from jaxtyping import Float64

from retracker.benchmarks.pose import (
    FileCamera,
    PoseBenchmark,
    PosedPair,
    PoseProtocol,
    check_pose,
    load_pair,
)
from retracker.benchmarks.protocol import find_files, locate
from retracker.data import safe_pickle
from retracker.media.text_tables import open_text

PUBLIC = 4000  # pairs, 1,000 of each scene
FIELDS = 38
PACKED = ("image_paths", "intrinsics", "poses", "pair_infos")


@dataclass(frozen=True)
class ListedPair:
    """Two stored images, and the motion from the camera frame of the first to that of the second."""

    paths: Sequence[str]  # below the folder of the images
    turns: Sequence[int]  # 0 to 3, for numpy.rot90
    intrinsics: Float64[np.ndarray, "2 3 3"]  # by pixel indices
    pose_0to1: Float64[np.ndarray, "4 4"]
    where: str  # in the list, for messages

    def __post_init__(self) -> None:
        turns, cameras, where = self.turns, self.intrinsics, self.where
        if not all(0 <= turn <= 3 for turn in turns):
            raise ValueError(f"{where}: expected turns of 0 to 3 quarters, got {turns[0]} and {turns[1]}")
        finite, focal = np.isfinite(cameras).all(), cameras[:, [0, 1], [0, 1]]
        if not finite or (focal <= 0).any() or (cameras[:, 2] != [0, 0, 1]).any():
            raise ValueError(f"{where}: expected cameras [f 0 c; 0 f c; 0 0 1], all finite")
        check_pose(self.pose_0to1, where)

    @property
    def scene(self) -> str:
        """The first folder of the path."""
        return PurePosixPath(self.paths[0]).parts[0]


class YFCC(PoseBenchmark):
    """The pairs of the lists that ``needs`` names, grouped by scene.

    Their paths start below the first of ``images`` (folders below the root) that has the first image.
    ``pairs`` is how many there should be.
    """

    def __init__(
        self,
        name: str,
        title: str,
        root: str,
        needs: Sequence[str],
        images: Sequence[str],
        pairs: int,
        protocol: PoseProtocol,
    ) -> None:
        super().__init__(name, title, protocol)
        self.storage, _ = locate(root, needs, title)
        lists = next(paths for pattern in needs if (paths := find_files(self.storage, [pattern])))
        self.pairs = [pair for path in lists for pair in self.storage.load(path, read_pair_list)]
        first = self.pairs[0].paths[0]
        there = [folder for folder in images if self.storage.exists(str(PurePosixPath(folder, first)))]
        if not there:
            raise FileNotFoundError(f"{self.storage.where('')}: has no {first} in any of {', '.join(images)}")
        self.folder = there[0]
        self.groups = [pair.scene for pair in self.pairs]
        self.items = []  # numbered over all scenes, from 0
        for number, pair in enumerate(self.pairs):
            name0, name1 = (PurePosixPath(path).stem for path in pair.paths)
            self.items.append(f"{pair.scene}/{number:04d}/{name0}-{name1}")
        self.protocol["upright"] = "by the quarter turns of the list"
        self.protocol["selection"] = (
            "the public list"
            if pairs == PUBLIC
            else "a part of the public list, chosen by us: not to be compared with numbers on all 4,000 pairs"
        )
        self.count_pairs(pairs)

    def read(self, index: int) -> PosedPair:
        pair = self.pairs[index]
        paths = [str(PurePosixPath(self.folder, path)) for path in pair.paths]
        cameras = [
            FileCamera(intrinsics=torch.from_numpy(intrinsics), offset=0.5, turns=turns)
            for intrinsics, turns in zip(pair.intrinsics, pair.turns, strict=True)
        ]
        return load_pair(self.storage, paths, cameras, pair.pose_0to1, self.items[index], "the list of pairs")


def read_pair_list(path: Path) -> list[ListedPair]:
    """The pairs of a list of either kind. Raises ValueError, naming file and place, if it is none."""
    pairs = list(_read_packed(path) if path.suffix == ".npz" else _read_lines(path))
    if not pairs:
        raise ValueError(f"{path}: lists no pair")
    return pairs


def _read_lines(path: Path) -> Iterator[ListedPair]:
    with open_text(path, f"text file, expected lines of text with {FIELDS} fields") as file:
        for number, line in enumerate(file, 1):
            fields, where = line.split(), f"{path}: line {number}"
            if not fields:
                continue
            if len(fields) != FIELDS:
                raise ValueError(f"{where}: expected {FIELDS} fields, got {len(fields)}")
            try:
                turns = [int(field) for field in fields[2:4]]
                numbers = np.array([float(field) for field in fields[4:]])
            except ValueError as error:
                raise ValueError(f"{where}: expected numbers behind both paths ({error})") from error
            cameras, pose_0to1 = numbers[:18].reshape(2, 3, 3), numbers[18:].reshape(4, 4)
            yield ListedPair(fields[:2], turns, cameras, pose_0to1, where)


def _read_packed(path: Path) -> Iterator[ListedPair]:
    content = safe_pickle.load(path)
    missing = [name for name in PACKED if not isinstance(content, Mapping) or name not in content]
    if missing:
        raise ValueError(f"{path}: expected a dict of pairs and views, which has no {missing[0]}")
    for number, info in enumerate(content["pair_infos"]):
        where = f"{path}: pair {number}"
        try:
            views = [int(view) for view in info[0]]
            paths = [str(content["image_paths"][view]) for view in views]
            turns = [int(content["exif_rot"][view]) if "exif_rot" in content else 0 for view in views]
            cameras = np.array([content["intrinsics"][view] for view in views], np.float64).reshape(2, 3, 3)
            pose0, pose1 = np.array([content["poses"][view] for view in views], np.float64).reshape(2, 4, 4)
            pose_0to1 = pose1 @ np.linalg.inv(pose0)
        except (LookupError, TypeError, ValueError) as error:  # a singular pose is a ValueError, too
            raise ValueError(f"{where}: is no pair of two views with cameras and poses ({error})") from error
        yield ListedPair(paths, turns, cameras, pose_0to1, where)
