"""Runs: what is kept, continued and equal again, and means computed by hand."""

import json
import math
from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from benchmarking import Toy, clip, drift, tracked

from retracker.benchmarks.baselines import stay
from retracker.benchmarks.protocol import NamedMethod
from retracker.benchmarks.runner import Evaluation
from retracker.media.video import probe

DELTA = "average_pts_within_thresh"
NOTHING = {"contestants": {}, "versions": {}}


def evaluation(folder, benchmark=None, method=stay, identity=NOTHING, **options):
    """By default of five clips, each harder than the one before."""
    benchmark = benchmark or Toy([drift(1.5 * i, name=f"toy/{i}") for i in range(5)])
    methods = [NamedMethod(name="stay", method=method)]
    options = {"indices": range(len(benchmark)), "points_alone": {}, "keep_predictions": False} | options
    return Evaluation(benchmark=benchmark, methods=methods, directory=folder, identity=identity, **options)


def complete(run):
    """Run it; returns its method's part of results.json."""
    with run.claim(overwrite=False):
        run.run(0, 1, lambda: None)
    return run.as_json([run.result(run.methods[0])])["contestants"]["stay"]


def test_means_are_over_videos_and_over_each_group(tmp_path):
    clips = [drift(s, num_frames=n, name=f"toy/{s}") for s, n in ((0.0, 3), (100.0, 11), (100.0001, 4))]
    means = complete(evaluation(tmp_path, Toy(clips, groups=["easy", "hard", "hard"])))["means"]
    # One of two points stays: all of the first clip is found, half of the others.
    assert [(group, means[group][DELTA]) for group in means] == [("easy", 1), ("hard", 0.5), ("all", 2 / 3)]


def test_a_clip_with_nothing_to_measure_is_left_out_and_named(tmp_path):
    hidden = clip([[[5.0, 5.0]]] * 3, visible=torch.tensor([[True], [False], [False]]), name="toy/hidden")
    found = complete(evaluation(tmp_path, Toy([hidden, drift(0.0)])))
    assert found["undefined"][DELTA] == ["toy/hidden"] and found["items"]["toy/hidden"][DELTA] is None
    assert found["means"]["all"][DELTA] == 1 and math.isnan(Toy([]).summarise([{"x": math.nan}] * 2)["x"])
    # It is called visible where it is hidden: that can be measured, and counts.
    assert found["means"]["all"]["average_jaccard"] == found["means"]["all"]["occlusion_accuracy"] == 0.5


def test_a_run_that_is_stopped_damaged_or_shared_gives_the_same(tmp_path):
    whole = complete(evaluation(tmp_path / "whole"))
    breaks = Mock(side_effect=[tracked(drift(0).tracks)] * 2 + [KeyboardInterrupt])
    with pytest.raises(KeyboardInterrupt):
        complete(evaluation(tmp_path / "stopped", method=breaks))
    resumed = evaluation(tmp_path / "stopped")
    assert complete(resumed) == whole and resumed.benchmark.reads == [2, 3, 4]
    (tmp_path / "stopped/items/stay/00002.json").write_text('{"item": "toy/2", "sco')
    assert complete(resumed) == whole
    shared = evaluation(tmp_path / "shared")
    for rank in range(3):
        shared.run(rank, 3, lambda: None)
    assert complete(shared) == whole and shared.benchmark.reads == [0, 3, 1, 4, 2]
    (tmp_path / "shared/items/stay/00001.json").unlink()
    with pytest.raises(FileNotFoundError, match="lacks stay on toy/1"):
        shared.result(shared.methods[0])


def test_predictions_and_pictures_of_the_worst_can_be_added_later(tmp_path):
    run = evaluation(tmp_path)
    assert complete(run) and not (tmp_path / "predictions").exists()
    complete(replace(run, keep_predictions=True))
    with np.load(tmp_path / "predictions/stay/00000_toy_0.npz") as kept:
        assert kept["tracks"].shape == (4, 2, 2) and kept["visible"].all()
        assert kept["queries"].tolist() == [[0, 10, 20], [0, 30, 40]] and str(kept["video_name"]) == "toy/0"
    result = run.result(run.methods[0])
    paths = [*run.draw_worst(result, 2)]
    assert [path.name for path in paths] == ["01_toy_4.mp4", "02_toy_3.mp4"] and probe(paths[0]).height >= 256
    [path] = replace(run, indices=range(3)).draw_worst(result, 1)
    assert list(path.parent.iterdir()) == [tmp_path / "worst/01_toy_2.mp4"]  # of this run only


def test_a_folder_belongs_to_one_evaluation_and_to_one_run_at_a_time(tmp_path):
    def claim(threshold=1, overwrite=False, **methods):
        identity = {"rules": {"threshold": threshold}, "contestants": methods}
        return evaluation(tmp_path, identity=identity).claim(overwrite=overwrite)

    with claim(ours={"size": 1}), pytest.raises(ValueError, match="another run is writing here"):
        evaluation(tmp_path, indices=[0]).run(0, 1, lambda: None)
        claim(overwrite=True).__enter__()
    (tmp_path / "items/stay/.00001.7.partial.json").touch()  # of a process that was killed
    with claim(lucas={"window": 3}):  # methods may join
        assert [path.name for path in (tmp_path / "items/stay").iterdir()] == ["00000.json"]
    assert set(json.loads((tmp_path / "run.json").read_text())["contestants"]) == {"ours", "lucas"}
    with pytest.raises(ValueError, match="contestants.ours.size: there 1, now 2"):
        claim(ours={"size": 2}).__enter__()
    with pytest.raises(ValueError, match="rules.threshold: there 1, now 2.*overwrite=true"):
        claim(threshold=2).__enter__()
    with claim(threshold=2, overwrite=True):
        assert not (tmp_path / "items").exists()


@pytest.mark.parametrize("query_mode", ["first", "strided"])
@pytest.mark.parametrize(
    ("change", "largest"),
    [
        (lambda a: replace(a, tracks=a.tracks + torch.rand(2) + np.random.rand()), 0.0),  # which are seeded
        # Towards the others: between (10, 20) and (30, 40) the mean is 10 px off in x and y.
        (lambda a: replace(a, tracks=0.9 * a.tracks + 0.1 * a.tracks.mean(1, keepdim=True)), 2**0.5),
        (lambda a: replace(a, visible=a.visible & (a.visible.shape[1] > 1)), None),  # hidden when alone
    ],
)
def test_a_tracker_whose_points_depend_on_each_other_is_detected(tmp_path, query_mode, change, largest):
    benchmark = Toy([drift(1.0 * i, name=f"toy/{i}") for i in range(3)], query_mode=query_mode)
    run = evaluation(tmp_path, benchmark, lambda *asked: change(stay(*asked)))
    assert complete(run)["independence"] is None
    for points in (1, 2):  # for more of them, items are tracked again
        found = complete(replace(run, points_alone={0: points, 2: points}))["independence"]
        assert found.pop("largest_px_at_256") == (largest and pytest.approx(largest, rel=1e-5))
        assert found == {"videos": 2, "points_of_each": points, "passed": largest == 0.0}
