"""diagnose=true: causes worked by hand, and what an evaluation and a comparison make of them."""

import json
import math
import shutil
from dataclasses import replace

import numpy as np
import pytest
import torch
from benchmarking import Toy, clip, method, open_benchmark
from hypothesis import given
from hypothesis import strategies as st
from layouts.tapvid import write_davis
from layouts.truth import rendered

from retracker.__main__ import main
from retracker.benchmarks.causes import (
    NOT_SCORED,
    Cause,
    causes_of,
    diagnose,
    longest_occlusion,
    percentages,
)
from retracker.benchmarks.diagnosis import bin_name, close_up
from retracker.benchmarks.gaps import GapBenchmark, GapClip
from retracker.benchmarks.protocol import Staged
from retracker.media.video import probe
from retracker.stages.positions import Stages
from retracker.types import Queries, Reason

ORDER = ("coarse", "start", "refined", "aligned", "redetected", "tracks")


def answer_for(item, errors, visible=True, cell=4.0):
    """An answer whose stages lie so many pixels to the right of the labels."""
    xy = {name: item.tracks + torch.tensor([error, 0]) for name, error in zip(ORDER, errors, strict=True)}
    tracks, shown = xy.pop("tracks"), torch.full_like(item.visible, visible)
    return Staged(tracks=tracks, visible=shown, stages=Stages(**xy, cell_size=torch.full_like(tracks, cell)))


def causes_in(item, answer, query_mode="first"):
    return causes_of(item, answer, Toy([], query_mode=query_mode).scored_positions(item))


def one_point(visible, query=0, labelled=None):
    item = clip([[[100.0, 100.0]]] * len(visible), visible=torch.tensor(visible).bool()[:, None])
    item = replace(item, queries=Queries(xy=item.queries.xy, frame=torch.tensor([query])))
    return item if labelled is None else replace(item, labelled=torch.tensor(labelled).bool()[:, None])


@pytest.mark.parametrize(
    ("errors", "visible", "cause"),
    [
        ((50, 50, 50, 50, 50, 8), True, Cause.RIGHT),
        ((50, 50, 50, 50, 50, 50), True, Cause.COARSE_WRONG),
        ((50, 50, 50, 50, 50, 50), False, Cause.COARSE_WRONG),
        ((0, 50, 50, 50, 50, 50), True, Cause.NOT_CHOSEN),
        ((0, 0, 9, 9, 9, 9), True, Cause.DRIFTED),
        ((50, 0, 9, 9, 9, 9), True, Cause.DRIFTED),
        ((0, 0, 0, 50, 50, 50), True, Cause.SPOILT),
        ((50, 50, 9, 0, 50, 50), True, Cause.SPOILT),
        ((50, 50, 50, 50, 0, 50), False, Cause.SPOILT),
        ((0, 0, 0, 0, 0, 0), False, Cause.HIDDEN),
    ],
)
def test_the_last_stage_that_had_the_point_gives_the_cause(errors, visible, cause):
    item = one_point([1, 1, 0])
    assert causes_in(item, answer_for(item, errors, visible))[:, 0].tolist() == [
        NOT_SCORED,
        cause,
        NOT_SCORED,
    ]


def test_a_match_is_not_held_to_a_tolerance_finer_than_its_cells():
    item = GapClip(**vars(one_point([1, 1])), tolerance=2.0)
    causes = [causes_in(item, answer_for(item, [6, 6, 3, 3, 3, 3], cell=cell))[1, 0] for cell in (8, 4)]
    assert causes == [Cause.DRIFTED, Cause.COARSE_WRONG]


def test_the_tolerance_is_that_of_a_frame_of_256_pixels():
    item = clip([[[100.0, 100.0]]] * 2, size=512)
    causes = [causes_in(item, answer_for(item, [error] * 6))[1, 0] for error in (16, 17)]
    assert causes == [Cause.RIGHT, Cause.COARSE_WRONG]


