"""A detector of two rendered beetles: learnt, saved, and used from Python and the commands."""

import json
from dataclasses import replace
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import cv2
import numpy as np
import pytest
import torch
from beetles import PARTS, QUICK, parts_at, render, walk, write_project, write_video
from safetensors import safe_open
from safetensors.torch import load_file, save_file

import retracker
from retracker import Label, StoredVideo, learning
from retracker.__main__ import main
from retracker.checkpoint import resolve
from retracker.detection import examples as examples_module
from retracker.detection.body import CropLimits, Pose, as_complex, as_xy
from retracker.detection.crops import wide_views
from retracker.detection.examples import model_labelled
from retracker.detection.following import Follower
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames
from retracker.detection.labels.reading import read_labelled_frames
from retracker.detection.lessons import lessons_of
from retracker.detection.looking import Observer
from retracker.detection.proposals import learnt_frames_of
from retracker.detection.proposed_frames import write_frames
from retracker.detection.report import MAX_VIEWS, searched_part
from retracker.detection.settings import CropSettings, settings_of
from retracker.media.labels.deeplabcut_config import write_configuration
from retracker.media.labels.formats import deeplabcut
from retracker.media.sources import open_frames
from retracker.tracking.journal import Journal

NAMES = tuple(f"{animal}_{part}" for animal in ("ann", "bob") for part in PARTS)
WALK = walk(30)
NEAR_PX = 3  # a part's radius
LIMITS = CropLimits(max_pixels=40000, min_length=32, margin=0.3)
BARELY = [*QUICK, "total_steps=2", "module.optimisation.optimizer.lr=1e-5"]


@pytest.fixture(scope="module")
def model():
    return retracker.load("tiny")


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    return write_project(tmp_path_factory.mktemp("beetles, 'day' 1"), walk(6))


@pytest.fixture(scope="module")
def run_folder(tmp_path_factory):
    return tmp_path_factory.mktemp("run")


@pytest.fixture(scope="module")
def detector(project, run_folder):
    return retracker.learn(project, folder=run_folder, overrides=[*QUICK, "total_steps=200"])


@pytest.fixture(scope="module")
def file(detector, tmp_path_factory):
    path = tmp_path_factory.mktemp("saved") / "beetles.safetensors"
    detector.save(path)
    return path


@pytest.fixture(scope="module")
def frames():
    return [render(animals) for animals in WALK]


@pytest.fixture(scope="module")
def result(model, detector, frames):
    return retracker.track(model, frames, detector)


@pytest.fixture
def quick_commands(monkeypatch):
    arguments_for = learning.arguments_for
    monkeypatch.setattr(learning, "arguments_for", lambda *given: [*arguments_for(*given), *QUICK])


def is_right(result, truth):
    errors = abs(as_complex(result.tracks.numpy()) - truth.reshape(len(truth), -1))
    return result.visible.numpy() & (errors < NEAR_PX)


def labels_in(frames, parts, points=WALK):
    """Of both animals in every sixth frame."""
    video = retracker.StoredVideo.of(frames)
    return [
        retracker.Label(part, t, z.real, z.imag, animal, video=video)
        for t in range(0, 30, 6)
        for animal, own in zip(("ann", "bob"), points[t], strict=True)
        for part, z in zip(parts, own, strict=True)
    ]


def after(calls):
    counter = count()
    return lambda: next(counter) >= calls


def test_it_finds_both_animals_and_keeps_them_apart(result):
    assert result.names == NAMES
    assert is_right(result, WALK).mean() > 0.95


def test_an_absent_animal_is_hidden_and_found_again_elsewhere(model, detector):
    staying, back = parts_at(40 + 40j, 0.5), parts_at(120 + 35j, 4.0)
    scenes = [[staying, parts_at(110 + 95j, 2.0)]] * 2 + [[staying]] * 2 + [[]] * 2 + [[staying, back]] * 2
    result = retracker.track(model, [render(animals) for animals in scenes], detector)
    assert result.visible.sum(1).tolist() == [8, 8, 4, 4, 0, 0, 8, 8]
    assert is_right(result, np.array([[staying, back]] * 8))[-2:].all()


def test_keyframes_say_which_animal_is_which(model, detector, frames):
    given = detector.with_keyframes([[12, *as_xy(WALK[12, 1, 0])]], ["ann_head"])
    assert is_right(retracker.track(model, frames, given), WALK[:, ::-1]).mean() > 0.95


def test_a_keyframe_wins_over_the_detector(model, detector, frames):
    place = as_xy(WALK[4, 0, 3]).astype(np.float32)
    result = retracker.track(model, frames[:8], detector.with_keyframes([[4, *place]], ["ann_left_foot"]))
    assert (result.tracks[4, 2].tolist(), result.confidence[4, 2]) == (place.tolist(), 1)
    assert abs(as_complex(result.tracks[5, 2].numpy()) - WALK[5, 0, 3]) < NEAR_PX
    assert result.settled.sum() == result.settled[:, 2].sum() and result.settled[5, 2]
    assert (result.confidence[result.settled] > 0.9).all()


