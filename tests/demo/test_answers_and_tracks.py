"""Hand-computed cases of what a person has said, under tracks that are replaced, stored and taken back."""

import json
import zipfile
from dataclasses import replace

import numpy as np
import pytest
import torch
from numpy.lib.recfunctions import repack_fields
from test_demo_answers import PLACES, T, asked, hide_nose, opened, result, tracker, tracks_of, video  # noqa: F401

from retracker.demo.answers import approve, approve_touch, hide
from retracker.demo.spreading import spread_next
from retracker.media.settled import APPROVED, DISMISSED
from retracker.results import read_tracks
from retracker.results.review import doubtful_mask
from retracker.study.project import labelling
from retracker.study.project.clips import open_clip
from retracker.study.project.detector import Exchange, exchanges_of, followed_orders
from retracker.study.project.intervals import Interval
from retracker.study.project.labelling import exchange, label
from retracker.study.project.new_tracks import Run, take
from retracker.study.project.project_file import Project, write_project
from retracker.study.project.records import Chosen
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session

# ruff: noqa: F811 -- the fixtures are arguments, too


def give(session, result, *, is_same_detector=False):
    result = replace(result, parts=("nose", "tail") * 2)
    take(
        session, Run(result, is_same_detector, is_reviewed=False, look_alike=False), left_out=(), labelled=()
    )


def better(result):
    """Another detector is sure of everything, three pixels further down."""
    confidence = torch.full((T, 4), 0.95)
    return replace(
        result, tracks=result.tracks + torch.tensor([0, 3]), visible=confidence > 0, confidence=confidence
    )


def first_frames(result, stop):
    return replace(
        result, **{name: getattr(result, name)[:stop] for name in ("tracks", "visible", "confidence")}
    )


def take_back(session, key, t):
    session.edit(points=session.points | {key: session.points[key].without_label(t)})


def same(one, other):
    return all(
        torch.equal(getattr(one, name), getattr(other, name))
        for name in ("tracks", "visible", "confidence", "is_settled")
    )


def reopened(session, edit=lambda about: about, members=bool, convert=dict):
    path, _ = write_project(session, {}, 0)
    with zipfile.ZipFile(path) as archive:
        about = edit(json.loads(archive.read("project.json")))
        with np.load(archive.open("tracks.npz")) as stored:
            arrays = convert({name: stored[name] for name in stored if members(name)})
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("project.json", json.dumps(about))
        with archive.open("tracks.npz", "w") as file:
            np.savez(file, **arrays)
    other = Session(open_clip(session.clip.path, session.clip.name), session.folder)
    Project(path, path.name).restore(other)
    return other


def test_another_detector_leaves_a_hidden_interval_whole(opened, result):
    session = opened(result)
    hide_nose(session)
    give(session, better(result))
    assert (~tracks_of(session).visible).nonzero().tolist() == [[t, 0] for t in range(5, 35)]


def test_another_detector_fills_the_gaps_of_a_right_interval_and_moves_nothing_else_in_it(opened, result):
    result.visible[7:9, 0] = False
    session = opened(result)
    approve(session, 20, [(1, 5, 34)])
    give(session, better(result))
    tracks = tracks_of(session)
    assert tracks.visible.all()
    assert (tracks.tracks[:, 0, 1] == 33).nonzero()[:, 0].tolist() == [*range(5), 7, 8, *range(35, T)]


@pytest.mark.parametrize("answer", ["hidden", "right"])
def test_taking_an_answer_back_opens_its_interval_again(opened, result, answer):
    session = opened(result)
    hide_nose(session) if answer == "hidden" else approve(session, 20, [(1, 5, 34)])
    session = reopened(session)
    take_back(session, 1, 20)
    assert same(tracks_of(session), result)


def test_taking_back_a_label_in_the_frame_of_a_hidden_answer_keeps_its_interval(opened, result):
    session = opened(result)
    hide_nose(session)
    session.correct(1, 20, PLACES[0])
    hide(session, 20, [1])  # as Backspace does
    assert not tracks_of(session).visible[5:35, 0].any()


