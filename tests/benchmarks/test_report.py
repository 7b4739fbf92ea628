"""Tables say what was measured, what was published and what must be known to compare the two."""

import math
from dataclasses import replace

import pytest
from benchmarking import Toy, drift
from rich.console import Console

from retracker.benchmarks import report
from retracker.benchmarks.methods import choices
from retracker.benchmarks.pose import PoseBenchmark
from retracker.benchmarks.runner import MethodResult

VIDEOS, PAIRS = (Toy([drift(0.0, size=1)] * 30) for _ in range(2))
VIDEOS.name, VIDEOS.protocol = "tapvid_davis", {"query_mode": "first", "input": "256 x 256"}
PAIRS.name, PAIRS.kind, PAIRS.title = "megadepth1500", "matcher", "MegaDepth-1500 (roma: opencv, 0.5 px)"
PAIRS.protocol = {"preset": "roma", "thresholds_px": [0.5], "shuffle": True, "samples": None}
PAIRS.headline, PAIRS.columns = PoseBenchmark.headline, PoseBenchmark.columns


def result(name="ours", value=0.5, count=30, benchmark=VIDEOS, **others):
    """The same value for every metric of every item, but for ``others``: by metric, one for each item."""
    columns = {column.metric: others.get(column.metric, [value] * count) for column in benchmark.columns}
    scores = {f"clip{i}": {metric: values[i] for metric, values in columns.items()} for i in range(count)}
    means, groups = {"all": benchmark.summarise(list(scores.values()))}, dict.fromkeys(scores, "all")
    unknown = {"settings": {}, "independence": None, "per_second": None}
    return MethodResult(name=name, groups=groups, scores=scores, means=means, **unknown)


def rendered(table, width=120):
    console = Console(width=width, color_system=None)
    with console.capture() as capture:
        console.print(table)
    text = capture.get()
    assert max(map(len, text.splitlines())) <= width and "…" not in text
    return " ".join(text.split())


def both(*results, benchmark=VIDEOS):
    """The table for the terminal, with single spaces, and that for the file."""
    return rendered(report.table_of(benchmark, results)), report.markdown_of(benchmark, results)


def row(method, aj, **others):
    return {"method": method, "values": [aj, None if aj else 70.0], "source": ["paper"]} | others


@pytest.fixture
def publish(monkeypatch):
    """Replace the published numbers by some of DAVIS; at first there are none."""
    sources = {"paper": {"kind": "paper", "where": "table 1"}, "page": {"kind": "page", "where": "there"}}
    content = {"sources": sources, "benchmarks": {}}
    metrics = ["average_jaccard", "average_pts_within_thresh"]
    monkeypatch.setattr(report, "load_published", lambda: content)
    return lambda **listing: content["benchmarks"].update(tapvid_davis={"metrics": metrics, **listing})


def test_published_numbers_are_complete_and_consistent():
    benchmarks, sources = (report.load_published()[key] for key in ("benchmarks", "sources"))
    kinds = {"official repository", "paper", "third-party transcription", "project page", "issue thread"}
    assert set(choices("benchmark")) <= set(benchmarks) and {s["kind"] for s in sources.values()} == kinds
    keys = {"method", "year", "metrics", "values", "source", "online", "depends", "requires", "category"}
    cited = set()
    for entry in benchmarks.values():
        assert ("none" in entry) != ("rows" in entry)
        for row in entry.get("rows", []):
            cited |= set(row["source"])
            known = [value for value in row["values"] if value is not None]
            assert set(row) <= keys | {"licence", "note"} and row["source"] and known, row
            assert len(row["values"]) == len(set(row.get("metrics", entry.get("metrics")))), row
            assert all(0 <= value <= 100 for value in known), row
            assert row.get("online", "frame") in ("frame", "windows", "offline"), row
    assert cited == set(sources) and "no published list" in benchmarks["yfcc1500"]["none"]


