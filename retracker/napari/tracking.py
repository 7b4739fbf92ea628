"""Following points through the video of a napari layer, without napari itself.

napari's points are (frame, y, x), with whole numbers at the centres of pixels; ReTracker's are (x, y), with
whole numbers at their corners.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Float, Float32, Int, UInt8
from torch import Tensor, nn

from retracker.matching.matcher import Matches, match
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.sources import FrameArray
from retracker.tracking.clips import Stretch
from retracker.tracking.cuts import differ, shared_structure, thumbnail
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.online import OnlineTracker
from retracker.tracking.queries import inside
from retracker.types import FrameTracks, Tracks

FAR_APART = 0.65  # shared structure of two frames; fast pans stay above it
SURROUNDINGS, FAR_APART_NEARBY = 0.25, 0.8  # share of the sides around a point, and the same limit there
STILL = 4  # grey levels by which most pixels of a static camera differ at most


def to_xy(points: Float[np.ndarray, "N D"]) -> Float32[Tensor, "N 2"]:
    """Raster px of napari's points, whose last two coordinates are y and x."""
    return torch.from_numpy(points[:, [-1, -2]] + PIXEL_CENTRE).float()


def to_yx(xy: Float[Tensor, "*B 2"]) -> Float[np.ndarray, "*B 2"]:
    """napari's y and x of raster px."""
    return (xy.double() - PIXEL_CENTRE).flip(-1).numpy()


def to_keyframes(points: Float[np.ndarray, "K 3"], point: Int[np.ndarray, " K"]) -> Keyframes:
    """napari's points as keyframes; ``point`` numbers, from 0 on, whose keyframe each one is."""
    frame = torch.tensor(points[:, 0]).long()
    return Keyframes(xy=to_xy(points), frame=frame, point=torch.tensor(point).long())


class LayerFrames(Sequence):
    """The frames of an array (T, H, W) or (T, H, W, C) of any library; dask's are read block by block."""

    def __init__(self, data: Any) -> None:
        self._data = data
        self._ends = np.cumsum(data.chunks[0] if hasattr(data, "dask") else [1] * len(data))
        self._start, self._block = 0, np.zeros(0)

    def __len__(self) -> int:
        return len(self._data)

    def __getitem__(self, number: Any) -> Any:
        if not self._start <= number < self._start + len(self._block):
            block = int(np.searchsorted(self._ends, number, side="right"))
            self._start = int(self._ends[block - 1]) if block else 0
            self._block = np.asarray(self._data[self._start : int(self._ends[block])])
        return self._block[number - self._start]


def track_points(
    model: nn.Module,
    film: LayerFrames,
    xy: Float[Tensor, "N 2"],
    numbers: Sequence[int],
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
) -> Tracks:
    """Find points, given in the first of some frames (raster px), in all of them, one after another.

    ``numbers`` say which frames of the video, in any order. A frame that is far apart from the one before is
    also matched with the first. Points go on from their matches if these are more confident, and are hidden
    from there until they are found confidently. Points outside the frame are hidden everywhere.
    ``progress`` gets the frames done and their total; once ``stop`` returns True, the tracks end.
    """
    frames, tracker, hidden = FrameArray(film), OnlineTracker(model), torch.zeros(len(xy))
    answers, lost = [Tracks(tracks=xy, visible=hidden.bool(), confidence=hidden)], hidden.bool()
    for done, number in enumerate(numbers, start=1):
        if stop():
            break
        frame = frames.read([number])[0]
        if done == 1:
            first = before = frame
            asked = rows = inside(xy, (frame.shape[-2], frame.shape[-1])).nonzero()[:, 0]  # rows: by id
            tracker.add_queries(xy[asked])
        jumped = asked[far_apart(before, frame, answers[-1].tracks[asked])]
        if len(jumped):
            matches = match(model, first, frame, xy[jumped])
            matches, lost[jumped] = matches[matches.confidence > tracker.config.cuts.return_confidence], True
            rows = torch.cat([rows, jumped[matches.index]])
            found = step_with_matches(tracker, frame, matches, rows)
        else:
            found = tracker.step(frame)
        here = answers[0].map(Tensor.clone)
        for name in ("tracks", "visible", "confidence"):
            getattr(here, name)[rows[found.ids]] = getattr(found, name)
        lost, before = lost & (here.confidence <= tracker.config.cuts.return_confidence), frame
        answers.append(replace(here, visible=here.visible & ~lost))
        progress(done, len(numbers))
    given, *others = answers
    return given.map(lambda *parts: torch.stack(parts)[1:], *others)


def track_keyframes(
    model: nn.Module,
    film: LayerFrames,
    keyframes: Keyframes,
    numbers: range,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
) -> Tracks:
    """Track points through their keyframes, from both sides; the rest is as in ``track_points``."""
    frames = FrameArray(film)
    stretch = Stretch(OnlineTracker(model), keyframes, numbers)
    total = sum(map(len, stretch.passes))
    for done, number in enumerate(chain(*stretch.passes), start=1):
        stretch.step(number, frames.read([number])[0])
        progress(done, total)
        if stop():
            break
    return stretch.tracks()


def far_apart(
    before: UInt8[Tensor, "3 H W"], frame: UInt8[Tensor, "3 H W"], xy: Float[Tensor, "N 2"]
) -> Bool[Tensor, " N"]:
    """For which points (px) two frames do not belong together: for all if the camera has jumped, or, before a
    camera that stands still, for those whose surroundings have."""
    small = thumbnail(before), thumbnail(frame)
    apart = torch.full((len(xy),), differ(*small) or shared_structure(*small) < FAR_APART)
    if apart.any() or np.median(np.abs(small[0].astype(int) - small[1])) > STILL:
        return apart
    size = torch.tensor(frame.shape[:0:-1])
    window = (size * SURROUNDINGS).ceil()
    corners = (xy - window / 2).clamp(min=0).minimum(size - window)
    for n, (left, top, right, bottom) in enumerate(torch.cat([corners, corners + window], -1).int().tolist()):
        one, other = (thumbnail(image[:, top:bottom, left:right]) for image in (before, frame))
        apart[n] = shared_structure(one, other) < FAR_APART_NEARBY
    return apart


def step_with_matches(
    tracker: OnlineTracker, frame: UInt8[Tensor, "3 H W"], matches: Matches, rows: Int[Tensor, " ids"]
) -> FrameTracks:
    """Track a frame in which matches start as new queries. Of a point's two tracks, which have the same entry
    in ``rows``, the more confident one goes on."""
    tracker.add_queries(matches.points_b)
    found = tracker.step(frame)
    found.confidence[len(found.ids) - len(matches) :] = matches.confidence
    best = {int(rows[found.ids[i]]): i for i in found.confidence.argsort(stable=True).tolist()}
    kept = sorted(best.values())
    tracker.remove_queries(set(found.ids.tolist()) - set(found.ids[kept].tolist()))
    return found.map(lambda x: x[kept])
