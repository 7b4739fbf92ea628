"""Encoding a video's next frame in a thread, while the points of the one before are tracked."""

from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from threading import Thread
from typing import Any, TypeVar

import torch

from retracker.media.sources import Frame

Encoded = TypeVar("Encoded")


def encode_ahead(
    encode: Callable[[Frame], Encoded], frames: Iterable[tuple[int, Frame]], births: set[int]
) -> Generator[tuple[int, Encoded | Frame], None, None]:
    """Numbered frames, from the first of ``births`` on encoded. Torch's threads are divided meanwhile."""
    threads = torch.get_num_threads()
    own = max(1, threads // 4)  # to track is many small steps, which gain little from more
    ready: tuple[int, Encoded | Frame] | None = None
    born = False
    with ThreadPoolExecutor(1) as pool:
        try:
            _run_in(pool, _use_threads, threads - own).result()
            torch.set_num_threads(own)
            # The latest number is also that of threads to come, such as a server's: it stays what it was.
            reset = Thread(target=torch.set_num_threads, args=(threads,))
            reset.start()
            reset.join()
            for t, frame in frames:
                born = born or t in births
                encoding = _run_in(pool, encode, frame) if born else None
                if ready is not None:
                    yield ready
                ready = t, frame if encoding is None else encoding.result()
            if ready is not None:
                yield ready
        finally:
            torch.set_num_threads(threads)


def _use_threads(number: int) -> None:
    torch.get_num_threads()  # else the first computation in this thread would set the usual number
    torch.set_num_threads(number)


def _run_in(pool: ThreadPoolExecutor, work: Callable[..., Any], *args: object) -> Future:
    """Run ``work`` in the pool, or here if the interpreter is ending: then pools take no more."""
    try:
        return pool.submit(work, *args)
    except RuntimeError:
        done: Future = Future()
        done.set_result(work(*args))
        return done
