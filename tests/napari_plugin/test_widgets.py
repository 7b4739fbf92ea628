"""The plugin with the real napari and napari-deeplabcut, without a window."""

from itertools import count

import numpy as np
import pytest
import torch

pytest.importorskip("napari")

import pandas as pd
from napari.components import ViewerModel
from napari.layers import Image, Points
from napari_builtins.io import csv_to_layer_data, napari_write_points

from retracker.media.labels.formats.napari import to_likelihood
from retracker.media.labels.reading import read_labels
from retracker.media.video import read_video
from retracker.media.video_writer import write_video
from retracker.napari.confidence import CHECK, ConfidenceThreshold
from retracker.napari.films import get_film_reader
from retracker.napari.widget import TrackPoints

pytestmark = pytest.mark.usefixtures("threshold")


@pytest.fixture
def widget(model, monkeypatch):
    """The widget, and a function that tracks the points of a layer from a frame on, and waits."""
    monkeypatch.setattr(CHECK, "value", value=False)  # it more than doubles the time
    viewer = ViewerModel()
    panel = TrackPoints(viewer)
    panel._models["tiny"] = model

    def offer_layers(*_):  # as napari does for widgets in its window
        for box, kind in ((panel.film, Image), (panel.points, Points)):
            box.choices = [layer for layer in viewer.layers if isinstance(layer, kind)]

    viewer.layers.events.inserted.connect(offer_layers)

    def track(film, points, frame, direction="forward"):
        for box, layer in ((panel.film, film), (panel.points, points)):
            if layer not in viewer.layers:
                viewer.layers.append(layer)
            box.value = layer
        panel.direction.value = direction
        viewer.dims.set_point(0, film.data_to_world((frame, 0, 0))[0])
        job = panel._job()
        panel._show(job, panel._run(job))
        return panel.points.value

    track.panel = panel
    return track


def row_of(result, name, frame):
    [row] = np.flatnonzero((result.features["name"] == name) & (result.data[:, 0] == frame))
    return row


def drag(result, name, frame, by):
    data = result.data.copy()
    data[row_of(result, name, frame), 1:] += by
    result.data = data


def keyframes(result):
    rows = np.flatnonzero(result.features["keyframe"])
    return sorted((result.features["name"][row], int(result.data[row, 0])) for row in rows)


@pytest.fixture
def tracked(widget, film):
    """A film's layer, and the result of two points that were given in its first frame."""
    layer = Image(film, scale=(1, 0.5, 0.5), translate=(0, 3, 7))
    points = Points([[0, 20.123456789, 30], [0, 40, 11]], features={"name": ["a", "b"]})
    points.scale, points.translate = layer.scale, layer.translate
    return layer, widget(layer, points, frame=0)


def test_a_feature_individual_keeps_the_namesakes_of_two_animals_apart(widget, film):
    features = {"name": ["nose"] * 4, "individual": ["ann", "bob"] * 2}
    points = Points([[t, 20, x] for t in (0, 3) for x in (10, 40)], features=features)
    assert keyframes(widget(Image(film), points, frame=0)) == [("nose", t) for t in (0, 0, 3, 3)]


def test_names_and_places_in_the_world_stay(widget, film):
    widget.panel.check.value = True
    layer = Image(film, scale=(2, 0.5, 0.5), translate=(0, 100, 7))
    given = np.array([[1.0, 20.0, 30.0], [1.0, 40.0, 11.5], [3.0, 5.0, 5.0]])  # px of the film
    world = np.array([layer.data_to_world(point) for point in given])
    points = Points(world, features={"label": ["nose", "tail", "later"]})
    result = widget(layer, points, frame=1, direction="both ways")
    assert result.data[:, 0].tolist() == np.repeat(np.arange(5), 2).tolist()
    assert result.features["label"].tolist() == ["nose", "tail"] * 5
    assert np.allclose(result.data[2:4], given[:2], atol=1e-4)
    assert np.allclose([result.data_to_world(point) for point in result.data[2:4]], world[:2], atol=1e-4)
    assert {"confidence", "visible"} <= set(result.features)