@pytest.mark.parametrize("is_reopened", [False, True])
def test_taking_a_label_back_restores_the_detectors_positions(opened, result, tracker, is_reopened):
    result.tracks[5:35, 0, 0] += 20
    session = opened(result)
    session.correct(1, 20, PLACES[0])
    spread_next(session, tracker)
    assert (tracks_of(session).tracks != result.tracks).any(-1).sum() > 5
    session = reopened(session) if is_reopened else session
    take_back(session, 1, 20)
    assert same(tracks_of(session), result)


def test_a_label_nearby_spreads_again_when_another_is_taken_back(opened, result, tracker):
    result.tracks[5:35, 0, 0] += 20
    session, alone = opened(result), opened(result)
    for own, frames in ((session, (15, 20)), (alone, (15,))):
        for t in frames:
            own.correct(1, t, PLACES[0])
            spread_next(own, tracker)
    take_back(session, 1, 20)
    spread_next(session, tracker)
    assert (tracks_of(session).tracks - tracks_of(alone).tracks).abs().max() < 1e-3


def test_a_track_that_was_led_through_a_cleared_label_is_doubted_there(opened, result):
    session, led = opened(result), better(result)
    led.confidence[18:23, 0] = torch.tensor([APPROVED, APPROVED, 1, APPROVED, APPROVED])
    settled = torch.zeros_like(led.visible)
    settled[[18, 19, 21, 22], 0] = True
    give(session, replace(led, keyframes=torch.tensor([[0, 20, 30, 33]]).double(), settled=settled))
    assert not session.points[1].anchors
    assert doubtful_mask(tracks_of(session))[18:23, 0].all()


def test_taking_an_answer_back_reaches_what_an_exchange_has_moved_of_it(opened, result):
    session = opened(result)
    hide_nose(session)
    exchange(session, [1, 3], 25)
    label(session, Scheme(parts=("nose", "tail"), animals=("ann", "bob")), 20, {"ann_nose": None})
    assert tracks_of(session).visible.all()


@pytest.mark.parametrize("answer", ["hidden", "right"])
def test_backspace_after_delete_restores_the_interval_of_an_answer(opened, result, answer):
    session, scheme = opened(result), Scheme(parts=("nose", "tail"), animals=("ann", "bob"))
    hide_nose(session) if answer == "hidden" else approve(session, 20, [(1, 5, 34)])
    answered = tracks_of(session)
    label(session, scheme, 20, {"ann_nose": None})
    former = answer if answer == "hidden" else session.clip.anchor(20, *PLACES[0])
    labelling.take_back(session, scheme, 20, {"ann_nose": former})
    assert same(tracks_of(session), answered)


def test_backspace_leaves_a_later_edit_of_another_kind(opened, result):
    session, scheme = opened(result), Scheme(parts=("nose", "tail"), animals=("ann", "bob"))
    label(session, scheme, 20, {"ann_nose": "hidden"})
    session.mark_wrong(2, [(3, 5)])
    labelling.take_back(session, scheme, 20, {"ann_nose": None})
    assert (session.points[1].occluded, session.points[2].wrong) == ({}, ((3, 5),))


def test_a_right_interval_outlasts_a_move_of_its_label(opened, result):
    session = opened(result)
    approve(session, 20, [(1, 5, 34)])
    session.correct(1, 20, [30.5, 30])
    assert asked(session) == []


def test_a_right_interval_keeps_its_animal_where_new_tracks_confuse_it(opened, result):
    session, confused = opened(result), better(result)
    approve(session, 20, [(1, 5, 34)])
    confused.tracks[25:] = confused.tracks[25:, [2, 3, 0, 1]]
    give(session, replace(confused, keyframes=torch.tensor([[0, 20, *PLACES[0]]]).double()))
    assert torch.equal(tracks_of(session).tracks[5:35, 0], result.tracks[5:35, 0])


