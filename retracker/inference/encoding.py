"""All that tracking computes of a frame before it looks at any point; for videos, ahead of time."""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import cache

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.inference.flow import GridFlow, grid_flow
from retracker.inference.frames import Size, pyramid_sizes, resize, resize_bytes, zoomed_size
from retracker.inference.kernels import divided_threads
from retracker.inference.point_group import GreyLevel
from retracker.inference.subpixel import grey, zoom
from retracker.inference.twin import is_twin
from retracker.media.sources import Frame
from retracker.models.tracker import ReTracker
from retracker.types import FeaturePyramid

AHEAD = 2  # frames that are encoded before they are tracked, at most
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


def encode_frame(net: ReTracker, frame: Frame, net_size: Size, finest: Size | None) -> EncodedFrame:
    """``finest``: the size up to which patches are aligned; None: they are not."""
    frame = frame.cpu() if is_twin(net) else frame.to(next(net.parameters()).device)
    levels = [] if finest is None else pyramid_sizes(net_size, finest)
    larger, fine_zoom = zoomed_size(net_size, finest or net_size, net.backbone.fine_zoom)
    sizes = {net_size, larger, *levels}
    images = resize_bytes(frame, sizes) if is_twin(net) else {size: resize(frame, size) for size in sizes}
    fine = () if larger == net_size else (images[larger][None], fine_zoom)
    greys = [grey(images[size]) for size in levels]
    return EncodedFrame(
        size=(frame.shape[-2], frame.shape[-1]),
        net_size=net_size,
        features=net.encode(images[net_size][None], *fine),
        grey_levels=tuple((x, zoom(net_size, (len(x), x.shape[1])).to(frame.device)) for x in greys),
        flow_image=greys[0].round().byte() if greys and net.motion_layers else None,
    )


@cache
def keep_freed_memory() -> None:
    """Once a large block has been freed, glibc keeps smaller ones. Else it may hand the feature maps back to
    the system after each frame, and their page faults take a third of the time to encode one."""
    torch.empty(LARGE_BLOCK, dtype=torch.uint8, device="cpu")


def encode_ahead(
    encode: Callable[[Frame], EncodedFrame], frames: Iterable[tuple[int, Frame]], births: set[int]
) -> Generator[tuple[int, EncodedFrame | Frame], None, None]:
    """Numbered frames, from the first of ``births`` on encoded in a thread. Torch's threads are divided."""
    threads = torch.get_num_threads()
    own = max(1, threads // 4)  # to track is many small steps, which gain little from more
    pending: deque[tuple[int, Future]] = deque()
    born, previous, awaited = False, None, -1

    def encode_with_flow(t: int, frame: Frame) -> EncodedFrame:
        """Whichever thread is ahead computes the flow."""
        nonlocal previous
        encoded = encode(frame)
        before, previous = previous, encoded.flow_image
        if before is None or previous is None or abs(t - awaited) < AHEAD:
            return encoded
        return replace(encoded, flow=grid_flow(before, previous))

    with divided_threads(own, workers=1, each=threads - own) as submit:
        for t, frame in frames:  # read before the last one is waited for, so that the pool never idles
            born = born or t in births
            pending.append((t, submit(encode_with_flow if born else lambda _, same: same, t, frame)))
            if len(pending) > AHEAD:
                awaited, encoding = pending.popleft()
                yield awaited, encoding.result()
        yield from ((t, encoding.result()) for t, encoding in pending)
