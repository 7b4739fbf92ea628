"""retracker compare says which items changed, and whether the difference is more than noise."""

import json
import math

import numpy as np
import pytest

from retracker.__main__ import main
from retracker.benchmarks import compare
from retracker.benchmarks.runner import strict_json
from retracker.metrics.pose import approximate_pose_auc, pose_auc, share_below

COLUMNS = {
    "aj": {"heading": "AJ", "percent": True, "better": "higher"},
    "mte": {"heading": "MTE px", "percent": False, "better": "lower"},
}
HEAD = {"benchmark": "davis", "protocol": {"mode": "first"}, "columns": COLUMNS}


@pytest.fixture
def run(tmp_path_factory):
    """Write a results.json, given for each method a value of ``metric`` or all scores of each item."""

    def write(*values, metric="aj", means=None, changed=None, **methods):
        content = HEAD | {"ranked_by": metric, "contestants": {}}
        for name, items in (methods or {"ours": values}).items():
            items = {f"clip{i}": x if isinstance(x, dict) else {metric: x} for i, x in enumerate(items)}
            scores = {item: strict_json(x) for item, x in items.items() if x}
            content["contestants"][name] = {"items": scores, "means": {"all": means or {}}}
        folder = tmp_path_factory.mktemp("run")
        (folder / "results.json").write_text(json.dumps(content | (changed or {})))
        return folder

    return write


@pytest.fixture
def told(capsys):
    def call(*arguments, code=0):
        assert main(["compare", *map(str, arguments)]) == code
        return capsys.readouterr()[bool(code)]

    return call


def test_the_verdict_says_who_is_better_and_whether_it_is_noise(run, told):
    a, b = run(0.1, 0.2, 0.3, 0.4), run(0.2, 0.3, 0.45, 0.5)
    text = told(a, b)
    assert "4 of 4 items differ in aj" in text and "A 25.000, B 36.250" in text
    assert text.splitlines()[-1].startswith("B is better by 11.25 AJ (95 % ")
    assert text.endswith("): more than noise, as far as 4 items can tell\n")
    assert "B is worse by 11.25 AJ (95 % " in told(b, a) and told(a, a).endswith("no item differs in AJ\n")
    assert told(run(*[0.5] * 40), run(*[0.4, 0.6, 0.45, 0.55] * 10)).endswith("): no more than noise\n")
    both = run(stay=[0.1, 0.1], ours=[0.5, 0.5])
    assert "B is better by 40.00 AJ" in told(both, both, "--contestant", "stay", "ours")
    for metric, heading in (("mte", "MTE px"), ("rotation_error", "rotation_error")):  # also if in no table
        text = told(run(3.0, 4.0, metric=metric), run(2.0, 3.0, metric=metric))
        assert f"B is better by 1.00 {heading} (95 % 1.00 … 1.00" in text


def test_changes_are_listed_by_size_and_items_without_a_partner_named(run, told, tmp_path):
    a, b = run(0.1, 0.2, 0.3, 0.4, math.nan, 0.5, 0.5), run(0.1, 0.25, 0.1, 0.5, 0.9, math.nan)
    texts = [told(a, b, "--top", 2, "--seed", seed, "--json", tmp_path / "x") for seed in (1, 1, 2)]
    assert texts[0] == texts[1] != texts[2]
    assert "clip2 30.000 10.000 -20.000 clip3 40.000 50.000 +10.000 and 1 more" in " ".join(texts[0].split())
    assert "left out, undefined: clip4, clip5" in texts[0] and "left out, only in A: clip6" in texts[0]
    assert "left out, only in B: clip6" in told(b, a)
    content = json.loads((tmp_path / "x").read_text())
    assert content["metric"] == "aj" and content["verdict"] in texts[2]
    assert [row["item"] for row in content["changed"]] == ["clip2", "clip3", "clip1"]
    assert content["difference"]["observed"] == pytest.approx(-0.0125)


