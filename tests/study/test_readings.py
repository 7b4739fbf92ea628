"""A number that the tracks do not settle is empty, and a statement in the setup gives the true one."""

from dataclasses import replace
from math import isnan

import numpy as np
import pytest
from test_summary import read_csv, tracks_of

from retracker import Circle, Polygon, Rest, Setup, Trial, read_setup, save_setup, summarise
from retracker.__main__ import main
from retracker.study.table import rows as table_rows

MOUSE = {"nose": 35, "back": 0, "tail_base": -35}
CORNERS = {"a": 20 + 20j, "b": 580 + 20j, "c": 580 + 380j, "d": 20 + 380j}
DOOR = 300


def route(seconds, stops, fps=25, repeats=1):
    return np.interp(np.arange(round(repeats * seconds[-1] * fps)) / fps % seconds[-1], seconds, stops)


def posed(middle, parts=MOUSE, heading=None):
    """Give the places of each part of a body that faces where it walks."""
    heading = np.angle(np.gradient(middle)) if heading is None else heading
    return {name: middle + np.exp(1j * heading) * offset for name, offset in parts.items()}


def result_of(points, fps=25, noise_px=0.4, **more):
    places = np.column_stack(np.broadcast_arrays(*points.values()))
    places = places + np.random.default_rng(0).normal(0, noise_px, (*places.shape, 2)) @ [1, 1j]
    return tracks_of(places, names=tuple(points), fps=float(fps), **more)


def hidden(points, is_hidden):
    return {name: np.where(is_hidden(own), np.nan, own) for name, own in points.items()}


def table(result, setup=None, **choices):
    summary = summarise({"a.mp4": result}, setup, **choices)
    return summary.rows, " ".join(note for note in summary.notes if "left empty" in note)


def empty_cells(row):
    return {heading for heading, cell in row.items() if isinstance(cell, float) and isnan(cell)}


def strip(name, left, right, hides=None):
    return Polygon(name, [(left, 0), (right, 0), (right, 400), (left, 400)], hides=hides)


def halves(dark=None, light=None, **more):
    return Setup(zones=[strip("light", 0, DOOR, light), strip("dark", DOOR, 600, dark)], **more)


# Gaps.


def light_dark(fps=25, stop=None):
    """Three times, it is in the dark for 20 s of 30."""
    xs = np.array([80, 230, DOOR, 430, 520, 430, DOOR, 210, 80])
    middle = route([0, 4, 5, 6, 14, 24, 25, 26, 30], xs + 200j, fps, repeats=3)[:stop]
    return result_of(hidden(posed(middle), lambda own: own.real > DOOR), fps)


@pytest.mark.parametrize("fps", [10, 25, 60])
def test_the_time_under_a_lid_needs_a_statement(fps):
    [row], note = table(light_dark(fps), halves())
    assert {"time_in_dark_s", "time_in_light_s"} <= empty_cells(row) and "hides" in note
    assert not {"distance_px", "latency_to_dark_s", "entries_into_dark"} & empty_cells(row)

    [row], note = table(light_dark(fps), halves(dark=True))
    assert [row["time_in_dark_s"], row["time_in_light_s"]] == pytest.approx([60, 30], rel=0.02)
    assert (row["entries_into_dark"], row["entries_into_light"], note) == (3, 4, "")


def test_an_animal_that_runs_under_a_lid_between_two_frames_is_there():
    middle = route([0, 2, 3, 17, 18, 20], np.array([0, 200, 450, 450, 200, 0]) + 200j, fps=1)
    result = result_of(hidden(posed(middle), lambda own: own.real > DOOR), fps=1)
    assert table(result, halves(dark=True))[0][0]["time_in_dark_s"] == 15


def test_zones_that_hide_nothing_have_the_time_in_which_the_animal_is_seen():
    [row], note = table(light_dark(), halves(dark=False, light=False))
    assert row["time_in_dark_s"] + row["time_in_light_s"] == pytest.approx(row["measured_s"]) and not note


def test_a_bin_under_the_lid_has_its_time_but_no_distance():
    rows, _ = table(light_dark(), halves(dark=True), bin_s=10)
    assert [row["time_in_dark_s"] for row in rows[:3]] == pytest.approx([5, 10, 5], abs=0.1)
    assert rows[1]["time_in_light_s"] == 0 and {"distance_px", "distance_in_dark_px"} <= empty_cells(rows[1])


