"""Your own videos with tracks: beside each ``<clip>.npz`` a video file or a folder of frames of that name.

    <root>/kitchen.npz  kitchen.mp4
    <root>/street/07.npz  street/07/000.png 001.png ...

The npz holds ``tracks`` (T,N,2), raster pixels of the video, ``visible`` (T,N) bool, and, where they are not
all known, ``labelled`` (is visibility known) and ``located`` (is the position known), (T,N) bool.
"""

import warnings
from collections.abc import Sequence
from dataclasses import replace
from pathlib import PurePosixPath

import numpy as np
from jaxtyping import Float, Int

from retracker.data.cache import DiskCache
from retracker.data.datasets.frames import Clip, FrameFolders, Stored, to_bool
from retracker.data.recordings import NoUsablePoints
from retracker.data.storage import Storage, npz_names
from retracker.media.labels.records import counted
from retracker.media.listing import Folder, Tree, walk
from retracker.types import VideoSample

LABELS = ".npz"
DENSE = 0.5  # the labelled share of all positions, from which nearly any run of frames has some
NORMALISED_REACH = 2.0  # not 1: points that have left the frame may be marked as visible


class TracksFolder(FrameFolders):
    """Every labelled clip under ``root``, at any depth.

    Warns of labels that have no video. Raises ValueError if there is no clip.
    """

    may_be_sparse = True  # people label few frames; programs label all

    def __init__(self, root: str, cache: DiskCache | None = None) -> None:
        storage = Storage(root, cache)
        clips, self.left_out = find_labelled(storage)
        left_out = f"left out labels without a video of their name ({counted(self.left_out)})"
        if any(name.endswith(f"_tracks{LABELS}") for name in self.left_out):
            left_out += "; a video whose name ends in _tracks is taken for a result with tracks drawn in"
        if not clips:
            also = f"; {left_out}" if self.left_out else ""
            raise ValueError(f"{root}: has no <clip>.npz with a video or folder of frames of its name{also}")
        if self.left_out:
            warnings.warn(f"{root}: {left_out}", stacklevel=1)
        super().__init__("tracks_folder", storage, clips)
        self._spans: dict[int, np.ndarray | None] = {}
        self._in_pixels: set[int] = set()  # the clips whose positions have been checked

    def scene(self, index: int) -> str:
        """The folder that the clip lies in."""
        return str(PurePosixPath(self.clips[index].folder).parent)

    def stored(self, path: str) -> Stored:
        keys = self.storage.load(path, npz_names)
        names = ["visible", *(name for name in ("labelled", "located") if name in keys)]
        tracks, *masks = self.storage.arrays(path, ["tracks", *names])
        return Stored(tracks=tracks, masks=dict(zip(names, masks, strict=True)))

    def unread(self, index: int) -> tuple[list[str], Stored]:
        """Also raises ValueError if the positions are normalised, which a single window could not tell."""
        images, stored = super().unread(index)
        if index not in self._in_pixels:
            check_pixels(_visible_positions(stored), self.storage.where(self.clips[index].labels))
            self._in_pixels.add(index)
        return images, stored

    def label_spans(self, index: int) -> Int[np.ndarray, "S 2"] | None:
        if index not in self._spans:
            self._spans[index] = _sparse_spans(self.unread(index)[1]) if self.may_be_sparse else None
        spans = self._spans[index]
        if spans is not None and not len(spans):
            where = self.storage.where(self.clips[index].labels)
            raise NoUsablePoints(f"{where}: no point is visible in one frame and labelled in a later one")
        return spans


def check_pixels(xy: Float[np.ndarray, "K 2"], where: str) -> None:
    """Raise ValueError if the visible positions of a clip run from 0 to 1 or from -1 to 1, not in pixels."""
    xy = xy[np.isfinite(xy).all(-1)]
    within_one = xy[(np.abs(xy) <= 1).all(-1)]
    if not (within_one % 0.5).any():  # corners and centres of pixels, or placeholders such as 0 and -1
        return
    # Among the distinct positions, a placeholder or a resting point counts once.
    if _is_mostly_near_origin(xy) and _is_mostly_near_origin(np.unique(xy, axis=0)):
        raise ValueError(
            f"{where}: expected positions in pixels, got normalised ones. If they run from 0 to 1, save "
            "tracks * [width, height]; if from -1 to 1, (tracks + 1) / 2 * [width, height]"
        )


