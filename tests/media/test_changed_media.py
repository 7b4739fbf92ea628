"""Labels whose images or videos are turned, or have changed since they were labelled."""

import shutil

import av
import numpy as np
import pytest
import torch
from label_projects import HEIGHT, NUM_FRAMES, WIDTH, deeplabcut, film, sleap_project
from PIL import Image

from retracker import Label, StoredVideo, TrackResult, read_labels
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.labels.formats import sleap
from retracker.media.video import read_frames
from retracker.media.video_writer import write_video

SPOT = 20, 5  # in the stored pixels


def photographs(folder, orientation=1):
    """Write a project of SLEAP with a label on the white pixel of a photograph. Return both files."""
    io = pytest.importorskip("sleap_io")
    pixels, exif = np.zeros((HEIGHT, WIDTH, 3), np.uint8), Image.Exif()
    pixels[SPOT[::-1]], exif[274] = 255, orientation
    (folder / "photos").mkdir()
    Image.fromarray(pixels).save(photo := folder / "photos/a.png", exif=exif)
    instance = io.Instance.from_numpy(np.array([SPOT], float), io.Skeleton(["nose"]))
    io.save_slp(io.Labels([io.LabeledFrame(io.Video([str(photo)]), 0, [instance])]), str(folder / "a.slp"))
    return folder / "a.slp", photo


@pytest.mark.parametrize("orientation", range(1, 9))
def test_sleaps_label_is_learnt_on_its_pixel_of_a_turned_photograph(tmp_path, orientation):
    project, _ = photographs(tmp_path, orientation)
    [frame] = read_labelled_frames([project]).frames
    x, y = frame.points[0, 0].astype(int)
    assert frame.image[y, x].min() == 255


@pytest.mark.parametrize("orientation", range(1, 9))
def test_a_query_on_a_turned_photograph_returns_to_its_pixel_in_sleap(tmp_path, orientation):
    project, photo = photographs(tmp_path, orientation)
    [query] = read_labels(project, photo.parent).queries.tolist()
    sleap.write(tmp_path / "b.slp", [Label("nose", *query)], images=[str(photo)])
    written = pytest.importorskip("sleap_io").load_slp(str(tmp_path / "b.slp"))
    assert tuple(written[0][0].numpy()[0]) == SPOT


@pytest.mark.parametrize("scale", [1, 2])
def test_photographs_that_were_resized_are_named(tmp_path, scale):
    project, photo = photographs(tmp_path)
    Image.new("RGB", (scale * WIDTH, scale * HEIGHT)).save(photo)
    assert ("were resized" in " ".join(read_labelled_frames([project]).remarks)) == (scale != 1)


@pytest.mark.parametrize(("num_tracked", "is_named"), [(NUM_FRAMES, True), (2, False)])
def test_a_video_that_is_shorter_than_its_result_is_named(tmp_path, num_tracked, is_named):
    video, ones = film(tmp_path / "a.mp4"), torch.ones(num_tracked, 1)
    arrays = {"tracks": torch.ones(num_tracked, 1, 2), "visible": ones > 0, "confidence": ones}
    result = TrackResult(**arrays, queries=torch.ones(1, 3), names=("nose",), size=(HEIGHT, WIDTH))
    result.save(tmp_path / "a.npz")
    write_video(video, read_frames(video, range(2, NUM_FRAMES)), fps=8)
    assert ("start has changed" in " ".join(read_labelled_frames([tmp_path / "a.npz"]).remarks)) == is_named


@pytest.mark.parametrize(
    ("folder", "words"), [("day1", "archive/day1/top.mp4 and not"), ("other", "and not")]
)
def test_the_choice_between_a_moved_video_and_a_namesake_nearby_is_said(tmp_path, folder, words):
    video = film(tmp_path / "rec/day1/top.mp4")
    film(tmp_path / "project/videos/top.mp4", 36)
    project = sleap_project(tmp_path / "project/a.slp", [(video, 1, [(None, (5, 5), (9, 9))])])
    video.unlink()
    film(tmp_path / "archive" / folder / "top.mp4")
    assert words in " ".join(read_labelled_frames([project], tmp_path / "archive").remarks)


