"""The check of the wheel: which versions it asks for, what fails it, and what CI makes of its outcome."""

import os
import shutil
import subprocess
import venv
import zipfile
from importlib import metadata
from pathlib import Path

import check_wheel
import pytest
from check_wheel import Environment, Failure
from launch_tools import ROOT, notes, write_script
from packaging.requirements import Requirement

LIBRARY = """
import warnings

class OwnWarning(DeprecationWarning): pass
class VisibleDeprecationWarning(UserWarning): pass

def warn(category, message="do not"):
    warnings.warn(message, category, stacklevel=2)

def call_another_library():
    warn(DeprecationWarning)
"""


@pytest.fixture
def environment(tmp_path: Path) -> Environment:
    """One without any package."""
    environment = Environment(tmp_path)
    environment.work_folder.mkdir()
    venv.create(environment.prefix, symlinks=True)
    return environment


def run_as_retracker(environment: Environment, code: str) -> None:
    """Run code as a module of the installed package, beside a library that warns."""
    (environment.site_packages / "library.py").write_text(LIBRARY)
    (environment.site_packages / "retracker").mkdir()
    (environment.site_packages / "retracker/part.py").write_text(f"from library import *\n{code}")
    check_wheel.record_deprecations(environment)
    environment.run("python", "-c", "import retracker.part")


@pytest.mark.parametrize(
    ("requirement", "lowest", "later"),
    [
        ("numpy>=2", "2.0.0", "2.0.1"),
        ("pyyaml>=6", "6.0", "6.0.1"),
        ("opencv-python-headless>=4.13", "4.13.0.92", "4.13.1.1"),
        ("av>=18.1.1,<20", "18.1.1", "18.1.10"),
        ("torch>=2.6", "2.6.0+cpu", "2.7.0"),
    ],
)
def test_only_the_lower_bound_is_admitted(requirement: str, lowest: str, later: str) -> None:
    constraint = Requirement(check_wheel.lowest_allowed(Requirement(requirement)))
    assert list(constraint.specifier.filter([lowest, later])) == [lowest]


def test_a_requirement_without_a_lower_bound_is_refused() -> None:
    with pytest.raises(Failure, match="expected one lower bound .* got rich<20"):
        check_wheel.lowest_allowed(Requirement("rich<20"))


def test_a_later_constraint_replaces_an_earlier_one_however_it_is_spelt() -> None:
    constraints = ["PyYAML<=6.0.5", "", "yarl<=1.25", "pyyaml==6.0.0.*"]
    assert check_wheel.last_of_each(constraints) == ["pyyaml==6.0.0.*", "yarl<=1.25"]


def test_the_requirements_are_the_wheels_own_and_those_of_readmes_extra(tmp_path: Path) -> None:
    stated = ["av>=18", 'uvicorn>=0.30; extra == "demo"', 'pytest>=8; extra == "test"']
    with zipfile.ZipFile(tmp_path / "a.whl", "w") as wheel:
        wheel.writestr("a-1.dist-info/METADATA", "".join(f"Requires-Dist: {line}\n" for line in stated))
    assert [each.name for each in check_wheel.requirements_of(tmp_path / "a.whl")] == ["av", "uvicorn"]


def test_torch_is_lent_without_the_packages_beside_it(environment: Environment) -> None:
    assert f"torch=={metadata.version('torch')}" in check_wheel.lend_torch(environment)
    code = "from importlib.util import find_spec; assert find_spec('torch') and not find_spec('numpy')"
    environment.run("python", "-c", code)


def test_the_checkout_cannot_be_imported(environment: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with pytest.raises(Failure, match="No module named 'retracker'"):
        environment.run("python", "-c", "import retracker")


@pytest.mark.parametrize(
    "code",
    [
        "warn(DeprecationWarning)",
        "warn(FutureWarning)",
        "warn(OwnWarning)",
        "warn(VisibleDeprecationWarning)",
        "warn(UserWarning, 'this is deprecated')",
        "import logging; logging.captureWarnings(True); warn(FutureWarning)",
        "import threading; threading.Thread(target=lambda: warn(FutureWarning)).start()",
    ],
)
def test_a_deprecation_that_our_code_causes_fails(environment: Environment, code: str) -> None:
    run_as_retracker(environment, code)
    with pytest.raises(Failure, match=r"retracker/part\.py:2: \w+Warning"):
        check_wheel.refuse_deprecations(environment)


@pytest.mark.parametrize("code", ["call_another_library()", "warn(UserWarning)"])
def test_other_warnings_pass(environment: Environment, code: str) -> None:
    run_as_retracker(environment, code)
    check_wheel.refuse_deprecations(environment)


def test_an_app_that_does_not_start_fails_with_its_message(environment: Environment) -> None:
    (environment.site_packages / "retracker").mkdir()
    (environment.site_packages / "retracker/sample.mp4").touch()
    write_script(environment.prefix / "bin/app", "echo no web server; exit 2")
    with pytest.raises(Failure, match="no web server"):
        check_wheel.ask_app(environment, ["app", "videos/"])


def test_readmes_commands_are_found(environment: Environment) -> None:
    assert {"retracker track sample --grid 10", "retracker demo videos/"} <= set(
        check_wheel.steps(environment)
    )


@pytest.mark.parametrize(("failing", "code"), [("none", 0), ("--all", 1), ("lowest", 1), ("newest", 0)])
def test_ci_takes_every_step_and_fails_for_all_but_the_newest(
    tmp_path: Path, failing: str, code: int
) -> None:
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "scripts").mkdir()
    for name in ("test.sh", "check_wheel.sh"):
        write_script(tmp_path / "scripts" / name, f'echo "$1" >> steps.txt; [[ "$1" != {failing} ]]')
    write_script(tmp_path / "dpkg-query", "echo installed")  # so that nothing is installed
    variables = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    run = subprocess.run(["bash", tmp_path / ".ci/run"], env=variables, capture_output=True, text=True)
    first, *side_by_side = notes(tmp_path / "steps.txt")
    assert (first, sorted(side_by_side)) == ("--all", ["lowest", "newest"])
    assert (run.returncode, run.stdout.count("FAILED")) == (code, int(failing != "none"))
