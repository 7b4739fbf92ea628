"""A window of a video has exactly the frames and the times that decoding from its start gives."""

import av
import numpy as np
import pytest
import torch
from camera_files import write_stream
from test_video_files import ENCODINGS, H264, damage, encode, numbered, remux, x264

from retracker.media import video as video_module
from retracker.media.sources import Window, open_frames

pytestmark = pytest.mark.filterwarnings("ignore:.*(damaged frames|is cut off)")
HEVC = ("libx265", "yuv420p", {"preset": "superfast", "x265-params": "keyint=20:open-gop=1:log-level=none"})
FURTHER = {
    "open groups of H.265": ("a.mp4", HEVC, None, True),
    "open groups without an index": ("a.ts", x264("bframes=3:open-gop=1"), None, True),
    "H.264 in AVI": ("a.avi", H264, None, False),
    "bare": ("a.h264", H264, None, False),
    "a pause": ("a.ts", H264, [400 * t + 200_000 * (t > 25) for t in range(90)], True),
}


def cut(path, share):
    content = path.read_bytes()
    path.write_bytes(content[share(len(content))])


CHANGES = {  # the file, what is done to it, whether it can be sought in
    "edit list": ("a.mp4", lambda path: remux(path, path.with_stem("b"), start=0.3).replace(path), True),
    "fragments": (
        "a.mp4",
        lambda path: remux(path, path.with_stem("b"), options={"movflags": "frag_keyframe"}).replace(path),
        True,
    ),
    "begun in mid-stream": ("a.ts", lambda path: cut(path, lambda size: slice(size // 10, None)), True),
    "cut off": ("a.mkv", lambda path: cut(path, lambda size: slice(size * 9 // 10)), None),
    "joined": ("a.ts", lambda path: path.write_bytes(2 * path.read_bytes()), False),
    "damaged": ("a.mp4", lambda path: damage(path, [0, 26, 47, 75]), None),
}


def check_windows(path, monkeypatch, seeks):
    times, frames = zip(*open_frames(path).timed(), strict=True)
    rng = np.random.default_rng(0)
    for start in [40, len(frames) - 1, len(frames), *rng.integers(25, len(frames), 10).tolist()]:
        end = None if rng.random() < 0.5 else start + int(rng.integers(1, 30))
        chosen = slice(start, end, int(rng.integers(1, 4)))
        monkeypatch.setattr(video_module, "SPARE_PACKETS", int(rng.choice([0, 20, 1000])))
        timed = list(open_frames(path, Window(start=start, end=end, stride=chosen.step)).timed())
        assert tuple(time for time, _ in timed) == times[chosen], chosen
        assert all(map(torch.equal, (frame for _, frame in timed), frames[chosen], strict=True)), chosen

    if seeks:
        source = open_frames(path, Window(start=65))
        decoded, usual = [], video_module._decode
        monkeypatch.setattr(
            video_module, "_decode", lambda path: (decoded.append(1) or x for x in usual(path))
        )
        assert len(list(source)) == len(frames) - 65 and len(decoded) <= 1  # the first may tell the numbers


@pytest.mark.parametrize("encoding", ENCODINGS | FURTHER)
def test_windows_of_any_encoding(tmp_path, monkeypatch, encoding):
    name, film, times, seeks = (ENCODINGS | FURTHER)[encoding]
    check_windows(encode(tmp_path / name, (*film, numbered(90)), times=times), monkeypatch, seeks)


@pytest.mark.parametrize(("name", "change", "seeks"), CHANGES.values(), ids=CHANGES)
def test_windows_of_edited_and_damaged_files(tmp_path, monkeypatch, name, change, seeks):
    path = encode(tmp_path / name, (*H264, numbered(100)))
    change(path)
    check_windows(path, monkeypatch, seeks)


def copy_packets(path, packets, stream):
    """Write packets as FFmpeg's command does, which moves one that comes too early just behind the last."""
    with av.open(str(path), "w") as container:
        copied, earliest = container.add_stream_from_template(stream), packets[0].dts
        for packet in packets:
            packet.dts = max(packet.dts, earliest)
            packet.pts, packet.stream, earliest = max(packet.pts, packet.dts), copied, packet.dts + 1
            container.mux(packet)
    return path


JOINTS = {  # the clips, and the pause between them in frames
    "overlap": (H264, H264, -4.4),
    "overlap behind a clip without B-frames": (x264("bframes=0"), H264, -4.4),
    "pause before an open group": (HEVC, HEVC, 6),
}


@pytest.mark.parametrize(("first", "second", "pause"), JOINTS.values(), ids=JOINTS)
def test_windows_of_joined_clips(tmp_path, monkeypatch, first, second, pause):
    one = encode(tmp_path / "one.ts", (*first, numbered(35)))
    two = encode(tmp_path / "two.ts", (*second, numbered(70)))
    with av.open(str(one)) as before, av.open(str(two)) as after:
        head, tail = ([packet for packet in clip.demux() if packet.size] for clip in (before, after))
        tail = tail[[t for t, packet in enumerate(tail) if packet.is_keyframe][1] :]
        start = max(packet.pts for packet in head) + round((1 + pause) * 90_000 / 25)  # in ticks
        shift = start - min(packet.pts for packet in tail)
        for packet in tail:
            packet.pts, packet.dts = packet.pts + shift, packet.dts + shift
        path = copy_packets(tmp_path / "joined.ts", head + tail, before.streams.video[0])
    check_windows(path, monkeypatch, seeks=False)


def test_windows_of_b_frames_whose_times_follow_the_order_of_decoding(tmp_path, monkeypatch):
    with av.open(str(encode(tmp_path / "a.mp4", (*x264("bframes=2:b-adapt=0"), numbered(60))))) as clip:
        packets = [packet for packet in clip.demux() if packet.size]
        for packet in packets:
            packet.pts = packet.dts = packet.dts + 2 * packets[0].duration
        path = copy_packets(tmp_path / "b.mp4", packets, clip.streams.video[0])
    check_windows(path, monkeypatch, seeks=False)


@pytest.mark.parametrize("name", ["a.mpg", "a.ts", "a.m2v", "a.avi"])
def test_windows_of_mpeg_2(tmp_path, monkeypatch, name):
    path = write_stream(tmp_path / name, "mpeg2video", 25, numbered(90), g="15", bf="2")
    check_windows(path, monkeypatch, seeks=name == "a.ts")


def test_frames_outside_a_window_are_not_converted(tmp_path, monkeypatch):
    source = open_frames(encode(tmp_path / "a.h264", (*H264, numbered(60))), Window(start=50, stride=5))
    converted = []
    monkeypatch.setattr(
        video_module,
        "_to_tensor",
        lambda frame, *_: converted.append(frame) or torch.zeros(3, 1, 1, dtype=torch.uint8),
    )
    assert len(list(source)) == len(converted) == 2