@pytest.mark.parametrize(("dark", "expected"), [(None, [""]), (True, ["20", "20", "20"])])
def test_visits_are_known_as_far_as_the_table_is(tmp_path, dark, expected):
    summarise({"a": light_dark()}, halves(dark)).save_visits(tmp_path / "visits.csv")
    seconds = [visit["duration_s"] for visit in read_csv(tmp_path / "visits.csv") if visit["zone"] == "dark"]
    assert [own and f"{float(own):.0f}" for own in seconds] == expected


def test_the_time_after_the_last_sight_counts_only_within_a_stated_trial():
    result = light_dark(stop=50 * 25)
    [row], note = table(result, halves(dark=True))
    assert empty_cells(row) == {"time_in_dark_s"} and "(trial)" in note
    [row], note = table(result, halves(dark=True, trial=Trial(start_s=0)))
    assert row["time_in_dark_s"] == pytest.approx(35, rel=0.02) and not note


def test_a_covered_nest_gives_its_time_to_the_zone_around_it():
    nest = Circle("nest", (450, 200), 60)
    middle = route([0, 4, 24, 28], np.array([100, 450, 450, 100]) + 200j)
    result = result_of(hidden(posed(middle), lambda own: abs(own - 450 - 200j) < 60))
    zones = [strip("left", 0, 300), strip("right", 300, 600)]
    [row], _ = table(result, Setup(zones=[*zones, nest]))
    assert empty_cells(row) == {"time_in_nest_s"}
    [row], _ = table(result, Setup(zones=[*zones, replace(nest, hides=True)]))
    true = [(abs(middle - 450 - 200j) < 60).sum() / 25, (middle.real > 300).sum() / 25]
    assert [row["time_in_nest_s"], row["time_in_right_s"]] == pytest.approx(true, rel=0.01)


def in_nest(place):
    middle = route([0, 4, 24, 28], np.array([100 + 200j, place, place, 100 + 200j]))
    result = result_of(hidden(posed(middle), lambda own: abs(own - place) < 60))
    return result, Circle("nest", (place.real, place.imag), 60, hides=True), (middle.real > 300).sum() / 25


@pytest.mark.parametrize(
    ("place", "wall", "arena"),
    [(570 + 370j, 600, None), (480 + 200j, 500, None), (500 + 200j, 500, strip("arena", 0, 500))],
    ids=["the frame", "a wall", "the arena"],
)
def test_a_nest_that_is_drawn_beyond_the_floor_is_in_the_zone_around_it(place, wall, arena):
    result, nest, true = in_nest(place)
    [row], note = table(
        result, Setup(zones=[strip("left", 0, 300), strip("right", 300, wall), nest], arena=arena)
    )
    assert [row["time_in_right_s"], row["time_in_left_s"]] == pytest.approx([true, 28 - true], abs=0.1)
    assert not note


def test_a_nest_on_the_border_of_two_zones_settles_neither():
    result, nest, _ = in_nest(310 + 200j)
    [row], note = table(result, Setup(zones=[strip("left", 0, 300), strip("right", 300, 600), nest]))
    assert {"time_in_left_s", "time_in_right_s"} <= empty_cells(
        row
    ) and "(left, right) has only a part" in note
    assert row["time_in_nest_s"] > 20


@pytest.mark.parametrize("dark", [None, True])
@pytest.mark.parametrize("inner", [strip("far", 450, 600), Circle("far", (500, 300), 20)])
def test_the_time_in_a_part_of_the_dark_half_is_not_known(dark, inner):
    [row], note = table(light_dark(), Setup(zones=[*halves(dark).zones, inner]))
    assert isnan(row["time_in_far_s"]) and note


def test_halves_that_overlap_a_little_keep_their_numbers():
    zones = [strip("light", 0, DOOR + 10), strip("dark", DOOR, 600, hides=True)]
    [row], note = table(light_dark(), Setup(zones=zones))
    assert row["time_in_light_s"] == pytest.approx(30, rel=0.03) and not note


