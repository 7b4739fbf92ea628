"""Applying the edits of a video to the detector's tracks, which gives its reviewed tracks.

Labels and marks hold for any tracks. Exchanges and settled intervals belong to those on which they were made.
"""

from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from math import dist
from unicodedata import normalize

import numpy as np

from retracker.detection.keyframes import CLICK_PX
from retracker.detection.spreading import REACH
from retracker.media.labels.formats.arrays import keyframes_with_provenance
from retracker.media.labels.records import Provenance
from retracker.media.track_files import frame_numbers
from retracker.results import TrackResult, read_tracks
from retracker.results.review import APPROVED
from retracker.study.errors import UserError, naming
from retracker.study.project.detector import (
    columns_by_animal,
    in_order,
    order_by_labels,
    sorted_labels,
    sorted_marks,
)
from retracker.study.project.opened_tracks import check_video, open_tracks
from retracker.study.project.points import MOVED_PX, TRACK, Anchor, Kind, Point, entries_of, point_names
from retracker.study.project.records import PointEntry, VideoRecord, edits_hash
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session
from retracker.study.project.store import share_detected
from retracker.study.project.stored_work import SETTLED
from retracker.study.results.result_folder import Result


def adopt(session: Session, result: Result, scheme: Scheme, renamed: Mapping[Role, Role]) -> None:
    """Apply a loaded session's edits to a result, unless it has the outcome already."""
    with session.lock:
        if not session.is_loaded or session.job.active or not _is_new(session, result):
            return
        own = session.stored if session.stored and (session.stored.points or session.stored.result) else None
        path = result.path if _is_only_copy(result, own) else result.unreviewed
        try:
            with naming(path, path.name):
                tracks = read_tracks(path)
            check_video(tracks, session.clip, path.name)
            # A video that nobody has worked on needs no copy of its result.
            with nullcontext() if own or session.edited else session.derived():
                _apply(
                    session,
                    result,
                    tracks,
                    scheme,
                    renamed,
                    is_reviewed=path == result.path and bool(result.review),
                )
        except UserError as error:
            session.fault = f"{error}; to track the video again, move that file away and press Apply"
        else:
            session.result = result.identity
            session.fault = ""
            session.forget_history()  # undoing an answer must not bring back the earlier tracks


def _is_only_copy(result: Result, record: VideoRecord | None) -> bool:
    """Whether a result's file holds what the project and the detector's own tracks cannot give again."""
    if result.review is None or not (result.contents.run and result.is_recorded):
        return True
    if record is None:  # the project does not know this video
        return bool(result.review.edits)
    has_columns = any(entry.get("column") is not None for entry in record.points)  # version 5 has none
    is_current = record.result == result.identity and result.review.edits == edits_hash(record)
    return is_current and bool(record.points) and not has_columns


def _apply(
    session: Session,
    result: Result,
    tracks: TrackResult,
    scheme: Scheme,
    renamed: Mapping[Role, Role],
    *,
    is_reviewed: bool,
) -> None:
    if not result.contents.run:  # it has all points, and only named ones would replace their namesakes
        session.edit(points={key: point for key, point in session.points.items() if point.name})
        open_tracks(session, tracks, result.path.name)
    elif not is_reviewed and _can_replay(session, result, tracks):
        _replay(session, tracks)
    else:
        _take(session, tracks, scheme, renamed, is_reviewed=is_reviewed)
    if _ends_early(session, result):
        session.shorten(result.contents.num_frames)


def _is_new(session: Session, result: Result) -> bool:
    """Whether a result has tracks that the session should take."""
    if session.result == result.identity:
        return False
    if not result.contents.run:  # the app has written it, so it serves only if the session's own are lost
        record = session.stored
        is_expected = record is None or not record.was_opened or record.has_tracks
        return is_expected and session.is_stored and not any(one.has_track for one in session.points.values())
    return not (_is_only_a_part(session, result) or _repeats_reviewed(session, result))