def test_a_result_has_its_individuals_and_its_keyframes_also_in_a_file(model, detector, frames, tmp_path):
    retracker.track(model, frames[:3], detector.with_keyframes([[1, 50, 60]], ["bob_head"])).save(
        tmp_path / "a.npz"
    )
    saved = retracker.read_tracks(tmp_path / "a.npz")
    assert (saved.individuals, saved.keyframes.tolist()) == (("ann",) * 4 + ("bob",) * 4, [[4, 1, 50, 60]])


def test_a_correction_of_its_result_costs_no_track_and_makes_up_no_keyframe(model, frames, result):
    place = as_xy(WALK[15, 0, 3]).astype(np.float32).tolist()
    result = replace(result, settled=torch.ones_like(result.visible))
    mended = retracker.correct(model, frames, result, "ann_left_foot", [15, *place])
    changed = (mended.tracks != result.tracks).any(-1).nonzero()
    assert torch.equal((~mended.settled).nonzero(), changed)
    assert set(changed[:, 1].tolist()) == {2} and {15} < set(changed[:, 0].tolist()) <= set(range(11, 20))
    assert (mended.queries, mended.keyframes.tolist()) == (None, [[2, 15, *place]])


def test_the_frames_around_keyframes_are_read_a_few_at_a_time(model, detector, frames, monkeypatch):
    given = detector.with_keyframes([[t, *as_xy(WALK[t, 0, 0])] for t in (1, 9)], ["ann_head"] * 2)
    whole, source = retracker.track(model, frames[:12], given), open_frames(frames[:12])
    monkeypatch.setattr("retracker.tracking.reading.READ_BACK_BYTES", 3 * frames[0].nbytes)
    monkeypatch.setattr(source, "read", Mock(wraps=source.read))
    assert torch.equal(retracker.track(model, source, given).tracks, whole.tracks)
    assert max(len(call.args[0]) for call in source.read.call_args_list) == 3


@pytest.mark.parametrize(("x", "reason"), [(150, "OUTSIDE"), (80, "LOST")])
def test_an_animal_that_vanishes_at_the_edge_is_outside(model, detector, x, reason):
    scenes = [[parts_at(x + 60j, np.pi / 2)]] * 2 + [[]] * 3
    result = retracker.track(model, [render(animals) for animals in scenes], detector)
    assert set(result.reason[2:, result.visible[1]].flatten().tolist()) == {retracker.Reason[reason]}


def test_the_same_detector_has_the_same_bytes(file, tmp_path):
    again = retracker.read_detector(file)
    for _ in range(4):
        again.save(tmp_path / "again.safetensors")
        assert (tmp_path / "again.safetensors").read_bytes() == file.read_bytes()


def test_frames_that_do_not_fit_into_memory_leave_the_surroundings_of_their_animals(
    project, detector, monkeypatch
):
    labels = read_labelled_frames([project])
    monkeypatch.setattr(examples_module, "WHOLE_BYTES", 2 * labels.frames[0].image.nbytes)
    examples = examples_module.hand_labelled(labels, detector.body, labels.frames[:1])
    assert [each.name[-8:] for each in examples if each.is_whole] == ["img2.png", "img4.png"]
    assert len(examples) == 2 + 4 * 2


def test_labels_in_memory_of_namesakes_are_learnt(frames, tmp_path):
    labels = []
    for day in range(4):
        video = retracker.StoredVideo.of(
            write_video(tmp_path / f"day{day}" / "cam.mp4", frames[day : day + 1])
        )
        labels += [
            retracker.Label(part, 0, z.real, z.imag, video=video)
            for part, z in zip(PARTS, WALK[day, 0], strict=True)
        ]
    detector = retracker.learn(labels, overrides=[*QUICK, "total_steps=2"])
    assert detector.learnt_frames == tuple(f"day{day}/cam.mp4, frame 0" for day in range(4))
    assert detector.report.caveat.startswith("All frames of cam.mp4 were held out")


def test_a_right_keyframe_casts_no_doubt_on_the_frames_around_it(model, detector, frames):
    given = detector.with_keyframes([[6, *as_xy(WALK[6, 0, 0])]], ["ann_head"])
    assert (
        retracker.track(model, frames[:12], given).confidence[3:10, 0].min() > 0.7
    )  # 3 frames off, its weight is 2/3


@pytest.mark.parametrize(
    ("row", "name", "message"),
    [
        ([0, 5, 5], "wing", "has no wing"),
        ([99, 5, 5], "ann_head", "after the end"),
        ([0, 500, 5], "ann_head", "outside"),
    ],
)
def test_a_keyframe_that_cannot_be_is_refused(model, detector, frames, row, name, message):
    with pytest.raises(ValueError, match=message):
        retracker.track(model, frames, detector.with_keyframes([row], [name]))


def test_a_keyframe_after_the_end_of_an_iterator_is_refused(model, detector, frames):
    with pytest.raises(ValueError, match="after the end"):
        retracker.track(model, iter(frames[:2]), detector.with_keyframes([[2, 5, 5]], ["ann_head"]))


def test_a_newcomer_does_not_get_the_name_of_an_unsure_animal(detector):
    follower = Follower(
        Observer(detector.net, detector.body, detector.settings.following, torch.device("cpu")), 2
    )
    animals = parts_at([30 + 30j, 120 + 90j], [0, 0])
    poses = [detector.body.pose_of(points) for points in animals]
    first, newcomer = follower.observer.look(render(animals), poses)
    follower.poses[0] = poses[0]
    unsure = replace(first, probability=np.full_like(first.probability, 0.4))
    assert [each.pose for each in follower.with_found([unsure, None], [newcomer])] == poses