@pytest.mark.parametrize(
    ("seconds", "xs", "trial"),
    [
        ([0, 5, 6, 60], [80, DOOR, 430, 430], Trial(start_s=0, duration_s=60)),
        ([0, 5, 6, 60], [80, DOOR, 430, 430], Trial()),
        ([0, 2, 3, 4, 5, 6, 7, 60], [80, DOOR, 430, DOOR, 200, DOOR, 430, 430], None),
    ],
)
def test_a_mouse_that_stays_in_the_dark_to_the_end_needs_a_statement(seconds, xs, trial):
    result = result_of(hidden(posed(route(seconds, np.array(xs) + 200j)), lambda own: own.real > DOOR))
    [row], note = table(result, halves(trial=trial))
    assert isnan(row["time_in_dark_s"]) and "hides" in note
    [row], note = table(result, halves(dark=True, trial=trial or Trial()))
    assert row["time_in_dark_s"] == pytest.approx(55 if trial else 56, rel=0.01) and not note


@pytest.mark.parametrize("trial", [None, Trial()])
@pytest.mark.parametrize("last", [300 + 200j, 300 + 90j, 60 + 60j])
def test_an_open_field_keeps_its_numbers_after_a_brief_loss_and_when_the_mouse_is_lifted_out(trial, last):
    middle = route(
        [0, 10, 20, 40, 50, 60, 80], [60 + 60j, 300 + 70j, 540 + 60j, 300 + 200j, 60 + 340j, last, last]
    )
    times = np.arange(len(middle)) / 25
    result = result_of(hidden(posed(middle), lambda _: (abs(times - 10) < 0.6) | (times > 60)))
    [row], note = table(result, Setup(zones=[Circle("centre", (300, 200), 90), *halves().zones], trial=trial))
    assert not empty_cells(row) and not note


def test_a_gap_is_measured_again_only_for_its_own_animal_and_zones(monkeypatch):
    wells = [Circle(f"w{n}", (50 + 100 * n, 200), 45) for n in range(6)]
    is_lost = abs(np.arange(500) - 250) < 50
    points = {}
    for n in range(6):
        larva = posed(50 + 100 * n + 200j + 35 * np.exp(1j * np.arange(500) / 40), {"head": 20, "tail": -20})
        points |= {f"f{n}_{part}": own for part, own in hidden(larva, lambda _: is_lost).items()}
    measured, entries = [], table_rows.paths.entries
    monkeypatch.setattr(table_rows.paths, "entries", lambda *given: measured.append(1) or entries(*given))
    assert "hides" in table(of_individuals(points), Setup(zones=wells))[1]
    assert len(measured) <= 6 * (6 + 3)


def test_a_brief_loss_at_a_border_leaves_nothing_empty():
    middle = route([0, 10, 20], np.array([100, 500, 100]) + 200j, repeats=3)
    points = hidden(posed(middle), lambda _: abs(np.arange(len(middle)) - 625) < 20)
    assert not empty_cells(table(result_of(points), halves())[0][0])


def test_the_frames_that_are_lost_at_a_jump_are_no_stay():
    middle = np.where(np.arange(100) < 50, 290 + 50j, 290 + 350j)
    points = hidden(posed(middle), lambda _: abs(np.arange(100) - 50) < 8)
    assert not table(result_of(points), halves(darts=False))[1]


# The body.


def with_tail(names):
    """It stands for 4 s of 8 with its trunk in the right half, and its tail in the left."""
    middle = route([0, 1.5, 5.5, 7, 8], np.array([180, 330, 330, 180, 180]) + 200j, repeats=2)
    heading = route([0, 5.5, 6.2, 7, 8], np.pi * np.array([0, 0, 1, 1, 2]), repeats=2)
    trunk = {"nose": 45, "ear": 30 + 9j, "back": 0}
    tail = dict(zip(names, np.linspace(-135, -45, len(names))[::-1], strict=True))
    return result_of(posed(middle, trunk | tail, heading)), (middle.real > DOOR).sum() / 25


@pytest.mark.parametrize(
    "names",
    [
        "tail1 tail2 tail3 tail4",
        "tail mid_tail tail_tip",
        "Schwanzansatz Schwanzspitze",
        "häntä1 häntä2",
        "t1 t2 t3",
    ],
)
def test_a_tail_needs_the_ends_of_the_body(names):
    result, true = with_tail(names.split())
    [row], note = table(result, halves())
    assert "time_in_dark_s" in empty_cells(row) and "body_ends" in note
    [row], note = table(result, halves(body_ends=["nose", names.split()[0]]))
    assert row["time_in_dark_s"] == pytest.approx(true, rel=0.01) and not note


def test_a_lone_tip_of_a_tail_may_be_no_end_of_the_body():
    assert "body_ends" in table(with_tail(["tail_tip"])[0], halves())[1]


