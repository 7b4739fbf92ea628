"""What a user installs: the wheel holds everything that runs, and works from any directory."""

import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import matplotlib
import pytest
from small_training import CLIPS, SMALL_NET

ROOT = Path(__file__).parents[1]
SOURCES = ("setup.py", "pyproject.toml", "README.md", "LICENSE", "retracker", "configs")


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    # Built from a copy: setuptools leaves a build folder behind, and its stale files end in the next wheel.
    source, out = tmp_path_factory.mktemp("source"), tmp_path_factory.mktemp("wheel")
    for name in SOURCES:
        copy = shutil.copytree if (ROOT / name).is_dir() else shutil.copy
        copy(ROOT / name, source / name)
    pip = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation"]
    subprocess.run([*pip, "--wheel-dir", out, source], check=True)
    [built] = out.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def target(wheel, tmp_path_factory):
    """A folder with nothing but the wheel's contents."""
    folder = tmp_path_factory.mktemp("target")
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile"]
    subprocess.run([*pip, "--target", folder, wheel], check=True)
    return folder


@pytest.fixture
def python(target, tmp_path):
    """Run Python with the installed ReTracker, from an empty directory."""

    def run(*arguments):
        environment = {"PYTHONPATH": str(target), "HOME": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
        environment["OMP_NUM_THREADS"] = "1"  # more would wait for one another where tests run in parallel
        environment["MPLCONFIGDIR"] = matplotlib.get_cachedir()  # else it lists all fonts again
        command = [sys.executable, *arguments]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)

    return run


def in_repository(folder, *patterns):
    return {
        path.relative_to(ROOT).as_posix() for pattern in patterns for path in (ROOT / folder).rglob(pattern)
    }


def test_the_wheel_holds_code_configs_weights_and_the_mark_of_types(wheel):
    kinds = ("*.py", "py.typed", "*.safetensors", "*.md", "*.yaml", "*.html", "*.css", "*.js", "*.svg")
    wanted = in_repository("retracker", "sample.mp4", *kinds)
    wanted |= {f"retracker/{path}" for path in in_repository("configs", "*.yaml")}
    assert "retracker/weights/tiny.safetensors" in wanted
    assert wanted - set(zipfile.ZipFile(wheel).namelist()) == set()


def test_it_trains_from_any_directory_and_leaves_its_own_alone(python, target, tmp_path):
    before = set(target.rglob("*"))
    brief = (
        *CLIPS,
        *SMALL_NET,
        "total_steps=1",
        "finish=false",
        "trainer.limit_val_batches=0",
        "trainer.log_every_n_steps=9",
    )
    run = python("-m", "retracker.train", "+debug=fast", *brief, "paths.output_dir=out")
    assert run.returncode == 0, run.stderr
    assert (tmp_path / "out/checkpoints/last.ckpt").is_file() and (tmp_path / "out/summary.html").is_file()
    assert all("__pycache__" in path.parts for path in set(target.rglob("*")) - before)  # compiled kernels


def test_the_console_script_runs_what_was_installed(python, target):
    run = python(target / "bin/retracker", "--help")
    assert run.returncode == 0 and "track" in run.stdout, run.stderr
    run = python("-c", "import retracker; print(retracker.__file__)")
    assert run.stdout.strip() == str(target / "retracker/__init__.py"), run.stderr
