"""All frames of a file, in their order, depth and time, however it was written; or one sentence."""

import glob
import io
from itertools import product

import av
import h5py
import numpy as np
import pytest
import tifffile
import torch
from PIL import Image, ImageSequence, features

from retracker.media.image import read_image, read_mask
from retracker.media.sources import Window, open_frames, rgb

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
GREY = (np.mgrid[:24, :32].sum(0) * 3 + 7 * np.arange(12)[:, None, None]).astype(np.uint8)  # 0 to 239


def grey(video, window=Window()):  # noqa: B008 -- frozen
    return torch.stack(list(open_frames(video, window)))[:, 0].numpy()


def times(video):
    return [time for time, _ in open_frames(video).timed()]


def write_parts(path, parts, **options):
    for part in parts:
        tifffile.imwrite(path, part, append="force", **options)
    return path


def write_pages(path, pages):
    """Pairs of pixels and options."""
    with tifffile.TiffWriter(path) as file:
        for pixels, options in pages:
            file.write(pixels, **options)
    return path


def write_animation(path, **options):
    first, *others = map(Image.fromarray, GREY)
    first.save(path, save_all=True, append_images=others, duration=50, **options)
    return path


def encode(path, frames, pixel_format, codec="ffv1", tags=(), **colours):
    with av.open(str(path), "w") as file:
        file.metadata.update(tags)
        stream = file.add_stream(codec, rate=30, width=32, height=24, pix_fmt=pixel_format)
        for name, value in colours.items():
            setattr(stream.codec_context, name, value)
        given = "gray" if frames.dtype == np.uint8 else pixel_format
        for frame in frames:
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format=given)))
        file.mux(stream.encode())
    return path


# TIFF

PARTS = {
    "page by page": (GREY, {}),
    "in halves": (np.split(GREY, 2), {}),
    "in parts that tifffile takes for colours": (np.split(GREY, [5, 9]), {}),
    "in fours": (np.split(GREY, 3), {}),
    "without pages of their own": (np.split(GREY, 2), {"truncate": True}),
    "compressed": (np.split(GREY, [1, 7]), {"compression": "zlib"}),
    "ImageJ, page by page": (GREY, {"imagej": True}),
    "ImageJ, in halves": (np.split(GREY, 2), {"imagej": True, "metadata": {"axes": "TYX"}}),
}


@pytest.mark.parametrize(("parts", "options"), PARTS.values(), ids=PARTS)
def test_a_tiff_written_in_parts_is_one_video(tmp_path, parts, options):
    assert np.array_equal(grey(write_parts(tmp_path / "a.tif", parts, **options)), GREY)


def test_pages_keep_their_order_however_each_is_stored(tmp_path):
    pages = [
        (frame, {"metadata": None, "compression": "zlib" if t % 2 else None}) for t, frame in enumerate(GREY)
    ]
    pages.insert(0, (GREY[0, ::2, ::2], {"metadata": None, "subfiletype": 1}))  # a thumbnail
    assert np.array_equal(grey(write_pages(tmp_path / "a.tif", pages)), GREY)
    assert np.array_equal(grey(write_pages(tmp_path / "a.ome.tif", [(frame, {}) for frame in GREY])), GREY)


def test_a_page_of_another_size_is_left_out_with_a_word(tmp_path):
    with pytest.warns(UserWarning, match="1 page of 16 x 12 px"):
        assert np.array_equal(grey(write_parts(tmp_path / "a.tif", [GREY[0, ::2, ::2], GREY])), GREY)


SEVERAL = {
    "two sizes.tif": ([(GREY, {}), (GREY[:5, :9], {})], "5 pages of 32 x 9 px"),
    "positions.ome.tif": ([(GREY, {"metadata": {"axes": "TYX"}})] * 2, "several series"),
    "named.tif": ([(GREY[0], {"metadata": {"name": name}}) for name in "abab"], "several series"),
    "channels.tif": ([(GREY[:2], {"metadata": {"axes": "CYX"}})] * 3, r"2 \(C\) pages"),
}


@pytest.mark.parametrize("name", SEVERAL)
def test_several_videos_in_a_tiff_are_refused(tmp_path, name):
    pages, cause = SEVERAL[name]
    with pytest.raises(ValueError, match=cause):
        open_frames(write_pages(tmp_path / name, pages))


def test_a_large_imagej_stack_that_is_cut_off_is_not_taken_for_one_frame(tmp_path):
    path = write_parts(tmp_path / "a.tif", [GREY], imagej=True, truncate=True)
    path.write_bytes(path.read_bytes()[:-2000])
    with pytest.raises(ValueError, match="ends too early"):
        grey(path)


def test_a_tiled_tiff_that_is_cut_off_in_its_last_page_is_not_filled_with_black(tmp_path):
    tifffile.imwrite(path := tmp_path / "a.tif", GREY, tile=(16, 16))
    assert np.array_equal(grey(path), GREY)
    path.write_bytes(path.read_bytes()[:-300])
    with pytest.raises(ValueError, match="ends too early"):
        grey(path)


