"""The server's detector: it is opened from a file, or learnt from a session's points in a thread."""

import csv
import os
import shutil
import traceback
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from http import HTTPStatus
from math import isnan
from pathlib import Path
from threading import RLock
from typing import Any

from retracker.demo.detector import Detector, Detectors
from retracker.demo.files import file_stem
from retracker.demo.points import UserError, naming, point_names
from retracker.demo.session import Session

SUFFIX = ".safetensors"


class Learner:
    """Holds the one detector that all videos share, and learns one at a time."""

    def __init__(self, functions: Detectors | None, folder: Path) -> None:
        self._functions, self._folder = functions, folder
        self._lock = RLock()
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="learning")
        self._run: Future[None] | None = None
        self._stopped = False
        self._share = 0.0  # of the run that is done
        self._remarks: list[str] = []
        self._detector: Detector | None = None
        self._tables: list[Path] = []  # of the labels that it has learnt here, one for each video
        self._number = 0  # counts detectors, so that pages notice another
        self.name = ""  # of its file
        self.picture: Path | None = None  # of its report

    @property
    def functions(self) -> Detectors:
        if self._functions is None:
            raise UserError("this server was started without detectors", HTTPStatus.NOT_FOUND)
        return self._functions

    @property
    def detector(self) -> Detector:
        if self._detector is None:
            raise UserError("there is no detector yet: learn one, or open its file", HTTPStatus.CONFLICT)
        return self._detector

    def open(self, path: Path, name: str) -> None:
        """Take the detector of a file. Raises UserError if it holds none, or one is being learnt."""
        with naming(path, name):
            detector = self.functions.read(path)
        with self._lock:
            self._check_idle()
            self._run, self._remarks = None, []
            self._take(detector, name, [], None)

    def start(self, session: Session, *, again: bool) -> None:
        """Learn a session's named points; ``again`` goes on from the detector, with its earlier labels."""
        with self._lock:
            self._check_idle()
            learn, earlier = self.functions.learn, self.detector if again else None
            table = write_labels(session, self._folder / session.folder.name)
            tables = list(dict.fromkeys([*self._tables, table])) if again else [table]
            self._stopped, self._share, self._remarks = False, 0.0, []
            name = self.name if again else table.stem + SUFFIX
            self._run = self._executor.submit(self._learn, learn, tables, earlier, name)

    def stop(self) -> None:
        """End the run after its next step. The same labels go on from there."""
        self._stopped = True

    def close(self) -> None:
        self.stop()
        self._executor.shutdown()

    def to_json(self) -> dict[str, Any]:
        """How learning goes, and the detector if there is one."""
        with self._lock:
            run, about = self._run, self._detector and detector_json(self._detector)
            condition, error = "idle", None
            if run is not None and not run.done():
                condition = "stopping" if self._stopped else "learning"
            elif run is not None:
                error = run.exception()
                condition = (
                    "stopped" if isinstance(error, InterruptedError) else "failed" if error else "done"
                )
            own = {"name": self.name, "number": self._number, "has_picture": self.picture is not None}
            return {
                "condition": condition,
                "share": self._share,
                "remarks": list(self._remarks),
                "error": self._message(error) if condition == "failed" else None,
                "detector": about and about | own,
            }

    def _learn(self, learn: Any, tables: list[Path], earlier: Detector | None, name: str) -> None:
        earlier_file = None
        if earlier is not None:
            earlier_file = self._folder / f"earlier{SUFFIX}"
            earlier.save(earlier_file)
        try:
            detector, picture = learn(
                tables,
                earlier_file,
                self._folder / "runs",
                say=lambda remark: self._remarks.append(self._without_folders(remark)),
                progress=lambda share: setattr(self, "_share", share),
                stop=lambda: self._stopped,
            )
        except BaseException as error:
            if not isinstance(error, ValueError | InterruptedError):
                traceback.print_exception(error)
            raise
        with self._lock:
            self._take(detector, name, tables, picture if picture.exists() else None)

    def _take(self, detector: Detector, name: str, tables: list[Path], picture: Path | None) -> None:
        self._detector, self._tables = detector, tables
        self.name = name
        self.picture = picture
        self._number += 1

    def _check_idle(self) -> None:
        if self._run is not None and not self._run.done():
            raise UserError("a detector is being learnt: wait for it, or stop it", HTTPStatus.CONFLICT)

    def _message(self, error: BaseException | None) -> str:
        if isinstance(error, ValueError):
            return self._without_folders(str(error))
        return f"learning failed ({type(error).__name__}); the server's terminal says more"

    def _without_folders(self, text: str) -> str:
        for folder in self._folder.iterdir():
            text = text.replace(f"{folder}{os.sep}", "")
        return text


def write_labels(session: Session, folder: Path) -> Path:
    """A table of what the user has placed, beside its video, which outlives the session there."""
    with session.lock:
        rows = [(*anchor, point.name) for point in session.points.values() for anchor in point.labels]
    if not rows:
        raise UserError("there are no labels: name the points, and place them in about ten frames")
    folder.mkdir(parents=True, exist_ok=True)
    table = folder / f"{file_stem(session.clip.name)}.csv"
    with table.open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows([("t", "x", "y", "name"), *rows])
    video = table.with_suffix(".mp4")  # the decoder goes by the content
    for make in (os.link, os.symlink, shutil.copyfile):
        if not video.exists():
            with suppress(OSError):
                make(session.clip.path.absolute(), video)
    return table


def detector_json(detector: Detector) -> dict[str, Any]:
    """Its points, and its report with a row for each part; JSON has no NaN."""
    about = {"points": point_names(detector.names), "num_frames": len(detector.learnt_frames), "report": None}
    if (report := detector.report) is None:
        return about
    errors = [[None if isnan(x) else x for x in column] for column in (report.median_px, report.worst_px)]
    rows = list(zip(report.parts, report.found, report.labelled, *errors, strict=True))
    return about | {"report": {"frames": report.frames, "rows": rows}}
