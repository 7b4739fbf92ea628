"""Learning from a layer and detecting in one, with the real napari and a few steps on rendered beetles."""

import gc
import sys
import threading
import time
import weakref
from pathlib import Path

import numpy as np
import pytest
import torch

pytest.importorskip("napari")
sys.path.append(str(Path(__file__).parents[1] / "detection"))

from beetles import PARTS, QUICK, render, walk, write_video
from napari.components import ViewerModel
from napari.layers import Image, Points
from qtpy.QtWidgets import QApplication

from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.labels.formats.napari import to_likelihood
from retracker.napari.films import open_films
from retracker.napari.labels import SKELETON, labels_by_people
from retracker.napari.learn_widget import LearnPoints

pytestmark = pytest.mark.usefixtures("threshold")
WALK = walk(30)
FRAMES = np.array([render(animals) for animals in WALK])
ANIMALS = ("ann", "<b>bob")
NAMES = tuple(f"{animal}_{part}" for animal in ANIMALS for part in PARTS)
NOW = (0, 0, 0)


def labelled(frames):
    """A layer of napari-deeplabcut with both beetles in these frames."""
    rows = [(t, z.imag - 0.5, z.real - 0.5) for t in frames for z in WALK[t].ravel()]
    animals = np.repeat(ANIMALS, len(PARTS)).tolist()
    features = {"label": list(PARTS) * 2 * len(frames), "id": animals * len(frames), "likelihood": 1.0}
    return Points(rows, features=features)


def panel_with(film, points=None):
    panel = LearnPoints(ViewerModel())
    panel.overrides = [*QUICK, "total_steps=3"]
    layers = panel._viewer.layers

    def offer_layers(*_):  # as napari does for widgets in its window
        for box, kind in ((panel.film, Image), (panel.points, Points), (panel.keyframes, Points)):
            box.choices = [layer for layer in layers if isinstance(layer, kind)]

    layers.events.inserted.connect(offer_layers)
    layers.extend([film] if points is None else [film, points])
    return panel


def wait(panel):
    while panel.halt.enabled:
        QApplication.processEvents()
        time.sleep(0.02)


@pytest.fixture(scope="module")
def learnt(application):  # noqa: ARG001 -- widgets need it
    layer = labelled([0, 2, 4])
    layer.metadata[SKELETON] = (tuple(PARTS)[:2], ("wing", "claw"))
    panel = panel_with(Image(FRAMES[:6]), layer)
    panel.learn()
    wait(panel)
    return panel


def test_the_detector_gets_the_layers_skeleton_among_its_parts(learnt):
    assert learnt._detector().edges == (tuple(PARTS)[:2],)


@pytest.fixture
def detecting(learnt, tmp_path):
    """Another window, with the saved detector and a short film that is scaled."""
    learnt.save(tmp_path / "beetles")
    panel = panel_with(Image(FRAMES[:3], scale=(2, 0.5, 0.5)))
    panel.open(tmp_path / "beetles.safetensors")
    return panel


def detect(panel):
    panel.detect()
    wait(panel)
    return panel.points.value


@pytest.mark.parametrize("kind", ["array", "file", "stills"])
def test_labels_reach_the_learner_with_their_frames_and_neighbours(kind, tmp_path):
    film = Image(FRAMES, name="day 1.5/a", metadata={"paths": ["img0.png"] * (kind == "stills")})
    if kind == "file":
        path = str(write_video(tmp_path / "day 1.mp4", FRAMES))
        film = Image(open_films(path)[0][0])
        film._source = film.source.model_copy(update={"path": path})
    read = read_labelled_frames([labels_by_people(labelled([1, 3, 28]), film, NOW)])
    assert (read.names, read.remarks) == (NAMES, ())
    assert np.allclose([frame.points @ [1, 1j] for frame in read.frames], WALK[[1, 3, 28]], atol=1e-4)
    assert np.array_equal(read.frames[2].image, np.asarray(film.data[28]))
    places = {"array": [1, 3, 28], "file": [1, 3, 28], "stills": [None] * 3}
    assert [frame.frame for frame in read.frames] == places[kind]


def test_tracked_points_are_labels_only_on_request_and_beside_a_persons():
    given = np.array([[0, 20.0, 30], [0, 40, 11], [0, 50, 11], [1, 9, 9], [1, 5, 5]])
    likelihood = to_likelihood(np.array([0.9, 0.9, 0.2, 0.9, 0.9]), given[:, 1:])
    given[0, 1] += 2
    points = Points(given, features={"label": list("abcab"), "id": "", "likelihood": likelihood})
    assert [one.part for one in labels_by_people(points, Image(FRAMES), NOW)] == ["a"]
    assert [one.part for one in labels_by_people(points, Image(FRAMES), NOW, whole_from=0.6)] == ["a", "b"]


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({}, "has no named points"),
        ({"features": {"name": ["a", "a"]}}, "'a' occurs twice in frame 1;"),
        ({"features": {"name": ["a", "b"], "likelihood": [0.99, 0.5]}}, "has no named points"),
        ({"features": {"name": ["a", "b"]}, "name": "machinelabels-iter0"}, "holds predictions"),
    ],
)
def test_a_layer_without_usable_labels_is_refused_at_once(options, cause):
    with pytest.raises(ValueError, match=cause):
        panel_with(Image(FRAMES), Points([[1, 5, 5], [1, 9, 9]], **options)).learn()


