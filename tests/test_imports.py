"""Imports point one way, a file fits in the head, and a function on a screen."""

import ast
import subprocess
import sys
from collections.abc import Collection, Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import combinations
from pathlib import Path

import pytest

import retracker

PACKAGE = Path(retracker.__file__).parent
FILES = sorted(PACKAGE.rglob("*.py"))
# From the bottom up: a module imports from its own box and from those below it, never from those above.
BOXES = {
    "basics": "types ranges defaults devices graphs host heartbeat memory progress options sample targets "
    "earlier_keys geometry",
    "files": "media",
    "results": "results visualize",
    "network": "models stages",
    "tracker": "tracking backends matching cpu checkpoint weights export",
    "data": "data",
    "training": "configuration overrides losses metrics training benchmarks labelling launch finishing shell",
    "detector": "detection learning",
    "study": "study",
    "front ends": "commands demo napari train eval __init__ __main__",
}
HEIGHTS = {name: height for height, names in enumerate(BOXES.values()) for name in names.split()}
# Tracking, as through torch.hub, works without the libraries of training.
LIBRARY_HEIGHTS = dict.fromkeys(("hydra", "omegaconf", "pytorch_lightning"), HEIGHTS["data"])
# Files that belong to another box than their folder. Programs outside import safe_pickle from there.
GUESTS = {"data/prepare/yfcc1500.py": HEIGHTS["benchmarks"], "data/safe_pickle.py": HEIGHTS["media"]}
LAZY = {"retracker", "retracker.__main__"}  # they import the others only on demand
STUDY = ("errors", "setup", "results", "project", "batch", "table")  # each imports only from those before it
FILE_LINES = 600
FUNCTION_LINES = 60  # aim at 40
DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def imported(source: str) -> Iterator[str]:
    """The full name of everything a file imports: module and, behind ``from``, what is taken from it."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"line {node.lineno}: relative import"
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def imported_by_string(source: str) -> Iterator[str]:
    """The modules that a file imports with ``import_module("...")``."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("import_module"):
            yield from (name.value for name in node.args[:1] if isinstance(name, ast.Constant))


def imports_of(source: str) -> list[str]:
    """All that a file imports, in either way."""
    return [*imported(source), *imported_by_string(source)]


def height_of(name):
    """The box of an imported name. ``retracker`` itself is on top: it offers names of all boxes."""
    top, _, rest = name.partition(".")
    if top != "retracker":
        return LIBRARY_HEIGHTS.get(top, 0)
    return GUESTS.get(f"{rest.replace('.', '/')}.py") or HEIGHTS.get(
        rest.partition(".")[0], HEIGHTS["__init__"]
    )


def upward_imports(file, source):
    """What a file (its path in the package) imports from a box above its own."""
    own = GUESTS.get(file) or HEIGHTS[file.partition("/")[0].removesuffix(".py")]
    return [f"{file} imports {name}" for name in imports_of(source) if height_of(name) > own]


def test_imports_point_one_way():
    found = [
        upward_imports(path.relative_to(PACKAGE).as_posix(), path.read_text(encoding="utf-8"))
        for path in FILES
    ]
    assert [fault for faults in found for fault in faults] == []


@pytest.mark.parametrize(
    ("file", "line", "is_upward"),
    [
        ("media/video.py", "from retracker.tracking.video import track", True),
        ("models/network.py", "import hydra", True),
        ("tracking/online.py", "from retracker import load", True),
        ("tracking/online.py", "importlib.import_module('retracker.data.storage')", True),
        ("benchmarks/runner.py", "from retracker import eval", True),
        ("benchmarks/runner.py", "from retracker import checkpoint", False),
        ("study/table/study_table.py", "from retracker.demo import server", True),
        ("commands/demo.py", "from retracker.demo import server", False),
    ],
)
def test_an_upward_import_is_found_however_it_is_written(file, line, is_upward):
    assert bool(upward_imports(file, line)) == is_upward


