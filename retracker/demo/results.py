"""The folder of results as the browser app sees it: which video has one, and of which run."""

import json
import time
from argparse import Namespace
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from itertools import count
from pathlib import Path
from shutil import copyfile
from threading import Lock
from typing import NamedTuple

from retracker.commands import shell
from retracker.commands.arguments import PARSE
from retracker.commands.output_names import HIDDEN, record_of, stored_name
from retracker.commands.points import Names
from retracker.commands.requests import run_facts
from retracker.commands.result_files import Contents, Request, ResultFiles
from retracker.demo.batch import KeyframeRows
from retracker.demo.project import DETECTOR
from retracker.detection.detector import Detector
from retracker.media.files import fingerprint, replacing

SETTLED_S = 3  # some file systems round times to two seconds

Stamp = tuple[int, int] | None


class Result(NamedTuple):
    """The .npz that the batch has written for a video."""

    path: Path
    contents: Contents

    @property
    def origin(self) -> str:
        """What its run is without keyframes: the video, the detector and the options."""
        return self.contents.uncorrected_run or self.contents.run

    @property
    def identity(self) -> str:
        return f"{self.origin} {self.contents.run} {self.contents.num_frames}"


class Results:
    """Reads the records that the batch keeps, whether the app or the command has run it."""

    def __init__(self, folder: Path, ckpt: str, device: str) -> None:
        self.folder = folder
        self.detector_file = folder / DETECTOR
        self.journals: set[str] = set()  # the runs that were begun, and not finished
        self._options = [f"--out={folder}", "--save=npz", f"--ckpt={ckpt}", f"--device={device}"]
        self._lock = Lock()
        self._scanned: object = None
        self._records: dict[tuple[str, Stamp, Stamp], dict[str, Result]] = {}
        self._by_video: dict[str, Result] = {}
        self._stored_name = cache(lambda video: stored_name(folder, str(video)))
        self._run_of: Callable[[str, str, KeyframeRows], str] | None = None
        self._hashing = ThreadPoolExecutor(max_workers=1, thread_name_prefix="hashing")
        self._fingerprints: dict[tuple[Path, Stamp], Future[str]] = {}

    def close(self) -> None:
        self._hashing.shutdown(cancel_futures=True)

    def arguments(self, detector_file: Path) -> Namespace:
        """Build the command line of the batch, but for its videos."""
        return PARSE["track"]([".", f"--queries={detector_file}", *self._options])

    def set_detector(self, detector: Detector, content: bytes) -> None:
        """Write the detector's file if it differs, and keep the earlier one."""
        path = self.detector_file
        if not (path.is_file() and path.read_bytes() == content):
            with replacing(path, durable=True) as partial:
                partial.write_bytes(content)
                if path.exists():
                    names = (path.with_stem(f"{path.stem}_earlier{number}") for number in count(1))
                    copyfile(path, next(name for name in names if not name.exists()))
        args = self.arguments(path)
        facts = run_facts(args, shell.load_model(args.ckpt, "cpu"), [], detector, Names(detector.names))

        def run_of(name: str, content_hash: str, keyframes: KeyframeRows) -> str:
            return facts._replace(video=[name, content_hash], queries=[facts.queries[0], keyframes]).digest()

        self._run_of = cache(run_of)

    def run_of(self, video: Path, keyframes: KeyframeRows, deadline: float | None) -> str | None:
        """Tell which run the batch would make; None without a detector, or if the video is gone.

        Raises TimeoutError if the video has not been hashed by the deadline, a time of ``monotonic``.
        """
        if self._run_of is None or (stamp := stamp_of(video)) is None:
            return None
        if (video, stamp) not in self._fingerprints:
            self._fingerprints[video, stamp] = self._hashing.submit(fingerprint, [video])
        future = self._fingerprints[video, stamp]
        if future.exception(deadline and max(0, deadline - time.monotonic())):
            return None
        return self._run_of(self._stored_name(video), future.result(), keyframes)

    def of(self, video: Path) -> Result | None:
        """Return a video's result as of the last scan."""
        return self._by_video.get(self._stored_name(video)) if self._by_video else None

    def scan(self) -> None:
        """Read the records that have changed."""
        hidden = self.folder / HIDDEN
        with self._lock:
            stamps = [stamp_of(self.folder), stamp_of(hidden)]
            if stamps == self._scanned:
                return
            is_settled = all(abs(time.time() - stamp[0] / 1e9) > SETTLED_S for stamp in stamps if stamp)
            self._scanned = stamps if is_settled else None

            keys = [
                (record.stem, stamp_of(record), stamp_of(self.folder / f"{record.stem}_tracks.npz"))
                for record in hidden.glob("*.json")
            ]
            keys.sort(key=lambda key: key[2] or ())
            self._records = {key: self._records.get(key) or self._read(key[0]) for key in keys}
            # Of a video's several results, the latest finished one counts.
            results = [entry for record in self._records.values() for entry in record.items()]
            self._by_video = dict(sorted(results, key=lambda entry: entry[1].contents.is_finished))
            self.journals = {state.parent.name for state in hidden.glob("*/state.zip")}

    def _read(self, name: str) -> dict[str, Result]:
        """Read a record as its video and result; nothing if it is damaged or has no .npz."""
        files = ResultFiles(Request(out=self.folder, video="", run="", formats={}, inputs=()), name)
        with suppress(OSError, ValueError, LookupError, TypeError):
            source = json.loads(record_of(self.folder, name).read_bytes())["source"]
            return {source: Result(files.path("npz"), files.written["npz"].contents)}
        return {}


def stamp_of(path: Path) -> Stamp:
    """It changes when a file is written; None if there is no file."""
    with suppress(OSError):
        state = path.stat()
        return state.st_mtime_ns, state.st_size
    return None