def test_an_animal_that_is_lost_is_searched_for_at_places_that_were_tried(detector):
    follower = Follower(
        Observer(detector.net, detector.body, detector.settings.following, torch.device("cpu")), 1
    )
    [_] = follower.follow([render([parts_at(30 + 30j, 0.5)])])
    follower.tried = [(120 + 90j, 10)]
    [found] = follower.follow([render([parts_at(120 + 90j, 2.0)])])
    assert abs(found.points[0, 0, 0, 0] - parts_at(120 + 90j, 2.0)[0]) < NEAR_PX


def test_the_crop_of_a_loose_body_stays_on_it_when_a_part_is_wrong(detector):
    body = replace(detector.body, pose_error=0.2)
    follower = Follower(Observer(detector.net, body, detector.settings.following, torch.device("cpu")), 1)
    animal = parts_at(80 + 60j, 0.5)
    pose = body.pose_of(animal)
    [sighting] = follower.observer.look(render([animal]), [pose])
    sighting.points[0] += 40
    assert abs(follower.pose_of(sighting).centre - pose.centre) < NEAR_PX


@pytest.mark.parametrize("zoom", [0.5, 2])
def test_animals_of_half_and_of_twice_the_size_are_found(model, detector, frames, zoom):
    resized = [
        cv2.resize(frame, None, fx=zoom, fy=zoom, interpolation=cv2.INTER_AREA) for frame in frames[:6]
    ]
    result = retracker.track(model, resized, detector)
    assert is_right(replace(result, tracks=result.tracks / zoom), WALK[:6]).mean() > 0.8


@pytest.mark.parametrize(("num_frames", "steps"), [(3, 400), (20, 400), (80, 800), (10**5, 4000)])
def test_more_labelled_frames_get_more_steps(num_frames, steps):
    assert learning.steps_for(num_frames, least=400, frames=20, most=4000) == steps


def test_a_piece_of_an_animal_is_no_second_animal(detector):
    follower = Follower(
        Observer(detector.net, detector.body, detector.settings.following, torch.device("cpu")), 2
    )
    animal = parts_at(80 + 60j, 0.5)
    [whole] = follower.observer.look(render([animal]), [detector.body.pose_of(animal)])
    one_foot = replace(whole, points=whole.points[[2, 2, 2, 2]])
    assert follower.is_among(one_foot, [whole])


def test_a_long_search_takes_a_few_views_of_each_frame_and_comes_round(detector):
    follower = Follower(
        Observer(detector.net, detector.body, detector.settings.following, torch.device("cpu")), 1
    )
    views = follower.views_to_search(list(range(20)), 20)
    later = []
    for _ in views:
        follower.credit += follower.settings.views_per_frame
        later.append(follower.views_to_search(views, 20))
    assert len(views) > follower.settings.views_per_frame == max(map(len, later))
    assert {view for some in later for view in some} == set(views)


def test_an_iterator_gives_the_same_tracks(model, detector, frames, result):
    assert torch.equal(retracker.track(model, iter(frames), detector).tracks, result.tracks)


def test_a_stopped_pass_goes_on_to_the_same_tracks(model, detector, frames, result, tmp_path):
    for stop in (after(0), after(7), after(9), None):
        journal = Journal(tmp_path)
        continued = detector.find(model, open_frames(frames), stop=stop, journal=journal)
        journal.save()
    assert torch.equal(continued.tracks, result.tracks)
    assert torch.equal(continued.confidence, result.confidence)


def test_the_report_is_on_a_frame_that_was_held_out(detector, run_folder):
    report = detector.report
    assert (report.frames, report.parts, report.labelled) == (
        ("labeled-data/walk/img3.png",),
        PARTS,
        (2, 2, 2, 2),
    )
    assert str(report).splitlines()[1].endswith("  head")
    assert report.caveat.startswith("No whole video was held out")
    assert list(run_folder.glob("*/held_out.png")) and list(run_folder.glob("*/tensorboard/*/events*"))


def test_a_saved_detector_finds_the_same(model, file, frames, result):
    assert torch.equal(retracker.track(model, frames, retracker.read_detector(file)).tracks, result.tracks)


@pytest.mark.parametrize(
    ("version", "change", "message"),
    [
        ("5", {}, "version 5"),
        ("3", {"landmark_columns": [0]}, "damaged"),
        ("1", {"net_config": {"_target_": "os.system", "command": "true"}}, "only parts of"),
        ("1", {"parts": ["head"]}, "damaged"),
        ("2", {"individuals": ["ann"]}, "do not fit together"),
        ("1", {"names": ["head"]}, "do not fit together"),
        ("2", {"settings": {"decoding": {"rounds": 10**9}}}, "rounds: expected a whole number"),
        ("2", {"settings": {"decoding": {"rounds": 1.5}}}, "rounds: expected a whole number"),
        ("2", {"settings": {"following": {"flow_window": 2}}}, "from 3 to 100"),
        ("2", {"settings": {"decoding": {"visible": 5}}}, "from 0 to 1"),
        ("2", {"settings": {"decoding": 3}}, "expected settings"),
        ("2", {"settings": {"following": {"speed": 1}}}, "no setting 'speed'"),
    ],
)
def test_a_changed_file_is_refused(file, tmp_path, version, change, message):
    with safe_open(file, "pt") as stored:
        metadata = stored.metadata()
    metadata |= {"format_version": version, "detector": json.dumps(json.loads(metadata["detector"]) | change)}
    save_file(load_file(file), tmp_path / "changed.safetensors", metadata)
    with pytest.raises(ValueError, match=message):
        retracker.read_detector(tmp_path / "changed.safetensors")