def imports_between(folder, other):
    """What the files of one folder import from another, as pairs of a file's name and a module's."""
    pairs = []
    for path in sorted((PACKAGE / folder).rglob("*.py")):
        source = path.read_text(encoding="utf-8")
        names = imports_of(source)
        pairs += [(path.name, name) for name in names if f"{name}.".startswith(f"retracker.{other}.")]
    return pairs


@pytest.mark.parametrize(("lower", "higher"), list(combinations(STUDY[1:], 2)))
def test_the_folders_of_the_study_import_one_way(lower, higher):
    assert imports_between(f"study/{lower}", f"study.{higher}") == []


def test_every_part_of_the_study_has_its_place_in_that_order():
    parts = {
        path.relative_to(PACKAGE / "study").with_suffix("").parts[0] for path in PACKAGE.glob("study/**/*.py")
    }
    assert parts == {"__init__", *STUDY}


def test_the_study_knows_no_http():
    names = (
        name for path in PACKAGE.glob("study/**/*.py") for name in imported(path.read_text(encoding="utf-8"))
    )
    assert [name for name in names if name.startswith(("http", "starlette"))] == []


def test_the_app_imports_no_command():
    assert imports_between("demo", "commands") == []


def test_the_commands_import_the_app_only_to_start_it():
    assert imports_between("commands", "demo") == [("demo.py", "retracker.demo.server")]


def test_the_table_of_a_study_loads_no_front_end():
    script = "import sys, retracker; retracker.summarise; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert [name for name in loaded if name.startswith(("retracker.demo", "retracker.commands"))] == []


def modules_behind(name: str, modules: Collection[str]) -> tuple[str, ...]:
    """The module that an imported name comes from, if it is one of ``modules``."""
    for module in (name, name.rpartition(".")[0]):
        if module in modules:
            return (module,)
    return ()


def import_cycle(sources: dict[str, str]) -> list[str]:
    """A cycle among modules (their sources by name), in which each imports the next; empty if none."""
    graph = TopologicalSorter()
    for module in sources.keys() - LAZY:
        for name in imports_of(sources[module]):
            graph.add(module, *modules_behind(name, sources))
    try:
        graph.prepare()
    except CycleError as error:
        return error.args[1][::-1]
    return []


def test_no_files_import_each_other_in_a_cycle():
    sources = {}
    for path in FILES:
        module = ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)
        sources[module.removesuffix(".__init__")] = path.read_text(encoding="utf-8")
    assert import_cycle(sources) == []


@pytest.mark.parametrize(
    "line",
    [
        "import retracker.results",
        "from retracker import results",
        "from retracker.results import TrackResult",
        "def save(): importlib.import_module('retracker.results').save()",
    ],
)
def test_a_cycle_is_found_however_the_import_is_written(line):
    sources = {"retracker.results": "from retracker.writer import write", "retracker.writer": line}
    assert set(import_cycle(sources)) == set(sources)


def test_the_records_import_nothing_of_the_package():
    source = (PACKAGE / "types.py").read_text(encoding="utf-8")
    names = imports_of(source)
    assert [name for name in names if name.startswith(("retracker", "importlib"))] == []


def lines_without_docstring(function):
    first = function.body[0]
    of_docstring = first.end_lineno - first.lineno + 1 if ast.get_docstring(function) else 0
    return function.end_lineno - function.lineno + 1 - of_docstring


def test_files_and_their_functions_are_short():
    long = {}
    for path in [*FILES, *PACKAGE.parent.glob("tools/**/*.py")]:
        source = path.read_text(encoding="utf-8")
        parts = [node for node in ast.walk(ast.parse(source)) if isinstance(node, DEFINITIONS)]
        lengths = {f"{path}: {part.name}": lines_without_docstring(part) for part in parts}
        long |= {name: length for name, length in lengths.items() if length > FUNCTION_LINES}
        long |= {path: source.count("\n")} if source.count("\n") >= FILE_LINES else {}
    assert long == {}
