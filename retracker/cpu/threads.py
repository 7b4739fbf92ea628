"""Dividing torch's threads among the workers of a pool."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from functools import partial
from threading import Barrier, Thread, local
from typing import Any

import cv2
import torch

from retracker.host import num_granted_cores

SMALLEST_PART = 15_000_000  # products that are worth waking a thread for
# ``divided``: it has only a share of torch's ``usual`` threads. ``helpers`` are a pool and its size.
_this_thread = local()


def keep_to_quota() -> None:
    """Take no more threads than a CPU quota keeps busy: libraries count the cores of the whole host."""
    cores = num_granted_cores()
    if torch.get_num_threads() > cores:
        torch.set_num_threads(cores)
    if cv2.getNumThreads() > cores:
        cv2.setNumThreads(cores)


def spare_threads() -> int:
    """How many of torch's threads this thread may divide: a share is not divided again."""
    return 1 if getattr(_this_thread, "divided", False) else torch.get_num_threads()


@contextmanager
def meanwhile[Result](work: Callable[[], Result], in_thread: bool) -> Iterator[Callable[[], Result]]:
    """Yields what returns the result of ``work``, which runs beside the block if a thread can be spared."""
    if not in_thread or spare_threads() == 1:
        yield work
        return
    with ThreadPoolExecutor(1) as pool:
        yield submit_to(pool, work).result


@contextmanager
def threads_for_kernels() -> Iterator[None]:
    """Hand torch's threads to ``in_parts``. Its own would keep the cores busy while they wait for work."""
    threads = spare_threads()
    if threads == 1:
        yield
        return
    with ThreadPoolExecutor(threads - 1) as pool, own_threads(1, threads):
        _this_thread.helpers = pool, threads - 1
        try:
            yield
        finally:
            del _this_thread.helpers


def in_parts[Result](work: Callable[[slice], Result], count: int, products: int) -> list[Result]:
    """Work on ``count`` things, which takes so many ``products``.

    Within ``threads_for_kernels``, work that is worth it is done in equal parts, side by side.
    """
    if products < 2 * SMALLEST_PART or not hasattr(_this_thread, "helpers"):
        return [work(slice(0, count))]
    pool, helpers = _this_thread.helpers
    size = -(-count // min(helpers + 1, products // SMALLEST_PART))
    first, *others = (slice(start, min(start + size, count)) for start in range(0, count, size))
    futures = [submit_to(pool, work, part) for part in others]
    return [work(first), *(future.result() for future in futures)]


@contextmanager
def divided_threads(own: int, workers: int, each: int) -> Iterator[Callable[..., Future]]:
    """``submit`` of a pool whose workers have ``each`` of torch's threads, while this one has ``own``."""
    threads = torch.get_num_threads()
    ready = Barrier(workers)

    def prepare() -> None:
        torch.get_num_threads()  # else the first computation in this thread would set the usual number
        torch.set_num_threads(each)
        _this_thread.divided = True
        ready.wait()  # so each worker comes here once

    with ThreadPoolExecutor(workers) as pool:
        try:
            try:
                wait([pool.submit(prepare) for _ in range(workers)])
            except RuntimeError:  # the interpreter is ending
                ready.abort()
            with own_threads(own, threads):
                yield partial(submit_to, pool)
        finally:
            ready.abort()
            pool.shutdown(wait=False, cancel_futures=True)  # after an error or Ctrl-C
            torch.set_num_threads(threads)


@contextmanager
def own_threads(count: int, usual: int) -> Iterator[None]:
    """So many of torch's threads for this thread alone; all others keep the ``usual`` number."""
    try:
        _take_threads(count, usual)
        yield
    finally:
        _this_thread.divided, _this_thread.usual = False, 0
        torch.set_num_threads(usual)


def single_threaded_pool(workers: int) -> ThreadPoolExecutor:
    """A pool in whose workers torch starts no further threads."""
    usual = getattr(_this_thread, "usual", 0) or torch.get_num_threads()
    return ThreadPoolExecutor(workers, initializer=_take_threads, initargs=(1, usual))


def _take_threads(count: int, usual: int) -> None:
    _this_thread.divided, _this_thread.usual = True, usual
    torch.get_num_threads()  # else the first computation in this thread would set the usual number
    torch.set_num_threads(count)
    # The latest number is also that of threads to come, such as a server's: it stays what it was.
    reset = Thread(target=torch.set_num_threads, args=(usual,))
    reset.start()
    reset.join()


def submit_to(pool: ThreadPoolExecutor, work: Callable[..., Any], *args: object) -> Future:
    """Run ``work`` in the pool, or here if the interpreter is ending: then pools take no more."""
    try:
        return pool.submit(work, *args)
    except RuntimeError:
        done: Future = Future()
        done.set_result(work(*args))
        return done
