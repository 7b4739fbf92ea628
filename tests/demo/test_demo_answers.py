"""A review of a detector's finished tracks: its questions, its answers, and how corrections spread."""

import runpy
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

import retracker
from retracker.demo import spreading
from retracker.demo.answers import approve, approve_touch, hide
from retracker.demo.curves import curves_json
from retracker.demo.spreading import spread_next
from retracker.detection.keyframes import Offers, corrected, credible, of_corrections, where_moved
from retracker.detection.spreading import REACH
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.results import TrackResult
from retracker.results.review import doubtful_mask
from retracker.study.project.clips import open_clip
from retracker.study.project.opened_tracks import open_tracks
from retracker.study.project.questions import open_questions
from retracker.study.project.session import Session
from retracker.study.project.session_results import result_of

T = 40
PLACES = [[30.0, 30.0], [30.0, 60.0], [90.0, 30.0], [90.0, 60.0]]
NAMES = ("ann_nose", "ann_tail", "bob_nose", "bob_tail")


@pytest.fixture(scope="module")
def tracker():
    return retracker.load("tiny")


@pytest.fixture(scope="module")
def video(clip):
    """Nothing moves in it."""
    write_video(clip.with_stem("still"), read_video(clip)[0][:1].repeat(T, 1, 1, 1), fps=8)
    return clip.with_stem("still")


@pytest.fixture
def result():
    """Two animals at rest. Ann's nose is unsure in the frames 5 to 34."""
    confidence = torch.full((T, 4), 0.85)
    confidence[5:35, 0] = 0.4
    return TrackResult(
        tracks=torch.tensor(PLACES).repeat(T, 1, 1),
        visible=confidence > 0,
        confidence=confidence,
        size=(96, 128),
        names=NAMES,
        individuals=("ann", "ann", "bob", "bob"),
    )


@pytest.fixture
def opened(video, tmp_path):
    def open_saved(result):
        result.save(tmp_path / "tracks.npz")
        session = Session(open_clip(video, video.name), tmp_path)
        open_tracks(session, retracker.read_tracks(tmp_path / "tracks.npz"), "tracks.npz")
        return session

    return open_saved


def tracks_of(session):
    return result_of(session, session.points)[0]


def asked(session):
    return [
        [(part.point, part.first, part.last) for part in question] for question in open_questions(session)
    ]


def test_parts_of_an_animal_that_are_doubtful_together_are_one_question(opened, result):
    result.confidence[15:25, 1:3] = 0.4
    assert asked(opened(result)) == [[(1, 5, 34), (2, 15, 24)], [(3, 15, 24)]]


def test_right_settles_its_stretch_also_in_saved_tracks(opened, result):
    result.visible[7:9, 0] = False
    session = opened(result)
    approve(session, 20, asked(session)[0])
    assert asked(opened(tracks_of(session))) == []


@pytest.mark.parametrize(
    "wrong", [range(20, 21), range(20, 23), range(20, 30), range(1), range(20), range(20, T), range(T - 1, T)]
)
def test_a_jump_is_asked_about_until_its_wrong_side_is_shown(opened, result, wrong):
    result.confidence[:] = 0.85
    result.tracks[wrong, 0] += 20
    session = opened(result)
    while (question := open_questions(session)[0])[0].best_frame not in wrong:
        approve(session, question[0].best_frame, asked(session)[0])
        assert not tracks_of(session).is_settled[wrong].any()
    assert len(session.point(1).anchors) <= 1


def test_a_single_wrong_frame_takes_one_answer(opened, result):
    result.confidence[:] = 0.85
    result.confidence[21, 0] = 0.7
    result.tracks[20, 0] += 20
    session = opened(result)
    [[part]] = open_questions(session)
    session.correct(1, part.best_frame, PLACES[0])
    assert (part.best_frame, asked(session)) == (20, [])


def test_right_does_not_reach_across_a_jump(opened, result):
    result.tracks[30, 0] += 20
    session = opened(result)
    approve(session, 20, asked(session)[0])
    assert asked(session) == [[(1, 30, 34)]]


