"""Keeping the work on a folder in its project file, and copies of what that file would lose."""

import functools
import json
import logging
import os
import shutil
import zipfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from datetime import datetime, timedelta
from itertools import count
from pathlib import Path
from tempfile import mkdtemp
from threading import Event, Lock, Thread

from retracker import host
from retracker.demo.uploads import display_name
from retracker.demo.workspace import Workspace
from retracker.media.files import SavedBeside, lock_file, replacing
from retracker.media.labels.formats.project import ABOUT, VERSION
from retracker.study.errors import naming
from retracker.study.project.project_file import FORMAT, setups_json
from retracker.study.project.records import VideoRecord
from retracker.study.project.session import Session
from retracker.study.results.result_folder import stamp_of
from retracker.study.setup.setups import Setup

SAVE_EVERY_S = 0.5  # what tracking and learning have changed; edits are saved before they are answered
RETRY_S = 15

log = logging.getLogger(__name__)


class Autosave:
    """Keeps what people have made in a project file. Tracks and the detector lie with the results."""

    def __init__(self, workspace: Workspace, path: Path, source: str = ".", *, is_whole: bool = True) -> None:
        """``source`` is what was opened, seen from the file. Unless it ``is_whole``, a copy of it is kept."""
        self._workspace, self._path = workspace, path
        self._source = source
        self._saved = self._version()
        self._replaceable = stamp_of(path) if is_whole else None
        self._spare: Path | None = None  # has the work while another program holds the file open
        self._texts: dict[
            int, tuple[VideoRecord, str]
        ] = {}  # by their ids, the videos' records and their JSON
        self._error = ""
        self._lock = Lock()
        self._closed = Event()
        self._thread = Thread(target=self._run, name="autosave", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        """Save for the last time, if need be in another place."""
        self._closed.set()
        self._thread.join()
        self.save()
        if self._error:
            spare = Path(mkdtemp(prefix="retracker-"), self._path.name)
            shutil.move(self._workspace.save({}, limit=0, only_used=True)[0], spare)
            log.warning(
                "%s cannot be written, so your work is in %s: move it to a safe place", self._path, spare
            )

    def to_json(self) -> dict[str, object]:
        return {
            "name": self._path.name,
            "folder": display_name(self._path.absolute().parent.name),
            "is_saved": self._saved == self._version(),
            "is_written": os.path.exists(self._path),
            "error": self._error,
        }

    def save(self) -> None:
        """Write all changes to disk. A failure is shown in the browser, and the next save tries again."""
        with self._lock:
            if self._version() == self._saved or not self._workspace.sessions.by_key:
                return
            failure = self._write_all()
            if failure and not self._error:
                log.warning("%s was not saved: %s", *failure)
            self._error = f"{failure[0].name} cannot be written: use Save project" if failure else ""
        self._workspace.sessions.trim()

    def mark_unsaved(self) -> None:
        """Have the file written, although nothing has been edited since the start."""
        self._saved = None

    def keep_closed(self, session: Session) -> None:
        """Copy the file before it loses a video that is being closed. Raises UserError if that fails."""
        self.save()
        if session.stored:
            with self._lock, naming(self._path, self._path.name):
                log.warning("the work on %s is kept in %s", session.video.name, _copy(self._path))

    def _run(self) -> None:
        while not self._closed.wait(RETRY_S if self._error else SAVE_EVERY_S):
            self.save()

    def _version(self) -> object:
        """It is another after each change that the file would store."""
        workspace = self._workspace
        videos = [one.stored if one.is_stored else one.version for one in workspace.sessions if one.is_used]
        return videos, dict(workspace.sessions.setups), workspace.scheme, workspace.learner.number

    def _write_all(self) -> tuple[Path, Exception] | None:
        """Return what has failed, and why. The labels are written even if the tracks cannot be."""
        workspace = self._workspace
        scheme, number = workspace.scheme, workspace.learner.number
        steps: list[Callable[[], None]] = [workspace.save_detector] if number else []
        steps += [
            functools.partial(workspace.store.save, one) for one in workspace.sessions if not one.is_stored
        ]
        failure = None
        for step in steps:
            try:
                step()
            except (OSError, ValueError) as error:
                failure = workspace.results.folder, error

        replaced = set(workspace.store.replaced)  # before the records, which may be replaced meanwhile
        videos = [one.stored for one in workspace.sessions if one.stored]
        setups = dict(workspace.sessions.setups)  # after the records, so that it has all of theirs
        try:
            self._write_project(videos, setups)
        except (OSError, ValueError) as error:
            return self._path, error
        if failure is None:
            self._saved = videos, setups, scheme, number
            workspace.store.remove(replaced)
        return failure

    def _write_project(self, videos: list[VideoRecord], setups: dict[str, Setup]) -> None:
        workspace = self._workspace
        # The format describes one video at least.
        first, *others = videos or [workspace.store.blank(next(iter(workspace.sessions)))]
        about = {"format": FORMAT, "version": VERSION, **first.to_json(), "settings": {}}
        about["setups"] = setups_json(setups, videos)
        about |= {"scheme": asdict(workspace.scheme), "detector": workspace.learner.name}
        about["study"] = {"source": self._source, "renamed": list(workspace.renamed.items())}
        text = f'{json.dumps(about).removesuffix("}")}, "others": {self._encoded(others)}}}'
        if stamp_of(self._path) not in (None, self._replaceable):
            log.warning("the earlier %s is kept as %s", self._path, _copy(self._path).name)
        try:
            with replacing(self._path, durable=True) as partial, zipfile.ZipFile(partial, "w") as archive:
                archive.writestr(ABOUT, text)
        except SavedBeside as error:
            if self._spare is None:
                self._spare = error.spare
            else:  # or each label would leave one more file
                host.replace(error.spare, self._spare)
            raise
        self._replaceable = stamp_of(self._path)
        if self._spare is not None and host.remove(self._spare):
            self._spare = None

    def _encoded(self, videos: list[VideoRecord]) -> str:
        """Encode records as a JSON list. An edit replaces its video's, and only that costs time."""
        self._texts = {
            id(one): self._texts.get(id(one)) or (one, json.dumps(one.to_json())) for one in videos
        }
        return f"[{', '.join(text for _, text in self._texts.values())}]"


@contextmanager
def claimed(project: Path) -> Iterator[None]:
    """Be the only app that saves to this file. Raises ValueError if another does."""
    with ExitStack() as stack:
        try:
            stack.enter_context(lock_file(project.with_name(f".{project.name}.lock")))
        except BlockingIOError:
            raise ValueError(
                f"{project}: is open in another retracker demo; use that one, or end it"
            ) from None
        except OSError as error:
            log.warning("%s cannot be written (%s): use Save project", project, error.strerror)
        yield


def _copy(project: Path) -> Path:
    written = datetime.fromtimestamp(project.stat().st_mtime)
    times = (written + timedelta(seconds=seconds) for seconds in count())
    names = (project.with_stem(f"{project.stem}-{time:%Y%m%d-%H%M%S}") for time in times)
    copy = next(name for name in names if not name.exists() or name.read_bytes() == project.read_bytes())
    with replacing(copy, durable=True) as partial:
        shutil.copyfile(project, partial)
    return copy
