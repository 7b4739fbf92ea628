"""A subject that stays in place: its window, its usual place, and its postures."""

import json
from dataclasses import replace
from math import prod
from types import SimpleNamespace
from unittest import mock

import numpy as np
import pytest
import rendered_tasks
import torch
from beetles import QUICK, parts_at, walk
from safetensors import safe_open
from safetensors.torch import load_file, save_file

import retracker
from retracker import learning
from retracker.detection import run
from retracker.detection.body import CropLimits, Pose, learn_body, with_place, zoom_for, zoomed
from retracker.detection.decoding import Candidates
from retracker.detection.earlier import NEW, adapted_body
from retracker.detection.lessons import with_habits
from retracker.detection.postures import Postures, learn_postures
from retracker.detection.report import Report
from retracker.detection.run import Listener

LIMITS = CropLimits(max_pixels=40000, min_length=64, margin=0.15)
LEVER = rendered_tasks.filmed(rendered_tasks.lever, range(0, 400, 20)).points
SWAYING = parts_at(np.full(9, 80 + 60j), np.linspace(-0.2, 0.2, 9))
FIVE_PARTS = {"mean": np.ones((5, 2)), "modes": np.arange(20.0).reshape(2, 5, 2)}


def body_of(animals):
    return with_place(learn_body(animals, 128, LIMITS), animals)


@pytest.mark.parametrize(
    ("animals", "is_window"),
    [
        (LEVER, True),
        (SWAYING, False),
        (walk(6)[:, 0], False),
        (LEVER[:, :1], False),
        (SWAYING[4] + np.arange(9)[:, None] / 7, False),
    ],
)
def test_only_parts_that_move_apart_get_a_window(animals, is_window):
    assert body_of(animals).is_window == is_window


def test_parts_that_wobble_by_themselves_get_a_window_if_a_fitted_turn_adds_to_that():
    rng = np.random.default_rng(0)
    hand = 60 * np.exp(1j * rng.normal(0, 0.3, (200, 1)))
    hand_and_knob = np.hstack([hand, 0 * hand]).repeat(2, axis=1)
    links = 10 * np.exp(1j * rng.normal(0, 0.4, (200, 2))).repeat(2, axis=1)
    assert body_of(hand_and_knob + links * [0, 1, 0, 1]).is_window  # variances of 0.16 and 0.16 + 0.09


def test_a_window_keeps_its_direction_and_its_size():
    body = body_of(LEVER)
    assert {body.crop_at(body.pose_of(one)).turn for one in LEVER} == {body.turn}


def test_a_window_follows_a_camera_that_has_shifted():
    body = body_of(LEVER)
    assert body.pose_of(LEVER[0] + 30j).centre == pytest.approx(body.pose_of(LEVER[0]).centre + 30j)


def test_a_subject_that_stays_has_its_usual_place():
    body = body_of(SWAYING)
    assert body.place == pytest.approx(body.pose_of(SWAYING[4]).centre, abs=0.1)


def test_an_animal_that_walks_has_no_usual_place():
    assert body_of(walk(6)[:, 0]).place is None


@pytest.mark.parametrize(("angle", "expected"), [(0.3, 0.0), (1.5, 1.5)])
def test_a_look_starts_at_the_usual_turn_unless_the_camera_has_turned(angle, expected):
    body = body_of(SWAYING)
    crop = body.first_crop(Pose(9j, body.turn * np.exp(1j * angle)))
    assert (crop.centre, np.angle(crop.turn / body.turn)) == pytest.approx((9j, expected))


@pytest.mark.parametrize(("error_px", "zoom"), [(1.0, 1.0), (10.0, 0.8), (90.0, 0.5)])
def test_cells_grow_to_the_error_of_the_net_until_the_crop_has_its_fewest_pixels(error_px, zoom):
    body = replace(body_of(LEVER), size=(200, 240), turn=2j)
    assert zoom_for(body, error_px) == pytest.approx(zoom)


def test_a_reduced_crop_has_the_parts_at_the_same_places_of_the_frame():
    body = body_of(SWAYING)
    full, half = (one.pose_of(SWAYING[0]).to_frame(one.shape) for one in (body, zoomed(body, 0.5)))
    assert half == pytest.approx(full)


def test_a_further_part_does_not_enlarge_a_reduced_body():
    body = zoomed(body_of(SWAYING[:, :3]), 0.5)
    further = adapted_body(body, np.array([0, 1, 2, NEW]), SWAYING, LIMITS)
    assert further.length == pytest.approx(body.length, abs=0.5)


