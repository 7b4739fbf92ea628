"""Times and speeds are those of the scene, at whatever rate a video plays."""

import struct
from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest

import retracker
from retracker.media.sources import Window, open_frames
from retracker.media.video import probe
from retracker.media.video_writer import write_video

FRAMES = np.random.default_rng(0).integers(0, 255, (4, 64, 64, 3), np.uint8)


def phone_video(path, capture_fps, playback_fps=30, sound=False, ticks=range(4)):
    with av.open(str(path), "w", options={"movflags": "use_metadata_tags"}) as file:
        file.metadata["com.android.capture.fps"] = capture_fps
        stream = file.add_stream("libx264", rate=playback_fps, width=64, height=64)
        if sound:
            audio = file.add_stream("aac", rate=8000, layout="mono")
            silence = av.AudioFrame.from_ndarray(np.zeros((1, 1024), np.float32), "fltp", "mono")
            silence.rate = 8000
            file.mux([*audio.encode(silence), *audio.encode()])
        for n, tick in enumerate(ticks):
            frame = av.VideoFrame.from_ndarray(FRAMES[n % 4], format="rgb24")
            frame.pts, frame.time_base = tick, Fraction(1, playback_fps)
            file.mux(stream.encode(frame))
        file.mux(stream.encode())
    return path


def times(source):
    return [time for time, _ in source.timed()]


@pytest.mark.parametrize(
    ("tag", "playback_fps", "sound", "fps"),
    [
        pytest.param("240.000000", 30, True, 240, id="slow motion"),
        pytest.param("60", 30, False, 60, id="half speed"),
        pytest.param("0.5", 30, False, 0.5, id="time-lapse"),
        pytest.param("240", 240, True, 240, id="true timestamps"),
        pytest.param("30", 15, True, 15, id="dim light"),
        pytest.param("30", 29, False, 29, id="a little late"),
        *((tag, 30, False, 30) for tag in ("0", "nan", "fast")),
    ],
)
def test_a_phones_capture_rate_gives_the_times(tmp_path, tag, playback_fps, sound, fps):
    source = open_frames(phone_video(tmp_path / "clip.mp4", tag, playback_fps, sound))
    assert (source.fps, source.playback_fps) == (fps, playback_fps)
    assert times(source) == pytest.approx(np.arange(4) / fps)


@pytest.mark.parametrize("playback_fps", [30, 240])
@pytest.mark.parametrize("ticks", [[0, 10, 11, 12, 13], [0, 1, 2, 4, 5, 6], [0, 2, 3, 5, 6, 8]])
def test_held_and_dropped_frames_leave_gaps_in_slow_motion(tmp_path, ticks, playback_fps):
    source = open_frames(phone_video(tmp_path / "clip.mp4", "240", playback_fps, ticks=ticks))
    assert times(source) == pytest.approx(np.array(ticks) / 240)
    assert playback_fps == 240 or (source.fps, source.playback_fps) == (240, 30)


@pytest.mark.parametrize(
    ("record", "fps", "is_warned"),
    [(0x0B00, 30, True), (0x0890, 30, True), (0x0890, 240, False), (0x0A01, 30, False)],
)
def test_samsungs_slow_motion_without_a_rate_is_noticed(tmp_path, recwarn, record, fps, is_warned):
    write_video(tmp_path / "clip.mp4", open_frames(FRAMES), fps)
    index = b"SEFH" + struct.pack("<II", 106, 2) + struct.pack("<HHIIHHII", 0, 0x0AA1, 0, 0, 0, record, 0, 0)
    trailer = index + struct.pack("<I", len(index)) + b"SEFT"
    with (tmp_path / "clip.mp4").open("ab") as file:
        file.write((8 + len(trailer)).to_bytes(4) + b"sefd" + trailer)
    probe(tmp_path / "clip.mp4")
    assert any("is slow motion" in str(warning.message) for warning in recwarn) == is_warned


@pytest.mark.parametrize("holder", ["C0001.MP4", "C0001M01.XML"])
def test_sonys_capture_rate_gives_the_times(tmp_path, holder):
    write_video(tmp_path / "C0001.MP4", open_frames(FRAMES), 25)
    xml = b'<VideoFrame videoCodec="AVC" captureFps="100.00p" formatFps="25p"/>'
    with (tmp_path / holder).open("ab") as file:
        file.write((8 + len(xml)).to_bytes(4) + b"free" + xml)
    assert times(open_frames(tmp_path / "C0001.MP4")) == pytest.approx([0, 0.01, 0.02, 0.03])


def test_a_stated_rate_times_the_frames_of_any_source_by_their_numbers(tmp_path):
    for video in (phone_video(tmp_path / "clip.mp4", "240"), FRAMES, iter(FRAMES)):
        source = open_frames(video, Window(start=1, stride=2), fps=10)
        assert source.size() == (64, 64) and times(source) == [0.1, 0.3]


def test_python_takes_a_rate(model):
    result = retracker.track(model, FRAMES[:2], [[0, 9, 9]], fps=500)
    assert (result.fps, result.times.tolist()) == (500, [0, 0.002])
    with pytest.raises(ValueError, match="fps: expected a positive number"):
        retracker.track(model, FRAMES, [[0, 9, 9]], fps=0)


def test_slow_motion_is_measured_in_real_time_and_drawn_as_it_plays(run, capsys):
    phone_video("slow.mp4", "240")
    assert run("track slow.mp4 --grid 1 --stride 2 --save npz,csv,mp4,aftereffects") == 0
    assert "taken at 240 fps" in capsys.readouterr().out
    result = retracker.read_tracks("out/slow_tracks.npz")
    assert (result.fps, result.playback_fps) == (120, 15)
    assert result.times.tolist() == pytest.approx([0, 2 / 240])
    assert "Units Per Second\t30\n" in Path("out/slow_tracks_aftereffects.txt").read_text()
    assert probe("out/slow_tracks.mp4").fps == 15
    for ending in ("npz", "csv"):
        assert run(f"visualize slow.mp4 out/slow_tracks.{ending}") == 0
        assert probe("slow_visualized.mp4").fps == 15


def test_a_time_lapse_gets_its_interval_from_the_option_and_can_be_watched(run):
    assert run("track frames --grid 1 --end 3 --fps 1/3600") == 0
    assert retracker.read_tracks("out/frames_tracks.npz").times.tolist() == pytest.approx([0, 3600, 7200])
    assert probe("out/frames_tracks.mp4").fps == 25


@pytest.mark.parametrize("given", ["frames --fps 0", "frames --fps 1/0", "frames --fps fast", "7 --fps 30"])
def test_a_rate_that_cannot_be_used_is_refused(run, capsys, given):
    assert run(f"track {given}") == 2 and "--fps: " in capsys.readouterr().err
