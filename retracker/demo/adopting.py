"""Giving a session the tracks of its result on disk, together with the labels that it has."""

from collections.abc import Mapping
from contextlib import nullcontext
from math import dist
from unicodedata import normalize

import numpy as np

from retracker.demo.detector import (
    columns_by_animal,
    exchanges_animals,
    named_by_labels,
    sorted_labels,
    sorted_marks,
)
from retracker.demo.points import MOVED_PX, TRACK, Anchor, Kind, UserError, naming, point_names
from retracker.demo.results import Result
from retracker.demo.review import check_video
from retracker.demo.scheme import Role, Scheme
from retracker.demo.session import Session
from retracker.demo.store import share_detected
from retracker.demo.worker import entries_of
from retracker.media.labels.formats.arrays import keyframes_with_provenance
from retracker.media.labels.records import Provenance
from retracker.media.track_files import frame_numbers
from retracker.results import TrackResult, read_tracks


def adopt(session: Session, result: Result, scheme: Scheme, renamed: Mapping[Role, Role]) -> None:
    """Take the tracks of a result that is new to a loaded session, unless its own are worth more."""
    with session.lock:
        if not session.is_loaded or session.result == result.identity or session.job.active:
            return
        if _is_only_a_part(session, result):
            return
        try:
            with naming(result.path, result.path.name):
                tracks = read_tracks(result.path)
            check_video(tracks, session.clip, result.path.name)
            names, _ = _names_and_roles(tracks, scheme, renamed)
            if _keeps_review(session, result, tracks, names):
                session.result = result.identity
                return
            # A video that nobody has worked on needs no copy of its result.
            is_own = session.edited or (session.stored or {}).get("result")
            with nullcontext() if is_own else session.derived():
                _take(session, tracks, scheme, renamed)
                if _ends_early(session, result):
                    session.shorten(result.contents.num_frames)
        except UserError as error:
            session.fault = f"{error}; to track the video again, move that file away and press Apply"
        else:
            session.result = result.identity
            session.fault = ""


def _is_only_a_part(session: Session, result: Result) -> bool:
    """Whether a result lacks frames for which the session has tracks."""
    work, contents = session.work, result.contents
    is_clicked = any(point.kind is Kind.TRACKED and point.has_track for point in work.points.values())
    if share_detected(work) < 1 and not is_clicked:
        return False
    covers = contents.stride == 1 and work.span[0] in contents.frames and work.span[-1] in contents.frames
    return not (contents.is_finished and (covers or _ends_early(session, result)))


def _keeps_review(session: Session, result: Result, tracks: TrackResult, names: list[str]) -> bool:
    """Reviewed tracks give way to a run of the same detector only if its keyframes exchange animals."""
    if share_detected(session.work) < 1 or not session.result.startswith(result.origin):
        return False
    points = session.detected_points()
    if session.work.exchanges or any(point.wrong for point in points):  # which no run can repeat
        return True
    is_reordered = tracks.keyframes is not None and _is_reordered(session, tracks, names)
    return not is_reordered and any(point.anchors or point.occluded for point in points)


def _is_reordered(session: Session, result: TrackResult, names: list[str]) -> bool:
    own = {point.name: point.track["tracks"] for point in session.points.values()}
    if not own.keys() >= set(names):
        return False
    former = np.stack([own[name] for name in names], 1)
    return exchanges_animals(result, former[list(frame_numbers(result))])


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


def _take(session: Session, result: TrackResult, scheme: Scheme, renamed: Mapping[Role, Role]) -> None:
    names, roles = _names_and_roles(result, scheme, renamed)
    session.check_room(names)
    if not scheme.look_alike or share_detected(session.work) == 1:  # else the labels are in any order
        result = named_by_labels(result, names, session.points)
    entries = np.zeros((session.clip.num_frames, len(names)), TRACK)
    entries[list(frame_numbers(result))] = entries_of(result)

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
    added = session.add_tracks(tracks, Kind.DETECTED, individuals, parts, detection=None, exchanges=())
    # All videos export their points in the detector's order, whichever were labelled first.
    session.edit(points={key: session.points[key] for key in added} | session.points)
    session.amend(session.points[key].with_wrong(point.wrong) for key, point in points.items() if point.wrong)
    session.forget_history()  # undoing an answer must not bring back the earlier tracks


def _names_and_roles(
    result: TrackResult, scheme: Scheme, renamed: Mapping[Role, Role]
) -> tuple[list[str], list[Role]]:
    """Name a result's points as they are called at present."""
    if result.queries is not None or not (result.names and result.individuals and result.parts):
        raise UserError("its result file is not a detector's")
    roles = list(zip(result.individuals, result.parts, strict=True))
    names = point_names(result.names)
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
        is_missed = dist(track["tracks"][t], (x, y)) > MOVED_PX or track["confidence"][t] < 1
        track[t] = (x, y), True, 1.0, True, is_missed
    return track
