"""Points of Fiji, napari and Tracker go to the image or the video in which they were measured."""

import zipfile

import numpy as np
import pytest
import tifffile
from label_projects import HEIGHT, WIDTH, film
from label_samples import tracker_project
from PIL import Image

from retracker import read_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.records import LabelledVideo


@pytest.mark.parametrize("title", ["images:f3", "images:0001-0005-0005:f3.png", "f3.png"])
def test_fijis_point_goes_to_the_image_that_its_label_names(tmp_path, title):
    (folder := tmp_path / "images").mkdir()
    for n in (1, 2, 3):
        Image.new("RGB", (WIDTH, HEIGHT), n).save(folder / f"f{n}.png")
    (table := tmp_path / "a.csv").write_text(f" ,Label,X,Y,Slice,name\n1,{title},5,5,1,nose\n")
    assert (
        read_labels(table, folder).queries[0, 0] == read_labelled_frames([table], folder).frames[0].frame == 2
    )


@pytest.mark.parametrize("header", ["Slice,X,Y", "axis-0,axis-1,axis-2"])
def test_pooled_rows_of_a_program_go_to_the_videos_that_they_name(tmp_path, header):
    videos = [film(tmp_path / "a.mp4"), film(tmp_path / "b.mp4", 30)]
    (table := tmp_path / "all.csv").write_text(f"{header},name,video\n1,5,5,nose,a.mp4\n2,6,7,nose,b\n")
    assert [frame.video for frame in read_labelled_frames([table], videos[0]).frames] == videos


@pytest.mark.parametrize(("header", "is_said"), [("X,Y,Frame", True), ("x,y,frame", False)])
def test_a_table_with_fijis_headings_is_said_to_count_from_zero(tmp_path, header, is_said):
    (table := film(tmp_path / "a.mp4").with_suffix(".csv")).write_text(f"{header},name\n5,5,1,nose\n")
    assert ("counted from 0" in " ".join(read_labelled_frames([table]).remarks)) == is_said


def test_the_video_in_an_archive_of_tracker_is_said_not_to_be_used(tmp_path):
    with zipfile.ZipFile(tmp_path / "a.trz", "w") as archive:
        archive.writestr("a.trk", tracker_project(""))
    assert "without any video in the archive" in read_labels(tmp_path / "a.trz").description


@pytest.mark.parametrize("window", ["Substack (4-37-11)", "frames"])
def test_points_that_fiji_has_measured_in_another_stack_are_said_to_be(tmp_path, window):
    (table := tmp_path / "a.csv").write_text(f" ,Label,X,Y,Slice\n1,{window}:f005,5,5,1\n")
    assert f"slices of {window}" in read_labels(table).description


def measured_in_images(folder, *rows):
    """Read rows (Label, Slice, video) of Fiji for a folder with the images 0.png to 3.png."""
    (images := folder / "images").mkdir()
    for n in range(4):
        Image.new("RGB", (WIDTH, HEIGHT)).save(images / f"{n}.png")
    (folder / "a.csv").write_text("\n5,5,".join(["X,Y,Label,Slice,video", *rows]))
    return read_label_file(folder / "a.csv", LabelledVideo(images))


@pytest.mark.parametrize(
    ("rows", "frames"),
    [
        (["Stack:2,2,"], [1]),
        (["Stack:1,1,", "Stack:3,2,"], [1, 3]),
        (["images-1:3,1,Images"], [3]),
        (["images:3,1,images", "day2:3.png,1,day2"], [3, 0]),
    ],
)
def test_only_a_slice_that_is_called_like_an_image_of_its_folder_is_taken_for_it(tmp_path, rows, frames):
    assert [label.frame for label in measured_in_images(tmp_path, *rows).labels] == frames


@pytest.mark.parametrize(
    ("rows", "words"),
    [
        (["images:2,1,", "images:7,2,"], "'images:7' is no image"),
        ([",1,a.mp4", ",2,", ",3,b.mp4"], "names no video"),
    ],
)
def test_a_row_without_its_image_or_video_is_refused(tmp_path, rows, words):
    with pytest.raises(ValueError, match=f"line 3: {words}"):
        measured_in_images(tmp_path, *rows)


@pytest.mark.parametrize("number", ["1", "1.0"])
def test_a_column_video_that_only_numbers_it_is_said_not_to_be_read(tmp_path, number):
    assert f"without its column video ({number})" in measured_in_images(tmp_path, f",2,{number}").remark


def test_trackers_automatic_marks_are_said_to_be_left_out(tmp_path):
    (tmp_path / "a.trk").write_text(tracker_project("<property>{2,4}</property>"))
    assert "that are no key frames (1)" in read_labels(tmp_path / "a.trk").description


@pytest.mark.parametrize("cells", ["day1,", ",day1.mp4"])
def test_the_only_video_of_fijis_rows_is_read_from_either_column(tmp_path, cells):
    (table := tmp_path / "a.csv").write_text(f"X,Y,Slice,video,file\n5,5,1,{cells}\n")
    assert "made for the video day1" in read_labels(table, film(tmp_path / "day2.mp4")).description


