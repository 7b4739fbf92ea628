"""ReTracker inside napari-deeplabcut: the contract of its trackers, and labelled frames in a project."""

from types import SimpleNamespace

import numpy as np
import pytest

pytest.importorskip("napari_deeplabcut.tracking")

import napari_deeplabcut
import pandas as pd
from napari.layers import Image, Points
from napari_deeplabcut.tracking.core.data import TrackingWorkerData
from napari_deeplabcut.tracking.core.models import AVAILABLE_TRACKERS

from retracker.media.labels.formats.napari import is_tracked, to_likelihood
from retracker.napari import _join_deeplabcut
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


def test_it_joins_the_list_of_trackers_when_the_plugin_starts():
    AVAILABLE_TRACKERS.pop("ReTracker", None)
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


def test_tracked_labels_replace_tracked_ones_but_never_those_of_a_person(project):
    project.save(project.layer(by_person=[1], tracked=[2], x=5.0))
    table = project.save(project.layer(by_person=[0], tracked=[1, 2], x=7.0))
    assert table["nose"]["x"].to_dict() == {0: 7, 1: 5, 2: 7}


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
