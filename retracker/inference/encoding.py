"""All that tracking computes of a frame before it looks at any point; for videos, one frame ahead."""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import cached_property
from threading import Thread
from typing import Any

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.inference.frames import Size, pyramid_sizes, resize, zoomed_size
from retracker.inference.int8 import int8_available, int8_encoder, resize_int8
from retracker.inference.motion_layers import GridFlow, grid_flow
from retracker.inference.point_group import GreyLevel
from retracker.inference.subpixel import grey, zoom
from retracker.media.sources import Frame
from retracker.models.tracker import ReTracker
from retracker.types import FeaturePyramid

LARGE_BLOCK = 31 * 2**20  # bytes; glibc ignores those of 32 MiB and more


@dataclass(frozen=True, kw_only=True)
class EncodedFrame:
    """A frame's features for the network, and its grey values for the patches."""

    size: Size  # of the frame as given
    net_size: Size  # at which the network works on it
    features: FeaturePyramid
    grey_levels: tuple[GreyLevel, ...]
    flow_image: UInt8[Tensor, "h w"] | None  # grey, at the working size, if motion layers need optical flow
    flow: GridFlow | None = None  # since the previous frame, if it was computed ahead


class FrameEncoder:
    """Encodes frames; in 8 bits if the net asks for that and the processor can."""

    def __init__(self, net: ReTracker) -> None:
        self._net = net
        # Once so large a block has been freed, glibc keeps smaller ones. Else it may hand the feature maps
        # back to the system after each frame, and their page faults take a third of the time to encode one.
        torch.empty(LARGE_BLOCK, dtype=torch.uint8, device="cpu")

    @cached_property
    def _encode_int8(self) -> Callable[..., FeaturePyramid]:
        return int8_encoder(self._net)

    @torch.inference_mode()
    def __call__(self, frame: Frame, net_size: Size, finest: Size | None) -> EncodedFrame:
        """``finest``: the size up to which patches are aligned; None: they are not."""
        frame = frame.to(next(self._net.parameters()).device)
        int8 = self._net.int8 and frame.device.type == "cpu" and int8_available()
        levels = [] if finest is None else pyramid_sizes(net_size, finest)
        larger, fine_zoom = zoomed_size(net_size, finest or net_size, self._net.backbone.fine_zoom)
        sizes = {net_size, larger, *levels}
        images = resize_int8(frame, sizes) if int8 else {size: resize(frame, size) for size in sizes}
        fine = () if larger == net_size else (images[larger][None], fine_zoom)
        greys = [grey(images[size]) for size in levels]
        return EncodedFrame(
            size=(frame.shape[-2], frame.shape[-1]),
            net_size=net_size,
            features=(self._encode_int8 if int8 else self._net.encode)(images[net_size][None], *fine),
            grey_levels=tuple((x, zoom(net_size, (len(x), x.shape[1])).to(frame.device)) for x in greys),
            flow_image=greys[0].round().byte() if greys and self._net.motion_layers else None,
        )


def encode_ahead(
    encode: Callable[[Frame], EncodedFrame], frames: Iterable[tuple[int, Frame]], births: set[int]
) -> Generator[tuple[int, EncodedFrame | Frame], None, None]:
    """Numbered frames, from the first of ``births`` on encoded in a thread. Torch's threads are divided."""
    threads = torch.get_num_threads()
    own = max(1, threads // 4)  # to track is many small steps, which gain little from more
    pending: deque[tuple[int, Future]] = deque()
    born, previous = False, None

    def encode_with_flow(frame: Frame) -> EncodedFrame:
        nonlocal previous
        encoded = encode(frame)
        before, previous = previous, encoded.flow_image
        return (
            encoded
            if before is None or previous is None
            else replace(encoded, flow=grid_flow(before, previous))
        )

    with ThreadPoolExecutor(1) as pool:
        try:
            _run_in(pool, _use_threads, threads - own).result()
            torch.set_num_threads(own)
            # The latest number is also that of threads to come, such as a server's: it stays what it was.
            reset = Thread(target=torch.set_num_threads, args=(threads,))
            reset.start()
            reset.join()
            for t, frame in frames:  # read before the last one is waited for, so that the pool never idles
                born = born or t in births
                pending.append((t, _run_in(pool, encode_with_flow if born else lambda same: same, frame)))
                if len(pending) > 1:
                    number, encoding = pending.popleft()
                    yield number, encoding.result()
            yield from ((number, encoding.result()) for number, encoding in pending)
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
