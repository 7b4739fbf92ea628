"""COCO's keypoints are read as CVAT, Roboflow and MMPose write them."""

import json
import shutil

import numpy as np
import pytest
import torch
from PIL import Image

from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.image import write_image
from retracker.media.labels.formats import read_label_file
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import LabelledVideo, Provenance

MOUSE = {"id": 1, "name": "mouse", "keypoints": ["nose", "tail"], "skeleton": [[1, 2]]}
WHOLE = [1, 2, 2, 3, 4, 2]
MISSING = [np.nan, np.nan]


def still(path, grey, size=(48, 64)):
    write_image(path, torch.full((3, *size), grey, dtype=torch.uint8))


def coco(path, images, categories=(MOUSE,)):
    """``images`` has the annotations of each file name: their keypoints, or all that they state."""
    about = {"images": [], "annotations": [], "categories": list(categories)}
    for n, (name, annotations) in enumerate(images.items()):
        about["images"].append({"id": n, "file_name": name, "height": 48, "width": 64})
        for one in annotations:
            stated = one if isinstance(one, dict) else {"keypoints": one}
            about["annotations"].append(
                {"id": len(about["annotations"]), "image_id": n, "category_id": 1} | stated
            )
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(about), encoding="utf-8")
    return path


@pytest.fixture
def dataset(tmp_path):
    """Writes a file whose images 0.png, 1.png and so on have these annotations."""

    def written(*images, categories=(MOUSE,)):
        for n in range(len(images)):
            still(tmp_path / f"{n}.png", n)
        return coco(tmp_path / "labels.json", {f"{n}.png": own for n, own in enumerate(images)}, categories)

    return written


def file_of(path):
    return read_label_file(path, LabelledVideo(None))


def greys(read):
    return [frame.image.max() for frame in read.frames]


@pytest.mark.parametrize(
    "layout",
    [
        {
            "annotations/person_keypoints_Train.json": "images/Train",
            "annotations/person_keypoints_val.json": "images/val",
        },
        {"train/_annotations.coco.json": "train", "valid/_annotations.coco.json": "valid"},
        {
            "annotations/keypoints_train2017.json": "train2017",
            "annotations/keypoints_val2017.json": "val2017",
        },
        {"annotations/train.json": "images"},
    ],
    ids=["CVAT", "Roboflow", "COCO", "MMPose"],
)
def test_each_file_of_a_dataset_finds_its_own_images(tmp_path, layout):
    for grey, (file, folder) in enumerate(layout.items()):
        still(tmp_path / folder / "a.png", grey)
        assert greys(read_labelled_frames([coco(tmp_path / file, {"a.png": [WHOLE]})])) == [grey]
    assert greys(read_labelled_frames([tmp_path])) == list(range(len(layout)))


def test_each_annotation_is_an_animal(dataset):
    read = read_labelled_frames([dataset([[1, 2, 2, 0, 0, 0], [0, 0, 0, 7, 8, 2]])])
    np.testing.assert_array_equal(read.frames[0].points, [[[1.5, 2.5], MISSING], [MISSING, [7.5, 8.5]]])


def test_images_are_stills_that_no_tracker_carries_labels_through(dataset):
    assert [frame.video for frame in read_labelled_frames([dataset([WHOLE], [WHOLE])]).frames] == [None, None]


def test_a_covered_keypoint_is_learnt_as_hidden(dataset):
    read = read_labelled_frames([dataset([WHOLE], [[1, 2, 2, 3, 4, 1]])])
    assert read.frames[1].hidden.tolist() == [[False, True]]


def test_a_dataset_without_the_visibility_2_means_visible_by_1(dataset):
    file = file_of(dataset([[1, 2, 1, 9, 9, 0]]))
    assert [label.provenance for label in file.labels] == [Provenance.PLACED, Provenance.HIDDEN]
    assert "1 taken for visible" in file.remark


def test_annotations_with_scores_are_predictions(dataset):
    file = file_of(dataset([{"keypoints": [1, 2, 0.9, 3, 4, 0.7], "score": 0.8}]))
    assert {label.provenance for label in file.labels} == {Provenance.PREDICTED}


@pytest.mark.parametrize("skeleton", [[[1, 2]], [[0, 1]], [["nose", "tail"]]])
def test_the_skeleton_may_count_from_one_or_from_zero(dataset, skeleton):
    assert file_of(dataset([WHOLE], categories=[MOUSE | {"skeleton": skeleton}])).edges == (("nose", "tail"),)


@pytest.mark.parametrize(
    ("annotations", "remark"),
    [
        ([], r"images that have no keypoints (1.png)"),
        ([{"keypoints": WHOLE, "iscrowd": 1}], "crowds (annotation 1)"),
        ([[0] * 6], "annotations that have no keypoints (annotation 1)"),
        ([{"keypoints": WHOLE, "image_id": 9}], "images are not listed (annotation 1)"),
    ],
)
def test_what_is_left_out_is_named(dataset, annotations, remark):
    read = read_labelled_frames([dataset([WHOLE], annotations)])
    assert (len(read.frames), read.empty_frames) == (1, ())
    assert remark in read.remarks[0]


