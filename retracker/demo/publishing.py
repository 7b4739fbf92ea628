"""Keeping the result files of the browser app's videos in step with their edits."""

from collections.abc import Callable, Iterable
from threading import Event, Thread
from time import monotonic
from weakref import WeakKeyDictionary

from retracker.shell import FAILURES
from retracker.study.project.records import VideoRecord, edits_hash
from retracker.study.project.reviewed import ResultWriter, is_behind
from retracker.study.project.saved_study import not_updated, result_name
from retracker.study.project.session import Session
from retracker.study.results.result_folder import ResultFolder

MAX_PROMPT = 200_000  # positions: a file of up to 3 MB is written before an edit is answered
PAUSE_S = 1.0
RETRY_S = 15


class Publisher:
    """Writes small files at once. A thread writes the large ones, and those that an earlier app has left."""

    def __init__(
        self, sessions: Iterable[Session], results: ResultFolder, writer: Callable[[], ResultWriter]
    ) -> None:
        self._sessions = sessions
        self._results = results
        self._writer = writer
        self._hashes: WeakKeyDictionary[Session, tuple[VideoRecord | None, str]] = WeakKeyDictionary()
        # The time of the next attempt, and why the last one failed.
        self._failures: WeakKeyDictionary[Session, tuple[float, str]] = WeakKeyDictionary()
        # What the last write has left. It stays behind if tracks are lost, and is not tried again and again.
        self._written: WeakKeyDictionary[Session, tuple] = WeakKeyDictionary()
        self._closed = Event()
        self._thread = Thread(target=self._run, name="results", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        self._closed.set()
        self._thread.join()
        self.write_all()

    def failure_of(self, session: Session) -> str:
        """Say why a video's file lacks its edits; empty if nothing keeps it from getting them."""
        _, cause = self._failures.get(session, (0, ""))
        return cause if cause and self._is_behind(session) else ""

    def write_small(self) -> None:
        """Write the files of loaded videos for which an answer can wait."""
        small = [one for one in self._sessions if one.is_loaded and _num_positions(one.stored) <= MAX_PROMPT]
        for session in small:
            is_written = session in self._written and self._written[session][0] is session.stored
            if not is_written and session not in self._failures and self._is_behind(session):
                self._write(session, with_doubts=False)

    def write_all(self) -> None:
        self._results.scan()
        for session in filter(self._is_due, self._sessions):
            self._write(session, with_doubts=True)

    def _run(self) -> None:
        while not self._closed.wait(PAUSE_S):
            self._results.scan()
            for session in self._sessions:
                is_resting = monotonic() < self._failures.get(session, (0,))[0]
                if not (self._closed.is_set() or is_resting) and self._is_due(session):
                    self._write(session, with_doubts=True)

    def _is_due(self, session: Session) -> bool:
        """A file that was written at once has yet to get the count of its doubts."""
        result = self._results.of(session.video.path)
        if self._written.get(session) == (session.stored, self._writer().scheme, result):
            return False
        review = result and result.review
        is_uncounted = bool(result and review and (review.questions is None or result.is_unjudged))
        return (is_uncounted and session.stored is not None) or self._is_behind(session)

    def _is_behind(self, session: Session) -> bool:
        record = session.stored
        hashed = self._hashes.get(session)
        if hashed is None or hashed[0] is not record:
            hashed = self._hashes[session] = record, edits_hash(record)
        return is_behind(*hashed, self._results.of(session.video.path), self._writer().former)

    def _write(self, session: Session, *, with_doubts: bool) -> None:
        if session.job.active:  # its end is an edit, too
            return
        name = result_name(session.video.path, self._results, (one.video.path for one in self._sessions))
        record, writer = session.stored, self._writer()
        try:
            result = writer.write(session, name, with_doubts=with_doubts)
            self._written[session] = (record, writer.scheme, result) if with_doubts else (record,)
            self._failures.pop(session, None)
        except FAILURES as error:
            self._failures[session] = monotonic() + RETRY_S, not_updated(error)
        self._results.forget(name)


def _num_positions(record: VideoRecord | None) -> float:
    return len(record.points) * (record.video.num_frames or 0) if record else float("inf")