@pytest.mark.parametrize("names", ["tail_base tail1 tail2", "tail", "spine1 spine2 spine3"])
def test_names_that_tell_the_rear_end_raise_no_doubt(names):
    assert not table(with_tail(names.split())[0], halves())[1]


def test_a_chosen_part_does_not_depend_on_the_tail():
    assert not table(with_tail(["tail1", "tail2"])[0], halves(), part="nose")[1]


def among_objects(names, pushes):
    """It is put in after 5 s, and lifted out after 25 s of 40."""
    stops = [100 + 100j, 100 + 100j, 500 + 90j, 430 + 300j, 400 + 300j, 90 + 320j, 400 + 280j, 400 + 280j]
    middle = route([0, 5, 9, 12, 16, 20, 25, 40], stops)
    times = np.arange(len(middle)) / 25
    is_absent = (times < 5) | (times >= 25)
    points = hidden(posed(middle, dict(zip(names, MOUSE.values(), strict=True))), lambda _: is_absent)
    for name, place, push in zip(("cube", "ball"), (150 + 200j, 450 + 320j), pushes, strict=True):
        points[name] = place + np.interp(times, [13, 14], [0, push])
    return result_of(points), (~is_absent & (abs(middle - 450 - 320j) < 80)).sum() / 25


@pytest.mark.parametrize("names", [list(MOUSE), ["Nase", "Rücken", "Becken"]])
@pytest.mark.parametrize("pushes", [(0, 0), (0, 40), (50, 40), (0, -200)])
def test_an_object_never_stands_in_for_the_animal(names, pushes):
    result, true = among_objects(names, pushes)
    setup = Setup(zones=[Circle("near", (450, 320), 80)])
    [row], note = table(result, setup)
    if any(pushes):
        assert isnan(row["time_in_near_s"]) == ("body_parts" in note) and "ball" in note
        [row], note = table(result, replace(setup, body_parts=names))
    assert [row["time_in_near_s"], row["measured_s"]] == pytest.approx([true, 20], rel=0.02) and not note


@pytest.mark.parametrize("stated", [(), tuple(MOUSE)])
def test_an_object_does_not_begin_the_trial(stated):
    [row], _ = table(among_objects(list(MOUSE), (0, 0))[0], Setup(trial=Trial(), body_parts=stated))
    assert row["trial_start_s"] == pytest.approx(5)


@pytest.mark.parametrize("names", [list(MOUSE), ["Nase", "Rücken", "Becken"]])
@pytest.mark.parametrize("sway_px", [0, 15])
def test_corners_beside_an_animal_that_rests_give_no_wrong_number(names, sway_px):
    middle = route([0, 5, 10], 130 + 130j + np.array([0, sway_px, 0]), repeats=2)
    points = posed(middle, dict(zip(names, MOUSE.values(), strict=True)), heading=0)
    result = result_of(hidden(points, lambda _: np.arange(500) < 100) | CORNERS)
    setup = Setup(zones=[Circle("home", (130, 130), 60)])
    [row], note = table(result, setup)
    assert isnan(row["time_in_home_s"]) and "(a, b, c, d)" in note
    assert table(result, replace(setup, body_parts=names))[0][0]["time_in_home_s"] == pytest.approx(16)


def test_a_mouse_that_freezes_is_not_taken_for_a_landmark_beside_a_robot():
    robot = route([0, 5, 10], np.array([100, 500, 100]) + 350j)
    [row], _ = table(result_of(posed(np.full(250, 130 + 130j)) | {"robot": robot}))
    assert row["part"] == "middle of nose and tail_base" and row["distance_px"] < 3


def test_a_stated_part_that_there_is_not_is_named():
    with pytest.raises(ValueError, match="no body part 'snout'; the parts are nose"):
        table(light_dark(), Setup(body_ends=["snout", "back"]))


# Jumps.


def larva(fps=25):
    """It darts 60 pixels ten times, and turns as it does."""
    steps, heading = np.zeros(40 * fps, complex), np.zeros(40 * fps)
    shares = np.diff(np.interp(np.arange(fps) / fps, [0, 0.04, 0.08, 0.16], [0, 0.55, 0.9, 1]))
    for n, tap in enumerate(range(2 * fps, 40 * fps, 4 * fps)):
        heading[tap:] = 2.5 * n
        steps[tap : tap + fps - 1] = 60 * shares * np.exp(2.5j * n)
    return result_of(
        posed(300 + 200j + steps.cumsum(), {"head": 20, "bladder": 7, "tail_tip": -20}, heading), fps
    )