def nearest(postures, points, confidence):
    """Apply postures to one animal of length 1, whose only candidates are its points."""
    points, confidence = np.array([[points]], complex), np.array([[confidence]], float)
    one = np.ones((1, 1))
    candidates = Candidates(
        points=points[..., None],
        probability=confidence[..., None],
        carried=points[..., None],
        centre=0j * one,
        axis=one + 0j,
        looked=one > 0,
    )
    return postures.nearest((points, confidence), candidates)[0][0, 0]


def sliding(noise):
    """Three parts that slide along x together, by 0.1 body lengths."""
    return Postures(mean=np.zeros((3, 2)), modes=np.full((1, 3, 2), [0.1, 0.0]), noise=noise)


def test_a_net_without_errors_is_believed():
    points = [0.2, -0.1j, 0.3]
    assert nearest(sliding(1e-5), points, [1, 1, 1]) == pytest.approx(points, abs=1e-4)


def test_a_step_that_no_label_makes_is_halved_if_the_net_errs_as_much():
    assert nearest(sliding(0.01), [0.04j, 0, 0], [1, 1, 1]) == pytest.approx([0.02j, 0, 0])


def test_a_part_that_leaves_the_labelled_postures_is_believed_and_moves_no_other():
    assert nearest(sliding(0.01), [0.5, 0, 0], [1, 1, 1]) == pytest.approx([0.5, 0, 0], abs=0.005)


def test_a_part_that_is_not_seen_moves_with_the_others_and_misleads_none():
    first, second, unseen = nearest(sliding(0.01), [0.1, 0.1, 5j], [1, 1, 0])
    assert (first, second) == pytest.approx((0.1, 0.1), abs=0.001)
    assert unseen == pytest.approx(0.09, abs=0.01)


def test_postures_have_the_variance_of_each_part_in_the_frames_that_label_it():
    body = body_of(LEVER)
    animals = LEVER.copy()
    animals[::2, 1] = np.nan
    report = Report(frames=(), parts=(), labelled=(), found=(), median_px=(2.0, np.nan), worst_px=())
    aligned = np.array([body.pose_of(one).to_crop(one) for one in animals]) / body.length
    modes = learn_postures(animals, body, report).modes
    assert (modes**2).sum((0, 2)) == pytest.approx(np.nanvar(aligned, axis=0))


@pytest.mark.parametrize(("median_px", "noise"), [(None, 0.01), (900.0, 0.01), (1.0, 0.005)])
def test_a_net_that_goes_on_keeps_its_postures_and_errs_no_more(median_px, noise):
    body = replace(body_of(LEVER), length=100.0, turn=1 + 0j)
    report = median_px and Report(
        frames=(), parts=(), labelled=(), found=(), median_px=(median_px,), worst_px=()
    )
    assert learn_postures(LEVER, body, report, sliding(0.01)).noise == pytest.approx(noise)


