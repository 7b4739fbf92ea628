"""Which model-labelled clips tools/hard_clips.py keeps for a student."""

import hard_clips
import numpy as np
import pytest
from toys import film, pan, teacher

from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.media.image import write_image

NUM_FRAMES = 7


def labelled_pan(path, drift=(0, 0, 0, 0), seen=range(NUM_FRAMES), step=1):
    """A clip of 256 x 256 px whose labels leave the true tracks by ``drift`` px a frame."""
    film(path.with_suffix(".mp4"), pan(NUM_FRAMES, size=(256, 256), step=step))
    tracks = np.full((NUM_FRAMES, len(drift), 2), 128.0)
    tracks[..., 0] += np.arange(NUM_FRAMES)[:, None] * (np.array(drift) - step)
    visible = np.zeros(tracks.shape[:2], bool)
    visible[list(seen)] = True
    np.savez(path.with_suffix(".npz"), tracks=tracks, visible=visible, labelled=visible, located=visible)


def select(folder, *words):
    return hard_clips.main([str(folder / "train"), "--student=lucas_kanade", f"--out={folder}/hard", *words])


@pytest.mark.parametrize(
    ("seen", "expected"),
    [
        (range(NUM_FRAMES), 37.5),  # in frames 3 and 6, one point is 1.5 and 3 px off, and another 3 and 6
        ((0, 3), 25.0),
        ((0, 1, 2), 0.0),  # the student sees the query alone
        ((1, 2), 0.0),  # not even that
    ],
)
def test_the_student_is_judged_where_a_frame_that_it_sees_has_labels(tmp_path, seen, expected):
    labelled_pan(tmp_path / "clip", drift=(0, 0, 0.5, 1), seen=seen, step=0)
    assert hard_clips.percent_wrong(teacher(), TracksFolder(str(tmp_path)), 0, stride=3) == expected


def test_only_the_clip_on_which_the_student_errs_is_copied(tmp_path):
    labelled_pan(tmp_path / "train" / "calm" / "000000")
    labelled_pan(tmp_path / "train" / "wild" / "000000", drift=(0, 0, 0, 2))
    assert select(tmp_path) == 0
    assert [clip.folder for clip in TracksFolder(str(tmp_path / "hard")).clips] == ["wild/000000"]


def test_a_clip_that_is_a_folder_of_frames_is_copied_whole(tmp_path):
    clip = tmp_path / "train" / "wild"
    labelled_pan(clip, drift=(0, 0, 0, 2))
    clip.with_suffix(".mp4").unlink()
    clip.mkdir()
    for index, frame in enumerate(pan(NUM_FRAMES, size=(256, 256), step=1)):
        write_image(clip / f"{index}.png", frame)
    select(tmp_path)
    assert TracksFolder(str(tmp_path / "hard")).num_frames(0) == NUM_FRAMES


def test_a_student_without_errors_is_told_which_limit_to_lower(tmp_path):
    labelled_pan(tmp_path / "train" / "calm")
    with pytest.raises(ValueError, match="lower --min-wrong"):
        select(tmp_path)


def test_the_clips_of_two_selections_are_not_mixed(tmp_path):
    labelled_pan(tmp_path / "hard" / "earlier")
    with pytest.raises(ValueError, match="is not empty"):
        select(tmp_path)