ERRORS = np.array([(1.0, 2.0), (3.0, 7.0), (8.0, 4.9), (math.inf, 30.0), (5.0, 10.0)])  # of two solver runs
KEYS = [("pose_error_0.5px_run1", "pose_error_0.5px_run2"), ("corner_error", "linear_corner_error")]
ITEMS = [{key: pair[side] for keys in KEYS for side, key in enumerate(keys)} for pair in ERRORS]


@pytest.mark.parametrize(
    ("metric", "expected"),
    [
        ("exact_auc_5", pose_auc(ERRORS.ravel())[0]),
        ("exact_auc_10", pose_auc(ERRORS.ravel())[1]),
        ("approximate_auc_10", approximate_pose_auc(ERRORS.ravel())[1]),
        ("share_below_7", share_below(ERRORS.ravel(), 7)),
        ("exact_auc_5px", pose_auc(ERRORS[:, 0])[0]),
        ("linear_exact_auc_5px", pose_auc(ERRORS[:, 1])[0]),
        ("corners_within_3", 0.4),
    ],
)
def test_areas_are_recomputed_from_the_errors_of_pairs(run, told, tmp_path, metric, expected):
    a = run(*ITEMS, means={metric: 0.0, "threshold_px": 0.5})
    told(a, a, "--json", tmp_path / "x", *([] if metric.startswith("exact") else ["--metric", metric]))
    assert json.loads((tmp_path / "x").read_text())["a"]["score"] == pytest.approx(expected, abs=1e-15)


def test_runs_that_cannot_be_compared_are_refused_in_one_line(run, told, tmp_path):
    a, strided = run(0.1, 0.2), run(0.1, 0.2, changed={"protocol": {"mode": "strided"}})
    (tmp_path / "broken.json").write_text("{")
    (tmp_path / "else.json").write_text("[1]")
    for arguments, message in (
        ([a, run(0.1, changed={"benchmark": "yfcc"})], "of the benchmark davis, B of yfcc"),
        ([a, strided], "protocols differ in mode (mode: first in A, strided in B)"),
        ([a, run({}, {}, 0.1)], "the runs share no item"),
        ([a, run(0.1)], "at least 2 items"),
        ([a, a, "--contestant", "x"], "no contestant 'x'; there are ours"),
        ([a, a, "--contestant", "x", "y", "z"], "one name or two"),
        ([a, a, "--metric", "speed"], "there is no speed"),
        ([a, a, "--metric", "exact_auc_5px"], "no errors"),
        ([a, run(math.inf, 1.0)], "infinite on 1 items, which have no mean; choose an area such as exact"),
        ([a, tmp_path / "nowhere"], "no such file"),
        ([a, tmp_path / "broken.json"], "is not json"),
        ([a, tmp_path / "else.json"], "else.json: is not the results.json of an evaluation"),
    ):
        error = told(*arguments, code=2)
        assert message in error and error.count("\n") == 1
    assert "identical" in told(a, strided, "--force")


def test_the_bootstrap_is_paired_and_its_interval_as_wide_as_theory_says():
    def compared(*runs, samples=1000):
        a, b = (compare.item_scores([{"x": x} for x in values], "x", {})[1] for values in runs)
        return compare.paired_bootstrap(a, b, samples, seed=0)

    expected = {"observed": 0.1, "low": 0.1, "high": 0.1, "p": 2 / 1001, "share_above": 1}
    assert compared([0.1, 0.2, 0.3, 0.4], [0.2, 0.3, 0.4, 0.5]) == pytest.approx(expected)
    hardness, gains = np.random.default_rng(5).normal((0, 1), (100, 0.5), (30, 2)).T
    assert compared(hardness, hardness + gains)["p"] < 0.05  # however much items differ from one another
    values = np.random.default_rng(7).normal(size=200)
    found = compared(np.zeros(200), values, samples=20_000)
    assert found["high"] - found["low"] == pytest.approx(2 * 1.96 * values.std(ddof=1) / 200**0.5, rel=0.03)
