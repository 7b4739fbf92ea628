"""The package, its changelog and its citation agree on the version."""

import re
from pathlib import Path

import yaml
from packaging.version import Version

import retracker
from retracker.__main__ import main

ROOT = Path(__file__).parents[1]
RELEASE, DATE = re.findall(r"^## (\S+) - (\S+)$", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0]


def test_the_command_prints_the_version_of_the_package(capsys):
    main(["--version"])
    assert capsys.readouterr().out == f"retracker {retracker.__version__}\n"


def test_the_package_is_not_older_than_the_latest_release():
    assert Version(retracker.__version__) >= Version(RELEASE)


def test_the_citation_names_the_latest_release():
    citation = yaml.safe_load((ROOT / "CITATION.cff").read_text())
    assert (citation["version"], str(citation["date-released"])) == (RELEASE, DATE)