def test_a_detector_tracks_by_the_settings_in_its_file(model, detector, frames, tmp_path):
    never_seen = settings_of({"decoding": {"visible": 1.0}})
    replace(detector, settings=never_seen).save(tmp_path / "a.safetensors")
    assert not retracker.track(
        model, frames[:2], retracker.read_detector(tmp_path / "a.safetensors")
    ).visible.any()


def test_a_detector_cuts_its_crops_by_the_settings_in_its_file(detector, tmp_path):
    settings = CropSettings(large_error=0.1, distrust=0.5)
    body = replace(detector.body, pose_error=0.1, settings=settings)
    replace(detector, body=body).save(tmp_path / "a.safetensors")
    stored = retracker.read_detector(tmp_path / "a.safetensors").body
    assert stored.crop_at(Pose(0j, body.turn / 4)).turn == pytest.approx(body.turn / 2)


def test_a_detector_stores_its_individuals(detector, tmp_path):
    replace(detector, names=tuple("abcdefgh")).save(tmp_path / "a.safetensors")
    assert retracker.read_detector(tmp_path / "a.safetensors").individuals == ("ann", "bob")


def test_a_detector_of_version_1_has_them_in_its_names_and_finds_the_same(
    model, detector, file, frames, tmp_path
):
    with safe_open(file, "pt") as stored:
        metadata = stored.metadata()
    about = json.loads(metadata["detector"])
    del about["individuals"], about["edges"], about["conditions"], about["report"]["videos"]
    del about["settings"]
    for later in ("settings", "pose_error", "is_upright", "is_symmetric", "has_unnamed_pair"):
        del about["body"][later]
    older = replace(detector, settings=settings_of({}), body=replace(detector.body, pose_error=0.0))
    result = retracker.track(model, frames, older)
    metadata |= {"format_version": "1", "detector": json.dumps(about)}
    save_file(load_file(file), tmp_path / "older.safetensors", metadata)
    again = retracker.track(model, frames, retracker.read_detector(tmp_path / "older.safetensors"))
    assert again.individuals == result.individuals and torch.equal(again.tracks, result.tracks)


def test_the_report_searches_a_large_frame_only_around_its_labels(detector):
    image, points = np.zeros((6000, 8000, 3), np.uint8), as_xy(WALK[0]) + 3000
    x, y = points[0, 0].astype(int)
    image[y, x] = 255
    frame = LabelledFrame(pixels=image, points=points, video=None, frame=None, name="large")
    part = searched_part(frame, detector.body)
    x, y = part.points[0, 0].astype(int)
    assert part.image[y, x, 0] == 255 and len(wide_views(detector.body, part.image.shape[:2])) < MAX_VIEWS


def test_detectors_and_weights_are_told_apart(file):
    with pytest.raises(ValueError, match="go with --ckpt"):
        retracker.read_detector(resolve("tiny"))
    with pytest.raises(ValueError, match="goes with --queries"):
        retracker.load(file)


def test_stopped_learning_goes_on_to_the_same_detector(project, tmp_path):
    overrides = [*QUICK, "total_steps=10"]
    for calls in (1, 3):  # in the first round, and in the second
        with pytest.raises(InterruptedError):
            retracker.learn(project, folder=tmp_path, overrides=overrides, stop=after(calls))
    shares = []
    continued = retracker.learn(project, folder=tmp_path, overrides=overrides, progress=shares.append)
    assert len(shares) < 4 and shares[-1] == 1
    torch.testing.assert_close(
        continued.net.state_dict(),
        retracker.learn(project, overrides=overrides).net.state_dict(),
        rtol=0,
        atol=0,
    )


def test_the_progress_of_a_continued_run_starts_at_its_step(frames, tmp_path):
    labels, shares = labels_in(frames, PARTS)[:24], [0]
    given = {"folder": tmp_path, "overrides": [*QUICK, "total_steps=6", "data.tracked_frames=6"]}
    with pytest.raises(InterruptedError):
        retracker.learn(labels, progress=shares.append, stop=lambda: shares[-1] > 0.5, **given)
    retracker.learn(labels, progress=shares.append, **given)
    assert shares == sorted(shares)


def test_learning_goes_on_from_an_earlier_detector(model, project, detector, frames):
    further = retracker.learn(
        project,
        earlier=detector,
        overrides=[*QUICK, "total_steps=2", "module.optimisation.optimizer.lr=1e-5"],
    )
    assert is_right(retracker.track(model, frames[:3], further), WALK[:3]).mean() > 0.8


