"""Labels from 0 to 1 or from -1 to 1 are refused wherever a folder is read, but none in pixels."""

import numpy as np
import pytest
import torch

from retracker.__main__ import main
from retracker.benchmarks.tracks_folder import TracksFolderBenchmark
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.data.stream import RecordingSource, TrainingStream, Window
from retracker.host import DataFault
from retracker.media.video_writer import write_video

SIZE = np.array([64, 32])  # width, height
PIXELS = np.array([(10.3, 5.1), (30.7, 20.2), (50.2, 28.9)]) + np.arange(8)[:, None, None] * [1.1, 0]  # T N 2
EVERYWHERE = np.ones((8, 3), bool)
AT_THE_ENDS = EVERYWHERE & np.isin(np.arange(8), [0, 7])[:, None]
FIRST_POINT = EVERYWHERE & [True, False, False]
REMEDY = r"clip\.npz: expected positions in pixels.*\(tracks \+ 1\) / 2 \* \[width, height\]"


def folder_with(root, tracks, **masks):
    write_video(root / "clip.mp4", torch.zeros(8, 3, 32, 64, dtype=torch.uint8), fps=8)
    np.savez(root / "clip.npz", tracks=tracks, **{"visible": EVERYWHERE, **masks})
    return TracksFolder(str(root))


def only(mask, tracks, elsewhere):
    return np.where(mask[..., None], tracks, elsewhere)


NORMALISED = {
    "from 0 to 1": (PIXELS / SIZE, {}),
    "from -1 to 1": (2 * PIXELS / SIZE - 1, {}),
    "all negative": (PIXELS / SIZE / 2 - 1, {}),
    "half precision": ((PIXELS / SIZE).astype(np.float16), {}),
    "leaving the frame": (PIXELS / SIZE + np.arange(8)[:, None, None] * [0.3, 0], {}),
    "a single resting point": (np.full((8, 3, 2), 0.37), {"visible": FIRST_POINT}),
    "far away where hidden": (only(FIRST_POINT, PIXELS / SIZE, 99 * PIXELS), {"visible": FIRST_POINT}),
    "far away where unknown": (only(AT_THE_ENDS, PIXELS / SIZE, 99 * PIXELS), {"located": AT_THE_ENDS}),
    "not a number where unknown": (only(AT_THE_ENDS, PIXELS / SIZE, np.nan), {}),
}
IN_PIXELS = {
    "whole numbers": (PIXELS.astype(np.uint8), {}),
    "most points rest in the corner": (only(FIRST_POINT, PIXELS, 0.3), {}),
    "a point moves in the corner": (only(FIRST_POINT, PIXELS / SIZE, PIXELS), {}),
    "a point moves in the corner, and the others rest": (only(FIRST_POINT, PIXELS / SIZE, PIXELS[0]), {}),
    "the centre of the first pixel alone": (np.full((8, 3, 2), 0.5), {}),
    "placeholders of 0": (only(AT_THE_ENDS, PIXELS, 0), {}),
    "placeholders of -1": (only(AT_THE_ENDS, PIXELS, -1), {}),
    "small where hidden": (only(FIRST_POINT, PIXELS, PIXELS / SIZE), {"visible": FIRST_POINT}),
}


@pytest.mark.parametrize(("tracks", "masks"), NORMALISED.values(), ids=NORMALISED)
def test_normalised_positions_are_refused_with_the_remedy(tmp_path, tracks, masks):
    with pytest.raises(ValueError, match=REMEDY):
        folder_with(tmp_path, tracks, **masks)[0]


@pytest.mark.parametrize(("tracks", "masks"), IN_PIXELS.values(), ids=IN_PIXELS)
def test_positions_in_pixels_are_read_as_they_are(tmp_path, tracks, masks):
    clip = folder_with(tmp_path, tracks, **masks)[0]
    assert clip.tracks[0, 0].tolist() == pytest.approx(tracks[0, 0].tolist())


def test_a_window_in_which_all_points_lie_in_the_first_pixel_is_read(tmp_path):
    recordings = folder_with(tmp_path, only(AT_THE_ENDS, PIXELS / SIZE, PIXELS))
    assert recordings.read(0, [0, 7]).visible.all()


def test_data_check_fails_and_says_why(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    folder_with(tmp_path, PIXELS / SIZE)
    assert main(["data", "check", "tracks_folder", "."]) == 1
    assert "from 0 to 1, save tracks * [width, height]" in " ".join(capsys.readouterr().out.split())


@pytest.mark.filterwarnings("ignore:skipped corrupt sample")
def test_training_stops_with_the_whole_remedy_however_long_the_path(tmp_path):
    root = tmp_path / ("long" * 30)
    root.mkdir()
    window = Window(num_frames=4, strides=[1], scene_balance=0)
    source = RecordingSource(folder_with(root, PIXELS / SIZE), window)
    with pytest.raises(DataFault, match=REMEDY):
        TrainingStream({"mine": source}, {}, None, seed=0, block=1, distinct=None)[0]


def test_the_benchmark_does_not_score_them(tmp_path):
    folder_with(tmp_path, PIXELS / SIZE)
    with pytest.raises(ValueError, match=REMEDY):
        TracksFolderBenchmark("tracks_folder", str(tmp_path), ["tracks_folder"], None).read(0)
