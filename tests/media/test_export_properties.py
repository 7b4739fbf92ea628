"""What is exported reads back with the same animals, parts, landmarks and skeleton."""

from dataclasses import replace
from itertools import combinations, product
from pathlib import Path
from tempfile import mkdtemp

import pytest
import torch
from hypothesis import example, given, settings
from hypothesis import strategies as st
from label_projects import HEIGHT, NUM_FRAMES, WIDTH, film

from retracker import TrackResult, read_labels, read_tracks
from retracker.demo.downloads import write_download
from retracker.demo.workspace import Workspace
from retracker.media.labels.formats.sleap import ONLY_TRACK
from retracker.media.labels.individuals import NO_ANIMAL, point_name
from retracker.media.labels.reading import read_queries
from retracker.media.track_formats import TRACK_FORMATS, is_installed
from retracker.study.project.clips import open_clip
from retracker.study.project.opened_tracks import open_tracks
from retracker.study.project.project_file import Project

ANIMALS = ["mouse", "mouse-2", "mouse_left", "big rat", "Zoë", "08", "=1+1", "a, b"]
PARTS = ["nose", "center", "mouse_center", "mouse", "mouse-2 tail", "left_ear", "ear", "Schnäuzchen", "-5 cm"]
LANDMARKS = ["corner a", "mouse_house", "mouse_nose", "Tür-1"]
few = settings(max_examples=max(10, settings.default.max_examples // 3))


def result_with(animals, parts, landmarks=(), edges=()):
    """Each point rests at a place of its own, and was given there."""
    points = [*product(animals, parts), *product([NO_ANIMAL], landmarks)]
    xy = torch.tensor([[1.5 + n, 2.5] for n in range(len(points))])
    return TrackResult(
        tracks=xy.expand(NUM_FRAMES, -1, -1),
        visible=torch.ones(NUM_FRAMES, len(points), dtype=torch.bool),
        size=(HEIGHT, WIDTH),
        queries=torch.column_stack([torch.zeros(len(xy)), xy]).double(),
        names=tuple(point_name(*point) if len(animals) > 1 else point[1] for point in points),
        individuals=tuple(individual for individual, _ in points),
        parts=tuple(part for _, part in points),
        edges=tuple(edges),
    )


@st.composite
def results(draw):
    def some(names, least):
        return st.lists(st.sampled_from(names), min_size=least, max_size=3, unique=True)

    animals = draw(some(ANIMALS, 0)) or [""]
    parts = draw(some(PARTS, 1))
    edges = [edge for edge in combinations(parts, 2) if draw(st.booleans())]
    return result_with(animals, parts, draw(some(LANDMARKS, 0)), edges)


def awkward(test):
    """Run a test on generated results, and on those whose names alone would mislead."""
    misleading = [
        result_with(["mouse"], ["mouse_center"]),
        result_with(["mouse"], ["center", "mouse_center"], ["mouse_house"], [("center", "mouse_center")]),
        result_with(["mouse", "mouse_left"], ["left_ear", "ear"], edges=[("left_ear", "ear")]),
        result_with(["mouse", "big rat"], ["nose"], ["mouse_nose"]),
    ]
    for result in misleading:
        test = example(result=result)(test)
    return few(given(result=results())(test))


def points_of(read):
    """The x of each individual and part, of a result or of labels."""
    xs = (read.tracks[0, :, 0] if isinstance(read, TrackResult) else read.queries[:, 1]).tolist()
    return sorted(zip(read.individuals or [""] * len(xs), read.parts or read.names, xs, strict=True))


def saved(result, kind, tmp_path):
    if not is_installed(kind):
        pytest.skip("pip install sleap-io")
    path = Path(mkdtemp(dir=tmp_path), f"cam{TRACK_FORMATS[kind].ending}")
    result.save(path)
    return path


@pytest.mark.parametrize("read", [read_tracks, read_labels, read_queries])
@awkward
def test_an_npz_keeps_points_and_skeleton(tmp_path, read, result):
    again = read(saved(result, "npz", tmp_path))
    assert (points_of(again), again.edges) == (points_of(result), result.edges)


@awkward
def test_a_csv_keeps_points_and_names(tmp_path, result):
    again = read_tracks(saved(result, "csv", tmp_path))
    assert (points_of(again), again.names) == (points_of(result), result.names)


@pytest.mark.parametrize("kind", ["deeplabcut", "h5"])
@awkward
def test_deeplabcuts_table_keeps_the_parts_and_the_individuals_of_several_animals(tmp_path, kind, result):
    expected = points_of(result)
    if len(set(result.individuals) - {NO_ANIMAL}) == 1:  # the table of one animal has no row for them
        expected = sorted(("", part, x) for _, part, x in expected)
    assert points_of(read_labels(saved(result, kind, tmp_path))) == expected


@awkward
def test_sleaps_file_keeps_points_and_skeleton(tmp_path, result):
    again = read_labels(saved(result, "slp", tmp_path))
    expected = sorted((individual or ONLY_TRACK, part, x) for individual, part, x in points_of(result))
    assert (points_of(again), again.edges) == (expected, result.edges)


@pytest.fixture(scope="module")
def video(tmp_path_factory):
    return film(tmp_path_factory.mktemp("videos") / "cam.mp4")


def edges_in_the_app(result):
    """The skeleton is part of the app's scheme, which needs a name of its own for each point."""
    return result.edges if len(set(result.names)) == len(result.names) else ()


def project_of(result, video, tmp_path):
    workspace = Workspace(Path(mkdtemp(dir=tmp_path)), "cpu")
    session = workspace.sessions[workspace.add_video(open_clip(video, video.name))]
    open_tracks(session, result, "cam.npz")
    workspace.include_skeleton(session, result.edges)
    return workspace.save({}, 2**30)[0]


@awkward
def test_the_labels_of_a_project_keep_points_and_skeleton(video, tmp_path, result):
    again = read_labels(project_of(result, video, tmp_path), video)
    assert (points_of(again), again.edges) == (points_of(result), edges_in_the_app(result))


@awkward
def test_a_project_that_is_opened_again_exports_the_same_points_and_skeleton(video, tmp_path, result):
    workspace = Workspace(Path(mkdtemp(dir=tmp_path)), "cpu")
    key, _ = workspace.open_project(Project(project_of(result, video, tmp_path), "saved"))
    again = read_tracks(write_download(workspace.sessions[key], "npz", edges=workspace.scheme.edges).path)
    assert (points_of(again), again.edges) == (points_of(result), edges_in_the_app(result))


@pytest.mark.parametrize("kind", ["npz", "csv", "deeplabcut"])
def test_points_that_were_renamed_with_replace_are_saved_under_their_new_names(tmp_path, kind):
    result = replace(result_with(["ann", "bob"], ["nose"]), names=("ann_snout", "bob_snout"))
    read = read_labels if kind == "deeplabcut" else read_tracks
    assert read(saved(result, kind, tmp_path)).parts == ("snout", "snout")
