"""Which parts of a result someone should look at: its doubtful stretches, and contradicting keyframes.

A stretch begins where a point is hidden, jumps, lies on a more confident point, or its confidence is low or
falls. On a look-alike it is soon fairly confident again, so the stretch lasts until it is steadily sure.
"""

import csv
from dataclasses import dataclass
from enum import StrEnum
from os import PathLike
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.media.agreement import DOUBTFUL, same_place_px
from retracker.media.files import replacing
from retracker.media.text_tables import escape_formula
from retracker.media.track_files import frame_numbers
from retracker.results.animals import animal_columns, touches, visible_animals
from retracker.results.tracked_frames import are_stills
from retracker.types import Reason, VideoTracks

UNSURE = 0.6  # confidence: below it, a stretch begins
FALL, FALL_FRAMES = 0.2, 10  # so it does where confidence falls by so much within so many frames
SURE, SURE_FRAMES = 0.8, 5  # so confident in so many frames in a row, and a stretch has ended
USUAL_ROWS = 200  # over which the usual distance of two points is measured
NEIGHBOURS = 6  # that a point is compared with, so that time stays linear in a crowd
COLUMNS = ("rank", "id", "name", "first", "last", "why", "best_frame", "expected_errors")


class Why(StrEnum):
    """The main cause of a doubtful stretch."""

    CONTRADICTION = "keyframes contradict each other"
    HIDDEN = "hidden or lost"
    OVERLAP = "on another point"
    UNCONFIRMED = "does not track back"
    JUMP = "jumps"
    UNSURE = "low confidence"
    TOUCH = "animals touch"


@dataclass(frozen=True)
class DoubtfulStretch:
    """Frames in which a point may be wrong. They are numbered as in the video, as ``correct`` takes them.

    Attributes:
        point: The point's column in ``tracks``.
        first: The first frame.
        last: The last frame.
        why: The main cause, a text.
        best_frame: Where a correction is likely to mend most: half of the expected errors lie on either side.
        expected_errors: The number of frames in which the point is missing or wrong, by its confidence.
        other: Where two animals touch, a column of the second; else None. ``best_frame`` is then where they
            are nearest, and half of the frames count as expected errors.
    """

    point: int
    first: int
    last: int
    why: Why
    best_frame: int
    expected_errors: float
    other: int | None = None


@dataclass(frozen=True)
class Contradiction:
    """Two successive keyframes of a point that lie on different things. As text, it is a sentence for users.

    Attributes:
        point: The point's column in ``tracks``.
        label: Its name, or else its id.
        first: The video's frame of the earlier keyframe.
        last: That of the later one.
    """

    point: int
    label: str
    first: int
    last: int

    def __str__(self) -> str:
        return (
            f"point {self.label}: the keyframes in frames {self.first} and {self.last} contradict each "
            "other; if both are right, add one between them"
        )


def doubtful_stretches(result: VideoTracks) -> list[DoubtfulStretch]:
    """The stretches in which points may be wrong, those with the most expected errors first.

    Frames in which a point was not tracked, or has left the image, are in none. After ``check``, the list
    also has what does not track back. Animals that touch may have changed places; see ``exchange``.
    """
    return sorted(_of_points(result) + _of_touches(result), key=lambda stretch: -stretch.expected_errors)


def _of_touches(result: VideoTracks) -> list[DoubtfulStretch]:
    _, columns = animal_columns(result)
    if len(columns) < 2 or len(result.tracks) < 2 or are_stills(result):
        return []
    frames = frame_numbers(result)
    points = [int(own[own >= 0][0]) for own in columns]
    return [
        DoubtfulStretch(
            point=points[touch.animal],
            first=frames[touch.first],
            last=frames[touch.last],
            why=Why.TOUCH,
            best_frame=frames[touch.nearest],
            expected_errors=(touch.last - touch.first + 1) / 2,
            other=points[touch.other],
        )
        for touch in touches(visible_animals(result, columns), 2 * _apart_px(result))
    ]


