"""Labels on their way into layers and back, and who counts as having placed them."""

import json
from math import nan
from types import SimpleNamespace

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

pytest.importorskip("napari")

from napari.components import LayerList
from napari.layers import Image, Points
from napari_builtins.io import csv_to_layer_data, napari_write_points

from retracker.media.labels import formats
from retracker.media.labels.formats.napari import to_likelihood
from retracker.media.labels.records import Label, LabelFile, LabelFormat, LabelledVideo, Provenance
from retracker.napari import _watch_predictions
from retracker.napari.labels import labels_by_people, labels_of, layer_of, open_labels, skeleton_of
from retracker.napari.predictions import watch

PLACED, PREDICTED, REJECTED, HIDDEN, *_ = Provenance
ANIMALS = ["mouse1", "Zo\u00eb", "08", "a, b", '"Al"', "\u9f20", "<b>", "single", ""]
PARTS = ["nose", "mouse1_nose", "Schn\u00e4uzchen", "-5 cm", "1e3", "nan", "{id}", "left;right", "it's", ""]
RESULT_OF_0_4 = """\
index,axis-0,axis-1,axis-2,label,id,likelihood,keyframe,confidence,track,found_frame,found_y,found_x,visible,accepted
0,0.0,20.0,30.0,nose,ann,1.0,True,1.0,0,0,20.0,30.0,True,True
1,1.0,21.0,31.0,nose,ann,1.0,False,0.75,0,1,21.0,31.0,True,True
2,2.0,22.0,32.0,nose,ann,1.0,False,0.25,0,2,22.0,32.0,False,False
3,3.0,40.0,33.0,nose,ann,1.0,False,0.75,0,3,23.0,33.0,True,True
"""


@pytest.fixture(scope="module")
def film():
    return Image(np.zeros((5, 48, 64), np.uint8), scale=(2, 0.3, 0.3), translate=(0, 7, -100))


@st.composite
def scenes(draw):
    """Labels of several animals, or of a source that states none."""
    animals = st.sampled_from(ANIMALS) if draw(st.booleans()) else st.none()
    points = st.tuples(st.sampled_from(PARTS), st.integers(0, 4), animals)
    labels = []
    for part, t, animal in draw(st.lists(points, max_size=12, unique=True)):
        provenance = draw(st.sampled_from(Provenance))
        x, y = (nan, nan) if provenance is HIDDEN else (draw(st.integers(0, 383)) / 8 for _ in "xy")
        confidence = draw(st.sampled_from([0.0, 0.6, 1.0])) if provenance is PREDICTED else nan
        labels.append(Label(part, t, x, y, animal, provenance, confidence))
    return labels


def facts(labels):
    return [(*label[:6], str(label.confidence)) for label in labels]


def saved_and_read(layer, folder):
    path = folder / "layer.csv"
    napari_write_points(str(path), *layer.as_layer_data_tuple()[:2])
    return list(formats.read_label_file(path, LabelledVideo(None)).labels)


@given(scene=scenes())
def test_labels_come_back_from_a_layer_and_from_its_file_and_a_moved_one_is_placed(film, tmp_path, scene):
    shown = [label for label in scene if label.provenance in (PLACED, PREDICTED)]
    layer = layer_of(scene, film, "labels")
    assert facts(labels_of(layer, film, now=())) == facts(shown)
    if shown:
        layer.data[0, 2] += 1
        shown[0] = shown[0]._replace(x=shown[0].x + 1, provenance=PLACED, confidence=nan)
        assert facts(labels_of(layer, film, now=())) == facts(shown)
        assert facts(saved_and_read(layer, tmp_path)) == facts(shown)


def test_a_result_of_release_0_4_opens_whole(film, tmp_path):
    (path := tmp_path / "result.csv").write_text(RESULT_OF_0_4)
    data, options, _ = csv_to_layer_data(path)
    assert facts(labels_of(Points(data, **options), film, now=())) == [
        ("nose", 0, 30.5, 20.5, "ann", PLACED, "nan"),
        ("nose", 1, 31.5, 21.5, "ann", PREDICTED, "0.75"),
        ("nose", 2, 32.5, 22.5, "ann", HIDDEN, "0.25"),
        ("nose", 3, 33.5, 40.5, "ann", PLACED, "nan"),
    ]


def test_a_row_of_totals_below_a_saved_layer_is_refused(tmp_path):
    (path := tmp_path / "result.csv").write_text(f"{RESULT_OF_0_4}Total,6,103,126,,,4,,2.75,0,6,86,126,,\n")
    with pytest.raises(ValueError, match="line 6: expected a number in column index, got 'Total'"):
        formats.read_label_file(path, LabelledVideo(None))


OURS = to_likelihood(np.array([0.9]), np.array([[5.0, 6.0]])).item()