def test_published_numbers_are_read_with_their_conditions_and_fit_into_a_terminal():
    rows = [*report.published_rows(VIDEOS), *report.published_rows(PAIRS)]
    found = {(row.entry["method"], row.entry["values"][0]): row for row in rows}
    assert tuple(found["Track-On-R", 68.1].values.values()) == (68.1, 80.3, 92.5)
    assert found["TAPNext++", 65.6].comparable and found["TAPNext++", 67.0].name.endswith(": input 512 x 512")
    assert found["AllTracker", 63.3].name.endswith(": AllTracker's rules, 384 x 512 input")
    assert any(r.name.endswith(": preset gluefactory_poselib") for r in rows if r.entry["values"][0] == 66.8)
    for benchmark in (VIDEOS, PAIRS):
        results = [result("a method with quite a name", benchmark=benchmark)]
        text = rendered(report.table_of(benchmark, results))
        assert "no room" not in text and "a method with quite a name 50.0" in text
        rendered(report.overview_of([(benchmark, results)])[0])


@pytest.mark.usefixtures("publish")
def test_fractions_are_percentages_and_what_does_not_fit_is_left_to_the_file():
    timed = replace(result("[red]mine|yours", 0.63649), per_second=12.3)
    text, file = both(timed)
    assert f"[red]mine|yours {'63.6 ' * 9}12.3 here" in text and "[red]mine\\|yours" in file
    assert "12.3" not in file and "none are listed" in text and "independence" not in text
    narrow = rendered(report.table_of(VIDEOS, [timed], width=64), width=64)
    assert f"yours {'63.6 ' * 4}12.3 here" in narrow
    assert "no room here for <1 px, <2 px, <4 px, <8 px, <16 px: see table.md" in narrow
    text, file = both(result("sift", 0.5, 2, PAIRS, matches=[1200, 1300], inliers=[9, 9.5]), benchmark=PAIRS)
    assert f"sift {'50.0 ' * 4}1250 9.25 {'50.0 ' * 3}here" in text
    assert "preset: roma; thresholds_px: 0.5; shuffle: yes; samples: none" in file
    assert "MegaDepth-1500 (roma: opencv, 0.5 px): 2 of 30 pairs" in file


def test_published_rows_are_ranked_cited_and_set_apart_if_they_are_not_comparable(publish):
    rows = [row("Low", 10.0, requires={"input": ["512 x 512", "256 x 256"]}), row("None", None)]
    rows += [row("Larger", 90.0, requires={"input": "512 x 512"}), row("Trained", 80.0, category="on it")]
    publish(rows=[*rows, row("High", 63.25, year=2025, source=["page", "paper"], depends=True)])
    names = ["High†", "Low", "None", "published, not comparable", "Larger: input 512 x 512", "Trained: on it"]
    for text in both(result()):
        assert sorted(names, key=text.index) == names and "from reading its code" in text
        assert "[1] page: there" in text and "[2] paper: table 1" in text
    assert f"High† (2025) 63.2 {'– ' * 8}[1, 2]" in both(result())[0]
    publish(rows=[row(f"Method{i}", 1.0 + i) for i in range(30)])
    text, file = both(result())
    assert text.count("Method") == 10 and "Method29" in text and "20 more published rows" in text
    assert file.count("Method") == 30 and "more published rows" not in file
    publish(none="nobody did")
    assert "nobody did" in both(result())[0]


@pytest.mark.parametrize(
    ("largest", "words"),
    [
        (3.14, "benchmark's rules (20 points of each of 3 videos asked for alone: largest difference 3.1 px"),
        (None, "visible in one answer only"),
        (0.0, "passed the independence check: ours"),
    ],
)
def test_a_tracker_whose_answers_depend_on_one_another_is_marked(largest, words):
    check = {"largest_px_at_256": largest, "videos": 3, "points_of_each": 20, "passed": largest == 0}
    ours = replace(result(), independence=check)
    for text in (*both(ours), rendered(report.overview_of([(VIDEOS, [ours])])[0])):
        assert words in text and ("ours†" in text) == (largest != 0.0)


