"""ReTracker inside napari-deeplabcut: the contract of its trackers, and labelled frames in a project."""

import json
import sys
from types import SimpleNamespace

import numpy as np
import pytest

pytest.importorskip("napari_deeplabcut.tracking")

import napari_deeplabcut
import pandas as pd
import torch
from napari.layers import Image, Points
from napari_deeplabcut.tracking.core.data import TrackingWorkerData
from napari_deeplabcut.tracking.core.merge import apply_tracking_merge, preview_tracking_merge
from napari_deeplabcut.tracking.core.models import AVAILABLE_TRACKERS
from PIL import ExifTags
from PIL import Image as Picture

from retracker import TrackResult
from retracker.media.labels.formats.deeplabcut import read_table, write
from retracker.media.labels.formats.napari import is_tracked, to_likelihood
from retracker.napari import _join_deeplabcut
from retracker.napari.labels import labels_by_people, labels_of
from retracker.napari.predictions import note_predictions
from retracker.napari.training_frames import save_training_frames

CONFIG = """
scorer: Ada
multianimalproject: false
bodyparts: [nose, tail]
dotsize: 8
pcutoff: 0.6
colormap: rainbow
"""
pytestmark = pytest.mark.usefixtures("threshold")


def test_it_joins_the_list_of_trackers_when_the_plugin_starts(monkeypatch):
    monkeypatch.delitem(sys.modules, "retracker.napari.deeplabcut", raising=False)
    for name in ("ReTracker", "ReTracker with DINOv2"):
        monkeypatch.delitem(AVAILABLE_TRACKERS, name, raising=False)
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda name: name == "retracker"), {"napari-deeplabcut"})
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda _: False), {"napari-svg"})
    assert "ReTracker" not in AVAILABLE_TRACKERS
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda _: False), {"napari-deeplabcut"})
    assert "ReTracker" in AVAILABLE_TRACKERS


GIVEN = [[20.123456789, 30.0], [40.0, 11.987654321]]  # y, x


def track(film, *, backward=False):
    """What napari-deeplabcut gets for a nose, a tail and a point outside the picture, in frames 11 to 14."""
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda _: False), {"napari-deeplabcut"})
    clip = film[1:5]
    request = TrackingWorkerData(
        tracker_name="ReTracker",
        video=clip[::-1] if backward else clip,
        keypoints=np.array([[0, *yx] for yx in (*GIVEN, [-50.0, 0.0])]),
        keypoint_features=pd.DataFrame({"label": ["nose", "tail", "outside"], "likelihood": 1.0}),
        keypoint_range=(11, 15),
        backward_tracking=backward,
        reference_frame_index=14 if backward else 11,
    )
    tracker = AVAILABLE_TRACKERS["ReTracker"]["class"](request)
    inputs = tracker.prepare_inputs(request)
    output = tracker.prepare_outputs(tracker.run(inputs, lambda *_: None, lambda: False), request)
    assert tracker.validate_outputs(inputs, output) == (True, "")
    return output.keypoints, output.keypoint_features


@pytest.mark.parametrize(("backward", "reference"), [(False, 11), (True, 14)])
def test_seen_keypoints_get_a_row_and_the_labels_come_back_to_the_bit(film, backward, reference):
    rows, features = track(film, backward=backward)
    assert len(rows) == len(features)
    assert set(features["label"]) == {"nose", "tail"}
    assert set(rows[:, 0]) <= {11, 12, 13, 14}
    assert rows[rows[:, 0] == reference, 1:].tolist() == GIVEN
    assert is_tracked(features["likelihood"].to_numpy(), rows[:, 1:]).tolist() == list(
        rows[:, 0] != reference
    )


def test_only_keypoints_from_the_threshold_on_are_kept(film, threshold):
    rows, features = track(film)
    confidence = features["tracking_confidence"].to_numpy(dtype=float)
    threshold.set(float(np.median(confidence[2:])))
    kept, _ = track(film)
    assert len(kept) < len(rows)
    assert kept.tolist() == rows[confidence >= threshold.value].tolist()


def test_after_a_merge_only_placed_and_moved_keypoints_are_labels(film):
    rows, features = track(film)
    own = Points([[11, *GIVEN[0]]], features={"label": ["nose"], "id": [""], "likelihood": [1.0]})
    found = Points(rows, features=features.assign(id=""))
    data, features = apply_tracking_merge(found, own, preview=preview_tracking_merge(found, own))
    data[-1, 1:] = 33, 44
    labels = labels_by_people(Points(data, features=features), Image(np.zeros((15, 64, 64))), now=())
    assert [label.frame for label in labels] == [11, 11, data[-1, 0]]


