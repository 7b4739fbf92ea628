"""Measuring from the command line and from Python gives one table, plots, and drawn angles."""

import csv
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from PIL import Image

import retracker
from retracker.media.video import read_video
from retracker.media.video_writer import write_video


def rows_of(path):
    return list(csv.DictReader(Path(path).read_text(encoding="utf-8-sig").splitlines()))


@pytest.fixture
def leg(folder):
    """Tracks for film.mp4, also as leg.npz and leg.csv; the ankle moves 2 px a frame."""
    tracks = torch.tensor([[[20.0, 4], [20, 24], [40, 24 + 2 * t]] for t in range(6)])
    visible = torch.ones(6, 3, dtype=torch.bool)
    about = {"size": (48, 64), "fps": 8.0, "names": ("$hip_$", "knee", "ankle; left")}
    result = retracker.TrackResult(tracks=tracks, visible=visible, confidence=visible.float(), **about)
    result.save(folder / "leg.npz", folder / "leg.csv")
    return result


def test_the_command_and_python_write_the_same_table(run, leg):
    options = "--scale 10px=2um --origin 20,24 --x-axis 20,44 --flip-y --smoothing 5 --fps 80 --wrong knee:5"
    assert run(f"measure leg.npz {options} --angle", "$hip_$,knee,ankle; left") == 0
    retracker.measure(
        leg,
        retracker.Scale(unit_per_px=0.2, unit="µm"),
        axes=retracker.Axes(origin=(20, 24), tilt=-90, flip_y=True),
        smoothing=5,
        angles=[(0, 1, 2)],
        wrong=[("knee", 5, 5)],
        fps=80,
    ).save("python.csv")
    assert Path("leg_measured.csv").read_bytes() == Path("python.csv").read_bytes()
    _, knee, ankle, *_, last_knee, _ = rows_of("python.csv")
    assert knee["angle_hip_knee_ankle_left_deg"] == "90"
    assert (ankle["y_µm"], ankle["vx_µm_per_s"]) == ("-4", "32")
    assert (last_knee["x"], last_knee["visible"], last_knee["time"]) == ("", "0", "0.0625")


def test_a_measured_table_is_read_back_as_tracks(leg):
    retracker.measure(leg, angles=[(0, 1, 2)]).save("measured.csv")
    again = retracker.read_tracks("measured.csv")
    assert torch.equal(again.tracks, leg.tracks) and again.names == leg.names


def test_excel_is_told_the_encoding_of_a_unit(leg):
    retracker.measure(leg, retracker.Scale(unit_per_px=1, unit="µm")).save("cells.csv")
    assert Path("cells.csv").read_bytes().startswith(b"\xef\xbb\xbf")


@pytest.mark.usefixtures("leg")
def test_a_table_without_times_gets_lengths_and_a_hint(run, capsys):
    assert run("measure leg.csv --origin 0,48 --plot x") == 0
    assert "--fps adds them" in capsys.readouterr().out
    assert list(rows_of("leg_measured.csv")[0])[7:] == ["x_px", "y_px", "path_px", "doubtful", "name"]


@pytest.mark.usefixtures("leg")
def test_a_plot_has_a_panel_for_each_quantity(run):
    heights = []
    for quantities in ("vy", "vy,angle,angular_velocity"):
        assert run(f"measure leg.npz --angle 0,knee --plot {quantities}") == 0
        heights.append(Image.open("leg_measured.png").height)
    assert heights[1] > 2 * heights[0]


def test_an_angle_is_drawn_where_its_points_are_visible(leg):
    visible = leg.visible.clone()
    visible[5, 0] = False
    write_video("black.mp4", torch.zeros(6, 3, 48, 64, dtype=torch.uint8), fps=8)
    motion = retracker.measure(replace(leg, visible=visible), angles=[(0, 1, 2)])
    motion.draw("black.mp4", "leg.mp4", zoom=8)
    arm = read_video("leg.mp4")[0][:, :, 112, 158:162].amax((1, 2))  # halfway from the knee to the hip
    assert (arm > 120).tolist() == [True] * 5 + [False]


