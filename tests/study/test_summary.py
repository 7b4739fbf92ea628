"""The numbers in the table of a study, on paths whose true figures are known."""

import csv
from dataclasses import replace
from math import isnan

import numpy as np
import pytest
import torch
from matplotlib.path import Path as Outline

import retracker
from retracker import Axes, Circle, Polygon, Scale, Setup, TrackResult, summarise
from retracker.__main__ import main
from retracker.commands.example import SEEDS
from retracker.data.arena.open_field import PARTS, SPEED, OpenField

BODY = np.array([20, 10 - 10j, 10 + 10j, -20])  # its middle is 0, and its mean 5
WALK = 102 + 100j + 4 * np.arange(100)  # 100 pixels a second
STRIP = Polygon("strip", [(200, 0), (300, 0), (300, 200), (200, 200)])  # frames 25 to 49 of the walk
ZONED = Setup(zones=[STRIP])
MIDDLE = "middle of nose and tail_base"


def tracks_of(places, **more):
    """Make a result at 25 frames/s of places x + iy, (T, N). NaN is hidden."""
    visible = torch.from_numpy(np.isfinite(places))
    tracks = torch.view_as_real(torch.from_numpy(np.nan_to_num(places))).float()
    usual = {"confidence": 0.95 * visible, "names": tuple(PARTS), "fps": 25.0, "size": (400, 600)}
    return TrackResult(tracks=tracks, visible=visible, **usual | more)


def mouse(centre=WALK, hidden=np.s_[:0]):
    places = centre[:, None] + BODY
    places[hidden] = np.nan
    return tracks_of(places)


def row_of(result, setup=ZONED, **choices):
    [row] = summarise({"day1/a.mp4": result}, setup, **choices).rows
    return row


def noisy_rest(place, memory=0.0):
    """Two minutes with one pixel of noise, which keeps some share of itself from frame to frame."""
    noise = np.random.default_rng(0).normal(size=(3000, 4, 2)) @ [1, 1j]
    for t in range(1, len(noise)):
        noise[t] = memory * noise[t - 1] + (1 - memory**2) ** 0.5 * noise[t]
    return tracks_of(place + BODY + noise)


def rendered(seed):
    field = OpenField(500, np.random.default_rng(seed))
    xy, visible = map(np.stack, zip(*map(field.parts_in, range(500)), strict=True))
    return xy @ [1, 1j], visible


def read_csv(path):
    return list(csv.DictReader(path.read_text(encoding="utf-8-sig").splitlines()))


def test_a_straight_walk_has_the_figures_that_are_computed_by_hand():
    row = row_of(mouse(), replace(ZONED, scale=Scale(unit_per_px=0.1, unit="cm")))
    expected = {"video": "day1/a.mp4", "folder": "day1", "animal": "", "part": MIDDLE, "setup": 1}
    expected |= {"duration_s": 4, "measured_s": 4, "missing_percent": 0, "doubtful_percent": 0}
    expected |= {"leaps": 0, "distance_cm": 39.6, "mean_speed_cm_per_s": 10}
    expected |= {
        "time_in_strip_s": 1,
        "entries_into_strip": 1,
        "latency_to_strip_s": 1,
        "distance_in_strip_cm": 10,
    }
    assert row == pytest.approx(expected)


def test_a_chosen_part_enters_before_the_centre():
    assert row_of(mouse(), part="nose")["latency_to_strip_s"] == pytest.approx(0.8)


def test_the_rate_of_filming_replaces_that_of_the_tracks():
    assert row_of(mouse(), Setup(fps=50))["mean_speed_px_per_s"] == pytest.approx(200)


def test_wide_pixels_lengthen_a_walk_but_not_its_time_in_a_zone():
    row = row_of(mouse(), replace(ZONED, scale=Scale(unit_per_px=1.0, unit="mm", pixel_aspect=2.0)))
    assert (row["distance_mm"], row["time_in_strip_s"]) == pytest.approx((792, 1))


@pytest.mark.parametrize("seed", SEEDS)
def test_rendered_mice_have_their_true_distance_and_time(seed):
    places, visible = rendered(seed)
    row = row_of(tracks_of(np.where(visible, places, np.nan)), Setup(zones=[Circle("c", (144, 144), 60)]))
    centre = places[:, [0, -1]].mean(1)
    # These are the promised bounds.
    assert row["distance_px"] == pytest.approx(abs(np.diff(centre)).sum(), rel=0.03)
    assert row["time_in_c_s"] == pytest.approx((abs(centre - 144 - 144j) < 60).sum() / 25, rel=0.01)


