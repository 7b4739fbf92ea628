"""Kubric's falling objects: CoTracker's two sets, LBM's copy and AllTracker's, detected per recording.

    <root>/<seq>/frames/000.png ...            CoTracker, LBM: <seq>.npy, a pickled dict of
    <root>/<seq>/<seq>.npy                     coords (N,T,2) and visibility (N,T); other keys are ignored
    <root>/<chunk>/<seq>/frames/...            AllTracker: annot.npy, a pickled dict of
    <root>/<chunk>/<seq>/annot.npy             point_xys (T,N,2), point_visibs and point_xys_valid (T,N)

Coordinates are raster pixels: all of these come from tapnet's script, which puts a pixel's centre at +0.5.
CoTracker's ``visibility`` is true where a point is hidden (its own loader negates it); AllTracker's
``point_visibs`` is true where it is visible.
"""

import warnings
from functools import partial
from pathlib import Path, PurePosixPath

import numpy as np

from retracker.data.cache import DiskCache
from retracker.data.datasets.frames import Clip, FrameFolders, Meaning, Stored, beside, find_clips, to_bool
from retracker.data.safe_pickle import load_mapped
from retracker.data.storage import Storage

ALLTRACKER = "annot.npy"
HELD_OUT = ("valid", "validation", "val", "test")
SPLITS = ("train", *HELD_OUT)


class Kubric(FrameFolders):
    """Every recording below ``root``, or below its folder ``split`` where the recordings are divided.

    The split ``train`` is all that is not held out, so that each version can stay where it was downloaded.
    Raises ValueError if there is none, or if ``root`` has a split other than ``train`` and ``split`` does
    not say which to take.
    """

    is_published = True

    def __init__(self, root: str, split: str | None, cache: DiskCache | None = None) -> None:
        storage = Storage(root, cache)
        divided = sorted(set(storage.names()) & set(SPLITS))
        if not split and divided not in ([], ["train"]):
            raise ValueError(f"{root}: is divided into {', '.join(divided)}; choose one as split")

        def as_clip(folder: str, names: tuple[str, ...]) -> Clip | None:
            return beside("frames", f"{PurePosixPath(folder).name}.npy", ALLTRACKER)(folder, names)

        expected = f"<seq>/frames beside <seq>/<seq>.npy or <seq>/{ALLTRACKER}"
        if split == "train":
            clips = find_clips(storage, "", as_clip, expected, without=HELD_OUT)
            others = sorted({clip.folder.partition("/")[0] for clip in clips} - {"train"})
            if "train" in divided and others:
                warnings.warn(
                    f"{root}: split=train also reads {', '.join(others)}; if those folders hold validation "
                    "recordings, give the folder train as root",
                    stacklevel=1,
                )
        else:
            clips = find_clips(storage, split or "", as_clip, expected)
        super().__init__("kubric", storage, clips)

    def stored(self, path: str) -> Stored:
        def arrays(*names: str) -> list[np.ndarray]:
            return [self.storage.array(path, partial(_entry, name=name), name) for name in names]

        if PurePosixPath(path).name == ALLTRACKER:
            tracks, visible, valid = arrays("point_xys", "point_visibs", "point_xys_valid")
            return Stored(tracks=tracks, masks={"visible": visible, "labelled": valid, "located": valid})
        tracks, hidden = arrays("coords", "visibility")
        return Stored(tracks=tracks.swapaxes(0, 1), masks={"hidden": hidden.swapaxes(0, 1)})

    def meaning(self, masks: dict[str, np.ndarray]) -> Meaning:
        return Meaning(visible=~to_bool(masks["hidden"])) if "hidden" in masks else super().meaning(masks)


def _entry(path: Path, name: str) -> np.ndarray:
    labels = load_mapped(path)
    if not isinstance(labels, dict) or not isinstance(labels.get(name), np.ndarray):
        found = ", ".join(map(str, labels)) if isinstance(labels, dict) else f"a {type(labels).__name__}"
        raise ValueError(f"{path}: expected a dict with an array {name!r}, got {found}")
    return labels[name]


class KEpic(FrameFolders):
    """One split of K-EPIC: Kubric's objects flying through videos of EPIC-Kitchens' cameras, 24 frames each.

        <root>/<split>/<seq>/rgbs/*.jpg
        <root>/<split>/<seq>/annot.npz             trajs_2d (T,N,2), visibs and valids (T,N)

    Its archive holds the folders k_epic and ego_points, and may have been unpacked into ``root``.
    Coordinates are taken as raster pixels, like those of all sets that Kubric renders; this is not verified.
    """

    is_published = True

    def __init__(self, root: str, split: str, cache: DiskCache | None = None) -> None:
        storage = Storage(root, cache)
        top = split if storage.exists(split) or not storage.exists("k_epic") else f"k_epic/{split}"
        clips = find_clips(storage, top, beside("rgbs", "annot.npz"), "<seq>/rgbs beside <seq>/annot.npz")
        super().__init__("k_epic", storage, clips)

    def stored(self, path: str) -> Stored:
        tracks, visible, valid = self.storage.arrays(path, ("trajs_2d", "visibs", "valids"))
        return Stored(tracks=tracks, masks={"visible": visible, "labelled": valid, "located": valid})
