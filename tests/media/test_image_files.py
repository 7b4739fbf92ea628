"""Images survive the disk, and bad files get one clear sentence."""

import io
import struct
import zlib

import cv2
import numpy as np
import pytest
import tifffile
import torch
from PIL import Image

from retracker.media.image import decode_frame, image_size, read_frame, read_image, read_mask, write_image


def photo(height=48, width=64):
    """Smooth colours with some grain. UInt8[H W 3]"""
    y, x = np.mgrid[:height, :width]
    smooth = np.stack([x * 3, y * 4, 200 - x * 2], axis=-1)
    return (smooth + np.random.default_rng(0).integers(0, 9, smooth.shape)).astype(np.uint8)


def encoded(pixels, kind, **options):
    buffer = io.BytesIO()
    Image.fromarray(pixels).save(buffer, kind, **options)
    return buffer.getvalue()


def test_a_png_keeps_every_bit_and_other_names_are_refused(tmp_path):
    image = torch.randint(0, 256, (3, 17, 23), dtype=torch.uint8)
    write_image(tmp_path / "deep" / "image.png", image)
    assert torch.equal(read_image(tmp_path / "deep" / "image.png"), image)
    with pytest.raises(ValueError, match="suffix"):
        write_image(tmp_path / "image.xyz", image)


GREY = photo()[..., 1]  # from 0 to 196
STORED = {  # the same picture as cameras and programs store it, and how far it may be from that, grey levels
    "12 bits in 16": (GREY.astype(np.uint16) * 16, 1),
    "10 bits in 16": (GREY.astype(np.uint16) * 4, 1),
    "8 bits in 16": (GREY.astype(np.uint16), 0),
    "all of 16 bits": (GREY.astype(np.uint16) * 257, 0),
    "shares": (GREY / np.float32(255), 0),
    "floating-point grey levels": (GREY.astype(np.float64), 0),
    "colours": (photo().astype(np.uint16) * 257, 0),
    "colours, 12 bits in 16": (photo().astype(np.uint16) * 16, 1),
}


@pytest.mark.parametrize("kind", STORED)
def test_deep_pixels_are_seen_in_the_range_that_they_use(tmp_path, kind):
    pixels, tolerance = STORED[kind]
    tifffile.imwrite(tmp_path / "deep.tif", pixels)
    if pixels.dtype == np.uint16:
        for name in ("deep.png", "deep.pnm"):
            cv2.imwrite(str(tmp_path / name), pixels[..., ::-1] if pixels.ndim == 3 else pixels)
    expected = photo() if pixels.ndim == 3 else GREY[..., None]
    for path in tmp_path.iterdir():
        found = read_image(path).permute(1, 2, 0).numpy()
        assert np.abs(found - expected.astype(int)).max() <= tolerance, path


def test_a_narrow_range_far_from_black_is_stretched_and_hot_pixels_are_white(tmp_path):
    counts = 30_000 + 5 * np.resize(GREY, (400, 400)).astype(np.uint16)
    counts[7, 7] = 65_535
    tifffile.imwrite(tmp_path / "dim.tif", counts)
    found = read_image(tmp_path / "dim.tif")[0]
    assert found[7, 7] == 255 and found.min() == 0 and found.float().std() > 50


def test_what_is_transparent_is_grey_unless_all_of_it_is(tmp_path):
    layer = np.dstack([photo(), np.zeros((48, 64), np.uint8)])
    Image.fromarray(layer).save(tmp_path / "unused.png")
    assert np.array_equal(read_image(tmp_path / "unused.png").permute(1, 2, 0), photo())
    layer[:, :9, 3] = 255
    Image.fromarray(layer).save(tmp_path / "layer.png")
    found = read_image(tmp_path / "layer.png").permute(1, 2, 0).numpy()
    assert np.array_equal(found[:, :9], photo()[:, :9]) and (found[:, 9:] == 128).all()


SHAPE = np.zeros((32, 40), bool)
SHAPE[8:20, 5:30] = True


def on_layer(colour):
    """The shape painted on a transparent layer whose hidden pixels are white."""
    layer = np.full((*SHAPE.shape, 4), (255, 255, 255, 0), np.uint8)
    layer[SHAPE] = (colour, colour, colour, 255)
    return layer


MASKS = {
    "grey.png": SHAPE * np.uint8(255),
    "labels.png": SHAPE * np.uint8(1),
    "deep_labels.png": SHAPE * np.uint16(3),
    "deep_labels.tif": SHAPE * np.int32(70_000),
    "probable.tif": np.where(SHAPE, 0.9, 0.1).astype(np.float32),
    "one_bit.png": SHAPE,
    "white_layer.png": on_layer(255),
    "black_layer.png": on_layer(0),
    "layer_of_few_colours.gif": on_layer(200),
    "traces.jpg": SHAPE * np.uint8(255),
}


@pytest.mark.parametrize("name", MASKS)
def test_a_mask_is_what_is_drawn_however_it_is_stored(tmp_path, name):
    Image.fromarray(MASKS[name]).save(tmp_path / name)
    assert np.array_equal(read_mask(tmp_path / name), SHAPE)


