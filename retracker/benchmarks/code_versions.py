"""The code that scores depend on, so that stored ones are reused only while it stays the same."""

import ast
import hashlib
import platform
import site
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from importlib.metadata import PackageNotFoundError, distribution, packages_distributions, version
from importlib.util import find_spec
from pathlib import Path

from retracker.checkpoint.packages import parts_in

LIBRARIES = (
    *("retracker", "torch", "numpy", "scipy", "numba", "einops"),
    *("av", "opencv-python-headless", "pillow", "timm", "kornia", "poselib"),
)
COMPILED = (".so", ".pyd")


def versions() -> dict[str, str]:
    """What all scores depend on beside their data: ReTracker's code, Python, and the libraries."""
    found = {"code": code_digest(Path(__file__).parents[1]), "python": platform.python_version()}
    for name in LIBRARIES:
        with suppress(PackageNotFoundError):
            found[name] = version(name)
    return found


def versions_of_targets(config: object) -> dict[str, str]:
    """The other packages that a configuration's ``_target_`` name, and all that their source imports.

    The named ones, and whatever did not come from a package index, may be edited under one version. So they
    get a digest of their files. Of a library that they import, the version is enough.
    """
    named = {part["_target_"].partition(".")[0] for part in parts_in(config)}
    found: dict[str, str] = {}
    waiting = sorted(named)
    while waiting:
        name = waiting.pop()
        if name in found or name in LIBRARIES or not (places := places_of(name)):
            continue
        release = released_version(name, places[0])
        found[name] = release if release and name not in named else "+".join(map(code_digest, places))
        if not release:
            waiting += imported_by(path for place in places for path in code_files(place))
    return dict(sorted(found.items()))


def code_digest(place: Path) -> str:
    """A digest of a module's file, or of all code below a folder."""
    digest = hashlib.sha256()
    for path in code_files(place):
        digest.update(path.relative_to(place).as_posix().encode() + b"\0" + path.read_bytes() + b"\0")
    return digest.hexdigest()[:16]


def code_files(place: Path) -> list[Path]:
    paths = sorted(place.rglob("*")) if place.is_dir() else [place]
    return [path for path in paths if path.suffix in (".py", *COMPILED) and path.is_file()]


def places_of(name: str) -> list[Path]:
    """The folders of a package, or the file of a module; none if it is missing, or is Python's own."""
    if name in sys.stdlib_module_names:
        return []
    try:
        spec = find_spec(name)
    except ValueError:  # a script, or a module that was made in memory
        return [Path(file)] if (file := getattr(sys.modules[name], "__file__", None)) else []
    if spec is None:
        return []
    places = spec.submodule_search_locations or ([spec.origin] if spec.origin else [])
    return [path for path in map(Path, places) if path.exists()]


def released_version(name: str, place: Path) -> str | None:
    """The version of a library from a package index; None for code from a folder, a file or a repository."""
    folders = (*site.getsitepackages(), site.getusersitepackages())
    if not any(place.is_relative_to(folder) for folder in folders):
        return None
    installed = [distribution(each) for each in _distributions().get(name, ())]
    if any(each.read_text("direct_url.json") for each in installed):  # PEP 610
        return None
    return "+".join(each.version for each in installed) or None


def imported_by(files: Iterable[Path]) -> Iterator[str]:
    """The top-level names in all import statements, also in those that have not run yet."""
    for path in files:
        with suppress(SyntaxError):  # such a file cannot run, and imports nothing
            for node in ast.walk(ast.parse(b"" if path.suffix in COMPILED else path.read_bytes())):
                if isinstance(node, ast.Import):
                    yield from (alias.name.partition(".")[0] for alias in node.names)
                elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                    yield node.module.partition(".")[0]


_distributions = cache(packages_distributions)  # it reads the list of files of every installed package
