"""DICOM loops are read whole, and no other file with JPEGs inside is taken for a stream of them."""

import sys

import numpy as np
import pytest
import torch
from camera_files import FRAMES, write_dicom, write_stream

from retracker.media.sources import Window, open_frames
from retracker.media.video import probe
from retracker.study.results.inputs import videos_named

GREY = FRAMES[..., 0]
AS_RGB = GREY[..., None].repeat(3, -1)
PALETTE = {
    f"{colour}PaletteColorLookupTable{part}": value
    for colour, levels in {"Red": np.arange(256), "Green": np.zeros(256), "Blue": np.full(256, 255)}.items()
    for part, value in {"Descriptor": [256, 0, 16], "Data": (257 * levels).astype("<u2").tobytes()}.items()
}
LOOPS = {  # what is stored, how, and what is seen
    "colours": (FRAMES, {}, FRAMES),
    "JPEG": (FRAMES, {"as_jpeg": True}, FRAMES),
    "deflated": (FRAMES, {"is_deflated": True}, FRAMES),
    "grey": (GREY, {"colours": "MONOCHROME2"}, AS_RGB),
    "16 bits": (257 * GREY.astype(np.uint16), {"colours": "MONOCHROME2"}, AS_RGB),
    "inverted": (255 - GREY, {"colours": "MONOCHROME1"}, AS_RGB),
    "palette": (GREY, {"colours": "PALETTE COLOR", **PALETTE}, AS_RGB * [1, 0, 0] + [0, 0, 255]),
}


def pixels(source):
    return torch.stack(list(source)).permute(0, 2, 3, 1).numpy().astype(int)


@pytest.mark.parametrize(("stored", "options", "seen"), LOOPS.values(), ids=LOOPS)
def test_all_frames_of_a_loop_are_read(tmp_path, stored, options, seen):
    path = write_dicom(tmp_path / "IM0001", stored, **options)
    tolerance = 4 if options.get("as_jpeg") else 0  # it rounds, also at its best quality
    assert np.abs(pixels(open_frames(path)) - seen).max() <= tolerance
    assert np.abs(pixels(open_frames(path, Window(start=3, stride=2))) - seen[3::2]).max() <= tolerance


@pytest.mark.parametrize(
    ("tags", "fps", "times_ms"),
    [
        ({"FrameTime": 20, "CineRate": 30}, 50, [0, 20, 40, 60, 80, 100]),
        ({"FrameTimeVector": [0, 10, 10, 50, 10, 20]}, 50, [0, 10, 20, 70, 80, 100]),
        ({"CineRate": 10}, 10, [0, 100, 200, 300, 400, 500]),
        ({"RecommendedDisplayFrameRate": 25, "FrameTime": 0}, None, None),
    ],
)
def test_a_loop_has_the_times_that_it_states(tmp_path, tags, fps, times_ms):
    source = open_frames(write_dicom(tmp_path / "a.dcm", **tags))
    expected = [ms / 1000 for ms in times_ms] if times_ms else [None] * 6
    assert (source.fps, [time for time, _ in source.timed()]) == (fps, expected)


@pytest.mark.filterwarnings("ignore:End of file")
def test_a_loop_that_cannot_be_read_is_named_with_the_cause(tmp_path, monkeypatch):
    path = write_dicom(tmp_path / "a.dcm", as_jpeg=True)
    with pytest.raises(ValueError, match=r"a\.dcm: cannot be read as a video \(it is DICOM"):
        probe(path)
    whole = path.read_bytes()
    for length in (140, 400, len(whole) // 2):
        path.write_bytes(whole[:length])
        with pytest.raises(ValueError, match=r"a\.dcm: cannot be read as DICOM"):
            list(open_frames(path))
    monkeypatch.setitem(sys.modules, "pydicom", None)
    with pytest.raises(ValueError, match=r"needs pydicom \(pip install 'retracker\[dicom\]'\)"):
        open_frames(path)


@pytest.mark.filterwarnings("ignore:.*is cut off")  # the last part has no boundary behind it
def test_only_a_stream_of_jpegs_is_read_as_one(tmp_path):
    stream = write_stream(tmp_path / "a.mjpeg").read_bytes()
    part = b"--frame\r\nContent-Type: image/jpeg\r\n\r\n\xff\xd8\xff"
    for name, content in {
        "a.bin": stream,
        "b.bin": stream.replace(b"\xff\xd8\xff", b"\r\n" + part)[2:],
    }.items():
        (tmp_path / name).write_bytes(content)
        assert len(list(open_frames(tmp_path / name))) == 6
    (tmp_path / "a.seq").write_bytes(
        b"\xed\xfe\0\0" + "Norpix seq".encode("utf-16-le") + bytes(1000) + stream
    )
    with pytest.raises(ValueError, match=r"a\.seq: .*JPEGs in a container that is not known; export it"):
        open_frames(tmp_path / "a.seq")


def test_a_folder_or_a_pattern_names_its_loops(tmp_path):
    for name in ("b.dcm", "a.dcm"):
        (tmp_path / name).touch()
    for word in (tmp_path, tmp_path / "*.dcm"):
        assert [video.where[-5:] for video in videos_named([str(word)])] == ["a.dcm", "b.dcm"]
