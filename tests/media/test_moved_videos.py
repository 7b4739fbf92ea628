"""Videos and images that have moved are found below a folder, or are named as missing."""

import shutil

import numpy as np
import pytest
import torch
from label_projects import HEIGHT, WIDTH, centre, deeplabcut, film, page_project, pixels, sleap_project

from retracker.detection.labels.media import GUESSED
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.track_files import write_tracks_npz
from retracker.media.video import read_frames
from retracker.types import VideoTracks

MISSING = [np.nan, np.nan]


def project_of(folder, *videos):
    """A project of SLEAP with frame n of the nth video."""
    frames = [(video, t, [(None, centre(t), MISSING)]) for t, video in enumerate(videos)]
    (folder / "home" / "study").mkdir(parents=True)
    return sleap_project(folder / "home" / "study" / "labels.slp", frames)


def table(path, t=1):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"t,x,y,name\n{t},5,6,nose\n", encoding="utf-8")
    return path


def result(path, video):
    tracks = VideoTracks(
        tracks=torch.ones(2, 1, 2),
        visible=torch.ones(2, 1, dtype=torch.bool),
        confidence=torch.ones(2, 1),
        queries=torch.ones(1, 3),
        names=("nose",),
    )
    write_tracks_npz(path, tracks, str(video))
    return path


def videos_of(read):
    return [frame.video for frame in read.frames]


@pytest.fixture
def raw(tmp_path):
    """A folder that no search near the labels reaches."""
    (tmp_path / "disk" / "raw").mkdir(parents=True)
    return tmp_path / "disk" / "raw"


def test_videos_are_found_in_subfolders_whatever_their_endings(tmp_path, raw):
    videos = [film(raw / "may" / "day1.mp4"), film(raw / "june" / "late" / "Day2.mp4")]
    read = read_labelled_frames([project_of(tmp_path, "D:/films/day1.mp4", "D:/films/day2.avi")], raw)
    assert videos_of(read) == videos


def test_the_refusal_names_each_missing_video_and_the_option(tmp_path):
    names = [f"D:/films/day{n}.mp4" for n in range(7)]
    with pytest.raises(ValueError, match=f"{', '.join(names)}.*--video"):
        read_labelled_frames([project_of(tmp_path, *names)])


def test_a_remark_names_the_video_that_the_folder_lacks(tmp_path, raw):
    film(raw / "day1.mp4")
    read = read_labelled_frames([project_of(tmp_path, "D:/films/day1.mp4", "D:/films/day2.mp4")], raw)
    assert any("(D:/films/day2.mp4)" in remark and "--video" in remark for remark in read.remarks)


def test_namesakes_are_told_apart_by_their_folders(tmp_path, raw):
    videos = [film(raw / "bob" / "top" / "video.mp4"), film(raw / "ann" / "top" / "video.mp4")]
    project = project_of(tmp_path, "D:/bob/top/video.mp4", "D:/ann/top/video.mp4")
    assert videos_of(read_labelled_frames([project], raw)) == videos


def test_a_video_does_not_stand_for_its_missing_namesake(tmp_path, raw):
    video = film(raw / "bob" / "video.mp4")
    project = project_of(tmp_path, "D:/ann/video.mp4", "D:/bob/video.mp4")
    assert [(one.video, one.frame) for one in read_labelled_frames([project], raw).frames] == [(video, 1)]


@pytest.mark.parametrize(
    ("stored", "found"),
    [
        (["D:/films/video.mp4"], ["ann/video.mp4", "bob/video.mp4"]),
        (["D:/ann/video.mp4", "D:/bob/video.mp4"], ["video.mp4"]),
    ],
)
def test_namesakes_that_cannot_be_told_apart_are_refused(tmp_path, raw, stored, found):
    for n, name in enumerate(found):
        film(raw / name, row=12 + n)
    with pytest.raises(ValueError, match=f"{stored[0]} may be .*video.mp4"):
        read_labelled_frames([project_of(tmp_path, *stored)], raw)


