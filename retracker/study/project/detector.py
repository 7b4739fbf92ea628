"""A detector at work in the browser app."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from unicodedata import normalize

import numpy as np
import torch
from jaxtyping import Float, Int
from scipy.optimize import linear_sum_assignment
from torch import nn

from retracker.detection.detector import Detector
from retracker.detection.keyframes import STAYS
from retracker.detection.labels.merging import CLEARLY
from retracker.detection.spreading import REACH
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.sources import FrameSource, Window, open_frames
from retracker.media.track_files import frame_numbers
from retracker.results import TrackResult
from retracker.study.project.point_names import individuals_and_parts
from retracker.study.project.points import TRACK_FIELDS, Anchor, Point
from retracker.tracking.checks import check_tracker
from retracker.tracking.reading import Clip
from retracker.types import VideoTracks

NEAR = 3 * REACH  # frames on each side of a label; it has spread to less than half of them

Tracks = TypeVar("Tracks", bound=VideoTracks)


class Exchange(NamedTuple):
    """Two animals that change places from a frame on."""

    t: int
    partners: Mapping[int, int]  # for the key of each of their points, that of the other animal's


class Detection:
    """A detector at work on one video. It keeps the net's candidates, from which tracks are chosen."""

    def __init__(self, detector: Detector, keys: Sequence[int], video: Path, *, sorts_labels: bool) -> None:
        self.detector = detector
        self.keys = keys  # of the page's point for each of the detector's
        self.frames = range(0)  # that have candidates
        self.sorts_labels = sorts_labels  # they do not yet say which animal is which
        self.unfamiliar = ""  # a sentence, if the video is unlike those that were labelled
        self._video = video
        self._candidates: Any = None

    def covers(self, span: range) -> bool:
        return span[0] in self.frames and span[-1] in self.frames

    def repeats(self, earlier: "Detection", span: range) -> bool:
        """Whether it will find in these frames what an earlier one has found."""
        return self.detector.net is earlier.detector.net and (self.keys, span) == (
            earlier.keys,
            earlier.frames,
        )

    def search(
        self, span: range, net: nn.Module, progress: Callable[[], None], stop: Callable[[], bool]
    ) -> tuple[int, ...]:
        """The slow half, for as many of these frames as there are before ``stop``. Returns the cuts."""
        clip = Clip(self._source(span), stop, check_tracker(net).tracking.cuts)
        device = next(net.parameters()).device
        self._candidates = self.detector.candidates(clip, device, progress)
        self.frames = span[: clip.num_frames]
        return tuple(span[cut] for cut in clip.cuts)

    def tracks(
        self, keyframes: dict[int, list[Anchor]], net: nn.Module, exchanges: Sequence[Exchange] = ()
    ) -> TrackResult:
        """The quick half: tracks in ``frames`` that pass through the keyframes of points, by their keys."""
        start = self.frames.start
        column_of = {key: n for n, key in enumerate(self.keys)}
        # In each frame, the detector's column of each point.
        order = torch.arange(len(self.keys)).repeat(len(self.frames), 1)
        for t, partners in exchanges:
            later = order[max(0, t - start) :]
            later[:] = later[:, [column_of.get(partners.get(key, key), n) for key, n in column_of.items()]]

        rows, names = [], []
        for key, n in column_of.items():
            own = [(t - start, x, y) for t, x, y in keyframes.get(key, ()) if t in self.frames]
            rows += own
            names += [self.detector.names[order[row, n]] for row, _, _ in own]
        detector = self.detector.with_keyframes(np.reshape(rows, (-1, 3)), names)
        result = detector.tracks_of(self._candidates, net, self._source(self.frames))
        index = torch.arange(len(order))[:, None], order
        return replace(result, **{name: getattr(result, name)[index] for name in (*TRACK_FIELDS, "reason")})

    def is_reordered(self, result: TrackResult, points: Mapping[int, Point]) -> bool:
        """Tell whether a result of ``tracks`` names the animals otherwise than these points do."""
        former = result.tracks.numpy().copy()
        for n, key in enumerate(self.keys):
            if key in points:
                former[:, n] = points[key].track["tracks"][self.frames.start : self.frames.stop]
        return exchanges_animals(result, former)

    def judge(self, result: TrackResult) -> None:
        self.unfamiliar = self.detector.unfamiliar(result, self._source(self.frames))

    def with_sorted_labels(self, points: dict[int, Point], net: nn.Module) -> dict[int, Point]:
        """Sort the labels by the animals that are followed from the first labelled frame."""
        labels = {key: {anchor.t: anchor for anchor in point.labels} for key, point in points.items()}
        frames = sorted({t for own in labels.values() for t in own if t in self.frames})
        columns = [n for n, (individual, _) in enumerate(self.detector.points) if individual != NO_ANIMAL]
        if len(frames) < 2 or self.detector.num_animals < 2 or not points.keys() >= set(self.keys):
            return points
        keys = np.array(self.keys)[columns].reshape(self.detector.num_animals, -1)  # A P
        first = {key: [own[frames[0]]] for key, own in labels.items() if frames[0] in own}
        followed = self.tracks(first, net).tracks[:, columns].numpy().reshape(-1, *keys.shape, 2)
        return sorted_labels(points, keys, followed, self.frames)

    def _source(self, span: range) -> FrameSource:
        return open_frames(self._video, Window(start=span.start, end=span.stop))


