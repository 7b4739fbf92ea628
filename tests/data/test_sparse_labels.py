"""Labels that lie far apart are learnt from, and ``data check`` agrees with training on what can be."""

import numpy as np
import pytest
import torch

from retracker.__main__ import main
from retracker.data.augment import has_supervision
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.data.excerpts import Excerpts
from retracker.data.recordings import NoUsablePoints, frames_across
from retracker.data.stream import RecordingSource, Window
from retracker.media.video_writer import write_video

LENGTH = 60


def folder_with(root, *frames_of_points):
    """A point's x is the number of its frame."""
    write_video(root / "clip.mp4", torch.zeros(LENGTH, 3, 16, 64, dtype=torch.uint8), fps=8)
    known = np.stack([np.isin(np.arange(LENGTH), frames) for frames in frames_of_points], -1)
    tracks = np.where(known[..., None], np.arange(LENGTH)[:, None, None] * [1, 0] + 0.5, np.nan)
    np.savez(root / "clip.npz", tracks=tracks, visible=known, labelled=known, located=known)
    return TracksFolder(str(root))


@pytest.mark.parametrize(
    ("span", "stride", "frames"),
    [((10, 40), 1, [10, 20, 30, 40]), ((10, 12), 1, [10, 11, 12, 13]), ((10, 15), 4, [10, 15, 20, 25])],
)
def test_frames_across_a_span_include_both_of_its_ends(span, stride, frames):
    assert frames_across(span, 4, stride) == frames


def test_every_clip_for_training_and_validation_has_something_to_learn(tmp_path):
    recordings = folder_with(tmp_path, [7, 32, 59], [20, 21], [40])
    assert recordings.label_spans(0).tolist() == [[7, 32], [20, 21], [32, 59]]
    source = RecordingSource(recordings, Window(num_frames=4, strides=[1, 2], scene_balance=0))
    clips = [source.draw(np.random.default_rng(seed)) for seed in range(12)]
    assert all(len(clip.video) == 4 and has_supervision(clip)[0].any() for clip in clips)
    assert {int(clip.tracks[0, :, 0].max()) for clip in clips} == {7, 20, 32}
    assert Excerpts(recordings, 1, 4, 1, 4, [16, 64])[0].tracks[[0, -1], 0, 0].tolist() == [7.5, 32.5]


def test_positions_that_are_not_finite_make_labels_sparse_without_masks(tmp_path):
    folder_with(tmp_path, [7, 32])
    tracks = np.load(tmp_path / "clip.npz")["tracks"]
    np.savez(tmp_path / "clip.npz", tracks=tracks, visible=np.ones((LENGTH, 1), bool))
    assert TracksFolder(str(tmp_path)).label_spans(0).tolist() == [[7, 32]]


def test_dense_labels_have_no_spans_and_single_ones_nothing_to_learn(tmp_path):
    assert folder_with(tmp_path, range(5, LENGTH)).label_spans(0) is None
    with pytest.raises(NoUsablePoints, match="labelled in a later one"):
        folder_with(tmp_path, [7], [32]).label_spans(0)


@pytest.mark.parametrize("option", ["--all", "--whole"])
@pytest.mark.parametrize(("frames", "code"), [([7, 59], 0), ([7], 1)])
def test_data_check_passes_just_what_training_can_use(tmp_path, monkeypatch, capsys, option, frames, code):
    monkeypatch.setattr("retracker.commands.data.contact_sheet", lambda clips, _: clips[0].video[0])
    monkeypatch.chdir(tmp_path)
    folder_with(tmp_path, frames)
    assert main(["data", "check", "tracks_folder", ".", option]) == code
    said = capsys.readouterr().out
    assert ("nothing wrong" in said, "unusable" in said) == (not code, bool(code))