@pytest.mark.parametrize(("part", "memory"), [(None, 0), ("nose", 0), (None, 0.9)])
def test_jitter_is_no_distance(part, memory):
    assert row_of(noisy_rest(100 + 100j, memory), part=part)["distance_px"] < 0.02 * SPEED * 3000


@pytest.mark.parametrize("outside_px", [0, 1, 2])
def test_flicker_at_a_border_is_one_entry(outside_px):
    assert row_of(noisy_rest(180 - outside_px + 100j), part="nose")["entries_into_strip"] == 1


def test_each_return_is_an_entry():
    assert row_of(mouse(200 + 100j - 30 * np.cos(np.linspace(0, 6 * np.pi, 150))))["entries_into_strip"] == 3


@pytest.mark.parametrize("hidden", [np.s_[20:80, 3], np.s_[::2, 0], np.s_[:30, :2], np.s_[40:60, :3]])
def test_the_centre_of_a_turning_mouse_stays_when_parts_hide(hidden):
    places = 100 + 100j + BODY * np.exp(0.1j * np.arange(100))[:, None]
    places[hidden] = np.nan
    assert row_of(tracks_of(places))["distance_px"] < 0.01


def test_the_table_names_a_part_that_is_never_seen():
    row = row_of(mouse(hidden=np.s_[:, 3]))
    assert (row["part"], row["distance_px"]) == (
        "middle of nose and left_ear without tail_base",
        pytest.approx(396),
    )


@pytest.mark.parametrize(("frames", "offset", "percent"), [(np.s_[40:45], 80, 5), (np.s_[:], 0, 100)])
def test_doubtful_positions_are_used_only_where_there_are_no_others(frames, offset, percent):
    result = mouse()
    result.tracks[frames, 0, 1] += offset
    result.confidence[frames, 0] = 0.4
    row = row_of(result, part="nose")
    assert row["distance_px"] == pytest.approx(396)
    assert round(row["doubtful_percent"]) >= percent  # the jump back is doubtful, too


@pytest.mark.parametrize(("num_hidden", "expected"), [(25, (25, 4, 396, 100)), (26, (26, 2.96, 288, 100))])
def test_a_gap_is_bridged_up_to_one_second(num_hidden, expected):
    result = mouse()
    result.visible[30 : 30 + num_hidden] = False
    row = row_of(result)
    headings = "missing_percent", "measured_s", "distance_px", "mean_speed_px_per_s"
    assert [row[heading] for heading in headings] == pytest.approx(expected)


def test_a_long_gap_within_a_zone_is_no_new_entry():
    assert row_of(mouse(np.full(100, 250 + 100j), hidden=np.s_[20:80]))["entries_into_strip"] == 1


def test_an_animal_that_is_never_seen_has_empty_cells_and_not_zeros():
    row = row_of(mouse(hidden=np.s_[:]))
    assert all(isnan(row[heading]) for heading in ("distance_px", "time_in_strip_s", "entries_into_strip"))


@pytest.mark.parametrize("heading", ["duration_s", "distance_px", "time_in_strip_s", "entries_into_strip"])
def test_bins_add_up_to_the_whole(heading):
    rows = summarise({"a": mouse()}, ZONED, bin_s=1.2).rows
    assert [row["duration_s"] for row in rows] == pytest.approx([1.2, 1.2, 1.2, 0.4])
    assert sum(row[heading] for row in rows) == pytest.approx(row_of(mouse())[heading])


def test_animals_have_their_mean_distance_and_a_landmark_has_no_row():
    places = WALK[:, None] + [0, 30 + 40j, 90j]
    result = tracks_of(places, names=("ann_nose", "bob_nose", "feeder"), individuals=("ann", "bob", "single"))
    ann, bob = summarise({"a": result}).rows
    assert (ann["mean_distance_to_bob_px"], bob["mean_distance_to_ann_px"]) == pytest.approx((50, 50))


def test_an_origin_that_follows_a_point_removes_the_motion_of_the_camera():
    result = tracks_of(WALK[:, None] + [0, 50j], names=("nose", "wall"))
    assert row_of(result, Setup(axes=Axes(origin="wall")))["distance_px"] < 0.01


