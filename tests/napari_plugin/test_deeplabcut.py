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
pytestmark = pytest.mark.usefixtures("application")


def test_it_joins_the_list_of_trackers_when_the_plugin_starts():
    AVAILABLE_TRACKERS.pop("ReTracker", None)
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda name: name == "retracker"), {"napari-deeplabcut"})
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda _: False), {"napari-svg"})
    assert "ReTracker" not in AVAILABLE_TRACKERS
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda _: False), {"napari-deeplabcut"})
    assert "ReTracker" in AVAILABLE_TRACKERS


@pytest.mark.parametrize("backward", [False, True])
def test_seen_keypoints_get_a_row_in_each_frame(film, backward):
    _join_deeplabcut(SimpleNamespace(is_disabled=lambda _: False), {"napari-deeplabcut"})
    clip = film[1:5]
    request = TrackingWorkerData(
        tracker_name="ReTracker",
        video=clip[::-1] if backward else clip,
        keypoints=np.array([[0, 20.0, 30.0], [0, 40.0, 11.5], [0, -50.0, 0.0]]),  # frame, y, x
        keypoint_features=pd.DataFrame({"label": ["nose", "tail", "outside"]}),
        keypoint_range=(11, 15),
        backward_tracking=backward,
        reference_frame_index=14 if backward else 11,
    )
    tracker = AVAILABLE_TRACKERS["ReTracker"]["class"](request)
    inputs = tracker.prepare_inputs(request)
    output = tracker.prepare_outputs(tracker.run(inputs, lambda *_: None, lambda: False), request)
    assert tracker.validate_outputs(inputs, output) == (True, "")
    rows, labels = output.keypoints, output.keypoint_features["label"]
    assert len(rows) == len(labels)
    assert set(labels) == {"nose", "tail"}
    assert set(rows[:, 0]) <= {11, 12, 13, 14}
    reference = rows[rows[:, 0] == request.reference_frame_index]
    assert np.allclose(reference[:, 1:], [[20, 30], [40, 11.5]], atol=1e-4)


def test_labelled_frames_come_into_the_project_with_their_pictures(film, tmp_path):
    folder = tmp_path / "labeled-data" / "clip"
    folder.mkdir(parents=True)
    config = tmp_path / "config.yaml"
    config.write_text(CONFIG)
    [(_, options, _)] = napari_deeplabcut.get_config_reader(str(config))(str(config))
    metadata = options["metadata"] | {"root": str(folder)}
    layer = Image(film, metadata={"root": str(folder)})

    def save(frames, every):
        rows = [[frame, 10.0 + frame, 20.25] for frame in frames for _ in range(2)]
        features = {"label": ["nose", "tail"] * len(frames), "id": "", "likelihood": 1.0, "valid": True}
        points = Points(rows, features=pd.DataFrame(features), metadata=metadata, name="CollectedData_Ada")
        save_training_frames()(film=layer, keypoints=points, every=every)
        return pd.read_hdf(folder / "CollectedData_Ada.h5")

    table = save([0, 1, 2], every=2)
    assert list(table.index) == [("labeled-data", "clip", f"img{frame}.png") for frame in (0, 2)]
    assert table["Ada"]["nose"]["y"].tolist() == [10, 12]
    table = save([4], every=1)  # others stay
    assert [name for *_, name in table.index] == ["img0.png", "img2.png", "img4.png"]
    assert sorted(path.name for path in folder.glob("*.png")) == ["img0.png", "img2.png", "img4.png"]
