"""Videos, images and tables that were changed after the labelling are not taken in silence."""

import pytest
from label_projects import centre, deeplabcut, film, sleap_project

from retracker import read_labels
from retracker.detection.labels.reading import UNUSED_VIDEO, read_labelled_frames
from retracker.media.labels.formats.deeplabcut import read_table, write
from retracker.media.video import read_frames
from retracker.media.video_writer import write_video


def project_of(path, video, t=1):
    return sleap_project(path, [(video, t, [(None, centre(t), centre(t, 20))])])


def remarks_of(*sources, video=None):
    return " ".join(read_labelled_frames(sources, video).remarks)


def cut_start(video):
    write_video(video, read_frames(video, [2, 3, 4, 5]), fps=8)


def test_a_frame_that_stands_in_for_an_image_is_named(tmp_path):
    deeplabcut(tmp_path, "day1")
    (tmp_path / "labeled-data/day1/img001.png").unlink()
    assert "taken from their video (labeled-data/day1/img001.png)" in remarks_of(tmp_path)


def test_a_video_that_differs_from_the_images_does_not_stand_in_for_one(tmp_path):
    cut_start(deeplabcut(tmp_path, "day1"))
    (tmp_path / "labeled-data/day1/img001.png").unlink()
    [frame] = read_labelled_frames([tmp_path]).frames
    assert frame.name.endswith("img003.png")


@pytest.mark.parametrize("is_tracked", [False, True])
def test_a_video_of_another_length_is_named(tmp_path, is_tracked):
    video = film(tmp_path / "day1.mp4")
    project = project_of(tmp_path / "labels.slp", video)
    cut_start(video)
    said = read_labels(project, video).description if is_tracked else remarks_of(project)
    assert "6 frames of day1, which has 4" in said


def test_a_video_of_another_size_is_refused_with_both_sizes(tmp_path):
    video = film(tmp_path / "day1.mp4")
    project = project_of(tmp_path / "labels.slp", video)
    write_video(video, read_frames(video, range(6))[..., ::2, ::2].contiguous(), fps=8)
    with pytest.raises(ValueError, match=r"have .*32.*, but were labelled at .*64"):
        remarks_of(project)


def test_a_frame_beyond_the_end_is_named_with_the_last_one(tmp_path):
    (tmp_path / "day1.csv").write_text("t,x,y,name\n1,5,6,nose\n6,5,6,nose\n")
    film(tmp_path / "day1.mp4")
    assert "has the frames 0 to 5 (day1.mp4, frame 6)" in remarks_of(tmp_path / "day1.csv")


def test_a_damaged_image_is_named_as_such(tmp_path):
    deeplabcut(tmp_path, "day1").unlink()
    (tmp_path / "labeled-data/day1/img001.png").write_bytes(b"")
    assert "whose image cannot be read (labeled-data/day1/img001.png)" in remarks_of(tmp_path)


def test_a_given_video_that_is_not_used_is_named(tmp_path):
    project = project_of(tmp_path / "labels.slp", film(tmp_path / "day1.mp4"))
    given = film(tmp_path / "bright.mp4")
    assert UNUSED_VIDEO.of(str(given)) in read_labelled_frames([project], given).doubts


def test_a_missing_video_is_not_an_earlier_projects_namesake_in_another_folder(tmp_path):
    first = project_of(tmp_path / "a.slp", film(tmp_path / "day1" / "top.mp4"))
    with pytest.raises(ValueError, match=r"missing \(D:/day2/top.mp4"):
        remarks_of(first, project_of(tmp_path / "b.slp", "D:/day2/top.mp4", t=2))


@pytest.mark.parametrize(("shift_px", "count", "is_named"), [(0.4, 4, False), (3, 4, True), (0, 2, True)])
def test_an_h5_that_differs_from_its_csv_is_named(tmp_path, shift_px, count, is_named):
    deeplabcut(tmp_path, "day1")
    table = tmp_path / "labeled-data/day1/CollectedData_me.csv"
    labels = [one._replace(x=one.x + shift_px) for one in read_table(table).labels]
    write(table.with_suffix(".h5"), labels[:count])
    assert ("the .h5 has other labels (day1" in remarks_of(tmp_path)) == is_named


@pytest.mark.parametrize(
    ("name", "is_said"),
    [
        ("CollectedData_me.xls", True),
        ("my_DLC_labels.csv", True),
        ("bDLC_resnet50_xshuffle1_1000.csv", False),
    ],
)
def test_a_spreadsheet_in_a_folder_without_labels_is_named_unless_it_has_predictions(tmp_path, name, is_said):
    deeplabcut(tmp_path, "a")
    (tmp_path / "labeled-data/b").mkdir()
    (tmp_path / "labeled-data/b" / name).write_text("scorer,me,me\nbodyparts,nose,nose\ncoords,x,y\n")
    assert (name in remarks_of(tmp_path)) == is_said