def test_any_polygon_contains_what_matplotlib_says():
    rng = np.random.default_rng(0)
    corners = rng.uniform(0, 100, (9, 2))
    xy = rng.uniform(0, 100, (2000, 2))
    is_inside = Polygon("a", corners.tolist(), may_cross=True).distance(xy @ [1, 1j], 1.0) == 0
    np.testing.assert_array_equal(is_inside, Outline(corners).contains_points(xy))


@pytest.mark.parametrize("seed", SEEDS)
def test_clean_tracks_give_the_figures_of_movement(seed, tmp_path):
    kinematics = pytest.importorskip("movement.kinematics", reason="pip install movement")
    roi = pytest.importorskip("movement.roi")
    result = tracks_of(rendered(seed)[0])
    result.save(tmp_path / "a_deeplabcut.csv")
    poses = pytest.importorskip("movement.io.load_poses").from_dlc_file(tmp_path / "a_deeplabcut.csv", fps=25)
    corners = [(90, 90), (200, 90), (200, 200), (90, 200)]
    xarray = pytest.importorskip("xarray")
    with xarray.set_options(use_numbagg=False, use_bottleneck=True):  # numbagg takes long to compile
        centre = poses.position.mean("keypoint") + 0.5  # DeepLabCut's origin is the centre of a pixel
        is_inside = roi.PolygonOfInterest(corners).contains_point(centre).values.ravel()
        expected = {
            "distance_px": kinematics.compute_path_length(centre).item(),
            "mean_speed_px_per_s": kinematics.compute_speed(centre).mean().item(),
            "time_in_c_s": is_inside.sum() / 25,
            "entries_into_c": (np.diff(is_inside, prepend=0) > 0).sum(),
            "latency_to_c_s": is_inside.argmax() / 25,
        }
    row = row_of(result, Setup(zones=[Polygon("c", corners)]), part="mean")
    # movement does not smooth, and its central differences cut curves.
    assert {heading: row[heading] for heading in expected} == pytest.approx(expected, rel=0.01)


def test_names_stay_text_in_both_tables(tmp_path):
    summary = summarise({'=ä,"b".mp4': mouse()})
    for save in (summary.save, summary.save_positions):
        save(tmp_path / "table.csv")
        assert read_csv(tmp_path / "table.csv")[0]["video"] == '\'=ä,"b".mp4'


def test_the_long_table_has_the_positions_of_measure(tmp_path):
    result = mouse(hidden=np.s_[5, 1])
    setup = Setup(scale=Scale(unit_per_px=0.1, unit="cm"), axes=Axes(origin=(9.0, 7.0), tilt=30.0))
    summarise({"a": result}, setup).save_positions(tmp_path / "all.csv")
    written = [[float(row[axis] or "nan") for axis in "xy"] for row in read_csv(tmp_path / "all.csv")]
    expected = retracker.measure(result, setup.scale, axes=setup.axes).xy.transpose(0, 1).flatten(0, 1)
    np.testing.assert_allclose(written, expected, rtol=1e-5)  # six digits


def test_a_damaged_result_is_named_and_does_not_cost_the_table(tmp_path):
    mouse().save(tmp_path / "a_tracks.npz")
    (tmp_path / "b_tracks.npz").write_bytes(b"PK")
    summary = summarise(tmp_path)
    assert [row["video"] for row in summary.rows] == ["a_tracks.npz"]
    assert "b_tracks.npz" in summary.notes[0]


@pytest.mark.parametrize(
    ("options", "cause"),
    [("--part snout", "nose, left_ear"), ("--bin 0", "1 second"), ("--plot x", "one file")],
)
def test_the_command_names_a_mistake(tmp_path, capsys, options, cause):
    mouse().save(tmp_path / "a_tracks.npz")
    assert main(["measure", str(tmp_path), "--out", str(tmp_path), *options.split()]) != 0
    assert cause in capsys.readouterr().err


def test_the_distance_of_two_points_is_a_column_and_a_plot(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    mouse().save("a.npz")
    assert main("measure a.npz --scale 10px=1cm --distance nose,tail_base --plot distance".split()) == 0
    assert read_csv(tmp_path / "a_measured.csv")[0]["distance_nose_tail_base_cm"] == "4"
    assert (tmp_path / "a_measured.png").is_file()
