"""All that tracking computes of a frame before it looks at any point; for videos, ahead of time."""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import cache
from math import log2

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.cpu.accelerate import is_twin
from retracker.cpu.threads import divided_threads
from retracker.media.resizing import Size, resize, resize_bytes, working_size, zoom
from retracker.media.sources import Frame
from retracker.models.tracker import ReTracker
from retracker.tracking.alignment import grey
from retracker.tracking.flow import GridFlow, grid_flow
from retracker.tracking.groups import GreyLevel
from retracker.types import FeaturePyramid

SMALLEST = 200  # px: the square root of the area to which even the smallest films are enlarged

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


def tracking_size(net: ReTracker, size: Size, image_size: float | int | None) -> Size:
    """The size at which a net tracks through frames of ``size``: about ``image_size ** 2`` pixels.

    None: the net's own, but small films are enlarged no more than ``net.most_enlarged`` times, or to
    ``SMALLEST`` where that is more (docs/study.md, "Small videos").
    """
    if not image_size:
        image_size = net.image_size
        if net.most_enlarged is not None:
            image_size = min(image_size, max(SMALLEST, net.most_enlarged * (size[0] * size[1]) ** 0.5))
    return working_size(*size, image_size)


def zoomed_size(small: Size, finest: Size, most: float) -> tuple[Size, float]:
    """The working size enlarged ``most`` times, but not beyond the finest size; and by what factor."""
    factor = (finest[0] * finest[1] / (small[0] * small[1])) ** 0.5
    if factor > most:
        return (round(most * small[0]), round(most * small[1])), most
    # In narrow frames, rounding to whole px leaves no one factor that fits both axes.
    fits = abs(max(finest) / factor - max(small)) < 1
    return (finest, factor) if factor > 1 and fits else (small, 1.0)


def pyramid_sizes(small: Size, finest: Size) -> list[Size]:
    """The working size, then doublings up to the finest, if that is larger."""
    growth = finest[0] / small[0], finest[1] / small[1]
    doublings = max(0, round(log2(max(growth))))
    shares = [step / doublings for step in range(1, doublings + 1)]
    sizes = [(round(small[0] * growth[0] ** share), round(small[1] * growth[1] ** share)) for share in shares]
    return [small, *sizes]