def test_our_tracks_open_with_their_individuals_and_are_no_labels(film, tmp_path):
    points = [(animal, part) for animal in ("Zo\u00eb", "08") for part in ("tail", "nose")]
    xy = torch.arange(16.0).view(2, 4, 2) + 0.25
    result = TrackResult(
        tracks=xy,
        visible=torch.ones(2, 4, dtype=torch.bool),
        confidence=torch.ones(2, 4),
        names=tuple(map("_".join, points)),
        individuals=tuple(animal for animal, _ in points),
    )
    result.save(path := str(tmp_path / "clip_deeplabcut.h5"))
    [(data, options, _)] = napari_deeplabcut.get_hdf_reader(path)(path)
    labels = labels_of(Points(data, **options), Image(film), now=())
    assert {(one.frame, one.individual, one.part): [one.x, one.y] for one in labels} == {
        (t, *point): xy[t, n].tolist() for t in (0, 1) for n, point in enumerate(points)
    }
    assert {label.provenance for label in labels} == {"predicted"}


def test_a_likelihood_is_the_confidence_and_tells_whether_its_point_was_moved():
    generator = np.random.default_rng(0)
    confidence, yx = np.linspace(0, 1, 1001), generator.uniform(0, 4000, (1001, 2))
    likelihood = to_likelihood(confidence, yx)
    assert np.abs(likelihood - confidence).max() <= 1e-4
    assert is_tracked(likelihood, yx).all()
    assert not is_tracked(np.ones(1001), yx).any()
    for step in ([1, 0], [0, 1], [6, -5], [0.01, 0]):
        assert not is_tracked(likelihood, yx + step).any()