def _of_points(result: VideoTracks) -> list[DoubtfulStretch]:
    is_doubtful, causes = _doubts(result)
    point, row = is_doubtful.T.nonzero()
    if not len(row):
        return []
    starts = np.flatnonzero((np.diff(row, prepend=-2) != 1) | (np.diff(point, prepend=-1) != 0))
    ends = np.append(starts[1:], len(row)) - 1
    counts = [np.add.reduceat(cause[row, point], starts, dtype=int) for cause in causes.values()]
    whys = list(causes)

    risk = 1 - result.confidence.numpy()[row, point].astype(float)
    is_missed = causes[Why.HIDDEN][row, point] | causes[Why.OVERLAP][row, point]
    risk = np.where(is_missed, risk.clip(min=1 - DOUBTFUL), risk)
    errors = np.add.reduceat(risk, starts)
    so_far = risk.cumsum()
    middles = so_far.searchsorted(so_far[ends] - errors / 2).clip(starts, ends)

    frames = np.asarray(frame_numbers(result))[row]
    table = [point[starts], frames[starts], frames[ends], np.argmax(counts, axis=0), frames[middles], errors]
    return [
        DoubtfulStretch(column, first, last, whys[cause], best, expected)
        for column, first, last, cause, best, expected in zip(
            *(values.tolist() for values in table), strict=True
        )
    ]


def doubtful_mask(result: VideoTracks) -> Bool[Tensor, "T N"]:
    """The positions that lie in ``doubtful_stretches``, but for those of touching animals."""
    is_doubtful, _ = _doubts(result)
    return torch.from_numpy(is_doubtful)


def contradicting_keyframes(result: VideoTracks) -> list[Contradiction]:
    """The successive keyframes between which a track has to jump, as when left and right were mixed up."""
    if not result.visible.numel():
        return []
    given = given_positions(result).numpy()
    is_disputed = _disputed(result, given, _jumps(result))
    points, before = (given[:-1] & is_disputed[1:]).T.nonzero()
    _, after = (is_disputed[:-1] & given[1:]).T.nonzero()
    frames, labels = frame_numbers(result), result.labels
    return [
        Contradiction(point, labels[point], frames[first], frames[last + 1])
        for point, first, last in zip(points.tolist(), before.tolist(), after.tolist(), strict=True)
    ]


def given_positions(result: VideoTracks) -> Bool[Tensor, "T N"]:
    """Marks the keyframes, whoever placed them. In a table of tracks, they have a confidence of 1."""
    if result.keyframes is not None:
        point, frame = result.keyframes[:, :2].long().T
    elif result.queries is not None:
        point, frame = torch.arange(len(result.queries)), result.queries[:, 0].long()
    else:
        return result.visible & (result.confidence == 1)
    frames = torch.arange(len(result.tracks)) if result.frames is None else result.frames
    row = torch.searchsorted(frames, frame.contiguous()).clamp(max=len(frames) - 1)
    is_tracked = frames[row] == frame
    given = torch.zeros_like(result.visible)
    given[row[is_tracked], point[is_tracked]] = True
    return given


def write_stretches(path: str | PathLike, result: VideoTracks) -> None:
    """A .csv with a row for each doubtful stretch, in their order."""
    num_points = result.tracks.shape[1]
    ids = range(num_points) if result.ids is None else result.ids.tolist()
    names = [escape_formula(name) for name in result.names or [""] * num_points]
    # Excel recognises UTF-8 only by a byte order mark.
    encoding = "utf-8" if "".join(names).isascii() else "utf-8-sig"
    with replacing(Path(path)) as partial, partial.open("w", newline="", encoding=encoding) as file:
        writer = csv.writer(file)
        writer.writerow(COLUMNS)
        for rank, stretch in enumerate(doubtful_stretches(result), 1):
            where = ids[stretch.point], names[stretch.point], stretch.first, stretch.last
            why = str(stretch.why)
            if stretch.other is not None and result.individuals:
                why += f": {result.individuals[stretch.point]} and {result.individuals[stretch.other]}"
            writer.writerow((rank, *where, why, stretch.best_frame, f"{stretch.expected_errors:.1f}"))