def test_learning_shows_its_progress_its_remarks_and_the_report(learnt):
    notes = learnt.notes.native.toPlainText()
    assert learnt.bar.value == learnt.bar.max
    assert str(learnt._learnt.detector.report) in notes
    assert learnt._learnt.detector.names == NAMES
    assert learnt.picture_button.enabled and learnt._learnt.picture.is_file()


def test_a_new_widget_has_the_detector_that_was_learnt_last(learnt):
    panel = panel_with(Image(FRAMES[:3]))
    assert panel.detect_button.enabled and panel._detector().edges == learnt._detector().edges
    torch.testing.assert_close(panel._detector().net.state_dict(), learnt._detector().net.state_dict())


def test_a_damaged_detector_or_a_blocked_folder_stops_no_widget(learnt, tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.napari.learn_widget.kept_folder", lambda: tmp_path)
    (damaged := tmp_path / "detector_1.safetensors").touch()
    panel = panel_with(Image(FRAMES[:3]))
    monkeypatch.setattr("retracker.napari.learn_widget.kept_folder", lambda: damaged)
    panel._keep(learnt._detector())
    notes = panel.notes.native.toPlainText()
    assert "is empty" in notes and "Press Save" in notes


def test_the_frames_that_were_learnt_from_are_not_proposed(learnt, monkeypatch):
    monkeypatch.setattr("retracker.detection.proposals.ABSENT", -1)  # this detector has barely learnt
    panel = panel_with(Image(FRAMES[:6], name=learnt.film.value.name))
    panel._adopt(learnt._learnt)
    detect(panel)
    assert panel._proposed == [1, 3, 5]


def test_a_stopped_run_has_said_its_remarks_and_leaves_no_detector(tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.napari.learn_widget.kept_folder", lambda: tmp_path)
    points = labelled([0, 2, 4])
    points.features.loc[0, "label"] = "<i>nose"
    panel = panel_with(Image(FRAMES[:6]), points)
    panel._messages.remark.connect(lambda _: panel.halt.native.click())
    panel.learn()
    wait(panel)
    assert "seldom enough (<i>nose" in panel.notes.native.toPlainText()
    assert (panel.status.value, panel.detect_button.enabled) == ("Stopped.", False)


def test_going_on_adds_the_earlier_labels(learnt):
    panel = panel_with(Image(FRAMES[20:23], name="later"), labelled([1]))
    panel._adopt(learnt._learnt)
    panel.go_on.value = True
    panel.learn()
    wait(panel)
    earlier = learnt._learnt.detector.learnt_frames
    assert panel._learnt.detector.learnt_frames == (*earlier, "later, frame 1")


def test_a_correction_wins_over_the_detector_and_is_the_only_label(detecting):
    first = detect(detecting)
    assert first.features["label"].tolist() == list(PARTS) * 2 * 3
    moved = first.data.copy()
    moved[13, 1:] = 60.123456789, 70
    first.data = moved
    detecting.keyframes.value = first
    second = detect(detecting)
    labels = labels_by_people(second, detecting.film.value, NOW)
    assert second is not first
    assert [label[:5] for label in labels] == [("tail", 1, 70.5, 60.623456789, "<b>bob")]


def test_keyframes_of_other_points_are_refused(detecting):
    detecting._viewer.layers.append(layer := Points([[0, 5, 5]], features={"name": ["wing"]}))
    detecting.keyframes.value = layer
    with pytest.raises(ValueError, match="the detector has no wing"):
        detecting.detect()


def test_the_proposed_frames_are_shown_in_turn(detecting):
    detecting._proposed, shown = [1, 2], []
    detecting._viewer.dims.set_point(0, 0)
    for _ in range(3):
        detecting.go_to_proposed()
        shown.append(detecting._viewer.dims.current_step[0])
    assert shown == [1, 2, 1]


def test_saving_replaces_no_file_that_was_not_named(detecting, tmp_path):
    with pytest.raises(ValueError, match="exists"):
        detecting.save(tmp_path / "beetles")


def test_a_discarded_panel_is_destroyed_in_the_windows_thread():
    panel, discarded, threads = panel_with(Image(FRAMES)), panel_with(Image(FRAMES)), []
    weakref.finalize(discarded.native, lambda: threads.append(threading.current_thread()))
    del discarded
    panel._launch("Working.", gc.collect)
    wait(panel)
    assert threads == [threading.main_thread()]