def test_a_last_strip_that_is_shorter_than_stated_is_read(tmp_path):
    tifffile.imwrite(path := tmp_path / "a.tif", GREY[0], rowsperstrip=16)
    with tifffile.TiffFile(path, mode="r+b") as tiff:
        lengths = tiff.pages.first.tags["StripByteCounts"]
        lengths.overwrite((lengths.value[0],) * 2)
    assert np.array_equal(grey(path), GREY[:1])


def test_an_ome_tiff_goes_on_in_its_other_files(tmp_path):
    data = '<TiffData FirstT="{0}" PlaneCount="6"><UUID FileName="run{0}.ome.tif">urn:{0}</UUID></TiffData>'
    sizes = 'DimensionOrder="XYCZT" Type="uint8" SizeX="32" SizeY="24" SizeC="1" SizeZ="1" SizeT="12"'
    for t in (0, 6):
        pixels = f"<Pixels {sizes}>{data.format(0)}{data.format(6)}</Pixels>"
        xml = f'<?xml version="1.0"?><OME UUID="urn:{t}"><Image>{pixels}</Image></OME>'
        tifffile.imwrite(tmp_path / f"run{t}.ome.tif", GREY[t : t + 6], description=xml, metadata=None)
    assert np.array_equal(grey(tmp_path / "run0.ome.tif"), GREY) and np.array_equal(grey(tmp_path), GREY)
    (tmp_path / "run6.ome.tif").unlink()
    with pytest.warns(UserWarning, match="6 of the 12 pages that it lists are missing"):
        assert np.array_equal(grey(tmp_path / "run0.ome.tif"), GREY[:6])


@pytest.mark.parametrize(
    ("kind", "metadata", "expected"),
    [
        ("imagej", {"finterval": 0.5}, [0, 0.5]),
        ("imagej", {"finterval": 2, "tunit": "min"}, [0, 120]),
        ("imagej", {"finterval": 20, "tunit": "ms"}, [0, 0.02]),
        ("imagej", {"finterval": 1, "tunit": "frame"}, [None, None]),
        ("imagej", {"finterval": 0, "fps": 7}, [None, None]),
        ("ome", {"TimeIncrement": 50, "TimeIncrementUnit": "ms"}, [0, 0.05]),
        ("ome", {"TimeIncrement": 1, "Plane": {"DeltaT": [0.25, 1.5]}}, [0.25, 1.5]),
        ("ome", {"TimeIncrement": 3, "Plane": {"DeltaT": [0, 0]}}, [0, 3]),
    ],
)
def test_a_stack_has_the_times_that_it_stores(tmp_path, kind, metadata, expected):
    tifffile.imwrite(tmp_path / "a.tif", GREY[:2], metadata={"axes": "TYX"} | metadata, **{kind: True})
    assert times(tmp_path / "a.tif") == pytest.approx(expected)


# Animations


@pytest.mark.parametrize("name", ["a.webp", "a.png", "a.gif", "a.avif"])
def test_an_animation_is_a_video_and_never_one_frame_in_silence(tmp_path, name):
    if name == "a.avif" and "avif" not in features.get_supported_modules():
        pytest.skip("this Pillow has no AVIF")
    path = write_animation(tmp_path / name, lossless=True, quality=100)
    for video in (path, Image.open(path), *([] if name == "a.gif" else [tmp_path])):
        assert np.abs(grey(video) - GREY.astype(int)).max() <= 1
    assert times(path) == pytest.approx(np.arange(12) * 0.05)
    for read in (read_image, read_mask):
        with pytest.warns(UserWarning, match="holds 12 frames; only the first is used"):
            read(path)
    with pytest.raises(ValueError, match="is a video of 12 pages"):
        grey([path, path])


def test_jpegs_written_into_one_file_are_a_video(tmp_path):
    with (tmp_path / "a.jpg").open("wb") as file:
        for frame in GREY:
            Image.fromarray(frame).save(file, "JPEG", quality=100)
    for path in (tmp_path / "a.jpg", write_animation(tmp_path / "a.mpo", quality=100)):
        assert np.abs(grey(path) - GREY.astype(int)).max() <= 2


def test_a_second_video_in_a_file_is_told(tmp_path):
    with av.open(str(tmp_path / "a.mkv"), "w") as file:
        streams = [file.add_stream("ffv1", rate=30, width=32, height=24, pix_fmt="gray") for _ in range(2)]
        for frame, stream in product(GREY, streams):
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="gray")))
    with pytest.warns(UserWarning, match="holds 2 videos; only stream 0"):
        assert np.array_equal(grey(tmp_path / "a.mkv"), GREY)


def test_a_stack_in_a_format_that_is_not_read_says_what_to_do(tmp_path):
    np.save(tmp_path / "a.npy", GREY)
    with pytest.raises(ValueError, match=r"a\.npy: .*load the array in Python"):
        open_frames(tmp_path / "a.npy")


# Depth