@pytest.mark.parametrize(
    "features",
    [
        {"likelihood": [1.0, 0.9, 0.1]},
        {"likelihood": [1.0, OURS, float(np.float32(0.91235))]},  # the last looks like one with a checksum
        {"likelihood": 1.0, "tracking_query_frame": 0},
    ],
    ids=["imported", "imported beside ours", "of another tracker"],
)
def test_other_programs_predictions_stay_predictions_in_a_layer_and_in_its_file(features, tmp_path):
    layer = Points([[t, 5, 6] for t in range(3)], features={"label": ["nose"] * 3, "id": "", **features})
    for labels in (labels_of(layer, Image(np.zeros((5, 9, 9))), now=()), saved_and_read(layer, tmp_path)):
        assert [label.provenance for label in labels] == [PLACED, PREDICTED, PREDICTED]


@pytest.mark.parametrize(
    "options",
    [
        {"features": {"likelihood": np.float32([1.0, 0.9, 0.1])}},
        {"features": {"likelihood": [1.0, 2 / 3, 0.12345678901234]}},
        {"features": {"likelihood": 1.0, "tracking_query_frame": 0}},
        {"features": {"likelihood": [1.0, 1.0, 0.9]}, "name": "machinelabels-iter0"},
    ],
    ids=["imported", "with all digits", "of another tracker", "of a file of predictions"],
)
def test_another_programs_prediction_is_a_label_once_it_is_moved(options, tmp_path):
    film, layers = Image(np.zeros((5, 9, 9))), LayerList()
    watch(layers)
    features = {"label": ["nose"] * 3, "id": "", **options["features"]}
    layers.append(layer := Points([[t, 5.0, 6] for t in range(3)], **options | {"features": features}))
    np.testing.assert_allclose(layer.features["likelihood"], features["likelihood"], atol=1e-4)
    layer.data[2, 1] += 1
    watch(layers)  # as a second widget does
    for labels in (labels_of(layer, film, now=()), saved_and_read(layer, tmp_path)):
        assert [label.provenance for label in labels[1:]] == [PREDICTED, PLACED]
    layer.data[:, 2] += 1
    assert len(labels_by_people(layer, film, now=())) == 3


@pytest.mark.parametrize("likelihood", [0.7, 0.7123000123456])
def test_a_point_that_is_added_to_predictions_is_a_label_and_leaves_the_moved_ones_labels(likelihood):
    watch(layers := LayerList())
    features = {"label": ["nose"] * 2, "id": "", "likelihood": [likelihood] * 2}
    layers.append(layer := Points([[t, 5.0, 6] for t in range(2)], features=features))
    layer.data[0, 1] += 1
    layer.add([4, 2, 2])
    assert [label.frame for label in labels_by_people(layer, Image(np.zeros((5, 9, 9))), now=())] == [0, 4]


@pytest.mark.parametrize(("plugin", "count"), [("napari-deeplabcut", 1), ("retracker", 1), ("napari-svg", 0)])
def test_moves_are_noticed_from_the_start_of_either_plugin(monkeypatch, plugin, count):
    viewer = SimpleNamespace(layers=LayerList())
    monkeypatch.setattr("napari.current_viewer", lambda: viewer)
    _watch_predictions(SimpleNamespace(is_disabled=lambda _: False), {plugin})
    viewer.layers.append(layer := Points([[0, 5.0, 6]], features={"label": ["nose"], "likelihood": 0.9}))
    layer.data[0, 1] += 1
    assert len(labels_by_people(layer, Image(np.zeros((5, 9, 9))), now=())) == count


def test_a_tracker_that_copies_the_likelihood_of_a_prediction_has_moved_nothing():
    features = {"label": ["nose"] * 3, "id": "", "likelihood": OURS, "tracking_query_frame": 0}
    layer = Points([[t, 5 + t, 6] for t in range(3)], features=features)
    assert labels_by_people(layer, Image(np.zeros((5, 9, 9))), now=()) == []


@pytest.mark.usefixtures("application")
def test_a_format_that_is_added_opens_without_a_word_in_the_plugin(film, tmp_path, monkeypatch):
    def read(path, _video):
        return LabelFile("Beetles", [Label(*mark) for mark in json.loads(path.read_bytes())])

    monkeypatch.setattr(formats, "FORMATS", (*formats.FORMATS, LabelFormat(endings=(".beetles",), read=read)))
    marks = [["head", 1, 9.0, 8.0, "ann"], ["head", 1, 20.0, 8.0, "bob"]]
    (path := tmp_path / "day.beetles").write_text(json.dumps(marks))
    layer = open_labels()(film=film, file=path)
    assert [list(label[:5]) for label in labels_of(layer, film, now=())] == marks


@pytest.mark.usefixtures("application")
def test_a_layer_keeps_the_skeleton_of_its_file(film, tmp_path):
    np.savez(tmp_path / "q.npz", queries=[[0, 5, 6], [0, 7, 8]], names=["a", "b"], edges=[["a", "b"]])
    assert skeleton_of(open_labels()(film=film, file=tmp_path / "q.npz"), film) == (("a", "b"),)


def test_a_layer_of_napari_deeplabcut_has_the_skeleton_of_its_project(film, tmp_path):
    (tmp_path / "config.yaml").write_text("skeleton: [[nose, tail]]")
    layer = Points(ndim=3, metadata={"root": str(tmp_path / "labeled-data" / "walk")})
    assert skeleton_of(layer, film) == (("nose", "tail"),)
