"""Frames from files, folders, arrays and iterators."""

import numpy as np
import pytest
import tifffile
import torch
from PIL import Image

from retracker.media.folders import pictures_in, videos_in
from retracker.media.image import write_image
from retracker.media.sources import FrameStream, VideoFile, Window, open_frames, rgb
from retracker.media.video import iterate_timed, read_video
from retracker.media.video_writer import write_video

VIDEO = torch.randint(0, 255, (7, 3, 16, 24), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """The same seven frames as a video and as images."""
    tmp_path = tmp_path_factory.mktemp("sources")
    write_video(tmp_path / "clip.mp4", VIDEO, fps=8)
    decoded, _ = read_video(tmp_path / "clip.mp4")
    for t, frame in enumerate(decoded):  # 7 to 13: letters would order otherwise
        write_image(tmp_path / "frames" / f"frame_{t + 7}.png", frame)
    (tmp_path / "frames" / "notes.txt").write_text("not a picture")
    (tmp_path / "frames" / ".hidden.png").write_text("no picture either")
    return tmp_path


def sources(folder, window):
    decoded, _ = read_video(folder / "clip.mp4")
    in_memory = decoded, decoded.permute(0, 2, 3, 1).numpy(), list(decoded), iter(decoded)
    return [open_frames(video, window) for video in (folder / "clip.mp4", str(folder / "frames"), *in_memory)]


@pytest.mark.parametrize(
    "window", [Window(), Window(start=2), Window(end=5), Window(start=1, end=6, stride=2), Window(stride=10)]
)
def test_every_source_gives_the_frames_of_its_window(folder, window):
    expected = read_video(folder / "clip.mp4")[0][window.start : window.end : window.stride]
    assert window.count(7) == len(expected) and window.number(0) == window.start
    for source in sources(folder, window):
        assert source.size() == (16, 24) and source.declared() in (None, len(expected))
        source.keep(len(expected))
        assert torch.equal(torch.stack(list(source)), expected)
        assert torch.equal(source.read(range(len(expected))), expected)
        if source.repeatable:
            assert torch.equal(torch.stack(list(source)), expected)
        else:
            with pytest.raises(ValueError, match="only once"):
                list(source)


def test_a_source_keeps_its_own_window_and_a_list_may_have_times():
    with pytest.raises(ValueError, match="expected no window"):
        open_frames(FrameStream(iter(VIDEO)), Window(end=3))
    timed = open_frames([(0.5, VIDEO[0]), (0.7, VIDEO[1])])
    assert [time for time, _ in timed.timed()] == [0.5, 0.7]
    assert torch.equal(timed.read([1])[0], VIDEO[1])


def test_a_window_of_nothing_is_refused(folder):
    for wrong in ({"start": -1}, {"stride": 0}, {"start": 3, "end": 3}):
        with pytest.raises(ValueError, match="expected"):
            Window(**wrong)
    for source in sources(folder, Window(start=50)):
        with pytest.raises(ValueError, match="has no frame 50"):
            source.size()


def test_frames_of_any_channels_are_colours():
    grey = torch.arange(8, dtype=torch.uint8).view(2, 4)
    for same in (grey, grey[None], grey[..., None], grey.numpy()[:, ::-1][:, ::-1]):
        assert torch.equal(rgb(same), grey.expand(3, 2, 4))
    alpha = torch.cat([VIDEO[0], VIDEO[0][:1]])
    for same in (VIDEO[0], VIDEO[0].permute(1, 2, 0), alpha, alpha.permute(1, 2, 0).numpy()):
        assert torch.equal(rgb(same), VIDEO[0])
    for wrong in (VIDEO[0].float(), VIDEO[0][:2], VIDEO, torch.zeros(3, 0, 4, dtype=torch.uint8)):
        with pytest.raises(ValueError, match="expected a frame"):
            rgb(wrong)
    assert torch.equal(next(iter(open_frames(VIDEO[:, 0]))), VIDEO[0, :1].expand(3, -1, -1))
    with pytest.raises(ValueError, match=r"shape \(T, 3, H, W\)"):
        open_frames(VIDEO[0])  # one frame, not three grey ones


def test_folders_tell_pictures_and_videos_apart(folder, tmp_path):
    names = "a.3gp a.flv a.m2ts a.mpg a.mxf a.vob b.H264 b.dv b.mjpeg b.rm c.wmv clip.mp4".split()
    for name in [*names, "notes.txt", "song.mp3"]:
        (tmp_path / name).touch()
    assert [path.name for path in videos_in(tmp_path)] == names
    assert [path.stem for path in pictures_in(folder / "frames")] == [f"frame_{t}" for t in range(7, 14)]
    (tmp_path / "empty").mkdir()
    with pytest.raises(ValueError, match="empty: holds no image and no video"):
        open_frames(tmp_path / "empty")
    (tmp_path / "empty" / "photo.heic").write_bytes(b"\0\0\0\x18ftypheic" + bytes(99))
    with pytest.raises(ValueError, match=r"photo\.heic: is a HEIC photo"):
        next(iter(open_frames(tmp_path / "empty")))


def test_times_of_an_uneven_film_are_kept(tmp_path):
    times = [0.0, 0.04, 0.1, 0.12, 0.5, 0.52, 1.0]
    write_video(tmp_path / "uneven.mp4", VIDEO, 25, [3.0 + time for time in times])  # counted from the first
    np.testing.assert_allclose([time for time, _ in iterate_timed(tmp_path / "uneven.mp4")], times, atol=1e-4)
    source = VideoFile(tmp_path / "uneven.mp4", Window(start=2, stride=2))
    np.testing.assert_allclose([time for time, _ in source.timed()], times[2::2], atol=1e-4)


# Multi-page TIFFs


FILM = (np.mgrid[:24, :32].sum(0) * 4 + 5 * np.arange(6)[:, None, None]).astype(np.uint8)  # 0 to 241
COLOURS = np.stack([FILM, 255 - FILM, FILM // 2], axis=-1)
PLANES = COLOURS.transpose(0, 3, 1, 2)  # T C H W
DEEP = FILM.astype(np.uint16) * 257
TIFFS = {  # by tifffile, but for the last two
    "ImageJ": (DEEP, {"imagej": True}),
    "ImageJ, as grey channels": (DEEP, {"imagej": True, "metadata": {"mode": "grayscale"}}),
    "ImageJ, colours in pages of their own": (PLANES, {"imagej": True, "metadata": {"axes": "TCYX"}}),
    "OME, colours first": (PLANES.swapaxes(0, 1), {"ome": True, "metadata": {"axes": "CTYX"}}),
    "BigTIFF": (DEEP, {"bigtiff": True}),
    "big-endian, deflate": (DEEP, {"byteorder": ">", "compression": "zlib", "predictor": True}),
    "shares": (FILM / np.float32(255), {}),
    "deep colours, planar": (PLANES * np.uint16(257), {"photometric": "rgb", "planarconfig": "separate"}),
    "white is zero": (255 - FILM, {"photometric": "miniswhite"}),
    "LZW": (DEEP, {"compression": "tiff_lzw"}),
    "LZW, colours": (COLOURS, {"compression": "tiff_lzw"}),
}


@pytest.mark.parametrize("kind", TIFFS)
def test_each_page_of_a_tiff_is_a_frame(tmp_path, kind):
    frames, options = TIFFS[kind]
    if "LZW" in kind:
        first, *others = (Image.fromarray(frame) for frame in frames)
        first.save(tmp_path / "film.tif", save_all=True, append_images=others, **options)
    else:
        tifffile.imwrite(tmp_path / "film.tif", frames, **options)
    expected = torch.from_numpy(PLANES if "colours" in kind else np.repeat(FILM[:, None], 3, axis=1))
    for given in (tmp_path / "film.tif", tmp_path):
        source = open_frames(given)
        assert source.declared() == 6 and source.size() == (24, 32)
        assert torch.equal(torch.stack(list(source)), expected)
        assert torch.equal(source.read([4, 1]), expected[[4, 1]])


@pytest.mark.parametrize("stored", [".png", "array", "list", "stack.tif"])
def test_all_frames_of_a_film_are_seen_in_one_range(tmp_path, stored):
    fading = (DEEP // 16 * np.linspace(1, 0.1, 6)[:, None, None]).astype(np.uint16)  # 12 bits, ever darker
    given = {"array": fading, "list": list(fading)}.get(stored, tmp_path)
    if stored == ".png":
        for t, frame in enumerate(fading):
            Image.fromarray(frame).save(tmp_path / f"{t}.png")
    elif stored == "stack.tif":
        tifffile.imwrite(tmp_path / stored, fading)
    found = open_frames(given).read(range(6))[:, 0].numpy()
    assert np.abs(found - fading / 4095 * 255).max() < 1
    assert np.array_equal(next(iter(open_frames(given, Window(start=5))))[0], found[5])


def test_a_composite_that_imagej_has_saved_is_no_video(tmp_path):
    about = {"ImageJ": "1.54p", "axes": "CYX", "mode": "composite"}
    tifffile.imwrite(tmp_path / "stains.tif", DEEP, imagej=True, metadata=about)
    with pytest.raises(ValueError, match=r"holds 6 \(C\) pages, expected a video"):
        open_frames(tmp_path / "stains.tif")


def test_a_tiff_that_is_no_single_film_is_told(tmp_path):
    tifffile.imwrite(tmp_path / "a.tif", DEEP)
    tifffile.imwrite(tmp_path / "two.tif", np.stack([DEEP] * 2, 1), imagej=True)
    (tmp_path / "cut.tif").write_bytes((tmp_path / "a.tif").read_bytes()[:-5000])
    causes = {"two.tif": r"6 \(Z\) x 2 \(C\) pages", "cut.tif": "ends too early", ".": "video of 6 pages"}
    for name, cause in causes.items():
        with pytest.raises(ValueError, match=cause):
            list(open_frames(tmp_path / name))
