"""Videos with a gap: what a tracker is shown, and its scores, in cases worked by hand."""

import json
import math
from dataclasses import replace

import numpy as np
import pytest
import torch
from benchmarking import Toy, clip, open_benchmark, score, tracked
from layouts.tapvid import write_davis
from layouts.truth import rendered

from retracker.benchmarks.baselines import stay
from retracker.benchmarks.gaps import GAPS, GapBenchmark
from retracker.configuration import compose_config
from retracker.eval import configs_of_all, main
from retracker.media.image import write_image
from retracker.types import Queries

WIDTH = 96


def resting(points=((10.0, 20.0), (80.0, 40.0)), num_frames=20, brightness=0, size=WIDTH, **labels):
    """Points that never move; the red of a frame is its number plus ``brightness``, its green is x."""
    sample = clip([points] * num_frames, size=size, name=f"toy/{brightness}", **labels)
    sample.video[:, 0] = brightness + torch.arange(num_frames)[:, None, None]
    sample.video[:, 1] = torch.arange(size)
    return sample


def with_gap(gap, *clips, **options):
    return GapBenchmark(Toy(clips, **options), gap)


def test_grey_frames_take_the_place_of_the_middle():
    item = with_gap("covered", resting()).read(0)
    assert item.video[:, 0, 0, 0].tolist() == [0, 1, 2, 3, *[110] * 4, *range(12, 20)]
    assert item.visible[:, 0].tolist() == [True] * 4 + [False] * 4 + [True] * 8
    assert (item.video[4:8] == 110).all()


def test_frames_before_the_first_label_and_after_the_last_are_left_out():
    labelled = torch.zeros(20, 2, dtype=torch.bool)
    labelled[[2, 17]] = True
    item = with_gap("covered", resting(labelled=labelled)).read(0)
    assert item.video[:, 0, 0, 0].tolist() == [2, 3, 4, 5, *[110] * 4, *range(10, 18)]


def test_points_are_queried_where_the_first_frames_first_show_them():
    visible = torch.arange(20)[:, None] >= torch.tensor([3, 4, 0])
    item = with_gap("covered", resting([(1.0, 1.0), (2.0, 2.0), (3.0, 3.0)], visible=visible)).read(0)
    assert item.queries.frame.tolist() == [3, 0] and item.queries.xy[:, 0].tolist() == [1, 3]


def test_a_track_with_several_strided_queries_counts_once():
    sample = resting([(1.0, 1.0)] * 2)
    sample = replace(sample, queries=Queries(xy=sample.queries.xy, frame=torch.tensor([0, 5])))
    assert with_gap("covered", sample, query_mode="strided").read(0).queries.frame.tolist() == [0]


def test_labels_are_shifted_with_their_pixels():
    item = with_gap("shifted", resting()).read(0)
    assert item.tracks[8:].tolist() == [[[42, 20], [16, 40]]] * 8  # the second enters at the left
    assert item.video[8:, 1, 0, [42, 16]].tolist() == [[10, 80]] * 8
    assert item.video[:4, 1, 0, 10].tolist() == item.tracks[:4, 0, 0].tolist() == [10] * 4


def test_absent_points_are_wrong_wherever_they_are_reported():
    benchmark = with_gap("absent", resting(), resting(brightness=200, size=64))
    item = benchmark.read(0)
    assert item.video[8:, 0, -1, -1].tolist() == list(range(212, 220)) and not item.visible[4:].any()
    visible = torch.arange(16)[:, None] < torch.tensor([12, 8])  # 4 of the 16 last positions
    assert benchmark.score(item, tracked(item.tracks, visible)) == {"wrong": 0.25, "occlusion_accuracy": 0.75}