def test_thumbnails_do_not_make_a_folder_of_videos_a_video(tmp_path, raw):
    write_image(raw / "day2.png", read_frames(film(raw / "day2.mp4"), [0])[0])
    with pytest.raises(ValueError, match="is missing"):
        read_labelled_frames([project_of(tmp_path, "D:/films/first.mp4")], raw)


def test_a_folder_of_frames_is_the_video_of_a_table(tmp_path, raw):
    for t in range(3):
        write_image(raw / f"{t}.png", torch.full((3, HEIGHT, WIDTH), t, dtype=torch.uint8))
    [frame] = read_labelled_frames([table(tmp_path / "clicks.csv", t=2)], raw).frames
    assert (frame.video, frame.image.max()) == (raw, 2)


def test_deeplabcuts_images_are_found_only_in_the_folder_of_their_video(tmp_path, raw):
    project = tmp_path / "home" / "study"
    image = pixels(deeplabcut(project, "ann", [1]), 1)
    deeplabcut(project, "bob", [1], row=36, with_images=False)
    shutil.rmtree(project / "videos")
    (raw / "ann").mkdir()
    shutil.move(project / "labeled-data" / "ann" / "img001.png", raw / "ann")
    [frame] = read_labelled_frames([project], raw).frames
    assert (frame.image == image).all()


def test_deeplabcuts_videos_are_found(tmp_path, raw):
    video = shutil.move(deeplabcut(tmp_path / "home" / "study", "ann", [1]), raw / "ann.mp4")
    assert videos_of(read_labelled_frames([tmp_path / "home" / "study"], raw)) == [video]


def test_a_project_of_the_app_knows_its_video_among_namesakes(tmp_path, raw):
    project = page_project(film(tmp_path / "clip.mp4"), [("nose", (1, 5, 6))], limit=0)
    film(raw / "a" / "clip.mp4", row=36)
    video = shutil.move(tmp_path / "clip.mp4", raw / "clip.mp4")
    film(tmp_path / "clip.mp4", row=36)
    assert videos_of(read_labelled_frames([project], raw)) == [video]


def test_a_result_finds_the_video_that_was_tracked(tmp_path, raw):
    tracks = result(tmp_path / "out.npz", film(tmp_path / "day1.mp4"))
    video = shutil.move(tmp_path / "day1.mp4", raw / "day1.mp4")
    film(raw / "day2.mp4")
    assert videos_of(read_labelled_frames([tracks], raw)) == [video]


def test_a_result_keeps_its_video_when_another_source_is_given_one(tmp_path, raw):
    videos = [film(raw / "day1.mp4"), film(raw / "day2.mp4", row=36)]
    read = read_labelled_frames(
        [result(tmp_path / "out.npz", videos[0]), table(tmp_path / "a.csv")], videos[1]
    )
    assert [video.resolve() for video in videos_of(read)] == videos


def test_only_a_table_that_lacks_a_video_of_its_name_is_said_to_be_of_the_given_one(tmp_path, raw):
    film(tmp_path / "day1.mp4")
    tables = [table(tmp_path / "day1.csv"), table(tmp_path / "more.csv")]
    [doubt] = read_labelled_frames(tables, film(raw / "day2.mp4", row=36)).doubts
    assert (doubt.kind, doubt.source) == (GUESSED, str(tables[1]))


def test_tables_find_the_videos_of_their_names(tmp_path, raw):
    videos = [film(raw / "a" / "day1.mp4"), film(raw / "b" / "day2.mp4", row=36)]
    read = read_labelled_frames([table(tmp_path / "day1.csv"), table(tmp_path / "day2.csv")], raw)
    assert videos_of(read) == videos


@pytest.mark.parametrize("has_moved", [False, True])
def test_labels_of_sleap_take_their_images_from_another_package(tmp_path, raw, has_moved):
    sleap = pytest.importorskip("sleap_io", reason="pip install sleap-io")
    videos = [film(tmp_path / "ann.mp4"), film(tmp_path / "bob.mp4", row=36)]
    images = [pixels(video, 2) for video in videos]
    frames = [(video, 2, [(None, centre(2), MISSING)]) for video in videos]
    package = sleap_project(tmp_path / "train.pkg.slp", frames, embed="user")
    labels = tmp_path / "corrected.slp"
    sleap.save_slp(sleap.load_slp(str(package)), str(labels), restore_original_videos=False, verbose=False)
    for video in videos:
        video.unlink()
    if has_moved:
        shutil.move(package, raw)
    read = read_labelled_frames([labels], raw)
    differences = [
        np.abs(one.image - image.astype(int)).mean() for one, image in zip(read.frames, images, strict=True)
    ]
    assert max(differences) < 3  # another decoder wrote them