def test_categories_with_the_same_keypoints_are_all_animals(dataset):
    rat = {"id": 2, "name": "rat", "keypoints": ["tail", "nose"]}
    read = read_labelled_frames(
        [dataset([WHOLE, {"keypoints": [5, 6, 2, 7, 8, 2], "category_id": 2}], categories=[MOUSE, rat])]
    )
    assert read.frames[0].points.tolist() == [[[1.5, 2.5], [3.5, 4.5]], [[7.5, 8.5], [5.5, 6.5]]]


def test_a_category_that_moves_less_and_has_other_keypoints_is_landmarks(dataset):
    arena = {"id": 2, "name": "arena", "keypoints": ["left", "right"]}
    corners = {"keypoints": [1, 40, 2, 60, 40, 2], "category_id": 2}
    path = dataset([corners], [corners, WHOLE], [corners, [9, 9, 2, 20, 20, 2]], categories=[arena, MOUSE])
    read = read_labelled_frames([path])
    assert (read.parts, read.landmarks.parts) == (("nose", "tail"), ("left", "right"))


def test_a_category_of_another_body_is_left_out_and_named(dataset):
    bird = {"id": 2, "name": "bird", "keypoints": ["beak", "tail"]}
    path = dataset(
        [WHOLE, {"keypoints": WHOLE, "category_id": 2}], [[9, 9, 2, 20, 20, 2]], categories=[MOUSE, bird]
    )
    file = file_of(path)
    assert len(list(file.labels)) == 4
    assert "other keypoints than the animals (bird)" in file.remark


def test_an_image_in_two_files_has_its_animals_once(tmp_path, dataset):
    shutil.copy(dataset([WHOLE]), tmp_path / "all.json")
    assert read_labelled_frames([tmp_path]).frames[0].points.shape == (1, 2, 2)


def test_files_that_disagree_on_an_image_are_refused(tmp_path, dataset):
    dataset([WHOLE])
    coco(tmp_path / "more.json", {"0.png": [[5, 6, 2, 7, 8, 2]]})
    with pytest.raises(ValueError, match=r"more.json: labels .*0.png otherwise than .*labels.json"):
        file_of(tmp_path)


@pytest.mark.parametrize(
    ("annotation", "message"),
    [
        ([1, 2, 3, 4], "annotation 0: expected x, y and visibility for each of the 2 keypoints"),
        ([1, 2, 5, 3, 4, 2], "annotation 0: expected 0, 1 or 2"),
        ([1, None, 2, 3, 4, 2], "annotation 0: expected a finite x and y"),
        ([1, "left", 2, 3, 4, 2], "annotation 0: expected numbers"),
        ({"keypoints": WHOLE, "category_id": 7}, "annotation 0: expected its category 7"),
        ({"bbox": [1, 2, 3, 4]}, "has no annotation with keypoints"),
    ],
)
def test_a_faulty_annotation_is_refused_with_its_id(dataset, annotation, message):
    with pytest.raises(ValueError, match=message):
        file_of(dataset([annotation]))


def test_a_resized_image_is_left_out(tmp_path, dataset):
    path = dataset([WHOLE], [WHOLE])
    still(tmp_path / "1.png", 1, size=(96, 128))
    read = read_labelled_frames([path])
    assert greys(read) == [0]
    assert "1.png" in read.remarks[0]


def test_moved_images_are_found_below_the_folder_that_is_given(tmp_path):
    path = coco(tmp_path / "study" / "labels.json", {"b.png": [WHOLE], "a.png": [WHOLE]})
    still(tmp_path / "disk" / "a.png", 1)
    still(tmp_path / "disk" / "more" / "b.png", 2)
    assert greys(read_labelled_frames([path], tmp_path / "disk")) == [2, 1]


def test_the_labels_are_queries_in_the_folder_of_their_images(tmp_path, dataset):
    labels = read_labels(dataset([], [WHOLE]), tmp_path)
    assert (labels.names, labels.queries.tolist()) == (("nose", "tail"), [[1, 1.5, 2.5], [1, 3.5, 4.5]])


def test_a_dataset_is_read_again_after_its_file_has_changed(tmp_path, dataset):
    dataset([WHOLE])
    read_labels(tmp_path, tmp_path)
    dataset([[10, 20, 2, 0, 0, 0]])
    assert read_labels(tmp_path, tmp_path).queries.tolist() == [[0, 10.5, 20.5]]


def test_an_image_that_exif_turns_is_named(dataset, tmp_path):
    path, exif = dataset([WHOLE], [WHOLE]), Image.Exif()
    exif[274] = 3
    Image.new("RGB", (64, 48)).save(tmp_path / "1.png", exif=exif)
    assert file_of(path).remark.endswith("the labels fit them (1.png)")


def test_a_moved_image_that_is_named_like_deeplabcuts_is_found(tmp_path):
    still(tmp_path / "disk/photos/img3.png", 7)
    labels = coco(tmp_path / "labels/a.json", {"img3.png": [WHOLE]})
    assert greys(read_labelled_frames([labels], tmp_path / "disk")) == [7]


def test_another_videos_extracted_image_does_not_stand_in(tmp_path):
    still(tmp_path / "disk/labeled-data/field/img3.png", 7)
    labels = coco(tmp_path / "labels/a.json", {"maze/img3.png": [WHOLE]})
    with pytest.raises(ValueError, match="is missing"):
        read_labelled_frames([labels], tmp_path / "disk")