@pytest.mark.parametrize(
    ("pixel_format", "gain", "offset"),
    [
        ("gray16le", 16, 0),
        ("gray16le", 1, 7900),
        ("gray12le", 1, 100),
        ("gbrp16le", 4, 0),
        ("gray16be", 257, 0),
    ],
)
def test_a_deep_video_is_scaled_as_its_frames_are(tmp_path, pixel_format, gain, offset):
    frames = np.repeat(GREY, 3, axis=0).astype(np.uint16) * gain + offset  # ever brighter
    frames = np.stack([frames] * 3, axis=-1) if "gbr" in pixel_format else frames
    name, codec = ("a.mov", "png") if "be" in pixel_format else ("a.mkv", "ffv1")
    path = encode(tmp_path / name, frames, pixel_format, codec)
    assert np.array_equal(grey(path), grey(frames))
    assert torch.equal(open_frames(path).read([35]), open_frames(frames).read([35]))


def test_a_video_of_floating_point_values_is_scaled_as_its_frames_are(tmp_path):
    kelvins = (290 + GREY / 20).astype(np.float32)
    path = encode(tmp_path / "a.mov", kelvins, "grayf32le", "exr")
    assert np.array_equal(grey(path), grey(kelvins))


def test_opaque_alpha_is_no_part_of_the_range():
    colours = np.stack([GREY.astype(np.uint16) * 16] * 3, axis=-1)
    with_alpha = np.concatenate([colours, np.full_like(colours[..., :1], 65535)], axis=-1)
    assert np.array_equal(grey(with_alpha), grey(colours))


# Tags and damage


def test_tags_in_another_encoding_do_not_matter(tmp_path):
    path = encode(tmp_path / "a.avi", GREY, "gray", tags={"title": "M_use"})
    path.write_bytes(path.read_bytes().replace(b"M_use", b"M\xe4use"))
    assert np.array_equal(grey(path), GREY)


@pytest.mark.parametrize("colours", [{"colorspace": 8}, {"colorspace": 10}, {"color_trc": 9}])
def test_colours_that_ffmpeg_does_not_convert_are_read_as_usual_ones(tmp_path, colours):
    assert np.abs(grey(encode(tmp_path / "a.mkv", GREY, "yuv420p", **colours)) - GREY.astype(int)).max() <= 2


def test_a_photograph_with_damaged_exif_is_read(tmp_path):
    Image.fromarray(GREY[0]).save(tmp_path / "a.png", exif=b"Exif\0\0no header")
    assert np.array_equal(read_image(tmp_path / "a.png")[0], GREY[0])


def test_a_damaged_page_is_named(tmp_path):
    path = write_parts(tmp_path / "a.tif", GREY, compression="zlib")
    with tifffile.TiffFile(path) as tiff, path.open("r+b") as file:
        file.seek(tiff.pages[5].dataoffsets[0])
        file.write(bytes(9))
    with pytest.raises(ValueError, match=r"a\.tif: page 5 cannot be read"):
        grey(path)


# Python's forms


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("run [2]") / "run [2]"
    folder.mkdir()
    for t, frame in enumerate(GREY):
        Image.fromarray(frame).save(folder / f"f{t}.png")
    return [folder / f"f{t}.png" for t in range(12)]


def in_hdf5():
    return h5py.File(io.BytesIO(), "w").create_dataset("video", data=GREY.astype(">u2") * 257)


FORMS = {
    "paths": list,
    "glob": lambda files: glob.glob(f"{glob.escape(str(files[0].parent))}/*.png"),
    "sorted by letters": lambda files: sorted(map(str, files)),
    "Path.glob": lambda files: files[0].parent.glob("*.png"),
    "an array of names": lambda files: np.array([str(file) for file in files]),
    "a pattern": lambda files: files[0].with_name("f*.png"),
    "FFmpeg's pattern": lambda files: files[0].with_name("f%d.png"),
    "Pillow": lambda files: [Image.open(file) for file in files],
    "Pillow, lazily": lambda files: map(Image.open, files),
    "Pillow's palettes": lambda _: ImageSequence.Iterator(
        Image.open(write_animation(io.BytesIO(), format="GIF"))
    ),
    "Pillow, in memory": lambda _: Image.open(write_animation(io.BytesIO(), format="TIFF")),
    "PyAV": lambda _: (av.VideoFrame.from_ndarray(frame, format="gray") for frame in GREY),
    "OpenCV's pairs": lambda _: [(True, frame) for frame in GREY],
    "HDF5": lambda _: in_hdf5(),
}


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
def test_frames_come_as_libraries_give_them(files, form):
    assert np.array_equal(grey(form(files)), GREY) and set(times(form(files))) == {None}


def test_a_single_frame_may_be_pillows():
    assert np.array_equal(rgb(Image.fromarray(GREY[0]).convert("CMYK"))[0], GREY[0])


@pytest.mark.parametrize(
    ("video", "cause"),
    [
        (None, "expected a video.*got NoneType"),
        ({"video": GREY}, "expected a video.*got dict"),
        ([GREY[0], None], "got None, which OpenCV returns"),
        ([(GREY[0], {"index": 0})], r"pair of a time in seconds and a frame, got \(ndarray, dict\)"),
        (iter(GREY.astype(">u2")), "uint8"),
    ],
)
def test_what_is_no_video_is_named(video, cause):
    with pytest.raises(ValueError, match=cause):
        grey(video)
