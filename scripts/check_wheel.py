"""Installs the wheel in a new environment, and runs README's first commands and a short training there.

The exit code is 1 if the installation or a command fails, or if ReTracker's code causes a deprecation.
"""

import argparse
import logging
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
import venv
import zipfile
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from importlib import metadata
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

log = logging.getLogger(__name__)

ROOT = Path(__file__).resolve().parents[1]
SOURCES = ("setup.py", "pyproject.toml", "README.md", "LICENSE", "retracker", "configs")
EXTRA = "demo"  # the one that README installs
TORCH = re.compile(r"torch|torchvision|triton|nvidia-.*|cuda-.*")  # gigabytes, and built for one another
TRAINING = (
    "+experiment=tracking",
    "total_steps=2",
    "trainer.val_check_interval=2",
    "trainer.limit_val_batches=1",
    "trainer.log_every_n_steps=1",
    "data.train.synthetic.num_frames=4",
    "data.val.length=1",
)
TIMEOUT_S = 600  # after which a command counts as hanging
APP_TIMEOUT_S = 180  # the same for the app's start, for each of its answers, and for its end


class Failure(Exception):
    """A step of the check has failed; the message says how."""


@dataclass(frozen=True)
class Environment:
    """A virtual environment in ``folder``, beside an empty folder in which its programs run."""

    folder: Path

    @property
    def prefix(self) -> Path:
        return self.folder / "venv"

    @property
    def site_packages(self) -> Path:
        return Path(sysconfig.get_path("purelib", "venv", {"base": self.prefix}))

    @property
    def work_folder(self) -> Path:
        return self.folder / "work"

    @property
    def deprecations(self) -> Path:
        return self.folder / "deprecations.txt"

    def variables(self) -> dict[str, str]:
        """Those of a new user who is offline: nothing leads to the checkout or to downloaded weights."""
        ours = ("PYTHON", "RETRACKER_", "NUMBA_")
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
        return inherited | {
            "PATH": f"{self.prefix / 'bin'}{os.pathsep}{os.environ['PATH']}",
            "PYTHONUNBUFFERED": "1",
            "HF_HUB_OFFLINE": "1",
            "HF_HUB_CACHE": str(self.folder / "cache"),
            "RETRACKER_CACHE": str(self.folder / "cache"),
        }

    def run(self, *command: str | Path, timeout_s: float | None = TIMEOUT_S) -> None:
        """Run a command to its end. Raises Failure, with all that it has printed."""
        try:
            subprocess.run(
                list(map(str, command)),
                cwd=self.work_folder,
                env=self.variables(),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=timeout_s,
                check=True,
            )
        except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
            printed = (error.output or b"").decode(errors="replace")
            raise Failure(f"{printed}{error}") from error


def main() -> int:
    args = parse_arguments()
    logging.basicConfig(level=logging.INFO, format=f"wheel, {args.versions}: %(message)s", stream=sys.stdout)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # a time limit, too, removes the environment
    with nullcontext(args.keep) if args.keep else TemporaryDirectory(prefix="retracker-wheel-") as folder:
        environment = Environment(Path(folder).resolve())
        environment.work_folder.mkdir(parents=True)
        if not passes("installation", partial(install, environment, args)):
            return 1
        outcomes = [passes(name, step) for name, step in steps(environment).items()]
    return 0 if all(outcomes) else 1


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bash scripts/check_wheel.sh", description=__doc__)
    parser.add_argument("versions", choices=("lowest", "newest"), help="of the packages in setup.py")
    parser.add_argument(
        "--download-torch", action="store_true", help="treat PyTorch like every other package"
    )
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="work in this new folder, and leave it")
    parser.add_argument("--limits", default="", help=argparse.SUPPRESS)  # the tested versions, as constraints
    args = parser.parse_args()
    if args.keep and args.keep.exists():
        parser.error(f"--keep: expected a new folder, but {args.keep} exists")
    return args


