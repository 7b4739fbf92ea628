"""The videos that the browser app has open, of which only a few are in memory."""

import shutil
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from secrets import token_urlsafe
from threading import Lock

from retracker.study.errors import Conflict, NotFound
from retracker.study.project.session import Session
from retracker.study.project.sources import MAX_VIDEOS
from retracker.study.setup.setups import Setup

MAX_LOADED = 8  # of the videos that were asked for last
MAX_PASSING = 2  # of those that are loaded in passing, as for an export


class Sessions:
    """The sessions of a server. When it is full, the least recently used one without work is closed."""

    def __init__(self, folder: Path, on_load: Callable[[Session], None]) -> None:
        self._folder = folder
        self._on_load = on_load
        self._lock = Lock()
        self._sessions: OrderedDict[str, Session] = OrderedDict()  # the one that was used last comes last
        self._passing: deque[Session] = deque(maxlen=MAX_PASSING)
        self.setups: dict[str, Setup] = {}  # by the keys that their links have
        self.by_key: dict[str, Session] = {}  # in the order of opening; it is replaced, and never changed

    def __contains__(self, key: object) -> bool:
        return key in self._sessions

    def __iter__(self) -> Iterator[Session]:
        return iter(self.by_key.values())

    def __getitem__(self, key: str) -> Session:
        """Raises UserError if there is no such session (any more)."""
        with self._lock:
            if key not in self._sessions:
                raise NotFound("this video is no longer here: load it again")
            self._sessions.move_to_end(key)
            return self._sessions[key]

    @contextmanager
    def new_folder(self) -> Iterator[Path]:
        """An empty folder for a session, deleted if the body raises."""
        folder = self._folder / token_urlsafe(12)
        folder.mkdir(parents=True)
        try:
            yield folder
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise

    def insert(self, session: Session) -> str:
        """Add a session, and return its key. Raises UserError if there is no room."""
        self.check_room(1)
        key = token_urlsafe(24)
        session.on_load = self._load
        with self._lock:
            self._sessions[key] = session
            self.by_key = self.by_key | {key: session}
            unedited = (other for other, one in self._sessions.items() if not one.edited)
            surplus = list(islice(unedited, max(0, len(self._sessions) - MAX_VIDEOS)))
        for other in surplus:
            self.close(other)
        return key

    def close(self, key: str) -> None:
        """Cancel a session's job and delete its files, if there is such a session."""
        with self._lock:
            session = self._sessions.pop(key, None)
            self.by_key = {other: one for other, one in self.by_key.items() if other != key}
        if session is not None:
            session.job.cancel()
            shutil.rmtree(session.folder, ignore_errors=True)

    def has_room(self, count: int) -> bool:
        """Whether so many more videos can be opened without closing one that has work."""
        most = MAX_VIDEOS - count
        return len(self.by_key) <= most or sum(one.edited for one in self) <= most

    def check_room(self, count: int) -> None:
        if not self.has_room(count):
            raise Conflict(f"at most {MAX_VIDEOS} videos can be open")

    def trim(self) -> None:
        """Unload all but the latest sessions."""
        with self._lock:
            kept = {*islice(reversed(self._sessions.values()), MAX_LOADED), *self._passing}
        for session in self:
            if session.is_loaded and session not in kept:
                session.unload()

    def _load(self, session: Session) -> None:
        with self._lock:
            self._passing.append(session)
        self.trim()
        self._on_load(session)
