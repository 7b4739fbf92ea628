"""Objects and tails do not pass for an animal's body, and a clean animal keeps its numbers."""

from math import isnan

import numpy as np
import pytest
from test_readings import CORNERS, MOUSE, halves, hidden, posed, result_of, route, table, with_tail

from retracker import Circle, Setup

MAUS = {"Nase": 35, "Rücken": 0, "Becken": -35}
WITH_HIP = {"nose": 35, "left_ear": 20 + 9j, "center": 0, "hip": -35}
HOME = 60 + 60j
ROAMING = route([0, 10, 20], np.array([100, 500, 100]) + 350j)
IS_EARLY = np.arange(500) < 250


def resting(parts):
    return posed(np.full(500, HOME), parts, heading=0)


def at_home(points, **stated):
    [row], note = table(result_of(points), Setup(zones=[Circle("home", (60, 60), 60)], **stated))
    return row, note


@pytest.mark.parametrize("parts", [MOUSE, MAUS, WITH_HIP], ids=" ".join)
@pytest.mark.parametrize(
    "objects", [CORNERS, {"cup": 90 + 100j}, {"cup": 90 + 100j, "lid": 40 + 105j}], ids=" ".join
)
def test_an_object_beside_a_resting_animal_does_not_stand_in_for_it(parts, objects):
    points = hidden(resting(parts), lambda _: IS_EARLY) | objects
    row, note = at_home(points)
    assert isnan(row["time_in_home_s"]) and f"({', '.join(objects)})" in note
    assert at_home(points, body_parts=list(parts))[0]["time_in_home_s"] == pytest.approx(10)


@pytest.mark.parametrize(
    ("parts", "covered"),
    [
        (MOUSE, "nose tail_base"),
        (MOUSE, "nose back"),
        (MAUS, "Nase Becken"),
        (MAUS, "Nase"),
        ({"head": 25, "dorsal": 5, "caudal_fin": -25}, "head dorsal"),
        (WITH_HIP, "nose left_ear"),
        ({"nose": 35, "left_ear": 20 + 9j, "right_ear": 20 - 9j, "tail_base": -35}, "nose tail_base"),
    ],
)
def test_a_resting_animal_that_is_partly_covered_keeps_its_numbers(parts, covered):
    points = resting(parts)
    points |= hidden({name: points[name] for name in covered.split()}, lambda _: IS_EARLY)
    row, note = at_home(points)
    assert row["time_in_home_s"] == pytest.approx(20) and not note


@pytest.mark.parametrize("is_reversed", [False, True])
@pytest.mark.parametrize(
    "names", ["base mid tip", "Schwanz1 Schwanz2 Spitze", "base_cola punta", "hip tail_mid", "hip Spitze"]
)
def test_a_tail_is_doubted_whichever_of_its_points_says_so(names, is_reversed):
    result, _ = with_tail(names.split())
    if is_reversed:
        places = (result.tracks.double().numpy() @ [1, 1j]).T
        result = result_of(dict(zip(result.names[::-1], places[::-1], strict=True)), noise_px=0)
    [row], note = table(result, halves())
    assert isnan(row["time_in_dark_s"]) and "body_ends" in note


@pytest.mark.parametrize("names", ["thorax wing_tip", "hock tendon", "neck base hoof"])
def test_other_tips_and_bases_are_no_tail(names):
    assert not table(with_tail(names.split())[0], halves())[1]


@pytest.mark.parametrize("parts", [WITH_HIP, MAUS, {"head": 20, "center": -20}], ids=" ".join)
def test_a_robot_does_not_replace_an_animal_that_rests(parts):
    points = resting(parts) | {"robot": ROAMING}
    row, note = at_home(points)
    assert isnan(row["distance_px"]) and isnan(row["time_in_home_s"]) and "(robot)" in note
    assert at_home(points, body_parts=list(parts))[0]["distance_px"] < 3


@pytest.mark.parametrize(
    "objects",
    [
        CORNERS,
        {name: 200 + 100j + place / 10 for name, place in CORNERS.items()},
        {"nose_port": 300 + 20j, "lever": 340 + 20j},
        {"left": 100 + 50j, "middle": 300 + 50j, "right": 500 + 50j},
    ],
    ids=["corners", "a box", "a port", "a row"],
)
def test_an_animal_of_one_point_keeps_its_numbers_among_landmarks(objects):
    row, note = at_home({"mouse": ROAMING} | objects)
    assert row["distance_px"] == pytest.approx(800, rel=0.02) and not note


@pytest.mark.parametrize("port", [560 + 130j, 140 + 60j])
def test_a_port_is_not_the_nose_of_an_animal_that_has_one(port):
    row, note = at_home(resting(MOUSE) | {"nose_port": port})
    assert (row["part"], row["time_in_home_s"], note) == ("middle of nose and tail_base", 20, "")


@pytest.mark.parametrize("front", ["head", "mouse_nose"])
def test_a_front_that_is_far_from_the_rear_is_doubted(front):
    row, note = at_home(resting({front: 35, "back": 0, "tail_base": -35}) | {"nose_port": 560 + 130j})
    assert isnan(row["time_in_home_s"]) and "(nose_port)" in note
