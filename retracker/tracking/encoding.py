"""All that tracking computes of a frame before it looks at any point; for videos, ahead of time."""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from dataclasses import replace
from functools import cache, partial
from math import log2

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.cpu.accelerate import is_accelerated, threads_to_encode, tracking_kernels
from retracker.cpu.threads import divided_threads, meanwhile
from retracker.geometry.coords import scale_factors
from retracker.media.resizing import Size, resize, resize_bytes, working_size
from retracker.media.sources import Frame
from retracker.models import ops
from retracker.models.network import takes_tokens
from retracker.stages.config import TrackingConfig
from retracker.stages.frame import EncodedFrame
from retracker.stages.motion.flow import GridFlow, grid_flow
from retracker.stages.motion.settings import FlowConfig
from retracker.stages.patches.alignment import grey
from retracker.stages.tracker import ReTracker
from retracker.types import FeatureLevel

SMALLEST = 200  # pixels: the square root of the area to which even the smallest videos are enlarged
AHEAD = 2  # frames that are encoded before they are tracked, at most
LARGE_BLOCK = 31 * 2**20  # bytes; glibc ignores those of 32 MiB and more


def encode_frame(
    net: ReTracker,
    frame: Frame,
    net_size: Size,
    finest: Size,
    config: TrackingConfig,
    previous: UInt8[Tensor, "h w"] | None = None,
    tokens: Tensor | None = None,
) -> EncodedFrame:
    """Resize a frame and encode it. ``finest`` is the size up to which patches are aligned.

    With the ``previous`` frame's ``flow_image``, the optical flow is computed, too.
    ``tokens`` stand for those of the backbone's frozen transformer, which then does not run.
    """
    device = next(net.parameters()).device
    grey_sizes = pyramid_sizes(net_size, finest) if config.patches.enabled else []
    larger, fine_zoom = zoomed_size(net_size, finest if grey_sizes else net_size, net.backbone.fine_zoom)
    sizes = {net_size, larger, *grey_sizes}
    if is_accelerated(net):
        images = resize_bytes(frame.cpu(), sizes)
    else:
        # A copy: the colours are kept for the next frame, for which the caller may reuse this one.
        on_device = frame.to(device, copy=True, memory_format=torch.contiguous_format)
        images = {size: resize(on_device, size) for size in sizes}

    def greys_and_flow() -> tuple[list[Tensor], Tensor | None, GridFlow | None]:
        with torch.inference_mode(), tracking_kernels():
            greys = [grey(images[size]) for size in grey_sizes]
            flow_image = flow_image_of(frame, greys[0]) if config.needs_flow else None
            return greys, flow_image, flow_between(previous, flow_image, config.flow)

    for_finest_level = () if larger == net_size else (images[larger][None], fine_zoom)
    searches_tokens = net.gate is not None and config.is_on("returns") and can_carry(net)
    with meanwhile(greys_and_flow, in_thread=is_accelerated(net) and previous is not None) as result:
        with threads_to_encode(net):
            if tokens is None and searches_tokens:
                tokens = net.backbone.frozen_tokens(ops.to_unit_range(images[net_size][None]))
            encode = net.encode if tokens is None else partial(net.encode, tokens=tokens)
            features = encode(images[net_size][None], *for_finest_level)
        greys, flow_image, flow = result()
    follows_spots = net.spotter is not None and config.is_on("spots")
    colours = images[grey_sizes[-1]].permute(1, 2, 0).contiguous() if follows_spots else None
    scales = [scale_factors(net_size, size, device) for size in grey_sizes]
    return EncodedFrame(
        size=(frame.shape[-2], frame.shape[-1]),
        net_size=net_size,
        features=features,
        grey_levels=tuple(zip(greys, scales, strict=True)),
        flow_image=flow_image,
        tokens=token_level(net, tokens) if searches_tokens else None,
        flow=flow,
        colours=colours,
    )


def can_carry(net: ReTracker) -> bool:
    """Whether the network has a frozen transformer, and takes its tokens from elsewhere."""
    return net.backbone.token_stride is not None and takes_tokens(net)


def token_level(net: ReTracker, tokens: Tensor | None) -> FeatureLevel:
    """The frozen transformer's tokens as a map of directions."""
    stride = net.backbone.token_stride
    assert tokens is not None and stride is not None
    directions = F.normalize(tokens.float(), dim=1).contiguous(memory_format=torch.channels_last)
    return FeatureLevel(map=directions, stride=stride, offset=stride / 2)