def test_a_true_jump_is_settled_by_an_answer_on_each_side(opened, result):
    result.confidence[:] = 0.85
    result.tracks[20:, 0] += 20
    session = opened(result)
    for t in (20, 19):
        assert asked(session) == [[(1, t, t)]]
        approve(session, t, asked(session)[0])
    assert asked(opened(tracks_of(session))) == []


def test_right_gives_the_tracker_nothing_to_move(opened, result, net):
    session = opened(result)
    approve(session, 20, [(1, 5, 34)])
    assert not spread_next(session, net)


def test_a_label_that_is_moved_again_leaves_no_settled_position_behind(opened, result, tracker):
    session = opened(result)
    for xy in ([60, 45], PLACES[0]):
        session.correct(1, 20, xy)
        spread_next(session, tracker)
    tracks = tracks_of(session)
    is_astray = (tracks.tracks[:, 0] - torch.tensor(PLACES[0])).norm(dim=-1) > 10
    assert doubtful_mask(tracks)[is_astray, 0].all()


def test_right_is_one_step_to_undo(opened, result):
    session = opened(result)
    approve(session, 20, [(1, 5, 34)])
    session.revert("undo")
    assert torch.equal(tracks_of(session).confidence, result.confidence)


def test_right_leaves_nothing_of_a_clicked_point_to_track(opened, result):
    session = opened(replace(result, queries=torch.tensor([[0, *xy] for xy in PLACES]).double()))
    approve(session, 20, [(1, 5, 34)])
    assert asked(session) == session.open_segments(backward=True) == []


def hide_nose(session):
    hide(session, 20, [1], {1: range(5, 35)})


def test_hidden_on_a_confident_position_empties_the_frames_within_its_reach(opened, result):
    result.confidence[6:35, 0] = 0.7
    session = opened(result)
    hide_nose(session)
    assert (~tracks_of(session).visible).nonzero().tolist() == [[t, 0] for t in range(12, 29)]


def test_hidden_answers_a_gap_of_any_length_with_the_wrong_positions_in_it(opened, result):
    result.visible[5:35, 0] = False
    result.visible[30:33, 0] = True
    result.tracks[30:33, 0, 0] += 30
    session = opened(result)
    hide_nose(session)
    assert not tracks_of(session).visible[5:35, 0].any()
    assert asked(session) == []


def test_hidden_leaves_confident_positions_doubtful_also_in_saved_tracks(opened, result):
    result.confidence[29:35, 0] = 0.7  # doubtful only because of the frames before
    session = opened(result)
    hide_nose(session)
    assert asked(opened(tracks_of(session))) == [[(1, 29, 34)]]


def test_a_hidden_label_settles_its_gap_but_no_position(opened, result):
    result.visible[5:30, 0] = False
    session = opened(result)
    hide(session, 20, [1])
    assert asked(session) == [[(1, 30, 34)]]


def test_hidden_ends_at_a_label(opened, result):
    session = opened(result)
    session.correct(1, 22, PLACES[0])
    hide_nose(session)
    assert tracks_of(session).visible[21:24, 0].tolist() == [False, True, True]


def test_hidden_is_one_step_to_undo(opened, result):
    session = opened(result)
    hide_nose(session)
    session.revert("undo")
    assert tracks_of(session).visible.all()


def test_a_touch_is_settled_without_a_label(opened, result):
    result.confidence[:] = 0.85
    result.tracks[:, 2:, 0] = 35
    session = opened(result)
    [[touch]] = open_questions(session)
    approve_touch(session, touch.best_frame, [touch.point, touch.other])
    session = opened(tracks_of(session))
    assert asked(session) == [label for point in session.points.values() for label in point.labels] == []


