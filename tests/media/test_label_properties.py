"""Generated labels come back the same from every format, through every door."""

import csv
import importlib.util
import os
from argparse import Namespace
from itertools import product
from math import nan
from pathlib import Path
from tempfile import mkdtemp
from unicodedata import normalize
from xml.etree.ElementTree import Element, ElementTree, SubElement

import numpy as np
import pytest
import torch
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from label_projects import HEIGHT, NUM_FRAMES, WIDTH, film

from retracker import Label, Provenance, StoredVideo, TrackResult, read_labels, read_tracks
from retracker.demo.learner import labels_of
from retracker.detection.labels.reading import read_labelled_frames
from retracker.media.labels.deeplabcut_config import write_configuration
from retracker.media.labels.formats import deeplabcut, sleap
from retracker.media.labels.individuals import part_of, point_name
from retracker.media.labels.reading import read_queries
from retracker.media.sources import open_frames
from retracker.media.text_tables import escape_formula
from retracker.media.track_formats import TRACK_FORMATS, is_installed
from retracker.study.batch import one_video as command
from retracker.study.batch import points as command_points
from retracker.study.project.clips import open_clip
from retracker.study.project.opened_tracks import open_labels, open_tracks, read_upload
from retracker.study.project.project_file import Project, write_project
from retracker.study.project.session import Session

