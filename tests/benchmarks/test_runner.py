"""Runs: what is kept, continued and equal again, and means computed by hand."""

import json
import math

import numpy as np
import pytest
import torch
from benchmarking import Toy, clip, drift, named, still

from retracker.benchmarks.protocol import as_json
from retracker.benchmarks.runner import ItemRecord, Plan, Ranks, Store, collect, draw_worst, run
from retracker.media.video import probe


def toys(count=5):
    return Toy([drift(1.5 * i, name=f"toy/{i}") for i in range(count)])


def complete(benchmark, methods, folder, plan=None, keep_predictions=False):
    """Run, and the content of results.json."""
    store, plan = (
        Store(folder, keep_predictions=keep_predictions),
        plan or Plan(indices=range(len(benchmark))),
    )
    with store:
        store.claim({"name": benchmark.name}, overwrite=False)
        run(benchmark, methods, store, plan, Ranks(), lambda: None)
        return as_json(collect(benchmark, methods, store, plan, {}))


def test_means_are_over_videos_and_over_each_group(tmp_path):
    clips = [drift(s, num_frames=n, name=f"toy/{s}") for s, n in ((0.0, 3), (100.0, 11), (100.0001, 4))]
    benchmark = Toy(clips, groups=["easy", "hard", "hard"])
    means = complete(benchmark, [named()], tmp_path)["contestants"]["still"]["means"]
    found = {group: values["average_pts_within_thresh"] for group, values in means.items()}
    # One of two points stays: all of the first clip is found, half of the others.
    assert list(found) == ["easy", "hard", "all"]
    assert list(found.values()) == pytest.approx([1, 0.5, 2 / 3])


def test_a_clip_with_nothing_to_measure_is_left_out_and_named(tmp_path):
    hidden = clip([[[5.0, 5.0]]] * 3, [[True], [False], [False]], name="toy/hidden")
    found = complete(Toy([hidden, drift(0.0)]), [named()], tmp_path)["contestants"]["still"]
    assert found["undefined"]["average_pts_within_thresh"] == ["toy/hidden"]
    assert found["items"]["toy/hidden"]["average_pts_within_thresh"] is None
    assert found["means"]["all"]["average_pts_within_thresh"] == 1
    # It is called visible where it is hidden: that can be measured, and counts.
    assert found["means"]["all"]["average_jaccard"] == found["means"]["all"]["occlusion_accuracy"] == 0.5
    summary = toys().summarise({"a": {"x": math.nan}, "b": {"x": math.nan}})
    assert math.isnan(summary.values["x"]) and summary.undefined == {"x": ["a", "b"]}


def test_a_run_that_is_stopped_continues_and_gives_the_same(tmp_path):
    def breaks(video, queries):
        if not left:
            raise KeyboardInterrupt
        left.pop()
        return still(video, queries)

    whole, left = complete(toys(), [named()], tmp_path / "whole"), [1, 1]
    with pytest.raises(KeyboardInterrupt):
        complete(toys(), [named(breaks)], tmp_path / "stopped")
    left, benchmark = [1] * 3, toys()  # just enough for what is missing
    assert complete(benchmark, [named(breaks)], tmp_path / "stopped") == whole
    assert benchmark.reads == [2, 3, 4]
    (tmp_path / "whole/items/still/00002.json").write_text('{"item": "toy/2", "sco')  # damaged
    assert complete(toys(), [named()], tmp_path / "whole") == whole


def test_shares_of_processes_are_disjoint_and_give_the_same_numbers(tmp_path):
    plan, store = Plan(indices=range(5)), Store(tmp_path / "shared", keep_predictions=False)
    for rank in range(3):
        run(toys(), [named()], store, plan, Ranks(rank=rank, world_size=3), lambda: None)
    assert complete(toys(), [named()], tmp_path / "shared") == complete(toys(), [named()], tmp_path / "alone")
    read = [Ranks(rank=r, world_size=7).share(range(5)) for r in range(7)]
    assert sorted(i for share in read for i in share) == list(range(5))
    (tmp_path / "shared/items/still/00001.json").unlink()
    with pytest.raises(FileNotFoundError, match="lacks still on toy/1"):
        collect(toys(), [named()], store, plan, {})