def test_the_same_call_finds_its_run_and_leaves_the_random_state(project, detector, tmp_path):
    before = torch.get_rng_state()
    for _ in range(3):
        retracker.learn(project, earlier=detector, folder=tmp_path, overrides=[*QUICK, "total_steps=2"])
    assert len(list(tmp_path.iterdir())) == 1
    assert torch.equal(torch.get_rng_state(), before)


def test_parts_that_stay_or_are_renamed_are_still_found_when_others_come_and_go(model, detector, frames):
    points = np.dstack([WALK[..., :2].mean(-1), WALK[..., [3, 2, 0]]])
    labels = labels_in(frames, ("back", "right_foot", "left_foot", "nose"), points)
    earlier = replace(detector, edges=(("head", "tail"), ("head", "left_foot")))
    with pytest.warns(UserWarning, match="earlier detector"):
        further = retracker.learn(labels, earlier=earlier, overrides=BARELY)
    result = retracker.track(model, frames[:3], further)
    assert (further.parts, result.edges) == (("nose", *PARTS[2:], "back"), (("nose", "left_foot"),))
    assert is_right(result, points[:3, :, ::-1]).reshape(-1, 4)[:, :3].mean() > 0.8


@pytest.mark.parametrize("provenance", ["placed", "occluded"])
@pytest.mark.parametrize("is_alone", [False, True])
def test_a_correction_of_one_point_is_taught_in_the_crop_of_its_animal(
    project, detector, frames, provenance, is_alone
):
    video = retracker.StoredVideo.of(frames[:6])
    label = retracker.Label("tail", 3, *as_xy(WALK[3, 1, 1]), "ann", provenance, video=video, name="ann_tail")
    [lesson] = lessons_of(
        read_labelled_frames([[label]] if is_alone else [project, [label]]), detector, LIMITS
    )
    examples = examples_module.hand_labelled(lesson.labels, lesson.body, [])
    [example] = [each for each in examples if each.name == "video, frame 3"]
    assert np.argwhere(example.labelled).tolist() == [[0, 1]]
    assert np.isfinite(example.points).sum() == (provenance == "placed")
    assert abs(example.outlines[0] - WALK[3, 1]).max() < NEAR_PX


@pytest.mark.parametrize("is_alone", [False, True])
@pytest.mark.parametrize("is_from_table", [False, True])
@pytest.mark.parametrize("num_labelled", [1, 2])
def test_a_correction_of_a_further_animal_adds_it(detector, frames, num_labelled, is_from_table, is_alone):
    labels = labels_in(frames, PARTS)
    if num_labelled == 1:
        labels = [one._replace(individual="") for one in labels if one.individual == "ann"]
        detector = replace(detector, names=PARTS, individuals=("",))
    individual, part = (None, "animal3_tail") if is_from_table else ("animal3", "tail")
    video = retracker.StoredVideo.of(frames[:6])
    label = retracker.Label(part, 3, *as_xy(WALK[3, 1, 1]), individual, video=video, name="animal3_tail")
    read = read_labelled_frames([[label]] if is_alone else [labels, [label]])
    [lesson] = lessons_of(read, detector, LIMITS)
    assert lesson.labels.parts == PARTS
    others = detector.with_animals(2).individuals[: 2 if is_alone else num_labelled]
    assert lesson.labels.individuals == (*others, "animal3")


def test_an_empty_cell_is_not_taught_as_hidden(frames):
    first, *others = labels_in(frames, PARTS)
    empty = first._replace(x=np.nan, y=np.nan, provenance=retracker.Provenance.HIDDEN)
    assert not read_labelled_frames([[empty, *others]]).frames[0].labelled[0, 0]


def test_landmarks_are_learnt_into_the_same_file_and_result(model, frames, tmp_path):
    labels = labels_in(frames, PARTS)
    labels += [one._replace(part="lever", individual="single", x=9.0, y=9.0) for one in labels[::8]]
    shares = []
    retracker.learn(labels, overrides=BARELY, progress=shares.append).save(tmp_path / "a.safetensors")
    detector = retracker.read_detector(tmp_path / "a.safetensors").with_animals(1)
    result = detector.with_keyframes([[1, 20, 30]], ["lever"]).find(model, open_frames(iter(frames[:2])))
    assert (result.names, result.individuals) == ((*NAMES[:4], "lever"), (*["ann"] * 4, "single"))
    assert result.tracks[1, -1].tolist() == [20, 30]
    assert shares == sorted(shares) and shares[-1] == 1


def test_a_landmark_has_its_usual_place_however_precise_its_net_is(frames):
    labels = labels_in(frames, PARTS)
    labels += [one._replace(part="lever", individual="single", x=9.0, y=9.0) for one in labels[::8]]
    assert retracker.learn(labels, overrides=BARELY).landmarks.body.place == pytest.approx(9 + 9j)


def test_a_landmark_among_the_parts_keeps_its_column_in_the_file_and_the_result(
    model, detector, frames, tmp_path
):
    animal = detector.with_animals(1)
    marks = ("a", "b", "c", "d")
    last = animal.with_landmarks(replace(animal, names=marks, parts=marks, individuals=("single",)))
    last.with_order(["a", PARTS[0], "b", *PARTS[1:]]).save(tmp_path / "a.safetensors")
    results = [
        one.with_keyframes([[0, 20, 30], [1, 40, 50]], ["b", NAMES[0]]).find(
            model, open_frames(iter(frames[:2]))
        )
        for one in (last, retracker.read_detector(tmp_path / "a.safetensors"))
    ]
    order = [4, 0, 5, 1, 2, 3, 6, 7]
    assert results[1].names == tuple(last.names[n] for n in order)
    assert torch.equal(results[1].tracks, results[0].tracks[:, order])