def test_among_sources_a_linked_video_that_has_not_moved_gives_way_to_no_namesake(tmp_path):
    (link := tmp_path / "videos/top.mp4").parent.mkdir()
    link.symlink_to(film(tmp_path / "raw/top.mp4"))
    project = sleap_project(tmp_path / "a.slp", [(link, 1, [(None, (5, 5), (9, 9))])])
    film(tmp_path / "other/videos/top.mp4", 36)
    assert read_labelled_frames([project, project], tmp_path / "other").frames[0].video.samefile(link)


@pytest.mark.parametrize("num_dropped", [0, 6])
@pytest.mark.parametrize(("name", "codec"), [("a.mp4", "libx264"), ("a.avi", "mpeg4")])
@pytest.mark.parametrize("program", ["SLEAP", "napari"])
def test_dropped_frames_are_named_if_the_program_seeks_by_time(tmp_path, program, num_dropped, name, codec):
    with av.open(video := tmp_path / name, "w") as container:
        stream = container.add_stream(codec, rate=8, width=WIDTH, height=HEIGHT)
        for t in range(20):
            frame = av.VideoFrame.from_ndarray(np.zeros((HEIGHT, WIDTH, 3), np.uint8))
            frame.pts = t + num_dropped * (t >= 10)
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    project = sleap_project(tmp_path / "a.slp", [(video, 1, [(None, (5, 5), (9, 9))])])
    if program == "napari":
        (project := tmp_path / "a.csv").write_text("axis-0,axis-1,axis-2,name\n1,5,5,nose\n")
    assert ("uneven frame rate" in " ".join(read_labelled_frames([project]).remarks)) == bool(num_dropped)


def test_rows_that_keep_the_former_name_of_their_folder_are_named(tmp_path):
    deeplabcut(tmp_path, "top", [1])
    deeplabcut(tmp_path, "top_day2", [3])
    table = tmp_path / "labeled-data/top_day2/CollectedData_me.csv"
    table.write_text(table.read_text().replace("top_day2", "top"))
    assert "rows of the folder top_day2 on frames of top," in " ".join(
        read_labelled_frames([tmp_path]).remarks
    )


@pytest.mark.parametrize(("whole", "rows"), [(1, [8, 12]), (3, [12, 8])])
def test_only_the_labels_of_cropped_images_are_moved_by_the_crop(tmp_path, whole, rows):
    video = deeplabcut(tmp_path, "a", crop=(6, 60, 4, 40))
    write_image(tmp_path / f"labeled-data/a/img00{whole}.png", read_frames(video, [whole])[0])
    assert read_labels(tmp_path, video).queries[:, 2].tolist() == rows


def test_naparis_labels_on_a_turned_photograph_are_to_be_checked(tmp_path):
    _, photo = photographs(tmp_path, 3)
    (table := tmp_path / "b.csv").write_text("axis-0,axis-1,axis-2,name\n0,5,5,nose\n")
    assert "the labels fit them (a.png)" in " ".join(read_labelled_frames([table], photo.parent).remarks)


@pytest.mark.parametrize("name", ["a", "a_cut"])
def test_a_cut_between_the_labelled_frames_is_named_for_queries(tmp_path, name):
    whole = deeplabcut(tmp_path, "a")
    write_video(video := whole.with_stem(name), read_frames(whole, [0, 1, 3, 4, 5]), fps=8)
    assert "differ from this video at least in frame 3" in read_labels(tmp_path, video).description


def test_naparis_queries_on_a_turned_photograph_are_to_be_checked(tmp_path):
    _, photo = photographs(tmp_path, 3)
    (table := tmp_path / "b.csv").write_text("axis-0,axis-1,axis-2,name\n0,5,5,nose\n")
    assert "the labels fit them (a.png)" in read_labels(table, photo.parent).description


def test_a_cropped_projects_video_and_its_copy_are_one_recording(tmp_path):
    copy = shutil.copy(deeplabcut(tmp_path, "a", crop=(6, 60, 4, 40)), tmp_path / "copy.mp4")
    frames = read_labelled_frames([tmp_path, [Label("nose", 2, 26, 12, video=StoredVideo.of(copy))]]).frames
    assert len({frame.recording for frame in frames}) == 1


def test_a_new_video_at_the_path_of_an_archived_one_is_named(tmp_path):
    video = film(tmp_path / "work/top.mp4")
    sleap_project(tmp_path / "work/a.slp", [(video, 1, [(None, (5, 5), (9, 9))])])
    archive = video.parent.rename(tmp_path / "archive")
    film(video, 35)
    assert f"and not {archive / 'top.mp4'}" in " ".join(read_labelled_frames([archive / "a.slp"]).remarks)
