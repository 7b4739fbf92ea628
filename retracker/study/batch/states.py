"""The folder of results of a study: which videos the present detector has tracked."""

import json
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from enum import StrEnum
from functools import cache
from itertools import count
from pathlib import Path
from shutil import copyfile

from retracker import shell
from retracker.detection.detector import Detector, read_outline
from retracker.media.files import replacing, write_text
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.requests import RunFacts, run_facts, video_facts
from retracker.study.project.listing import WorkDone
from retracker.study.project.project_file import DETECTOR
from retracker.study.results.output_names import HIDDEN
from retracker.study.results.result_folder import ResultFolder, Stamp, stamp_of
from retracker.tracking.names import Names

WEIGHTS = "app.weights"  # a note of those that the app has tracked with, which the commands cannot know


class State(StrEnum):
    """How far tracking has come with a video."""

    UNTRACKED = "untracked"
    PARTLY = "partly"
    DONE = "done"
    OUTDATED = "outdated"  # its tracks are not those of the present detector, options and file of the video
    FAILED = "failed"
    CHECKING = "checking"  # the video is being compared with its result


class ResultStates(ResultFolder):
    """Compares the results with those that the batch would write."""

    def __init__(self, folder: Path, ckpt: str, device: str) -> None:
        super().__init__(folder)
        self.detector_file = folder / DETECTOR
        self._options = TrackOptions(out=folder, save="npz", ckpt=ckpt, device=device)
        self._run_of: Callable[[tuple[str, ...]], str] | None = None
        self._hashing = ThreadPoolExecutor(max_workers=1, thread_name_prefix="hashing")
        self._fingerprints: dict[tuple[Path, Stamp, str], Future[list[str]]] = {}

    def close(self) -> None:
        self._hashing.shutdown(cancel_futures=True)

    def arguments(self, detector_file: Path) -> TrackOptions:
        """Give the options of the batch, but for its videos."""
        return replace(self._options, queries=detector_file)

    def set_detector(self, detector: Detector, content: bytes) -> None:
        """Write the detector's file if it differs, and keep the earlier one."""
        path = self.detector_file
        if not (path.is_file() and path.read_bytes() == content):
            with replacing(path, durable=True) as partial:
                partial.write_bytes(content)
                if path.exists():
                    names = (path.with_stem(f"{path.stem}_earlier{number}") for number in count(1))
                    copyfile(path, next(name for name in names if not name.exists()))
        facts = self._facts_of(detector)
        with suppress(OSError):
            write_text(self.folder / HIDDEN / WEIGHTS, json.dumps(facts.weights, default=str))
        self._compare_with(facts)

    def open_detector(self) -> None:
        """Compare with the detector and the weights that the app has last used, if they can be read."""
        with suppress(OSError, ValueError):
            facts = self._facts_of(read_outline(self.detector_file))
            with suppress(FileNotFoundError):  # release 0.7.0 keeps no note
                facts = facts._replace(weights=json.loads((self.folder / HIDDEN / WEIGHTS).read_bytes()))
            self._compare_with(facts)

    def _facts_of(self, detector: Detector) -> RunFacts:
        args = self.arguments(self.detector_file)
        return run_facts(args, shell.load_model(args.ckpt, "cpu"), [], detector, Names(detector.names))

    def _compare_with(self, facts: RunFacts) -> None:
        self._run_of = cache(lambda video: facts.for_video(list(video)).digest())

    def run_of(self, video: Path, deadline: float | None) -> str | None:
        """Tell the batch's run without keyframes; None without a detector, or if the video is gone.

        Raises TimeoutError if the video has not been hashed by the deadline, a time of ``monotonic``.
        """
        if self._run_of is None or (stamp := stamp_of(video)) is None:
            return None
        result = self.of(video)
        tracked_as = (result and result.tracked_as) or self._stored_name(video)
        key = video, stamp, tracked_as
        if key not in self._fingerprints:
            self._fingerprints[key] = self._hashing.submit(video_facts, self.folder, tracked_as, [video])
        future = self._fingerprints[key]
        if future.exception(deadline and max(0, deadline - time.monotonic())):
            return None
        return self._run_of(tuple(future.result()))

    def state_of(self, video: Path, done: WorkDone, deadline: float | None = None) -> State:
        """Tell a video's state as of the last scan."""
        try:
            state = self._progress_of(video, done, deadline)
        except TimeoutError:
            return State.CHECKING
        return State.FAILED if state is not State.DONE and self.failure_of(video) else state

    def _progress_of(self, video: Path, done: WorkDone, deadline: float | None) -> State:
        result = self.of(video)
        if result is not None and result.is_detected:
            if done.result == result.identity and done.detected < 1:  # as when its points were removed
                return State.PARTLY if done.detected else State.UNTRACKED
            if result.contents.is_finished:
                is_present = self.run_of(video, deadline) in (None, result.origin)
                return State.DONE if is_present else State.OUTDATED
        is_inherited = result is not None and not result.is_detected and not done.has_points
        if done.detected == 1 or done.is_clicked or is_inherited:
            if self._run_of is not None:
                return State.OUTDATED
            in_file = result is None or result.is_finished
            is_finished = in_file if done.is_finished is None or is_inherited else done.is_finished
            return State.DONE if is_finished else State.PARTLY
        is_begun = self.journals and self.run_of(video, deadline) in self.journals
        return State.PARTLY if result or done.detected or is_begun else State.UNTRACKED