def test_an_occlusion_counts_on_the_way_from_the_query_and_only_where_it_is_labelled():
    visible = [1, 0, 0, 1, 1, 0, 1, 0, 0, 0, 1, 0, 1]
    labelled = [1, 1, 1, 1, 1, 1, 1, 1, 0, 1, 1, 1, 1]
    found = longest_occlusion(one_point(visible, query=4, labelled=labelled))
    assert found[:, 0].tolist() == [2, 2, 1, 0, 0, 1, 1, 1, 1, 2, 2, 2, 2]


def test_positions_are_counted_by_occlusion_and_time_in_both_directions():
    item = one_point([1, 1, 1, 0, 0, 0, 0, 1], query=1)
    answer = answer_for(item, [50] * 6)
    found = diagnose(item, answer, causes_in(item, answer, "strided"))
    assert found["positions"]["coarse_wrong"] == found["positions"]["wrong"] == 3
    assert {start: counts["wrong"] for start, counts in found["by_occlusion"].items()} == {"0": 2, "4": 1}
    assert {start: counts["wrong"] for start, counts in found["by_time"].items()} == {"1": 2, "4": 1}
    assert [bin_name(start, (0, 1, 4)) for start in (0, 1, 4)] == ["0", "1–3", "4+"]


@pytest.mark.parametrize(
    ("xy", "box"),
    [
        ([[100, 50]], [80, 40, 120, 60]),
        ([[-30, 5], [10, 5]], [0, 0, 50, 25]),
        ([[0, 0], [190, 9]], [0, 0, 200, 100]),
    ],
)
def test_a_close_up_has_the_shape_of_the_frame_and_stays_inside_it(xy, box):
    assert close_up(torch.tensor(xy).float(), (100, 200)) == box


@given(st.lists(st.integers(0, 10**6), min_size=6, max_size=6).filter(any))
def test_the_shares_that_are_shown_add_up_to_100(counts):
    shares = percentages({cause.key: counts[cause] for cause in Cause})
    assert sum(round(10 * x) for x in shares.values()) == 1000
    assert all(abs(shares[cause] - 100 * counts[cause] / sum(counts)) < 0.1 for cause in Cause)


@pytest.mark.parametrize(
    ("name", "gap"),
    [("tapvid_davis_strided", None), ("badja", None), ("arena_val", None), ("arena_val", "shifted")],
)
def test_every_scored_position_has_its_stages_and_no_track_changes(name, gap, root_of, small_ckpt):
    benchmark = open_benchmark(name, root_of(name), "quick=true")
    benchmark = GapBenchmark(benchmark, gap) if gap else benchmark
    item, tracker = benchmark.read(0), method("tracker", "retracker", f"ckpt={small_ckpt}")
    plain = benchmark.run_method(tracker, item)
    answer = benchmark.run_method(replace(tracker, with_stages=True), item)
    assert torch.equal(answer.tracks, plain.tracks) and torch.equal(answer.reason, plain.reason)

    scored = benchmark.scored_positions(item)
    assert scored.any() and all(xy[scored].isfinite().all() for xy in answer.stages.tensors())
    # This net has no stage after ``returns`` that moves a point.
    torch.testing.assert_close(answer.stages.redetected[scored], answer.tracks[scored])
    right = benchmark.score(item, answer).get("right")
    share = float((causes_of(item, answer, scored)[scored] == Cause.RIGHT).double().mean())
    assert right is None or math.isclose(right, share)


@pytest.fixture(scope="module")
def words(tmp_path_factory, small_ckpt):
    root = tmp_path_factory.mktemp("davis")
    write_davis(root, [rendered(seed, num_frames=4, num_points=6, height=64, width=64) for seed in range(3)])
    return (
        f"eval benchmark=tapvid_davis data_root={root} ckpt={small_ckpt} device=cpu baselines=[stay] worst=0"
    )


