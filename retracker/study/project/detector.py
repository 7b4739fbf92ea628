"""Which of a detector's animals is which, by the labels and marks of a video."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import groupby, pairwise
from typing import NamedTuple
from unicodedata import normalize

import numpy as np
from jaxtyping import Float, Int
from scipy.optimize import linear_sum_assignment

from retracker.detection.keyframes import STAYS
from retracker.detection.labels.merging import CLEARLY
from retracker.detection.spreading import REACH
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.track_files import OF_POSITIONS, frame_numbers
from retracker.study.project.intervals import covered
from retracker.study.project.point_names import individuals_and_parts
from retracker.study.project.points import Point
from retracker.types import VideoTracks

NEAR = 3 * REACH  # frames on each side of a label; it has spread to less than half of them


class Exchange(NamedTuple):
    """Two animals that change places from a frame on."""

    t: int
    partners: Mapping[int, int]  # for the key of each of their points, that of the other animal's


def followed_orders(
    former: Float[np.ndarray, "T A P 2"], followed: Float[np.ndarray, "T A P 2"], keyframes: Collection[int]
) -> Int[np.ndarray, "T A"]:
    """Find each animal of a detector's former tracks (NaN where unknown) among those of its next run.

    The last order holds for the frames that are new, until the animals are nearest before a keyframe.
    """
    num_frames, num_animals = followed.shape[:2]
    orders = np.tile(np.arange(num_animals), (num_frames, 1))
    offsets = [np.linalg.norm(followed - former[:, [animal]], axis=-1) for animal in range(num_animals)]
    distances = np.nansum(np.stack(offsets, 1), axis=-1)  # T A A
    known = np.flatnonzero(np.isfinite(former).any((1, 2, 3)))
    order = np.arange(num_animals)
    for t, stop in pairwise([*known.tolist(), num_frames]):
        if (distances[t].min(1) < distances[t, range(num_animals), order]).any():
            order = linear_sum_assignment(distances[t] - STAYS * np.eye(num_animals)[order])[1]
        orders[t:stop] = order
    if later := [t for t in keyframes if len(known) and t > known[-1]]:
        between = followed[known[-1] : min(later) + 1, order != np.arange(num_animals)]
        apart = np.linalg.norm(between[:, :, None] - between[:, None], axis=-1).sum((1, 2, 3))
        orders[known[-1] + max(1, int(apart.argmin())) :] = np.arange(num_animals)
    return orders


def exchanges_of(orders: Int[np.ndarray, "T A"], keys: Int[np.ndarray, "A P"]) -> tuple[Exchange, ...]:
    """List the exchanges that put animals into these orders. A key of 0 stands for no point."""
    before = np.vstack([np.arange(orders.shape[1]), orders[:-1]])
    exchanges = []
    for t in np.flatnonzero((orders != before).any(1)).tolist():
        others = keys[before[t].argsort()[orders[t]]]
        pairs = zip(keys.ravel().tolist(), others.ravel().tolist(), strict=True)
        exchanges.append(Exchange(t, {key: other for key, other in pairs if key and other and key != other}))
    return tuple(exchanges)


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


def named_by_labels[Tracks: VideoTracks](
    result: Tracks, names: Sequence[str], points: Mapping[int, Point]
) -> Tracks:
    """Call a detector's animals as a labelled video does. Without keyframes, it has named them by place."""
    return in_order(result, order_by_labels(result, names, points))


def in_order[Tracks: VideoTracks](result: Tracks, order: Int[np.ndarray, " N"]) -> Tracks:
    """Give each of a result's points the track of another column."""
    fields = {name: getattr(result, name) for name in OF_POSITIONS}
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
    points: dict[int, Point],
    keys: Int[np.ndarray, "A P"],
    followed: Float[np.ndarray, "T A P 2"],
    *,
    labels_hold: bool,
) -> dict[int, Point]:
    """Keep the marks and the answered intervals on their animals, which new tracks may name otherwise.

    A frame with a label keeps its names. If the ``labels_hold``, so does an interval that was called right.
    """
    own = [points[key] for key in keys.ravel().tolist()]
    is_marked = np.zeros((len(followed), len(own)), bool)
    for n, point in enumerate(own):
        is_marked[:, n] = covered(point.wrong + point.answered.hidden, len(followed))
        is_marked[list(point.occluded), n] = True
    is_right = covered([one for point in own for one in point.answered.right], len(followed))
    is_answered = np.where(is_right, not labels_hold, is_marked.any(1))
    is_answered[[anchor.t for point in own for anchor in point.labels]] = False
    shown = [point.shown for point in own]

    def order_in(t: int) -> list[int]:
        if not is_answered[t] or not all(track["known"][t] for track in shown):
            return []
        former = np.array([track["tracks"][t] for track in shown])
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


def columns_by_animal(result: VideoTracks) -> Int[np.ndarray, "A P"]:
    """Arrange the columns by animal and part; there are none if the animals have different parts."""
    roles = individuals_and_parts(result.names, result.individuals, result.parts) if result.names else []
    columns = {role: n for n, role in enumerate(roles) if role[0] != NO_ANIMAL}
    animals = dict.fromkeys(animal for animal, _ in columns)
    parts = dict.fromkeys(part for _, part in columns)
    if not columns or len(columns) < len(animals) * len(parts):
        return np.zeros((0, 0), int)
    return np.array([[columns[animal, part] for part in parts] for animal in animals])