@pytest.mark.usefixtures("leg")
def test_the_command_takes_fixed_points_and_an_origin_that_moves(run):
    assert run("measure leg.npz --fixed post=40,4 --origin 2 --angle knee,0,post") == 0
    *_, hip, _, _, post = rows_of("leg_measured.csv")
    assert (post["name"], post["x_px"], post["y_px"], post["vy_px_per_s"]) == ("post", "0", "30", "16")
    assert hip["angle_knee_hip_post_deg"] == "90"


@pytest.mark.usefixtures("leg")
def test_the_command_prints_and_plots_a_fit(run, capsys):
    assert run("measure leg.npz --fit line --fit-frames 2-5 --plot-points 2") == 0
    said = capsys.readouterr().out
    assert "ankle; left, frames 2 to 5: y = a (t - 0.25 s) + b" in said
    assert "velocity = -16.0000 ± 0.0000 px/s" in said and Path("leg_measured.png").exists()


@pytest.mark.usefixtures("leg")
def test_an_axis_that_may_be_meant_in_degrees_is_explained(run, capsys):
    assert run("measure leg.npz --origin 0,0 --x-axis 12,5") == 0
    assert "taken as a position x,y; for degrees, write 12.5" in capsys.readouterr().out


def test_track_measures_an_angle_at_a_fixed_point(run):
    points = "--points 0,48,16 --names bob --end 3 --fixed pivot=16,48"
    assert run(f"track clip.mp4 {points} --angle pivot,bob --save npz,csv,mp4") == 0
    assert rows_of("out/clip_tracks.csv")[1]["angle_pivot_bob_deg"] == "45"
    assert retracker.read_tracks("out/clip_tracks.npz").names == ("bob",)


def test_track_draws_the_names(run):
    for name in ("nose", "tail"):
        assert run(f"track clip.mp4 --points 0,16,16 --names {name} --end 2 --save mp4 --out {name}") == 0
    assert not torch.equal(*(read_video(f"{name}/clip_tracks.mp4")[0] for name in ("nose", "tail")))


def test_track_takes_the_same_options(run):
    points = "--points 0,16,48;0,16,16;0,48,16 --names a,b,c --end 3"
    assert run(f"track clip.mp4 {points} --origin 16,16 --flip-y --angle a,b,c --save csv,mp4") == 0
    a, b, *_ = rows_of("out/clip_tracks.csv")
    assert (a["x_px"], a["y_px"], b["angle_a_b_c_deg"]) == ("0", "32", "90") and a["ay_px_per_s2"]


@pytest.mark.usefixtures("leg")
@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("measure leg.csv", "does not store the size of the frames; expected --origin"),
        ("measure leg.npz --origin 5", "--origin: expected x,y"),
        ("measure leg.npz --x-axis 5,5", "--x-axis: expected degrees, or a position x,y with --origin"),
        ("measure leg.npz --x-axis 12,5 --origin knee", "write decimals with a point"),
        ("measure leg.npz --fixed 3,4", "--fixed: expected a name and x,y"),
        ("measure leg.npz --fixed a=3,5,4", "write decimals with a point"),
        ("measure leg.npz --fixed a=nan,4", "fixed point a: expected two finite numbers"),
        ("measure leg.npz --fit-frames 1-3", "--fit-frames: is for --fit"),
        ("measure leg.npz --fit parabola --fit-frames 1-3", "a parabola needs 4 frames"),
        ("track clip.mp4 --points 0,5,5 --origin wall --save csv", "there is no point 'wall'"),
        ("measure leg.npz --wrong knee", "--wrong: expected a point and its frames"),
        ("measure leg.npz --plot jerk", "expected some of x, y, path"),
        ("measure leg.npz --plot angle", "no angle was measured"),
        ("measure leg.csv --origin 0,0 --plot vx", "vx: needs the times"),
        ("track clip.mp4 --points 0,5,5 --angle 0,knee", "there is no point 'knee'"),
        ("track clip.mp4 --smoothing 2 --save csv", "smoothing: expected a number of frames from 3"),
        ("track clip.mp4 --origin 0,0", "--origin: adds columns to a table"),
    ],
)
def test_a_mistake_gets_one_sentence(run, capsys, line, words):
    assert run(line) == 2
    [said] = capsys.readouterr().err.splitlines()
    assert words in said and not list(Path().glob("out/*"))
