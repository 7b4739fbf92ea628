"""Say what a run is doing whenever it has been silent for a while, so that nobody takes it for hung."""

import logging
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import timedelta

from rich.file_proxy import FileProxy

log = logging.getLogger(__name__)
SILENCE_S = 40.0  # longer than progress.LINE_EVERY, whose lines say more
POLL_S = 1.0


class Heartbeat(logging.Handler):
    """Knows what a run is doing and, as a handler of its log, when it last said something."""

    def __init__(self) -> None:
        super().__init__()
        self.phase = "starting"
        self.progress = ""
        self.started = time.monotonic()
        self.last_output = self.started

    def emit(self, _record: logging.LogRecord) -> None:
        self.last_output = time.monotonic()

    def check(self, now: float) -> None:
        """Log a line if the silence has lasted too long."""
        if isinstance(sys.stderr, FileProxy):  # a progress bar is on the screen
            self.last_output = now
        if now - self.last_output >= SILENCE_S:
            doing = f"{self.phase} ({self.progress})" if self.progress else self.phase
            log.info("%s, %s since the start", doing, timedelta(seconds=round(now - self.started)))
            self.last_output = now


_HEARTBEAT: ContextVar[Heartbeat | None] = ContextVar("heartbeat", default=None)


@contextmanager
def heartbeat() -> Iterator[Heartbeat]:
    """Watch this block from a thread, since a single step or a compilation can take minutes."""
    beat = Heartbeat()
    has_ended = threading.Event()

    def watch() -> None:
        while not has_ended.wait(POLL_S):
            beat.check(time.monotonic())

    thread = threading.Thread(target=watch, name="heartbeat", daemon=True)
    token = _HEARTBEAT.set(beat)
    logging.getLogger("retracker").addHandler(beat)
    thread.start()
    try:
        yield beat
    finally:
        has_ended.set()
        thread.join()
        logging.getLogger("retracker").removeHandler(beat)
        _HEARTBEAT.reset(token)


def note_phase(phase: str) -> None:
    """Name the work that begins, such as "loading the weights"."""
    if beat := _HEARTBEAT.get():
        beat.phase = phase
        beat.progress = ""


def note_progress(progress: str) -> None:
    """Say how far the present phase has come, such as "step 3 of 20"."""
    if beat := _HEARTBEAT.get():
        beat.progress = progress


def note_output() -> None:
    """Count a line that did not go through the log as the end of a silence."""
    if beat := _HEARTBEAT.get():
        beat.last_output = time.monotonic()
