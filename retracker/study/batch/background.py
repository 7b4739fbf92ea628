"""Tracking all videos of the browser app: the batch, its results, and each video's line in the list."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from shutil import copyfile
from threading import Lock
from time import monotonic, sleep
from typing import Any

from retracker.study.batch.process import FAILED, BatchProcess
from retracker.study.project.job import Job
from retracker.study.project.points import NO_ENTRIES, UserError
from retracker.study.project.project_file import DETECTOR
from retracker.study.project.session import Session
from retracker.study.project.store import share_detected
from retracker.study.project.workspace import Workspace
from retracker.study.videos.states import State

MAX_LISTED = 500  # labelled frames of a video that the browser is sent
HASHING_S = 0.3  # the list waits no longer for videos to be compared with their results
POLL_S = 0.05  # how often a job looks at the batch
ADVICE = "Label a few of its frames, and learn again."


class Study:
    """Runs one batch at a time on the videos of a workspace."""

    def __init__(self, workspace: Workspace) -> None:
        self._workspace = workspace
        self._results = workspace.results
        self._lock = Lock()
        self._batch: BatchProcess | None = None
        self._jobs: dict[Session, Job] = {}  # until a session has a later job, its progress is the batch's

    @property
    def _is_busy(self) -> bool:
        return self._batch is not None and self._batch.has_work

    def track(self, sessions: Collection[Session], *, background: bool = True) -> int:
        """Start tracking those videos that are not done, and return their number.

        Unless it is in the ``background``, each video's progress reports on the batch.
        """
        workspace = self._workspace
        with self._lock:
            if self._is_busy:
                raise UserError("videos are being tracked: wait for them, or cancel", HTTPStatus.CONFLICT)
            self.close()
            try:
                workspace.save_detector()
                # The user may learn another detector meanwhile.
                detector_file = copyfile(self._results.detector_file, workspace.folder / DETECTOR)
            except OSError as error:
                raise UserError(f"the folder of results cannot be written ({error.strerror})") from error
            self._results.scan()
            keyframes = {
                one.video.path: workspace.summary(one).keyframes for one in sessions if self._is_due(one)
            }
            others = [one.video.path for one in workspace.sessions if one.video.path not in keyframes]
            args = self._results.arguments(detector_file)
            self._batch = BatchProcess(args, keyframes, others) if keyframes else None
            self._jobs = {} if background else {one: one.job for one in sessions}
        return len(keyframes)

    def track_unfinished(self) -> None:
        """Start tracking the videos that have no whole tracks, as nobody can be asked about the others."""

        def is_unfinished(session: Session) -> bool:
            summary, result = self._workspace.summary(session), self._results.of(session.video.path)
            return not (
                summary.detected == 1 or summary.is_clicked or (result and result.contents.is_finished)
            )

        self._results.scan()
        self.track(list(filter(is_unfinished, self._workspace.sessions)))

    def track_awaited(self, session: Session) -> Iterator[int]:
        """Apply the detector as a part of a session's job, if it awaits that. Yields while a batch runs."""
        job, awaited = session.job, session.work.awaited
        while awaited and self._is_busy and not job.stopped:
            sleep(POLL_S)
            yield 0
        if not awaited or job.stopped:
            return
        if self.track([session]):
            self._follow_batch(session)

        with session.lock:
            job.has_released = True
            if not job.stopped:
                session.rewrite(lambda work: replace(work, awaited=()))
                if any(point.column is None for key, point in session.points.items() if key in awaited):
                    session.result = ""  # so it takes that again, as after other tracks were opened
                    self._workspace.store.save(session)
            self._workspace.refresh([session])
            if job.stopped:
                session.work = replace(session.work, awaited=awaited)
            elif session.fault:
                raise UserError(session.fault)

    def _follow_batch(self, session: Session) -> None:
        """Report the batch's progress as that of a session's job, and cancel it with that job."""
        job, batch, total = session.job, self._batch, session.clip.num_frames
        assert batch is not None
        job.expect(total)
        job.begin_pass("detecting", total)
        condition, done = "waiting", 0
        while condition in ("waiting", "running"):
            sleep(POLL_S)
            if job.stopped:
                batch.cancel()
            condition, share = batch.condition_of(session.video.path) or ("failed", 0.0)
            while done < round(share * total):
                job.advance({"t": done, "ids": [], "entries": NO_ENTRIES})
                done += 1
        if condition == "cancelled":
            job.cancel()
        if condition == "failed":
            self._results.scan()
            raise UserError(self._workspace.failure_of(session) or FAILED)

    def stands_for(self, session: Session) -> bool:
        """Whether the batch is reported, and cancelled, as this session's job."""
        return self._jobs.get(session) is session.job

    def cancel(self) -> None:
        with self._lock:
            if self._batch is not None:
                self._batch.cancel()

    def close(self) -> None:
        if self._batch is not None:
            self._batch.close()

    def progress_of(self, session: Session) -> dict[str, Any]:
        """Give a session its latest result, and return what the batch changes of its job's progress."""
        in_batch = self._in_batch(session)  # before the result: once it says done, that is there
        self._workspace.refresh([session])
        if in_batch is None or not self.stands_for(session):
            return {}
        condition, share = in_batch
        total = session.clip.num_frames
        counts = {"total": total, "done": round(share * total), "frames_tracked": round(share * total)}
        return {"condition": condition, "error": FAILED if condition == "failed" else None, **counts}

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

    def _is_due(self, session: Session) -> bool:
        """Whether a video needs the batch, once it has taken all that its result offers."""
        summary, result = self._workspace.summary(session), self._results.of(session.video.path)
        is_finished = result is not None and result.contents.run and result.contents.is_finished
        if is_finished and summary.detected < 1 and (summary.has_points or summary.result):
            with suppress(UserError), session.lock:  # the batch names a video that cannot be read
                if share_detected(session.work) < 1:
                    session.result = ""
                    self._workspace.refresh([session])
        return self._workspace.state_of(session) is not State.DONE

    def _line(self, session: Session, in_batch: tuple[str, float] | None, deadline: float) -> dict[str, Any]:
        summary, result = self._workspace.summary(session), self._results.of(session.video.path)
        answers = summary.answers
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
            "has_points": summary.has_points,
            "has_marks": summary.has_marks,
            "is_detected": bool(result and result.contents.run) or summary.detected > 0,
            "state": state,
            **self._workspace.doubts_of(session)._asdict(),
            "condition": "failed" if fault and condition == "done" else condition,
            "share": share,
            "warning": fault or error or (f"{unfamiliar} {ADVICE}" if unfamiliar else ""),
        }
