"""The one progress bar, of the commands, of Python's functions and of fitting."""

import multiprocessing
import re
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from datetime import timedelta
from enum import IntEnum
from operator import length_hint
from typing import NamedTuple, TextIO

from rich.console import Console
from rich.markup import escape
from rich.progress import BarColumn, MofNCompleteColumn, Progress

from retracker.heartbeat import note_output, note_progress

LINE_EVERY = 30.0  # s, where there is no terminal for a bar
WARM_UP = 2  # steps that say nothing about the speed: loops and graphs are compiled in them
PERCENT = "%"  # the unit of a share, whose total goes without saying
CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")  # characters, but for tab and newline


class Stage(IntEnum):
    """A part of the work on a video that has a bar of its own."""

    TRACKING = 0
    CHECKING = 1
    DRAWING = 2


class Measurement(NamedTuple):
    """What the bar of a stage knows after a step."""

    stage: Stage
    total: int  # steps; 0 if that is not known
    done: int  # also by an earlier run
    timed: int  # the steps that took these seconds
    seconds: float
    has_bar: bool = False  # else only lines are printed


Observer = Callable[[Measurement], str]  # returns a remark to stand beside the bar
# Like the stream that bars are written to, it belongs to their surroundings, and not to the work they show.
_OBSERVER: ContextVar[Observer] = ContextVar("observer", default=lambda _: "")
_TITLE: ContextVar[str] = ContextVar("title", default="")


@contextmanager
def titled(title: str) -> Iterator[None]:
    """Mark this thread's work as one of several that share the terminal: it has a title, and no bars."""
    token = _TITLE.set(title)
    try:
        yield
    finally:
        _TITLE.reset(token)


def with_title(text: str) -> str:
    """Put the title of this thread's work, if it has one, before each line."""
    title = _TITLE.get()
    return "\n".join(f"[{title}] {line}" for line in text.splitlines()) if title else text


@contextmanager
def observed_by(observer: Observer) -> Iterator[None]:
    """Tell an observer of each step of the stages that this thread begins meanwhile."""
    token = _OBSERVER.set(observer)
    try:
        yield
    finally:
        _OBSERVER.reset(token)


@contextmanager
def progress_bar(
    title: str,
    total: int | None,
    unit: str = "items",
    waiting: str = "",
    earlier: int = 0,
    *,
    always: bool = False,
    stage: Stage | None = None,
) -> Iterator[Callable[[], None]]:
    """A bar on stderr with its speed and the time left, or a line now and then if that is no terminal.

    Yields what to call after each step. ``waiting`` is shown until there is a speed. ``earlier`` steps
    of the total are done already. With ``always``, as a caller asks for it, there is a bar also without a
    terminal, and it stays. It is text, so that notebooks need no widgets. The steps of a ``stage`` can be
    observed.
    """
    console = Console(stderr=True, force_terminal=always or None, force_jupyter=False)
    is_job = multiprocessing.parent_process() is not None or bool(_TITLE.get())  # jobs share their terminal
    has_bar = always or (console.is_terminal and not is_job)
    columns = "{task.description}", BarColumn(), MofNCompleteColumn(), "{task.fields[speed]}"
    started = reported = time.monotonic()
    done = 0
    observe = _OBSERVER.get()
    with Progress(
        *columns,
        console=console,
        disable=not has_bar,
        transient=not always,
        redirect_stdout=not always,
        redirect_stderr=not always,
    ) as progress:
        task = progress.add_task(escape(title), total=total, completed=earlier, speed=waiting)

        def step() -> None:
            nonlocal started, reported, done
            done, now, speed = done + 1, time.monotonic(), waiting
            if done <= WARM_UP:
                started = now
            else:
                rate = (done - WARM_UP) / max(now - started, 1e-9)
                speed = describe_speed(rate, unit, total - earlier - done if total else None)
            remark = ""
            if stage is not None:
                timed = max(0, done - WARM_UP)
                remark = observe(
                    Measurement(stage, total or 0, earlier + done, timed, now - started, has_bar)
                )
            progress.update(task, advance=1, speed=speed + remark)
            count = f"{earlier + done} {unit}" + ("" if total is None or unit == PERCENT else f" of {total}")
            note_progress(f"{title}: {count}")
            if not has_bar and now - reported >= LINE_EVERY:
                write_line(sys.stderr, f"{title}: {count}{speed and ', '}{speed}")
                reported = now

        yield step
        note_progress("")


def describe_speed(rate: float, unit: str, num_left: int | None) -> str:
    left = "" if num_left is None else f", {timedelta(seconds=round(max(0, num_left) / rate))} left"
    return f"{rate:.1f} {unit}/s{left}"


@contextmanager
def share_bar(title: str, *, always: bool = False) -> Iterator[Callable[[float], None]]:
    """As ``progress_bar``, for work that reports the share of it that is done."""
    with ExitStack() as stack:
        step: Callable[[], None] | None = None
        shown = 0

        def report(share: float) -> None:
            nonlocal step, shown
            if step is None:  # what was done or skipped before says nothing of the speed
                shown = int(100 * share)
                step = stack.enter_context(progress_bar(title, 100, PERCENT, earlier=shown, always=always))
            while shown < int(100 * share):
                step()
                shown += 1

        yield report


def with_progress[Item](
    items: Iterable[Item],
    title: str,
    total: int | None = None,
    unit: str = "frames",
    *,
    always: bool = False,
    stage: Stage | None = None,
) -> Iterator[Item]:
    """Iterate with a progress bar."""
    with progress_bar(
        title, total or length_hint(items) or None, unit, always=always, stage=stage
    ) as progress:
        for item in items:
            yield item
            progress()


def write_line(stream: TextIO, line: str) -> None:
    line = CONTROL.sub(lambda found: repr(found[0])[1:-1], line)  # in a name, they would steer the terminal
    with suppress(OSError):  # a closed pipe or a full log must not cost the work
        stream.write(f"{line}\n")
        stream.flush()
    note_output()