def test_labels_come_back_to_the_bit(tracked):
    _, result = tracked
    assert result.data[:2].tolist() == [[0, 20.123456789, 30], [0, 40, 11]]


def test_labels_of_one_name_are_keyframes_and_a_copied_name_is_numbered(widget, film):
    given = [[0, 20.1, 30], [3, 25.7, 33.3], [0, 40, 11], [0, 9, 50]]
    points = Points(given, features={"name": ["\u00e4", "a\u0308", "b", "b"]})
    result = widget(Image(film), points, frame=0)
    assert result.features["name"].tolist() == ["\u00e4", "b", "b_2"] * 5
    assert result.data[row_of(result, "\u00e4", 3)].tolist() == given[1]
    assert keyframes(result) == [("b", 0), ("b_2", 0), ("\u00e4", 0), ("\u00e4", 3)]


def test_of_deeplabcuts_labels_those_of_a_person_are_keyframes_of_their_animal(widget, film):
    given = np.array([[0, 20.0, 30], [0, 40, 11], [2, 9, 9], [3, 41, 12]])
    likelihood = np.where([0, 0, 1, 0], to_likelihood(np.full(4, 0.9), given[:, 1:]), 1.0)
    features = {"label": ["nose"] * 4, "id": ["a", "b", "a", "b"], "likelihood": likelihood}
    result = widget(Image(film), Points(given, features=features), frame=0)
    assert result.features["label"].tolist() == ["nose"] * 10
    assert result.features["id"].tolist() == ["a", "b"] * 5
    assert result.data[result.features["keyframe"]].tolist() == given[[0, 1, 3]].tolist()


def test_imported_predictions_start_tracks_and_are_no_keyframes(widget, film):
    features = {"name": ["a", "a"], "likelihood": [0.9, 0.8]}
    result = widget(Image(film), Points([[0, 20, 30], [3, 9, 9]], features=features), frame=0)
    assert (len(result.data), result.data[0].tolist(), keyframes(result)) == (5, [0, 20, 30], [])


def test_a_correction_is_a_keyframe_that_also_changes_the_frames_before_it(widget, tracked):
    layer, result = tracked
    before = result.data.copy()
    drag(result, "a", 2, (1, -1))
    moved = result.data[4].tolist()
    assert widget(layer, result, frame=0) is result  # wherever the slider stands
    assert result.data[4].tolist() == moved
    assert np.flatnonzero((result.data != before).any(axis=1)).tolist() == [2, 4, 6, 8]  # "a" from frame 1 on
    assert keyframes(result) == [("a", 0), ("a", 2), ("b", 0)]


def test_a_correction_is_tracked_only_as_far_as_the_keyframes_around_it(widget, tracked):
    layer, result = tracked
    drag(result, "a", 2, (1, -1))
    widget(layer, result, frame=2)
    drag(result, "a", 3, (1, 1))
    assert [task.frames for task in widget.panel._job().tasks] == [range(2, 5)]


def test_a_correction_that_was_stopped_is_still_to_be_tracked(widget, tracked):
    layer, result = tracked
    drag(result, "a", 3, (5, 5))
    calls = count()
    widget.panel._halted = lambda: next(calls) > 0
    widget(layer, result, frame=3)
    [task] = widget.panel._job().tasks
    assert (task.frames, task.queries["frame"].tolist()) == (range(5), [0, 3])


def test_tracking_on_makes_no_keyframes_of_tracked_points(widget, film):
    layer = Image(film)
    widget.panel.frames.value = 2
    result = widget(layer, Points([[0, 20, 30]], features={"name": ["a"]}), frame=0)
    before = result.data.copy()
    widget(layer, result, frame=2)
    assert result.data[:, 0].tolist() == [0, 1, 2, 3, 4]
    assert result.data[:3].tolist() == before.tolist()
    assert keyframes(result) == [("a", 0)]