def sorted_labels(
    points: dict[int, Point],
    keys: Int[np.ndarray, "A P"],
    followed: Float[np.ndarray, "T A P 2"],
    frames: range,
) -> dict[int, Point]:
    """Give each labelled animal in ``frames`` to the one that was followed there, with its track's entry.

    People label animals that look alike in any order. As keyframes, such labels would exchange them.
    """
    labels = {key: {anchor.t: anchor for anchor in points[key].labels} for key in keys.ravel().tolist()}
    for t in sorted({t for own in labels.values() for t in own if t in frames}):
        placed = np.array([[labels[key].get(t, (t, np.nan, np.nan))[1:] for key in own] for own in keys])
        distances = np.linalg.norm(followed[frames.index(t), :, None] - placed, axis=-1)  # A A P
        _, nearest = linear_sum_assignment(np.nansum(distances, axis=-1))
        points = _reordered(points, keys, keys[nearest], range(t, t + 1))
    return points


def named_by_labels(result: Tracks, names: Sequence[str], points: Mapping[int, Point]) -> Tracks:
    """Call a detector's animals as a labelled video does. Without keyframes, it has named them by place."""
    return in_order(result, order_by_labels(result, names, points))


def in_order(result: Tracks, order: Int[np.ndarray, " N"]) -> Tracks:
    """Give each of a result's points the track of another column."""
    fields = {name: getattr(result, name) for name in (*TRACK_FIELDS, "reason")}
    return replace(result, **{name: own[:, order] for name, own in fields.items() if own is not None})


def order_by_labels(
    result: VideoTracks, names: Sequence[str], points: Mapping[int, Point]
) -> Int[np.ndarray, " N"]:
    """Find the column that fits the labels of each name.

    The tracks around the labels count, too, since corrections lie just where a detector has erred.
    """
    order = np.arange(len(names))
    columns = columns_by_animal(result)
    is_named = result.queries is not None or result.keyframes is not None
    labelled = [anchor.t for point in points.values() for anchor in point.labels]
    if is_named or len(columns) < 2 or not labelled:
        return order
    by_name = {normalize("NFC", point.name): point for point in points.values()}
    frames = list(frame_numbers(result))
    is_near = np.isin(frames, np.unique(labelled)[:, None] + np.arange(-NEAR, NEAR + 1))
    distances = -STAYS * np.eye(len(columns))  # from each of the video's animals to each of the result's
    for (animal, part), n in np.ndenumerate(columns):
        if point := by_name.get(normalize("NFC", names[n])):
            own = point.track[frames]
            offsets = result.tracks.numpy()[:, columns[:, part]] - own["tracks"][:, None]  # T A 2
            distances[animal] += np.nansum(np.linalg.norm(offsets[own["known"] & is_near], axis=-1), axis=0)
    order[columns] = columns[linear_sum_assignment(distances)[1]]
    return order


def sorted_marks(
    points: dict[int, Point], keys: Int[np.ndarray, "A P"], followed: Float[np.ndarray, "T A P 2"]
) -> dict[int, Point]:
    """Keep the marks for wrong and hidden points on their animals, which new tracks may name otherwise.

    A frame with a label keeps its names.
    """
    own = [points[key] for key in keys.ravel().tolist()]
    is_marked = np.zeros((len(followed), len(own)), bool)
    for n, point in enumerate(own):
        is_marked[list(point.occluded), n] = True
        for first, last in point.wrong:
            is_marked[first : last + 1, n] = True
    is_marked[[anchor.t for point in own for anchor in point.labels]] = False

    def order_in(t: int) -> list[int]:
        if not is_marked[t].any() or not all(point.track["known"][t] for point in own):
            return []
        former = np.array([point.track["tracks"][t] for point in own])
        former[is_marked[t]] = np.nan  # these may lie on any animal
        offsets = followed[t, :, None] - former.reshape(followed.shape[1:])
        distances = np.nansum(np.linalg.norm(offsets, axis=-1), axis=-1)  # A A
        animals, order = linear_sum_assignment(distances)
        return order.tolist() if CLEARLY * distances[animals, order].sum() < distances.trace() else []

    for order, run in groupby(range(len(followed)), order_in):
        if order != sorted(order):
            frames = list(run)
            points = _reordered(points, keys, keys[order], range(frames[0], frames[-1] + 1))
    return points


def _reordered(
    points: dict[int, Point], keys: Int[np.ndarray, "A P"], others: Int[np.ndarray, "A P"], frames: range
) -> dict[int, Point]:
    """Give each point all that another has in some frames."""
    pairs = zip(keys.ravel().tolist(), others.ravel().tolist(), strict=True)
    return points | {key: points[key].spliced(points[other], frames) for key, other in pairs if key != other}


def exchanges_animals(result: TrackResult, former: Float[np.ndarray, "T N 2"]) -> bool:
    """Tell whether in some frame an animal of a result lies on another one of the former tracks."""
    columns = columns_by_animal(result)
    for animal, parts in enumerate(columns if len(columns) > 1 else ()):
        offsets = former[:, columns] - result.tracks.numpy()[:, None, parts]  # T A P 2
        distances = np.median(np.linalg.norm(offsets, axis=-1), axis=-1)  # T A
        if (distances.min(1) < distances[:, animal]).any():
            return True
    return False


def columns_by_animal(result: VideoTracks) -> Int[np.ndarray, "A P"]:
    """Arrange the columns by animal and part; there are none if the animals have different parts."""
    roles = individuals_and_parts(result.names, result.individuals, result.parts) if result.names else []
    columns = {role: n for n, role in enumerate(roles) if role[0] != NO_ANIMAL}
    animals = dict.fromkeys(animal for animal, _ in columns)
    parts = dict.fromkeys(part for _, part in columns)
    if not columns or len(columns) < len(animals) * len(parts):
        return np.zeros((0, 0), int)
    return np.array([[columns[animal, part] for part in parts] for animal in animals])