def _doubts(result: VideoTracks) -> tuple[Bool[np.ndarray, "T N"], dict[Why, Bool[np.ndarray, "T N"]]]:
    """The doubtful positions, and those of each cause; a position has the first cause that applies."""
    visible, confidence = result.visible.numpy(), result.confidence.numpy()
    if not visible.size:
        return visible.copy(), {}
    given = given_positions(result).numpy()
    # A tracker starts from its keyframes. Those of a detector are answers, which must raise no doubt nearby.
    is_detected = result.queries is None and result.keyframes is not None
    starts = np.zeros_like(given) if is_detected else given
    is_settled = (visible & result.is_settled.numpy()) | (given & ~starts)
    # Doubt passes through these frames: that a point was hidden does not say where it came back.
    is_dismissed = ~visible & result.is_settled.numpy()
    is_exempt = given | is_settled | (~visible & ((confidence == 0) | _outside(result)))
    jumps = _jumps(result)
    lacks_speed = np.roll(starts, 1, axis=0)
    is_unmeasured = is_settled | (~visible & (confidence == 0))
    for ago in (1, 2):  # a step from or to a corrected or an unknown position is no motion
        lacks_speed[ago:] |= is_unmeasured[:-ago]
    signs = {
        Why.CONTRADICTION: _disputed(result, given, jumps),
        Why.HIDDEN: ~visible,
        Why.OVERLAP: _overlapped(result, starts, is_settled),
        Why.UNCONFIRMED: confidence == DOUBTFUL,
        Why.JUMP: jumps & ~lacks_speed,
        Why.UNSURE: (confidence < UNSURE) | _falls(np.where(given | is_settled, 0, confidence)),
    }
    if are_stills(result):  # which are not compared with each other
        signs = {Why.HIDDEN: ~visible, Why.OVERLAP: np.zeros_like(given), Why.UNSURE: confidence < UNSURE}
    causes = {}
    begins = np.zeros_like(given)
    for why, sign in signs.items():
        causes[why] = sign & ~is_exempt & ~begins
        begins |= causes[why]

    if are_stills(result):
        return begins & ~is_dismissed, causes

    # Doubt lingers in the direction of tracking: backward before a point's first keyframe.
    is_sure = ((confidence >= SURE) | (confidence == 0)) & ~begins
    is_doubtful = _lingering(begins, is_sure, is_exempt)
    is_early = starts.any(0) & ~np.logical_or.accumulate(starts)
    if (is_early & begins).any():
        backward = _lingering(begins[::-1], is_sure[::-1], is_exempt[::-1])[::-1]
        is_doubtful = np.where(is_early, backward, is_doubtful)
    return is_doubtful & ~is_dismissed, causes


def _lingering(
    begins: Bool[np.ndarray, "T N"], is_sure: Bool[np.ndarray, "T N"], is_exempt: Bool[np.ndarray, "T N"]
) -> Bool[np.ndarray, "T N"]:
    """From each beginning on, up to a position that is exempt or stays sure."""
    stays_sure = is_sure.copy()
    for ahead in range(1, SURE_FRAMES):
        stays_sure[:-ahead] &= is_sure[ahead:]
    return _latest(begins) > _latest(stays_sure | is_exempt)


def _latest(happens: Bool[np.ndarray, "T N"]) -> Int[np.ndarray, "T N"]:
    """The last row so far in which it has happened; -1 for none."""
    rows = np.arange(len(happens), dtype=np.int32)[:, None]
    return np.maximum.accumulate(np.where(happens, rows, np.int32(-1)))


def _outside(result: VideoTracks) -> Bool[np.ndarray, "T N"]:
    """Where a point has left the image, as far as the result tells."""
    if result.reason is not None:
        return (result.reason == Reason.OUTSIDE).numpy()
    height, width = result.size or (np.inf, np.inf)
    x, y = np.moveaxis(result.tracks.numpy(), -1, 0)
    return (x < 0) | (y < 0) | (x > width) | (y > height)


def _apart_px(result: VideoTracks) -> float:
    """Where the video's size is not known, it is taken to reach as far as the visible positions."""
    if result.size:
        return same_place_px(result.size)
    visible_xy = (result.tracks * result.visible[..., None]).nan_to_num()
    width, height = visible_xy.amax((0, 1)).clamp(min=0).tolist()
    return same_place_px((height, width))


def _jumps(result: VideoTracks) -> Bool[np.ndarray, "T N"]:
    return swerves(result.tracks.numpy(), _apart_px(result))


def swerves(xy: Float[np.ndarray, "T ... 2"], apart_px: float) -> Bool[np.ndarray, "T ..."]:
    """Where a point is far from where its last step would take it; fast things may swerve more."""
    step = np.diff(xy, axis=0, prepend=xy[:1])
    previous = np.concatenate([step[:1], step[:-1]])
    if len(step) > 2:  # the first step has only the next one to go by
        previous[1] = step[2]
    return _lengths(step - previous) > apart_px + _lengths(previous)


def _falls(confidence: Float[np.ndarray, "T N"]) -> Bool[np.ndarray, "T N"]:
    """Where confidence is well below its recent peak: what is usual differs from point to point."""
    peak = confidence.copy()
    for ago in range(1, FALL_FRAMES + 1):
        np.maximum(peak[ago:], confidence[:-ago], out=peak[ago:])
    return confidence < peak - FALL


