"""The manual's tables of results are what tools/result_tables.py makes of docs/results.yaml."""

import result_tables
from result_tables import RESULTS, ROOT


def test_the_pages_are_up_to_date():
    assert result_tables.main(["--check"]) == 0, "run python tools/result_tables.py"


def test_every_result_is_shown():
    text = "\n".join(page.read_text(encoding="utf-8") for page in result_tables.pages(ROOT))
    assert set(result_tables.TABLE.findall(text)) == set(result_tables.read_results(ROOT / RESULTS))
