"""The net skips frames, and the tracks of rendered beetles must not show it."""

from itertools import count

import cv2
import numpy as np
import pytest
import torch
from beetles import QUICK, SIZE, parts_at, render, walk, write_project, write_video

import retracker
from retracker.__main__ import main
from retracker.detection.body import as_complex
from retracker.detection.gaps import spread_over_gaps
from retracker.detection.looking import Observer
from retracker.detection.schedule import Schedule
from retracker.media.sources import open_frames
from retracker.tracking.journal import Journal, read_state, write_state

PERIOD = Schedule().max_carried + 1  # of the looks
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
    noise = np.random.default_rng(0).normal(0, 3, (len(animal), *SIZE, 3))
    return (np.stack([render([parts]) for parts in animal]) + noise).clip(0, 255).astype(np.uint8)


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
    assert amplitudes[parts] == pytest.approx(1, abs=0.15)


@pytest.mark.parametrize("signal", [np.real, np.imag, np.abs])
def test_the_spectrum_of_the_acceleration_has_no_line_at_the_rate_of_the_looks(model, detector, signal):
    t = np.arange(40 * PERIOD + 2)
    animal = parts_at(80 + 64j + 25 * np.exp(1j * t / 50), t / 60)
    acceleration = np.diff(positions(model, detector, filmed(animal)), 2, axis=0)
    power = (abs(np.fft.rfft(signal(acceleration), axis=0)) ** 2).mean(1)
    assert power[40] < 3 * np.median(power[30:51])  # noise alone stays below this in 99 of 100 cases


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


def test_a_steady_drift_is_spread_into_a_straight_line():
    t = np.arange(81)
    sawtooth = (t % 8 / 4)[:, None, None]
    jumps = np.full((80, 1, 1), -2.0)
    corrected = sawtooth + spread_over_gaps(jumps, (t % 8 == 0)[:, None])
    assert corrected[16:-16] == pytest.approx(0, abs=1e-9)


@pytest.mark.parametrize("arrival", [3, 30, 70, 77, 85])
def test_an_animal_that_comes_during_a_pause_is_seen_from_its_first_frame(model, detector, arrival):
    frames = [render([STAYING, *[VISITOR - (t - arrival) / 4] * (t >= arrival)]) for t in range(100)]
    visible = retracker.track(model, frames, detector).visible
    assert visible.sum(1).tolist() == [4] * arrival + [8] * (100 - arrival)


@pytest.mark.parametrize(("fps", "pause"), [(None, 12), (240, 12), (10, 5), (1, 0)])
def test_a_pause_lasts_at_most_half_a_second(fps, pause):
    assert Schedule().at_rate(fps).pause_after(10**6) == pause


def test_an_absent_animal_costs_less_than_a_look_in_each_frame(model, detector, crops):
    retracker.track(model, [render([STAYING + t / 8]) for t in range(300)], detector)
    assert len(crops) < 300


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


def test_a_journal_without_a_schedule_is_continued(model, detector, tmp_path):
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
    result = always.find(model, open_frames(VISIT[:9]), lambda: done.append(1), journal=Journal(tmp_path))
    assert len(done) == 4
    assert torch.equal(result.tracks, retracker.track(model, VISIT[:9], always).tracks)


def test_the_tracks_do_not_depend_on_the_threads(model, detector):
    tracks = []
    for number in (1, 2):
        torch.set_num_threads(number)
        tracks.append(retracker.track(model, VISIT, detector).tracks)
    assert torch.equal(*tracks)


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
