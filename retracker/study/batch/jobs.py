"""Several processes that share out the videos, each on its device."""

import multiprocessing
import signal
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from multiprocessing.connection import wait
from typing import Any, NamedTuple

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
PROGRAM = "retracker track"

# Works on the numbers of videos of one kind, which it takes as it has room; yields each with its outcome.
type Work[Outcome] = Callable[[Iterator[int], Stop], Iterator[tuple[int, Outcome]]]


def default_num_jobs(videos: Sequence[Video], window: Window, devices: Sequence[torch.device]) -> int:
    """As many as the cores, the CPU quota and the memory allow, and as the videos keep busy; one for a GPU.

    One process uses several cores less well than a process for each does.
    """
    cores = host.num_granted_cores()
    if devices[0].type != "cpu":
        cores = min(cores, len(devices))
    if min(cores, len(videos)) == 1 or any(is_live(video.where) for video in videos):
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
    work_on: Callable[[torch.device], Work[Outcome]],
    kinds: Sequence[Hashable],
    devices: Sequence[torch.device],
    stop: Stop,
) -> Iterator[tuple[int, Outcome | ChildProcessError]]:
    """Work on videos of these kinds, with a job for each entry of ``devices``.

    Yields the number of each with its outcome, or with why its process died. Nothing is begun once ``stop``
    says so.
    """
    threads = max(1, min(torch.get_num_threads(), host.num_granted_cores() // len(devices)))
    waiting = _Waiting(kinds)
    if len(devices) > 1:
        yield from _Pool(work_on, waiting, devices, threads).run(stop)
        return
    torch.set_num_threads(threads)
    yield from _kind_by_kind(
        work_on(devices[0]), waiting.take(None), lambda like: None if stop() else waiting.take(like), stop
    )


def _kind_by_kind[Outcome](
    work: Work[Outcome], first: int | None, take: Callable[[int | None], int | None], stop: Stop
) -> Iterator[tuple[int, Outcome]]:
    while first is not None:
        yield from work(chain([first], iter(partial(take, first), None)), stop)
        first = take(None)


class _Waiting:
    """The numbers of the videos that no job has yet."""

    def __init__(self, kinds: Sequence[Hashable]) -> None:
        self._kinds = kinds
        self._queues: dict[Hashable, deque[int]] = {kind: deque() for kind in kinds}
        for index, kind in enumerate(kinds):
            self._queues[kind].append(index)

    def __bool__(self) -> bool:
        return any(self._queues.values())

    def take(self, like: int | None) -> int | None:
        """The next of the kind of a video, or with None of any kind."""
        queues = self._queues.values() if like is None else [self._queues[self._kinds[like]]]
        return next((queue.popleft() for queue in queues if queue), None)

    def put_back(self, index: int) -> None:
        self._queues[self._kinds[index]].appendleft(index)


class _Wants(NamedTuple):
    """A job's request for a video."""

    like: int | None


class _CannotBegin(NamedTuple):
    """What a job says if the model cannot be loaded on its device, as when another program fills that."""

    cause: str


@dataclass
class _Job:
    process: Any
    device: torch.device
    indices: list[int] = field(default_factory=list)  # that it is working on


class _Pool:
    """Unlike the standard library's pools, it goes on when a process dies, and tells whose work that was."""

    def __init__(
        self, work_on: Callable, waiting: _Waiting, devices: Sequence[torch.device], threads: int
    ) -> None:
        # A fork saves seconds of importing. CUDA and OpenMP's threads do not survive one.
        method = host.worker_start_method() if devices[0].type == "cpu" and threads == 1 else "spawn"
        self._context: Any = multiprocessing.get_context(method)
        self._stop_code = self._context.RawValue("i", 0)
        self._arguments = (work_on, threads, self._stop_code)
        self._waiting = waiting
        self._vacant = deque(devices)  # an entry for each job that has no process
        self._jobs: dict[Any, _Job] = {}  # by their pipes

    def run(self, stop: Stop) -> Iterator[tuple[int, Any]]:
        try:
            while self._has_work() or any(job.indices for job in self._jobs.values()):
                while self._vacant and self._has_work():
                    self._hand_over(self._start(self._vacant.popleft()), None)
                ready = _readable(list(self._jobs))
                self._stop_code.value = self._stop_code.value or stop()
                for pipe in ready:
                    yield from self._collect(pipe)
        finally:
            for pipe, job in self._jobs.items():
                job.process.kill()  # it is idle, unless Ctrl-C was pressed twice
                job.process.join()
                pipe.close()

    def _has_work(self) -> bool:
        return bool(self._waiting) and not self._stop_code.value

    def _start(self, device: torch.device) -> Any:
        pipe, other_end = self._context.Pipe()
        process = self._context.Process(target=_serve, args=(other_end, device, *self._arguments))
        process.start()
        other_end.close()
        self._jobs[pipe] = _Job(process, device)
        return pipe

    def _hand_over(self, pipe: Any, like: int | None) -> None:
        index = self._waiting.take(like) if self._has_work() else None
        if index is not None:
            self._jobs[pipe].indices.append(index)
        with suppress(OSError):  # it has died, which ``_collect`` finds
            pipe.send(index)

    def _collect(self, pipe: Any) -> list[tuple[int, Any]]:
        try:
            message = pipe.recv()
        except EOFError, OSError:
            job = self._retire(pipe)
            code = job.process.exitcode
            if code == 0 and self._stop_code.value:  # before it had read its last number
                return []
            how = f"was killed by signal {-code}; if memory ran out, lower --jobs" if code < 0 else "failed"
            return self._lose(job, f"its process {how}")
        if isinstance(message, _CannotBegin):
            return self._do_without(self._retire(pipe), message.cause)
        if isinstance(message, _Wants):
            self._hand_over(pipe, message.like)
            return []
        self._jobs[pipe].indices.remove(message[0])
        return [message]

    def _retire(self, pipe: Any) -> _Job:
        job = self._jobs.pop(pipe)
        job.process.join()
        pipe.close()
        return job

    def _lose(self, job: _Job, cause: str) -> list[tuple[int, Any]]:
        """Give up its videos, and let a new process take its place."""
        self._vacant.append(job.device)
        return [(index, ChildProcessError(cause)) for index in job.indices]

    def _do_without(self, job: _Job, cause: str) -> list[tuple[int, Any]]:
        """Leave its video to the other jobs, if there are any."""
        if not (self._jobs or self._vacant):
            return self._lose(job, cause)
        shell.complain(PROGRAM, f"a job on {job.device} cannot begin, so the others do its work: {cause}")
        for index in job.indices:
            self._waiting.put_back(index)
        return []


def _serve(pipe: Any, device: torch.device, work_on: Callable, threads: int, stop_code: Any) -> None:
    """Work on the numbers that come through the pipe. If any process is told to stop, all do."""
    torch.set_num_threads(threads)
    cv2.setNumThreads(threads if threads > 1 else 0)
    parent = multiprocessing.parent_process()
    assert parent is not None
    with suppress(KeyboardInterrupt), shell.interruptible() as signalled:
        host.die_with_parent(signal.SIGTERM)

        def stop() -> int:
            if code := signalled() or (0 if parent.is_alive() else host.STOPPED):
                stop_code.value = code
            return stop_code.value

        line = _Line(pipe, stop)
        first = line.receive()
        try:
            work = work_on(device)
        except shell.FAILURES as error:
            line.send(_CannotBegin(str(error)))
            return
        for message in _kind_by_kind(work, first, line.take, stop):
            line.send(message)


class _Line(NamedTuple):
    """A job's end of its pipe. It raises nothing if the parent is gone: the videos must still be saved."""

    pipe: Any
    stop: Stop

    def send(self, message: object) -> None:
        with suppress(OSError):
            self.pipe.send(message)

    def receive(self) -> int | None:
        with suppress(EOFError, OSError):
            while (has_number := _readable([self.pipe])) or not self.stop():
                if has_number:
                    return self.pipe.recv()
        return None

    def take(self, like: int | None) -> int | None:
        if self.stop():
            return None
        self.send(_Wants(like))
        return self.receive()


def _readable(pipes: list[Any]) -> list[Any]:
    """Wait briefly for pipes that have a message or are closed."""
    try:
        return wait(pipes, POLL_S)
    except InterruptedError:  # on Windows Ctrl-C ends the wait, even if it is handled
        return []