def with_flow(frame: EncodedFrame, previous: UInt8[Tensor, "h w"] | None, config: FlowConfig) -> EncodedFrame:
    """The frame with the optical flow since the ``previous`` one, unless it has that already."""
    if previous is not None and frame.flow is not None:
        return frame
    return replace(frame, flow=flow_between(previous, frame.flow_image, config))


def flow_between(
    previous: UInt8[Tensor, "h w"] | None, current: UInt8[Tensor, "h w"] | None, config: FlowConfig
) -> GridFlow | None:
    """None in the first frame, and without motion layers."""
    if previous is None or current is None:
        return None
    with tracking_kernels():
        return grid_flow(previous, current, config)


def flow_image_of(frame: Frame, values: Float[Tensor, "h w"]) -> UInt8[Tensor, "h w"]:
    """A frame's grey ``values`` as bytes on the host, which computes the flow for every device.

    A GPU would need 5,000 operators for the flow. Its grey values are computed again, so that nothing waits.
    """
    if not values.is_cpu:
        size = values.shape[0], values.shape[1]
        values = grey(resize_bytes(frame.cpu(), {size})[size])
    # NumPy rounds: torch would start threads of its own in the thread that computes the flow.
    return torch.from_numpy(np.rint(values.numpy()).astype(np.uint8))


def encode_ahead(
    encode: Callable[[Frame], EncodedFrame | Frame],
    frames: Iterable[tuple[int, Frame]],
    births: set[int],
    config: FlowConfig = FlowConfig(),
) -> Generator[tuple[int, EncodedFrame | Frame]]:
    """Numbered frames, from the first of ``births`` on encoded in a thread. Torch's threads are divided."""
    threads = torch.get_num_threads()
    for_tracking = max(1, threads // 4)  # tracking is many small steps, which gain little from more
    pending: deque[tuple[int, Future]] = deque()
    any_born = False
    previous = None
    awaited = -1

    def encode_with_flow(t: int, frame: Frame) -> EncodedFrame:
        """Whichever thread is ahead computes the flow."""
        nonlocal previous
        encoded = encode(frame)
        assert isinstance(encoded, EncodedFrame)
        if abs(t - awaited) >= AHEAD:
            encoded = with_flow(encoded, previous, config)
        previous = encoded.flow_image
        return encoded

    with divided_threads(for_tracking, workers=1, each=threads - for_tracking) as submit:
        for t, frame in frames:  # read before the last one is waited for, so that the pool never idles
            any_born = any_born or t in births
            pending.append((t, submit(encode_with_flow if any_born else lambda _, same: same, t, frame)))
            if len(pending) > AHEAD:
                awaited, encoding = pending.popleft()
                yield awaited, encoding.result()
        yield from ((t, encoding.result()) for t, encoding in pending)


@cache
def keep_freed_memory() -> None:
    """Once a large block has been freed, glibc keeps smaller ones. Else it may hand the feature maps back to
    the system after each frame, and their page faults take a third of the time to encode one."""
    torch.empty(LARGE_BLOCK, dtype=torch.uint8, device="cpu")


def tracking_size(net: ReTracker, size: Size, image_size: float | int | None) -> Size:
    """The size at which a network tracks through frames of ``size``: about ``image_size ** 2`` pixels.

    None is the network's own. Enlarging harms where there is little texture, so small videos are enlarged no
    more than ``net.most_enlarged`` times, or to ``SMALLEST`` where that is more.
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
    # In narrow frames, rounding to whole pixels leaves no one factor that fits both axes.
    fits = abs(max(finest) / factor - max(small)) < 1
    return (finest, factor) if factor > 1 and fits else (small, 1.0)


def pyramid_sizes(small: Size, finest: Size) -> list[Size]:
    """The working size, then doublings up to the finest, if that is larger."""
    growth = finest[0] / small[0], finest[1] / small[1]
    doublings = max(0, round(log2(max(growth))))
    shares = [step / doublings for step in range(1, doublings + 1)]
    sizes = [(round(small[0] * growth[0] ** share), round(small[1] * growth[1] ** share)) for share in shares]
    return [small, *sizes]