def test_an_image_that_its_folder_lacks_is_not_replaced_by_its_neighbour(tmp_path, raw):
    sleap = pytest.importorskip("sleap_io", reason="pip install sleap-io")
    images = [tmp_path / "photos" / f"{n}.png" for n in range(3)]
    for n, image in enumerate(images):
        write_image(image, torch.full((3, HEIGHT, WIDTH), n, dtype=torch.uint8))
    video = sleap.Video.from_filename(list(map(str, images)))
    skeleton = sleap.Skeleton(["nose"])
    frames = [
        sleap.LabeledFrame(video, t, [sleap.Instance.from_numpy(np.ones((1, 2)), skeleton)]) for t in (0, 1)
    ]
    sleap.save_slp(sleap.Labels(frames), str(tmp_path / "labels.slp"), verbose=False)
    images[0].unlink()
    shutil.move(tmp_path / "photos", raw)
    read = read_labelled_frames([tmp_path / "labels.slp"], raw)
    assert [frame.image.max() for frame in read.frames] == [1]
    assert any("missing" in remark and "photos/0.png" in remark for remark in read.remarks)


def test_a_table_that_is_named_after_another_video_is_not_taken_in_silence(tmp_path):
    film(tmp_path / "day1.mp4", row=36)
    read = read_labelled_frames([table(tmp_path / "day1.csv")], film(tmp_path / "day2.mp4"))
    assert read.doubts[0].kind == GUESSED


def test_a_table_of_another_video_is_not_put_on_the_given_one(tmp_path, raw):
    videos = [film(raw / "day1.mp4"), film(raw / "day2.mp4", row=36)]
    read = read_labelled_frames([table(tmp_path / "day1.csv"), table(tmp_path / "day2.csv")], videos[0])
    assert videos_of(read) == videos


@pytest.mark.parametrize("name", ["day1.csv", "fix.csv"])
def test_a_table_after_a_project_is_of_its_video(tmp_path, name):
    video = deeplabcut(tmp_path / "project", "day1")
    (tmp_path / name).write_text("t,x,y,name\n1,5,6,nose\n")
    first, _ = read_labelled_frames([tmp_path / "project", tmp_path / name]).frames
    assert (first.video, first.points.tolist()) == (video, [[[5, 6]]])


def test_a_table_of_several_videos_is_refused(tmp_path):
    (tmp_path / "all.csv").write_text("t,x,y,name,Video\n1,5,6,nose,day1\n2,5,6,nose,day2\n")
    with pytest.raises(ValueError, match=r"several videos \(day1, day2\)"):
        read_labelled_frames([tmp_path / "all.csv"], film(tmp_path / "day1.mp4"))


def test_the_columns_of_a_table_that_are_not_read_are_named(tmp_path):
    (tmp_path / "day1.csv").write_text("t,x,y,name,animal\n1,5,6,nose,ann\n")
    read = read_labelled_frames([tmp_path / "day1.csv"], film(tmp_path / "day1.mp4"))
    assert "but not animal" in read.remarks[0]


def test_a_column_frame_is_not_said_to_be_unread(tmp_path):
    (tmp_path / "day1.csv").write_text("frame,x,y,name\n1,5,6,nose\n")
    assert not read_labelled_frames([tmp_path / "day1.csv"], film(tmp_path / "day1.mp4")).remarks


def test_the_copy_that_is_given_for_the_only_source_is_taken_without_a_remark(tmp_path, raw):
    video = film(tmp_path / "day1.mp4")
    copy = shutil.copy(video, raw / "day1.mov")
    read = read_labelled_frames([project_of(tmp_path, video)], copy)
    assert videos_of(read) == [copy] and "day1" not in " ".join(read.remarks)