def _is_mostly_near_origin(xy: Float[np.ndarray, "K 2"]) -> bool:
    return bool((np.abs(xy) <= NORMALISED_REACH).all(-1).mean() > 0.5)


def _visible_positions(stored: Stored) -> Float[np.ndarray, "K 2"]:
    is_visible = np.all([to_bool(mask) for mask in stored.masks.values()], axis=0)
    return stored.tracks[is_visible].astype(np.float32)


def _sparse_spans(stored: Stored) -> Int[np.ndarray, "S 2"] | None:
    masks = {name: to_bool(mask) for name, mask in stored.masks.items()}
    located = masks.get("located", True) & np.isfinite(stored.tracks).all(-1)
    labelled = masks.get("labelled", True) & (located | ~masks["visible"])  # as in labelled_clip
    if not labelled.size or labelled.mean() >= DENSE:
        return None
    visible = masks["visible"] & labelled
    point, frame = np.nonzero(labelled.T)  # sorted by point, then by frame
    is_span = (point[:-1] == point[1:]) & visible[frame[:-1], point[:-1]]
    return np.unique(np.stack([frame[:-1], frame[1:]], -1)[is_span], axis=0)


def find_labelled(tree: Tree) -> tuple[list[Clip], list[str]]:
    """The videos that have labels beside them, and the paths of the labels that have no video."""
    clips, strays = [], []
    videos: set[str] = set()
    for folder in walk(tree, with_clips=True):
        stems = [name.removesuffix(LABELS) for name in folder.files if name.endswith(LABELS)]
        if not stems:
            continue
        files = {PurePosixPath(name).stem: name for name in reversed(folder.videos)}
        files |= {name: name for name in folder.videos}  # DICOM's names may have dots, but no ending
        subfolders = set(folder.subfolders)
        for stem in stems:
            path = folder.path_of(stem)
            if stem in subfolders and (stem not in files or Folder(tree, path).is_video):
                video = path
            elif stem in files:
                video = folder.path_of(files[stem])
            else:  # arrays within a video's folder, such as its depth, are no labels
                is_within = any(str(parent) in videos for parent in PurePosixPath(path).parents)
                strays += [] if is_within else [f"{path}{LABELS}"]
                continue
            videos.add(video)
            clips.append(Clip(path, video, f"{path}{LABELS}"))
    return sorted(clips, key=lambda clip: clip.labels.split("/")), sorted(strays)


class Movi(TracksFolder):
    """One split of Kubric's MOVi-E, MOVi-F or panning MOVi-E, as ``retracker data prepare`` writes it.

    Tracks are derived from depth and cameras, and are labelled also where a point is hidden.
    """

    may_be_sparse = False

    def __init__(self, root: str, name: str, split: str, cache: DiskCache | None = None) -> None:
        super().__init__(f"{root}/{split}", cache)
        self.name = f"{name}/{split}"

    def scene(self, index: int) -> str:
        return self.clips[index].folder


class PseudoLabels(TracksFolder):
    """Videos that trackers have labelled (``retracker self-train``).

    Unless ``hidden``, nothing is labelled where a point is not visible: of the points that teachers call
    hidden in rendered clips, a fifth was visible.
    """

    may_be_sparse = False

    def __init__(self, root: str, *, hidden: bool, cache: DiskCache | None = None) -> None:
        super().__init__(root, cache)
        self.name, self.hidden = "pseudo_labels", hidden  # losses recognise inexact labels by this name

    def read(self, index: int, frames: Sequence[int]) -> VideoSample:
        sample = super().read(index, frames)
        return sample if self.hidden else replace(sample, labelled=sample.labelled & sample.visible)
