"""The batch of ``retracker track``, run for the browser app in a process of its own."""

import logging
import multiprocessing
import os
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from threading import Thread
from time import monotonic
from typing import Any, NamedTuple

import torch

from retracker import host, shell
from retracker.media.files import folded
from retracker.study.batch.forecast import Forecast
from retracker.study.batch.many_videos import Batch
from retracker.study.batch.one_video import Outcome
from retracker.study.batch.options import TrackOptions
from retracker.study.project.listing import KeyframeRows
from retracker.study.project.saved_study import study_root
from retracker.study.results.following import planned_names
from retracker.study.results.inputs import Video

REPORT_EVERY_S = 0.3
NICENESS = 5  # labelling and reviewing come first
FAILED = "tracking failed; the app's terminal says why"

log = logging.getLogger(__name__)


class Report(NamedTuple):
    """How far a batch has come, by the numbers of its videos."""

    shares: Mapping[int, float]  # of those that are being tracked
    ended: Mapping[int, str]  # with the state of their outcome
    seconds_left: float | None


class BatchProcess:
    """Tracks videos through their keyframes. If the app ends in any way, it saves its state and stops."""

    def __init__(
        self, args: TrackOptions, keyframes: Mapping[Path, KeyframeRows], others: list[Path]
    ) -> None:
        """``others`` are videos that are not to be tracked, but whose results need names of their own."""
        self._numbers = {video: n for n, video in enumerate(keyframes)}
        self._report = Report({}, {}, None)
        self._is_cancelled = False
        context = multiprocessing.get_context("spawn")  # the server's threads would not survive a fork
        reports, sending = context.Pipe(duplex=False)
        waiting, self._lifeline = context.Pipe(duplex=False)
        process = context.Process(target=_run, args=(args, keyframes, others, sending, waiting))
        process.start()
        sending.close()
        waiting.close()
        self._listener = Thread(target=self._listen, args=(process, reports), name="batch", daemon=True)
        self._listener.start()

    @property
    def active(self) -> bool:
        return self._listener.is_alive()

    @property
    def has_work(self) -> bool:
        return self.active and len(self._report.ended) < len(self._numbers)

    @property
    def seconds_left(self) -> float | None:
        return self._report.seconds_left if self.active else None

    def condition_of(self, video: Path) -> tuple[str, float] | None:
        """Tell a video's condition as a job would, and its share that is tracked; None if it has no part."""
        if (n := self._numbers.get(video)) is None:
            return None
        is_active = self.active  # before the report: once it has ended, the last one is there
        shares, ended, _ = self._report
        if ended.get(n) in ("tracked", "done before"):
            return "done", 1.0
        if n not in ended and is_active:
            return "running" if n in shares else "waiting", shares.get(n, 0.0)
        has_failed = ended[n] == "failed" if n in ended else not self._is_cancelled
        return "failed" if has_failed else "cancelled", 0.0

    def cancel(self) -> None:
        self._is_cancelled = True
        self._lifeline.close()

    def close(self) -> None:
        """Stop, and wait until the state is saved."""
        if self.has_work:
            log.warning("saving the state of the videos that are being tracked")
        self.cancel()
        self._listener.join()

    def _listen(self, process: Any, reports: Any) -> None:
        with reports, suppress(EOFError, OSError):
            while True:
                self._report = reports.recv()
        process.join()


@dataclass
class AppBatch(Batch):
    """A batch whose videos each have their own keyframes."""

    keyframes: Mapping[Path, KeyframeRows] = field(default_factory=dict)
    ended: dict[int, str] = field(default_factory=dict)

    def args_for(self, video: Video) -> TrackOptions:
        rows = torch.tensor(self.keyframes[Path(video.where)], dtype=torch.float64).reshape(-1, 4)
        return replace(super().args_for(video), given_keyframes=rows)

    def finish(self, index: int, outcome: Outcome) -> None:
        super().finish(index, outcome)
        self.ended[index] = outcome.state

    def report(self) -> Report:
        if self.forecast is None:
            return Report({}, self.ended, None)
        return Report(self.forecast.shares_tracked(), self.ended, self.forecast.seconds_left())


def _run(
    args: TrackOptions,
    keyframes: Mapping[Path, KeyframeRows],
    others: list[Path],
    reports: Any,
    lifeline: Any,
) -> None:
    host.tolerate_any_text()
    if sys.platform != "win32":
        os.nice(NICENESS)
    videos = [Video(str(path)) for path in keyframes]
    names = planned_names(list(map(str, [*keyframes, *others])), args.out, study_root(args.out))
    batch = AppBatch(args, videos, names[: len(videos)], frozenset(map(folded, names)), keyframes=keyframes)
    reported_at = monotonic()

    def stop() -> int:
        """The batch asks at every frame, so this also reports."""
        nonlocal reported_at
        with suppress(OSError):  # the app is gone
            if monotonic() - reported_at >= REPORT_EVERY_S:
                reported_at = monotonic()
                reports.send(batch.report())
            if not lifeline.poll():
                return signalled()
        return host.STOPPED

    def track_all() -> None:
        if len(videos) == 1:  # for which the command has only its progress bar
            batch.forecast = Forecast([batch.workload(0)], 1)
        if not stop():
            batch.track_all(stop)

    with shell.interruptible() as signalled:
        shell.exit_code("retracker demo", track_all)
    with suppress(OSError):
        reports.send(batch.report())