@pytest.mark.parametrize(
    ("count", "is_subset", "is_marked"), [(30, False, False), (29, False, True), (30, True, True)]
)
def test_each_row_of_a_subset_says_that_it_is_not_comparable(count, is_subset, is_marked, monkeypatch):
    monkeypatch.setattr(VIDEOS, "is_subset", is_subset)
    results = [result("stay", count=count), result(count=count)]
    overview, markdown = report.overview_of([(VIDEOS, results)])
    for text in (*both(*results), rendered(overview), markdown):
        assert ("stay: not comparable" in text) == ("ours: not comparable" in text) == is_marked


@pytest.mark.usefixtures("publish")
def test_weights_groups_and_undefined_items_are_named():
    settings = {"ckpt": "tiny", "sha256": "0123456789abcdef", "precision": "fp32", "visible_threshold": 0.9}
    text = both(replace(result(), settings=settings | {"match_threshold": None}))[1]
    assert "- ours: tiny, sha256 0123456789ab, fp32, visible_threshold 0.9\n" in text
    gaps = {"average_jaccard": [0.5, math.nan, math.nan, 0.7], "average_pts_within_thresh": [math.nan] * 4}
    text = both(result("stay", count=4, **gaps), result(count=4, **gaps))[1]
    assert "AJ: undefined on 2 of 4 videos, which are left out of the mean (clip1, clip2)" in text
    assert "delta_avg: undefined on 4 of 4 videos" in text and "(clip0, clip1, clip2, ...)" in text
    assert text.count("undefined on") == 2 and "| **ours** | 60.0 | – | 50.0 |" in text
    assert "AJ of ours: undefined on 2 of 4" in both(result("stay", count=4), result(count=4, **gaps))[1]
    means = {name: {"average_jaccard": aj} for name, aj in (("easy", 0.8), ("hard", 0.2), ("all", 0.6))}
    text = both(replace(result(count=3), groups={"a": "easy", "b": "easy", "c": "hard"}, means=means))[0]
    expected = "easy (2 videos) ours 80.0 here hard (1 video) ours 20.0 here all (3 videos) ours 60.0 here"
    assert expected in text.replace("– ", "")


@pytest.mark.usefixtures("publish")
@pytest.mark.parametrize(("values", "is_shown"), [([0.5, math.nan], True), ([math.nan] * 2, False)])
def test_aj_rd_is_shown_if_any_point_returns(values, is_shown):
    for text in both(result(count=2, average_jaccard_redetection=values)):
        assert ("AJ_RD" in text) == is_shown


def test_the_overview_has_the_main_numbers_and_the_best_comparable_rows(publish):
    rows = [row(f"Online{i}", 50.0 + i, online="frame") for i in range(8)]
    rows += [row("Film", 90.0, online="offline"), row("Slower", 89.0, online="offline"), row("Delta", None)]
    publish(rows=[*rows, row("Larger", 99.0, category="512 x 512"), row("Online7", 51.5, online="frame")])
    runs = [(VIDEOS, [result("stay", 0.1), result()]), (PAIRS, [result("sift", 0.25, benchmark=PAIRS)])]
    table, markdown = report.overview_of(runs)
    assert [line.split(" | ")[1:4] for line in markdown.splitlines() if line.startswith("| ")][2:] == [
        ["AJ / delta_avg / OA", "stay", "10.0 / 10.0 / 10.0"],
        ["AJ / delta_avg / OA", "**ours**", "50.0 / 50.0 / 50.0"],
        ["AJ / delta_avg / OA", "Film", "90.0 / – / –"],
        *(["AJ / delta_avg / OA", f"Online{i} (online)", f"5{i}.0 / – / –"] for i in (7, 6, 5, 4)),
        ["AUC@5 / AUC@10 / AUC@20", "**sift**", "25.0 / 25.0 / 25.0"],
    ]
    assert rendered(table).count("Toy: 30 videos") == 1
