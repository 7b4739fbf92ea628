"""Which empty cells of a project teach that a part is hidden."""

import cv2
import numpy as np
import pytest
from beetles import PARTS, render, walk, write_project

from retracker.__main__ import main
from retracker.detection.labels.animals import sorted_into_animals
from retracker.detection.labels.reading import HIDDEN, read_labelled_frames
from retracker.media.labels.records import Label


def project_without(cells, folder, scorer="me"):
    """Six frames of two beetles, with empty cells at this index of frame, animal and part."""
    table = write_project(folder, walk(6)) / "labeled-data" / "walk" / "CollectedData_me.csv"
    rows = np.loadtxt(table, str, delimiter=",")
    is_empty = np.zeros((6, 2, 4, 2), bool)
    is_empty[cells] = True
    rows[4:, 1:][is_empty.reshape(6, -1)] = ""
    table.unlink()
    np.savetxt(table.with_stem(f"CollectedData_{scorer}"), rows, "%s", ",")
    return folder


def hidden_in(project):
    frames = read_labelled_frames([project]).frames
    return np.argwhere([frame.labelled & np.isnan(frame.points[..., 0]) for frame in frames]).tolist()


def laid_out(frames):
    cells = [{1: {label.part: label for label in labels}} for labels in frames]
    return sorted_into_animals(cells, [""] * len(frames), frames[0])


def test_empty_labels_that_teach_nothing_are_counted(tmp_path):
    labels = read_labelled_frames([project_without(np.s_[2, 1, 3], tmp_path, scorer="retracker")])
    assert "Empty labels count as unknown, not as hidden (1 of right_foot)." in labels.remarks


def test_a_skipped_part_is_taught_as_hidden(tmp_path):
    assert hidden_in(project_without(np.s_[2, 1, 3], tmp_path)) == [[2, 1, 3]]


def test_the_most_skipped_parts_are_named_first(tmp_path):
    labels = read_labelled_frames([project_without(np.s_[[0, 1, 2], 0, [0, 3, 3]], tmp_path)])
    assert [doubt.subjects for doubt in labels.doubts if doubt.kind == HIDDEN] == [
        ("2 of right_foot",),
        ("1 of head",),
    ]


@pytest.mark.parametrize("cells", [np.s_[0, 0], np.s_[0, 0, :2]], ids=["animal", "half an animal"])
def test_unfinished_labels_stay_unknown(tmp_path, cells):
    assert hidden_in(project_without(cells, tmp_path)) == []


def test_a_part_that_is_skipped_in_most_frames_is_hidden(tmp_path):
    assert len(hidden_in(project_without(np.s_[:5, :, 0], tmp_path))) == 10


def test_half_of_an_animal_is_hidden_if_that_recurs(tmp_path):
    assert len(hidden_in(project_without(np.s_[:2, :, 2:], tmp_path))) == 8


@pytest.mark.parametrize(
    ("option", "remark"), [([], "as hidden parts"), (["--skipped", "unknown"], "as unknown")]
)
def test_an_option_says_that_skipped_parts_are_unknown(tmp_path, capsys, option, remark):
    project = project_without(np.s_[2, 1, 3], tmp_path)
    assert main(["learn", str(project), "--out", str(tmp_path / "a.safetensors"), "--dry-run", *option]) == 0
    assert remark in capsys.readouterr().out


def test_what_the_detector_missed_in_a_proposed_frame_stays_unknown(tmp_path):
    assert hidden_in(project_without(np.s_[2, 1, 3], tmp_path, scorer="retracker")) == []


def test_a_skipped_label_that_was_filled_in_is_not_empty():
    labels = [Label(part, 0, 1.0, 1.0, "", name=part, is_skipped=True) for part in PARTS]
    assert not laid_out([labels]).skipped.any()


@pytest.fixture
def sleap_io():
    return pytest.importorskip("sleap_io", reason="pip install sleap-io")


@pytest.fixture
def film(tmp_path):
    """A video of six frames, and the (x, y) of one beetle's parts in them."""
    animals = walk(6)
    path = str(tmp_path / "walk.avi")
    frames = [render(parts) for parts in animals]
    writer = cv2.VideoWriter(path, cv2.VideoWriter_fourcc(*"MJPG"), 10, frames[0].shape[1::-1])
    for frame in frames:
        writer.write(frame)
    writer.release()
    return path, np.stack([animals[:, 0].real, animals[:, 0].imag], axis=-1)


def test_a_node_that_was_switched_off_in_sleap_is_taught_as_hidden(tmp_path, film, sleap_io):
    path, points = film
    video = sleap_io.Video(path, open_backend=False)
    skeleton = sleap_io.Skeleton(list(PARTS))
    instances = [sleap_io.Instance.from_numpy(xy, skeleton) for xy in points]
    instances[2].points["visible"][3] = False
    frames = [sleap_io.LabeledFrame(video, t, [instance]) for t, instance in enumerate(instances)]
    sleap_io.save_slp(sleap_io.Labels(frames), str(tmp_path / "walk.slp"))
    assert hidden_in(tmp_path / "walk.slp") == [[2, 0, 3]]


@pytest.mark.parametrize("note", ["tracked_frames.csv", "tracked_frames.json"])
def test_what_the_tracker_missed_in_napari_stays_unknown(tmp_path, note):
    project_without(np.s_[2, 1, 3], tmp_path)
    (tmp_path / "labeled-data" / "walk" / note).touch()
    assert hidden_in(tmp_path) == []


def test_a_table_teaches_the_same_as_its_folder(tmp_path):
    [table] = project_without(np.s_[2, 1, 3], tmp_path).rglob("*.csv")
    assert hidden_in(table) == [[2, 1, 3]]


@pytest.mark.parametrize(("visible", "hidden"), [("220222", []), ("221222", [[2, 1, 3]])])
def test_lightning_pose_tells_unlabelled_from_occluded(tmp_path, visible, hidden):
    [table] = project_without(np.s_[2, 1, 3], tmp_path).rglob("*.csv")
    column = ["me", "bob", PARTS[3], "visible", *visible]
    np.savetxt(table, np.c_[np.loadtxt(table, str, delimiter=","), column], "%s", ",")
    assert hidden_in(tmp_path) == hidden
