"""Where several videos have the name that labels state, the right one is taken or the choice is said."""

import shutil

import numpy as np
import pytest
import torch
from label_projects import film, sleap_project

from retracker import read_labels
from retracker.detection.labels.media import MISSING
from retracker.detection.labels.reading import UNUSED_VIDEO, read_labelled_frames
from retracker.media.image import write_image


@pytest.fixture
def project(tmp_path):
    """A project of SLEAP whose video is gone, near another study's namesake."""
    video = film(tmp_path / "drive/treated/rat/top.mp4")
    film(tmp_path / "lab/rat/top.mp4", 36)
    path = sleap_project(tmp_path / "lab/a.slp", [(video, 1, [(None, (5, 5), (9, 9))])])
    video.unlink()
    return path


def test_a_video_that_is_not_where_the_labels_say_is_named(project):
    assert f"taken to be {project.parent / 'rat/top.mp4'}" in " ".join(
        read_labelled_frames([project]).remarks
    )


def test_the_namesake_with_more_of_the_stored_folders_wins(project, tmp_path):
    video = film(tmp_path / "disk/treated/rat/top.mp4")
    assert read_labelled_frames([project], tmp_path / "disk").frames[0].video == video


def test_queries_of_a_missing_video_in_another_folder_name_it(project, tmp_path):
    video = (tmp_path / "lab/rat").rename(tmp_path / "mouse") / "top.mp4"
    assert "treated" in read_labels(project, video).description


def test_labels_beside_their_video_do_not_reach_its_namesake(tmp_path):
    table = film(tmp_path / "a/top.mp4").with_name("Results.csv")
    table.write_text("Label,X,Y,Slice\ntop.mp4:2,18,12,2\n")
    with pytest.raises(ValueError, match="holds the labels of"):
        read_labels(table, film(tmp_path / "b/top.mp4", 36))


def test_the_choice_between_two_videos_of_a_tables_name_is_said(tmp_path):
    film(tmp_path / "a.mp4", 36).rename(tmp_path / "a.mov")
    (table := film(tmp_path / "a.mp4").with_suffix(".csv")).write_text("t,x,y,name\n1,5,5,nose\n")
    assert "a.mov" in " ".join(read_labelled_frames([table]).remarks)


@pytest.fixture
def recordings(tmp_path):
    """A project of two folders of frames, which was copied with only the first of them."""
    io = pytest.importorskip("sleap_io")
    skeleton, frames = io.Skeleton(["nose"]), []
    for n in (1, 2):
        write_image(
            image := tmp_path / f"old/larva{n}/frames/f0.png", torch.full((3, 48, 64), n, dtype=torch.uint8)
        )
        instance = io.Instance.from_numpy(np.array([[5.0, 5]]), skeleton)
        frames.append(io.LabeledFrame(io.Video([str(image)]), 0, [instance]))
    io.save_slp(io.Labels(frames), str(tmp_path / "old/larva1/a.slp"))
    (tmp_path / "old").rename(tmp_path / "disk")
    return shutil.copytree(tmp_path / "disk/larva1", tmp_path / "laptop/larva1") / "a.slp"


def test_an_image_does_not_stand_for_its_namesake_of_another_recording(recordings):
    read = read_labelled_frames([recordings])
    assert len(read.frames) == 1
    assert read.doubts[0].kind == MISSING and "larva2" in read.doubts[0].subjects[0]


def test_the_image_with_more_of_the_stored_folders_wins(recordings, tmp_path):
    assert [one.image.max() for one in read_labelled_frames([recordings], tmp_path / "disk").frames] == [1, 2]


def test_images_in_the_given_folder_are_preferred_to_those_at_their_former_path(recordings, tmp_path):
    for n in (1, 2):
        write_image(tmp_path / f"old/larva{n}/frames/f0.png", torch.full((3, 48, 64), 9, dtype=torch.uint8))
    assert [one.image.max() for one in read_labelled_frames([recordings], tmp_path / "disk").frames] == [1, 2]


def test_labels_under_a_copy_of_the_video_are_said_to_be_left_out(tmp_path):
    videos = [film(tmp_path / "backup/a.mp4"), shutil.copy(tmp_path / "backup/a.mp4", tmp_path / "a.mp4")]
    project = sleap_project(tmp_path / "a.slp", [(one, 1, [(None, (5, 5), (9, 9))]) for one in videos])
    assert "list it under one path" in read_labels(project, videos[1]).description


@pytest.mark.parametrize("spelling", ["A.mp4", "a", "a.mp5"])
def test_rows_that_spell_their_video_otherwise_are_said_to_be_left_out(tmp_path, spelling):
    (table := tmp_path / "all.csv").write_text(f"X,Y,Slice,video\n5,5,1,a.mp4\n5,5,2,{spelling}\n")
    assert f"without those of {spelling} (" in read_labels(table, film(tmp_path / "a.mp4")).description


def test_images_that_may_have_been_renumbered_are_reported(tmp_path):
    io = pytest.importorskip("sleap_io")
    images = [tmp_path / f"f{n}.png" for n in range(3)]
    for n, image in enumerate(images):
        write_image(image, torch.full((3, 48, 64), n, dtype=torch.uint8))
    instance = io.Instance.from_numpy(np.array([[5.0, 5]]), io.Skeleton(["nose"]))
    frame = io.LabeledFrame(io.Video(list(map(str, images))), 1, [instance])
    io.save_slp(io.Labels([frame]), str(tmp_path / "a.slp"))
    images[2].replace(images[1])
    assert "renumbered" in " ".join(read_labelled_frames([tmp_path / "a.slp"]).remarks)


@pytest.mark.parametrize(("given", "is_said"), [("archive/a.mp4", True), ("a.mp4", False)])
def test_a_video_that_none_of_several_sources_takes_is_named(tmp_path, given, is_said):
    film(tmp_path / "archive/a.mp4", 36)
    videos = film(tmp_path / "a.mp4"), film(tmp_path / "b.mp4", 24)
    sources = [sleap_project(one.with_suffix(".slp"), [(one, 1, [(None, (5, 5), (9, 9))])]) for one in videos]
    doubts = read_labelled_frames(sources, tmp_path / given).doubts
    assert (UNUSED_VIDEO.of(str(tmp_path / given)) in doubts) == is_said


def test_a_given_video_with_only_negative_frames_counts_as_used(tmp_path):
    io = pytest.importorskip("sleap_io")
    path = sleap_project(tmp_path / "a.slp", [(film(tmp_path / "a.mp4"), 1, [(None, (5, 5), (9, 9))])])
    empty, labels = film(tmp_path / "empty.mp4", 36), io.load_slp(str(path))
    labels.append(io.LabeledFrame(io.Video(str(empty)), 2, [], is_negative=True))
    io.save_slp(labels, str(path), verbose=False)
    assert "is not used" not in " ".join(read_labelled_frames([path], empty).remarks)
