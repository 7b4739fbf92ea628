"""Following points through the video of a napari layer, without napari itself.

napari's points are (frame, y, x), with whole numbers at the centres of pixels; ReTracker's are (x, y), with
whole numbers at their corners.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Float, Float32, Int, UInt8
from torch import Tensor, nn

from retracker.geometry.coords import inside
from retracker.matching.matcher import Matches, match
from retracker.media.agreement import CLICK_PX
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.sources import FrameArray
from retracker.stages.visibility.cuts import differ, shared_structure, thumbnail
from retracker.tracking.clips import Stretch
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.online import OnlineTracker
from retracker.tracking.way_back import WayBack, keyframe_mask, with_doubt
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


@dataclass
class CountingReader:
    """Reads some frames of a film by their places in ``numbers``, reports progress, and ends on request."""

    frames: FrameArray
    numbers: Sequence[int]
    total: int
    progress: Callable[[int, int], None]
    stop: Callable[[], bool]
    done: int = 0

    def __call__(self, span: range) -> Iterator[tuple[int, Tensor]]:
        for t in takewhile(lambda _: not self.stop(), span):
            yield t, self.frames.read([self.numbers[t]])[0]
            self.done += 1
            self.progress(self.done, self.total)


def track_points(
    model: nn.Module,
    film: LayerFrames,
    xy: Float[Tensor, "N 2"],
    numbers: Sequence[int],
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    *,
    check: bool = False,
) -> Tracks:
    """Find points, given in the first of some frames (raster px), in all of them, one after another.

    ``numbers`` say which frames of the video, in any order. A frame that is far apart from the one before is
    also matched with the first. Points go on from their matches if these are more confident, and are hidden
    from there until they are found confidently. Points outside the frame are hidden everywhere.
    With ``check``, the tracks are then tracked back, as by ``retracker.check``; where most points jump,
    no way leads back, and their matches count as keyframes.
    ``progress`` gets the frames done and their total; once ``stop`` returns True, the tracks end, unchecked.
    """
    frames = FrameArray(film)
    tracker = OnlineTracker(model)
    reader = CountingReader(frames, numbers, len(numbers) * (2 if check else 1), progress, stop)
    tracks, is_matched = follow_across_jumps(tracker, reader(range(len(numbers))), xy)
    if not check:
        return tracks
    return checked(tracks, WayBack(tracks, is_matched, frames.size(), both_ways=False), tracker, reader)


def follow_across_jumps(
    tracker: OnlineTracker, frames: Iterable[tuple[int, Tensor]], xy: Float[Tensor, "N 2"]
) -> tuple[Tracks, Bool[Tensor, "T N"]]:
    """The tracks of ``track_points``, and where they are at their queries or, after a jump, at a match."""
    hidden = torch.zeros(len(xy))
    answers, lost = [Tracks(tracks=xy, visible=hidden.bool(), confidence=hidden)], hidden.bool()
    matched = [xy]
    for t, frame in frames:
        if t == 0:
            first = before = frame
            asked = rows = inside(xy, (frame.shape[-2], frame.shape[-1])).nonzero()[:, 0]  # rows: by id
            tracker.add_queries(xy[asked])
        matched.append(torch.full_like(xy, torch.nan) if t else xy)
        jumped = asked[far_apart(before, frame, answers[-1].tracks[asked])]
        if len(jumped):
            matches = match(tracker.model, first, frame, xy[jumped])
            matches, lost[jumped] = matches[matches.confidence > tracker.config.cuts.return_confidence], True
            if 2 * len(jumped) >= len(asked):  # else the film goes on, and a limb has only moved fast
                matched[-1][jumped[matches.index]] = matches.points_b
            rows = torch.cat([rows, jumped[matches.index]])
            found = step_with_matches(tracker, frame, matches, rows)
        else:
            found = tracker.step(frame)
        here = answers[0].map(Tensor.clone)
        for name in ("tracks", "visible", "confidence"):
            getattr(here, name)[rows[found.ids]] = getattr(found, name)
        lost, before = lost & (here.confidence <= tracker.config.cuts.return_confidence), frame
        answers.append(replace(here, visible=here.visible & ~lost))
    given, *others = answers
    tracks = given.map(lambda *parts: torch.stack(parts)[1:], *others)
    return tracks, (tracks.tracks - torch.stack(matched)[1:]).norm(dim=-1) < CLICK_PX


def track_keyframes(
    model: nn.Module,
    film: LayerFrames,
    keyframes: Keyframes,
    numbers: range,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    *,
    check: bool = False,
) -> Tracks:
    """Track points through their keyframes, from both sides; the rest is as in ``track_points``."""
    frames = FrameArray(film)
    tracker = OnlineTracker(model)
    stretch = Stretch(tracker, keyframes, numbers)
    total = sum(map(len, stretch.passes)) + (2 * len(numbers) if check else 0)
    reader = CountingReader(frames, numbers, total, progress, stop)
    for span in stretch.passes:
        for t, frame in reader(range(span.start - numbers.start, span.stop - numbers.start, span.step)):
            stretch.step(numbers[t], frame)
    tracks = stretch.tracks()
    if not check:
        return tracks
    given = keyframe_mask(keyframes.frame - numbers.start, keyframes.point, tracks)
    return checked(tracks, WayBack(tracks, given, frames.size()), tracker, reader)


def checked(tracks: Tracks, way_back: WayBack, tracker: OnlineTracker, reader: CountingReader) -> Tracks:
    """The tracks after their check; as they were, if that is stopped."""
    reader.total = reader.done + way_back.steps
    confirmed = way_back.confirmed(tracker, reader)
    return tracks if confirmed is None else with_doubt(tracks, confirmed)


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
