"""Work on the next frames of a video in threads, while the present one is tracked."""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future
from typing import Any

import torch

from retracker.backends.flow import FrameWithFlow, flow_between, shrunk, with_flow
from retracker.cpu.threads import divided_threads, single_threaded_pool, submit_to
from retracker.media.sources import Frame
from retracker.stages.frame import EncodedFrame
from retracker.tracking.online import AnyFrame, OnlineTracker

AHEAD = 2  # frames that are worked on before they are tracked, at most


def ahead_of(
    tracker: OnlineTracker, frames: Iterable[tuple[int, Frame]], births: set[int], num_points: int
) -> Generator[tuple[int, AnyFrame]]:
    """Numbered frames. From the first of ``births`` on, they come as far prepared as the backend gains by."""
    if tracker.dino_every == 1:  # else a frame's encoding needs the earlier frames
        if tracker.backend.frees_host and tracker.config.needs_flow:
            return flow_ahead(tracker, frames, births)
        if tracker.backend.gains_from_encoding_ahead() and num_points <= tracker.group_size:
            return encode_ahead(tracker, frames, births)
    return (pair for pair in frames)


def encode_ahead(
    tracker: OnlineTracker, frames: Iterable[tuple[int, Frame]], births: set[int]
) -> Generator[tuple[int, AnyFrame]]:
    """Frames that are encoded in a thread. Torch's threads are divided."""
    threads = torch.get_num_threads()
    for_tracking = max(1, threads // 4)  # tracking is many small steps, which gain little from more
    config = tracker.config.flow
    previous = None
    awaited = -1

    def encode_with_flow(t: int, frame: Frame) -> EncodedFrame:
        """Whichever thread is ahead computes the flow."""
        nonlocal previous
        encoded = tracker.encode(frame)
        assert isinstance(encoded, EncodedFrame)
        if abs(t - awaited) >= AHEAD:
            encoded = with_flow(encoded, previous, config)
        previous = encoded.flow_image
        return encoded

    with divided_threads(for_tracking, workers=1, each=threads - for_tracking) as submit:
        for awaited, encoding in _begun(lambda *given: submit(encode_with_flow, *given), frames, births):
            yield awaited, encoding.result()


def flow_ahead(
    tracker: OnlineTracker, frames: Iterable[tuple[int, Frame]], births: set[int]
) -> Generator[tuple[int, AnyFrame]]:
    """Frames with their optical flow. One thread shrinks a frame while another follows the one before."""
    config = tracker.config.flow
    latest: Future | None = None

    def with_its_flow(frame: Frame, previous: Future | None, current: Future) -> FrameWithFlow:
        _, image = current.result()
        flow = None if previous is None else flow_between(previous.result()[1], image, config)
        return FrameWithFlow(pixels=frame, flow_image=image, flow=flow)

    def begin(_t: int, frame: Frame) -> Future:
        nonlocal latest
        previous, latest = latest, submit_to(pool, shrunk, frame, tracker.working_size(frame))
        return submit_to(pool, with_its_flow, frame, previous, latest)

    with single_threaded_pool(AHEAD) as pool:
        for t, prepared in _begun(begin, frames, births):
            yield t, prepared.result()


def read_ahead[Item](items: Iterator[Item]) -> Generator[Item]:
    """The items of an iterator, such as decoded frames, which a thread takes before they are needed."""
    end: Any = object()
    with single_threaded_pool(1) as pool:
        pending = deque(submit_to(pool, next, items, end) for _ in range(AHEAD))
        while (item := pending.popleft().result()) is not end:
            pending.append(submit_to(pool, next, items, end))
            yield item


def _begun(
    begin: Callable[[int, Frame], Future], frames: Iterable[tuple[int, Frame]], births: set[int]
) -> Iterator[tuple[int, Future]]:
    """The work on each frame, once that on the next ones has begun. Frames before any birth need none."""
    pending: deque[tuple[int, Future]] = deque()
    any_born = False
    for t, frame in frames:  # read before the last one is waited for, so that the pool never idles
        any_born = any_born or t in births
        pending.append((t, begin(t, frame) if any_born else _done(frame)))
        if len(pending) > AHEAD:
            yield pending.popleft()
    yield from pending


def _done(frame: Frame) -> Future:
    future: Future = Future()
    future.set_result(frame)
    return future
