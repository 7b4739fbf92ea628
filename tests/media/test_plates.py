"""Folders of EXR and DPX frames are videos, and linear light is seen as a screen shows it."""

from fractions import Fraction

import av
import numpy as np
import OpenEXR
import pytest
import torch
from camera_files import FRAMES, write_stream
from PIL import Image

from retracker.media.folders import pictures_in
from retracker.media.image import image_size, read_image
from retracker.media.sources import open_frames

SEEN = (0.79 * FRAMES[:, :, :51]).astype(np.uint8)  # below the shoulder, in rows that are padded
SHARES = SEEN / 255
LIGHT = np.where(SHARES < 0.04045, SHARES / 12.92, ((SHARES + 0.055) / 1.055) ** 2.4).astype(np.float32)


def write_plate(path, pixels, given, stored=None, aspect=1, **options):
    frame = av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), format=given).reformat(format=stored)
    encoder = av.CodecContext.create(path.suffix[1:], "w")
    encoder.width, encoder.height, encoder.pix_fmt = frame.width, frame.height, frame.format.name
    encoder.time_base, encoder.options = Fraction(1, 24), options
    encoder.sample_aspect_ratio = Fraction(aspect)
    path.write_bytes(b"".join(map(bytes, encoder.encode(frame) + encoder.encode(None))))
    return path


def write_exr(path, channels, **header):
    OpenEXR.File(header, {name: np.array(values) for name, values in channels.items()}).write(str(path))
    return path


def pixels(video):
    return torch.stack(list(open_frames(video))).permute(0, 2, 3, 1).numpy().astype(int)


PLATES = {  # ending, frames, their format, the stored one, options
    "half floats": ("exr", LIGHT, "gbrpf32le", None, {"format": "half", "compression": "zip1"}),
    "floats": ("exr", LIGHT, "gbrpf32le", None, {}),
    "alpha": ("exr", np.concatenate([LIGHT, LIGHT[..., :1]], -1), "gbrapf32le", None, {}),
    "grey": ("exr", LIGHT[..., 0], "grayf32le", None, {"format": "half"}),
    "8 bits": ("dpx", SEEN, "rgb24", None, {}),
    "10 bits": ("dpx", SEEN, "rgb24", "gbrp10le", {}),
    "16 bits": ("dpx", 257 * SEEN.astype(np.uint16), "rgb48le", "rgb48be", {}),
}


@pytest.mark.parametrize(("ending", "frames", "given", "stored", "options"), PLATES.values(), ids=PLATES)
def test_a_folder_has_the_frames_that_single_files_have(tmp_path, ending, frames, given, stored, options):
    for t, frame in enumerate(frames):
        last = write_plate(tmp_path / f"shot.{1001 + t}.{ending}", frame, given, stored, **options)
    seen = SEEN if frames.ndim == 4 else SEEN[..., :1]
    assert np.abs(pixels(tmp_path) - seen).max() <= 1  # rounded to another depth and back
    assert np.array_equal(pixels(last)[0], pixels(tmp_path)[-1])
    assert np.array_equal(read_image(last).permute(1, 2, 0), pixels(last)[0]) and image_size(last) == (48, 51)


def test_highlights_neither_darken_the_rest_nor_lose_their_order(tmp_path):
    light = np.array([[np.nan, -1, 0.18, 1, 2, 8, np.inf]], np.float32).repeat(4, 0)
    [frame] = pixels(write_plate(tmp_path / "a.exr", light, "grayf32le"))
    assert frame[0, :, 0].tolist() == [0, 0, 118, 230, 241, 249, 255]


def test_depth_maps_beside_frames_or_a_video_are_no_frames(tmp_path):
    depth = [write_plate(tmp_path / f"depth{t}.exr", LIGHT[t, ..., 0], "grayf32le") for t in range(3)]
    assert pictures_in(tmp_path) == depth
    write_stream(tmp_path / "a.mp4", "libx264")
    assert pictures_in(tmp_path) == []
    (tmp_path / "a.mp4").unlink()
    for t in range(3):
        Image.fromarray(SEEN[t]).save(tmp_path / f"{t}.png")
    assert np.array_equal(pixels(tmp_path), SEEN[:3]) and len(pixels(tmp_path / "*.exr")) == 3


@pytest.mark.parametrize("name", ["floats", "10 bits"])
def test_a_damaged_frame_is_named(tmp_path, name):
    ending, frames, given, stored, _ = PLATES[name]
    path = write_plate(tmp_path / f"a.{ending}", frames[0], given, stored)
    path.write_bytes(path.read_bytes()[:200])
    with pytest.raises(ValueError, match=rf"a\.{ending}: cannot be read as {ending.upper()}"):
        read_image(path)


@pytest.mark.parametrize("name", ["floats", "half floats"])
@pytest.mark.parametrize("is_padded", [False, True])
def test_an_exr_frame_that_is_cut_off_is_named(tmp_path, name, is_padded):
    _, frames, given, _, options = PLATES[name]
    paths = [write_plate(tmp_path / f"{t}.exr", frames[t], given, **options) for t in range(3)]
    content = paths[1].read_bytes()
    paths[1].write_bytes(content[: len(content) // 2].ljust(is_padded * len(content), b"\0"))
    with pytest.raises(ValueError, match=r"1\.exr: .* cut off"):
        pixels(tmp_path)


@pytest.mark.parametrize(
    ("data_start", "display_start"),
    [((0, 0), (8, 5)), ((-8, -5), (0, 0)), ((9, 4), (0, 0)), ((0, 0), (-9, -4)), ((30, 20), (30, 20))],
)
def test_an_exr_frame_is_its_display_window(tmp_path, data_start, display_start):
    def window(x, y, width, height):
        return np.int32([x, y]), np.int32([x + width - 1, y + height - 1])

    windows = {"dataWindow": window(*data_start, 51, 48), "displayWindow": window(*display_start, 40, 30)}
    path = write_exr(tmp_path / "a.exr", {"RGB": LIGHT[0]}, **windows)
    x, y = np.subtract(display_start, data_start) + 10
    expected = np.pad(SEEN[0], [(10, 10), (10, 10), (0, 0)])[y : y + 30, x : x + 40]
    assert np.abs(pixels(path)[0] - expected).max() <= 1 and image_size(path) == (30, 40)


def test_an_exr_without_colours_is_refused_with_its_channels(tmp_path):
    with pytest.raises(ValueError, match=r"a\.exr: expected .* got depth\.Z"):
        read_image(write_exr(tmp_path / "a.exr", {"depth.Z": LIGHT[0, ..., 0]}))


@pytest.mark.parametrize("aspect", [Fraction(1), Fraction(2), Fraction(10, 11)])
@pytest.mark.parametrize("name", ["floats", "10 bits"])
def test_a_plate_has_the_pixel_aspect_that_its_first_whole_frame_states(tmp_path, name, aspect):
    ending, frames, given, stored, _ = PLATES[name]
    paths = [write_plate(tmp_path / f"{t}.{ending}", frames[t], given, stored, aspect) for t in range(2)]
    paths[0].write_bytes(paths[0].read_bytes()[:200])
    assert open_frames(tmp_path).pixel_aspect == open_frames(paths[1], fps=24).pixel_aspect == aspect