@pytest.mark.parametrize("selected", [set(), {0}])
def test_an_added_point_gets_a_name_of_its_own(widget, tracked, selected):
    layer, result = tracked
    result.selected_data = selected
    result.add([2, 50.0, 50.0])
    assert result.text.values[-1] == "point2"
    result.add([3, 10.0, 50.0])
    widget(layer, result, frame=2)
    assert result.features["name"].value_counts().to_dict() == {"a": 5, "b": 5, "point2": 3, "point3": 2}
    assert result.features.groupby("track")["name"].nunique().tolist() == [1] * 4


def test_points_below_the_threshold_are_rings_without_a_name_until_they_are_moved(tracked):
    _, result = tracked
    ConfidenceThreshold().min_confidence.value = 1.0
    assert result.features["accepted"].tolist() == [True] * 2 + [False] * 8
    assert result.text.values.tolist() == ["a", "b"] + [""] * 8
    assert [str(symbol) for symbol in result.symbol] == ["disc"] * 2 + ["ring"] * 8
    drag(result, "b", 1, (1, 1))
    assert (result.text.values[3], str(result.symbol[3])) == ("b", "disc")


def test_a_result_that_is_saved_and_opened_again_is_corrected_alike(widget, tracked, tmp_path):
    layer, result = tracked
    drag(result, "b", 3, (2, 0))  # not tracked so far
    path = napari_write_points(str(tmp_path / "result.csv"), *result.as_layer_data_tuple()[:2])
    assert read_labels(path).queries[:, 0].tolist() == [0, 0, 3]
    data, options, _ = csv_to_layer_data(path)
    opened = Points(data, **options)
    for points in (result, opened):
        drag(points, "a", 2, (1, -1))
        widget(layer, points, frame=2)
    assert opened.data.tolist() == result.data.tolist()
    assert opened.text.values.tolist() == result.text.values.tolist()
    assert keyframes(opened) == keyframes(result) == [("a", 0), ("a", 2), ("b", 0), ("b", 3)]
    assert opened.data_to_world(opened.data[0]) == result.data_to_world(result.data[0])


def test_a_second_panel_does_not_redraw_the_paths_while_they_are_added(widget, tracked):
    viewer = widget.panel._viewer
    other = TrackPoints(viewer)
    layer, result = tracked
    other.film.choices = [layer]
    viewer.layers.events.inserted.connect(lambda _: setattr(other.points, "choices", [result]))
    widget.panel._redraw()
    assert [one.name for one in viewer.layers].count(f"{result.name}: paths") == 1


def test_a_result_without_the_feature_keyframe_can_be_corrected(widget, film):
    features = {"name": "a", "track": 0, "visible": "True", "confidence": 0.9}
    features |= {"found_y": [np.nan, 21, 22], "found_x": [np.nan, 30, 30]}
    opened = Points([[0, 20, 30], [1, 21, 30], [2, 25, 31]], features=pd.DataFrame(features))
    assert keyframes(widget(Image(film), opened, frame=2)) == [("a", 0), ("a", 2)]


def test_nothing_to_track_is_said_in_one_sentence(widget, film):
    with pytest.raises(ValueError, match="has no points in frame 3"):
        widget(Image(film), Points([[0, 1, 1]]), frame=3)
    with pytest.raises(ValueError, match="got 4 axes"):
        widget(Image(np.zeros((3, 2, 8, 8))), Points([[0, 1, 1]]), frame=0)


def test_films_open_frame_by_frame(film, tmp_path):
    path = str(tmp_path / "clip.mp4")
    write_video(path, torch.from_numpy(film).permute(0, 3, 1, 2), fps=25)
    [(frames, options, kind)] = get_film_reader(path)(path)
    assert (frames.shape, frames.dtype, kind) == (film.shape, film.dtype, "image")
    assert options["name"] == "clip"
    expected, _ = read_video(path)
    assert np.array_equal(np.asarray(frames[3]), expected[3].permute(1, 2, 0).numpy())
