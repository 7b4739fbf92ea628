"""The scripts use the Python of .python-version and the Node.js of package.json, or say what to install."""

import os
import shutil
import subprocess
import sys
import tomllib
from importlib import metadata

import pytest
from launch_tools import ROOT, notes, write_python, write_script
from packaging.specifiers import SpecifierSet

VERSION = (ROOT / ".python-version").read_text().strip()
MAKES_AN_ENVIRONMENT = 'echo "$*" >> calls.txt; [[ "$2" != venv ]] || cp "$0" "${@: -1}/bin/python"'


@pytest.fixture
def clone(tmp_path):
    """The scripts, on a machine whose only Python is an old one, and whose Node.js is old, too."""
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    lists = (".python-version", "package.json", "setup.py", "requirements_a100.txt", "constraints.txt")
    for name in (*lists, "run_a100.sh"):
        shutil.copy(ROOT / name, tmp_path)
    (tmp_path / "bin").mkdir()
    for name in ("python", "python3", f"python{VERSION}"):  # the last hides the real one
        write_python(tmp_path / "bin" / name, "false", "3.11.2")
    write_script(tmp_path / "bin/node", "echo v24.1.0")
    return tmp_path


def run(clone, *words):
    environ = {"PATH": f"{clone / 'bin'}:{os.environ['PATH']}"}
    return subprocess.run(["bash", *words], cwd=clone, env=environ, capture_output=True, text=True)


def install(clone):
    return run(clone, "-euc", "source scripts/install.sh; install_retracker")


def add_environment(clone, version):
    (clone / ".venv/bin").mkdir(parents=True)
    (clone / ".venv/pyvenv.cfg").touch()
    write_python(clone / ".venv/bin/python", "true", version)


def test_the_package_and_its_linters_require_the_python_of_the_file():
    assert VERSION == f"{sys.version_info.major}.{sys.version_info.minor}"
    allowed = SpecifierSet(metadata.metadata("retracker")["Requires-Python"])
    assert list(allowed.filter(f"3.{minor}" for minor in range(30))) == [VERSION]
    tools = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]
    assert tools["mypy"]["python_version"] == VERSION
    assert tools["ruff"]["target-version"] == f"py{VERSION.replace('.', '')}"


@pytest.mark.parametrize(
    "command",
    [
        "scripts/quickstart.sh",
        "scripts/check_wheel.sh lowest",
        "scripts/evaluate.sh tiny data",
        "scripts/daemon.sh status",
        "scripts/sweep.sh tracking",
        "scripts/train_elastic.sh tracking",
        "run_a100.sh tracking",
    ],
)
def test_without_that_python_one_sentence_says_how_to_get_it(clone, command):
    done = run(clone, *command.split())
    [sentence] = done.stderr.splitlines()
    assert done.returncode == 2 and f"uv python install {VERSION}" in sentence


@pytest.mark.parametrize("version", ["3.11.2", "3.99.0"])
def test_an_environment_of_another_python_is_made_anew(clone, version):
    add_environment(clone, version)
    write_python(clone / f"bin/python{VERSION}", MAKES_AN_ENVIRONMENT)
    assert install(clone).returncode == install(clone).returncode == 0
    assert [call for call in notes(clone / "calls.txt") if "-m venv" in call] == ["-m venv --clear .venv"]


def test_an_environment_stays_if_there_is_no_python_to_replace_it(clone):
    add_environment(clone, "3.11.2")
    assert install(clone).returncode == 2 and "3.11.2" in (clone / ".venv/bin/python").read_text()


def test_a_folder_that_is_no_virtual_environment_is_never_emptied(clone):
    add_environment(clone, "3.11.2")
    (clone / ".venv/pyvenv.cfg").unlink()
    write_python(clone / f"bin/python{VERSION}", MAKES_AN_ENVIRONMENT)
    assert "no virtual environment" in install(clone).stderr and not notes(clone / "calls.txt")


@pytest.mark.parametrize("command", ["run_a100.sh tracking", "scripts/evaluate.sh tiny data"])
def test_a_script_for_compute_nodes_names_an_outdated_environment_and_leaves_it(clone, command):
    add_environment(clone, "3.11.2")
    write_python(clone / f"bin/python{VERSION}", MAKES_AN_ENVIRONMENT)
    done = run(clone, *command.split())
    assert not notes(clone / "calls.txt")
    assert done.returncode == 2 and f"Python {VERSION}, which .venv/bin/python is not" in done.stderr


def test_an_old_node_is_named(clone):
    done = run(clone, "scripts/javascript.sh")
    [sentence] = done.stderr.splitlines()
    assert done.returncode == 2 and "needs Node.js 26" in sentence