@pytest.mark.parametrize("t", [0, 4, 20, 38])
@pytest.mark.parametrize("answer", ["right", "hidden", "elsewhere", "on another part"])
def test_an_answer_adds_no_doubt(opened, result, answer, t):
    result.confidence[:5] = 0.65
    session = opened(result)
    if answer == "right":
        approve(session, t, [(1, t, t + 1)])
    elif answer == "hidden":
        hide(session, t, [1])
    else:
        session.correct(1, t, [50, 20] if answer == "elsewhere" else PLACES[1])
    assert not (doubtful_mask(tracks_of(session)) & ~doubtful_mask(result)).any()


@pytest.mark.parametrize("weight", [0.3, 0.55])
def test_an_offer_that_agrees_with_the_detector_costs_no_confidence(weight):
    one = np.ones((1, 1, 1))
    plain, split = (20j * one, 0.95 * one), (20.5j * one, 0.5 * one)
    offered = Offers(20.5j * one, weight * one, 0.7 * one, np.zeros_like(one, int))
    np.testing.assert_equal(
        corrected(where_moved(plain, split, offered, (96, 128)), offered, (96, 128))[0], plain
    )


def two_frames(*values):
    return np.reshape(values, (2, 1, 1))


@pytest.mark.parametrize(("label", "confidence", "expected"), [(0, 0.9, 0), (0, 0.1, 40), (10, 0.9, 40)])
def test_a_keyframe_that_the_detector_has_right_moves_no_other_frame(label, confidence, expected):
    found = two_frames(0j, 0j), two_frames(confidence, 0.5)
    offered = Offers(two_frames(label + 0j, 40), two_frames(1, 0.7), two_frames(1, 0.8), two_frames(0, 0))
    offered = of_corrections(offered, found, (96, 128), visible=0.3)
    assert corrected(found, offered, (96, 128))[0][0].ravel().tolist() == [label, expected]


@pytest.mark.parametrize(
    ("offer", "confidence", "expected"), [(12, 0.95, 12), (40, 0.95, 0), (-10, 0.95, 0), (40, 0.5, 40)]
)
def test_a_sure_detector_gives_way_only_to_a_shift_like_the_keyframes(offer, confidence, expected):
    found = two_frames(0j, 0j), two_frames(confidence, confidence)
    offered = Offers(two_frames(10 + 0j, offer), two_frames(1, 0.7), two_frames(1, 0.8), two_frames(0, 0))
    offered = credible(offered, found, (96, 128))
    assert corrected(found, offered, (96, 128))[0][0].ravel().tolist() == [10, expected]


def test_a_small_correction_reaches_only_the_sure_frames_with_its_error(opened, result, tracker):
    result.confidence[:] = 0.95
    result.tracks[:21, 0, 0] += 6
    result.tracks[21:, 0, 1] += 20
    session = opened(result)
    session.correct(1, 20, PLACES[0])
    spread_next(session, tracker)
    has_moved = (tracks_of(session).tracks != result.tracks).any(-1)
    assert has_moved[18:23, 0].tolist() == [True, True, True, False, False]


@pytest.mark.parametrize(
    ("wrong", "shift", "num_questions"),
    [(np.s_[:], 20, 2), (np.s_[20:], 20, 1), (np.s_[19:22], 20, 0), (np.s_[:], 2, 0)],
)
def test_a_sure_error_is_asked_about_where_it_outlasts_its_correction(
    opened, result, tracker, wrong, shift, num_questions
):
    result.confidence[:] = 0.95
    result.tracks[wrong, 0, 0] += shift
    session = opened(result)
    session.correct(1, 20, PLACES[0])
    spread_next(session, tracker)
    assert len(asked(session)) == num_questions


@pytest.fixture
def astray(opened, result):
    """Ann's nose is in the wrong place while it is unsure, and has been corrected in frame 20."""
    result.tracks[5:35, 0, 0] += 20
    session = opened(result)
    session.correct(1, 20, PLACES[0])
    return session


def test_a_correction_spreads_within_its_reach_without_a_detector(astray, result, tracker):
    assert [spread_next(astray, tracker) for _ in range(2)] == [True, False]
    tracks = tracks_of(astray).tracks
    assert (tracks[17:24, 0] - torch.tensor(PLACES[0])).abs().max() < 2  # a click's precision
    assert ((tracks != result.tracks).nonzero()[:, 0] - 20).abs().max() <= REACH


