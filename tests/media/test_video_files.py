"""Films are read as cameras, recorders and damaged disks leave them, and written for all players."""

import multiprocessing
from fractions import Fraction
from itertools import pairwise

import av
import numpy as np
import pytest
import torch
from av.stream import Disposition

from retracker.media import video as video_module
from retracker.media.camera import open_camera
from retracker.media.resizing import with_square_pixels
from retracker.media.video import count_frames, iterate_timed, probe, read_frames, read_video
from retracker.media.video_pixels import FULL_CHROMA
from retracker.media.video_writer import FOR_WATCHING, write_video


def x264(options):
    quick = "subme=1:me=dia:trellis=0"
    return "libx264", "yuv420p", {"x264-params": f"{quick}:keyint=20:min-keyint=20:scenecut=0:{options}"}


H264 = x264("bframes=2")
VP9 = ("libvpx-vp9", "yuv420p", {"g": "20", "cpu-used": "8", "deadline": "realtime"})
JPEG = ("mjpeg", "yuvj420p", {})
TICK = Fraction(1, 10_000)


def numbered(count, height=48, width=64):
    """Frames whose upper half is their number in binary, above noise that differs. UInt8[T H W 3]"""
    bits = np.arange(count)[:, None] >> np.arange(8) & 1
    frames = np.random.default_rng(0).integers(0, 255, (count, height, width, 3), np.uint8)
    frames[:, : height // 2] = 255 * bits.repeat(width // 8, 1)[:, None, :, None]
    return frames


def numbers(frames):
    """Which they are. Frames: UInt8[T 3 H W]"""
    upper = frames[:, :, : frames.shape[2] // 2].float()
    seen = upper.mean((1, 2)).unflatten(1, (8, -1)).mean(2) > 128
    return (seen * 2 ** torch.arange(8)).sum(1).tolist()


def smooth(num_frames, height, width):
    """A coloured ramp that changes, so that compression loses little. UInt8[T 3 H W]"""
    y, x = torch.meshgrid(torch.linspace(0, 1, height), torch.linspace(0, 1, width), indexing="ij")
    time = torch.linspace(0, 1, num_frames)[:, None, None].expand(-1, height, width)
    clip = torch.stack([x.expand_as(time), y.expand_as(time), 0.2 + 0.6 * time], dim=1)
    return (40 + 170 * clip).to(torch.uint8)


def encode(path, *tracks, prepare=None, times=None, **options):
    """A file of several video streams, each: codec, pixel format, options, frames."""
    with av.open(str(path), "w", **options) as container:
        streams = []
        for codec, pix_fmt, settings, frames in tracks:
            pixels = {"height": frames.shape[1], "width": frames.shape[2], "pix_fmt": pix_fmt}
            streams.append(container.add_stream(codec, rate=25, options=settings, **pixels))
            streams[-1].codec_context.time_base = TICK
            if prepare is not None:
                prepare(streams[-1])
        for t in range(max(len(track[-1]) for track in tracks)):
            for stream, track in zip(streams, tracks, strict=True):
                if t < len(track[-1]):
                    frame = av.VideoFrame.from_ndarray(track[-1][t], format="rgb24")
                    frame.pts, frame.time_base = (times or range(0, 40_000, 400))[t], TICK
                    container.mux(stream.encode(frame))
        for stream in streams:
            container.mux(stream.encode())
    return path


# Writing


@pytest.mark.parametrize("size", [(64, 96), (63, 97)])
def test_a_written_video_plays_in_browsers_and_reads_back_with_its_colours(tmp_path, size):
    video, path = smooth(9, *size), tmp_path / "12:30.mp4"  # whose colon names no protocol
    write_video(path, video, fps=30000 / 1001)
    back, fps = read_video(path)
    assert fps == pytest.approx(29.97, abs=1e-3) and len(read_video(path, max_frames=3)[0]) == 3
    assert back.shape == (9, 3, size[0] + size[0] % 2, size[1] + size[1] % 2)
    assert (back[:, :, : size[0], : size[1]].float() - video.float()).abs().mean() < 2
    info, content = probe(path), path.read_bytes()
    assert (info.height, info.width, info.num_frames, count_frames(path)) == (*back.shape[2:], 9, 9)
    assert content.index(b"moov") < content.index(b"mdat")  # faststart
    with av.open(str(path)) as container:
        stream = container.streams.video[0]
        assert (stream.codec_context.name, stream.codec_context.pix_fmt) == ("h264", "yuv420p")


def test_the_same_frames_give_the_same_file(tmp_path):
    noise = torch.randint(0, 255, (3, 104, 598), generator=torch.Generator().manual_seed(0)).byte()
    video = torch.stack([noise[:, t : t + 64, 2 * t : 2 * t + 518] for t in range(30)])
    written = set()
    for _ in range(8):  # of ten, one or two differed
        write_video(tmp_path / "clip.mp4", video, fps=12)
        written.add((tmp_path / "clip.mp4").read_bytes())
    assert len(written) == 1


def test_a_failed_write_leaves_the_old_video_and_nothing_else(tmp_path):
    path, video = tmp_path / "clip.mp4", smooth(3, 32, 32)
    with pytest.raises(ValueError, match="at least one frame"):
        write_video(path, video[:0], fps=10)
    assert not list(tmp_path.iterdir())
    write_video(path, video, fps=10)
    before = path.read_bytes()
    with pytest.raises(ValueError, match="expected frames of"):
        write_video(path, [video[0], video[0, :, :, :30]], fps=10)
    assert path.read_bytes() == before and list(tmp_path.iterdir()) == [path]


def copy(path):
    frames, fps = read_video(path)
    write_video(path.with_name("copy.mp4"), frames, fps)
    return len(frames)


def test_a_forked_worker_reads_and_writes_after_its_parent(tmp_path):
    path = encode(tmp_path / "a.mp4", (*H264, numbered(5)))
    copy(path)
    with multiprocessing.get_context("fork").Pool(1) as pool:
        assert pool.apply_async(copy, (path,)).get(timeout=120) == 5


# What a file holds


def attached(stream):
    if stream.codec_context.name == "mjpeg":
        stream.disposition = Disposition.attached_pic


@pytest.mark.parametrize(
    ("name", "prepare"), [("drone.mp4", None), ("poster.mkv", None), ("cover.mp4", attached)]
)
def test_the_film_is_read_and_not_a_picture_before_it(tmp_path, name, prepare):
    picture, film = (*JPEG, numbered(1, 24, 32)), (*H264, numbered(12))
    path = encode(tmp_path / name, picture, film, prepare=prepare)
    assert numbers(read_video(path)[0]) == list(range(12)) and count_frames(path) == 12
    assert (probe(path).height, probe(path).width) == (48, 64)
    with open_camera(str(path)) as camera:
        assert numbers(torch.stack([frame for _, frame in camera])) == list(range(12))


@pytest.mark.parametrize("mirrored", [False, True])
@pytest.mark.parametrize("degrees", [0, 90, 180, 270, 8, -100])
def test_a_film_is_turned_and_mirrored_as_players_do(tmp_path, degrees, mirrored):
    picture = np.zeros((1, 48, 64, 3), np.uint8)
    picture[:, :24, :32], picture[:, 24:, :32] = 255, 120
    turn = {"prepare": lambda stream: stream.set_display_rotation(degrees, hflip=mirrored)}
    path = encode(tmp_path / "a.mp4", (*H264, picture), **turn)
    expected = np.rot90(picture[0], round(degrees / 90))  # counter-clockwise
    expected = np.ascontiguousarray(expected[:, ::-1] if mirrored else expected).transpose(2, 0, 1)
    found = read_video(path)[0][0].numpy()
    assert found.shape == expected.shape and np.abs(found.astype(int) - expected).mean() < 4
    assert (probe(path).height, probe(path).width) == expected.shape[1:]


def test_wide_pixels_keep_their_shape(tmp_path):
    wide = {"prepare": lambda stream: setattr(stream.codec_context, "sample_aspect_ratio", Fraction(16, 11))}
    path = encode(tmp_path / "dvd.mp4", (*H264, numbered(2)), **wide)
    assert probe(path).pixel_aspect == Fraction(16, 11)
    frame = read_video(path)[0][0]
    assert frame.shape == (3, 48, 64)  # tracks are in stored pixels
    assert with_square_pixels(frame, probe(path).pixel_aspect).shape == (3, 48, 93)
    assert with_square_pixels(frame, Fraction(1, 2)).shape == (3, 96, 64)


@pytest.mark.parametrize("kind", ["twins", "joined", "avi", "raw"])
def test_times_always_grow_and_can_be_written(tmp_path, kind):
    if kind == "twins":  # within one thousandth of a second
        path = encode(tmp_path / "a.mkv", (*JPEG, numbered(6)), times=[0, 400, 800, 802, 804, 1200])
    elif kind == "avi":  # which has no presentation times
        path = encode(tmp_path / "a.avi", (*H264, numbered(30)))
    elif kind == "raw":  # which has none at all
        path = encode(tmp_path / "a.h264", (*H264, numbered(7)), format="h264")
    else:
        path = encode(tmp_path / "a.ts", (*H264, numbered(30)))
        path.write_bytes(2 * path.read_bytes())
    times, frames = zip(*iterate_timed(path), strict=True)
    assert all(a < b for a, b in pairwise(times)) and len(times) == count_frames(path)
    if kind in ("joined", "avi"):
        np.testing.assert_allclose(np.diff(times), 0.04, atol=1e-3)
    write_video(tmp_path / "drawn.mp4", frames, 25, [round(time, 3) for time in times])
    assert len(read_video(tmp_path / "drawn.mp4")[0]) == len(times)


# Damage


def damage(path, which):
    """Overwrite some packets, counted in the order of decoding."""
    content = path.read_bytes()
    with av.open(str(path)) as container:
        packets = [bytes(packet) for packet in container.demux(video=0) if packet.size]
    for packet in (packets[k] for k in which):
        assert packet in content
        content = content.replace(packet, bytes(len(packet)))
    path.write_bytes(content)


@pytest.mark.parametrize(
    ("name", "film"),
    [
        ("a.mp4", H264),
        ("a.mkv", ("libx265", "yuv420p", {"preset": "superfast", "x265-params": "keyint=20:log-level=none"})),
        ("a.avi", JPEG),
        ("a.webm", VP9),
        ("a.mov", ("prores_ks", "yuv422p10le", {})),
    ],
)
@pytest.mark.filterwarnings("ignore:.*damaged frames")
def test_a_damaged_packet_costs_its_frames_and_nothing_else(tmp_path, name, film):
    path = encode(tmp_path / name, (*film, numbered(60)))
    whole = path.read_bytes()
    for which in ([0], [59], [21, 26, 27]):
        path.write_bytes(whole)
        damage(path, which)
        with pytest.warns(UserWarning, match=rf"{name}: damaged frames: \d+"):
            frames = read_video(path)[0]
        assert len(frames) == count_frames(path) == 60
        # Others may suffer, too, up to the next key frame.
        assert numbers(frames)[40:57] == list(range(40, 57))
        for t in (0, 24, 31, 59):
            assert torch.equal(read_frames(path, [t])[0], frames[t])


@pytest.mark.filterwarnings("ignore:.*(damaged frames|is cut off)")
def test_a_film_that_is_cut_off_is_read_as_far_as_it_goes(tmp_path):
    path = encode(tmp_path / "a.mp4", (*H264, numbered(60)), options={"movflags": "+faststart"})
    path.write_bytes(path.read_bytes()[: path.stat().st_size * 3 // 4])
    with pytest.warns(UserWarning, match=r"a\.mp4: is cut off: it ends after \d\d frames"):
        frames = read_video(path)[0]
    assert 20 < len(frames) == count_frames(path) < 60 and numbers(frames[:20]) == list(range(20))
    assert torch.equal(read_frames(path, [15, 12]), frames[[15, 12]])
    with pytest.raises(ValueError, match=r"a\.mp4: ends before frame 59"):
        read_frames(path, [59])


def test_a_recording_that_begins_in_mid_stream_begins_with_its_first_whole_frame(tmp_path):
    path = encode(tmp_path / "a.ts", (*H264, numbered(60)))
    path.write_bytes(path.read_bytes()[path.stat().st_size // 10 :])
    assert numbers(read_video(path)[0]) == list(range(20, 60)) and count_frames(path) == 40


ENCRYPTED = {"encryption_scheme": "cenc-aes-ctr", "encryption_key": 32 * "7", "encryption_kid": 32 * "a"}


@pytest.mark.parametrize(
    ("options", "change", "cause"),
    [
        ({}, lambda content: content[: len(content) // 2], "its index is missing or damaged, as when a rec"),
        ({}, lambda content: content.replace(b"avc1", b"zzz9"), "its video codec is not known"),
        (ENCRYPTED, lambda content: content, "is encrypted"),
        ({}, lambda _: b"", "is empty"),
        ({}, lambda _: bytes(4096), "cannot be read as a video"),
        ({}, lambda _: b"This is a text file.\n" * 50, "cannot be read as a video"),
    ],
)
def test_what_cannot_be_read_is_named_by_its_cause(tmp_path, options, change, cause):
    path = encode(tmp_path / "a.mp4", (*H264, numbered(30)), options=options)
    path.write_bytes(change(path.read_bytes()))
    with pytest.raises(ValueError, match=rf"a\.mp4: .*{cause}"):
        read_video(path)


def test_what_holds_no_film_is_named(tmp_path):
    with av.open(str(tmp_path / "song.mp3"), "w") as container:
        cover = container.add_stream("mjpeg", height=24, width=32, pix_fmt="yuvj420p")
        sound = container.add_stream("libmp3lame", rate=44100)
        cover.disposition = Disposition.attached_pic
        container.mux(cover.encode(av.VideoFrame.from_ndarray(numbered(1, 24, 32)[0], format="rgb24")))
        silence = av.AudioFrame.from_ndarray(np.zeros((2, 4608), np.float32), format="fltp", layout="stereo")
        silence.sample_rate = 44100
        container.mux([*cover.encode(), *sound.encode(silence), *sound.encode()])
    with av.open(str(tmp_path / "hollow.mp4"), "w") as container:
        container.add_stream("libx264", rate=10, height=48, width=64, pix_fmt="yuv420p")
        container.start_encoding()
    (tmp_path / "art.ans").write_text("This is a text file.\n" * 50)  # which FFmpeg would draw
    causes = {"song.mp3": "no video, only a still image", "hollow.mp4": "", "art.ans": "text"}
    for name, cause in causes.items():
        with pytest.raises(ValueError, match=rf"{name}: .*{cause}"):
            read_video(tmp_path / name)
    with pytest.raises(FileNotFoundError, match=r"nowhere\.mp4: no such file"):
        read_video(tmp_path / "nowhere.mp4")


# Counting and seeking


def remux(source, target, start=0, **options):
    """Copy a film without encoding it anew, from a time (s) on."""
    with av.open(str(source)) as old, av.open(str(target), "w", **options) as new:
        stream = old.streams.video[0]
        copied, shift = new.add_stream_from_template(stream), int(start / stream.time_base)
        old.seek(shift, stream=stream)
        for packet in old.demux(stream):
            if packet.size:
                packet.pts, packet.dts, packet.stream = packet.pts - shift, packet.dts - shift, copied
                new.mux(packet)
    return target


def test_frames_of_fragmented_and_trimmed_files_are_those_that_are_shown(tmp_path):
    path = encode(tmp_path / "whole.mp4", (*H264, numbered(60)))
    whole = read_video(path)[0]
    fragmented = remux(path, tmp_path / "f.mp4", options={"movflags": "frag_keyframe+empty_moov"})
    assert (probe(fragmented).num_frames or 0) < 60 == count_frames(fragmented)
    assert torch.equal(read_frames(fragmented, [55, 40]), whole[[55, 40]])
    trimmed = remux(path, tmp_path / "trimmed.mp4", start=1)  # frame 25; the key frame before it is 20
    assert count_frames(trimmed) == len(read_video(trimmed)[0]) == 35


VP8 = ("libvpx", "yuv420p", {"g": "20", "auto-alt-ref": "1", "lag-in-frames": "16", "cpu-used": "5"})
UNEVEN = [400 * t + 150 * (t % 3) for t in range(90)]
ENCODINGS = {  # file, film, times, whether a key frame before the window is used
    "B frames": ("a.mp4", x264("bframes=3"), None, True),
    "pyramid": ("a.mp4", x264("bframes=8:b-pyramid=2:ref=5"), None, True),
    "open groups": ("a.mkv", x264("bframes=3:open-gop=1"), None, True),
    "no B frames": ("a.mp4", x264("bframes=0"), None, True),
    "irregular": ("a.mp4", x264("bframes=3"), UNEVEN, True),
    "irregular mkv": ("a.mkv", x264("bframes=3"), UNEVEN, True),
    "stream": ("a.ts", x264("bframes=3"), None, None),
    "refreshed": ("a.mkv", x264("intra-refresh=1:bframes=0"), None, False),
    "one key frame": ("a.mp4", ("libx264", "yuv420p", {"g": "1000"}), None, None),
    "vp9": ("a.webm", VP9, None, True),
    "vp8": ("a.webm", VP8, None, False),
    "mpeg4": ("a.avi", ("mpeg4", "yuv420p", {"g": "20"}), None, False),
    "mpeg4 with B frames": ("a.mp4", ("mpeg4", "yuv420p", {"g": "20", "bf": "2"}), None, False),
    "mjpeg": ("a.avi", JPEG, None, True),
}


def test_a_trimmed_file_is_decoded_from_its_start_only_once(tmp_path, monkeypatch):
    trimmed = remux(encode(tmp_path / "whole.mp4", (*H264, numbered(90))), tmp_path / "trimmed.mp4", start=1)
    whole = read_video(trimmed)[0]
    assert torch.equal(read_frames(trimmed, [60]), whole[[60]])
    assert torch.equal(read_frames(trimmed, [3, 50]), whole[[3, 50]])  # it begins without a key frame
    monkeypatch.setattr(video_module, "_decode", lambda _: pytest.fail("decoded from the start"))
    assert torch.equal(read_frames(trimmed, [45, 33]), whole[[45, 33]])


@pytest.mark.parametrize(("name", "film", "times", "seeks"), ENCODINGS.values(), ids=ENCODINGS)
def test_frames_late_in_a_video_are_those_of_the_whole(tmp_path, monkeypatch, name, film, times, seeks):
    path = encode(tmp_path / name, (*film, numbered(90)), times=times)
    whole = read_video(path)[0]
    monkeypatch.setattr(video_module, "SEEK_BEHIND", 0)
    if seeks:  # decoding from the start is then an error
        monkeypatch.setattr(video_module, "_decode", lambda _: pytest.fail("decoded from the start"))
    if seeks is False:
        assert not list(video_module._frames_from_keys(path, [60]))
    for frames in ([41, 40, 45], [39], [19, 21], [89, 60], [3], [88, 88], [2, 45, 85]):
        assert torch.equal(read_frames(path, frames), whole[list(frames)]), frames


@pytest.mark.parametrize("encoding", ["B frames", "vp8", "mpeg4", "mpeg4 with B frames"])
def test_a_video_that_is_read_backward_is_gone_through_only_once(tmp_path, monkeypatch, encoding):
    name, film, *_ = ENCODINGS[encoding]
    path = encode(tmp_path / name, (*film, numbered(90)))
    whole = read_video(path)[0]
    assert torch.equal(read_frames(path, range(80, 90)), whole[80:])
    for function in ("_decode", "_packets"):
        monkeypatch.setattr(video_module, function, lambda _: pytest.fail("went through it again"))
    for start in range(72, 31, -8):
        assert torch.equal(read_frames(path, range(start, start + 8)), whole[start : start + 8])


def test_a_long_gap_between_two_frames_is_not_decoded(tmp_path, monkeypatch):
    def counting(*arguments):
        for t, frame in usual(*arguments):
            decoded.append(t)
            yield t, frame

    decoded, usual = [], video_module._decode_from_key
    monkeypatch.setattr(video_module, "_decode_from_key", counting)
    read_frames(encode(tmp_path / "a.mp4", (*H264, numbered(90))), [82, 1, 80])
    assert decoded == [0, 1, 80, 81, 82]


def test_the_public_readers_give_contiguous_frames(tmp_path):
    path = encode(tmp_path / "a.mp4", (*H264, numbered(3)))
    frames = [*video_module.iterate_video(path), read_video(path)[0], read_frames(path, [1])]
    assert all(frame.is_contiguous() for frame in frames)


def test_a_video_that_was_replaced_is_read_anew(tmp_path):
    for length, group in ((50, "20"), (90, "33")):
        path = encode(tmp_path / "a.mp4", ("libx264", "yuv420p", {"g": group}, numbered(length)))
        found = dict(video_module._frames_from_keys(path, [length - 1]))
        assert numbers(found[length - 1][None]) == [length - 1]


@pytest.mark.parametrize("pixel_format", FULL_CHROMA)
@pytest.mark.parametrize("matrix", ["undef", "bt709"])
def test_full_chroma_is_read_as_ffmpeg_converts_it(tmp_path, pixel_format, matrix):
    options = {"x264-params": f"colormatrix={matrix}"}
    path = encode(tmp_path / "a.mp4", ("libx264", pixel_format, options, numbered(2)[:, :45, :51].copy()))
    with av.open(path) as file:
        expected = [frame.to_ndarray(format="rgb24") for frame in file.decode(video=0)]
    np.testing.assert_array_equal(read_video(path)[0].permute(0, 2, 3, 1), expected)


@pytest.mark.parametrize("colour", [(255, 0, 0), (0, 255, 0), (0, 0, 255), (0, 0, 0), (255, 255, 255)])
def test_a_video_for_watching_keeps_its_colours(tmp_path, colour):
    pixel = torch.tensor(colour, dtype=torch.uint8)[:, None, None]
    write_video(tmp_path / "a.mp4", [pixel.expand(3, 33, 49)], 25, encoding=FOR_WATCHING)
    assert (read_video(tmp_path / "a.mp4")[0].int() - pixel).abs().max() <= 3  # YUV is rounded both ways


def test_frames_whose_ticks_have_no_unit_follow_the_frame_rate(tmp_path, monkeypatch):
    def without_time_base(path):
        for stream, frame, repeated in decode(path):
            frame.time_base = Fraction(0)  # as PyAV gives an unknown one
            yield stream, frame, repeated

    decode = video_module._decode
    monkeypatch.setattr(video_module, "_decode", without_time_base)
    path = encode(tmp_path / "a.mp4", (*H264, numbered(3)))
    assert [time for time, _ in iterate_timed(path)] == pytest.approx([0, 0.04, 0.08])
