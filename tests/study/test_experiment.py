"""The table after the accidents of a real experiment, and the arena, the trial, rest and visits."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from test_summary import BODY, MIDDLE, STRIP, WALK, ZONED, mouse, read_csv, row_of, tracks_of

from retracker import Circle, Polygon, Rest, Scale, Setup, Trial, summarise
from retracker.__main__ import main
from retracker.results.review import doubtful_mask
from retracker.study.project.records import Chosen
from retracker.study.table.recordings import recording_of

ARENA = Polygon("arena", [(222, 0), (600, 0), (600, 200), (222, 200)])  # the nose is within it from frame 25


def notes_of(result, setup=ZONED, **choices):
    return " ".join(summarise({"a.mp4": result}, setup, **choices).notes)


def with_jump(num_hidden=0):
    """The walk, which goes on 250 pixels further down from frame 50."""
    return mouse(WALK + 250j * (np.arange(100) >= 50), hidden=np.s_[50 - num_hidden : 50])


def test_the_middle_of_a_body_does_not_depend_on_the_parts_between_its_ends():
    rows = [row_of(mouse(), part=part) for part in (None, "mean")]
    assert [(row["part"], row["latency_to_strip_s"]) for row in rows] == [
        (MIDDLE, pytest.approx(1)),
        ("mean of the parts", pytest.approx(0.96)),
    ]


@pytest.mark.parametrize(
    ("names", "ends"),
    [
        ("nose ear tail_base tail_tip", "nose and tail_base"),
        ("head fin back tail", "head and tail"),
        ("leg head abdomen wing", "head and abdomen"),
        ("a b c d", "a and d"),
    ],
)
def test_the_ends_of_a_body_are_known_by_their_names_or_else_by_their_distance(names, ends):
    result = tracks_of(WALK[:, None] + [20, 10, -20, -70], names=tuple(names.split()))
    assert row_of(result)["part"] == f"middle of {ends}"


def test_rows_that_measure_different_places_are_named():
    summary = summarise({"a": mouse(), "b": mouse(hidden=np.s_[:, 3])})
    assert f"differ in what is measured: {MIDDLE} in a" in summary.notes[0]


def test_a_jump_adds_no_distance_and_is_counted():
    row = row_of(with_jump(num_hidden=10), Setup(darts=False))
    assert (row["leaps"], row["distance_px"], row["mean_speed_px_per_s"]) == pytest.approx((1, 4 * 88, 100))


def test_a_note_names_the_frame_of_a_jump():
    assert "jumps in a.mp4 at frame 50." in notes_of(with_jump(num_hidden=10), Setup(darts=False))


def test_a_jump_between_two_labels_is_the_animals_own():
    result = with_jump()
    keyframes = torch.tensor([[0, t, *result.tracks[t, 0]] for t in (49, 50)])
    assert row_of(replace(result, keyframes=keyframes), part="nose")["leaps"] == 0


@pytest.mark.parametrize(("fps", "step"), [(25.0, 60), (1.0, 300)], ids=["a sprint", "a dash at a slow rate"])
def test_fast_motion_is_no_jump(fps, step):
    steps = np.zeros(100)
    steps[40 : 50 if fps > 1 else 41] = step
    assert row_of(replace(mouse(100j + steps.cumsum()), fps=fps, times=None))["leaps"] == 0


def test_a_slow_rate_is_not_smoothed_into_other_places():
    corners = np.tile([0, 400, 400 + 400j, 400j], 10)
    assert row_of(tracks_of(corners[:, None] + BODY, fps=0.1))["distance_px"] == pytest.approx(39 * 400)


def test_the_doubtful_share_is_that_of_the_list_of_videos():
    result = mouse()
    result.confidence[10:30, 1] = 0.4
    assert row_of(result)["doubtful_percent"] == pytest.approx(
        100 * doubtful_mask(result).float().mean().item()
    )


def test_positions_outside_the_arena_are_not_seen():
    assert row_of(mouse(), Setup(arena=ARENA), part="nose")["missing_percent"] == pytest.approx(25)


@pytest.mark.parametrize(
    ("trial", "chosen", "frames"),
    [
        (Trial(), Chosen(), (25, 99)),
        (Trial(duration_s=2), Chosen(), (25, 74)),
        (Trial(start_s=0.4, duration_s=2), Chosen(), (10, 59)),
        (Trial(duration_s=2), Chosen(first=5), (5, 54)),
        (Trial(duration_s=2), Chosen(last=90), (25, 90)),
        (None, Chosen(), (0, 99)),
    ],
)
def test_the_trial_follows_its_rule_unless_frames_were_chosen(trial, chosen, frames):
    measured = recording_of("a", mouse(WALK + 1), Setup(arena=ARENA, trial=trial), chosen).frames
    assert (measured[0], measured[-1]) == frames


def test_a_stated_trial_ends_at_its_time_although_the_tracks_begin_later():
    late = replace(mouse(), frames=torch.arange(50, 150), times=torch.arange(50, 150).double() / 25)
    assert row_of(late, Setup(trial=Trial(start_s=1, duration_s=2)))["duration_s"] == pytest.approx(1)


def test_a_glimpse_does_not_begin_the_trial():
    assert row_of(mouse(hidden=np.s_[24:40]), Setup(trial=Trial()))["trial_start_s"] == pytest.approx(1.6)


def test_a_trial_that_the_video_cuts_short_is_named():
    assert "shorter than its rule says in a.mp4" in notes_of(mouse(), Setup(trial=Trial(duration_s=5)))


@pytest.mark.parametrize(("trial", "cause"), [(Trial(), "never begins"), (Trial(start_s=9), "ends before")])
def test_a_video_without_a_trial_is_left_out(trial, cause):
    with pytest.raises(ValueError, match=cause):
        row_of(mouse(hidden=np.s_[::10]), Setup(trial=trial))


@pytest.mark.parametrize(("speed", "duration_s", "expected_s"), [(5, 1, 2), (5, 0.2, 2.4), (11, 1, 6.36)])
def test_rest_is_slow_for_long_enough(speed, duration_s, expected_s):
    steps = np.repeat([4, 0, 4, 0, 4], [30, 50, 30, 10, 39])
    setup = Setup(scale=Scale(unit_per_px=0.1, unit="cm"), rest=Rest(speed=speed, duration_s=duration_s))
    # A frame at either end of a rest has about half the speed.
    assert row_of(mouse(100j + steps.cumsum()), setup)["time_at_rest_s"] == pytest.approx(
        expected_s, abs=0.09
    )


def test_shapes_of_one_name_are_one_zone():
    arms = [
        STRIP,
        Circle("strip", (420, 100), 20),
        Polygon("strip", [(250, 0), (320, 0), (320, 200), (250, 200)]),
    ]
    row = row_of(mouse(), Setup(zones=arms))
    assert (row["time_in_strip_s"], row["entries_into_strip"]) == pytest.approx((1.6, 2))


def test_a_polygon_whose_sides_cross_is_refused():
    with pytest.raises(ValueError, match="sides cross"):
        Polygon("centre", [(0, 0), (100, 0), (0, 100), (100, 100)])


def test_a_last_click_on_the_first_corner_is_no_crossing():
    assert not Polygon("centre", [(0, 0), (100, 0), (100, 100), (0, 100), (1, -1)]).sides_cross


def test_visits_add_up_to_the_row(tmp_path):
    summary = summarise({"a": mouse(200 + 100j - 30 * np.cos(np.linspace(0, 6 * np.pi, 150)))}, ZONED)
    summary.save_visits(tmp_path / "visits.csv")
    visits = read_csv(tmp_path / "visits.csv")
    totals = [sum(float(visit[key]) for visit in visits) for key in ("duration_s", "distance")]
    [row] = summary.rows
    expected = [row["entries_into_strip"], row["time_in_strip_s"], row["distance_in_strip_px"]]
    assert [len(visits), *totals] == pytest.approx(expected)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "results").mkdir()
    (tmp_path / "setup.yaml").write_text(
        "zones: [{name: strip, corners: [[200,0], [300,0], [300,200], [200,200]]}]"
    )
    mouse().save("results/a_tracks.npz")
    return tmp_path


def test_the_command_writes_each_visit_with_its_frames(folder):
    assert main("measure results --setup setup.yaml --visits".split()) == 0
    [visit] = read_csv(folder / "results_visits.csv")
    assert (visit["zone"], visit["first_frame"], visit["last_frame"]) == ("strip", "25", "49")


@pytest.mark.usefixtures("folder")
def test_one_setup_for_two_frame_sizes_is_named(capsys):
    replace(mouse(), size=(800, 1200)).save("results/b_tracks.npz")
    assert main("measure results --setup setup.yaml".split()) == 0
    assert "1200 x 800" in capsys.readouterr().out


def visits_of(result, tmp_path, setup=ZONED):
    summarise({"a": result}, setup).save_visits(tmp_path / "visits.csv")
    return [(visit["zone"], visit["visit"]) for visit in read_csv(tmp_path / "visits.csv")]


def test_a_zone_outside_the_frame_has_an_empty_visit(tmp_path):
    setup = Setup(zones=[STRIP, Circle("far", (900, 900), 10), Circle("shunned", (50, 300), 10)])
    assert visits_of(mouse(), tmp_path, setup) == [("strip", "1"), ("far", "")]


def test_a_trial_that_is_spent_in_hiding_has_its_cause_and_an_empty_visit(tmp_path):
    result = mouse(hidden=np.s_[25:75])
    setup = Setup(zones=[replace(STRIP, hides=True)], trial=Trial(start_s=1.2, duration_s=1))
    assert np.isnan(row_of(result, setup)["time_in_strip_s"]) and "never seen" in notes_of(result, setup)
    assert visits_of(result, tmp_path, setup) == [("strip", "")]


@pytest.mark.parametrize(
    ("wrong", "place", "empty"),
    [
        (np.s_[70:85], 250 + 100j, {"time_in_strip_s", "entries_into_strip"}),
        (np.s_[30:45], 250 + 350j, {"time_in_strip_s", "entries_into_strip"}),
        (np.s_[70:85], 400 + 350j, set()),
    ],
    ids=["into a zone", "out of a zone", "elsewhere"],
)
def test_the_wrong_side_of_a_jump_gives_a_zone_no_number(wrong, place, empty):
    centre = WALK.copy()
    centre[wrong] = place
    row = row_of(mouse(centre))
    assert {name for name in ("time_in_strip_s", "entries_into_strip") if np.isnan(row[name])} == empty
    assert ("which side of a jump" in notes_of(mouse(centre))) == bool(empty)


def test_a_jump_into_a_zone_is_no_entry_although_its_time_is_negligible():
    centre = np.append(WALK, np.full(1900, WALK[-1]))
    centre[500:550] = 250 + 100j
    row = row_of(mouse(centre), Setup(zones=[STRIP], darts=False))
    assert np.isnan(row["entries_into_strip"]) and row["latency_to_strip_s"] == pytest.approx(1)


def test_named_points_are_one_body_beside_a_row_for_each_other_point():
    result = tracks_of(WALK[:, None] + [20, -20, 200j], names=("nose", "tail_base", ""))
    rows = summarise({"a": result}).rows
    assert [(row["animal"], row["part"]) for row in rows] == [("", MIDDLE), ("2", "2")]


@pytest.mark.parametrize(
    ("fps", "notes"), [(25, ""), (50, "The stated rate replaces the 25 frames/s of a.mp4.")]
)
def test_a_stated_rate_that_replaces_another_is_named(fps, notes):
    assert notes_of(mouse(), Setup(fps=fps)) == notes