def test_predictions_are_kept_if_asked_for_also_later(tmp_path):
    complete(toys(2), [named()], tmp_path)
    assert not (tmp_path / "predictions").exists()
    complete(toys(2), [named()], tmp_path, keep_predictions=True)
    [first, _] = sorted((tmp_path / "predictions/still").iterdir())
    with np.load(first) as kept:
        assert kept["tracks"].shape == (4, 2, 2) and kept["visible"].all()
        assert kept["queries"].tolist() == [[0, 10, 20], [0, 30, 40]] and str(kept["video_name"]) == "toy/0"


def test_a_folder_of_another_evaluation_is_refused_by_what_differs(tmp_path):
    def claim(threshold=1, overwrite=False, **methods):
        store = Store(tmp_path, keep_predictions=False)
        with store:
            store.claim({"rules": {"threshold": threshold}, "contestants": methods}, overwrite=overwrite)
        return store

    claim(ours={"size": 1}).keep("still", 0, ItemRecord(item="toy/0", scores={"x": math.nan}), {})
    (tmp_path / "items/still/.00001.7.partial.json").touch()  # of a process that was killed
    assert math.isnan(claim(lucas={"window": 3}).record("still", 0).scores["x"])  # methods may join
    assert len(list((tmp_path / "items/still").iterdir())) == 1
    assert set(json.loads((tmp_path / "run.json").read_text())["contestants"]) == {"ours", "lucas"}
    with pytest.raises(ValueError, match="contestants.ours.size: there 1, now 2"):
        claim(ours={"size": 2})
    with pytest.raises(ValueError, match="rules.threshold: there 1, now 2.*overwrite=true"):
        claim(threshold=2)
    assert claim(threshold=2, overwrite=True).record("still", 0) is None


def test_a_folder_is_of_one_run_at_a_time(tmp_path):
    first, second = (Store(tmp_path, keep_predictions=False) for _ in range(2))
    with first:
        first.claim({}, overwrite=False)
        with pytest.raises(ValueError, match="another run is writing here"):
            second.claim({}, overwrite=True)
    second.claim({}, overwrite=False)


def leans(video, queries):
    """Every point is drawn towards the others: what benchmarks forbid."""
    alone = still(video, queries)
    return alone.map(lambda x: 0.9 * x + 0.1 * x.mean(1, keepdim=True) if x.ndim == 3 else x)


def crowd(video, queries):
    """Points are visible in company only."""
    return still(video, queries).map(lambda x: x & (len(queries) > 1) if x.dtype == torch.bool else x)


def draws(video, queries):
    """Random numbers are drawn, but the same each time."""
    return still(video, queries).map(lambda x: x + torch.rand(2) + np.random.rand() if x.ndim == 3 else x)


@pytest.mark.parametrize("query_mode", ["first", "strided"])
@pytest.mark.parametrize(
    ("method", "largest"),
    # Between (10, 20) and (30, 40) the mean is 10 px off in x and y, and a tenth of that is leant.
    [(still, 0.0), (draws, 0.0), (leans, pytest.approx(2**0.5, rel=1e-5)), (crowd, None)],
)
def test_a_tracker_whose_points_depend_on_each_other_is_found_out(tmp_path, query_mode, method, largest):
    benchmark = Toy([drift(1.0 * i, name=f"toy/{i}") for i in range(3)], query_mode=query_mode)
    complete(benchmark, [named(method)], tmp_path)
    for points in (1, 2):  # more of them are tracked anew
        plan = Plan(indices=range(3), alone=[0, 2], points_alone=points)
        found = complete(benchmark, [named(method)], tmp_path, plan)["contestants"]["still"]["independence"]
        assert found.pop("passed") is (largest == 0.0)
        assert found == {"largest_px_at_256": largest, "videos": 2, "points_of_each": points}


def test_the_worst_are_drawn_worst_first(tmp_path):
    benchmark, folder = toys(), tmp_path / "worst"
    scores = complete(benchmark, [named()], tmp_path)["contestants"]["still"]["items"]
    paths = draw_worst(benchmark, named(), Plan(indices=range(5)), scores, 2, folder)
    assert [path.name for path in paths] == ["01_toy_4.mp4", "02_toy_3.mp4"] and probe(paths[0]).height >= 256
    draw_worst(benchmark, named(), Plan(indices=range(3)), scores, 1, folder)
    assert [path.name for path in folder.iterdir()] == ["01_toy_2.mp4"]  # of this run only