@pytest.fixture
def project(film, tmp_path):
    """Layers of labels with a nose and a tail in each frame, and saving them in a project."""
    folder = tmp_path / "labeled-data" / "clip"
    folder.mkdir(parents=True)
    config = tmp_path / "config.yaml"
    config.write_text(CONFIG)
    [(_, options, _)] = napari_deeplabcut.get_config_reader(str(config))(str(config))
    metadata = options["metadata"] | {"root": str(folder)}
    metadata["header"] = metadata["header"].model_dump()  # as napari-deeplabcut leaves it in a viewer

    def layer(by_person=(), tracked=(), x=20.25, confidence=0.9):
        rows = np.array([[t, 10.0 + t, x] for t in sorted([*by_person, *tracked]) for _ in range(2)])
        likelihood = to_likelihood(np.resize(confidence, len(rows)), rows[:, 1:])
        likelihood[np.isin(rows[:, 0], by_person)] = 1.0
        features = {"label": ["nose", "tail"] * (len(rows) // 2), "id": "", "likelihood": likelihood}
        return Points(rows, features=pd.DataFrame(features), metadata=metadata, name="CollectedData_Ada")

    def save(points, **settings):
        """The table afterwards, by frame."""
        video = Image(film, metadata={"root": str(folder)})
        save_training_frames()(film=video, keypoints=points, **settings)
        table = pd.read_hdf(folder / "CollectedData_Ada.h5")["Ada"]
        assert [row[:2] for row in table.index] == [("labeled-data", "clip")] * len(table)
        assert [row[2] for row in table.index] == sorted(path.name for path in folder.glob("*.png"))
        return table.set_axis([int(row[2][3:-4]) for row in table.index])

    return SimpleNamespace(layer=layer, save=save, folder=folder)


def test_labelled_frames_come_into_the_project_with_their_pictures_and_others_stay(project):
    table = project.save(project.layer(tracked=[0, 1, 2]), every=2)
    assert table["nose"]["y"].to_dict() == {0: 10, 2: 12}
    assert project.save(project.layer(by_person=[4])).index.tolist() == [0, 2, 4]


def test_every_nth_keeps_the_frames_that_a_person_labelled_or_corrected(project):
    points = project.layer(by_person=[1], tracked=[0, 2, 3, 4])
    points.data[6, 2] += 3  # the nose in frame 3
    assert project.save(points, every=100).index.tolist() == [0, 1, 3]


def test_labels_below_the_threshold_are_not_saved(project):
    points = project.layer(by_person=[0], tracked=[1, 2], confidence=[0, 0, 0.9, 0.7, 0.7, 0.7])
    table = project.save(points, min_confidence=0.8)
    assert table.xs("x", axis=1, level="coords").notna().to_numpy().tolist() == [[True, True], [True, False]]


def test_an_unsure_point_of_a_corrected_frame_does_not_count_as_skipped(project):
    points = project.layer(tracked=[1, 2, 3], confidence=0.7)
    points.data[0, 2] += 3
    project.save(points, min_confidence=0.8)
    _, tail = read_table(project.folder / "CollectedData_Ada.csv").labels
    assert (tail.has_position, tail.is_skipped) == (False, False)


def test_tracked_labels_replace_tracked_ones_but_never_those_of_a_person(project):
    project.save(project.layer(by_person=[1], tracked=[2], x=5.0))
    table = project.save(project.layer(by_person=[0], tracked=[1, 2], x=7.0))
    assert table["nose"]["x"].to_dict() == {0: 7, 1: 5, 2: 7}


def test_a_saved_frame_whose_labels_a_person_has_exchanged_is_no_longer_replaced(project):
    points = project.layer(tracked=[1])
    points.data[1, 1:] = 40, 50
    points.features.loc[1, "likelihood"] = to_likelihood(np.array([0.9]), points.data[1:, 1:]).item()
    project.save(points)
    table = pd.read_hdf(path := project.folder / "CollectedData_Ada.h5")
    table.iloc[0] = np.roll(table.iloc[0], 2)
    table.to_hdf(path, key="df_with_missing", mode="w")
    table.to_csv(path.with_suffix(".csv"))
    assert project.save(project.layer(tracked=[1, 2]))["nose"]["x"].to_dict() == {1: 50, 2: 20.25}


@pytest.mark.parametrize(("edited", "other"), [(".csv", ".h5"), (".h5", ".csv")])
def test_saving_keeps_what_was_edited_in_only_one_file_of_the_table(project, edited, other):
    project.save(project.layer(by_person=[1], x=5.0))
    path = project.folder / f"CollectedData_Ada{edited}"
    write(path, [label._replace(x=9.5) for label in read_table(path).labels])
    with pytest.raises(ValueError, match="move away the one that you have not edited"):
        project.save(project.layer(by_person=[3], x=7.0))
    path.with_suffix(other).unlink()
    assert project.save(project.layer(by_person=[3], x=7.0))["nose"]["x"].to_dict() == {1: 9, 3: 7}


def test_another_trackers_points_stay_predictions_through_a_merge_unless_they_were_moved():
    features = {"label": ["nose"], "id": [""], "likelihood": [1.0]}
    own = Points([[0, 5, 5]], features=features)
    copied = pd.DataFrame(features).loc[[0, 0, 0]].assign(tracking_query_frame=0).reset_index(drop=True)
    note_predictions(found := Points([[t, 5.0 + t, 5] for t in range(3)], features=copied))
    found.data[2, 1:] = 33, 44
    data, features = apply_tracking_merge(found, own, preview=preview_tracking_merge(found, own))
    labels = labels_by_people(Points(data, features=features), Image(np.zeros((3, 64, 64))), now=())
    assert [label.frame for label in labels] == [0, 2]


def test_the_note_of_tracked_frames_of_release_0_4_is_taken_over(project):
    project.save(project.layer(by_person=[1, 2, 3], x=5.0))
    sums = {"img1.png": 32.0, "img2.png": 34.0, "img3.png": 99.0}  # a person has corrected the last
    (project.folder / "tracked_frames.json").write_text(json.dumps(sums))
    assert project.save(project.layer(tracked=[1, 3], x=7.0))["nose"]["x"].to_dict() == {1: 7, 2: 5, 3: 5}
    assert project.save(project.layer(tracked=[2, 3], x=9.0))["nose"]["x"].to_dict() == {1: 7, 2: 9, 3: 5}


@pytest.mark.parametrize("kind", ["table", "csv alone"])
def test_earlier_labels_stay_if_only_their_csv_can_be_read(project, kind):
    project.save(project.layer(by_person=[1]))
    table = pd.read_hdf(path := project.folder / "CollectedData_Ada.h5")
    path.unlink()
    if kind == "table":
        table.set_axis(map("/".join, table.index)).to_hdf(path, key="df_with_missing", format="table")
    assert project.save(project.layer(by_person=[3])).index.tolist() == [1, 3]


def test_a_table_that_lists_an_image_twice_keeps_its_first_row_and_a_copy(project):
    project.save(project.layer(by_person=[1], x=5.0))
    table = pd.read_hdf(path := project.folder / "CollectedData_Ada.h5")
    pd.concat([table, table + 1]).to_hdf(path, key="df_with_missing", mode="w")
    before = path.read_bytes()
    assert project.save(project.layer(by_person=[3], x=7.0))["nose"]["x"].to_dict() == {1: 5, 3: 7}
    assert (project.folder / "CollectedData_Ada.h5.before").read_bytes() == before


@pytest.mark.parametrize("orientation", range(2, 9))
def test_earlier_labels_of_a_turned_image_stay_where_they_are(project, orientation):
    before = project.save(project.layer(by_person=[1]))
    exif = Picture.Exif()
    exif[ExifTags.Base.Orientation] = orientation
    Picture.new("RGB", (50, 30)).save(project.folder / "img1.png", exif=exif)
    assert project.save(project.layer(by_person=[3])).loc[1].tolist() == before.loc[1].tolist()


def test_a_copy_of_the_csv_is_not_taken_for_another_scorer(project):
    project.save(project.layer(by_person=[1]))
    (project.folder / "CollectedData_Ada copy.csv").touch()
    assert project.save(project.layer(by_person=[3])).index.tolist() == [1, 3]


def test_a_frame_that_was_extracted_with_more_digits_is_not_saved_twice(project):
    project.save(project.layer(by_person=[1]))
    (project.folder / "img003.png").write_bytes((project.folder / "img1.png").read_bytes())
    project.save(project.layer(by_person=[3]))
    assert not (project.folder / "img3.png").exists()


@pytest.mark.parametrize("is_same_layer", [False, True])
def test_a_layer_removes_only_the_labels_that_it_has_saved(project, is_same_layer):
    project.save(first := project.layer(by_person=[1]))
    points = first if is_same_layer else project.layer(by_person=[1])
    points.selected_data = {1}
    points.remove_selected()
    assert np.isnan(project.save(points)["tail"]["x"][1]) == is_same_layer


def test_labels_of_the_whole_video_are_not_saved_among_cropped_images(project):
    (project.folder.parents[1] / "config.yaml").write_text(
        "video_sets:\n  clip.mp4:\n    crop: 5, 55, 5, 35\n"
    )
    Picture.new("RGB", (50, 30)).save(project.folder / "img1.png")
    with pytest.raises(ValueError, match="its images are cropped"):
        project.save(project.layer(by_person=[1]))


def test_a_crop_of_the_whole_frame_and_a_damaged_image_stop_no_save(project):
    config = project.folder.parents[1] / "config.yaml"
    config.write_text("video_sets:\n  clip.mp4:\n    crop: 0, 64, 0, 64\n")
    project.save(project.layer(by_person=[1, 2]))
    (project.folder / "img2.png").write_bytes(b"")
    assert project.save(project.layer(by_person=[3])).index.tolist() == [1, 2, 3]


def test_the_table_spells_the_folder_as_the_disk_does(project, film):
    folder = project.folder.rename(project.folder.with_name("Zoe\u0308"))
    for t in (1, 3):
        video = Image(film, metadata={"root": str(folder)})
        save_training_frames()(film=video, keypoints=project.layer(by_person=[t]))
    assert [row[1] for row in pd.read_hdf(folder / "CollectedData_Ada.h5").index] == [folder.name] * 2


def test_several_animals_are_saved_as_several_and_open_in_napari_deeplabcut(project):
    several = "true\nindividuals: [Zoe\u0308, Al, Bo]\nuniquebodyparts: [lever]\nmultianimalbodyparts"
    (project.folder.parents[1] / "config.yaml").write_text(
        CONFIG.replace("false\nbodyparts", several), "utf-8"
    )
    points = [("Al", "tail"), ("single", "lever"), ("Zoe\u0308", "nose")]
    for t in (1, 3):
        features = pd.DataFrame(points, columns=["id", "label"]).assign(likelihood=1.0)
        project.save(Points([[t, n, 9] for n in range(3)], features=features))
    _, (data, options, _) = napari_deeplabcut.get_folder_parser(str(project.folder))(str(project.folder))
    assert options["metadata"]["header"].individuals == ["Zoe\u0308", "Al", "Bo", "single"]
    shown = zip(data[:, 1], options["properties"]["id"], options["properties"]["label"], strict=True)
    assert sorted(shown) == sorted(2 * [(n, *point) for n, point in enumerate(points)])


def test_labels_that_were_saved_from_the_film_get_pictures_unless_they_are_of_this_layer(project):
    earlier = project.layer(by_person=[0, 4], tracked=[1, 2])
    napari_deeplabcut.write_hdf_napari_dlc("", *earlier.as_layer_data_tuple()[:2])
    assert project.save(project.layer(by_person=[0], tracked=[1, 2]), every=2).index.tolist() == [0, 2, 4]


def test_a_result_of_track_points_is_saved_with_its_keyframes(project):
    rows = np.array([[t, 10.0, 20.0] for t in range(4)])
    features = {"name": "nose", "track": 0, "visible": [True, True, False, True], "confidence": 0.9}
    features |= {
        "keyframe": [False, False, False, True],
        "found_frame": range(4),
        "found_y": 10.0,
        "found_x": 20.0,
    }
    result = Points(rows, features=pd.DataFrame(features))
    assert project.save(result).index.tolist() == [0, 1, 3]
    result.features = result.features.assign(name="paw")
    with pytest.raises(ValueError, match="'paw' is none of the project's bodyparts"):
        project.save(result)
