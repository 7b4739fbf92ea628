"""The manual's tables of results are what tools/result_tables.py makes of docs/results.yaml."""

import ablations
import pytest
import result_tables
import yaml
from result_tables import END, RESULTS, ROOT

ENTRY = "speed: {method: a clock, machine: a laptop, columns: [model, kind, s], rows: [[a, CNN, 0.80]]}"
EMPTY = f"Before.\n\n<!-- results: speed -->\n{END}\n\nAfter.\n"


def run_in(root, page, *options, results=ENTRY):
    (root / "docs").mkdir()
    (root / RESULTS).write_text(results)
    (root / "README.md").write_text(page)
    return result_tables.main(["--root", str(root), *options])


def test_the_pages_are_up_to_date():
    assert result_tables.main(["--check"]) == 0, "run python tools/result_tables.py"


def test_every_result_is_shown():
    text = "\n".join(page.read_text(encoding="utf-8") for page in result_tables.pages(ROOT))
    assert set(result_tables.TABLE.findall(text)) == set(result_tables.read_results(ROOT / RESULTS))


def test_figures_are_copied_as_they_are_written(tmp_path):
    assert run_in(tmp_path, EMPTY) == 0
    table = "| model | kind | s |\n|---|---|---:|\n| a | CNN | 0.80 |\n\n"
    assert (tmp_path / "README.md").read_text() == EMPTY.replace(END, table + END)


@pytest.mark.parametrize(
    ("page", "results", "message"),
    [
        (EMPTY, ENTRY, "out of date"),
        (EMPTY.replace("speed", "sped"), ENTRY, "no entry sped"),
        (EMPTY.replace(END, ""), ENTRY, "expected only a table"),
        (EMPTY, ENTRY.replace("CNN, ", ""), "expected 3 cells"),
        (EMPTY, ENTRY.replace("machine: a laptop, ", ""), "machine"),
    ],
)
def test_the_check_names_a_fault_and_writes_nothing(tmp_path, capsys, page, results, message):
    assert run_in(tmp_path, page, "--check", results=results) == 2
    assert message in capsys.readouterr().err
    assert (tmp_path / "README.md").read_text() == page


@pytest.mark.parametrize("name", ["ablations_davis", "ablations_eight", "ablations_further"])
def test_the_ablations_have_the_rows_of_their_tool(name):
    rows = result_tables.read_results(ROOT / RESULTS)[name].rows
    assert [row[0] for row in rows] == list(ablations.VARIANTS)


def test_the_readme_quotes_a_published_score():
    published = yaml.safe_load((ROOT / "retracker/benchmarks/published.yaml").read_text(encoding="utf-8"))
    rows = {row["method"]: row for row in published["benchmarks"]["tapvid_davis"]["rows"]}
    score = rows["CoTracker3 online, Kubric only"]["values"][0]
    assert f"AJ {score}" in (ROOT / "README.md").read_text(encoding="utf-8")
