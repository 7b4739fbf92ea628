"""The plugin with the real napari and napari-deeplabcut, without a window."""

import numpy as np
import pytest
import torch

pytest.importorskip("napari")

from napari.components import ViewerModel
from napari.layers import Image, Points

from retracker.media.video import read_video, write_video
from retracker.napari.films import get_film_reader
from retracker.napari.widget import TrackPoints

pytestmark = pytest.mark.usefixtures("application")


@pytest.fixture
def widget(model):
    """The widget, and a function that tracks the points of a layer from a frame on, and waits."""
    viewer = ViewerModel()
    panel = TrackPoints(viewer)
    panel._model = model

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
        return viewer.layers[-1]

    return track


def test_names_and_places_in_the_world_stay(widget, film):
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


def test_a_point_moved_by_hand_is_tracked_on_and_others_stay(widget, film):
    layer = Image(film)
    points = Points([[0, 20, 30], [0, 40, 11]], features={"name": ["a", "b"]})
    first = widget(layer, points, frame=0)
    before = first.data.copy()
    moved = before.copy()
    moved[4] += (0, 6, -5)  # "a" in frame 2
    first.data = moved
    second = widget(layer, first, frame=2)
    changed = np.abs(second.data - before).max(axis=1) > 1e-3
    assert np.allclose(second.data[4], moved[4], atol=1e-4)
    assert not changed[[0, 1, 2, 3, 5, 7, 9]].any()  # earlier frames, and all of "b"
    assert changed[[4, 6, 8]].all()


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
