"""A stream without a container has the rate that its header states, or none."""

import struct
from fractions import Fraction

import numpy as np
import pytest
from camera_files import FRAMES, write_stream

import retracker
from retracker.media.sources import open_frames
from retracker.media.video import probe, read_video

QUIET = "log-level=none"
STREAMS = {  # codec, the rate at which it is written, whether it can state that, options
    "a.h264": ("libx264", 90, True, {}),
    "fast.h264": ("libx264", 240, True, {}),
    "clock.h264": ("libx264", 90_000, False, {}),
    "a.hevc": ("libx265", 25, True, {"x265-params": QUIET}),
    "untimed.hevc": ("libx265", 90, False, {"x265-params": f"{QUIET}:vui-timing-info=0"}),
    "a.m2v": ("mpeg2video", 50, True, {}),
    "a.m4v": ("mpeg4", Fraction(30_000, 1001), True, {"form": "m4v"}),
    "a.mjpeg": ("mjpeg", 90, False, {}),
    "a.pngs": ("png", 90, False, {"form": "image2pipe"}),
}


@pytest.mark.parametrize("name", STREAMS)
def test_a_stream_has_the_rate_that_it_states_or_none(tmp_path, name):
    codec, rate, is_stated, options = STREAMS[name]
    source = open_frames(write_stream(tmp_path / name, codec, rate, **options))
    times = [time for time, _ in source.timed()]
    if is_stated:
        assert source.fps == float(rate) and times == pytest.approx(np.arange(6) / float(rate))
    else:
        assert source.fps is None and times == [None] * 6 and source.playback_fps == 25


def test_an_astronomers_ser_file_gets_no_rate(tmp_path):
    header = b"LUCAM-RECORDER" + struct.pack("<7i", 0, 0, 0, 64, 48, 8, 6) + bytes(136)
    (tmp_path / "a.ser").write_bytes(header + FRAMES[..., 0].tobytes())
    assert read_video(tmp_path / "a.ser")[1] is None


def test_without_a_rate_there_are_tracks_and_a_drawing_and_speeds_ask_for_it(run, folder, capsys):
    write_stream(folder / "pi.mjpeg")
    assert run("track pi.mjpeg --grid 2 --save npz,csv,mp4 --scale 10px=1cm") == 0
    assert "--fps" in capsys.readouterr().out
    result = retracker.read_tracks("out/pi_tracks.npz")
    assert (len(result.tracks), result.fps, result.times) == (6, None, None)
    assert probe("out/pi_tracks.mp4").num_frames == 6
    assert run("visualize pi.mjpeg out/pi_tracks.npz --out drawn.mp4") == 0
    with pytest.raises(ValueError, match=r"state their rate \(--fps"):
        retracker.summarise("out")
    assert retracker.summarise("out", retracker.Setup(fps=60)).rows[0]["duration_s"] == pytest.approx(0.1)

    assert run("track pi.mjpeg --grid 2 --save npz,mp4 --fps 40 --out timed") == 0
    assert retracker.read_tracks("timed/pi_tracks.npz").times.tolist() == pytest.approx(np.arange(6) / 40)
    assert probe("timed/pi_tracks.mp4").fps == 40
