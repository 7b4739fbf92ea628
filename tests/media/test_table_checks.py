"""What a table says of its video and its animals is not overruled in silence."""

import pytest
import torch
from label_projects import HEIGHT, WIDTH, film

from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.labels.reading import read_queries


def table(folder, column, *cells):
    """Write a table of frame 1, with a part for each cell of a further column."""
    rows = [f"1,{5 + n * n},6,{'abcdef'[n]},{cell}\n" for n, cell in enumerate(cells)]
    (folder / "labels.csv").write_text(f"t,x,y,name,{column}\n{''.join(rows)}")
    return folder / "labels.csv"


def remarks_of(source, video):
    return " ".join(read_labelled_frames([source], video).remarks)


@pytest.fixture
def video(tmp_path):
    return film(tmp_path / "day1.mp4")


@pytest.mark.parametrize(("column", "cell"), [("video", "day2"), ("video", "ann"), ("file", r"D:\day2.avi")])
def test_rows_of_another_video_are_not_learnt(tmp_path, video, column, cell):
    film(tmp_path / "ann.mp4")
    film(tmp_path / "day2.mp4")
    with pytest.raises(ValueError, match=r"has rows of the video .*, not of .*day1.mp4"):
        remarks_of(table(tmp_path, column, cell), video)


@pytest.mark.parametrize(("cell", "is_named"), [("first day", True), ("Day1", False), ("day1.avi", False)])
def test_another_name_for_the_video_is_reported(tmp_path, video, cell, is_named):
    assert ("are used for" in remarks_of(table(tmp_path, "video", cell), video)) == is_named


def test_queries_of_another_video_are_described_as_such(tmp_path, video):
    assert "name the video day2" in read_queries(table(tmp_path, "video", "day2"), str(video)).description


def test_a_column_of_several_video_files_is_refused(tmp_path, video):
    with pytest.raises(ValueError, match="several videos"):
        remarks_of(table(tmp_path, "file", "day1.mp4", "day2.mp4"), video)


def test_a_column_of_images_names_no_video(tmp_path, video):
    assert "are used for" not in remarks_of(table(tmp_path, "file", "1.png", "2.png"), video)


@pytest.mark.parametrize("parts", [("a",), ("a", "b")])
def test_landmarks_may_have_an_empty_individual(tmp_path, video, parts):
    source = table(tmp_path, "individual", *["m1"] * len(parts), "", "")
    landmarks = list("abcd"[len(parts) :][:2])
    assert read_labelled_frames([source], video, landmarks=landmarks).parts == parts


@pytest.mark.parametrize(("first", "is_named"), [(0, False), (1, True), (100, False)])
def test_images_that_are_numbered_from_one_are_named(tmp_path, first, is_named):
    for n in range(first, first + 3):
        write_image(tmp_path / "frames" / f"cam1_{n:03}.png", torch.full((3, HEIGHT, WIDTH), n).byte())
    said = remarks_of(table(tmp_path, "individual", "m1"), tmp_path / "frames")
    assert ("frame 1 is the image" in said) == is_named


def test_rows_of_a_namesake_from_another_day_are_reported(tmp_path):
    video = film(tmp_path / "day1" / "cam.mp4")
    assert "are used for" in remarks_of(table(tmp_path, "video", "day2/cam.mp4"), video)


def test_queries_get_the_remarks_of_labels(tmp_path, video):
    assert "but not animal" in read_queries(table(tmp_path, "animal", "m1"), str(video)).description
