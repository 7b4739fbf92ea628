"""Writing the reviewed tracks of one video into its result file, for the app and for the commands."""

import logging
import shutil
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Bool
from torch import Tensor

from retracker import host
from retracker.geometry.coords import inside
from retracker.media.files import SavedBeside, open_npz, remove_partial_files, replacing
from retracker.media.track_files import frame_numbers, in_rows, read_edges, result_arrays
from retracker.results import TrackResult
from retracker.study.errors import UserError
from retracker.study.project.adopting import adopt
from retracker.study.project.clips import SessionClip
from retracker.study.project.listing import is_finished
from retracker.study.project.pairing import REPLACED, is_replaced
from retracker.study.project.questions import open_questions
from retracker.study.project.records import VideoRecord, edits_hash
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session
from retracker.study.project.session_results import result_of, tracked_result
from retracker.study.project.store import Store
from retracker.study.results.result_files import Contents, ResultFiles, files_named, only_writer
from retracker.study.results.result_folder import Result
from retracker.study.results.reviewed_files import Review, note_review, unreviewed_path
from retracker.types import Reason

log = logging.getLogger(__name__)


class Doubts(NamedTuple):
    """How much of a video is left to review; None where that is not known."""

    doubtful: float | None = None  # the share of positions
    questions: int | None = None


def doubts_of(session: Session) -> Doubts:
    """Count them in the chosen frames, once for each revision."""
    with session.lock:
        if not any(point.has_track for point in session.points.values()):
            return Doubts()
        revision = session.revision
        if revision in session.doubts:
            return Doubts(*session.doubts[revision])
        tracks = tracked_result(session)
    questions = open_questions(session)
    bounds = [(one.first, one.last + 1) for question in questions for one in question if one.other is None]
    num_doubtful = np.diff(np.searchsorted(frame_numbers(tracks), bounds)).sum()
    doubts = Doubts(int(num_doubtful) / max(1, tracks.visible.numel()), len(questions))
    session.doubts = {revision: doubts}
    return doubts


def is_behind(
    record: VideoRecord | None, edits: str, result: Result | None, former: Collection[Role]
) -> bool:
    """Tell whether a video's file lacks the edits of this hash, or has a point under a former name."""
    if result is None:
        return record is not None and record.has_tracks
    if edits:
        return result.review is None or result.review.edits != edits
    if were_removed(record, result):
        return result.review is not None and (not result.contents.run or result.unreviewed != result.path)
    return bool(result.contents.run) and any(role in former for role in result.roles)


def were_removed(record: VideoRecord | None, result: Result) -> bool:
    """Tell whether the user has removed all the points of this result."""
    if record is None or record.points or not record.was_opened:
        return False
    return record.result == result.identity or (result.is_recorded and not result.contents.run)


def restore_record(record: VideoRecord | None, result: Result | None) -> bool:
    """Give a reviewed result its lost record, by the run that the project names. Return whether it did."""
    if record is None or result is None or result.is_recorded:
        return False
    if result.review is None or result.review.edits != edits_hash(record):
        return False
    contents = result.as_run(record.result)
    files_named(result.out, result.name, result.video.place).record("npz", contents)
    return True


class ResultWriter(NamedTuple):
    """Writes the results of a study, with the names that its points have at present."""

    out: Path
    scheme: Scheme
    renamed: Mapping[Role, Role]
    store: Store | None = None  # only the app saves what a new result changes of a session

    @property
    def former(self) -> set[Role]:
        """The points that the scheme has under another name."""
        changed = {role: present for role, present in self.renamed.items() if role != present}
        points = self.scheme.points if changed else {}
        return {role for role, present in changed.items() if present in points}

    def write(self, session: Session, name: str, *, with_doubts: bool) -> Result | None:
        """Make ``<name>_tracks.npz`` hold what the session shows. Raises OSError or UserError."""
        if is_replaced(session):
            raise UserError(REPLACED)
        session.load()
        if with_doubts:
            doubts_of(session)  # before the lock, for which an answer may be waiting
        with only_writer(self.out, name):
            files = files_named(self.out, name, str(session.video.path))
            result = Result.among(files)
            with session.lock:
                self._prepare(session, result)
                doubts = Doubts(*session.doubts.get(session.revision, ()))
                review = Review(edits_hash(session.stored), *doubts, is_finished=is_finished(session.work))
                tracks = self._tracks(session, result)
            if tracks is not None:
                _replace(files, _with_details(*tracks, result), review, result)
            elif result is not None and result.review is not None:
                _withdraw(result)
            return Result.among(files_named(self.out, name))

    def _prepare(self, session: Session, result: Result | None) -> None:
        session.load()
        if result is not None:
            adopt(session, result, self.scheme, self.renamed)
        if session.fault:
            raise UserError(session.fault)
        if self.store is not None:
            self.store.save(session)

    def _tracks(
        self, session: Session, result: Result | None
    ) -> tuple[TrackResult, Bool[Tensor, "T N"]] | None:
        """Take all frames, unless the run had only some and nothing else was tracked. None without tracks."""
        points = session.points.values()
        frames = range(session.clip.num_frames)
        of_run = result.contents.frames if result is not None and result.contents.run else None
        if not any(of_run or point.has_track for point in points):
            return None
        tracks, known = result_of(session, session.points, frames)
        tracks = _at_rate_of_file(tracks, session.clip) if session.setup.fps else tracks
        ids = None if result is not None and result.is_detected else tracks.ids
        tracks = replace(tracks, edges=self.scheme.edges, ids=ids)
        if not of_run or of_run == frames:
            return tracks, known
        others = np.setdiff1d(frames, [*of_run, *(anchor.t for point in points for anchor in point.anchors)])
        rows = [t for t in of_run if t in frames]
        return (tracks, known) if known[others].any() else (in_rows(tracks, rows), known[rows])


