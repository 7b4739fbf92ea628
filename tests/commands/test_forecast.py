"""``retracker track`` says how long all its videos will take."""

import shutil
import sys

import av
import pytest
import torch

from retracker.media.sources import open_frames
from retracker.progress import Measurement, Stage
from retracker.study.batch import forecast as forecasting
from retracker.study.batch.forecast import Forecast, Workload, draw_trial, workload_of

TRACKING, CHECKING, DRAWING = Stage
LINE = "track a.mp4 b.mp4 c.mp4 --points 0,20,55 --end 4"
forks = pytest.mark.skipif(sys.platform != "linux", reason="other systems import torch anew in each job")


def video(*stages, num_frames=1000, num_pixels=100):
    return Workload(frames=dict.fromkeys(stages, num_frames), num_pixels=num_pixels)


def begun(others, num_jobs=1, total=1000, done=100):
    """The first video is tracked at 10 frames a second, and a trial has drawn 100 a second."""
    forecast = Forecast([video(TRACKING, DRAWING), *others], num_jobs)
    forecast.record(0, Measurement(DRAWING, total=0, done=0, timed=100, seconds=1.0))
    forecast.record(0, Measurement(TRACKING, total=total, done=done, timed=100, seconds=10.0))
    return forecast


@pytest.mark.parametrize(
    ("other", "seconds"),
    [
        (Workload(), 0),
        (video(TRACKING, DRAWING), 110),
        (video(DRAWING), 10),
        (video(TRACKING, CHECKING), 200),
        (video(TRACKING, DRAWING, num_pixels=400), 140),
    ],
)
def test_a_waiting_video_adds_the_time_of_its_stages(other, seconds):
    assert begun([other]).seconds_left() == pytest.approx(100 + seconds)


def test_jobs_share_the_videos_but_not_one_video():
    others = [video(TRACKING, num_frames=count) for count in (500, 3000)]
    assert begun(others, num_jobs=2).seconds_left() == pytest.approx(350)


def test_the_videos_of_a_batch_advance_together():
    forecast = begun([video(TRACKING), video(TRACKING)])
    with forecast.working_on(0), forecast.working_on(1):
        assert forecast.seconds_left() == pytest.approx(200)


def test_frames_of_an_earlier_run_are_left_out():
    assert begun([], done=900).seconds_left() == pytest.approx(20)


def test_waiting_videos_take_as_many_passes_as_those_before():
    assert begun([video(TRACKING)], total=2000).seconds_left() == pytest.approx(400)


def test_a_video_that_has_failed_takes_no_more_time():
    forecast = begun([video(TRACKING)])
    forecast.finish(0)
    assert forecast.seconds_left() == pytest.approx(100)


def test_there_is_no_forecast_without_a_measurement():
    assert Forecast([video(TRACKING)], 1).seconds_left() is None


@pytest.mark.parametrize(("name", "options"), [("a.mkv", {}), ("a.mp4", {"movflags": "frag_keyframe"})])
def test_a_video_without_a_whole_index_counts_by_its_duration(tmp_path, name, options):
    with av.open(tmp_path / name, "w", options=options) as file:
        stream = file.add_stream("mpeg4", 25, {"g": "5"}, width=32, height=32)
        for _ in range(50):
            file.mux(stream.encode(av.VideoFrame(32, 32)))
        file.mux(stream.encode())
    assert workload_of(open_frames(tmp_path / name), [TRACKING]).frames == {TRACKING: 50}


@pytest.fixture
def eager(folder, monkeypatch):
    """Three videos, and a forecast at every step."""
    for name in "abc":
        shutil.copy("clip.mp4", folder / f"{name}.mp4")
    torch.set_num_threads(1)
    monkeypatch.setattr(forecasting, "MEASURED_S", 0.0)
    monkeypatch.setattr(forecasting, "REFRESH_S", 0.0)
    monkeypatch.setattr("retracker.progress.LINE_EVERY", 0.0)


@pytest.mark.usefixtures("eager")
@pytest.mark.parametrize(
    ("options", "count"),
    [
        ("npz --jobs 1", 2),
        pytest.param("npz --jobs 2", 2, marks=forks),
        ("npz,mp4", 3),
        ("npz --no-subpixel", 3),
    ],
)
def test_the_command_leaves_out_what_the_same_run_has_finished(run, capfd, options, count):
    assert run(f"{LINE} --save npz --part 3/3") == run(f"{LINE} --save {options}") == 0
    lines = [line for line in capfd.readouterr().err.splitlines() if line.startswith("all videos: about")]
    assert lines[0].endswith(f"left ({count} of 3 to do)")


@pytest.mark.usefixtures("eager")
def test_drawing_is_measured_before_the_first_video_is_tracked(run, monkeypatch):
    measurements = []
    monkeypatch.setattr(forecasting, "TRIAL_SHARE", 1.0)
    monkeypatch.setattr(forecasting, "MIN_TRIAL_FRAMES", 1)
    monkeypatch.setattr(Forecast, "record", lambda _self, _index, one: measurements.append(one))
    assert run(f"{LINE} --jobs 1") == 0
    assert (measurements[0].stage, measurements[0].timed) == (DRAWING, 4)


def test_the_trial_does_not_count_the_wait_for_its_first_frame(monkeypatch):
    clock = [0.0]

    def frames(*_):
        clock[0] += 100
        for _ in range(4):
            yield torch.zeros(3, 32, 32, dtype=torch.uint8)
            clock[0] += 1

    monkeypatch.setattr("retracker.study.batch.forecast.monotonic", lambda: clock[0])
    monkeypatch.setattr("retracker.results.saving.frames_to_draw", frames)
    assert draw_trial(open_frames(torch.zeros(4, 3, 32, 32, dtype=torch.uint8)), 4, 1, None).seconds == 4