@pytest.mark.parametrize("fps", [25, 30])
def test_darts_add_their_distance_once_that_is_stated(fps):
    [row], note = table(larva(fps), Setup(rest=Rest(speed=20, duration_s=1)))
    assert empty_cells(row) == {"distance_px", "mean_speed_px_per_s"} and "darts" in note
    [row], note = table(larva(fps), Setup(darts=True))
    assert (row["distance_px"], row["leaps"], note) == (pytest.approx(600, rel=0.05), 0, "")
    [row], note = table(larva(fps), Setup(darts=False))
    assert row["distance_px"] < 300 and not note


@pytest.mark.parametrize("darts", [None, True])
@pytest.mark.parametrize("wrong", [np.s_[100:110], np.s_[200:, 0]], ids=["it returns", "of one part"])
def test_an_error_is_no_dart(darts, wrong):
    result = result_of(posed(100 + 100j + np.arange(250)))
    result.tracks[wrong][..., 1] += 200
    [row], note = table(result, Setup(darts=darts))
    assert row["distance_px"] == pytest.approx(249, rel=0.06) and not note  # a step is lost at each jump


# Identity.


def in_tracks(*pieces):
    """Each piece is a walk, and the frames in which its track has it."""
    points = {}
    for n, (walk, start, stop) in enumerate(pieces):
        is_own = np.isin(np.arange(len(walk)), range(start, stop))
        points |= {f"t{n}_{name}": np.where(is_own, own, np.nan) for name, own in posed(walk).items()}
    return of_individuals(points)


def of_individuals(points):
    individuals, parts = zip(*(name.split("_", 1) for name in points), strict=True)
    return result_of(points, noise_px=0, individuals=individuals, parts=parts)


UPPER, LOWER = 50 + 80j + np.arange(500), 50 + 320j + 0.5 * np.arange(500)


def distances(result, setup=None):
    return {row["animal"]: row["distance_px"] for row in table(result, setup)[0]}


def test_a_track_that_goes_on_where_another_has_ended_is_the_same_animal():
    result = in_tracks((UPPER, 0, 150), (UPPER, 160, 303), (UPPER, 300, 500))
    assert distances(result) == pytest.approx({"t0": 499})
    assert len(distances(result, Setup(num_animals=3))) == 3


def test_tracks_that_never_meet_need_the_number_of_animals():
    result = in_tracks((UPPER, 0, 200), (UPPER, 250, 500))
    rows, note = table(result)
    assert all(isnan(row["distance_px"]) for row in rows) and "num_animals" in note
    assert distances(result, Setup(num_animals=1)) == pytest.approx({"t0": 199 + 249})
    assert distances(result, Setup(num_animals=2)) == pytest.approx({"t0": 199, "t1": 249})


def test_two_mice_in_several_tracks_each_keep_their_distance_from_each_other():
    pieces = (UPPER, 0, 100), (LOWER, 0, 100), (LOWER, 105, 300), (UPPER, 110, 500), (LOWER, 340, 500)
    assert "num_animals" in table(in_tracks(*pieces))[1]
    (upper, lower), note = table(in_tracks(*pieces), Setup(num_animals=2))
    assert [upper["distance_px"], lower["distance_px"]] == pytest.approx([499, (299 + 159) / 2]) and not note
    apart = np.delete(abs(UPPER - LOWER), np.s_[300:340]).mean()
    assert upper["mean_distance_to_t1_px"] == pytest.approx(apart)


def test_two_mice_that_are_lost_together_for_long_are_not_guessed():
    pieces = (UPPER, 0, 100), (LOWER, 0, 100), (UPPER + 120j, 300, 500), (LOWER - 100j, 300, 500)
    rows, note = table(in_tracks(*pieces), Setup(num_animals=2))
    assert all(isnan(row["distance_px"]) for row in rows) and "not clear which" in note


@pytest.mark.parametrize("num_animals", [None, 2])
def test_an_intruder_is_not_taken_for_the_resident_that_is_hidden(num_animals):
    result = in_tracks((UPPER, 0, 100), (LOWER, 150, 500), (UPPER, 200, 500))
    rows, note = table(result, Setup(num_animals=num_animals))
    assert all(isnan(row["distance_px"]) for row in rows) and note
    assert [row["measured_s"] for row in rows] == pytest.approx([16, 14] if num_animals else [4, 14, 12])