@pytest.mark.parametrize(
    ("radians_per_frame", "is_upright"), [(0.002, True), (0.1, False), (np.pi / 6, False)]
)
def test_landmarks_stay_upright_unless_their_labels_turn(frames, radians_per_frame, is_upright):
    labels = labels_in(frames, PARTS)
    for one in labels[::8]:
        for part, offset in (("lever", 50), ("feeder", -50)):
            z = 80 + 64j + offset * np.exp(1j * radians_per_frame * one.frame)
            labels.append(one._replace(part=part, individual="single", x=z.real, y=z.imag))
    _, landmarks = lessons_of(read_labelled_frames([labels]), None, LIMITS)
    assert landmarks.body.is_upright == is_upright


@pytest.mark.slow
def test_an_added_part_and_landmarks_that_look_alike_are_found(model, detector, frames):
    corners = np.array([60 + 8j, 100 + 8j, 100 + 20j, 60 + 20j])
    frames = [cv2.rectangle(frame.copy(), (60, 8), (99, 19), (255, 255, 0), -1) for frame in frames]
    points = np.dstack([WALK, WALK[..., :2].mean(-1)])
    labels = labels_in(frames, (*PARTS, "back"), points)
    labels += [
        one._replace(part=f"corner{n}", individual="single", x=z.real, y=z.imag)
        for one in labels[::10]
        for n, z in enumerate(corners)
    ]
    with pytest.warns(UserWarning, match="earlier detector"):
        further = retracker.learn(labels, earlier=detector, overrides=[*QUICK, "total_steps=200"])
    moved = [np.roll(frame, 6, axis=1) for frame in frames[1:6]]
    truth = np.column_stack([points[1:6].reshape(5, -1), np.tile(corners, (5, 1))]) + 6
    assert is_right(retracker.track(model, moved, further), truth).mean(0).min() > 0.5


@pytest.mark.slow
def test_an_animal_is_found_from_either_side_and_from_the_front(model):
    def seen(headings):
        """Head, tail, ear and foot of an animal that turns on the floor."""
        shape = np.cos(headings)[:, None] * [16, -16, 8, -2] + [-3j, 5j, -12j, 13j]
        return shape + 80 + 64j + 30 * np.exp(1j * headings)[:, None]

    labelled, turning = seen(np.linspace(0, np.pi, 8)), seen(np.linspace(0, 2 * np.pi, 24))
    video = retracker.StoredVideo.of([render([animal]) for animal in labelled])
    labels = [
        retracker.Label(part, t, z.real, z.imag, video=video)
        for t, animal in enumerate(labelled)
        for part, z in zip(("head", "tail", "ear", "foot"), animal, strict=True)
    ]
    detector = retracker.learn(labels, overrides=[*QUICK, "total_steps=200"])
    result = retracker.track(model, [render([animal]) for animal in turning], detector)
    assert is_right(result, turning).mean() > 0.9


def test_a_stopped_pass_with_landmarks_gives_what_each_net_finds_alone(model, detector, frames, tmp_path):
    landmarks = replace(detector, names=PARTS, individuals=("single",))
    for stop in (after(3), None):
        journal = Journal(tmp_path)
        both = detector.with_landmarks(landmarks).find(
            model, open_frames(frames[:6]), stop=stop, journal=journal
        )
        journal.save()
    alone = [one.find(model, open_frames(frames[:6])).tracks for one in (detector, landmarks)]
    assert torch.equal(both.tracks, torch.cat(alone, dim=1))


def test_more_animals_than_were_labelled_come_and_go(model, detector):
    animals = parts_at([30 + 30j, 80 + 95j, 130 + 35j], [0.5, 2.0, 4.0])
    result = retracker.track(model, [render(animals[:n]) for n in (1, 3, 2)], detector.with_animals(4))
    assert result.names[::4] == ("ann_head", "bob_head", "animal3_head", "animal4_head")
    assert result.visible.sum(1).tolist() == [4, 12, 8]
    assert (
        max(stretch.point for stretch in retracker.doubtful_stretches(result)) < 12
    )  # the fourth never came


def test_stills_of_any_size_are_each_searched_alone(model, detector, file, frames, tmp_path, capsys):
    images = {"=a.png": frames[0][:70, :90].copy(), "bee 7.png": frames[29], "cat.bmp": frames[9]}
    for name, image in images.items():
        cv2.imwrite(str(tmp_path / name), image[..., ::-1])
    words = ["track", str(tmp_path), "--queries", str(file), "--out", str(tmp_path / "out"), "--animals", "3"]
    assert main(words) == 2 and "add --stills" in capsys.readouterr().err
    assert main([*words, "--stills"]) == 0
    alone = [retracker.track(model, [image], detector.with_animals(3)).tracks for image in images.values()]
    assert torch.equal(retracker.read_tracks(*tmp_path.glob("out/*.npz")).tracks, torch.cat(alone))
    [index] = tmp_path.glob("out/*_images.csv")
    assert index.read_text(encoding="utf-8").splitlines()[1:] == ["0,'=a.png", "1,bee 7.png", "2,cat.bmp"]


