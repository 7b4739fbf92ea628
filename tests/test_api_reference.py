"""docs/api.md is what tools/api_reference.py makes of the present docstrings."""

import ast
from pathlib import Path

import api_reference

import retracker
from retracker.stages.config import SETTINGS

EXAMPLE = '''
STEPS = 2

def move(xy: Tensor, steps: int = STEPS, *, fast: bool = False) -> Tensor:
    """Move ``xy``.

    Args:
        xy: Positions,
            in pixels.
        steps: How far.
    """
'''


def example():
    node = ast.parse(EXAMPLE).body[-1]
    return api_reference.Source(Path("example.py"), EXAMPLE, {"move": node}), node


def test_the_page_is_up_to_date():
    assert api_reference.main(["--check"]) == 0, "run python tools/api_reference.py"


def test_a_page_that_differs_fails_the_check(tmp_path, capsys):
    page = tmp_path / "api.md"
    page.write_text(api_reference.PAGE.read_text(encoding="utf-8") + "edited\n", encoding="utf-8")
    assert api_reference.main(["--check", "--out", str(page)]) == 2
    assert "out of date" in capsys.readouterr().err


def test_every_public_name_has_a_heading():
    page = api_reference.PAGE.read_text(encoding="utf-8")
    assert [name for name in retracker.__all__ if f"\n### {name}\n" not in page] == []


def test_every_tracking_setting_has_a_row():
    page = api_reference.PAGE.read_text(encoding="utf-8")
    assert [name for name in SETTINGS if f"| `{name}` |" not in page] == []


def test_a_signature_shows_the_values_of_its_defaults():
    expected = "move(xy: Tensor, steps: int = 2, *, fast: bool = False) -> Tensor"
    assert api_reference.signature(*example(), "move") == f"```text\n{expected}\n```"


def test_arguments_become_a_list():
    expected = "Move `xy`.\n\n**Args:**\n\n- `xy`: Positions, in pixels.\n- `steps`: How far."
    assert api_reference.docstring(example()[1]) == expected