os.environ.setdefault("QT_QPA_PLATFORM", "offscreen")
ANIMALS = ["mouse1", "Zoe\u0308", "08", "=1+1", "a, b", '"Al"', "\u9f20", "<b>"]
PARTS = ["nose", "digit1_tip", "digit2_tip", "Schn\u00e4uzchen", "-5 cm", "1e3", "left;right", "#1", "it's"]
# Shrinking an example through all doors would take minutes.
few = settings(max_examples=max(5, settings.default.max_examples // 10), phases=[Phase.generate])


@pytest.fixture(scope="module")
def videos(tmp_path_factory):
    """Namesakes."""
    folder = tmp_path_factory.mktemp("videos")
    return [film(folder / f"day{day}" / "cam.mp4", row) for day, row in enumerate((12, 36))]


@st.composite
def scenes(draw):
    """For each of two videos, labels of several animals. Every point has one in frame 0."""
    animals = draw(st.lists(st.sampled_from(ANIMALS), min_size=2, max_size=3, unique=True))
    parts = draw(st.lists(st.sampled_from(PARTS), min_size=1, max_size=3, unique=True))
    position = st.tuples(st.integers(1, 4 * WIDTH - 1), st.integers(1, 4 * HEIGHT - 1))

    def label(t, animal, part):
        if t and draw(st.booleans()):
            return Label(part, t, nan, nan, animal, Provenance.HIDDEN)
        x, y = draw(position)
        return Label(part, t, x / 4, y / 4, animal)

    frames = [[0, draw(st.integers(1, NUM_FRAMES - 1))] for _ in range(2)]
    return [[label(*point) for point in product(own, animals, parts)] for own in frames]


def placed(labels):
    return [label for label in labels if label.provenance is Provenance.PLACED]


def facts(labels):
    return {
        (normalize("NFC", one.individual or ""), one.part, one.frame, one.x, one.y) for one in placed(labels)
    }


def write_csv(path, rows):
    with path.open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows(rows)
    return path


# Formats: each writes the labels of a video into a folder, and returns what users would give.


def as_deeplabcut(labels, video, folder, ending=".csv"):
    named = [label._replace(image=f"labeled-data/cam/img{label.frame}.png") for label in labels]
    deeplabcut.write(folder / "labeled-data" / "cam" / f"CollectedData_retracker{ending}", named)
    animals, parts = (
        list(dict.fromkeys(names))
        for names in zip(*((one.individual, one.part) for one in labels), strict=True)
    )
    write_configuration(folder, [StoredVideo.at(str(video), (HEIGHT, WIDTH))], animals, parts)
    return folder


def as_deeplabcut_h5(labels, video, folder):
    return as_deeplabcut(labels, video, folder, ".h5")


def as_sleap(labels, video, folder):
    sleap.write(folder / "labels.slp", [label._replace(video=StoredVideo.of(video)) for label in labels])
    return folder / "labels.slp"


def as_table(labels, _video, folder):
    rows = [(*one[1:4], escape_formula(one.individual), escape_formula(one.part)) for one in placed(labels)]
    return write_csv(folder / "table.csv", [("t", "x", "y", "individual", "name"), *rows])


def as_napari(labels, _video, folder):
    rows = [(0, one.frame, one.y - 0.5, one.x - 0.5, one.part, one.individual, 1.0) for one in placed(labels)]
    header = "index", "axis-0", "axis-1", "axis-2", "label", "id", "likelihood"
    return write_csv(folder / "layer.csv", [header, *rows])


def as_result(labels, video, folder):
    """The .npz of a run, whose keyframes they are."""
    keyframes, names = commands_keyframes(as_table(labels, video, folder), video)
    confidence = torch.ones(NUM_FRAMES, keyframes.num_points)
    TrackResult(
        tracks=torch.ones(*confidence.shape, 2),
        visible=confidence > 0,
        confidence=confidence,
        queries=keyframes.first_queries(),
        keyframes=keyframes.table(),
        names=names.points,
        individuals=names.individuals,
    ).save(folder / "result.npz")
    return folder / "result.npz"


def session_with(source, video, folder):
    session = Session(open_clip(video, video.name), folder)
    if source.suffix == ".npz":
        open_tracks(session, read_tracks(source), source.name)
    else:
        open_labels(session, read_upload(source, session.clip))
    return session


def as_project(labels, video, folder, write=as_table):
    """Saved, opened, and saved again."""
    session = session_with(write(labels, video, folder), video, folder)
    session.work, _ = Project(write_project(session, {}, 0)[0], "saved").work_on(session.clip)
    return write_project(session, {}, 2**30)[0]


FORMATS = [as_deeplabcut, as_deeplabcut_h5, as_sleap, as_table, as_napari, as_project, as_result]


# Fiji and Tracker cannot state individuals: they get the names of the points, and of one animal's parts.


def as_selections(labels, _video, folder):
    roifile = pytest.importorskip("roifile", reason="pip install roifile")
    selections = []
    for label in labels:
        roi = roifile.ImagejRoi.frompoints(np.array([label[2:4]], np.float32) - 0.5, name=label.part)
        roi.roitype, roi.position = roifile.ROI_TYPE.POINT, label.frame + 1
        selections.append(roi)
    roifile.roiwrite(folder / "RoiSet.zip", selections, name=[f"{n}.roi" for n in range(len(labels))])
    return folder / "RoiSet.zip"


def as_fijis_results(labels, _video, folder):
    rows = [(1, one.part, one.x - 0.5, one.y - 0.5, one.frame + 1) for one in labels]
    return write_csv(folder / "Results.csv", [(" ", "Name", "X", "Y", "Slice"), *rows])


def as_tracker(labels, _video, folder):
    panel = Element("object", {"class": "osp.TrackerPanel"})
    for part in dict.fromkeys(label.part for label in labels):
        mass = SubElement(panel, "object", {"class": "osp.PointMass"})
        SubElement(mass, "property", name="name").text = part
        marks = SubElement(mass, "property", name="framedata")
        for label in (one for one in labels if one.part == part):
            mark = SubElement(SubElement(marks, "property", name=f"[{label.frame}]"), "object")
            for axis in "xy":
                SubElement(mark, "property", name=axis).text = str(getattr(label, axis))
    ElementTree(panel).write(folder / "cam.trk", encoding="utf-8", xml_declaration=True)
    return folder / "cam.trk"


# Doors: each returns the labels that it gets from a source.


def from_rows(rows, names, individuals):
    return [
        Label(part_of(name, animal), t, x, y, animal)
        for (t, x, y), name, animal in zip(rows, names, individuals or [""] * len(rows), strict=True)
    ]


def learnt(sources, video=None):
    """By video."""
    read = read_labelled_frames(sources, video)
    by_video = {}
    for frame in read.frames:
        points = zip(product(read.individuals, read.parts), frame.points.reshape(-1, 2).tolist(), strict=True)
        own = [
            Label(part, frame.frame, *xy, animal) for (animal, part), xy in points if np.isfinite(xy).all()
        ]
        by_video.setdefault(frame.video, []).extend(own)
    return by_video


def by_learn(source, video, _folder):
    [labels] = learnt([source], video).values()
    return labels


def commands_keyframes(source, video):
    frames, args = open_frames(video), Namespace(queries=source, names=None, rows_of=())
    return command_points.join(args, *command.chosen_queries(args, frames), frames)


def by_track(source, video, _folder):
    keyframes, names = commands_keyframes(source, video)
    columns = keyframes.point.tolist()
    of_rows = (own and [own[n] for n in columns] for own in (names.points, names.individuals))
    return from_rows(keyframes.table()[:, 1:].tolist(), *of_rows)


def by_python(source, video, _folder):
    """``read_labels`` takes no plain table: that is what ``track`` takes as it is."""
    labels = read_queries(source) if source.name == "table.csv" else read_labels(source, video)
    return from_rows(labels.queries.tolist(), labels.names, labels.individuals)


def by_browser(source, video, folder):
    return by_learn(labels_of(session_with(source, video, folder), folder), None, folder)


def by_napari(source, video, folder):
    from napari.layers import Image  # noqa: PLC0415 -- it is optional

    from retracker.napari import labels  # noqa: PLC0415

    image = Image(np.stack([frame.permute(1, 2, 0).numpy() for frame in open_frames(video)]), rgb=True)
    layer = labels.open_labels()(film=image, file=source)
    return by_learn(labels.labels_by_people(layer, image, (0, 0, 0)), None, folder)


DOORS = [by_learn, by_track, by_python, by_browser]
if importlib.util.find_spec("napari"):
    DOORS.append(by_napari)


@pytest.mark.parametrize("write", FORMATS)
@few
@given(scene=scenes())
def test_every_door_gets_the_labels_of_every_format(videos, tmp_path, write, scene):
    if write is as_sleap:
        pytest.importorskip("sleap_io", reason="pip install sleap-io")
    folder = Path(mkdtemp(dir=tmp_path))
    source = write(scene[0], videos[0], folder)
    for door in DOORS:
        assert facts(door(source, videos[0], folder)) == facts(scene[0]), door.__name__


@pytest.mark.parametrize("write", [as_selections, as_fijis_results, as_tracker])
@few
@given(scene=scenes())
def test_every_door_gets_the_labels_of_formats_without_individuals(videos, tmp_path, write, scene):
    folder, animal = Path(mkdtemp(dir=tmp_path)), scene[0][0].individual
    own = [label._replace(individual=None) for label in placed(scene[0]) if label.individual == animal]
    own += [Label("wrist", 0, 5, 6)]  # without it, digit1_tip and digit2_tip are taken for two animals
    source = write(own, videos[0], folder)
    for door in DOORS:
        assert facts(door(source, videos[0], folder)) == facts(own), door.__name__


def as_predictions(labels, _video, folder, ending="_deeplabcut.csv"):
    result_of(labels).save(folder / f"cam{ending}")
    return folder / f"cam{ending}"


@pytest.mark.parametrize("ending", ["_deeplabcut.csv", "_deeplabcut.h5", ".slp", ".retracker"])
@few
@given(scene=scenes())
def test_no_door_makes_labels_of_predictions(videos, tmp_path, ending, scene):
    if ending == ".slp":
        pytest.importorskip("sleap_io", reason="pip install sleap-io")
    video, folder = videos[0], Path(mkdtemp(dir=tmp_path))
    if ending == ".retracker":
        source = as_project(scene[0], video, folder, as_predictions)
    else:
        source = as_predictions(scene[0], video, folder, ending)
    keyframes, names = commands_keyframes(source, video)
    assert names.predicted.tolist() == keyframes.table()[:, 1:].tolist()
    with pytest.raises(ValueError, match="predictions are left out"):
        by_learn(source, video, folder)
    assert labels_of(session_with(source, video, folder), folder) == []


@pytest.mark.parametrize("write", [None, as_deeplabcut, as_sleap, as_project])
@few
@given(scene=scenes())
def test_namesakes_keep_their_own_labels_and_their_frames_get_distinct_names(videos, tmp_path, write, scene):
    if write is as_sleap:
        pytest.importorskip("sleap_io", reason="pip install sleap-io")
    pairs = list(zip(scene, videos, strict=True))
    if write is None:
        sources = [[one._replace(video=StoredVideo.of(video)) for labels, video in pairs for one in labels]]
    else:
        sources = [write(labels, video, Path(mkdtemp(dir=tmp_path))) for labels, video in pairs]
    assert list(map(facts, learnt(sources).values())) == list(map(facts, scene))
    names = [frame.name for frame in read_labelled_frames(sources).frames]
    assert len(set(names)) == len(names)


def result_of(labels):
    """Tracks of two frames, which are hidden where the labels are."""
    first = labels[: len(labels) // 2]
    xy = torch.tensor([label[2:4] for label in labels]).view(2, -1, 2)
    visible = xy.isfinite().all(-1)
    individuals = tuple(normalize("NFC", label.individual) for label in first)
    names = tuple(map(point_name, individuals, [label.part for label in first], strict=True))
    return TrackResult(
        tracks=xy.nan_to_num(1.0),
        visible=visible,
        confidence=0.25 + 0.5 * visible,
        names=names,
        individuals=individuals,
    )


@pytest.mark.parametrize("kind", ["npz", "csv", "deeplabcut", "h5", "slp"])
@few
@given(scene=scenes())
def test_saved_tracks_keep_their_individuals(tmp_path, kind, scene):
    if not is_installed(kind):
        pytest.skip("pip install sleap-io")
    result, path = result_of(scene[0]), Path(mkdtemp(dir=tmp_path), f"cam{TRACK_FORMATS[kind].ending}")
    result.save(path)
    read = read_tracks(path) if kind in ("npz", "csv") else read_labels(path)
    assert (read.names, read.individuals) == (result.names, result.individuals)
    first = read.tracks[0] if kind in ("npz", "csv") else read.queries[:, 1:]
    assert first.tolist() == result.tracks[0].tolist()


@pytest.mark.parametrize("kind", ["deeplabcut", "h5", "slp"])
def test_movement_opens_several_animals_as_several(tmp_path, kind):
    load = pytest.importorskip("movement.io.load_poses", reason="pip install movement")
    points = list(product(("Zo\u00eb", "Al"), ("tail", "nose")))[:-1]  # Al's nose is not tracked
    labels = [
        Label(part, t, n + 0.5, t + 0.5, animal) for t in (0, 1) for n, (animal, part) in enumerate(points)
    ]
    path = tmp_path / f"cam{TRACK_FORMATS[kind].ending}"
    result_of(labels).save(path)
    poses = (load.from_sleap_file if kind == "slp" else load.from_dlc_file)(path)
    assert poses["individual"].values.tolist() == ["Zo\u00eb", "Al"]
    assert poses["position"].sel(individual="Al", keypoint="tail").values.tolist() == [[2, 0], [2, 1]]
