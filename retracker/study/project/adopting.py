"""Applying the edits of a video to the detector's tracks, which gives its reviewed tracks.

Labels, marks and answered intervals hold for any tracks. Exchanges belong to the detector that needs them.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from unicodedata import normalize

import numpy as np
import torch

from retracker.media.files import open_npz
from retracker.media.track_files import are_among
from retracker.results import TrackResult, read_dense_tracks
from retracker.study.errors import UserError, naming
from retracker.study.project.detector import columns_by_animal
from retracker.study.project.listing import WorkDone
from retracker.study.project.new_tracks import Run, entries_in_video, take
from retracker.study.project.opened_tracks import check_video, open_tracks
from retracker.study.project.points import Kind, Point, point_names
from retracker.study.project.records import VideoRecord, edits_hash
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session
from retracker.study.project.store import share_detected
from retracker.study.results.result_folder import Result


def adopt(
    session: Session, result: Result, scheme: Scheme, renamed: Mapping[Role, Role], *, restores: bool = False
) -> None:
    """Apply a loaded session's edits to a result, unless it has the outcome already.

    Points that were removed stay away, unless it ``restores`` them. Their labels never come back.
    """
    with session.lock:
        if not session.is_loaded or session.job.active:
            return
        restores = restores and lacks_points(session, result) and not _is_only_a_part(session, result)
        if not (restores or _is_new(session, result)):
            return
        try:
            _apply(session, result, scheme, renamed, restores=restores)
        except UserError as error:
            session.fault = f"{error}; to track the video again, move that file away and press Apply"
        else:
            session.result = result.identity
            session.fault = ""
            session.forget_history()  # undoing an answer must not bring back the earlier tracks


def _apply(
    session: Session, result: Result, scheme: Scheme, renamed: Mapping[Role, Role], *, restores: bool
) -> None:
    record = session.stored
    own = record if record and (record.points or record.result or record.removed) else None
    path = result.path if _is_only_copy(result, own) and not restores else result.unreviewed
    link = session.link
    with naming(path, path.name):
        tracks = read_dense_tracks(path)
    check_video(tracks, session, path.name)
    is_reviewed = path == result.path and bool(result.review)
    is_untouched = not (own or session.edited)
    with session.derived() if is_untouched else nullcontext():  # it needs no copy of its result
        if not result.is_detected:
            _open(session, tracks, result, is_untouched=is_untouched)
        elif not (is_reviewed or restores) and _can_replay(session, result, tracks):
            _replay(session, tracks)
        else:
            is_same = _last_result(session).startswith(f"{result.origin} ")
            run = Run(_as_named(tracks, scheme, renamed), is_same, is_reviewed, scheme.look_alike)
            _take(session, result, run, restores=restores, is_untouched=is_untouched)
        if _ends_early(session, result):
            session.shorten(result.contents.num_frames)
    session.as_adopted = session.work if is_untouched and session.link == link else None


def lacks_points(session: Session, result: Result) -> bool:
    """Tell whether the user has removed points that a detector's result has, without loading the session."""
    with session.lock:
        if session.is_loaded:
            num_points = sum(point.has_track for point in session.detected_points())
        elif (record := session.stored) is not None and record.result:
            num_points = sum(
                one.get("kind") == Kind.DETECTED and bool(one.get("tracks")) for one in record.points
            )
        else:
            return False
    return result.is_detected and num_points < result.contents.num_points


def has_other_keyframes(result: Result, done: WorkDone) -> bool:
    """Tell whether the detector was led through labels that the user has since moved or taken back."""
    if result.contents.uncorrected_run and done.result == result.identity:
        with suppress(OSError, ValueError, KeyError), open_npz(result.unreviewed, "tracks") as arrays:
            labels = torch.tensor(done.keyframes).reshape(-1, 4)
            return not all(are_among(torch.from_numpy(arrays["keyframes"][:, 1:]), labels[:, 1:]))
    return False


def _is_only_copy(result: Result, record: VideoRecord | None) -> bool:
    """Whether a result's file holds what the project and the detector's own tracks cannot give again."""
    if result.review is None or not (result.is_detected and result.is_recorded):
        return True
    if record is None:  # the project does not know this video
        return bool(result.review.edits)
    has_columns = any(entry.get("column") is not None for entry in record.points)  # version 5 has none
    is_current = record.result == result.identity and result.review.edits == edits_hash(record)
    return is_current and bool(record.points) and not has_columns