def test_tracking_a_clicked_point_again_keeps_its_answered_intervals(opened, result):
    session = opened(replace(result, queries=torch.tensor([[0, *xy] for xy in PLACES]).double()))
    approve(session, 10, [(1, 5, 14)])
    hide(session, 25, [1], {1: range(20, 30)})
    session.correct(1, 17, [50, 50])
    track = session.points[1].track
    track[~track["known"] | track["stale"]] = (50, 50), True, 0.9, True, False, False  # as the worker does
    tracks = tracks_of(session)
    assert (tracks.tracks[5:15, 0] == torch.tensor(PLACES[0])).all() and not tracks.visible[20:30, 0].any()


def test_a_correction_ends_the_interval_of_a_clicked_point(opened, result):
    session = opened(replace(result, queries=torch.tensor([[0, *xy] for xy in PLACES]).double()))
    hide_nose(session)
    session.correct(1, 28, PLACES[0])
    assert session.points[1].answered.hidden == (Interval(5, 27, 20),)


@pytest.mark.parametrize("has_other_answer", [False, True])
def test_the_only_keyframe_of_a_point_can_be_removed(opened, result, has_other_answer):
    session = opened(replace(result, queries=torch.tensor([[0, *xy] for xy in PLACES]).double()))
    hide(session, 9, [1] * has_other_answer)
    hide(session, 0, [1])
    assert [sorted(point.occluded) for point in session.points.values()][:-3] == [[0, 9]] * has_other_answer


def test_an_exchange_and_a_touch_outlast_the_rest_of_the_run(opened, result):
    swapped = replace(result, tracks=result.tracks.clone())
    swapped.tracks[10:] = result.tracks[10:, [2, 3, 0, 1]]
    session = opened(first_frames(swapped, 20))
    exchange(session, [1, 3], 10)
    approve_touch(session, 15, [1, 3])
    give(session, swapped, is_same_detector=True)
    session.choose_frames(Chosen())
    assert torch.equal(tracks_of(session).tracks, result.tracks)
    assert session.work.exchanges == (Exchange(10, {1: 3, 2: 4, 3: 1, 4: 2}),)
    assert sum(len(point.predicted) for point in session.points.values()) == 2


def test_an_exchange_leaves_the_labels_of_frames_that_are_not_tracked_yet(opened, result):
    session = opened(first_frames(result, 20))
    for t in (15, 30):
        session.correct(1, t, PLACES[0])
    exchange(session, [1, 3], 10)
    assert [[anchor.t for anchor in session.points[key].anchors] for key in (1, 3)] == [[30], [15]]


@pytest.mark.parametrize("seed", range(5))
def test_the_exchanges_of_a_run_give_its_former_tracks(seed):
    random = np.random.default_rng(seed)
    followed, keys = random.uniform(0, 100, (12, 3, 2, 2)), np.arange(1, 7).reshape(3, 2)
    orders = np.repeat([random.permutation(3) for _ in range(4)], 3, axis=0)
    former = np.take_along_axis(followed, orders[..., None, None], axis=1)
    tracks = {key: followed[:, animal, part] for (animal, part), key in np.ndenumerate(keys)}
    for t, partners in exchanges_of(followed_orders(former, followed, ()), keys):
        tracks |= {
            key: np.concatenate([tracks[key][:t], tracks[other][t:]]) for key, other in partners.items()
        }
    assert np.array_equal(np.stack(list(tracks.values()), 1), former.reshape(12, 6, 2))


def test_a_later_keyframe_ends_an_exchange_where_the_animals_are_nearest():
    followed = np.zeros((8, 2, 1, 2))
    followed[:, 1, 0, 0] = [9, 9, 9, 9, 9, 2, 9, 9]
    former = followed[:, ::-1].copy()
    former[3:] = np.nan
    assert followed_orders(former, followed, [7])[:, 0].tolist() == [1, 1, 1, 1, 1, 0, 0, 0]


