"""A later recording has taken the path of the one that was labelled."""

import os
import shutil

import pytest
import torch
from label_projects import deeplabcut, film, sleap_project

from retracker.detection.labels.media import REPLACED
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.track_files import write_tracks_npz
from retracker.study.batch.corrections import corrected_videos
from retracker.study.results.inputs import videos_named
from retracker.types import VideoTracks


def result_of(video):
    path = video.with_name("a_tracks.npz")
    seen = {"visible": torch.ones(6, 1, dtype=torch.bool), "confidence": torch.ones(6, 1)}
    result = VideoTracks(tracks=torch.ones(6, 1, 2), queries=torch.ones(1, 3), names=("nose",), **seen)
    write_tracks_npz(path, result, str(video))
    return path


def table_of(video):
    video.with_suffix(".csv").write_text("t,x,y,name\n1,5,5,nose\n")
    return video.with_suffix(".csv")


def project_of(video):
    return sleap_project(video.with_suffix(".slp"), [(video, 1, [(None, (5, 5), (9, 9))])])


def other_recording(path):
    os.truncate(film(path, 36), 50_000)  # whatever the encoder, it has another size
    return path


def archived(folder, labels_of):
    """Return labels, their video in the archive, and the recording at its former path."""
    video = film(folder / "rig/a.mp4")
    labels = labels_of(video)
    (folder / "archive").mkdir()
    return labels, video.rename(folder / "archive/a.mp4"), other_recording(video)


@pytest.mark.parametrize("labels_of", [result_of, table_of, project_of])
def test_the_given_folder_is_preferred(tmp_path, labels_of):
    labels, old, _ = archived(tmp_path, labels_of)
    assert read_labelled_frames([labels], old.parent).sources[0].files == (old,)


@pytest.mark.parametrize("labels_of", [table_of, project_of])
def test_among_sources_the_namesake_in_the_given_folder_is_named(tmp_path, labels_of):
    labels, old, new = archived(tmp_path, labels_of)
    assert f"{new} and not {old}" in " ".join(read_labelled_frames([labels, labels], old.parent).remarks)


def test_a_copy_in_the_given_folder_is_no_rival(tmp_path):
    labels, old, new = archived(tmp_path, table_of)
    shutil.copy(old, new)
    assert "and not" not in " ".join(read_labelled_frames([labels, labels], old.parent).remarks)


def test_a_result_finds_its_video_among_both(tmp_path):
    labels, old, _ = archived(tmp_path, result_of)
    assert read_labelled_frames([labels, labels], tmp_path).frames[0].video == old


def test_a_result_says_that_its_video_was_replaced(tmp_path):
    labels, _, _ = archived(tmp_path, result_of)
    assert REPLACED in [doubt.kind for doubt in read_labelled_frames([labels]).doubts]


def test_a_result_that_is_copied_to_another_cohort_keeps_its_video(tmp_path):
    video = film(tmp_path / "one/a.mp4")
    copy = shutil.copy(result_of(video), other_recording(tmp_path / "two/a.mp4").parent)
    assert read_labelled_frames([copy]).frames[0].video == video


def test_a_results_corrections_follow_their_video(tmp_path):
    labels, old, new = archived(tmp_path, result_of)
    videos = videos_named([str(old), str(new)])
    assert corrected_videos(labels, videos) == {videos[0]}


def test_corrections_of_a_replaced_video_are_reported(tmp_path, capsys):
    labels, _, new = archived(tmp_path, result_of)
    corrected_videos(labels, videos_named([str(new)]))
    assert "was tracked in another file" in "".join(capsys.readouterr())


def test_a_video_with_labelled_images_gives_way_to_no_namesake(tmp_path):
    video = deeplabcut(tmp_path / "project", "a")
    other = film(tmp_path / "raw/a.mp4", 36)
    assert read_labelled_frames([tmp_path / "project"], other.parent).frames[0].video == video


def test_a_video_in_place_gives_way_to_no_namesake_in_a_folder_that_another_video_needs(tmp_path):
    videos = film(tmp_path / "day1/a.mp4"), film(tmp_path / "day1/b.mp4", 24)
    project = sleap_project(tmp_path / "a.slp", [(one, 1, [(None, (5, 5), (9, 9))]) for one in videos])
    other = film(tmp_path / "raw/a.mp4", 36)
    videos[1].rename(other.with_name("b.mp4"))
    assert read_labelled_frames([project], other.parent).frames[0].video == videos[0]


def test_a_moved_result_corrects_no_namesake_while_its_video_is_near(tmp_path):
    labels = result_of(film(tmp_path / "rig/day1/a.mp4"))
    other = other_recording(tmp_path / "rig/day2/a.mp4")
    with pytest.raises(ValueError, match=r"is a result of .*day1"):
        corrected_videos(labels.rename(tmp_path / "rig" / labels.name), videos_named([str(other)]))
