"""Derivatives, path lengths and angles of sampled positions, in which NaN stands for a gap."""

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

CHUNK_SIZE = 2**18  # samples of all the windows that are fitted at once


def derivative(
    values: Float[Tensor, "T N C"], times: Float[Tensor, " T"], window: int, order: int = 1
) -> Float[Tensor, "T N C"]:
    """The first or second derivative of a parabola that is fitted to ``window`` frames around each frame.

    This is a Savitzky-Golay filter that allows for uneven times. A window never reaches across a gap: near
    one, it is shifted to lie within the run of known frames. A run of two frames has a slope, but no second
    derivative.
    """
    known = values.isfinite().all(-1)
    before = _run_length(known)
    after = _run_length(known.flip(0)).flip(0)
    count = (before + 1 + after).clip(max=window)
    back = torch.maximum(before.clip(max=window // 2), count - 1 - after)  # frames of the window before t

    derivatives = torch.full_like(values, torch.nan)
    offsets = torch.arange(min(window, len(times)))
    for entries in (known & (count > order)).nonzero().split(max(1, CHUNK_SIZE // window)):
        t, n = entries.unbind(1)
        inside = offsets < count[t, n, None]  # M W
        frames = torch.where(inside, (t - back[t, n])[:, None] + offsets, t[:, None])
        elapsed = times[frames] - times[t, None]
        change = values[frames, n[:, None]] - values[t, n, None]
        weights = _parabola_weights(elapsed, inside, order)
        derivatives[t, n] = (weights[..., None] * change).sum(1)
    return derivatives


def _run_length(known: Bool[Tensor, "T N"]) -> Int[Tensor, "T N"]:
    """For how many frames in a row each point was known before; 0 in a gap."""
    frame = torch.arange(len(known))[:, None]
    last_gap = torch.where(known, -1, frame).cummax(0).values
    return (frame - last_gap - 1).clip(min=0)


def _parabola_weights(
    elapsed: Float[Tensor, "M W"], inside: Bool[Tensor, "M W"], order: int
) -> Float[Tensor, "M W"]:
    """The weights of the samples in a derivative, at time 0, of their least-squares parabola."""

    def total(terms: Float[Tensor, "M W"]) -> Float[Tensor, "M 1"]:
        return (terms * inside).sum(1, keepdim=True)

    # The polynomials 1, linear and quadratic are orthogonal on the samples, so each is fitted by itself.
    count = inside.sum(1, keepdim=True)
    centre = total(elapsed) / count
    linear = elapsed - centre
    spread = total(linear**2)
    skew = total(linear**3) / spread
    quadratic = linear**2 - skew * linear - spread / count
    curvature = torch.where(count > 2, quadratic / total(quadratic**2), 0.0)
    weights = 2 * curvature if order == 2 else linear / spread - curvature * (2 * centre + skew)
    return weights * inside


def path_length(
    xy: Float[Tensor, "T N 2"], speed: Float[Tensor, "T N"], times: Float[Tensor, " T"]
) -> Float[Tensor, "T N"]:
    """The distance that each point has travelled.

    It integrates the speed, which accumulates less noise than summing the steps between frames would. Across
    a gap, a point is taken to have moved in a straight line.
    """
    known = xy.isfinite().all(-1)
    frame = torch.arange(len(known))[:, None]
    last_known = torch.where(known, frame, -1).cummax(0).values.roll(1, 0)  # before each frame; -1: never
    last_known[:1] = -1
    previous = last_known.clip(min=0)
    straight = (xy - xy.take_along_dim(previous[..., None], 0)).norm(dim=-1)
    integrated = (speed + speed.gather(0, previous)) / 2 * (times[:, None] - times[previous])
    step = torch.where((last_known == frame - 1) & integrated.isfinite(), integrated, straight)
    step = step.where(known & (last_known >= 0), 0.0)
    return step.cumsum(0).where(known, torch.nan)


def joint_angle(xy: Float[Tensor, "T 3 2"]) -> Float[Tensor, " T"]:
    """The angle at the second of three points, from 0 to 180 degrees; NaN if an arm has no length."""
    first = torch.view_as_complex(xy[:, 0] - xy[:, 1])
    second = torch.view_as_complex(xy[:, 2] - xy[:, 1])
    turn = second * first.conj()
    return turn.angle().abs().rad2deg().where(turn.abs() > 0, torch.nan)


def direction(xy: Float[Tensor, "T 2 2"]) -> Float[Tensor, " T"]:
    """The direction from the first point to the second, in degrees from the x axis towards the y axis.

    It starts between -180 and 180, and keeps counting through full turns.
    """
    arm = torch.view_as_complex(xy[:, 1] - xy[:, 0])
    known = arm.abs() > 0
    wrapped = arm[known].angle().rad2deg()
    turns = (wrapped.diff(prepend=wrapped[:1]) / 360).round().cumsum(0)
    degrees = torch.full_like(arm.real, torch.nan)
    degrees[known] = wrapped - 360 * turns
    return degrees