def test_a_resident_that_reappears_in_its_place_is_no_intruder():
    result = in_tracks((UPPER, 0, 100), (UPPER, 140, 500), (LOWER, 200, 500))
    assert distances(result, Setup(num_animals=2)) == pytest.approx({"t0": 99 + 359, "t2": 299 / 2})


@pytest.mark.parametrize(("stop", "start"), [(453, 450), (486, 485), (20, 10)])
def test_a_short_track_may_overlap_the_one_that_it_continues(stop, start):
    assert distances(in_tracks((UPPER, 0, stop), (UPPER, start, 500))) == pytest.approx({"t0": 499})


def test_mice_that_huddle_stay_two():
    assert len(distances(in_tracks((UPPER, 0, 500), (UPPER + 25j, 0, 500)))) == 2


def with_spare(first, second):
    """A third track has the first mouse in some of the frames 100 to 200, and the second in 300 to 400."""
    frames = np.arange(500)
    spare = np.where(np.isin(frames, first), UPPER, np.where(np.isin(frames, second), LOWER, np.nan))
    walks = np.where(frames // 100 == 1, np.nan, UPPER), np.where(frames // 100 == 3, np.nan, LOWER), spare
    return of_individuals(
        {f"t{n}_{part}": walk + offset for n, walk in enumerate(walks) for part, offset in MOUSE.items()}
    )


@pytest.mark.parametrize("num_animals", [None, 2])
def test_a_spare_track_fills_the_gaps_of_both_mice(num_animals):
    result = with_spare(range(100, 201), range(300, 400))
    assert distances(result, Setup(num_animals=num_animals)) == pytest.approx({"t0": 499, "t1": 499 / 2})


def test_a_spare_track_that_begins_long_after_a_loss_needs_the_number_of_animals():
    result = with_spare(range(140, 200), range(340, 400))
    rows, note = table(result)
    assert all(isnan(row["distance_px"]) for row in rows) and "num_animals" in note
    assert distances(result, Setup(num_animals=2)) == pytest.approx({"t0": 458, "t1": 458 / 2})


def test_more_animals_than_are_stated_are_refused():
    with pytest.raises(ValueError, match="more animals at once"):
        table(in_tracks((UPPER, 0, 500), (LOWER, 0, 500)), Setup(num_animals=1))


# Clean videos, and the setup's file.


@pytest.mark.parametrize("seed", range(12))
def test_a_clean_animal_has_no_empty_cell_whatever_its_parts_are_called(seed):
    rng = np.random.default_rng(seed)
    reach = [0, 10, 40, 150][seed % 4]  # from a rest to a walk through the arena
    middle = route(np.arange(11) * 3, 300 + 200j + rng.uniform(-reach, reach, (11, 2)) @ [1, 1j])
    heading = route(np.arange(11) * 3, rng.normal(0, reach / 30, 11))
    stretch = route(np.arange(11) * 3, 1 - rng.uniform(0, min(0.4, reach / 50), 11))
    body = {"p": 40 * stretch, "q": 28 * stretch + 9j, "r": 28 * stretch - 9j, "s": -40 * stretch}
    points = hidden(posed(middle, body, heading), lambda own: rng.random(len(own)) < 0.1)
    assert not table(result_of(points, noise_px=1), halves(), bin_s=10)[1]


def test_statements_are_saved_and_reach_the_command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    ends = ["nose", "tail_base"]
    setup = halves(dark=True, light=False, body_parts=list(MOUSE), body_ends=ends, darts=False, num_animals=1)
    save_setup(setup, "setup.yaml")
    assert read_setup("setup.yaml") == setup
    (tmp_path / "study").mkdir()
    light_dark().save("study/a_tracks.npz")
    assert main("measure study --setup setup.yaml".split()) == 0
    [row] = read_csv(tmp_path / "study_summary.csv")
    assert float(row["time_in_dark_s"]) == pytest.approx(60, rel=0.02)


@pytest.mark.parametrize(
    "stated",
    [
        {"body_parts": "nose"},
        {"body_ends": ["a", "a"]},
        {"darts": "no"},
        {"num_animals": 0},
        {"num_animals": 1.5},
    ],
)
def test_a_statement_that_makes_no_sense_is_refused(stated):
    with pytest.raises(ValueError, match=f"{next(iter(stated))}: expected"):
        Setup(**stated)
