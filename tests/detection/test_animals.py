"""Animals that touch, and the corrections that exchange them."""

from dataclasses import replace

import numpy as np
import pytest
import torch

import retracker
from retracker.detection.body import as_xy
from retracker.detection.decoding import Candidates
from retracker.detection.detector import away
from retracker.detection.earlier import facing
from retracker.detection.keyframes import exchanges, identified
from retracker.detection.settings import KeyframeSettings
from retracker.study.batch.detecting import print_jumps
from retracker.tracking.way_back import with_doubt
from retracker.visualize.tracks import TrackPainter

# Two animals, 100 px long, side by side: they touch in rows 3 to 5.
APART = np.array([60, 45, 30, 20, 10, 20, 30, 45, 60])
ANIMALS = np.column_stack([0 * APART, 1j * APART])[..., None] + [100 + 100j, 200 + 100j]


@pytest.fixture
def result():
    points = np.column_stack([ANIMALS.reshape(-1, 4), np.full(9, 150 + 100j)])
    return retracker.TrackResult(
        tracks=torch.from_numpy(as_xy(points)).float(),
        visible=torch.ones(9, 5, dtype=torch.bool),
        confidence=torch.full((9, 5), 0.9),
        names=("ann_head", "ann_tail", "bob_head", "bob_tail", "lever"),
        individuals=("ann", "ann", "bob", "bob", "single"),
        frames=torch.arange(10, 19),
        size=(900, 900),
    )


def candidates_at(animals):
    points, centre = animals[..., None], animals.mean(-1)
    return Candidates(
        points=points,
        probability=np.ones(points.shape),
        carried=points,
        centre=centre,
        axis=0 * centre + 100,
        looked=np.ones(centre.shape, bool),
    )


def test_the_review_lists_where_animals_touch(result, tmp_path):
    result.save(tmp_path / "a_review.csv")
    rows = (tmp_path / "a_review.csv").read_text(encoding="utf-8").splitlines()
    assert rows[1:] == ["1,0,ann_head,13,15,animals touch: ann and bob,14,1.5"]


def test_settled_positions_stay_with_their_tracks_in_an_exchange_and_a_check(result):
    settled = torch.zeros_like(result.visible)
    settled[[1, 7], 0] = True
    exchanged = retracker.exchange(replace(result, settled=settled), "ann", "bob", 14)
    assert exchanged.settled.nonzero().tolist() == [[1, 0], [7, 2]]
    checked = with_doubt(exchanged, confirmed=torch.zeros_like(settled))
    assert torch.equal(checked.confidence > 0.5, exchanged.settled)


def test_an_absent_animal_touches_none(result):
    result.visible[:, 2:4] = False
    assert {stretch.other for stretch in retracker.doubtful_stretches(result)} == {None}


def test_an_exchange_holds_from_its_frame_on_and_takes_the_keyframes_along(result):
    keyframes = torch.tensor([[0, 11, 100, 100], [0, 17, 100, 100]], dtype=torch.float64)
    mended = retracker.exchange(replace(result, keyframes=keyframes), "bob", "ann", 14)
    assert torch.equal(mended.tracks, torch.cat([result.tracks[:4], result.tracks[4:, [2, 3, 0, 1, 4]]]))
    assert mended.keyframes[:, 0].tolist() == [0, 2]


@pytest.mark.parametrize(("other", "frame", "message"), [("single", 14, "ann, bob"), ("bob", 4, "frame 4")])
def test_an_exchange_that_cannot_be_is_refused(result, other, frame, message):
    with pytest.raises(ValueError, match=message):
        retracker.exchange(result, "ann", other, frame)


@pytest.mark.parametrize(("t", "first"), [(7, 4), (1, 0)])
def test_one_keyframe_exchanges_two_animals_from_their_last_touch_on(t, first):
    found, centre = candidates_at(ANIMALS), ANIMALS.mean(-1)
    named = identified(found, {t: np.array([ANIMALS[t, 1, 0], np.nan, np.nan, np.nan])}, KeyframeSettings())
    assert named.centre[:, 0].tolist() == [*centre[:first, 0], *centre[first:, 1]]


@pytest.mark.parametrize(("t", "animal", "expected"), [(7, 1, {4: [0, 1]}), (7, 0, {}), (1, 1, {})])
def test_only_exchanges_after_the_start_are_listed(t, animal, expected):
    given = {t: np.array([ANIMALS[t, animal, 0], np.nan, np.nan, np.nan])}
    assert exchanges(candidates_at(ANIMALS), given, KeyframeSettings()) == expected


@pytest.mark.parametrize(("head", "expected"), [(95, [100, 80 - 9j, 0]), (30, [0, 20 + 9j, 100])])
def test_a_guide_is_turned_round_if_its_head_is_corrected_to_its_tail(head, expected):
    found, labels = np.array([[0, 20 + 9j, 100], [head, np.nan, np.nan]])
    assert facing(found, labels, 100.0).tolist() == expected


def test_correcting_the_head_of_a_reversed_animal_exchanges_no_animals():
    animals = ANIMALS.copy()
    animals[6, 0] = ANIMALS[6, 0, ::-1]
    given = {6: np.array([ANIMALS[6, 0, 0], np.nan, np.nan, np.nan])}
    assert (identified(candidates_at(animals), given, KeyframeSettings()).centre == ANIMALS.mean(-1)).all()


def test_the_detectors_settings_say_whether_animals_touched():
    given = {7: np.array([ANIMALS[7, 1, 0], np.nan, np.nan, np.nan])}
    named = identified(candidates_at(ANIMALS), given, KeyframeSettings(touching=0.05))
    assert (named.centre == ANIMALS.mean(-1)[:, ::-1]).all()


def test_an_unseen_part_on_the_neighbour_prevents_no_exchange():
    found = candidates_at(ANIMALS.copy())
    found.points[7, 0, 1], found.probability[7, 0, 1] = ANIMALS[7, 1, 0], 0.01
    named = identified(found, {7: np.array([ANIMALS[7, 1, 0], np.nan, np.nan, np.nan])}, KeyframeSettings())
    assert named.centre[-1, 0] == ANIMALS[-1, 1].mean()


@pytest.mark.parametrize("frame", [10, 13])
def test_the_command_says_where_an_exchange_makes_animals_jump(result, capsys, frame):
    still = replace(result, tracks=result.tracks[[0] * 9], keyframes=torch.tensor([[0.0, 15, 100, 100]]))
    print_jumps(retracker.exchange(still, "ann", "bob", frame))
    said = capsys.readouterr().out
    assert "ann and bob in frame 13" in said if frame == 13 else not said


def test_an_animal_is_not_drawn_before_it_is_first_seen(result):
    result.visible[:8, 2:4] = False
    painter = TrackPainter(result.tracks, result.visible)
    painter.name_points(result.labels, result.individuals)
    black = torch.zeros(3, 300, 300, dtype=torch.uint8)
    assert [bool(painter.draw(black, t)[:, 155:165, 95:105].any()) for t in (0, 8)] == [False, True]


@pytest.mark.parametrize(("head_x", "has_left"), [(170, True), (107, False)])
def test_an_animal_that_vanishes_with_its_head_beyond_the_edge_has_left(head_x, has_left):
    points = np.tile([head_x + 60j, 139 + 60j], (2, 1, 1))
    visible = np.array([[False, True], [False, False]])
    assert away(points, visible, 16, (120, 160))[1].tolist() == [has_left] * 2
