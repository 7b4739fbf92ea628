"""The net skips frames, and the tracks of rendered beetles must not show it."""

from dataclasses import replace
from itertools import count

import cv2
import numpy as np
import pytest
import torch
from beetles import QUICK, SIZE, parts_at, render, walk, write_project, write_video

import retracker
from retracker.__main__ import main
from retracker.detection.body import Pose, as_complex
from retracker.detection.flow import Carrier, Glimpse
from retracker.detection.following import Follower
from retracker.detection.gaps import spread_over_gaps
from retracker.detection.looking import Observer
from retracker.detection.schedule import Schedule
from retracker.detection.vacancy import Vacancy
from retracker.media.sources import open_frames
from retracker.tracking.journal import Journal, read_state, write_state

PERIOD = Schedule().max_carried + 1  # of the looks
NUM_LOOKS = 40  # in the stretch of one spectrum, so that their rate is in this bin
STAYING, VISITOR = parts_at(40 + 40j, 0.5), parts_at(115 + 85j, 2.0)
# It has carried frames, pauses, and a look back for the visitor.
VISIT = [render([STAYING + t / 4, *[VISITOR] * (t >= 44)]) for t in range(60)]


@pytest.fixture(scope="module")
def model():
    return retracker.load("tiny")


@pytest.fixture(scope="module")
def detector(tmp_path_factory):
    project = write_project(tmp_path_factory.mktemp("beetles"), walk(6))
    return retracker.learn(project, overrides=[*QUICK, "total_steps=200"])


@pytest.fixture
def crops(monkeypatch):
    """All that the net is shown."""
    shown, heatmaps = [], Observer._heatmaps
    monkeypatch.setattr(Observer, "_heatmaps", lambda self, some: shown.extend(some) or heatmaps(self, some))
    return shown


def filmed(animal):
    """Noisy frames of one beetle, whose parts are (T, 4)."""
    rng = np.random.default_rng(0)
    noisy = (render([parts]) + rng.normal(0, 3, (*SIZE, 3)) for parts in animal)
    return np.stack([frame.clip(0, 255).astype(np.uint8) for frame in noisy])


def positions(model, detector, frames):
    return as_complex(retracker.track(model, frames, detector.with_animals(1)).tracks.numpy())


def test_the_net_seldom_looks_at_a_calm_animal(model, detector, crops):
    positions(model, detector, filmed(parts_at(40 + 60j + np.arange(160) / 2, 0.5)))
    assert len(crops) < 160 / 3


@pytest.mark.parametrize("parts", [[0, 1, 2, 3], [0], [2]])
@pytest.mark.parametrize("direction", [1, 1j])
def test_a_tremor_keeps_its_amplitude(model, detector, parts, direction):
    wave = np.sin(2 * np.pi * np.arange(120) / 10)
    animal = np.tile(parts_at(80 + 60j, 0.5), (120, 1))
    animal[:, parts] += direction * wave[:, None]
    amplitudes = (wave @ positions(model, detector, filmed(animal)) / (wave @ wave) / direction).real
    assert amplitudes[parts] == pytest.approx(1, abs=0.1)


@pytest.fixture(scope="module")
def acceleration(model, detector):
    """Track a beetle that turns and walks in a circle; returns (stretches, frames, parts)."""
    num_stretches = 3  # the spectrum of a single one has peaks by chance
    t = np.arange(num_stretches * NUM_LOOKS * PERIOD + 2)
    animal = parts_at(80 + 64j + 25 * np.exp(1j * t / 50), t / 60)
    tracks = positions(model, detector, filmed(animal))
    return np.diff(tracks, 2, axis=0).reshape(num_stretches, -1, 4)


def test_the_acceleration_is_as_large_at_a_look_as_between(acceleration):
    by_phase = abs(acceleration).reshape(-1, PERIOD, 4).mean((0, 2))
    assert by_phase / by_phase.mean() == pytest.approx(1, abs=0.1)


