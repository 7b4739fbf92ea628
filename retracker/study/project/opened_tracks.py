"""Reviewing on the page: finished tracks become points, and points get their list of doubtful stretches."""

import re
from dataclasses import replace
from math import inf, isclose
from pathlib import Path
from typing import Any

import numpy as np
import torch

from retracker.media.cropping import crop_of
from retracker.media.files import open_npz
from retracker.media.labels.formats.arrays import keyframes_with_provenance
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_queries
from retracker.media.labels.records import Provenance
from retracker.media.resizing import format_size
from retracker.media.timing import UNKNOWN_FPS
from retracker.media.track_files import (
    SPARSE_VERSION,
    are_among,
    frame_numbers,
    is_npz,
    version_of,
)
from retracker.results.review import given_positions
from retracker.study.errors import Conflict, UserError
from retracker.study.project.clips import SessionClip
from retracker.study.project.detector import named_by_labels
from retracker.study.project.points import (
    TRACK,
    Anchor,
    Kind,
    Predicted,
    checked_name,
    entries_of,
    point_names,
)
from retracker.study.project.questions import open_questions
from retracker.study.project.records import Chosen
from retracker.study.project.session import Session
from retracker.study.project.session_results import result_of
from retracker.types import Reason, VideoTracks

MAX_LISTED = 200  # questions that the page is sent
HEAD_BYTES = 1024  # of a table: its header is in them


def is_result(path: Path) -> bool:
    """Whether an .npz or a table is a result, rather than a list of queries."""
    if is_npz(path):
        with open_npz(path, "queries") as stored:
            return "tracks" in stored or version_of(stored) == SPARSE_VERSION
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES).replace(b"\0", b"").lower()  # UTF-16 has zeros between the letters
    return {b"frame", b"id", b"visible"} <= set(re.findall(rb"\w+", head))


def read_upload(path: Path, clip: SessionClip) -> Labels:
    """The queries of a file; of the labels of several videos, those of this one. Raises ValueError.

    Videos are told apart by their paths alone, so that an upload makes the server open no other file.
    """
    name = Path(clip.name).name
    folders = clip.path.absolute().parent.parts[1:] if clip.path.name == name else ()
    nowhere = path.joinpath(*folders, name)
    try:
        labels = read_queries(path, str(nowhere), is_upload=True)
    except ValueError as error:
        raise ValueError(str(error).replace(str(nowhere), clip.name)) from error
    if (crop := crop_of(clip.path)) and labels.size == crop.whole_size:
        corner = labels.queries.new_tensor([0, crop.left, crop.top])
        predicted = None if labels.predicted is None else labels.predicted - corner
        labels = replace(labels, queries=labels.queries - corner, predicted=predicted, size=crop.size)
    return replace(labels, description=labels.description.replace(str(nowhere.resolve()), clip.name))


def open_labels(session: Session, labels: Labels) -> None:
    """Add points that start from these labels. Raises UserError if one lies outside the video."""
    anchors = []
    are_predicted = are_among(labels.queries, labels.predicted)
    for (t, x, y), is_predicted in zip(labels.queries.tolist(), are_predicted, strict=True):
        anchor = session.clip.anchor(int(t) if t % 1 == 0 else -1, x, y)
        anchors.append(Predicted(*anchor) if is_predicted else anchor)
    names = list(map(checked_name, labels.names or ()))
    session.add_queries(anchors, names, individuals=labels.individuals, parts=labels.parts)


def open_tracks(session: Session, result: VideoTracks, name: str) -> None:
    """Add the points of a result with their tracks. Raises UserError if it belongs to another video."""
    check_video(result, session, name)
    clip, frames = session.clip, np.asarray(frame_numbers(result))
    names = point_names(result.names or [""] * result.tracks.shape[1])
    session.check_room(names)
    if _is_detected(result):
        result = named_by_labels(result, names, session.points)

    tracks = np.zeros((result.tracks.shape[1], clip.num_frames), TRACK)
    tracks[:, frames] = entries_of(result).T
    tracks["confidence"] = np.nan_to_num(tracks["confidence"]).clip(0, 1)
    is_tracked = result.confidence > 0 if result.reason is None else result.reason != Reason.NOT_TRACKED
    tracks["known"][:, frames] = (is_tracked | result.visible).numpy().T

    changes: dict[str, Any] = {}
    if not session.points:
        first, last = int(frames.min()), int(frames.max())
        changes["chosen"] = Chosen(first or None, last if last + 1 < clip.num_frames else None)
        fps = result.fps and result.fps * int(np.diff(frames[:2]).max(initial=1))
        changes |= _at_rate(session, fps) if fps else {}
    kind = Kind.DETECTED if is_npz(name) and _is_detected(result) else Kind.TRACKED
    anchors = _anchors(result, clip, kind, is_table=not is_npz(name))
    columns = [n for n, own in enumerate(anchors) if own or kind is Kind.DETECTED]
    individuals, parts = (own and [own[n] for n in columns] for own in (result.individuals, result.parts))
    points = [(names[n], anchors[n], tracks[n]) for n in columns]
    keys = session.add_tracks(points, kind, individuals, parts, **changes)
    session.amend(session.points[key].with_marked_intervals() for key in keys)
    _mark_rejected(session, dict(zip(columns, keys, strict=True)), result)


