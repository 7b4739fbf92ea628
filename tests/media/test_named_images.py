"""A table of one's own may name each row's image, which must agree with its frame."""

import pytest
import torch

from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.labels.reading import read_queries

CONTRADICTION = "line 2: names the image .*f2.png, which is frame 1"


@pytest.fixture
def folder(tmp_path):
    for n in (1, 2, 3):
        write_image(tmp_path / f"frames/f{n}.png", torch.full((3, 48, 64), n, dtype=torch.uint8))
    return tmp_path / "frames"


def table(folder, t, column="image", image="f2.png"):
    path = folder.parent / "labels.csv"
    path.write_text(f"t,x,y,name,{column}\n{t},5,5,nose,{image}\n")
    return path


@pytest.mark.parametrize(("column", "image"), [("image", "f2.png"), ("Filename", "C:\\frames\\f2.png")])
def test_labels_whose_frame_is_another_image_are_refused(folder, column, image):
    with pytest.raises(ValueError, match=CONTRADICTION):
        read_labelled_frames([table(folder, 2, column, image)], folder)


def test_keyframes_whose_frame_is_another_image_are_refused(folder):
    with pytest.raises(ValueError, match=CONTRADICTION):
        read_queries(table(folder, 2), str(folder), is_strict=True)


def test_queries_whose_frame_is_another_image_are_reported(folder):
    assert "which is frame 1" in read_queries(table(folder, 2), str(folder)).description


def test_labels_whose_frame_is_their_image_lie_on_it(folder):
    [frame] = read_labelled_frames([table(folder, 1)], folder).frames
    assert frame.image.max() == 2


@pytest.mark.parametrize("image", ["f2", "F2.jpg"])
def test_an_image_is_recognised_without_its_ending(folder, image):
    with pytest.raises(ValueError, match="which is frame 1"):
        read_labelled_frames([table(folder, 2, image=image)], folder)


def test_the_row_of_a_deleted_image_is_refused(folder):
    (path := folder.parent / "a.csv").write_text("t,x,y,name,image\n0,5,5,nose,f1.png\n1,5,5,nose,gone.png\n")
    with pytest.raises(ValueError, match=r"line 3: names the image gone\.png, which is no frame"):
        read_labelled_frames([path], folder)


def test_the_table_of_one_photograph_may_name_it_as_frame_0(folder):
    [frame] = read_labelled_frames([table(folder, 0).rename(folder / "f2.csv")], folder).frames
    assert frame.image.max() == 2


def test_the_table_of_one_photograph_does_not_go_to_the_first_image_of_a_pattern(folder):
    with pytest.raises(ValueError, match=CONTRADICTION):
        read_labelled_frames([table(folder, 0).rename(folder.parent / "f2.csv")], folder / "*.png")


def test_images_of_one_name_are_told_apart_by_their_endings(tmp_path):
    for name in ("cat.jpg", "cat.png", "dog.png"):
        write_image(tmp_path / "photos" / name, torch.zeros((3, 48, 64), dtype=torch.uint8))
    with pytest.raises(ValueError, match="which is frame 1"):
        read_labelled_frames([table(tmp_path / "photos", 0, image="cat.png")], tmp_path / "photos")


def test_a_cell_that_names_no_image_contradicts_nothing(folder):
    (path := folder.parent / "a.csv").write_text("t,x,y,name,image\n0,5,5,nose,f1.png\n1,5,5,nose,NA\n")
    assert len(read_labelled_frames([path], folder).frames) == 2