@pytest.mark.parametrize("signal", [np.real, np.imag, np.abs])
@pytest.mark.parametrize("harmonic", range(1, PERIOD // 2 + 1))
def test_the_acceleration_has_no_line_near_the_rate_of_the_looks(acceleration, signal, harmonic):
    power = (abs(np.fft.fft(signal(acceleration), axis=1)) ** 2).mean((0, 2))
    distance = abs(np.arange(len(power)) - harmonic * NUM_LOOKS)
    # An error that turns with the animal has its lines beside the rate, and none at it.
    assert power[distance <= 5].max() < 3 * np.median(power[distance <= 10])


def refined_flow(detector, points, guess, frames, scale):
    carrier = Carrier(detector.body, detector.settings.following, Schedule())
    before = Glimpse(Pose(0j, scale * 1j), frames[0][..., 0], points[:, None])
    return carrier.refined(guess[:, None], before, *frames)[:, 0]


@pytest.mark.parametrize("scale", [0.75, 1, 1.5, 3])
def test_a_rough_flow_is_refined_for_an_animal_of_any_size(detector, scale):
    moved = STAYING + 2 - 1j
    frames = [cv2.resize(render([parts]), None, fx=scale, fy=scale) for parts in (STAYING, moved)]
    flow = refined_flow(detector, scale * STAYING, scale * (moved + 0.8), frames, scale)
    assert flow / scale == pytest.approx(moved, abs=0.3)


@pytest.mark.parametrize("shift", [-300 - 300j, 300 + 300j])
def test_a_flow_outside_the_frame_stays_as_it_is(detector, shift):
    outside = STAYING + shift
    assert np.array_equal(refined_flow(detector, outside, outside + 1, VISIT[:2], 3), outside + 1)


def test_a_part_that_is_covered_slowly_turns_hidden_when_the_net_would_say_so(model, detector):
    frames = filmed(np.tile(parts_at(80 + 60j, 0), (90, 1)))
    for t, frame in enumerate(frames):
        frame[:, max(88, 108 - t // 3) :] = 120
    alone = detector.with_animals(1)
    seen, always = (
        retracker.track(model, frames, x).visible[:, 0] for x in (alone, alone.with_every_frame())
    )
    assert seen[0] and not seen[-1]
    assert (seen != always).sum() <= 3  # the cover moves by one pixel in this time


@pytest.mark.parametrize("start", [18, 21, 24])
def test_a_hidden_part_that_shows_for_a_moment_is_seen(model, detector, start):
    frames = np.stack([render([parts_at(80 + 60j, 0)])] * 36)
    frames[:start, :, 91:] = frames[start + 3 :, :, 91:] = 120
    visible = retracker.track(model, frames, detector.with_animals(1)).visible[:, 0]
    assert visible[start : start + 3].all() and not visible[0]


def test_a_steady_drift_is_spread_into_a_straight_line():
    t = np.arange(81)
    sawtooth = (t % 8 / 4)[:, None, None]
    jumps = np.full((80, 1, 1), -2.0)
    corrected = sawtooth + spread_over_gaps(jumps, (t % 8 == 0)[:, None])
    assert corrected[16:-16] == pytest.approx(0, abs=1e-9)


@pytest.mark.parametrize("arrival", [3, 30, 70, 77, 85, 98])
def test_an_animal_that_comes_during_a_pause_is_seen_from_its_first_frame(model, detector, arrival):
    frames = [render([STAYING, *[VISITOR - (t - arrival) / 4] * (t >= arrival)]) for t in range(100)]
    visible = retracker.track(model, frames, detector).visible
    assert visible.sum(1).tolist() == [4] * arrival + [8] * (100 - arrival)


@pytest.mark.parametrize(("fps", "pause"), [(None, 12), (240, 12), (10, 5), (1, 0)])
def test_a_pause_lasts_at_most_half_a_second(fps, pause):
    assert Schedule().at_rate(fps).pause_after(10**6) == pause


def test_an_absent_animal_costs_a_fraction_of_the_looks_without_pauses(model, detector, crops):
    frames = [render([STAYING + t / 8]) for t in range(300)]
    retracker.track(model, frames, detector)
    with_pauses = len(crops)
    retracker.track(model, frames, detector.with_every_frame())
    assert with_pauses < (len(crops) - with_pauses) / 4


def test_look_alikes_do_not_keep_an_animal_from_being_found(model, detector):
    empty = cv2.copyMakeBorder(render([]), 0, 0, 0, 160, cv2.BORDER_REPLICATE)
    for x in range(20, 320, 38):
        cv2.line(empty, (x, 25), (x, 25), (30, 30, 30), 9)
    visited = empty.copy()
    visited[50:, 160:] = cv2.addWeighted(render([VISITOR]), 0.5, render([]), 0.5, 0)[50:]
    frames = [empty] * 60 + [visited] * 30
    found, always = (positions(model, x, frames)[-1] for x in (detector, detector.with_every_frame()))
    assert abs(found - VISITOR - 160).max() < abs(always - VISITOR - 160).max() + 3


def test_a_lone_animal_that_is_unsure_causes_a_search_at_once(detector):
    never_sure = replace(detector.settings.following, sure=1.0)
    follower = Follower(Observer(detector.net, detector.body, never_sure, torch.device("cpu")), 1, Schedule())
    assert [follower.num_skipped for _ in follower.follow([render([STAYING])] * 4)] == [0] * 4


@pytest.mark.parametrize(("num_skipped", "count"), [(0, 0), (12, 1)])
def test_a_place_that_was_tried_in_vain_does_not_wait_for_a_second_pause(detector, num_skipped, count):
    observer = Observer(detector.net, detector.body, detector.settings.following, torch.device("cpu"))
    follower = Follower(observer, 1, Schedule())
    follower.tried = [(place, 2) for place in Follower(observer, 1).centres(render([VISITOR]), 3)]
    follower.num_skipped = num_skipped
    assert len(follower.search(render([VISITOR]), [None])) == count


def test_the_net_looks_at_the_last_frame(detector):
    observer = Observer(detector.net, detector.body, detector.settings.following, torch.device("cpu"))
    *_, before, last = Follower(observer, 1, Schedule()).follow([render([STAYING])] * 6)
    assert (before.looked.item(), last.looked.item()) == (False, True)


def test_a_lamp_does_not_make_the_view_of_a_dim_animal_count_as_plain(detector):
    frame = render([VISITOR]) // 14
    frame[:10, :10] = 255
    view = detector.body.pose_of(VISITOR)
    assert list(Vacancy(detector.body, Schedule().min_change).changed(frame, [view])) == [0]


def test_a_keyframe_moves_no_frame_beyond_its_reach(model, detector):
    frames, alone = [render([STAYING])] * 45, detector.with_animals(1)
    plain = positions(model, alone, frames)[:, 0]
    for t in range(26, 26 + PERIOD):
        given = alone.with_keyframes([[t, plain[t].real, plain[t].imag + 3]], ["ann_head"])
        moved = as_complex(retracker.track(model, frames, given).tracks[:, 0].numpy())
        assert abs(moved - plain)[: t - alone.settings.keyframes.reach].max() < 0.5


@pytest.mark.parametrize(("probability", "is_carried"), [(0.95, True), (0.4, False)])
def test_the_flow_does_not_carry_an_undecided_look(detector, probability, is_carried):
    settings = detector.settings.following
    observer = Observer(detector.net, detector.body, settings, torch.device("cpu"))
    [sighting] = observer.look(render([STAYING]), [detector.body.pose_of(STAYING)])
    sighting.probability[:] = probability, 0, 0, 0
    assert bool(Carrier(detector.body, settings, Schedule()).start(sighting, sighting.pose, 0j)) == is_carried


def test_plain_views_are_not_searched(model, detector, crops):
    frame = cv2.copyMakeBorder(render([VISITOR]), 400, 0, 600, 0, cv2.BORDER_REPLICATE)
    found = positions(model, detector, [frame])
    num_crops = len(crops)
    assert np.array_equal(found, positions(model, detector.with_every_frame(), [frame]))
    assert num_crops < (len(crops) - num_crops) / 5


@pytest.mark.parametrize("step", [1, 7])
def test_a_run_that_is_often_stopped_ends_as_an_unbroken_one(model, detector, tmp_path, step):
    for _ in range(0, len(VISIT), step):
        journal, done = Journal(tmp_path), []
        continued = detector.find(
            model,
            open_frames(VISIT),
            progress=lambda done=done: done.append(1),
            stop=lambda done=done: len(done) >= step,
            journal=journal,
        )
        journal.save()
    unbroken = retracker.track(model, VISIT, detector)
    assert torch.equal(continued.tracks, unbroken.tracks)
    assert torch.equal(continued.confidence, unbroken.confidence)


def test_the_journal_gets_the_frames_between_two_saves_in_one_piece(model, detector, tmp_path):
    journal = Journal(tmp_path)
    detector.find(model, open_frames(VISIT[:9]), journal=journal)
    journal.save()
    assert [rows["frame"].tolist() for rows in Journal(tmp_path).appended("detector")] == [list(range(9))]


@pytest.mark.parametrize(("has_schedule", "tolerance_px"), [(False, 0), (True, 2)])  # the flow's drift
def test_a_journal_without_a_schedule_is_continued(model, detector, tmp_path, has_schedule, tolerance_px):
    always, journal, calls = detector.with_every_frame(), Journal(tmp_path), count()
    always.find(model, open_frames(VISIT[:9]), stop=lambda: next(calls) >= 5, journal=journal)
    journal.save()
    state, rows = read_state(tmp_path / "state.zip"), read_state(tmp_path / "rows_0.zip")
    for key in ("pause", "carries", "vacancy"):
        del state["states"]["detector"][key]
    for key in ("frame", "looked"):
        del rows["detector"]["columns"][key]
    write_state(tmp_path / "state.zip", state | {"version": 1})
    write_state(tmp_path / "rows_0.zip", rows)
    done = []
    later = detector if has_schedule else always
    result = later.find(model, open_frames(VISIT[:9]), lambda: done.append(1), journal=Journal(tmp_path))
    assert len(done) == 4
    assert (result.tracks - retracker.track(model, VISIT[:9], always).tracks).abs().max() <= tolerance_px


def test_the_tracks_do_not_depend_on_the_threads(model, detector):
    tracks = []
    for number in (1, 2):
        torch.set_num_threads(number)
        tracks.append(retracker.track(model, VISIT, detector).tracks)
    assert torch.equal(*tracks)


def test_the_tracks_do_not_depend_on_the_jobs(detector, tmp_path):
    videos, file = tmp_path / "videos", tmp_path / "a.safetensors"
    videos.mkdir()
    for name in "abc":  # one job gets a second video, and must not remember its first
        write_video(videos / f"{name}.mp4", VISIT)
    detector.save(file)
    torch.set_num_threads(1)
    words = ["track", str(videos), "--queries", str(file), "--save", "npz"]
    for jobs in "12":
        assert main([*words, "--jobs", jobs, "--out", str(tmp_path / jobs)]) == 0
    first, *others = (retracker.read_tracks(path).tracks for path in tmp_path.glob("[12]/*.npz"))
    assert [torch.equal(first, other) for other in others] == [True] * 5


def test_an_option_lets_the_net_look_at_every_frame(detector, crops, tmp_path):
    video, file = write_video(tmp_path / "a.mp4", VISIT[:40]), tmp_path / "a.safetensors"
    detector.with_animals(1).save(file)
    main(
        [
            "track",
            str(video),
            "--queries",
            str(file),
            "--every-frame",
            "--save",
            "npz",
            "--out",
            str(tmp_path),
        ]
    )
    assert len(crops) >= 40


def test_a_video_is_decoded_only_once(model, detector, tmp_path, monkeypatch):
    monkeypatch.delattr("retracker.media.sources.read_frames")
    assert retracker.track(model, write_video(tmp_path / "a.mp4", VISIT[:8]), detector).visible.any()