@pytest.fixture(scope="module")
def runs(words, tmp_path_factory):
    """A plain evaluation, and a copy of it that was then repeated with a diagnosis."""
    plain, diagnosed = (tmp_path_factory.mktemp("runs") / name for name in ("plain", "diagnosed"))
    assert main(f"{words} save_predictions=true paths.output_dir={plain}".split()) == 0
    shutil.copytree(plain, diagnosed)
    assert main(f"{words} diagnose=true paths.output_dir={diagnosed}".split()) == 0
    return plain, diagnosed


def test_a_diagnosis_adds_to_an_evaluation_and_changes_no_score(runs):
    plain, diagnosed = (json.loads((folder / "results.json").read_text()) for folder in runs)
    diagnosis = diagnosed["contestants"]["ReTracker"].pop("diagnosis")
    assert diagnosed == plain and not (runs[0] / "diagnosis").exists()

    counts = diagnosis["all"]["positions"]
    for bins in (diagnosis["all"]["by_time"], diagnosis["all"]["by_occlusion"]):
        assert {key: sum(each[key] for each in bins.values()) for key in counts} == counts
    table = (runs[1] / "table.md").read_text()
    assert all(f"| {cause.words} | {counts[cause.key]} |" in table for cause in Cause)
    assert {path.name for path in runs[1].glob("diagnosis/*.png")} == {"by_time.png", "by_occlusion.png"}
    errors = [cause.key for cause in list(Cause)[1:] if counts[cause.key]]
    assert errors and len(list(runs[1].glob("diagnosis/*.mp4"))) == len(errors)
    assert all(probe(next(runs[1].glob(f"diagnosis/{key}_*"))).num_frames == 4 for key in errors)


def test_saved_predictions_are_enough_for_an_analysis_of_ones_own(runs):
    for plain, diagnosed in zip(*(sorted(run.glob("predictions/ReTracker/*")) for run in runs), strict=True):
        with np.load(plain) as saved, np.load(diagnosed) as more:
            assert ((saved["reason"] == Reason.VISIBLE) == saved["visible"]).all()
            error = np.linalg.norm(saved["tracks"] - saved["true_tracks"], axis=-1)
            right = saved["scored"] & saved["visible"] & (error <= 8)
            assert ((more["cause"] == Cause.RIGHT) == right).all()
            assert set(more) - set(saved) == {"cause", "cell_size", *ORDER[:-1]}


def test_compare_shows_the_change_of_each_cause(runs, tmp_path, capsys):
    def with_causes(name, **moved):
        content = json.loads((runs[1] / "results.json").read_text())
        for video in content["contestants"]["ReTracker"]["diagnosis"]["items"].values():
            video["positions"] = dict.fromkeys(video["positions"], 0) | moved
        (tmp_path / name).write_text(json.dumps(content))
        return str(tmp_path / name)

    a, b = with_causes("a.json", right=6, drifted=4), with_causes("b.json", right=9, hidden=1)
    assert main(["compare", a, b, "--json", str(tmp_path / "out.json")]) == 0
    lines = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert "refinement drifted 40.0 0.0 -40.0 (95 % -40.0 … -40.0)" in lines
    causes = json.loads((tmp_path / "out.json").read_text())["causes"]
    changes = [causes[cause.key]["difference"]["observed"] for cause in Cause]
    assert changes == pytest.approx([0.3, 0, 0, -0.4, 0, 0.1])

    assert main(["compare", str(runs[0]), b]) == 0
    assert "causes: A has none" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ("tracker=stay", "which stay does not have"),
        ("rotations=[0,1]", "one track of several"),
        ("gap=absent", "there are none"),
        ("benchmark=synthetic_pose", "pairs of images"),
    ],
)
def test_what_cannot_be_diagnosed_is_refused(words, more, said, tmp_path, capsys):
    assert main(f"{words} {more} diagnose=true outputs={tmp_path}".split()) == 2
    assert said in capsys.readouterr().err
