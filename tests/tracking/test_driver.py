"""The driver: its steps, its stop, and excerpts."""

import pytest
import torch

import retracker
from retracker.media.labels.records import Label
from retracker.media.sources import open_frames
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.tracking import reading
from retracker.tracking.driver import Driver
from retracker.tracking.keyframes import Keyframes
from retracker.tracking.reading import Excerpt

NOSE = Keyframes.of([[Label("nose", 1, 20.0, 30.0), Label("nose", 3, 22.0, 31.0)]])


def test_each_frame_of_each_pass_is_a_step(model, sample):
    steps = Driver(retracker.OnlineTracker(model), open_frames(sample.video[:4])).track(NOSE, backward=False)
    taken = [(step.activity, step.t) for step in steps]
    assert taken == [("tracking", t) for t in range(4)] + [("tracking back", t) for t in (3, 2, 1)]
    assert steps.total == len(taken)


def test_a_check_that_is_stopped_confirms_nothing(model, sample):
    result = retracker.track(model, sample.video[:4], [[1, 20, 30]], visible_threshold=0)
    taken = []
    driver = Driver(retracker.OnlineTracker(model), open_frames(sample.video), lambda: len(taken) == 2)
    assert driver.check(result, NOSE).finish(lambda: taken.append(1)) is None
    assert len(taken) == 2


@pytest.fixture
def video(sample, tmp_path, monkeypatch):
    monkeypatch.setattr(reading, "SEEK_FROM", 2)
    write_video(tmp_path / "clip.mp4", sample.video, 8)
    return tmp_path / "clip.mp4"


@pytest.mark.parametrize("frames", [range(1, 5), range(4, 6), range(4, -1, -1)])
def test_an_excerpt_has_the_frames_of_its_video(video, frames):
    excerpt = Excerpt(open_frames(video), frames)
    assert torch.equal(torch.stack(list(excerpt)), read_video(video)[0][list(frames)])


@pytest.mark.parametrize("frames", [range(1, 7), range(5, 7)])
def test_an_excerpt_beyond_the_end_says_so(video, frames):
    with pytest.raises(ValueError, match="ends before frame 6"):
        list(Excerpt(open_frames(video), frames))