def _disputed(
    result: VideoTracks, given: Bool[np.ndarray, "T N"], jumps: Bool[np.ndarray, "T N"]
) -> Bool[np.ndarray, "T N"]:
    """The frames between two keyframes, if none of them is confirmed and the visible track jumps there."""
    is_disputed = np.zeros_like(given)
    for point in np.flatnonzero(given.sum(0) > 1):
        visible = result.visible[:, point].numpy()
        in_view = jumps[1:, point] & visible[:-1] & visible[1:]
        is_between = ~given[:, point]
        interval = given[:, point].cumsum()
        has_jump = np.bincount(interval[:-1], in_view, minlength=interval[-1] + 1) > 0
        is_confirmed = is_between & (result.confidence[:, point].numpy() > DOUBTFUL)
        contradicts = has_jump & (np.bincount(interval, is_confirmed) == 0)
        contradicts[[0, -1]] = False  # before the first keyframe, and after the last
        is_disputed[:, point] = is_between & contradicts[interval]
    return is_disputed


def _overlapped(
    result: VideoTracks, starts: Bool[np.ndarray, "T N"], is_settled: Bool[np.ndarray, "T N"]
) -> Bool[np.ndarray, "T N"]:
    """Where a point lies on one that is at least as confident, although the two were given apart.

    A detector's points were not given, so their usual distance counts.
    """
    xy, visible, confidence = result.tracks.numpy(), result.visible.numpy(), result.confidence.numpy()
    apart = _apart_px(result)
    row, one, other = _close_pairs(xy, visible & ~is_settled, apart / 2)
    if starts.any():
        born = np.where(starts.any(0), starts.argmax(0), visible.argmax(0))
        both_born = np.maximum(born[one], born[other])
        were_apart = _lengths(xy[both_born, one] - xy[both_born, other]) > apart
    else:
        were_apart = _usual_distances(xy, visible, one, other) > apart

    overlapped = np.zeros_like(visible)
    for point, rival in ((one, other), (other, one)):
        loses = were_apart & (confidence[row, point] <= confidence[row, rival])
        overlapped[row[loses], point[loses]] = True
    return overlapped


def _usual_distances(
    xy: Float[np.ndarray, "T N 2"],
    visible: Bool[np.ndarray, "T N"],
    one: Int[np.ndarray, " P"],
    other: Int[np.ndarray, " P"],
) -> Float[np.ndarray, " P"]:
    """Measure the mean distance of pairs of points while both are visible."""
    num_frames, num_points = visible.shape
    pairs, places = np.unique(one * num_points + other, return_inverse=True)
    first, second = np.divmod(pairs, num_points)
    rows = slice(None, None, 1 + num_frames // USUAL_ROWS)
    are_seen = visible[rows, first] & visible[rows, second]
    distances = _lengths(xy[rows, first] - xy[rows, second])
    means = distances.sum(0, where=are_seen) / are_seen.sum(0).clip(min=1)
    return means[places]


def _close_pairs(
    xy: Float[np.ndarray, "T N 2"], visible: Bool[np.ndarray, "T N"], distance: float
) -> Int[np.ndarray, "3 P"]:
    """The row and the two columns of visible points within a distance; a pair may be listed twice.

    Points are sorted by x within horizontal bands. Two sets of bands overlap by half, so one holds each pair.
    """
    x, y = np.where(visible, np.moveaxis(xy, -1, 0), np.nan)
    band_length = 2 * (float(np.nanmax(np.abs(x), initial=0)) + distance)
    pairs = [np.zeros((3, 0), int)]
    for shift in (0, distance):
        place = np.floor((y + shift) / (2 * distance)).astype(float) * band_length + x
        order = place.argsort(axis=1)
        place = np.take_along_axis(place, order, axis=1)
        for offset in range(1, NEIGHBOURS + 1):
            row, rank = (place[:, offset:] - place[:, :-offset] < distance).nonzero()
            if not len(row):
                break
            one, other = order[row, rank], order[row, rank + offset]
            is_close = _lengths(xy[row, one] - xy[row, other]) < distance
            pairs.append(np.stack([row, one, other])[:, is_close])
    return np.hstack(pairs)


def _lengths(offsets: Float[np.ndarray, "*shape 2"]) -> Float[np.ndarray, "*shape"]:
    return np.hypot(offsets[..., 0], offsets[..., 1])
