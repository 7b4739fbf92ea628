"""docs/api.md is what tools/api_reference.py makes of the present docstrings."""

import api_reference


def test_the_page_is_up_to_date():
    assert api_reference.main(["--check"]) == 0, "run python tools/api_reference.py"


def test_a_page_that_differs_fails_the_check(tmp_path, capsys):
    page = tmp_path / "api.md"
    page.write_text(api_reference.PAGE.read_text(encoding="utf-8") + "edited\n", encoding="utf-8")
    assert api_reference.main(["--check", "--out", str(page)]) == 2
    assert "out of date" in capsys.readouterr().err
