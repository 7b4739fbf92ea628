"""A cheap test of a network's claim that no point's result depends on the other points."""

from collections.abc import Iterator
from contextlib import contextmanager

import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from retracker.defaults import usual_defaults
from retracker.devices import same_random_numbers
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_tracker
from retracker.types import FeaturePyramid

NUM_FRAMES, SIDE_PX, NUM_POINTS = 4, 64, 24
GRAIN_PX, SPEED_PX = 4, 3  # of the frames' texture
# Equal shapes round alike, so ours agree to the bit. A part that picks some points out may differ by 1e-5.
TOLERANCE = 1e-4


@usual_defaults()
def check_independence(net: ReTracker) -> None:
    """Raise ValueError if a network states that its points are independent, and they are not.

    The points of the even slots are tracked through a few frames twice, with other points in between.
    """
    if not net.independent_points:
        return
    net = check_tracker(net).uncompiled()
    device = next(net.parameters()).device
    generator = torch.Generator().manual_seed(0)
    xy, other_xy = (SIDE_PX * torch.rand(2, 1, NUM_POINTS, 2, generator=generator)).to(device)
    other_xy[:, ::2] = xy[:, ::2]
    with trial_mode(device):
        frames = [net.encode(image[None].to(device)) for image in trial_video(generator)]
    first, second = (results_of_even_slots(net, frames, queries) for queries in (xy, other_xy))
    if not torch.allclose(first, second, rtol=0, atol=TOLERANCE, equal_nan=True):
        raise ValueError(
            "this network's points depend on each other, although it states that they are independent; "
            "set `independent_points = False` in the class of the part that lets them interact"
        )


def trial_video(generator: torch.Generator) -> UInt8[Tensor, "T 3 H W"]:
    """A texture whose halves slide apart. From the middle frame on, another one hides the left third."""
    noise = torch.rand(2, 3, SIDE_PX // GRAIN_PX, SIDE_PX // GRAIN_PX, generator=generator)
    texture, cover = (255 * F.interpolate(noise, scale_factor=GRAIN_PX, mode="bilinear")).byte()
    upper, lower = texture.chunk(2, dim=1)
    shifts = range(0, SPEED_PX * NUM_FRAMES, SPEED_PX)
    video = torch.stack([torch.cat([upper.roll(-x, 2), lower.roll(x, 2)], dim=1) for x in shifts])
    video[NUM_FRAMES // 2 :, ..., : SIDE_PX // 3] = cover[..., : SIDE_PX // 3]
    return video


def results_of_even_slots(
    net: ReTracker, frames: list[FeaturePyramid], xy: Float[Tensor, "1 N 2"]
) -> Float[Tensor, " numbers"]:
    """All that the network finds and remembers of these points, in all frames."""
    results: list[Tensor] = []
    state = None
    with trial_mode(xy.device):
        for t, features in enumerate(frames):
            born = torch.full_like(xy[..., 0], t == 0, dtype=torch.bool)
            found, state = net.step(features, state, xy, born, births=t == 0)
            results += [found.xy, found.confidence, found.cells, *found.coarse.tensors(), *state.tensors()]
    return torch.cat([x[:, ::2].float().flatten() for x in results])


@contextmanager
def trial_mode(device: torch.device) -> Iterator[None]:
    """Without gradients. A part that draws random numbers gets the same each time, and uses none up."""
    with torch.no_grad(), same_random_numbers(device):
        yield
