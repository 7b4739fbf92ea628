"""The reference has every public name, and the present tracking settings."""

import inspect
import re

import api_reference

import retracker


def test_the_page_is_up_to_date():
    assert api_reference.main(["--check"]) == 0, "run python tools/api_reference.py"


def test_a_page_that_differs_fails_the_check(tmp_path, capsys):
    page = tmp_path / "settings.md"
    page.write_text(api_reference.PAGE.read_text(encoding="utf-8") + "edited\n", encoding="utf-8")
    assert api_reference.main(["--check", "--out", str(page)]) == 2
    assert "out of date" in capsys.readouterr().err


def test_every_public_name_is_listed():
    lines = (api_reference.ROOT / "docs/api.md").read_text(encoding="utf-8").splitlines()
    assert [name for name in retracker.__all__ if f"::: retracker.{name}" not in lines] == []


def test_track_describes_each_of_its_parameters():
    described = re.findall(r"^    ([a-z_]+): ", inspect.getdoc(retracker.track), re.MULTILINE)
    assert described == list(inspect.signature(retracker.track).parameters)