def passes(name: str, step: Callable[[], None]) -> bool:
    """Take a step, and report its outcome."""
    start = time.monotonic()
    try:
        step()
    except Failure as failure:
        log.error("FAILED: %s\n%s", name, failure)
        return False
    log.info("passed: %s (%.0f s)", name, time.monotonic() - start)
    return True


def install(environment: Environment, args: argparse.Namespace) -> None:
    """Build the wheel and install it, with the lowest or the newest versions of what it requires."""
    is_lowest = args.versions == "lowest"
    venv.create(environment.prefix, symlinks=True)
    wheel = build_wheel(environment, isolated=not is_lowest)
    requirements = requirements_of(wheel)
    names = [canonicalize_name(each.name) for each in requirements]
    lent = [] if args.download_torch else lend_torch(environment)

    # The limits keep out a new release of an indirect requirement.
    lowest = [*args.limits.splitlines(), *map(lowest_allowed, requirements)]
    constraints = last_of_each([*lowest, *lent] if is_lowest else lent)
    constraints_file = environment.folder / "constraints.txt"
    constraints_file.write_text("\n".join(constraints), encoding="utf-8")

    pip = (sys.executable, "-m", "pip", "--python", environment.prefix / "bin/python")
    options = ("--no-compile", f"--constraint={constraints_file}", f"--only-binary={','.join(names)}")
    environment.run(*pip, "install", *options, f"{wheel}[{EXTRA}]", timeout_s=None)  # it may fetch gigabytes
    record_deprecations(environment)

    places = [str(environment.site_packages), str(environment.folder / "torch")]
    versions = {canonicalize_name(each.name): each.version for each in metadata.distributions(path=places)}
    origin = f"lent by {sys.prefix}" if lent else "newly installed"
    log.info("torch %s, %s", versions[canonicalize_name("torch")], origin)
    log.info("%s", ", ".join(f"{name} {versions[name]}" for name in names if name != "torch"))


def build_wheel(environment: Environment, *, isolated: bool) -> Path:
    """Build with the newest setuptools if ``isolated``, and otherwise with the installed one."""
    # From a copy: setuptools leaves a build folder behind, and its stale files end in the next wheel.
    source = environment.folder / "source"
    source.mkdir()
    for name in SOURCES:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, source / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(ROOT / name, source)
    options = ["--no-deps", f"--wheel-dir={environment.folder}"]
    if not isolated:
        options.append("--no-build-isolation")
    environment.run(sys.executable, "-m", "pip", "wheel", *options, source)
    [wheel] = environment.folder.glob("*.whl")
    return wheel


def requirements_of(wheel: Path) -> list[Requirement]:
    """What a wheel requires on this platform, with README's extra."""
    [info] = [path for path in zipfile.Path(wheel).iterdir() if path.name.endswith(".dist-info")]
    stated = map(Requirement, metadata.PathDistribution(info).requires or ())
    return [each for each in stated if each.marker is None or each.marker.evaluate({"extra": EXTRA})]


def lowest_allowed(requirement: Requirement) -> str:
    """A constraint that admits only the lower bound, in any build: ``>=4.13`` is met by 4.13.0.92.

    So pip fails if the bound cannot be installed, instead of taking a later version.
    """
    bounds = [Version(each.version) for each in requirement.specifier if each.operator == ">="]
    if len(bounds) != 1:
        raise Failure(f"setup.py: expected one lower bound (>=), got {requirement}")
    release = bounds[0].release
    padded = release + (0,) * (3 - len(release))
    return f"{requirement.name}=={'.'.join(map(str, padded))}.*"


def last_of_each(constraints: Iterable[str]) -> list[str]:
    """Let a later constraint on a package replace an earlier one; pip would demand both."""
    by_name = {canonicalize_name(Requirement(line).name): line for line in constraints if line}
    return list(by_name.values())