def review_json(session: Session) -> dict[str, Any]:
    """List the first questions about the chosen frames, each as its worst stretch with all its ``parts``."""
    revision = session.revision  # before the list: a page asks again if that is of a later one
    questions = open_questions(session)
    # One exchange spoils all later frames, so touches are not crowded out.
    touches = [question for question in questions[MAX_LISTED:] if question[0].other is not None]
    listed = [
        vars(question[0]) | {"parts": [(part.point, part.first, part.last) for part in question]}
        for question in questions[:MAX_LISTED] + touches[:MAX_LISTED]
    ]
    return {"revision": revision, "count": len(questions), "stretches": listed}


def detected_result(session: Session) -> VideoTracks:
    """The detected points in the chosen frames. Raises UserError if there are none."""
    with session.lock:
        if not (keys := [point.key for point in session.detected_points()]):
            raise Conflict("apply the detector to this video first")
        return result_of(session, keys)[0]


def check_video(result: VideoTracks, session: Session, name: str) -> None:
    """Raise UserError unless a result fits this video, which loses its crop for that if it has no points."""
    if result.size != session.clip.size and not session.points:
        session.take_size(result.size)
    clip, frames = session.clip, np.asarray(frame_numbers(result))
    if result.size not in (None, clip.size):
        sizes = f"{format_size(result.size or clip.size)}, but {clip.name} has {format_size(clip.size)}"
        raise UserError(f"{name}: belongs to a video of {sizes}")
    if not result.visible.numel():
        raise UserError(f"{name}: holds no tracks")
    if frames.min() < 0 or frames.max() >= clip.num_frames:
        covered = f"{frames.min()} to {frames.max()}, but {clip.name} has 0 to {clip.num_frames - 1}"
        raise UserError(f"{name}: has tracks of the frames {covered}")


def _at_rate(session: Session, fps: float) -> dict[str, Any]:
    """The edit by which a video gets the rate of its tracks. The others of its camera keep theirs."""
    guessed = UNKNOWN_FPS if session.clip.is_bare else None  # by the release that wrote the tracks
    rates = session.clip.capture_fps, session.setup.fps, guessed
    if any(rate and isclose(fps, rate, rel_tol=1e-3) for rate in rates) or not 0 < fps < inf:
        return {}
    setup, link = session.own_setup()
    return {"setup": replace(setup, fps=fps), "link": link}


def _mark_rejected(session: Session, keys: dict[int, int], result: VideoTracks) -> None:
    """Mark the keyframes that a result rejects as wrong, unless the user has a label of their own there."""
    rejected: dict[int, set[float]] = {}
    for n, t, _, _, provenance in keyframes_with_provenance(result):
        if provenance is Provenance.REJECTED:
            rejected.setdefault(keys[n], set()).add(t)
    for key, frames in rejected.items():
        point = session.points[key]
        session.amend([point.with_wrong((one.t, one.t) for one in point.predicted if one.t in frames)])


def _is_detected(result: VideoTracks) -> bool:
    """Whether an .npz is a detector's: it has names but no queries, and is not dense labels."""
    if result.queries is not None or not (result.names and all(result.names)):
        return False
    are_labels = bool(result.visible.any() and (result.confidence[result.visible] >= 1).all())
    return result.keyframes is not None or not are_labels


def _anchors(
    result: VideoTracks, clip: SessionClip, kind: Kind, *, is_table: bool
) -> list[tuple[Anchor, ...]]:
    """The keyframes of each point; for a tracked one, at least its most confident position, if it has any."""
    anchors: list[list[Anchor]] = [[] for _ in range(result.tracks.shape[1])]

    def add(n: int, t: float, xy: list[float], *, is_placed: bool) -> None:
        inside = clip.anchor(int(t), *np.clip(xy, 0, clip.size[::-1]))
        anchors[n].append(inside if is_placed else Predicted(*inside))

    for n, t, x, y, provenance in sorted(keyframes_with_provenance(result)):
        add(n, t, [x, y], is_placed=provenance is Provenance.PLACED)

    given = given_positions(result)
    is_fixed = given.all(0) & (result.tracks == result.tracks[0]).all(-1).all(0)
    starts = given.clone()
    starts[1:, is_fixed] = False
    if kind is Kind.TRACKED:
        confidence, best = result.confidence.max(0)
        starts[best, torch.arange(len(best))] = confidence > 0
    starts[:, [n for n, own in enumerate(anchors) if own]] = False

    # An .npz of labels lists nothing, nor does a detector's result of 0.4.0: a confidence of 1 is a person's.
    are_labels = bool((result.confidence[result.visible] == 1).all())
    is_listed = result.queries is not None or result.keyframes is not None
    is_by_person = not (is_table or is_listed) and (are_labels or kind is Kind.DETECTED)
    frames = frame_numbers(result)
    for row, n in starts.nonzero().tolist():
        add(n, frames[row], result.tracks[row, n].tolist(), is_placed=is_by_person and bool(given[row, n]))
    return list(map(tuple, anchors))
