"""Tracking all videos of the browser app: the batch, its results, and each video's line in the list."""

from collections.abc import Collection
from contextlib import suppress
from shutil import copyfile
from threading import Lock
from time import monotonic
from typing import Any

from retracker.demo.batch_process import FAILED, BatchProcess
from retracker.demo.workspace import Workspace
from retracker.study.batch.states import State
from retracker.study.errors import Conflict, UserError
from retracker.study.project.adopting import adopt, has_other_keyframes, lacks_points
from retracker.study.project.project_file import DETECTOR
from retracker.study.project.session import Session

MAX_LISTED = 500  # labelled frames of a video that the browser is sent
HASHING_S = 0.3  # the list waits no longer for videos to be compared with their results
ADVICE = "Label a few of its frames, and learn again."


class Batches:
    """Runs one batch at a time on the videos of a workspace."""

    def __init__(self, workspace: Workspace) -> None:
        self._workspace = workspace
        self._results = workspace.results
        self._lock = Lock()
        self._batch: BatchProcess | None = None

    @property
    def _is_busy(self) -> bool:
        return self._batch is not None and self._batch.has_work

    def track(self, sessions: Collection[Session], *, restores: bool = False) -> int:
        """Start tracking those videos that are not done, and return their number.

        If it ``restores``, points that were removed get their tracks again, and a video is tracked anew if
        labels that led its tracks were taken back. That always holds once all its points were removed.
        """
        workspace = self._workspace
        with self._lock:
            if self._is_busy:
                raise Conflict("videos are being tracked: wait for them, or cancel")
            self.close()
            try:
                workspace.save_detector()
                # The user may learn another detector meanwhile.
                detector_file = copyfile(self._results.detector_file, workspace.folder / DETECTOR)
            except OSError as error:
                raise UserError(f"the folder of results cannot be written ({error.strerror})") from error
            self._results.scan()
            due = [one for one in sessions if self._is_due(one, restores=restores)]
            keyframes = {one.video.path: workspace.work_done(one).keyframes for one in due}
            others = [one.video.path for one in workspace.sessions if one.video.path not in keyframes]
            args = self._results.arguments(detector_file)
            self._batch = BatchProcess(args, keyframes, others) if keyframes else None
        return len(keyframes)

    def track_unfinished(self) -> None:
        """Start tracking the videos that have no whole tracks, as nobody can be asked about the others."""

        def is_unfinished(session: Session) -> bool:
            done, result = self._workspace.work_done(session), self._results.of(session.video.path)
            return not (done.detected == 1 or done.is_clicked or (result and result.contents.is_finished))

        self._results.scan()
        self.track(list(filter(is_unfinished, self._workspace.sessions)))

    def cancel(self) -> None:
        with self._lock:
            if self._batch is not None:
                self._batch.cancel()

    def close(self) -> None:
        if self._batch is not None:
            self._batch.close()

    def to_json(self) -> dict[str, Any]:
        """Describe each video, and the time that the batch still needs."""
        sessions = self._workspace.sessions.by_key
        in_batch = {key: self._in_batch(one) for key, one in sessions.items()}
        self._workspace.refresh(sessions.values())
        deadline = monotonic() + HASHING_S
        videos = [
            {"session": key} | self._line(one, in_batch[key], deadline) for key, one in sessions.items()
        ]
        return {"videos": videos, "seconds_left": self._batch and self._batch.seconds_left}

    def _in_batch(self, session: Session) -> tuple[str, float] | None:
        return None if self._batch is None else self._batch.condition_of(session.video.path)

    def _is_due(self, session: Session, *, restores: bool) -> bool:
        """Whether a video needs the batch, once it has taken all that its result offers."""
        workspace, result = self._workspace, self._results.of(session.video.path)
        if result is not None and session.is_used and (restores or not workspace.work_done(session).detected):
            with suppress(UserError), session.lock:  # the batch names a video that cannot be read
                if lacks_points(session, result):
                    session.load()
                    adopt(session, result, workspace.scheme, workspace.renamed, restores=True)
            if has_other_keyframes(result, workspace.work_done(session)):
                return True
        return workspace.state_of(session) is not State.DONE

    def _line(self, session: Session, in_batch: tuple[str, float] | None, deadline: float) -> dict[str, Any]:
        done, result = self._workspace.work_done(session), self._results.of(session.video.path)
        answers = done.answers
        frames = sorted(session.suggested.union(sorted(answers)[:MAX_LISTED]))
        condition, error = session.job.outcome
        share = session.job.share
        if in_batch is not None and not session.job.active:
            condition, share = in_batch
            error = FAILED if condition == "failed" else None
        state = self._workspace.state_of(session, deadline)
        if state is State.FAILED and condition not in ("waiting", "running"):
            condition, error = "failed", self._workspace.failure_of(session)
        fault = session.fault or self._workspace.publisher.failure_of(session)
        unfamiliar = result and result.contents.unfamiliar
        return {
            "name": session.video.name,
            "frames": [{"t": t, "answers": answers[t], "suggested": t in session.suggested} for t in frames],
            "num_labelled": len(answers),
            "has_points": done.has_points,
            "is_detected": bool(result and result.is_detected) or done.detected > 0,
            "state": state,
            **self._workspace.doubts_of(session)._asdict(),
            "condition": "failed" if fault and condition == "done" else condition,
            "share": share,
            "warning": fault or error or (f"{unfamiliar} {ADVICE}" if unfamiliar else ""),
        }
