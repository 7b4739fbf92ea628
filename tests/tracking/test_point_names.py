"""Names, individuals, parts and the skeleton on their way from labels into a result."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from retracker import TrackResult, measure, read_tracks, track
from retracker.media.labels.queries import Labels, read_plain_queries

VIDEO = torch.zeros(2, 3, 32, 32, dtype=torch.uint8)
MOUSE = Labels(
    queries=torch.tensor([[0, 5, 5], [0, 9, 9], [1, 5, 6]], dtype=torch.float64),
    names=("center", "mouse_center", "center"),
    size=None,
    description="",
    individuals=("mouse",) * 3,
    parts=("center", "mouse_center", "center"),
    edges=(("center", "mouse_center"),),
)
RESULT = TrackResult(
    tracks=torch.ones(2, 1, 2),
    visible=torch.ones(2, 1, dtype=torch.bool),
    size=(32, 32),
    names=("mouse_center",),
    individuals=("mouse",),
    parts=("mouse_center",),
)


def test_a_result_has_the_parts_and_the_skeleton_of_its_labels(net):
    result = track(net, VIDEO, MOUSE)
    assert (result.parts, result.edges) == (("center", "mouse_center"), MOUSE.edges)


def test_the_skeleton_joins_the_same_points_under_other_names(net):
    result = track(net, VIDEO, MOUSE, names=["head", "back", "head"])
    assert (result.parts, result.edges) == (("head", "back"), (("head", "back"),))


def test_queries_of_two_animals_are_two_points_although_they_share_a_name(net):
    result = track(net, VIDEO, [[0, 5, 5], [1, 9, 9]], names=["nose", "nose"], individuals=["ann", "bob"])
    assert (result.individuals, result.parts) == (("ann", "bob"), ("nose", "nose"))


def test_a_query_without_an_individual_is_of_the_animal_that_has_its_name(net):
    result = track(net, VIDEO, [[0, 5, 5], [1, 9, 9]], names=["nose", "nose"], individuals=["ann", ""])
    assert result.individuals == ("ann",)


@pytest.mark.parametrize("record", [MOUSE, RESULT], ids=["labels", "result"])
def test_replace_keeps_parts_only_beside_their_names_and_individuals(record):
    assert replace(record, size=None).parts == record.parts
    assert replace(record, names=("a",) * len(record.names)).parts is None
    assert replace(record, individuals=None).parts is None


def test_a_fixed_point_is_added_to_the_parts():
    assert measure(RESULT, fixed={"pivot": (3, 4)}).tracks.parts == ("mouse_center", "pivot")


def test_a_tables_part_that_begins_with_its_animal_stays_whole(tmp_path):
    rows = "0,1,1,mouse,nose\n0,2,2,mouse,mouse_center\n0,3,3,rat,nose\n"
    (tmp_path / "q.csv").write_text("t,x,y,individual,name\n" + rows)
    assert read_plain_queries(tmp_path / "q.csv").parts == ("nose", "mouse_center", "nose")


def test_an_npz_of_version_2_gets_its_parts_from_its_names(tmp_path):
    arrays = {"tracks": np.ones((1, 2, 2)), "visible": np.ones((1, 2)), "confidence": np.ones((1, 2))}
    np.savez(
        tmp_path / "a.npz", version=2, names=["ann_nose", "bob-nose"], individuals=["ann", "bob"], **arrays
    )
    assert read_tracks(tmp_path / "a.npz").parts == ("nose", "nose")


def test_a_csv_has_the_column_part_only_if_its_names_would_mislead(tmp_path):
    RESULT.save(tmp_path / "a.csv")
    replace(RESULT, names=("nose",), parts=("nose",)).save(tmp_path / "b.csv")
    headers = [(tmp_path / name).read_text().splitlines()[0] for name in ("a.csv", "b.csv")]
    assert [header.partition("time,")[2] for header in headers] == ["individual,part,name", "individual,name"]
