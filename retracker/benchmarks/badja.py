"""BADJA (Biggs et al., 2018) as CoTracker evaluates it: the joints of animals in seven videos of DAVIS.

    joint_annotations/bear.json                         the labels of about every fifth frame
    DAVIS/JPEGImages/Full-Resolution/bear/00002.jpg
    DAVIS/Annotations/Full-Resolution/bear/00002.png    the mask; only those of labelled frames are read

A video runs from its first labelled frame to its last. All joints are queried in the first, even those that
are hidden there, most of which are stored at (0, 0). The label files of BADJA's extra_videos are not read.
As in CoTracker's evaluator, positions are scaled without a shift of half a pixel. Unlike there, resized
frames are rounded to 8 bits.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path, PurePosixPath
from types import MappingProxyType
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.benchmarks import tracking
from retracker.benchmarks.protocol import Column, Tracked, locate
from retracker.data.storage import Storage
from retracker.media.files import existing_file
from retracker.media.image import read_frame
from retracker.metrics.tracks import share, share_within
from retracker.types import VideoSample

PUBLISHED_POSITIONS = MappingProxyType(  # the videos, and how many positions are scored in each
    {
        "bear": 280,
        "camel": 311,
        "cows": 374,
        "dog": 174,
        "dog-agility": 29,
        "horsejump-high": 151,
        "horsejump-low": 191,
    }
)
STORED_JOINTS = 37  # of the animal model SMAL; the benchmark consists of these:
JOINTS = (8, 9, 10, 12, 13, 14, 15, 18, 19, 20, 22, 23, 24, 25, 28, 31, 32, 33, 35, 36)
LABEL_SIZE = (1080, 1920)  # px, height and width: the frame in which joints are stored
SIZE = (384, 512)  # px, height and width: the frame in which they are tracked and scored
BODY_SHARE = 0.2  # the wide threshold, in square roots of the mask's area
NEAR_PX = 3  # the narrow threshold
HELD_FRAMES = 6  # how often a drawing repeats each labelled frame, so that it can be seen
IMAGE = "DAVIS/JPEGImages/Full-Resolution/{}/{:05d}.jpg"
MASK = "DAVIS/Annotations/Full-Resolution/{}/{:05d}.png"
HOW_TO_GET = (
    "to get the data, clone https://github.com/benjiebob/BADJA into data_root and unpack "
    "DAVIS-2017-trainval-Full-Resolution.zip, to which its README links, as BADJA/DAVIS"
)
DELTA_SEG = Column("delta_seg", "delta_seg")
DELTA_3PX = Column("delta_3px", "delta_3px")


@dataclass(frozen=True, kw_only=True)
class BadjaClip(VideoSample):
    """A video with the size of its animal."""

    area: Float[Tensor, "*B T"]  # of the mask, in px of the video; 0 in frames without labels


@dataclass(frozen=True, kw_only=True)
class Annotation:
    """The labelled frames of one video, in their order."""

    frames: Int[np.ndarray, " K"]  # the numbers of their files
    xy: Float[np.ndarray, "K N 2"]  # px at LABEL_SIZE
    visible: Bool[np.ndarray, "K N"]

    @property
    def span(self) -> range:
        """The numbers of all frames that are tracked."""
        return range(self.frames[0], self.frames[-1] + 1)


class BadjaBenchmark(tracking.TrackBenchmark):
    """The seven videos, all of which must be there."""

    title = "BADJA"
    columns = (DELTA_SEG, DELTA_3PX, tracking.AJ_RD)
    headline = (DELTA_SEG, DELTA_3PX)
    curves = ()
    lists_items = True
    ranked_by = DELTA_SEG.metric

    def __init__(self, name: str, root: str, needs: Sequence[str]) -> None:
        self.name = name
        self.items = list(PUBLISHED_POSITIONS)
        try:
            storage, labels = locate(root, needs, self.title)
            self.storage = Storage(storage.where("/".join(labels.split("/")[:-2])), None)
            self.annotations = [_open_video(self.storage, video) for video in self.items]
        except FileNotFoundError as error:
            raise FileNotFoundError(f"{error}; {HOW_TO_GET}") from error
        positions = [int(annotation.visible[1:].sum()) for annotation in self.annotations]
        self.is_subset = positions != list(PUBLISHED_POSITIONS.values())
        self.protocol = {
            "frames": "all from the first labelled one to the last",
            "input": tracking.size_text(SIZE),
            "resize": "OpenCV, bilinear; masks: nearest",
            "queries": f"all {len(JOINTS)} joints as stored in the first frame, also the hidden ones",
            "scored": "joints that are visible in later labelled frames, whatever the tracker's visibility",
            "scored_positions": positions,
            "delta_seg": f"within {BODY_SHARE} x the square root of the mask's area in that frame",
            "delta_3px": f"within {NEAR_PX} px of the input",
            "mask": "pixels whose red is not 0",
            "inequality": "strict",
            "mean": "of the videos' values, unweighted",
        }

    def read(self, index: int) -> BadjaClip:
        name = self.items[index]
        annotation = self.annotations[index]
        resize = partial(cv2.resize, dsize=SIZE[::-1], interpolation=cv2.INTER_LINEAR)
        video = self.storage.video([IMAGE.format(name, frame) for frame in annotation.span], resize)
        masks = [MASK.format(name, frame) for frame in annotation.frames]
        areas = np.array([self.storage.load(mask, _mask_area) for mask in masks], np.float32)

        def in_all_frames(values: np.ndarray) -> np.ndarray:
            filled = np.zeros((len(video), *values.shape[1:]), values.dtype)
            filled[annotation.frames - annotation.frames[0]] = values
            return filled

        tracks = tracking.resized_tracks(in_all_frames(annotation.xy), LABEL_SIZE, video)
        visible = in_all_frames(annotation.visible)
        labelled = in_all_frames(np.ones_like(annotation.visible))
        clip = self.first_frame_clip(
            index, video, tracks, visible=visible, labelled=labelled, located=visible
        )
        return BadjaClip(**vars(clip), area=torch.from_numpy(in_all_frames(areas)))

    def score(self, item: VideoSample, answer: Tracked) -> dict[str, float]:
        """Shares in [0, 1]."""
        assert isinstance(item, BadjaClip)
        distance = tracking.position_errors(item, answer, unit=(1.0, 1.0))[1:]
        scored = item.visible.numpy()[1:]
        threshold = BODY_SHARE * item.area.sqrt().numpy()[1:, None]
        return {
            DELTA_SEG.metric: share((distance < threshold) & scored, scored),
            DELTA_3PX.metric: share_within(distance, scored, NEAR_PX),
            **tracking.score_returns(item, answer),
        }

    def picture(self, item: VideoSample, answer: Tracked, path: Path) -> Path:
        """An mp4 of the labelled frames: the others have no truth to show."""
        frames = item.labelled.any(1).nonzero()[:, 0].repeat_interleave(HELD_FRAMES)
        parts = {name: getattr(item, name)[frames] for name in ("video", "area", *tracking.LABELS)}
        return super().picture(replace(item, **parts), answer.map(lambda x: x[frames]), path)


def read_annotation(path: Path) -> Annotation:
    """A file of joint_annotations. Raises ValueError unless it labels two frames or more."""
    content = existing_file(path).read_bytes()
    try:
        entries = json.loads(content)
    except ValueError as error:
        raise ValueError(f"{path}: is not json ({error})") from error
    if not isinstance(entries, list) or len(entries) < 2:
        raise ValueError(f"{path}: expected a list of at least two labelled frames")
    labels = [_read_entry(entry, f"{path}: entry {number}") for number, entry in enumerate(entries, start=1)]
    labels.sort(key=lambda label: label[0])
    frames, xy, visible = (np.array(part) for part in zip(*labels, strict=True))
    if len(repeated := frames[1:][np.diff(frames) == 0]):
        raise ValueError(f"{path}: expected one entry for each frame, got several for frame {repeated[0]}")
    return Annotation(frames=frames, xy=xy, visible=visible)


def _read_entry(entry: Any, where: str) -> tuple[int, Float[np.ndarray, "N 2"], Bool[np.ndarray, " N"]]:
    """The number of a frame, and the positions (x, y) and visibility of its joints."""
    expected = f"{where}: expected a numbered image_path, {STORED_JOINTS} joints (y, x) and their visibility"
    try:
        frame = int(PurePosixPath(entry["image_path"]).stem)
        yx = np.array(entry["joints"], np.float32)
        visible = np.array(entry["visibility"])
    except (KeyError, TypeError, ValueError) as error:
        raise ValueError(f"{expected} ({type(error).__name__}: {error})") from error
    if yx.shape != (STORED_JOINTS, 2) or visible.shape != (STORED_JOINTS,):
        raise ValueError(f"{expected}, got the shapes {yx.shape} and {visible.shape}")
    if not np.isfinite(yx).all():
        raise ValueError(f"{where}: expected finite joints, got {yx[~np.isfinite(yx)][0]}")
    if others := [value for value in entry["visibility"] if value not in (True, False)]:
        raise ValueError(f"{where}: expected visibility as true or false, got {others[0]!r}")
    return frame, yx[list(JOINTS), ::-1], visible[list(JOINTS)].astype(bool)


def _open_video(storage: Storage, name: str) -> Annotation:
    """The labels of a video. Raises FileNotFoundError if they, a frame or a mask are missing."""
    annotation = storage.load(f"joint_annotations/{name}.json", read_annotation)
    for pattern, frames in ((IMAGE, annotation.span), (MASK, annotation.frames)):
        folder = PurePosixPath(pattern.format(name, 0)).parent
        present = {f"{folder}/{file}" for file in storage.names(str(folder))}
        for frame in frames:
            if (path := pattern.format(name, frame)) not in present:
                raise FileNotFoundError(f"{storage.where(path)}: no such file")
    return annotation


def _mask_area(path: Path) -> int:
    """The animal's pixels at SIZE. DAVIS paints its first object red, and a rider green."""
    mask = cv2.resize(read_frame(path), SIZE[::-1], interpolation=cv2.INTER_NEAREST)
    return int(np.count_nonzero(mask[..., 0]))
