"""DICOM loops are read whole, and no other file with JPEGs inside is taken for a stream of them."""

import sys
from fractions import Fraction

import numpy as np
import pytest
import torch
from camera_files import FRAMES, write_dicom, write_series, write_stream

from retracker.media.sources import WHOLE, Window, open_frames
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


def item(**tags):
    """A sequence of DICOM with one item."""
    dataset = pytest.importorskip("pydicom").Dataset()
    dataset.update(tags)
    return [dataset]


def region(unit_x, delta_x):
    units = {"PhysicalUnitsXDirection": unit_x, "PhysicalUnitsYDirection": 3}
    return item(PhysicalDeltaX=delta_x, PhysicalDeltaY=0.02, **units)


def test_a_pixel_has_the_shape_that_its_file_states(tmp_path):
    measures = item(PixelMeasuresSequence=item(PixelSpacing=[0.2, 0.1]))
    for aspect, tags in [
        (2, {"PixelSpacing": [0.2, 0.4]}),
        (1, {"PixelSpacing": [1.40625, 1.4062499]}),
        (Fraction(2, 3), {"ImagerPixelSpacing": [0.3, 0.2]}),
        (Fraction(3, 4), {"PixelSpacing": [0, 0], "PixelAspectRatio": [4, 3]}),
        (Fraction(1, 2), {"SharedFunctionalGroupsSequence": measures}),
        (Fraction(3, 2), {"SequenceOfUltrasoundRegions": region(4, 0.001) + region(3, 0.03)}),  # 4: seconds
    ]:
        assert open_frames(write_dicom(tmp_path / "a.dcm", **tags)).pixel_aspect == aspect, tags


SHUFFLED = [2, 0, 5, 1, 4, 3]


@pytest.mark.parametrize(
    ("columns", "fps"),
    [
        ({"TriggerTime": [40 * t for t in SHUFFLED], "InstanceNumber": range(6)}, 25),
        ({"AcquisitionTime": [f"12000{t}.5" for t in SHUFFLED], "TriggerTime": [7, 9, 8, 6, 5, 4]}, 1),
        ({"InstanceNumber": SHUFFLED, "AcquisitionTime": 6 * ["120000"]}, None),
    ],
)
def test_a_series_is_one_video_in_the_order_of_time_however_it_is_named(tmp_path, columns, fps):
    write_series(tmp_path, GREY[SHUFFLED], **columns)
    files = list(map(str, tmp_path.iterdir()))
    sources = [open_frames(tmp_path), open_frames(f"{tmp_path}/IM*"), open_frames(files)]
    for words in ([str(tmp_path)], [f"{tmp_path}/IM*"], files):
        [video] = videos_named(words)
        sources.append(video.open(WHOLE, None))
    for source in sources:
        assert np.array_equal(pixels(source), AS_RGB) and source.fps == pytest.approx(fps)


@pytest.mark.parametrize(
    ("columns", "cause"),
    [
        ({"ImagePositionPatient": [[0, 0, 8 * (t % 2)] for t in range(6)]}, "holds 2 slices"),
        ({"SliceLocation": range(6)}, "holds 6 slices"),
        ({"SeriesInstanceUID": 3 * ["1.2", "1.3"]}, "holds 2 series"),
        ({"ImageType": 3 * [["ORIGINAL", "M"], ["ORIGINAL", "P"]]}, "holds 2 kinds of images"),
        ({"TriggerTime": 2 * [0, 40, 80]}, "a moment twice"),
        ({"InstanceNumber": 6 * [1]}, "no order in time"),
    ],
)
def test_files_that_are_not_the_moments_of_one_slice_are_refused(tmp_path, columns, cause):
    with pytest.raises(ValueError, match=cause):
        open_frames(write_series(tmp_path, GREY, **{"InstanceNumber": range(6)} | columns))


def test_the_frames_of_an_enhanced_file_follow_their_groups(tmp_path):
    def enhanced(depths):
        groups = [
            item(
                PlanePositionSequence=item(ImagePositionPatient=[0, 0, z]),
                CardiacSynchronizationSequence=item(NominalCardiacTriggerDelayTime=20.0 * t),
            )[0]
            for t, z in zip(SHUFFLED, depths, strict=True)
        ]
        tags = {"PerFrameFunctionalGroupsSequence": groups}
        return open_frames(write_dicom(tmp_path / "a.dcm", GREY[SHUFFLED], "MONOCHROME2", **tags))

    source = enhanced(3 * [0.049, 0.051])  # one slice, rounded differently
    assert np.array_equal(pixels(source), AS_RGB) and source.fps == 50
    with pytest.raises(ValueError, match=r"a\.dcm: holds 2 slices"):
        enhanced(3 * [0, 8])