def with_earlier_marks(arrays):
    """Up to version 9 of projects and 3 of tracks, a confidence of 0.8999 or 0.0009 was the only mark."""
    arrays["confidence"][arrays.pop("settled") & arrays["visible"]] = 0.8999
    for name in [name for name in arrays if name[-1].isdigit()]:
        entries = arrays[name]["entry"]
        entries["confidence"][entries["settled"] & entries["visible"]] = 0.8999
        entries = repack_fields(entries[list(entries.dtype.names[:-1])])
        arrays[name] = np.array(
            list(zip(arrays[name]["t"], entries, strict=True)), [("t", "i4"), ("entry", entries.dtype)]
        )
    return arrays


@pytest.fixture
def reviewed(opened, result, tracker):
    """A session with a hidden interval, one that was called right, and a label that has spread."""
    result.tracks[5:35, 2, 0] += 20
    result.confidence[5:35, 1:3] = 0.4
    session = opened(result)
    hide_nose(session)
    approve(session, 12, [(2, 10, 25)])
    session.correct(3, 20, PLACES[2])
    spread_next(session, tracker)
    return session


@pytest.mark.parametrize("name", ["a.npz", "a.csv"])
def test_a_filter_on_confidence_keeps_what_a_review_has_corrected(reviewed, result, tmp_path, name):
    tracks = tracks_of(reviewed)
    tracks.save(tmp_path / name)
    read = read_tracks(tmp_path / name)
    reliable = read.visible & (read.confidence > 0.9)
    is_corrected = (read.tracks[:, 2] != result.tracks[:, 2]).any(-1)
    assert is_corrected.sum() > 5 and reliable[is_corrected, 2].all() and reliable[10:26, 1].all()
    assert same(read, tracks) and read.settled[[7, 11, 19], [0, 1, 2]].all()
    assert not doubtful_mask(read)[read.settled].any()


@pytest.mark.parametrize("name", ["a.npz", "a.csv"])
def test_an_earlier_result_gets_its_marks_from_its_confidences(reviewed, tmp_path, name):
    tracks = tracks_of(reviewed)
    confidence = tracks.confidence.masked_fill(tracks.settled & tracks.visible, 0.8999)
    replace(tracks, confidence=confidence, settled=None).save(path := tmp_path / name)
    if path.suffix == ".npz":
        assert read_tracks(path).settled is None  # in the present version, a confidence is only that
        with np.load(path) as stored:
            arrays = dict(stored) | {"version": 3}
        np.savez(path, **arrays)
    assert same(read_tracks(path), tracks)


def test_a_project_of_version_9_gets_the_marks_of_all_its_layers(reviewed):
    approve(reviewed, 30, [(3, 16, 32)])  # over positions to which the label has spread
    earlier = reopened(reviewed, lambda about: about | {"version": 9}, convert=with_earlier_marks)
    assert same(tracks_of(earlier), tracks_of(reviewed))
    for own in (reviewed, earlier):
        take_back(own, 3, 30)
    assert same(tracks_of(earlier), tracks_of(reviewed)) and tracks_of(earlier).settled[19, 2]


def test_a_project_of_version_8_keeps_its_intervals_under_new_tracks(opened, result):
    """It has them only in the confidences."""

    def as_version_8(about):
        for point in about["points"]:
            del point["intervals"]
        return {key: value for key, value in about.items() if key != "removed"} | {"version": 8}

    session = opened(result)
    hide_nose(session)
    approve(session, 12, [(2, 10, 25)])
    earlier = reopened(session, as_version_8, lambda name: not name[-1].isdigit(), with_earlier_marks)
    assert same(tracks_of(earlier), tracks_of(session))
    for own in (session, earlier):
        give(own, better(result))
    assert same(tracks_of(earlier), tracks_of(session))
    assert tracks_of(earlier).confidence[[5, 25], [0, 1]].tolist() == pytest.approx([DISMISSED, APPROVED])
    assert asked(earlier) == []
