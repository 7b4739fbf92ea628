"""Projects that one program has made of another's keep their frames, and unread tables are named."""

import shutil

import numpy as np
import pytest
from label_projects import deeplabcut, film
from PIL import Image

from retracker import Label, StoredVideo, read_labels
from retracker.detection.labels.reading import read_labelled_frames


def test_a_further_table_of_lightning_pose_is_named(tmp_path):
    deeplabcut(tmp_path, "a")
    (tmp_path / "config.yaml").unlink()
    (tmp_path / "labeled-data/a/CollectedData_me.csv").rename(tmp_path / "CollectedData.csv")
    (tmp_path / "CollectedData_new.csv").touch()
    assert "without CollectedData_new.csv" in " ".join(read_labelled_frames([tmp_path]).remarks)


def test_a_copy_of_an_extracted_image_is_the_same_frame(tmp_path):
    deeplabcut(tmp_path, "a", [1])
    extracted = tmp_path / "labeled-data/a/img001.png"
    Image.fromarray(np.asarray(Image.open(extracted)) ^ 1).save(extracted)  # as another decoder gives it
    copy = shutil.copy(extracted, tmp_path / "copy.png")
    [frame] = read_labelled_frames([tmp_path, [Label("nose", np.nan, 19, 13, image=str(copy))]]).frames
    assert frame.points[0, 0].tolist() == [19, 13]


@pytest.mark.parametrize(
    ("config", "frames", "unused"),
    [("data: {}", [1], "labeled-data/a/"), ("scorer: me", [1, 3], "CollectedData.csv")],
)
def test_a_converted_project_is_read_as_its_configuration_says(tmp_path, config, frames, unused):
    deeplabcut(tmp_path, "a")
    (tmp_path / "config.yaml").write_text(config)
    lines = (tmp_path / "labeled-data/a/CollectedData_me.csv").read_text().splitlines()
    (tmp_path / "CollectedData.csv").write_text("\n".join(lines[:-1]))
    labels = read_labelled_frames([tmp_path])
    assert [frame.frame for frame in labels.frames] == frames
    assert f"without {unused}" in " ".join(labels.remarks)


def derived_project(path, files, source, **options):
    """Write a project of SLEAP with a label in frame 0 of a video that was made of another."""
    io = pytest.importorskip("sleap_io")
    video = io.Video(files, source_video=io.Video(str(source)))
    instance = io.Instance.from_numpy(np.array([[18.0, 12]]), io.Skeleton(["nose"]))
    io.save_slp(io.Labels([io.LabeledFrame(video, 0, [instance])]), str(path), **options)
    return path


@pytest.mark.parametrize("embed", [False, True])
def test_a_project_that_sleap_has_imported_corrects_the_frames_of_its_images(tmp_path, embed):
    video = deeplabcut(tmp_path, "a")
    project = derived_project(
        tmp_path / "a.slp", sorted(map(str, tmp_path.rglob("img*.png"))), video, embed=embed
    )
    frames = read_labelled_frames([tmp_path, project]).frames
    assert [(one.frame, one.points[0, 0, 0]) for one in frames] == [(1, 18.5), (3, 34)]


def test_the_labels_of_a_transformed_video_do_not_go_to_its_source(tmp_path):
    flipped = film(tmp_path / "flipped.mp4", 36)
    project = derived_project(tmp_path / "a.slp", str(flipped), film(tmp_path / "a.mp4"))
    assert read_labelled_frames([project]).frames[0].video == flipped


def test_a_table_of_one_view_above_deeplabcuts_tables_is_named(tmp_path):
    deeplabcut(tmp_path, "a")
    (tmp_path / "CollectedData_top.csv").touch()
    assert "without CollectedData_top.csv" in " ".join(read_labelled_frames([tmp_path]).remarks)


def test_a_table_that_was_unzipped_one_folder_too_deep_is_named(tmp_path):
    for name in "ab":
        deeplabcut(tmp_path, name)
    unzipped = (tmp_path / "labeled-data/b").rename(tmp_path / "b")
    shutil.copytree(unzipped, tmp_path / "labeled-data/b/b")
    assert "without labeled-data/b/b/CollectedData_me.csv" in " ".join(
        read_labelled_frames([tmp_path]).remarks
    )


def test_an_empty_cell_for_a_hidden_part_is_not_said_to_remove_a_label(tmp_path):
    video = StoredVideo.of(deeplabcut(tmp_path, "a"))
    hidden = Label("tail", 1, np.nan, np.nan, provenance="occluded", video=video)
    assert "removes" not in " ".join(read_labelled_frames([[hidden], tmp_path]).remarks)


@pytest.mark.parametrize("embed", [False, True])
def test_a_table_of_its_video_corrects_a_project_that_sleap_has_imported(tmp_path, embed):
    video = deeplabcut(tmp_path, "a")
    images = sorted(map(str, tmp_path.rglob("img*.png")))
    project = derived_project(tmp_path / "a.slp", images, video, embed=embed)
    (table := tmp_path / "fixes.csv").write_text("t,x,y,name\n1,19,13,nose\n")
    [frame] = read_labelled_frames([project, table]).frames
    assert (frame.video, frame.frame, frame.points[0, 0, 0]) == (video, 1, 19)


def test_a_table_that_sleap_has_converted_is_said_to_lack_its_scores(tmp_path):
    deeplabcut(tmp_path, "a")
    table = tmp_path / "labeled-data/a/CollectedData_me.csv"
    table.write_text(table.read_text().replace(",me", ",sleap-io"))
    assert "any predictions of SLEAP taken as labels" in " ".join(read_labelled_frames([table]).remarks)


def test_several_animals_in_one_row_of_sleap_are_not_learnt_as_one(tmp_path):
    header = "frame_idx,inst0.track,inst0.nose.x,inst0.nose.y,inst1.track,inst1.nose.x,inst1.nose.y"
    (table := tmp_path / "a.csv").write_text(f"{header}\n1,ann,5,5,bob,9,9\n")
    with pytest.raises(ValueError, match="a row for each animal"):
        read_labelled_frames([table], film(tmp_path / "a.mp4"))


@pytest.mark.parametrize("embed", [False, True])
def test_the_label_of_a_virtual_crop_lies_on_its_animal(tmp_path, embed):
    io = pytest.importorskip("sleap_io")
    video = io.Video(str(film(tmp_path / "a.mp4"))).crop((12, 6, 60, 40))
    instance = io.Instance.from_numpy(np.array([[6.0, 6]]), io.Skeleton(["nose"]))
    io.save_slp(io.Labels([io.LabeledFrame(video, 1, [instance])]), str(tmp_path / "a.slp"), embed=embed)
    [frame] = read_labelled_frames([tmp_path / "a.slp"]).frames
    x, y = frame.points[0, 0].astype(int)
    assert frame.image[y, x].max() > 150


def test_a_gap_that_was_filled_among_predictions_is_said_to_count_as_a_label(tmp_path):
    table = film(tmp_path / "a.mp4").with_suffix(".csv")
    table.write_text("scorer,a,a,a\nbodyparts,nose,nose,nose\ncoords,x,y,likelihood\n0,5,5,0.9\n1,6,6,\n")
    assert "interpolated" in " ".join(read_labelled_frames([table]).remarks)
    assert "interpolated" in read_labels(table).description