def _at_rate_of_file(tracks: TrackResult, clip: SessionClip) -> TrackResult:
    """The rate that the user states belongs to the setup, as the scale does."""
    if not clip.has_fps:
        return replace(tracks, times=None, fps=None, playback_fps=None)
    times = clip.times[: clip.num_frames] if clip.times else np.arange(clip.num_frames) / clip.fps
    return replace(
        tracks,
        times=torch.tensor(times, dtype=torch.float64) / clip.slowdown,
        fps=clip.capture_fps,
        playback_fps=None if clip.slowdown == 1 else clip.fps,
    )


def _with_details(tracks: TrackResult, known: Bool[Tensor, "T N"], result: Result | None) -> TrackResult:
    """Say why points are hidden, and add what a session does not keep of the detector's result."""
    assert tracks.size is not None
    is_outside = ~inside(tracks.tracks, tracks.size)
    if result is not None and result.contents.run and result.contents.num_frames == len(known):
        with suppress(OSError, ValueError), open_npz(result.unreviewed, "tracks") as own:
            tracks = replace(tracks, edges=tracks.edges or read_edges(own))
            if "fps" in own:
                tracks = replace(
                    tracks,
                    times=torch.from_numpy(own["times"]),
                    fps=float(own["fps"]),
                    playback_fps=float(own["playback_fps"]) if "playback_fps" in own else None,
                )
            if (has_left := own["reason"] == Reason.OUTSIDE).any():
                is_outside |= _lies_on(tracks, own["tracks"], has_left)
    reason = torch.full(known.shape, Reason.LOST, dtype=torch.uint8)
    reason[is_outside] = Reason.OUTSIDE
    reason[(tracks.confidence == 0) | tracks.is_settled] = Reason.OCCLUDED
    reason[~known] = Reason.NOT_TRACKED
    reason[tracks.visible] = Reason.VISIBLE
    return replace(tracks, reason=reason)


def _lies_on(tracks: TrackResult, positions: np.ndarray, is_chosen: np.ndarray) -> Bool[Tensor, "T N"]:
    """Find hidden points by their frame and their x, since an exchange moves them to other columns."""
    is_hidden = ~tracks.visible.numpy()
    chosen = is_chosen.nonzero()[0] + 1j * positions[is_chosen, 0]
    hidden = is_hidden.nonzero()[0] + 1j * tracks.tracks.numpy()[is_hidden, 0]
    is_found = np.zeros_like(is_hidden)
    is_found[is_hidden] = np.isin(hidden, chosen)
    return torch.from_numpy(is_found)


def _replace(files: ResultFiles, tracks: TrackResult, review: Review, result: Result | None) -> None:
    """Write the reviewed file, after keeping the one that it replaces unless that is an earlier review."""
    path = files.path("npz")
    arrays = result_arrays(path, tracks, files.request.video)
    # The tracks of a run stay those of its video, also if that file is gone or was replaced.
    if result is not None and result.contents.run and result.video.sample:
        arrays |= {"video_bytes": result.video.num_bytes, "video_sample": result.video.sample}
    if result is not None and result.contents.run and not result.is_recorded and result.review is None:
        files.record("npz", result.contents)  # it is a detector's own tracks, and is kept as those are
    if path.is_file() and files.review() is None:
        _keep(files)
    remove_partial_files(path)
    try:
        with replacing(path, durable=True) as partial:
            np.savez(partial, **arrays)  # compressing would keep an answer waiting
            note_review(partial, review)
    except SavedBeside as error:  # the project has the edits, and each attempt would leave one more file
        host.remove(error.spare)
        raise PermissionError(error.errno, "it is open in another program, or write-protected") from error
    if "npz" not in files.written:
        files.record("npz", _made_in_app(tracks))


def _keep(files: ResultFiles) -> None:
    path = files.path("npz")
    kept = unreviewed_path(path)
    is_of_run = "npz" in files.written and files.written["npz"].contents.run
    if not (is_of_run and files.is_unchanged("npz")):
        earlier = shutil.copy2(path, files.path("npz", files.earlier_name()))
        log.warning("%s was written by another program, and is kept as %s", path, earlier)
    if is_of_run and (files.is_unchanged("npz") or not kept.exists()):
        with replacing(kept, durable=True) as partial:
            shutil.copyfile(path, partial)


def _withdraw(result: Result) -> None:
    """Leave only the detector's own tracks of a video whose points were removed."""
    if result.contents.run:
        host.replace(result.unreviewed, result.path)
    else:
        result.path.unlink()


def _made_in_app(tracks: TrackResult) -> Contents:
    num_frames, num_points = tracks.visible.shape
    return Contents(
        run="",
        is_finished=True,
        is_checked=False,
        start=0,
        stride=1,
        num_frames=num_frames,
        num_points=num_points,
        visible=tracks.visible.float().mean().item(),
        doubtful=None,
    )
