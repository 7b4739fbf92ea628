"""Fixed points, an origin that moves, and fitted lines and parabolas."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from matplotlib.figure import Figure

import retracker
from retracker import Axes, Scale
from retracker.media.fitting import Coefficient

METRES = Scale(unit_per_px=0.01, unit="m")
TIME = torch.arange(20) / 10
THROW = torch.stack([300 * TIME, 900 - 800 * TIME + 490 * TIME**2], dim=-1)  # px: 3 m/s, 8 m/s, 9.8 m/s²


def result_of(**tracks):
    xy = torch.stack(list(tracks.values()), dim=1)
    visible = torch.ones(xy.shape[:2], dtype=torch.bool)
    about = {"size": (1000, 1000), "fps": 10.0, "names": tuple(tracks)}
    return retracker.TrackResult(tracks=xy, visible=visible, confidence=visible.float(), **about)


def circling():
    """A bob that turns by 50 degrees a second around (100, 100)."""
    turn = (50 * TIME).deg2rad()
    return 100 + 80 * torch.stack([turn.cos(), -turn.sin()], dim=-1)


@pytest.mark.parametrize("others", [{}, {"pivot": THROW}], ids=["added", "in place of a tracked point"])
def test_an_angle_is_measured_at_a_fixed_point(others):
    result = result_of(bob=circling(), **others)
    motion = retracker.measure(result, fixed={"pivot": (100, 100)}, angles=[("pivot", "bob")])
    assert motion.tracks.labels == ["bob", "pivot"] and motion.moving == [0]
    assert motion.angles[0].degrees.tolist() == pytest.approx((50 * TIME).tolist(), abs=1e-3)
    assert repr(motion.fit("angle", "line").rate) == "angular velocity = 50.0000 ± 0.0000 °/s"


def test_fixed_points_get_ids_of_their_own_and_are_read_back(tmp_path):
    result = replace(result_of(bob=circling()), ids=torch.tensor([7]), names=None)
    retracker.measure(result, fixed={"9": (1, 2), "8": (3, 4)}).save(tmp_path / "table.csv")
    again = retracker.read_tracks(tmp_path / "table.csv")
    assert (again.ids.tolist(), again.labels) == ([7, 8, 9], ["7", "9", "8"])
    assert again.tracks[-1, 1:].tolist() == [[1, 2], [3, 4]]


def test_an_origin_that_follows_a_point_takes_out_the_cameras_motion():
    shake = 9 * torch.randn(20, 2, generator=torch.Generator().manual_seed(0))
    followed = retracker.measure(
        result_of(ball=THROW + shake, wall=50 + shake), axes=Axes(origin="wall", tilt=30)
    )
    still = retracker.measure(result_of(ball=THROW), axes=Axes(origin=(50, 50), tilt=30))
    torch.testing.assert_close(followed.xy[:, :1], still.xy, atol=1e-3, rtol=0)  # tracks are float32
    assert followed.moving == [0] and not followed.speed[:, 1].any()


def test_while_the_origin_is_hidden_positions_are_unknown_but_angles_are_not():
    result = result_of(a=THROW, b=THROW + 9, wall=THROW * 0)
    motion = retracker.measure(result, axes=Axes(origin=2), angles=[("a", "b")], wrong=[("wall", 3, 3)])
    assert motion.xy[:, 0, 0].isnan().nonzero().tolist() == [[3]]
    assert motion.angles[0].degrees[3].item() == pytest.approx(-45)


@pytest.mark.parametrize(
    ("arguments", "formula", "values", "units"),
    [
        ({}, "y = a t² + b t + c", [-4.9, 8, 1], ["m/s²", "m/s", "m"]),
        ({"frames": (10, 15)}, "y = a (t - 1 s)² + b (t - 1 s) + c", [-4.9, -1.8, 4.1], ["m/s²", "m/s", "m"]),
        ({"quantity": "vy", "model": "line"}, "vy = a t + b", [-9.8, 8], ["m/s²", "m/s"]),
        ({"against": "x"}, "y = a x² + b x + c", [-4.9 / 9, 8 / 3, 1], ["1/m", "", "m"]),
        (
            {"quantity": "vy", "against": "x"},
            "vy = a x² + b x + c",
            [0, -9.8 / 3, 8],
            ["1/(m·s)", "1/s", "m/s"],
        ),
    ],
)
def test_a_throw_has_the_coefficients_of_the_textbook(arguments, formula, values, units):
    fit = retracker.measure(result_of(ball=THROW), METRES).fit(**arguments)
    assert (fit.formula, [term.unit for term in fit.coefficients]) == (formula, units)
    assert [term.value for term in fit.coefficients] == pytest.approx(values, abs=1e-4)


def test_the_formula_holds_late_in_a_long_video():
    late = replace(result_of(ball=THROW), times=TIME.double() + 1234.5678)
    assert retracker.measure(late).fit(model="line").formula == "y = a (t - 1234.5678 s) + b"


@pytest.mark.parametrize("quantities", [["y"], ["y", "vy"]])
def test_a_steep_trajectory_is_plotted_whole(quantities, monkeypatch):
    figures, save = [], Figure.savefig
    monkeypatch.setattr(
        Figure, "savefig", lambda *given, **how: figures.append(given[0]) or save(*given, **how)
    )
    motion = retracker.measure(result_of(ball=THROW * torch.tensor([0.1, 1])))
    motion.plot(quantities=quantities, against="x")
    low, high = figures[0].axes[0].get_ylim()
    assert low < motion.xy[..., 1].min() and motion.xy[..., 1].max() < high


def test_standard_errors_are_those_of_numpy():
    noisy = THROW + torch.randn(20, 2, generator=torch.Generator().manual_seed(0))
    motion = retracker.measure(result_of(ball=noisy), METRES)
    values, covariance = np.polyfit(motion.times, motion.xy[:, 0, 1], 2, cov=True)
    fit = motion.fit()
    assert [term.error for term in fit.coefficients] == pytest.approx(np.sqrt(covariance.diagonal()))
    assert fit.rate[1:3] == pytest.approx((2 * values[0], 2 * covariance[0, 0] ** 0.5))
    assert fit(0.7).item() == pytest.approx(np.polyval(values, 0.7))


def test_a_stretch_counts_the_videos_frames_and_leaves_out_hidden_ones():
    result = replace(result_of(ball=THROW), frames=100 + 2 * torch.arange(20))
    fit = retracker.measure(result, METRES, wrong=[("ball", 104, 106)]).fit(frames=(103, 121))
    assert (fit.frames, fit.count) == ((108, 120), 7) and fit.rate.value == pytest.approx(-9.8, abs=1e-4)


def test_without_times_the_unit_is_per_frame():
    fit = retracker.measure(replace(result_of(ball=THROW), fps=None)).fit("x", "line")
    assert fit.coefficients[0][1::2] == (pytest.approx(30), "px/frame") and fit.rate is None


@pytest.mark.parametrize(
    ("value", "error", "words"),
    [(-9.81234, 0.0234, "-9.812 ± 0.023"), (1234.5, 56.7, "1234 ± 57"), (-1e-5, 0.01, "0.000 ± 0.010")],
)
def test_a_value_has_the_digits_that_its_error_allows(value, error, words):
    assert repr(Coefficient("a", value, error, "m")) == f"a = {words} m"


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({}, "choose one of the 2 points"),
        ({"point": "ball", "frames": (4, 6)}, "needs 4 frames, but y of ball is known in 3 from 4 to 6"),
        ({"point": "post", "against": "x"}, "x of post does not vary"),
        ({"point": "ball", "against": "angle"}, "against: expected one of t, x, y"),
        ({"point": "ball", "model": "sine"}, "expected line or parabola"),
        ({"quantity": "angle"}, "no angle was measured"),
    ],
)
def test_a_fit_that_cannot_be_made_says_why(arguments, words):
    with pytest.raises(ValueError, match=words):
        retracker.measure(result_of(ball=THROW, post=THROW * 0)).fit(**arguments)


def test_a_plot_shows_the_numbers_of_its_fit_and_only_its_point(tmp_path):
    motion = retracker.measure(result_of(ball=THROW, other=THROW * 0), METRES)
    fit = motion.fit(point="ball", against="x")
    motion.plot(tmp_path / "plot.svg", fits=fit)
    drawn = (tmp_path / "plot.svg").read_text(encoding="utf-8")  # each text is there as a comment
    assert all(words in drawn for words in (*fit.lines, "x (m)", "y (m)")) and "other" not in drawn


def doubted_throw(error_px):
    result = result_of(ball=THROW.clone())
    result.confidence[:] = 0.95
    result.confidence[8:11] = 0.4
    result.tracks[8:11, 0, 1] += error_px
    return retracker.measure(result, METRES)


def test_a_fit_that_doubtful_values_do_not_change_keeps_its_number_and_counts_them():
    fit = doubted_throw(1).fit()
    assert fit.rate.value == pytest.approx(-9.8, abs=0.02)
    assert fit.lines[-1] == f"{fit.num_doubtful} of 20 values rest on doubtful positions"


def test_a_fit_that_doubtful_values_change_has_no_number_but_its_cause(tmp_path):
    motion = doubted_throw(150)
    fit = motion.fit()
    assert np.isnan(fit.rate.value) and "acceleration is not settled" in fit.lines
    assert "change the fit" in fit.lines[-1]
    motion.plot(tmp_path / "fit.png", fits=[fit])


def test_the_table_marks_the_rows_that_rest_on_doubtful_positions(tmp_path):
    doubted_throw(1).save(tmp_path / "throw.csv")
    marks = np.genfromtxt(tmp_path / "throw.csv", delimiter=",", names=True)["doubtful"]
    assert np.flatnonzero(marks).tolist() == list(range(6, 13))  # an acceleration reaches two frames further
