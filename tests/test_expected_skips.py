"""CI fails on a skip that it does not expect, however the test is skipped."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

SKIPS = {
    "module": "pytest.importorskip('no_such_package', reason=REASON)",
    "mark": "@pytest.mark.skip(reason=REASON)\ndef test_it(): pass",
    "call": "def test_it(): pytest.skip(REASON)",
}


@pytest.mark.parametrize(
    ("reason", "code", "counts"),
    [("needs Blender", 0, "3 skipped in"), ("needs xvfb", 1, "1 failed, 2 errors in")],
)
def test_only_an_expected_skip_passes(tmp_path, reason, code, counts):
    for name, skip in SKIPS.items():
        (tmp_path / f"test_{name}.py").write_text(f"import pytest\nREASON = {reason!r}\n{skip}\n")
    variables = os.environ | {"PYTHONPATH": str(Path(__file__).parent), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "expected_skips", "--continue-on-collection-errors"]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.returncode == code and counts in done.stdout, done.stdout
