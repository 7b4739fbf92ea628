"""Several videos at once, each in a process of its own."""

import io
import multiprocessing
import signal
import sys
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from multiprocessing.connection import wait
from typing import Any

import cv2
import torch

from retracker import host, shell
from retracker.media.sources import Window
from retracker.memory import FUSED_POSITION_BYTES, free_memory
from retracker.shell import Stop
from retracker.study.results.inputs import Video, is_live

# What a job takes at its peak, rounded up: the program and some hundred points, the copies of a frame, and
# the tracks of 30 points with keyframes.
JOB_BYTES, PIXEL_BYTES, FRAME_BYTES = 2**30, 200, 30 * FUSED_POSITION_BYTES
JOB_FRAMES = 50  # fewer are not worth a process
PROBED_PER_CORE = 4  # videos that are looked at to choose the number of jobs
POLL_S = 0.1


def default_num_jobs(videos: Sequence[Video], window: Window, device: torch.device) -> int:
    """As many as the cores, the CPU quota and the memory allow, and as the videos keep busy.

    One process uses several cores less well than a process for each does.
    """
    cores = host.num_granted_cores()
    if min(cores, len(videos)) == 1 or device.type != "cpu" or any(is_live(video.where) for video in videos):
        return 1
    probed = videos[: PROBED_PER_CORE * cores]
    lengths, areas = [1], [0]
    for video in probed:
        with suppress(ValueError, OSError):  # it is named when its turn comes
            source = video.open(window, None)
            height, width = source.size()
            areas.append(height * width)
            lengths.append(source.declared() or JOB_FRAMES)
    num_frames = sum(lengths) * len(videos) / len(probed)
    busy = round(num_frames / max(*lengths, JOB_FRAMES))  # the others would wait for the longest video
    fitting = free_memory() // (JOB_BYTES + PIXEL_BYTES * max(areas) + FRAME_BYTES * max(lengths))
    return max(1, min(cores, len(videos), busy, fitting))


def in_jobs[Outcome](
    work: Callable[[int, Stop], Outcome], titles: Sequence[str], num_jobs: int, stop: Stop, *, on_cpu: bool
) -> Iterator[tuple[int, Outcome | ChildProcessError]]:
    """Call ``work`` with the number of each title; yields that and its outcome, or why its process died.

    Nothing is begun once ``stop`` says so. In a process, what ``work`` prints follows its title.
    """
    threads = max(1, min(torch.get_num_threads(), host.num_granted_cores() // num_jobs))
    if num_jobs > 1:
        yield from _Pool(work, titles, threads, on_cpu=on_cpu).run(num_jobs, stop)
        return
    torch.set_num_threads(threads)
    for index in range(len(titles)):
        yield index, work(index, stop)
        if stop():
            return


class _Pool:
    """Unlike the standard library's pools, it goes on when a process dies, and tells whose work that was."""

    def __init__(self, work: Callable, titles: Sequence[str], threads: int, *, on_cpu: bool) -> None:
        # A fork saves seconds of importing. CUDA and OpenMP's threads do not survive one.
        method = host.worker_start_method() if on_cpu and threads == 1 else "spawn"
        self._context: Any = multiprocessing.get_context(method)
        self._stop_code = self._context.RawValue("i", 0)
        self._arguments = (work, titles, threads, self._stop_code)
        self._waiting = deque(range(len(titles)))
        self._processes: dict[Any, Any] = {}  # by their pipes
        self._busy: dict[Any, int] = {}  # the number that each is working on

    def run(self, num_jobs: int, stop: Stop) -> Iterator[tuple[int, Any]]:
        try:
            while self._busy or self._has_work():
                while len(self._busy) < num_jobs and self._has_work():
                    self._hand_over(self._start())
                ready = _readable(list(self._busy))
                self._stop_code.value = self._stop_code.value or stop()
                yield from map(self._collect, ready)
        finally:
            for pipe, process in self._processes.items():
                process.kill()  # it is idle, unless Ctrl-C was pressed twice
                process.join()
                pipe.close()

    def _has_work(self) -> bool:
        return bool(self._waiting) and not self._stop_code.value

    def _start(self) -> Any:
        pipe, other_end = self._context.Pipe()
        process = self._context.Process(target=_serve, args=(other_end, *self._arguments))
        process.start()
        other_end.close()
        self._processes[pipe] = process
        return pipe

    def _hand_over(self, pipe: Any) -> None:
        self._busy[pipe] = self._waiting.popleft()
        with suppress(OSError):  # it has died, which ``_collect`` finds
            pipe.send(self._busy[pipe])

    def _collect(self, pipe: Any) -> tuple[int, Any]:
        index = self._busy.pop(pipe)
        try:
            outcome = pipe.recv()
        except EOFError, OSError:
            self._processes[pipe].join()
            code = self._processes[pipe].exitcode
            how = f"was killed by signal {-code}; if memory ran out, lower --jobs" if code < 0 else "failed"
            return index, ChildProcessError(f"its process {how}")
        if self._has_work():
            self._hand_over(pipe)
        return index, outcome


def _serve(pipe: Any, work: Callable, titles: Sequence[str], threads: int, stop_code: Any) -> None:
    """Work on the numbers that come through the pipe. If any process is told to stop, all do."""
    torch.set_num_threads(threads)
    cv2.setNumThreads(threads if threads > 1 else 0)
    parent = multiprocessing.parent_process()
    assert parent is not None
    with suppress(KeyboardInterrupt, EOFError, BrokenPipeError), shell.interruptible() as signalled:
        host.die_with_parent(signal.SIGTERM)

        def stop() -> int:
            if code := signalled() or (0 if parent.is_alive() else host.STOPPED):
                stop_code.value = code
            return stop_code.value

        while (has_number := _readable([pipe])) or not stop():
            if has_number:
                index = pipe.recv()
                with _titled(titles[index]):
                    outcome = work(index, stop)
                pipe.send(outcome)


def _readable(pipes: list[Any]) -> list[Any]:
    """Wait briefly for pipes that have a message or are closed."""
    try:
        return wait(pipes, POLL_S)
    except InterruptedError:  # on Windows Ctrl-C ends the wait, even if it is handled
        return []


@contextmanager
def _titled(title: str) -> Iterator[None]:
    """Put a title before all that is printed, because the lines of several jobs mingle."""
    stream = sys.stdout

    class Titled(io.TextIOBase):
        encoding = stream.encoding

        def write(self, text: str) -> int:
            with redirect_stdout(stream):
                shell.say("\n".join(f"[{title}] {line}" for line in text.splitlines()))
            return len(text)

    with redirect_stdout(Titled()):  # type: ignore[type-var]
        yield