def test_only_the_last_frames_are_scored():
    visible = torch.ones(20, 1, dtype=torch.bool)
    visible[-1] = False
    benchmark = with_gap("covered", resting([(10.0, 20.0)], visible=visible))
    item = benchmark.read(0)
    answer = tracked(item.tracks.clone())
    errors = torch.tensor([100.0] * 8 + [0, 0, 7, 9, 15, 17, 0, 0])  # px at 256 x 256
    answer.tracks[:, 0, 0] += errors * WIDTH / 256
    answer.visible[14] = False
    # Within 1, 2 and 4 px: 2 hits and 5 false positives; within 8 px: 3 and 4; within 16 px: 5 and 2.
    jaccard = (3 * 2 / 12 + 3 / 11 + 5 / 9) / 5
    assert benchmark.score(item, answer) == pytest.approx(
        {
            "right": 3 / 7,
            "wrong": 1 / 7,
            "average_jaccard": jaccard,
            "average_jaccard_redetection": jaccard,
            "average_pts_within_thresh": (3 * 3 + 4 + 6) / 35,
            "occlusion_accuracy": 6 / 8,
        }
    )


@pytest.mark.parametrize("gap", GAPS)
def test_a_video_whose_first_frames_show_no_point_has_no_scores(gap):
    late = resting(visible=(torch.arange(20) > 9)[:, None].repeat(1, 2))
    assert all(map(math.isnan, score(with_gap(gap, late, resting()), method=stay).values()))


@pytest.fixture
def folder(tmp_path):
    """A tracks_folder of one video, whose two points have moved by 3 and 5 px, with a tolerance of 4."""
    (tmp_path / "a").mkdir()
    for t in range(14):
        write_image(tmp_path / f"a/{t}.png", torch.zeros(3, 32, 32, dtype=torch.uint8))
    tracks = np.full((14, 2, 2), 10.0)
    tracks[4:, :, 0] += [3, 5]
    np.savez(tmp_path / "a.npz", tracks=tracks, visible=np.ones((14, 2), bool), tolerance=4.0)
    return tmp_path


def test_a_video_keeps_its_own_tolerance(folder):
    scores = score(GapBenchmark(open_benchmark("tracks_folder", folder), "covered"), method=stay)
    assert (scores["right"], scores["wrong"]) == (0.5, 0.0)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("gap=blurred", "gap: expected none, covered, shifted or absent, got 'blurred'"),
        ("gap=absent", "gap=absent: needs the frames of a second video"),
        ("gap=covered benchmark.clicks=2", "gap: cannot be combined with"),
        ("gap=covered benchmark=synthetic_pose", "gap: synthetic_pose has pairs of images"),
    ],
)
def test_a_gap_that_cannot_be_made_is_refused_in_one_line(words, message, folder, capfd):
    benchmark = [] if "benchmark=" in words else ["benchmark=tracks_folder"]
    assert main([*benchmark, f"data_root={folder}", f"outputs={folder}", *words.split()]) == 2
    [line] = capfd.readouterr().err.splitlines()
    assert message in line


def test_a_short_video_is_named():
    with pytest.raises(ValueError, match="toy/0: a gap needs labels that span 12 frames or more, got 11"):
        with_gap("covered", resting(num_frames=11)).read(0)


def test_all_benchmarks_with_a_gap_are_those_of_videos(tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.eval.choices", lambda _: ["arena_val", "synthetic_pose"])
    words = ["gap=covered", f"data_root={tmp_path}"]
    configs, left_out = configs_of_all(words, compose_config("eval", words))
    assert list(configs) == ["arena_val"] and left_out[0].startswith("synthetic_pose: ")


def test_the_command_keeps_results_with_a_gap_apart_and_marks_them(tmp_path, small_ckpt):
    clips = [rendered(seed, num_frames=12, num_points=3, height=64, width=64) for seed in range(2)]
    write_davis(tmp_path, clips)
    words = f"benchmark=tapvid_davis data_root={tmp_path} outputs={tmp_path} ckpt={small_ckpt} device=cpu"
    assert main([*words.split(), "gap=shifted", "worst=1", "benchmark.resolution=native"]) == 0
    [folder] = tmp_path.glob("eval_tapvid_davis_gap_shifted/*")
    methods = json.loads((folder / "results.json").read_text())["contestants"]
    assert list(methods) == ["stay", "lucas_kanade", "ReTracker"]
    assert methods["stay"]["means"]["all"]["right"] == 0 and len(list(folder.glob("worst/*.mp4"))) == 1
    table = (folder / "table.md").read_text()
    assert "| stay: not comparable (gap) |" in table and "*published*" not in table
    assert "without a gap" in table and not (tmp_path / "eval_tapvid_davis").exists()