def empty_png(width, height):
    """A PNG of that size without pixels."""

    def chunk(name, content):
        checked = name + content
        return struct.pack(">I", len(content)) + checked + struct.pack(">I", zlib.crc32(checked))

    header = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header) + chunk(b"IDAT", b"") + chunk(b"IEND", b"")


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("photo.jpg", b"\0\0\0\x18ftypheic\0\0\0\0mif1heic", "HEIC"),  # renamed, as people try
        ("drawing.png", b'<?xml version="1.0"?>\n<svg xmlns="...">', "SVG"),
        ("page.jpg", b"\n<!DOCTYPE html><html>", "web page"),
        ("paper.png", b"%PDF-1.7", "PDF"),
        ("film.png", b"\0\0\0\x18ftypisom\0\0\0\0", "video"),
        ("photo.nef", b"MM\0*" + bytes(50), "raw file"),
        ("unknown.png", b"no image", "format that is not read"),
        ("empty.png", b"", "is empty"),
        ("broken.png", b"\x89PNG\r\n\x1a\n" + bytes(30), "cannot be read as an image"),
        ("cut.jpg", encoded(photo(), "JPEG")[:-200], "truncated"),
        ("cut.tif", b"II*\0\x08", "cannot be read as a TIFF"),
        ("map.png", empty_png(40_000, 20_000), "too large, the limit is 536 megapixels"),
    ],
)
def test_what_cannot_be_read_is_named_by_its_cause(tmp_path, name, content, cause):
    (tmp_path / name).write_bytes(content)
    with pytest.raises(ValueError, match=cause) as told:
        read_image(tmp_path / name)
    assert str(told.value).startswith(str(tmp_path / name)) and "\n" not in str(told.value)
    for read in (read_image, read_frame):
        with pytest.raises(FileNotFoundError, match=r"nowhere\.png: no such file"):
            read(tmp_path / "nowhere.png")


@pytest.mark.filterwarnings("error")
def test_a_map_of_200_megapixels_is_an_ordinary_picture(tmp_path):
    (tmp_path / "map.png").write_bytes(empty_png(20_000, 10_000))
    assert image_size(tmp_path / "map.png") == (10_000, 20_000)


# Frames of data sets: fast, and as they lie in the file


KINDS = {
    "png": encoded(photo(), "PNG"),
    "jpg": encoded(photo(), "JPEG", quality=95),
    "progressive jpg": encoded(photo(), "JPEG", progressive=True),
    "webp": encoded(photo(), "WEBP", lossless=True),
    "bmp": encoded(photo(), "BMP"),
}


@pytest.mark.parametrize("kind", KINDS)
def test_a_frame_is_whole_or_refused_in_silence(tmp_path, kind, capfd):
    content, path = KINDS[kind], tmp_path / "frame.img"
    path.write_bytes(content)
    whole = read_frame(path)
    assert np.abs(whole.astype(int) - photo()).mean() < (4 if "jpg" in kind else 1e-9)
    for missing in (2, 5, 20, 100, len(content) // 2, len(content) - 30):
        path.write_bytes(content[:-missing])
        with pytest.raises(ValueError, match=r"frame\.img: cannot be read as an image"):
            read_frame(path)
    if kind.endswith(("png", "jpg")):
        assert capfd.readouterr() == ("", "")
        # Phones write a film behind a photograph.
        assert np.array_equal(decode_frame(memoryview(content + bytes(9) + b"\xff\xda\xff"), "frame"), whole)


def test_a_photograph_is_turned_as_its_camera_says_but_not_a_frame_that_has_labels(tmp_path):
    exif = Image.Exif()
    exif[0x0112] = 6  # a quarter turn clockwise
    Image.fromarray(photo()).save(tmp_path / "phone.jpg", exif=exif)
    assert read_image(tmp_path / "phone.jpg").shape == (3, 64, 48)
    assert read_frame(tmp_path / "phone.jpg").shape == (48, 64, 3)


def test_a_cut_photograph_is_refused_though_its_thumbnail_is_whole():
    jpeg = KINDS["jpg"]
    content = jpeg[:2] + b"\xff\xe1" + struct.pack(">H", len(jpeg) + 2) + jpeg + jpeg[2:]
    assert decode_frame(content, "frame").shape == (48, 64, 3)
    for broken in (content[:-200], empty_png(10**6, 10**6), b"", b"no image", b"\xff\xd8\xff\xd9"):
        with pytest.raises(ValueError, match="frame: cannot be read as an image"):
            decode_frame(broken, "frame")


def test_any_depth_and_number_of_channels_becomes_rgb():
    for grey in (GREY, GREY.astype(np.uint16) * 256 + 9):
        assert np.array_equal(decode_frame(encoded(grey, "PNG"), "frame"), np.dstack([GREY] * 3))
    with_alpha = np.dstack([photo(), np.full_like(GREY, 7)])
    assert np.array_equal(decode_frame(encoded(with_alpha, "PNG"), "frame"), photo())