def lend_torch(environment: Environment) -> list[str]:
    """Let an environment see this interpreter's PyTorch, but no other package; returns its constraints."""
    # The links lie outside the environment, where its pip removes nothing.
    links = environment.folder / "torch"
    links.mkdir()
    constraints = []
    for package in metadata.distributions():
        name = canonicalize_name(package.name)
        if TORCH.fullmatch(name):
            constraints.append(f"{name}=={package.version}")
            for entry in top_level(package.files or ()):
                if not (links / entry).exists():  # NVIDIA's packages share a folder
                    (links / entry).symlink_to(str(package.locate_file(entry)))
    (environment.site_packages / "torch.pth").write_text(f"{links}\n", encoding="utf-8")
    return constraints


def top_level(files: Iterable[metadata.PackagePath]) -> set[str]:
    """The entries of site-packages that hold these files, and no other package's code."""
    return {file.parts[0] for file in files} - {"..", "__pycache__"}


def record_deprecations(environment: Environment) -> None:
    """Let every Python process of an environment note the deprecations that ReTracker causes."""
    shutil.copy(Path(__file__).with_name("record_deprecations.py"), environment.site_packages)
    environment.deprecations.touch()
    package = environment.site_packages / "retracker"
    call = f"record_deprecations.start({str(package)!r}, {str(environment.deprecations)!r})"
    start_file = environment.site_packages / "record_deprecations.pth"
    start_file.write_text(f"import record_deprecations; {call}\n", encoding="utf-8")


def steps(environment: Environment) -> dict[str, Callable[[], None]]:
    """What is checked after the installation, by name and in order."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    track = first_command(readme, "retracker track")
    example = first_example(readme)
    app = first_command(readme, "retracker demo")
    training = ["python", "-m", "retracker.train", *TRAINING]
    return {
        shlex.join(track): partial(environment.run, *track),
        "README's Python example": partial(environment.run, "python", "-c", example),
        shlex.join(app): partial(ask_app, environment, app),
        "a short training": partial(environment.run, *training),
        "no deprecations": partial(refuse_deprecations, environment),
    }


def first_command(page: str, start: str) -> list[str]:
    """The words of the first line that starts so, without its comment."""
    line = next(line for line in page.splitlines() if line.startswith(start))
    return shlex.split(line, comments=True)


def first_example(page: str) -> str:
    """The code of the first block of Python."""
    return re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)[0]


def ask_app(environment: Environment, command: Sequence[str]) -> None:
    """Start the app on a folder with one video, ask it what a browser asks first, and end it."""
    videos = environment.work_folder / command[-1]
    videos.mkdir()
    shutil.copy(environment.site_packages / "retracker/sample.mp4", videos)
    output = environment.folder / "app.txt"
    with output.open("w") as file:
        app = subprocess.Popen(
            [*command, "--port=0", "--no-browser"],
            cwd=environment.work_folder,
            env=environment.variables(),
            stdout=file,
            stderr=subprocess.STDOUT,
        )
    try:
        address = wait_for_address(app, output)
        browser = build_opener(ProxyHandler({}))
        for path, body in (("", None), ("api/hello", None), ("api/workspace", None), ("api/example", b"")):
            browser.open(f"{address}/{path}", body, APP_TIMEOUT_S).close()
        app.terminate()
        app.wait(APP_TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(f"{output.read_text(encoding='utf-8')}{error}") from error
    finally:
        app.kill()
        app.wait()


def wait_for_address(app: subprocess.Popen[bytes], output: Path) -> str:
    """The address that the app prints. Raises ConnectionError if it ends or hangs before that."""
    deadline = time.monotonic() + APP_TIMEOUT_S
    while app.poll() is None and time.monotonic() < deadline:
        printed = output.read_text(encoding="utf-8")
        if address := re.search(r"open (http://(?:localhost|127\.0\.0\.1):\d+)\S* in a browser", printed):
            return address[1]
        time.sleep(0.2)
    raise ConnectionError("the app named no address on localhost")


def refuse_deprecations(environment: Environment) -> None:
    lines = environment.deprecations.read_text(encoding="utf-8").splitlines()
    if lines:
        raise Failure("\n".join(dict.fromkeys(lines)))


if __name__ == "__main__":
    sys.exit(main())
