"""Giving a video's points a detector's new tracks, under all that the user has said of the former ones."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import NamedTuple
from unicodedata import normalize

import numpy as np
from jaxtyping import Int, Shaped

from retracker.detection.keyframes import CLICK_PX
from retracker.media.labels.formats.arrays import keyframes_with_provenance
from retracker.media.labels.records import Provenance
from retracker.media.track_files import frame_numbers
from retracker.results import TrackResult
from retracker.study.project.detector import (
    columns_by_animal,
    exchanges_of,
    followed_orders,
    order_by_labels,
    sorted_labels,
    sorted_marks,
)
from retracker.study.project.intervals import covered
from retracker.study.project.points import TRACK, Anchor, Kind, Point, entries_of, without_keyframes
from retracker.study.project.session import Session
from retracker.study.project.store import share_detected


class Run(NamedTuple):
    """A detector's result, with its points under their present names."""

    tracks: TrackResult
    is_same_detector: bool  # as that of the former tracks
    is_reviewed: bool  # its file has a review in it
    look_alike: bool  # people cannot tell its animals apart


def take(session: Session, run: Run, *, left_out: Collection[str], labelled: Collection[str]) -> None:
    """Give the points their tracks, but for the names (NFC) that are ``left_out``.

    The run's keyframes of the ``labelled`` names become labels. Others are the user's, or were taken back.
    """
    tracks, columns = run.tracks, columns_by_animal(run.tracks)
    assert tracks.names and tracks.individuals and tracks.parts
    session.check_room(tracks.names)
    names = [normalize("NFC", name) for name in tracks.names]
    named = session.keys_by_name()
    keys = np.array([0 if name in left_out else named.get(name, 0) for name in names])  # 0: there is no point

    # Which animal is which.
    entries, order, orders = entries_in_video(session, tracks), np.arange(len(names)), None
    if run.is_same_detector and session.work.exchanges and len(columns) > 1:
        orders = _former_orders(session.points, keys[columns], entries[:, columns], tracks)
        entries[:, columns] = np.take_along_axis(entries[:, columns], orders[..., None], axis=1)
    elif not run.look_alike or share_detected(session.work) == 1:  # else the labels are in any order
        order = order_by_labels(tracks, tracks.names, session.points)
        entries = entries[:, order]
    if len(columns) > 1 and keys.all() and tracks.frames is None:
        followed = entries["tracks"][: len(tracks.tracks), columns]
        _sort_answers(session, keys[columns], followed, look_alike=run.look_alike)

    former, taken = session.points, [n for n, name in enumerate(names) if name not in left_out]
    labels = _labels(session, tracks, keys, [name in labelled for name in names])
    added = [(tracks.names[n], labels[n], entries[:, n].copy()) for n in taken]
    individuals, parts = ([own[n] for n in taken] for own in (tracks.individuals, tracks.parts))
    keys[taken] = session.add_tracks(added, Kind.DETECTED, individuals, parts)

    points = {
        key: replace(_settled(session.points[key], former.get(key), entries[:, n], run), column=int(order[n]))
        for n, key in zip(taken, keys[taken].tolist(), strict=True)
    }
    if run.is_reviewed or not all(map(_follows_from_track, points.values())):
        points = {key: replace(point, column=None) for key, point in points.items()}
    exchanges = () if orders is None else exchanges_of(orders, keys[columns])
    # All videos export their points in the detector's order, whichever were labelled first.
    session.edit(points=points | session.points | points, exchanges=exchanges)


def entries_in_video(session: Session, tracks: TrackResult) -> Shaped[np.ndarray, "T N"]:
    """Place a result among all frames of the video, as entries of ``TRACK``."""
    entries = np.zeros((session.clip.num_frames, tracks.visible.shape[1]), TRACK)
    entries[list(frame_numbers(tracks))] = entries_of(tracks)
    return entries


def _keyframed(tracks: TrackResult) -> set[int]:
    return set() if tracks.keyframes is None else set(tracks.keyframes[:, 1].long().tolist())


def _former_orders(
    points: Mapping[int, Point],
    keys: Int[np.ndarray, "A P"],
    entries: Shaped[np.ndarray, "T A P"],
    tracks: TrackResult,
) -> Int[np.ndarray, "T A"]:
    """Find the orders in which the animals have their former names."""
    former = np.full(entries["tracks"].shape, np.nan, np.float32)
    for (animal, part), key in np.ndenumerate(keys):
        if key and points[key].has_track:
            track = points[key].unlabelled
            is_known = track["known"] & entries["known"][:, animal, part]
            former[is_known, animal, part] = track["tracks"][is_known]
    return followed_orders(former, entries["tracks"], _keyframed(tracks))


def _sort_answers(session: Session, keys: np.ndarray, followed: np.ndarray, *, look_alike: bool) -> None:
    """Give the answers on tracks, and the first labels of animals that look alike, to those followed."""
    share = share_detected(session.work)
    labels_hold = not look_alike or share == 1
    if share > 0:
        session.amend(sorted_marks(session.points, keys, followed, labels_hold=labels_hold).values())
    if not labels_hold:
        session.amend(sorted_labels(session.points, keys, followed, range(len(followed))).values())


def _labels(
    session: Session, tracks: TrackResult, keys: Int[np.ndarray, " N"], takes_keyframes: list[bool]
) -> list[tuple[Anchor, ...]]:
    """List the labels of each column, with those that are marked as wrong: such a mark may be removed."""
    labels = [
        {one.t: one for one in session.points[key].with_wrong([]).labels} if key else {} for key in keys
    ]
    for n, t, x, y, provenance in keyframes_with_provenance(tracks):
        if takes_keyframes[n] and provenance is Provenance.PLACED:
            labels[n][int(t)] = session.clip.anchor(int(t), x, y)
    return [tuple(sorted(own.values())) for own in labels]


def _settled(point: Point, former: Point | None, detected: Shaped[np.ndarray, " T"], run: Run) -> Point:
    """Put a point's labels into its new track, and give it the former marks."""
    labelled = {anchor.t for anchor in point.anchors}
    if not run.is_reviewed:
        detected = without_keyframes(
            detected, [t for t in _keyframed(run.tracks) - labelled if t < len(detected)]
        )
    point = point.with_detected(detected, within_px=CLICK_PX)
    if former is not None:
        # Another detector may confuse the animals in a touch that was found right.
        touches = [one for one in former.predicted if run.is_same_detector and one.t not in labelled]
        point = replace(point, anchors=tuple(sorted([*point.anchors, *touches]))).with_wrong(former.wrong)
    return point.with_marked_intervals() if run.is_reviewed else point


def _follows_from_track(point: Point) -> bool:
    """Whether the detector's result would give again what was called right, should the cache be lost."""
    if (seen := point.answered.seen) is None:
        return True
    is_right = covered(point.answered.right, len(seen)) & seen["known"] & seen["visible"]
    seen, track = seen[is_right], point.track[is_right]
    return bool((track["visible"] & (abs(seen["tracks"] - track["tracks"]).max(-1) < CLICK_PX)).all())