def _is_only_a_part(session: Session, result: Result) -> bool:
    """Whether a result lacks frames for which the session has tracks."""
    work, contents = session.work, result.contents
    is_clicked = any(point.kind is Kind.TRACKED and point.has_track for point in work.points.values())
    if share_detected(work) < 1 and not is_clicked:
        return False
    covers = contents.stride == 1 and work.span[0] in contents.frames and work.span[-1] in contents.frames
    return not (contents.is_finished and (covers or _ends_early(session, result)))


def _repeats_reviewed(session: Session, result: Result) -> bool:
    """Whether the same detector has tracked an edited video again, which keeps its review."""
    if not result.repeats(session.result) or share_detected(session.work) < 1:
        return False
    points = session.detected_points()
    return bool(session.work.exchanges) or any(one.anchors or one.occluded or one.wrong for one in points)


def _lost_points(session: Session) -> list[Point]:
    return [point for point in session.detected_points() if point.column is not None and not point.has_track]


def _can_replay(session: Session, result: Result, tracks: TrackResult) -> bool:
    """Whether lost tracks were made from these. Other keyframes may name several animals otherwise."""
    earlier = session.stored.result if session.stored else ""
    is_same = earlier == result.identity or (result.repeats(earlier) and len(columns_by_animal(tracks)) < 2)
    columns = [point.column for point in session.points.values() if point.column is not None]
    return is_same and bool(_lost_points(session)) and max(columns) < tracks.visible.shape[1]


def _replay(session: Session, result: TrackResult) -> None:
    """Make lost tracks again from the exchanges, the labels and the answers."""
    assert session.stored is not None
    entries = _entries(session, result)
    tracks = {key: entries[:, one.column] for key, one in session.points.items() if one.column is not None}
    for t, partners in session.work.exchanges:
        pairs = [pair for pair in partners.items() if tracks.keys() >= set(pair)]
        tracks |= {key: np.concatenate([tracks[key][:t], tracks[other][t:]]) for key, other in pairs}
    described = {entry["id"]: entry for entry in session.stored.points}
    session.amend(
        _answered(point, tracks[point.key], described[point.key]) for point in _lost_points(session)
    )


def _answered(point: Point, detected: np.ndarray, entry: PointEntry) -> Point:
    """Put a point's labels and its settled intervals into a copy of the detector's track."""
    labels = point.with_wrong([]).labels
    track = _through(labels, detected)
    is_right = detected["visible"].copy()
    for t, x, y in labels:
        track["stale"][t] = dist(detected["tracks"][t], (x, y)) > MOVED_PX or not detected["visible"][t]
        if track["stale"][t]:  # spreading has moved these positions, and does so again
            is_right[max(0, t - REACH) : t + REACH + 1] = False
    for key, confidence in SETTLED.items():
        is_settled = np.zeros(len(track), bool)
        for first, last in entry.get(key, ()):
            is_settled[first : last + 1] = is_right[first : last + 1] | (confidence != APPROVED)
        track["confidence"][is_settled] = confidence
        track["visible"][is_settled] = confidence == APPROVED
    return _with_replaced(replace(point, track=track), detected)


def _entries(session: Session, result: TrackResult) -> np.ndarray:
    """Place a result among all frames of the video, as (T, N) entries of ``TRACK``."""
    entries = np.zeros((session.clip.num_frames, result.visible.shape[1]), TRACK)
    entries[list(frame_numbers(result))] = entries_of(result)
    return entries


def _ends_early(session: Session, result: Result) -> bool:
    """Whether the video has packets without a frame at its end, as a recording that was cut off has."""
    contents = result.contents
    if not contents.is_finished or contents.frames.stop != contents.num_frames:
        return False
    if contents.num_frames == session.clip.num_frames:
        return False
    try:
        session.frames.jpeg(session.clip, contents.num_frames)
    except UserError:
        return session.video.path.exists()
    return False


