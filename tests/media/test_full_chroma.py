"""The quick ways from 4:4:4 frames to RGB give FFmpeg's own pixels."""

import av
import numpy as np
import pytest

from retracker.media import video_pixels
from retracker.media.video import read_video


def write_lossless(path, planes, options):
    """Write frames (T, 3, H, W) of Y, U and V."""
    with av.open(str(path), "w") as file:
        stream = file.add_stream("libx264", rate=25, options={"x264-params": f"qp=0:{options}"})
        stream.codec_context.height, stream.codec_context.width = planes.shape[2:]
        stream.codec_context.pix_fmt = "yuv444p"
        for frame in planes:
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="yuv444p")))
        file.mux(stream.encode())
    return path


def monochrome(num_frames):
    """Frames of an odd size that have every luma."""
    planes = np.full((num_frames, 3, 33, 51), 128, np.uint8)
    planes[:, 0] = np.arange(33 * 51).reshape(33, 51) % 256
    return planes


@pytest.mark.parametrize("matrix", ["undef", "bt709", "bt2020nc"])
@pytest.mark.parametrize("full_range", ["on", "off"])
def test_grey_and_coloured_frames_have_the_pixels_that_ffmpeg_gives(tmp_path, matrix, full_range):
    planes = monochrome(3)
    planes[1, 1, -1, -1] = 100
    planes[2, 2, 0, 0] = 160
    path = write_lossless(tmp_path / "a.mp4", planes, f"colormatrix={matrix}:fullrange={full_range}")
    with av.open(str(path)) as file:
        expected = [frame.to_ndarray(format="rgb24") for frame in file.decode(video=0)]
    np.testing.assert_array_equal(read_video(path)[0].permute(0, 2, 3, 1), expected)


def test_ffmpeg_converts_no_frame_of_a_monochrome_video(tmp_path, monkeypatch):
    path = write_lossless(tmp_path / "a.mp4", monochrome(2), "colormatrix=undef")
    first, _ = read_video(path)
    monkeypatch.delattr(video_pixels, "_converted")
    assert read_video(path)[0].equal(first)
