"""Positions, velocities, accelerations and angles by a known length: hand-computed cases."""

import math
from dataclasses import replace

import pytest
import torch
from scipy.signal import savgol_filter

from retracker.media.units import Axes, Scale, measure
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


def leg():
    """The knee is straight, then bent by 45 and 90 degrees."""
    tracks = torch.tensor([[[50, 10], [50, 40], ankle] for ankle in ([50, 70], [80, 70], [80, 40])]).float()
    visible = torch.ones(3, 3, dtype=torch.bool)
    about = {"size": (HEIGHT, 200), "fps": 10.0, "names": ("hip", "knée", "ankle")}
    return TrackResult(tracks=tracks, visible=visible, confidence=visible.float(), **about)


def close(found, expected):
    torch.testing.assert_close(found[:, 0], torch.tensor(expected).double(), equal_nan=True)


def test_a_runner_at_five_metres_a_second():
    scale = Scale.between((10.0, 50.0), (60.0, 50.0), 2.0, "m")  # 25 px are a metre
    motion = measure(result_of([[12.5 * t, 80] for t in range(6)]), scale)
    close(motion.xy, [[0.5 * t, 0.8] for t in range(6)])
    close(motion.speed, [5] * 6)
    close(motion.path, [0.5 * t for t in range(6)])
    assert list(motion.columns)[:4] == ["x_m", "y_m", "path_m", "speed_m_per_s"]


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
    assert motion.speed[2:-2].max().item() == pytest.approx(0.6 * turn, rel=0.005)  # ends are one-sided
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
        (lambda: measure(replace(result_of([[1, 1]]), size=None)), "choose an origin"),
        (lambda: Axes(origin=(math.nan, 0.0)), "two finite numbers"),
        (lambda: Axes.through((5.0, 5.0), (5.0, 5.5)), "1 px away from the origin"),
        (lambda: measure(result_of([[1, 1]]), smoothing=1), "frames from 3 to 301, got 1"),
        (lambda: measure(result_of([[1, 1]]), fps=0.0), "positive number of frames per second"),
        (lambda: measure(leg(), angles=[("hip", "nee", "ankle")]), "no point 'nee': .* hip, knée, ankle"),
        (lambda: measure(leg(), angles=[("hip", "hip")]), "different points"),
        (lambda: measure(leg(), angles=[("hip",)]), "three points, or two"),
        (lambda: measure(replace(leg(), names=("a", "a", "b")), angles=[("a", "b")]), "2 points are called"),
        (lambda: measure(leg(), wrong=[("hip", 7, 9)]), "within 0 to 2, got 7 to 9"),
    ],
)
def test_what_cannot_be_measured_is_said(make, words):
    with pytest.raises(ValueError, match=words):
        make()


def test_wide_pixels_count_as_wide():
    scale = Scale.between((0.0, 0.0), (10.0, 0.0), 20.0, "cm", pixel_aspect=2.0)
    assert scale.unit_per_px == 1.0
    assert measure(result_of([[10, HEIGHT - 10]]), scale).xy.flatten().tolist() == [20.0, 10.0]


@pytest.mark.parametrize("smoothing", [None, 4, 9, 301])
def test_a_parabola_is_exact_at_uneven_times_up_to_its_ends_and_gaps(smoothing):
    times = [0, 0.25, 0.5, 1, 1.25, 1.5, 2, 2.25, 3, 3.5]
    throw = result_of([[3 * t, HEIGHT - 20 * t + 5 * t**2] for t in times], times=times, hidden=[5])
    motion = measure(throw, METRES, smoothing=smoothing)
    close(motion.velocity, [[math.nan] * 2 if t == 1.5 else [3, 20 - 10 * t] for t in times])
    close(motion.acceleration, [[math.nan] * 2 if t == 1.5 else [0, -10] for t in times])


def test_even_times_give_the_filter_of_savitzky_and_golay():
    noise = torch.randn(40, 2, generator=torch.Generator().manual_seed(0))
    curves = measure(result_of(noise.tolist()), smoothing=7).curves
    close(curves["vx"], savgol_filter(noise[:, 0].double(), 7, 2, deriv=1, delta=0.1))
    close(curves["ax"], savgol_filter(noise[:, 0].double(), 13, 2, deriv=2, delta=0.1))


def test_short_runs_have_no_velocity_or_no_acceleration():
    motion = measure(result_of([[0, 0], [1, 0], [2, 0], [3, 0]], hidden=[1]))
    close(motion.speed, [math.nan, math.nan, 10, 10])
    assert motion.acceleration.isnan().all()


@pytest.mark.parametrize(
    ("axes", "expected"),
    [
        (Axes(origin=(10.0, 50.0)), [3, 4]),
        (Axes(origin=(10.0, 50.0), flip_y=True), [3, -4]),
        (Axes(origin=(10.0, 50.0), tilt=90.0), [4, -3]),
        (Axes.through((10.0, 50.0), (40.0, 10.0)), [5, 0]),
    ],
)
def test_positions_count_in_the_chosen_axes(axes, expected):
    close(measure(result_of([[13, 46]]), axes=axes).xy, [expected])


def test_without_times_there_are_lengths_and_no_speeds():
    motion = measure(result_of([[0, 0], [3, 4], [6, 8]], fps=None), METRES)
    assert list(motion.columns) == ["x_m", "y_m", "path_m"] and motion.speed.isnan().all()
    close(motion.path, [0, 5, 10])


def test_rates_allow_for_skipped_frames():
    every_third = replace(result_of([[0, 0], [3, 0], [6, 0]]), frames=torch.tensor([3, 6, 9]))
    close(measure(every_third).speed, [30] * 3)  # 10 tracked frames a second
    close(measure(every_third, fps=240.0).speed, [240] * 3)


def test_a_wrong_stretch_spoils_no_other_frame():
    xy = [[99, 99] if t in (3, 4) else [t, 0] for t in range(8)]
    motion = measure(replace(result_of(xy), frames=torch.arange(10, 18)), wrong=[(0, 13, 14)])
    close(motion.speed, [10, 10, 10, math.nan, math.nan, 10, 10, 10])
    assert motion.tracks.visible[:, 0].tolist() == [t not in (3, 4) for t in range(8)]


def test_an_angle_stands_in_the_rows_of_its_vertex():
    columns = measure(leg(), angles=[("hip", "kne\u0301e", 2)]).columns  # the accent as macOS spells it
    close(columns["angle_hip_knée_ankle_deg"][:, 1:], [180, 135, 90])
    close(columns["angle_hip_knée_ankle_deg_per_s"][:, 1:], [-450] * 3)
    assert columns["angle_hip_knée_ankle_deg"][:, [0, 2]].isnan().all()


def test_a_direction_counts_on_through_full_turns_and_gaps():
    turned = torch.arange(0, 900, 100).deg2rad()
    rim = torch.stack([50 + 20 * turned.cos(), 50 - 20 * turned.sin()], dim=-1)
    tracks = torch.stack([torch.full_like(rim, 50), rim], dim=1)
    tracks[0, 1] = torch.nan
    visible = torch.ones(9, 2, dtype=torch.bool)
    wheel = TrackResult(tracks=tracks, visible=visible, confidence=visible.float(), size=(HEIGHT, 200))
    [angle] = measure(wheel, angles=[(0, 1)]).angles
    assert angle.degrees.tolist() == pytest.approx([math.nan, *range(100, 900, 100)], abs=1e-3, nan_ok=True)