@pytest.fixture(scope="module")
def file(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lever")
    project = rendered_tasks.project_of(rendered_tasks.lever, folder)
    overrides = [*QUICK, "data.crop.max_pixels=8000", "data.crop.margin=0.15", "total_steps=100"]
    retracker.learn(project, overrides=overrides).save(folder / "lever.safetensors")
    return folder / "lever.safetensors"


@pytest.mark.parametrize("shift", [0j, 64 + 48j], ids=["in place", "shifted by a fifth"])
def test_a_hand_and_a_lever_are_found_wherever_the_camera_is(file, shift):
    clip = rendered_tasks.filmed(rendered_tasks.lever, range(0, 60, 2), shift)
    errors, shown = rendered_tasks.tracked(retracker.read_detector(file), clip)
    assert (shown & (errors < 8)).mean() > 0.8  # a small net, with cells of 7 pixels


@pytest.fixture(scope="module")
def learn_imprecisely(file):
    """Learns the lever in a large crop, and reports an error of many cells."""

    def learn(fewest_found=0, error_px=50.0, **options):
        with (
            mock.patch.object(Report, "usual_px", error_px),
            mock.patch.object(run, "FEWEST_FOUND", fewest_found),
        ):
            return retracker.learn(
                file.parent, overrides=[*QUICK, "data.batch_size=1", "total_steps=6"], **options
            )

    return learn


@pytest.fixture(scope="module")
def restarted(learn_imprecisely, tmp_path_factory):
    shares, folder = [], tmp_path_factory.mktemp("restarted")
    detector = learn_imprecisely(progress=shares.append, folder=folder)
    return SimpleNamespace(detector=detector, shares=shares, folder=folder)


def test_an_imprecise_net_starts_again_in_a_reduced_crop(restarted):
    assert prod(restarted.detector.body.size) == pytest.approx(12000, rel=0.2)


def test_an_imprecise_net_gets_the_usual_place_and_the_postures(restarted):
    assert restarted.detector.body.place is not None and restarted.detector.postures is not None


def test_a_precise_net_gets_neither(learn_imprecisely):
    detector = learn_imprecisely(error_px=1.0)
    assert (detector.body.place, detector.postures) == (None, None)


def test_a_net_that_was_not_tested_gets_neither(file):
    detector = retracker.learn(file.parent, overrides=[*QUICK, "total_steps=2", "data.held_out=0"])
    assert (detector.body.place, detector.postures) == (None, None)


def test_hard_frames_give_neither_to_a_precise_net_that_goes_on(learn_imprecisely, file):
    detector = learn_imprecisely(earlier=file)
    assert (detector.body.place, detector.postures) == (None, None)


def test_the_progress_of_a_run_that_starts_again_never_falls(restarted):
    assert restarted.shares == sorted(restarted.shares) and restarted.shares[-1] == 1


def test_the_two_nets_of_such_a_run_have_curves_of_their_own(restarted):
    assert len({path.parent for path in restarted.folder.rglob("events.*")}) == 2


def test_a_run_that_is_stopped_after_starting_again_goes_on_to_the_same_detector(
    learn_imprecisely, restarted, tmp_path
):
    with pytest.raises(InterruptedError):
        learn_imprecisely(folder=tmp_path, stop=lambda: any(tmp_path.glob("*/held_out.json")))
    continued, unbroken = learn_imprecisely(folder=tmp_path), restarted.detector
    assert continued.body.size == unbroken.body.size
    torch.testing.assert_close(continued.net.state_dict(), unbroken.net.state_dict(), rtol=0, atol=0)


def test_a_second_round_that_began_in_the_full_crop_ends_in_it(learn_imprecisely, tmp_path):
    with pytest.raises(InterruptedError):
        learn_imprecisely(
            fewest_found=99, folder=tmp_path, stop=lambda: any(tmp_path.glob("*/held_out.json"))
        )
    assert prod(learn_imprecisely(folder=tmp_path).body.size) > 20000


@pytest.fixture(scope="module")
def lessons(file, tmp_path_factory):
    folder = tmp_path_factory.mktemp("planned")
    return learning.planned(folder, file.parent, None, None, Listener(say=print), QUICK).lessons


@pytest.fixture(scope="module")
def stored(file, lessons):
    """A precise detector with its usual place and postures, as release 0.7.0 stored it."""
    detector = retracker.read_detector(file)
    body = replace(detector.body, place=lessons[0].body.place)
    return with_habits(replace(detector, body=body), lessons[0])


@pytest.mark.parametrize("lost", ["report", "postures"])
def test_learning_again_from_the_same_labels_keeps_the_crop_and_the_postures(file, stored, lost):
    given = replace(stored, **{lost: None})
    again = retracker.learn(file.parent, earlier=given, overrides=[*QUICK, "total_steps=2"])
    assert (again.body.size, again.postures.noise) == (stored.body.size, stored.postures.noise)


def test_a_finished_run_keeps_its_place_and_its_postures(stored, lessons, tmp_path):
    stored.save(tmp_path / "a.safetensors")
    again = learning.finished(tmp_path / "a.safetensors", lessons)
    assert (again.body.place, again.postures.noise) == (stored.body.place, stored.postures.noise)


def test_a_saved_detector_keeps_its_window_its_place_and_its_postures(stored, tmp_path):
    replace(stored, postures=replace(sliding(0.5), **FIVE_PARTS)).save(tmp_path / "a.safetensors")
    again = retracker.read_detector(tmp_path / "a.safetensors")
    assert (again.body.is_window, again.body.place) == (True, stored.body.place)
    assert (again.postures.modes == FIVE_PARTS["modes"]).all() and again.postures.noise == 0.5


def test_only_a_detector_with_a_window_has_version_4(file, tmp_path):
    detector = retracker.read_detector(file)
    replace(detector, body=replace(detector.body, is_window=False)).save(tmp_path / "a.safetensors")
    versions = [
        safe_open(one, "pt").metadata()["format_version"] for one in (file, tmp_path / "a.safetensors")
    ]
    assert versions == ["4", "2"]


def test_a_detector_of_version_2_has_no_place_no_heading_and_no_postures(file, tmp_path):
    metadata = safe_open(file, "pt").metadata()
    about = json.loads(metadata["detector"])
    del about["postures"], about["body"]["is_window"], about["body"]["place"], about["body"]["has_heading"]
    metadata |= {"format_version": "2", "detector": json.dumps(about)}
    save_file(load_file(file), tmp_path / "a.safetensors", metadata)
    older = retracker.read_detector(tmp_path / "a.safetensors")
    assert not (older.postures or older.body.place or older.body.is_window or older.body.has_heading)
