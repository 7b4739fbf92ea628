"""Positions, paths and speeds by a known length: hand-computed cases."""

import math

import pytest
import torch

from retracker.media.units import Scale, measure
from retracker.results import TrackResult

HEIGHT, METRES = 100, Scale(unit_per_px=1.0, unit="m")


def result_of(xy, *, hidden=(), times=None, fps=10.0):
    """One point."""
    tracks = torch.tensor(xy, dtype=torch.float32)[:, None]
    visible = torch.tensor([t not in hidden for t in range(len(xy))])[:, None]
    times = None if times is None else torch.tensor(times, dtype=torch.float64)
    return TrackResult(
        tracks=tracks, visible=visible, confidence=visible.float(), size=(HEIGHT, 200), fps=fps, times=times
    )


def close(found, expected):
    torch.testing.assert_close(found[:, 0], torch.tensor(expected).double(), equal_nan=True)


def test_a_runner_at_five_metres_a_second():
    scale = Scale.between((10.0, 50.0), (60.0, 50.0), 2.0, "m")  # 25 px are a metre
    motion = measure(result_of([[12.5 * t, 80] for t in range(6)]), scale)
    close(motion.xy, [[0.5 * t, 0.8] for t in range(6)])
    close(motion.speed, [5] * 6)
    close(motion.path, [0.5 * t for t in range(6)])
    assert list(motion.columns) == ["x_m", "y_m", "path_m", "speed_m_per_s"]


def test_a_point_that_vanishes_goes_straight_on_and_has_no_speed_meanwhile():
    motion = measure(result_of([[0, 0], [3, 4], [99, 99], [9, 12], [9, 12]], hidden=[2]), METRES)
    close(motion.speed, [50, 50, math.nan, 0, 0])
    close(motion.path, [0, 5, math.nan, 15, 15])


def test_speeds_follow_the_times_of_the_frames():
    times = [0.0, 0.1, 0.4, 0.5]
    close(measure(result_of([[100 * time, 0] for time in times], times=times), METRES).speed, [100] * 4)


def test_a_pendulum_swings_at_the_speed_of_its_formula():
    """Period 1.5 s, amplitude 60 px: at most 2 pi / 1.5 s * 60 px."""
    turn, fps = 2 * math.pi / 1.5, 60.0
    xy = [[100 + 60 * math.sin(turn * t / fps), 50] for t in range(180)]
    motion = measure(result_of(xy, fps=fps), Scale(unit_per_px=0.01, unit="m"))
    assert motion.speed.max().item() == pytest.approx(0.6 * turn, rel=0.005)
    assert motion.path[-1].item() == pytest.approx(8 * 0.6, rel=0.015)  # two periods; turns are cut a little


def test_noise_of_a_fast_camera_does_not_add_up():
    noise = 0.1 * torch.randn(1000, 2, generator=torch.Generator().manual_seed(0))
    motion = measure(result_of((50 + noise).tolist(), fps=250.0), METRES)
    assert motion.path[-1].item() < 15  # the steps add up to about 180


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: Scale.between((1.0, 1.0), (1.0, 1.5), 2.0, "m"), "at least 1 px apart"),
        (lambda: Scale.between((1.0, 1.0), (9.0, 1.0), -2.0, "m"), "positive length"),
        (lambda: Scale(unit_per_px=1.0, unit="feet"), "expected one of"),
        (lambda: measure(result_of([[1, 1]], fps=None), METRES), "times"),
    ],
)
def test_what_gives_no_scale_is_said(make, words):
    with pytest.raises(ValueError, match=words):
        make()


def test_wide_pixels_count_as_wide():
    scale = Scale.between((0.0, 0.0), (10.0, 0.0), 20.0, "cm", pixel_aspect=2.0)
    assert scale.unit_per_px == 1.0
    assert measure(result_of([[10, HEIGHT - 10]]), scale).xy.flatten().tolist() == [20.0, 10.0]