@pytest.mark.parametrize(
    ("light", "size", "confidence", "cause"),
    [(1, 1, 1, ""), (0.5, 1, 1, "it is darker"), (1, 2, 1, "are larger"), (1, 1, 0.4, "unsure in 100%")],
)
def test_a_video_unlike_the_labelled_ones_has_its_cause(
    detector, frames, result, light, size, confidence, cause
):
    changed = replace(result, tracks=size * result.tracks, confidence=confidence * result.confidence)
    sentence = detector.unfamiliar(changed, [(light * frame).astype(np.uint8) for frame in frames])
    assert cause in sentence and bool(sentence) == bool(cause)


def test_the_command_names_such_videos_and_advises_to_propose(file, frames, tmp_path, capsys):
    write_video(tmp_path / "day.mp4", frames[:2])
    night = write_video(tmp_path / "at night.mp4", [frame // 3 for frame in frames[:2]])
    words = ["track", str(tmp_path), "--queries", str(file), "--out", str(tmp_path / "out"), "--save", "npz"]
    assert main([*words, "--jobs", "1"]) == 0
    assert f"retracker propose '{night}' --detector" in capsys.readouterr().out


def test_the_tracker_labels_the_frames_near_a_labelled_one(model, detector, frames, tmp_path):
    video = write_video(tmp_path / "walk.mp4", frames)
    frame = LabelledFrame(pixels=frames[10], points=as_xy(WALK[10]), video=video, frame=10, name="ten")
    labels = LabelledFrames(parts=PARTS, individuals=("ann", "bob"), names=NAMES, frames=(frame,))
    examples = model_labelled(model, labels, detector.body, 4, lambda _: None)
    assert {(each.sources, each.is_by_hand) for each in examples} == {(("ten",), False)}
    assert np.nanmedian(abs(np.array([each.points[0] for each in examples]) - WALK[8:13].reshape(-1, 4))) < 1


def test_the_command_tracks_without_a_click(file, frames, tmp_path, capsys):
    video = write_video(tmp_path / "walk.mp4", frames)
    x, y = as_xy(WALK[6, 1, 0])
    (tmp_path / "keys.csv").write_text(f"t,x,y,name\n6,{x},{y},ann_head\n", encoding="utf-8")
    words = [
        "track",
        str(video),
        "--queries",
        str(file),
        "--out",
        str(tmp_path / "out"),
        "--start",
        "4",
        "--stride",
        "2",
    ]
    words += ["--keyframes", str(tmp_path / "keys.csv"), "--save", "npz,csv,deeplabcut,mp4,review"]
    assert main(words) == 0
    saved = retracker.read_tracks(tmp_path / "out" / "walk_tracks.npz")
    assert (saved.names, saved.frames.tolist()) == (NAMES, list(range(4, 30, 2)))
    assert saved.keyframes[:, :2].tolist() == [[0, 6]]
    assert read_labelled_frames([tmp_path / "out" / "walk_tracks.npz"]).frames[0].video.samefile(video)
    assert is_right(saved, WALK[4::2, ::-1]).mean() > 0.9
    assert main(words) == 0 and "which is done" in capsys.readouterr().out


def test_options_that_a_detector_ignores_make_no_other_run(file, frames, tmp_path, capsys):
    video = write_video(tmp_path / "walk.mp4", frames[:2])
    words = ["track", str(video), "--queries", str(file), "--out", str(tmp_path), "--save", "npz"]
    assert main([*words, "--check", "--group-size", "4"]) == 0
    assert "--check, --group-size: without effect on a detector" in capsys.readouterr().out
    assert main(words) == 0 and "which is done" in capsys.readouterr().out


def test_all_keyframes_of_an_earlier_result_win_over_the_detector(file, frames, tmp_path):
    video = write_video(tmp_path / "walk.mp4", frames[:3])
    words = ["track", str(video), "--save", "npz", "--out"]
    clicks = ["--points", "0,20,30;2,24,31", "--names", "bob_head,bob_head"]
    assert main([*words, str(tmp_path / "clicked"), *clicks]) == 0
    given = ["--queries", str(file), "--keyframes", str(tmp_path / "clicked" / "walk_tracks.npz")]
    assert main([*words, str(tmp_path), *given]) == 0
    tracks = retracker.read_tracks(tmp_path / "walk_tracks.npz").tracks
    assert tracks[::2, NAMES.index("bob_head")].tolist() == [[20, 30], [24, 31]]


def test_proposed_frames_are_labels_of_their_video(file, frames, tmp_path):
    video = write_video(tmp_path / "day 2.mp4", frames)
    words = ["propose", str(video), "--detector", str(file), "--out", str(tmp_path / "more"), "--count", "3"]
    assert main(words) == 0
    labels = read_labelled_frames([tmp_path / "more"])
    assert labels.names == NAMES and [frame.video.name for frame in labels.frames] == ["day 2.mp4"] * 3
    assert (
        np.nanmedian([abs(as_complex(frame.points) - WALK[frame.frame]) for frame in labels.frames])
        < NEAR_PX / 2
    )
    assert main(words) == 2  # corrected labels are not replaced


def test_the_frames_that_a_detector_has_learnt_from_are_not_proposed(file, frames, tmp_path):
    video = write_video(tmp_path / "walk.mp4", frames[:8])  # the project has its frames 0 to 5
    assert main(["propose", str(video), "--detector", str(file), "--out", str(tmp_path / "more")]) == 0
    assert [frame.frame for frame in read_labelled_frames([tmp_path / "more"]).frames] == [6, 7]


@pytest.mark.parametrize(
    ("learnt", "expected"),
    [
        ("day.1.mp4, frame 7", {7}),
        ("day.1, frame 7", {7}),
        ("monday/Day.1.avi, frame 7_2", {7}),
        ("labeled-data/day.1/img007.png", {7}),
        ("day.1/b.jpg", {1}),
        ("day.10.mp4, frame 7", set()),
        ("labeled-data/day/img007.png", set()),
    ],
)
def test_learnt_frames_are_known_by_the_names_of_all_sources(detector, learnt, expected):
    images = [Path("day.1/a.jpg"), Path("day.1/b.jpg")]
    assert learnt_frames_of(replace(detector, learnt_frames=(learnt,)), "day.1", images) == expected


@pytest.fixture
def proposal(detector, result, frames, tmp_path):
    """A video, and the table in which the detector's guesses for its frame 3 are proposed."""
    video = write_video(tmp_path / "day.mp4", frames[:5])
    write_frames(tmp_path / "more/labeled-data/day", open_frames(video), result, [3], detector)
    write_configuration(tmp_path / "more", [StoredVideo.of(video)], detector.individuals, detector.parts)
    return StoredVideo.of(video), tmp_path / "more/labeled-data/day/CollectedData_retracker.csv"


@pytest.mark.parametrize("has_copy", [True, False], ids=["whole", "without the copy"])
@pytest.mark.parametrize("are_swapped", [False, True])
def test_a_guess_never_overrules_a_label(proposal, has_copy, are_swapped):
    video, table = proposal
    truth = (WALK[3, ::-1] if are_swapped else WALK[3]) + 2
    own = [
        Label(PARTS[part], 3, z.real, z.imag, ("ann", "bob")[animal], video=video)
        for (animal, part), z in np.ndenumerate(truth)
    ]
    if not has_copy:
        table.with_name(deeplabcut.TRACKED).unlink()
    for sources in ([own, table], [table, own]):
        [frame] = read_labelled_frames(sources).frames
        np.testing.assert_allclose(as_complex(frame.points), truth, atol=1e-4)


def test_a_moved_guess_corrects_a_label_and_a_deleted_one_removes_none(proposal):
    video, table = proposal
    first, second, *others = deeplabcut.read_table(table).labels
    own = [
        one._replace(x=one.x + 2, image="", video=video, is_guess=False) for one in (first, second, *others)
    ]
    deeplabcut.write(table, [first._replace(x=first.x + 1), second._replace(x=np.nan, y=np.nan), *others])
    labels = read_labelled_frames([own, table])
    expected = [first.x + 1, *(one.x for one in own[1:])]
    np.testing.assert_allclose(labels.frames[0].points[..., 0].ravel(), expected, atol=1e-4)
    assert any("guesses that nobody has moved are left out" in remark for remark in labels.remarks)


@pytest.mark.usefixtures("quick_commands")
def test_the_command_learns_and_reports(project, tmp_path, capsys):
    assert (
        main(
            [
                "learn",
                str(project),
                "--out",
                str(tmp_path / "a b.safetensors"),
                "--steps",
                "3",
                "--device",
                "cpu",
            ]
        )
        == 0
    )
    said = capsys.readouterr().out
    assert said.index("3 steps, which take up to 1 min") < said.index("tested on 1 of the 6 labelled frames")
    assert retracker.read_detector(tmp_path / "a b.safetensors").names == NAMES


def test_paths_are_not_interpolated(detector, tmp_path):
    folder = tmp_path / "${seed} ${"
    project = write_project(folder / "project", walk(4))
    detector.save(folder / "earlier.safetensors")
    given = {"earlier": folder / "earlier.safetensors", "overrides": [*QUICK, "total_steps=2"]}
    with pytest.warns(UserWarning, match="may be forgotten"):
        assert retracker.learn(project, folder=folder, **given).names == NAMES
    assert list(tmp_path.iterdir()) == [folder] and list(folder.glob("*/tensorboard/*/events*"))


def test_the_command_does_not_replace_weights(project, tmp_path, capsys):
    weights = tmp_path / "mine.safetensors"
    weights.write_bytes(resolve("tiny").read_bytes())
    assert main(["learn", str(project), "--out", str(weights)]) == 2
    assert "is no detector" in capsys.readouterr().err


def test_the_experiment_writes_a_detector(tmp_path):
    project = write_project(tmp_path / "project", walk(4))
    words = ["train", "+experiment=detector", f"labels={project}", f"paths.output_dir={tmp_path}/run", *QUICK]
    assert main([*words, "total_steps=3"]) == 0
    assert retracker.read_detector(tmp_path / "run" / "detector.safetensors").parts == PARTS
    assert main([*words, "total_steps=4"]) == 2  # the folder is that of another run