def test_a_correction_does_not_spread_into_frames_that_were_called_hidden(astray, tracker):
    hide(astray, 27, [1], {1: range(21, 35)})
    spread_next(astray, tracker)
    assert not tracks_of(astray).visible[21:35, 0].any()


def test_a_label_amid_hidden_frames_brings_its_neighbours_back(opened, result, tracker):
    session = opened(result)
    hide_nose(session)
    session.correct(1, 10, PLACES[0])
    spread_next(session, tracker)
    assert tracks_of(session).visible[8:13, 0].all()


def test_a_correction_that_is_undone_while_it_spreads_leaves_no_trace(astray, result, tracker, monkeypatch):
    spread = spreading.spread
    monkeypatch.setattr(spreading, "spread", lambda *given: astray.revert("undo") or spread(*given))
    spread_next(astray, tracker)
    assert torch.equal(tracks_of(astray).tracks, result.tracks)


def test_undoing_the_next_answer_keeps_a_correction_spreading(astray, tracker):
    hide(astray, 3, [2])
    spread_next(astray, tracker)
    expected = tracks_of(astray).tracks
    astray.revert("undo")
    spread_next(astray, tracker)
    assert torch.equal(tracks_of(astray).tracks, expected)


@pytest.mark.parametrize("parts", [None, [], [1], [[1, 0]], [[1, 0, 2.5]], [[1, -1, 2]], [[1, 0, 10**30]]])
@pytest.mark.parametrize("answer", ["right", "hidden"])
def test_an_answer_with_invalid_parts_is_refused(page, parts, answer):
    page.add(0, [20, 30])
    page.ask("POST", f"/review/{answer}", 400, t=1, parts=parts)


@pytest.mark.parametrize(
    ("quantity", "owner", "reach"),
    [
        ("x", "0", 0),
        ("speed", "0", 1),
        ("ay", "0", 2),
        ("angle", "0,1,3", 0),
        ("angular_velocity", "0,1,3", 1),
    ],
)
def test_values_that_rest_on_a_doubtful_position_are_marked(result, quantity, owner, reach):
    measurement = retracker.measure(replace(result, ids=torch.arange(4)), fps=8, angles=[(0, 1, 3)])
    doubtful = curves_json(measurement, range(4), quantity)["doubtful"]
    assert {key: rows for key, rows in doubtful.items() if rows} == {
        owner: list(range(5 - reach, 35 + reach))
    }


@pytest.mark.parametrize(("origin", "is_marked"), [("ann_nose", True), ("ann_tail", False)])
def test_a_saved_plot_marks_what_is_measured_from_a_doubtful_origin(result, tmp_path, origin, is_marked):
    retracker.measure(result, axes=retracker.Axes(origin=origin)).plot(
        tmp_path / "x.svg", ["x"], ["bob_nose"]
    )
    assert ("doubtful" in (tmp_path / "x.svg").read_text(encoding="utf-8")) == is_marked


def test_the_simulated_user_ends_the_review_with_all_positions_right(result, video, tracker, tmp_path):
    tool = runpy.run_path(str(Path(__file__).parents[2] / "tools" / "simulated_review.py"))
    labels = {"tracks": result.tracks.numpy(), "visible": result.visible.numpy(), "names": NAMES}
    np.savez(video.with_suffix(".npz"), **labels, tolerance=4, animals=2)
    result.tracks[18:22, 1, 0] += 20
    result.confidence[18:22, 1] = 0.4
    reviewer = tool["Reviewer"](video, tmp_path)
    reviewer.open(result)
    before, after = tool["review"]([reviewer], tracker, [0, 5])
    assert before == "| 0 answers | 0 | 97.5 | 2.50 | 1 | 0 |"
    assert after.endswith("| 100.0 | 0.00 | 0 | 0 |")