def _open(session: Session, tracks: TrackResult, result: Result, *, is_untouched: bool) -> None:
    """Take the tracks of clicked points. The app's own have all points, but only named ones replace any."""
    if is_untouched or result.review or not result.contents.run:
        session.edit(points={key: point for key, point in session.points.items() if point.name})
    chosen = session.work.chosen
    open_tracks(session, tracks, result.path.name)
    if not result.is_finished:  # it ends where it was stopped, which nobody has chosen
        session.edit(chosen=session.work.chosen._replace(last=chosen.last))


def _is_new(session: Session, result: Result) -> bool:
    """Whether a result has tracks that the session should take."""
    if session.result == result.identity:
        return False
    if not result.contents.run:  # the app has written it, so it serves only if the session's own are lost
        record = session.stored
        is_expected = record is None or not record.was_opened or record.has_tracks
        return is_expected and session.is_stored and not any(one.has_track for one in session.points.values())
    if not result.is_detected:  # other points are no new tracks of the user's own
        points = (point for point in session.points.values() if point.kind is not Kind.FIXED)
        return not (session.edited and any(point.has_track for point in points))
    return not _is_only_a_part(session, result)


def _is_only_a_part(session: Session, result: Result) -> bool:
    """Whether a result lacks frames for which the session has tracks."""
    work, contents = session.work, result.contents
    is_clicked = any(point.kind is Kind.TRACKED and point.has_track for point in work.points.values())
    if share_detected(work) < 1 and not is_clicked:
        return False
    covers = contents.stride == 1 and work.span[0] in contents.frames and work.span[-1] in contents.frames
    return not (contents.is_finished and (covers or _ends_early(session, result)))


def _lost_points(session: Session) -> list[Point]:
    return [point for point in session.detected_points() if point.column is not None and not point.has_track]


def _can_replay(session: Session, result: Result, tracks: TrackResult) -> bool:
    """Whether lost tracks were made from these. Other keyframes may name several animals otherwise."""
    earlier = session.stored.result if session.stored else ""
    is_same = earlier == result.identity or (result.repeats(earlier) and len(columns_by_animal(tracks)) < 2)
    columns = [point.column for point in session.points.values() if point.column is not None]
    return is_same and bool(_lost_points(session)) and max(columns) < tracks.visible.shape[1]


def _replay(session: Session, result: TrackResult) -> None:
    """Make lost tracks again from the exchanges and the labels."""
    entries = entries_in_video(session, result)
    tracks = {key: entries[:, one.column] for key, one in session.points.items() if one.column is not None}
    for t, partners in session.work.exchanges:
        pairs = [pair for pair in partners.items() if tracks.keys() >= set(pair)]
        tracks |= {key: np.concatenate([tracks[key][:t], tracks[other][t:]]) for key, other in pairs}
    points = [point.with_detected(tracks[point.key]) for point in _lost_points(session)]
    session.amend(replace(point, answered=point.answered.seen_again(point.track)) for point in points)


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


def _as_named(tracks: TrackResult, scheme: Scheme, renamed: Mapping[Role, Role]) -> TrackResult:
    if not (tracks.names and tracks.individuals and tracks.parts):
        raise UserError("its result file is not a detector's")
    roles = list(zip(tracks.individuals, tracks.parts, strict=True))
    names, roles = present_names(tracks.names, roles, scheme, renamed)
    individuals, parts = zip(*roles, strict=True)
    return replace(tracks, names=tuple(names), individuals=individuals, parts=parts)


def _take(session: Session, result: Result, run: Run, *, restores: bool, is_untouched: bool) -> None:
    """Take new tracks, without the points and the labels that the user has removed. Fixed points stay."""
    work = session.work
    names = {normalize("NFC", name) for name in run.tracks.names or ()}
    keys = session.keys_by_name()
    missing = names - keys.keys()
    left_out = {name for name, key in keys.items() if work.points[key].kind is Kind.FIXED}
    if share_detected(work) and not restores:
        left_out |= missing & work.removed
    unknown = () if _last_result(session) == result.identity else missing - work.removed
    take(session, run, left_out=left_out, labelled=names if is_untouched else unknown)


def _last_result(session: Session) -> str:
    """Identify the result from which a session has, or has had, its tracks."""
    return session.result or (session.stored.result if session.stored else "")


def present_names(
    names: Sequence[str], roles: Sequence[Role], scheme: Scheme, renamed: Mapping[Role, Role]
) -> tuple[list[str], list[Role]]:
    """Name the points of a result or a detector as they are called at present."""
    names, roles = point_names(names), list(roles)
    present = scheme.points
    uses = Counter(renamed.get(role, role) for role in roles)  # a name may have passed to another point
    for n, role in enumerate(roles):
        if renamed.get(role) in present and uses[renamed[role]] == 1:
            roles[n] = renamed[role]
            names[n] = present[roles[n]]
    return names, roles