@pytest.mark.parametrize("num_skipped", [0, 20])
def test_an_avi_that_fiji_has_opened_from_a_later_frame_is_named(tmp_path, num_skipped):
    rows = [f"v.avi:{n / 29.97:.2f} s,5,5,{n - num_skipped}" for n in (23, 35, 5000)]
    (table := tmp_path / "a.csv").write_text("\n".join(["Label,X,Y,Slice", *rows]))
    assert ("not opened from its first frame" in read_labels(table).description) == bool(num_skipped)


@pytest.mark.parametrize(("cell", "is_named"), [("day", True), ("0.26e-", False)])
def test_videos_under_another_heading_are_said_not_to_be_read(tmp_path, cell, is_named):
    (table := tmp_path / "a.csv").write_text(f"axis-0,axis-1,axis-2,session\n1,5,5,{cell}1\n2,5,5,{cell}2\n")
    assert ("without its column session" in read_labels(table).description) == is_named


def test_the_scale_of_a_folders_images_is_said_not_to_be_used(tmp_path):
    scale = {"imagej": True, "resolution": (2, 2), "metadata": {"unit": "um"}}
    for n in range(2):
        tifffile.imwrite(tmp_path / f"m{n}.tif", np.zeros((HEIGHT, WIDTH), np.uint8), **scale)
    (table := tmp_path / "a.csv").write_text("X,Y,Slice\n5,5,1\n")
    assert "m0.tif has a scale" in read_labels(table, tmp_path).description


def test_stacks_are_found_in_their_folder_each_with_its_own_scale(tmp_path):
    (folder := tmp_path / "stacks").mkdir()
    for n in (1, 2):
        scale = {"imagej": True, "resolution": (n, n), "metadata": {"unit": "um", "axes": "TYX"}}
        tifffile.imwrite(folder / f"day{n}.tif", np.full((5, HEIGHT, WIDTH), n, np.uint8), **scale)
    (table := tmp_path / "a.csv").write_text("Label,X,Y,Slice,name\nday1.tif:2,5,5,2,a\nday2.tif:2,5,5,2,a\n")
    assert [frame.points[0, 0, 0] for frame in read_labelled_frames([table], folder).frames] == [5.5, 10.5]


def test_rows_of_another_sequence_with_the_same_image_names_are_named(tmp_path):
    remark = measured_in_images(tmp_path, "images:2.png,1,", "day2:3.png,1,").remark
    assert "the rows of day2 on the images of images" in remark


def test_an_image_that_fiji_may_have_skipped_is_named(tmp_path):
    for n, size in enumerate([(WIDTH, HEIGHT), (HEIGHT, WIDTH), (WIDTH, HEIGHT)]):
        Image.new("RGB", size).save(tmp_path / f"f{n}.png")
    (table := tmp_path / "a.csv").write_text("X,Y,Slice\n5,5,2\n")
    assert "counted as slices (f1.png;" in read_label_file(table, LabelledVideo(tmp_path)).remark


def test_fijis_label_chooses_among_videos_by_their_ending(tmp_path):
    video = film(tmp_path / "v/a.mp4").rename(tmp_path / "v/a.avi")
    film(tmp_path / "v/a.mp4")
    (table := tmp_path / "Results.csv").write_text("Label,X,Y,Slice,name\na.avi:2,5,5,2,nose\n")
    assert read_labelled_frames([table], video.parent).frames[0].video == video


def test_a_track_of_manual_tracking_is_named_in_its_first_row(tmp_path):
    rows = ["Track n,Slice n,X,Y,name", "1,1,5,5,nose", "1,2,6,6,", "2,1,9,9,"]
    (table := tmp_path / "a.csv").write_text("\n".join(rows))
    assert read_labels(table).names == ("nose", "nose", "track2")


def test_tracks_that_share_a_name_stay_apart(tmp_path):
    (table := tmp_path / "a.csv").write_text("Track n,Slice n,X,Y,name\n1,1,5,5,wt\n2,1,9,9,wt\n")
    assert read_labels(table).names == ("track1", "track2")


@pytest.mark.parametrize("is_given", [False, True])
def test_photographs_that_were_measured_one_by_one_are_found_whatever_their_names(tmp_path, is_given):
    names = ["f1.png", "f2.png", "f3.png", "f2 retake.png"]
    for n, name in enumerate(names):
        Image.new("L", (WIDTH, HEIGHT), n).save(tmp_path / name)
    rows = [f"1,{name},5,5,nose" for name in names]
    (table := tmp_path / "Results.csv").write_text("\n".join([" ,Label,X,Y,name", *rows]))
    frames = read_labelled_frames([table], tmp_path if is_given else None).frames
    assert [frame.image.max() for frame in frames] == [0, 1, 2, 3]


def test_tracks_of_one_name_that_follow_each_other_are_said_to_be_joined(tmp_path):
    (table := tmp_path / "a.csv").write_text("Track n,Slice n,X,Y,name\n1,1,5,5,cell\n2,2,9,9,cell\n")
    assert "taken as one point" in read_labels(table).description
