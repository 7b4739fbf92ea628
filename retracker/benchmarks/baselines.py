"""Classical trackers and matchers from OpenCV, and test-time rotation."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from types import MappingProxyType
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.benchmarks.protocol import (
    Matched,
    Stream,
    Tracked,
    Tracker,
    as_tracked,
    keypoint_matches,
    size_of,
)
from retracker.data.keypoint_pairs import Extractor
from retracker.geometry.coords import sample_image
from retracker.types import FrameTracks, LocalFeatures, where

HALF = 0.5  # OpenCV calls the centre of the upper-left pixel (0, 0); we call it (0.5, 0.5)
PRESETS = MappingProxyType(
    {
        "ultrafast": cv2.DISOPTICAL_FLOW_PRESET_ULTRAFAST,
        "fast": cv2.DISOPTICAL_FLOW_PRESET_FAST,
        "medium": cv2.DISOPTICAL_FLOW_PRESET_MEDIUM,
    }
)
SMALLEST = 12  # px: OpenCV's DIS refuses smaller frames


def stay(video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"]) -> Tracked:
    """Every point stays where its query (t, x, y) is, and is visible from there on."""
    visible = torch.arange(len(video))[:, None] >= queries[None, :, 0]
    tracks = queries[None, :, 1:].repeat(len(video), 1, 1)
    return Tracked(tracks=tracks, visible=visible, confidence=visible.float())


@dataclass(frozen=True, kw_only=True)
class LucasKanadeSettings:
    """Settings of ``lucas_kanade``."""

    window: int  # px, side of the patch that is aligned
    pyramid: int  # levels above the frame itself
    round_trip: float | int  # px: tracked forward and back, a point must return this close to its start
    patience: int  # frames in which a lost point is searched for; 0: never
    likeness: float | int  # normalised correlation that a point must have to be found again


def lucas_kanade(
    video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"], settings: LucasKanadeSettings
) -> Tracked:
    """OpenCV's pyramidal Lucas-Kanade with a forward-backward check.

    A lost point keeps its last position and is searched for by its last visible patch.
    """
    return through_video(LucasKanadeStream(settings), video, queries)


def through_video(stream: Stream, video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"]) -> Tracked:
    """The tracks of a frame-by-frame tracker that has no points yet."""
    start = queries[:, 0].long()
    tracks = queries[:, 1:].float().repeat(len(video), 1, 1)
    visible = torch.zeros(tracks.shape[:2], dtype=torch.bool)
    confidence = torch.zeros(tracks.shape[:2])
    query_of_id = start[:0]
    for t, frame in enumerate(video):
        born = (start == t).nonzero()[:, 0]
        query_of_id = torch.cat([query_of_id, born])
        stream.add_queries(queries[born, 1:])
        answer = stream.step(frame)
        tracks[t, query_of_id] = answer.tracks
        visible[t, query_of_id] = answer.visible
        confidence[t, query_of_id] = answer.confidence
    return Tracked(tracks=tracks, visible=visible, confidence=confidence)


@dataclass(frozen=True)
class LucasKanade:
    """``lucas_kanade`` as a tracker of whole videos, and frame by frame."""

    settings: LucasKanadeSettings

    def __call__(self, video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"]) -> Tracked:
        return lucas_kanade(video, queries, self.settings)

    def online(self) -> AbstractContextManager[Stream]:
        return nullcontext(LucasKanadeStream(self.settings))


class PointStream:
    """The points of a classical tracker, which may come and go between two frames."""

    def __init__(self) -> None:
        self._time = 0  # the number of the next frame
        self._next_id = 0
        self._ids = np.zeros(0, np.int64)
        self._xy: np.ndarray = np.zeros((0, 2), np.float32)
        self._last_visible = np.zeros(0, np.int64)

    def add_queries(self, points_xy: Float[Tensor, "N 2"]) -> Tensor:
        ids = np.arange(self._next_id, self._next_id + len(points_xy))
        self._next_id += len(ids)
        self._ids = np.concatenate([self._ids, ids])
        self._xy = np.concatenate([self._xy, points_xy.float().numpy()])
        self._last_visible = np.concatenate([self._last_visible, np.full_like(ids, self._time)])
        return torch.from_numpy(ids)

    def remove_queries(self, ids: Tensor) -> None:
        stays = ~np.isin(self._ids, ids.numpy())
        self._ids = self._ids[stays]
        self._xy = self._xy[stays]
        self._last_visible = self._last_visible[stays]


class LucasKanadeStream(PointStream):
    """The points of ``lucas_kanade`` between two frames."""

    def __init__(self, settings: LucasKanadeSettings) -> None:
        super().__init__()
        self.settings = settings
        self._frames: dict[int, np.ndarray] = {}  # those in which a lost point may have been visible last

    def step(self, frame: UInt8[Tensor, "3 H W"]) -> FrameTracks:
        t, grey = self._time, opencv_grey(frame)
        for last in np.intersect1d(self._last_visible, list(self._frames)).tolist():
            chosen = np.flatnonzero(self._last_visible == last)
            xy, source = self._xy[chosen], self._frames[last]
            moved, good = _align(source, grey, xy, self.settings)
            if last < t - 1:
                good &= _ncc(source, grey, xy, moved, self.settings.window) > self.settings.likeness
            self._xy[chosen[good]] = moved[good]
            self._last_visible[chosen[good]] = t
        self._frames[t] = grey
        self._frames.pop(t - 1 - self.settings.patience, None)
        self._time += 1
        visible = torch.from_numpy(self._last_visible == t)
        ids = torch.tensor(self._ids)
        return FrameTracks(
            tracks=torch.tensor(self._xy), visible=visible, confidence=visible.float(), ids=ids
        )


@dataclass(frozen=True, kw_only=True)
class PlainLucasKanade:
    """OpenCV's pyramidal Lucas-Kanade from each frame to the next. It has no confidence: that is always 0.

    A point is hidden in a frame from which the way back misses by ``round_trip`` px, but moves on regardless.
    """

    window: int  # px, side of the patch that is aligned
    pyramid: int  # levels above the frame itself
    round_trip: float | int

    def __call__(self, video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"]) -> Tracked:
        return through_video(PlainLucasKanadeStream(self), video, queries)

    def online(self) -> AbstractContextManager[Stream]:
        return nullcontext(PlainLucasKanadeStream(self))


class PlainLucasKanadeStream(PointStream):
    """The points of ``PlainLucasKanade`` between two frames."""

    def __init__(self, settings: PlainLucasKanade) -> None:
        super().__init__()
        window = (settings.window, settings.window)
        self._flow = partial(cv2.calcOpticalFlowPyrLK, winSize=window, maxLevel=settings.pyramid)
        self._xy = np.zeros((0, 2))  # double: adding half a pixel must not round OpenCV's positions
        self._round_trip = settings.round_trip
        self._previous = np.zeros((0, 0), np.uint8)

    def step(self, frame: UInt8[Tensor, "3 H W"]) -> FrameTracks:
        grey = opencv_grey(frame)
        visible = self._last_visible == self._time  # the new ones
        moving = np.flatnonzero(~visible)
        if len(moving):
            origin = (self._xy[moving, None] - HALF).astype(np.float32)
            forward, found, _ = self._flow(self._previous, grey, origin, None)
            back, _, _ = self._flow(grey, self._previous, forward, None)
            returned = np.linalg.norm(back - origin, axis=-1)[:, 0] < self._round_trip
            self._xy[moving] = forward[:, 0].astype(np.float64) + HALF
            visible[moving] = returned & (found[:, 0] == 1)
        self._previous = grey
        self._time += 1
        return FrameTracks(
            tracks=torch.tensor(self._xy).float(),
            visible=torch.from_numpy(visible),
            confidence=torch.zeros(len(visible)),
            ids=torch.tensor(self._ids),
        )


def _tracked(tracks: list[Tensor], visible: list[Tensor]) -> Tracked:
    mask = torch.stack(visible)
    return Tracked(tracks=torch.stack(tracks), visible=mask, confidence=mask.float())


def opencv_grey(image: UInt8[Tensor, "3 H W"]) -> np.ndarray:
    """An RGB image as a greyscale array for OpenCV."""
    return cv2.cvtColor(np.ascontiguousarray(image.permute(1, 2, 0).cpu().numpy()), cv2.COLOR_RGB2GRAY)


def _align(
    source: np.ndarray, target: np.ndarray, xy: np.ndarray, settings: LucasKanadeSettings
) -> tuple[np.ndarray, np.ndarray]:
    """Where points (N, 2) of the source are in the target, and whether tracking back confirms it (N)."""
    window = (settings.window, settings.window)
    flow = partial(cv2.calcOpticalFlowPyrLK, winSize=window, maxLevel=settings.pyramid)
    origin = xy[:, None] - np.float32(HALF)  # N 1 2, as OpenCV expects
    forward, found, _ = flow(source, target, origin, None)
    back, returned, _ = flow(target, source, forward, None)
    error = np.linalg.norm(back - origin, axis=-1)[:, 0]
    moved = forward[:, 0] + np.float32(HALF)
    inside = ((moved >= 0) & (moved < target.shape[::-1])).all(axis=-1)
    both = (found[:, 0] == 1) & (returned[:, 0] == 1)
    return moved, both & inside & (error < settings.round_trip)


def _ncc(source: np.ndarray, target: np.ndarray, xy0: np.ndarray, xy1: np.ndarray, window: int) -> np.ndarray:
    """The normalised correlation of the patches around points (N, 2) of two images."""
    patches = (
        [cv2.getRectSubPix(image, (window, window), point) for point in xy - np.float32(HALF)]
        for image, xy in ((source, xy0), (target, xy1))
    )
    ncc = [cv2.matchTemplate(a, b, cv2.TM_CCOEFF_NORMED)[0, 0] for a, b in zip(*patches, strict=True)]
    return np.array(ncc, np.float64)


def dis_flow(
    video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"], preset: str, round_trip: float | int
) -> Tracked:
    """Points (t, x, y) moved by dense optical flow, DIS (Kroeger et al., ECCV 2016), from frame to frame.

    A point is hidden for good once it leaves the frame or the flow back misses its start by ``round_trip``
    px; it still moves with the flow, which is closer to the truth than staying.
    """
    if preset not in PRESETS:
        raise ValueError(f"dis_flow: there is no preset {preset!r}; there are {', '.join(PRESETS)}")
    if min(video.shape[-2:]) < SMALLEST:
        raise ValueError(f"dis_flow: expected frames of {SMALLEST} px or more, got {tuple(video.shape[-2:])}")
    dis: Any = cv2.DISOpticalFlow.create(PRESETS[preset])

    def flow_at(source: np.ndarray, target: np.ndarray, xy: Float[Tensor, "N 2"]) -> Float[Tensor, "N 2"]:
        flow = torch.from_numpy(dis.calc(source, target, None)).permute(2, 0, 1)
        return sample_image(flow[None], xy[None])[0]

    start, xy = queries[:, 0].long(), queries[:, 1:].float()
    alive = torch.zeros(len(queries), dtype=torch.bool)
    tracks, visible = [], []
    for t, frame in enumerate(map(opencv_grey, video)):
        if t > 0:
            last = opencv_grey(video[t - 1])
            forward = flow_at(last, frame, xy)
            moved = xy + forward
            returned = (forward + flow_at(frame, last, moved)).norm(dim=-1) < round_trip
            inside = ((moved >= 0) & (moved < moved.new_tensor(frame.shape[::-1]))).all(dim=-1)
            alive = alive & inside & returned
            xy = torch.where((start < t)[:, None], moved, xy)
        alive = alive | (start == t)
        tracks.append(xy)
        visible.append(alive)
    return _tracked(tracks, visible)


def sift(
    image0: UInt8[Tensor, "3 H0 W0"],
    image1: UInt8[Tensor, "3 H1 W1"],
    max_keypoints: int,
    ratio: float | int,
    root: bool,
) -> Matched:
    """OpenCV's SIFT, matched with Lowe's ratio test.

    ``root`` compares square roots of L1-normalised descriptors (RootSIFT, Arandjelovic and Zisserman, 2012).
    """
    # Without the precise upscaling, OpenCV's keypoints lie a quarter of a pixel too far right and down.
    detector = cv2.SIFT.create(nfeatures=max_keypoints, enable_precise_upscale=True)
    points, descriptors = [], []
    for image in (image0, image1):
        keypoints, found = detector.detectAndCompute(opencv_grey(image), None)
        strength = np.array([keypoint.response for keypoint in keypoints])
        order = np.argsort(-strength, kind="stable")[:max_keypoints]  # OpenCV keeps more if some are equal
        xy = torch.tensor([keypoint.pt for keypoint in keypoints]).reshape(-1, 2)
        values = torch.zeros(0, 128) if found is None else torch.from_numpy(found)
        if root:
            values = (values / values.sum(dim=1, keepdim=True).clamp(min=1e-12)).sqrt()
        points.append(xy[order] + HALF)
        descriptors.append(values[order])
    return match_nearest(points[0], points[1], torch.cdist(descriptors[0], descriptors[1]), ratio)


def match_nearest(
    keypoints0: Float[Tensor, "K0 2"],
    keypoints1: Float[Tensor, "K1 2"],
    distance: Float[Tensor, "K0 K1"],
    ratio: float | int | None,
) -> Matched:
    """Mutual nearest neighbours by the distances of descriptors.

    With a ``ratio``, the nearest must be closer than that share of the second nearest's distance (Lowe's
    test). The confidence is how much closer it is, in [0, 1].
    """
    index0 = index1 = torch.zeros(0, dtype=torch.long)
    ratios = torch.zeros(0)
    if min(distance.shape) > 1:  # else there is no second nearest
        near, index = distance.topk(2, dim=1, largest=False)
        ratios = near[:, 0] / near[:, 1].clamp(min=1e-12)
        mutual = distance.argmin(dim=0)[index[:, 0]] == torch.arange(len(distance))
        index0 = (mutual if ratio is None else mutual & (ratios < ratio)).nonzero()[:, 0]
        index1 = index[index0, 0]
    return keypoint_matches([keypoints0, keypoints1], [index0, index1], 1 - ratios[index0])


@dataclass(frozen=True)
class LocalMatcher:
    """Mutual nearest neighbours of an extractor's descriptors, rewritten by a booster if there is one.

    Bits (-1 and +1) are compared by Hamming distance, unit vectors by Euclidean distance.
    """

    extractor: Extractor
    booster: Callable[[LocalFeatures], Tensor] | None
    ratio: float | int | None  # of Lowe's test; None: no test

    def __post_init__(self) -> None:
        if self.ratio is not None and not 0 < self.ratio <= 1:
            raise ValueError(
                f"ratio: expected a share of a distance, above 0 and up to 1, or null; got {self.ratio}"
            )

    def __call__(self, image0: UInt8[Tensor, "3 H0 W0"], image1: UInt8[Tensor, "3 H1 W1"]) -> Matched:
        features0, features1 = (self._features(image) for image in (image0, image1))
        a, b = features0.descriptors, features1.descriptors
        binary = (a.abs() == 1).all()
        distance = (a.shape[-1] - a @ b.mT) / 2 if binary else (2 - 2 * a @ b.mT).clamp(min=0).sqrt()
        return match_nearest(features0.xy, features1.xy, distance, self.ratio)

    def _features(self, image: UInt8[Tensor, "3 H W"]) -> LocalFeatures:
        features = self.extractor(image)
        return features if self.booster is None else replace(features, descriptors=self.booster(features))


def rotated(tracker: Tracker, quarter_turns: Sequence[int]) -> Tracker:
    """Test-time augmentation: a tracker that sees the video turned counter-clockwise by each quarter turn.

    In every frame a point takes the answer with the highest confidence, the first of equal ones.
    """
    turns = [turn % 4 for turn in quarter_turns]
    if not turns or len(set(turns)) != len(turns):
        raise ValueError(f"rotations: expected different numbers of quarter turns, got {list(quarter_turns)}")

    def track_turned(video: Tensor, queries: Tensor, turn: int) -> Tracked:
        shown = torch.rot90(video, turn, dims=(-2, -1)).contiguous() if turn else video
        xy = turn_points(queries[:, 1:], size_of(video), turn)
        answer = as_tracked(tracker(shown, torch.cat([queries[:, :1], xy], dim=-1)))
        tracks = turn_points(answer.tracks, size_of(shown), -turn)
        return replace(answer, tracks=tracks)

    def track(video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"]) -> Tracked:
        best = track_turned(video, queries, turns[0])
        for turn in turns[1:]:
            other = track_turned(video, queries, turn)
            best = where(other.confidence > best.confidence, other, best)
        return best

    return track


def turn_points(xy: Float[Tensor, "*B 2"], size: tuple[int, int], turn: int) -> Float[Tensor, "*B 2"]:
    """Where raster points of an image of (height, width) ``size`` are after torch.rot90."""
    height, width = size
    x, y = xy.unbind(-1)
    moved = ((x, y), (y, width - x), (width - x, height - y), (height - y, x))[turn % 4]
    return torch.stack(moved, dim=-1)
