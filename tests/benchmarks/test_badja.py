"""BADJA's protocol, on generated files."""

import json
import shutil

import numpy as np
import pytest
import torch
from benchmark_files import BADJA_FRAMES
from benchmarking import open_benchmark, score, tracked

from retracker.__main__ import main
from retracker.benchmarks.baselines import stay
from retracker.benchmarks.tracking import queries_txy
from retracker.configuration import compose_config
from retracker.eval import configs_of_all
from retracker.media.video import count_frames


@pytest.fixture
def benchmark(root_of):
    return open_benchmark("badja", root_of("badja"))


@pytest.fixture
def root(root_of, tmp_path):
    """A copy of the files that may be changed."""
    return shutil.copytree(root_of("badja"), tmp_path / "root")


def change_labels(root, change):
    path = root / "BADJA/joint_annotations/bear.json"
    entries = json.loads(path.read_text())
    change(entries)
    path.write_text(json.dumps(entries))


def test_the_extra_videos_are_left_out(benchmark):
    assert " ".join(benchmark.items) == "bear camel cows dog dog-agility horsejump-high horsejump-low"


@pytest.mark.parametrize("folder", ["BADJA", "BADJA-master", "badja"])
def test_the_data_root_may_be_the_repository_or_hold_it(root, folder):
    repository = (root / "BADJA").rename(root / folder)
    assert len(open_benchmark("badja", root)) == len(open_benchmark("badja", repository)) == 7


def test_a_video_has_all_frames_from_the_first_labelled_one_to_the_last(benchmark):
    video = benchmark.read(0).video
    assert video.shape == (4, 3, 384, 512)
    assert video[:, 0, 0, 0].tolist() == pytest.approx([40, 60, 80, 100], abs=1)  # JPEG


def test_hidden_joints_are_queried_too_where_they_are_stored(benchmark):
    queries = queries_txy(benchmark.read(0))
    torch.testing.assert_close(queries, torch.tensor([[0.0, 128, 192]] * 2 + [[0.0, 0, 0]] * 18))


def test_only_the_twenty_joints_count_and_only_after_the_first_frame(benchmark):
    assert benchmark.protocol["scored_positions"] == [4] * 7


def test_the_area_is_that_of_the_red_pixels_in_each_labelled_frame(benchmark):
    assert benchmark.read(0).area.tolist() == [32 * 32, 0, 80 * 80, 40 * 40]


def deltas(scores):
    return [scores["delta_seg"], scores["delta_3px"]]


def test_the_scores_are_as_computed_by_hand(benchmark):
    # Points that stay are 0 and 12 px off where the threshold is 16 px, then 12 and 4 px where it is 8 px.
    assert deltas(score(benchmark, method=stay)) == [3 / 4, 1 / 4]


@pytest.mark.parametrize(("px", "expected"), [(2.5, [1, 1]), (3, [1, 0]), (8, [0.5, 0]), (16, [0, 0])])
def test_a_position_on_a_threshold_is_a_miss(benchmark, px, expected):
    item = benchmark.read(0)
    answer = tracked(item.tracks + torch.tensor([0.0, px]))
    assert deltas(benchmark.score(item, answer)) == expected


def test_the_visibility_of_the_tracker_does_not_count(benchmark):
    item = benchmark.read(0)
    answer = tracked(item.tracks, torch.zeros_like(item.visible))
    assert deltas(benchmark.score(item, answer)) == [1, 1]


def test_the_order_of_the_entries_does_not_matter(root):
    change_labels(root, list.reverse)
    assert deltas(score(open_benchmark("badja", root), method=stay)) == [3 / 4, 1 / 4]


@pytest.mark.parametrize(("positions", "is_subset"), [(4, False), (5, True)])
def test_other_labels_than_the_published_ones_are_not_comparable(root_of, monkeypatch, positions, is_subset):
    monkeypatch.setattr("retracker.benchmarks.badja.PUBLISHED_POSITIONS", {"bear": 4, "dog": positions})
    assert open_benchmark("badja", root_of("badja")).is_subset == is_subset


def test_only_labelled_frames_are_drawn(benchmark, tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.benchmarks.badja.HELD_FRAMES", 2)
    item = benchmark.read(0)
    path = benchmark.picture(item, tracked(item.tracks), tmp_path / "bear")
    assert count_frames(path) == 2 * len(BADJA_FRAMES)


@pytest.mark.parametrize(
    ("missing", "named"),
    [
        ("", "no such folder"),
        ("BADJA", "has nothing of BADJA"),
        ("BADJA/DAVIS", "00002.jpg"),
        ("BADJA/joint_annotations/cows.json", "cows.json"),
        ("BADJA/DAVIS/JPEGImages/Full-Resolution/dog/00003.jpg", "00003.jpg"),
        ("BADJA/DAVIS/Annotations/Full-Resolution/dog/00005.png", "00005.png"),
    ],
)
def test_what_is_missing_is_named_at_once_with_the_way_to_get_it(root, missing, named):
    (root / missing).rename(root.with_name("elsewhere"))
    with pytest.raises(FileNotFoundError, match=f"{named}.*; to get the data, clone .* and unpack DAVIS"):
        open_benchmark("badja", root)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (list.clear, "at least two labelled frames"),
        (lambda entries: entries.append(entries[1]), "several for frame 4"),
        (lambda entries: entries.append(None), "entry 4: expected a numbered image_path"),
        (lambda entries: entries[1].pop("joints"), "entry 2: .*KeyError: 'joints'"),
        (lambda entries: entries[1]["joints"].pop(), r"entry 2: .*got the shapes \(36, 2\)"),
        (lambda entries: entries[1].update(joints=[[np.nan, 0]] * 37), "entry 2: .*got nan"),
        (lambda entries: entries[1].update(visibility=["false"] * 37), "entry 2: .*got 'false'"),
    ],
)
def test_malformed_labels_are_refused(root, change, message):
    change_labels(root, change)
    with pytest.raises(ValueError, match=f"bear.json: .*{message}"):
        open_benchmark("badja", root)


def test_it_is_found_among_all_benchmarks(root_of, monkeypatch):
    monkeypatch.setattr("retracker.eval.choices", lambda _: ["badja"])  # composing all takes seconds
    overrides = [f"data_root={root_of('badja')}"]
    configs, _ = configs_of_all(overrides, compose_config("eval", overrides))
    assert list(configs) == ["badja"]


def test_the_table_shows_cotracker_with_its_source(root_of, tmp_path):
    words = ["benchmark=badja", "tracker=stay", "baselines=[]", "worst=0", f"data_root={root_of('badja')}"]
    assert main(["eval", *words, f"paths.output_dir={tmp_path}"]) == 0
    table = (tmp_path / "table.md").read_text(encoding="utf-8")
    assert "| CoTracker (2023, in windows) | 64.6 | 17.6 | [1] |" in table
    assert "[1] issue thread: facebookresearch/co-tracker, issue 46" in table