def _take(
    session: Session, result: TrackResult, scheme: Scheme, renamed: Mapping[Role, Role], *, is_reviewed: bool
) -> None:
    """Begin with new tracks, which get the labels and the marks."""
    if result.queries is not None or not (result.names and result.individuals and result.parts):
        raise UserError("its result file is not a detector's")
    roles = list(zip(result.individuals, result.parts, strict=True))
    names, roles = present_names(result.names, roles, scheme, renamed)
    session.check_room(names)
    order = np.arange(len(names))
    if not scheme.look_alike or share_detected(session.work) == 1:  # else the labels are in any order
        order = order_by_labels(result, names, session.points)
        result = in_order(result, order)
    entries = _entries(session, result)

    keys_by_name = {normalize("NFC", point.name): key for key, point in session.points.items()}
    keys = [keys_by_name.get(normalize("NFC", name)) for name in names]
    _sort_answers(session, result, keys, look_alike=scheme.look_alike)
    points = session.points

    # With those that are marked as wrong: they count again if the mark is removed.
    labels: list[list[Anchor]] = [points[key].with_wrong([]).labels if key else [] for key in keys]
    for n, t, x, y, provenance in sorted(keyframes_with_provenance(result)):
        if keys[n] is None and provenance is Provenance.PLACED:  # else the user may have removed it since
            labels[n].append(session.clip.anchor(int(t), x, y))
    tracks = [(name, tuple(labels[n]), _through(labels[n], entries[:, n])) for n, name in enumerate(names)]
    individuals, parts = zip(*roles, strict=True)
    added = session.add_tracks(tracks, Kind.DETECTED, individuals, parts, exchanges=())
    # All videos export their points in the detector's order, whichever were labelled first.
    session.edit(points={key: session.points[key] for key in added} | session.points)
    session.amend(session.points[key].with_wrong(point.wrong) for key, point in points.items() if point.wrong)
    session.amend(
        replace(
            _with_replaced(session.points[key], entries[:, n]), column=None if is_reviewed else int(order[n])
        )
        for n, key in enumerate(added)
    )


def _with_replaced(point: Point, detected: np.ndarray) -> Point:
    """Note where the detector had the labels that have yet to spread, which protects its right frames."""
    frames = np.flatnonzero(point.track["stale"] & detected["known"]).tolist()
    return replace(point, replaced={t: tuple(detected["tracks"][t].tolist()) for t in frames})


def present_names(
    names: Sequence[str], roles: Sequence[Role], scheme: Scheme, renamed: Mapping[Role, Role]
) -> tuple[list[str], list[Role]]:
    """Name the points of a result or a detector as they are called at present."""
    names, roles = point_names(names), list(roles)
    present = scheme.points
    for n, role in enumerate(roles):
        if renamed.get(role) in present:
            roles[n] = renamed[role]
            names[n] = present[roles[n]]
    return names, roles


def _sort_answers(session: Session, result: TrackResult, keys: list[int | None], *, look_alike: bool) -> None:
    """Give the marks on tracks, or the first labels of animals that look alike, to the result's animals."""
    columns = columns_by_animal(result)
    if len(columns) < 2 or None in keys or result.frames is not None:
        return
    by_animal = np.array(keys)[columns]
    followed = result.tracks.numpy()[:, columns]
    if share_detected(session.work) == 1:
        session.amend(sorted_marks(session.points, by_animal, followed).values())
    elif look_alike:
        session.amend(sorted_labels(session.points, by_animal, followed, range(len(followed))).values())


def _through(labels: list[Anchor], track: np.ndarray) -> np.ndarray:
    """Put labels into a copy of a track. Those that it missed are stale, until they have been spread."""
    track = track.copy()
    for t, x, y in labels:
        is_missed = dist(track["tracks"][t], (x, y)) >= CLICK_PX or not track["visible"][t]
        track[t] = (x, y), True, 1.0, True, is_missed
    return track
