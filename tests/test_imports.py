"""Which room may import from which, and from whom outside: change the table to change the architecture.

Also, a file fits in the head and a function on a screen.
"""

import ast
import sys
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

import retracker
from retracker.legacy.moved import MOVED, MOVED_NAMES, homes_of

PACKAGE = Path(retracker.__file__).parent
FILES = sorted(PACKAGE.rglob("*.py"))
TENSORS = {"torch", "jaxtyping", "einops"}
# Standard modules that reach files, the network, processes or the log.
OUTSIDE = {"glob", "http", "io", "logging", "os", "pathlib", "pickle", "shutil", "socket", "subprocess"}
OUTSIDE |= {"tempfile", "urllib"}
# They may import everything; no room imports them.
DOORS = {"commands", "configuration", "finishing", "learning", "train", "eval", "__init__", "__main__"}
ROOMS = {path.relative_to(PACKAGE).parts[0].removesuffix(".py") for path in FILES}
LAZY = {"retracker", "retracker.__main__", "retracker.legacy.moved"}  # they import the others only on demand
FILE_LINES = 600
FUNCTION_LINES = 60  # aim at 40
DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


@dataclass(frozen=True)
class Rule:
    """What a room may import: ``rooms`` of retracker, ``packages``, the standard library but ``never``."""

    rooms: frozenset[str] | set[str]
    packages: frozenset[str] | set[str]
    never: frozenset[str] | set[str] = frozenset({"logging", "pickle"})


TABLE = {
    "types": Rule(set(), {"torch", "jaxtyping"}, OUTSIDE),
    "host": Rule(set(), set()),
    "ranges": Rule(set(), set(), OUTSIDE),
    "defaults": Rule(set(), {"torch"}, OUTSIDE),  # every room may shield its public functions with it
    "devices": Rule({"geometry"}, {"torch"}, OUTSIDE),  # every room may ask it
    "geometry": Rule({"types"}, TENSORS, OUTSIDE),
    "media": Rule({"types", "host"}, TENSORS | {"numpy", "av", "cv2", "PIL", "h5py", "tifffile"}),
    "media/labels/formats/deeplabcut.py": Rule(set(), {"yaml", "numpy", "jaxtyping"}),
    "models": Rule({"types", "geometry", "ranges"}, TENSORS, OUTSIDE),
    "models/backbones": Rule({"types", "geometry"}, TENSORS | {"timm", "kornia"}, OUTSIDE),
    "models/attention.py": Rule({"types", "geometry"}, TENSORS | {"flash_attn"}, OUTSIDE),
    "losses": Rule({"types", "geometry"}, TENSORS, OUTSIDE),
    "metrics": Rule({"types", "geometry"}, TENSORS | {"numpy"}, OUTSIDE),
    "data": Rule(
        {"types", "geometry", "media", "host"}, TENSORS | {"numpy", "cv2", "h5py", "fsspec", "skimage"}
    ),
    "data/availability.py": Rule(set(), {"hydra", "omegaconf"}),
    "data/download": Rule({"host"}, {"yaml", "aiohttp", "fsspec", "huggingface_hub"}),
    # stages: it places things as the spotter expects them.
    "data/arena/thrown.py": Rule({"stages"}, {"numpy", "cv2", "jaxtyping"}),
    # pickle: to restrict its unpickler.
    "data/safe_pickle.py": Rule({"media"}, {"numpy"}, {"logging"}),
    # pickle: to write index files as LoFTR does.
    "data/prepare": Rule({"media"}, TENSORS | {"numpy", "scipy"}, {"logging"}),
    "data/prepare/yfcc1500.py": Rule({"media", "benchmarks"}, {"numpy"}, {"logging"}),
    "data/datamodule.py": Rule(
        {"types", "geometry", "media", "host"}, TENSORS | {"numpy", "cv2", "pytorch_lightning"}
    ),
    "benchmarks": Rule(
        {"types", "geometry", "metrics", "data", "media", "visualize", "host"},
        TENSORS | {"numpy", "cv2", "rich", "yaml"},
        {"pickle"},
    ),
    # results: it follows their list of doubtful stretches.
    "benchmarks/reviewer.py": Rule({"types", "metrics", "results"}, TENSORS),
    "benchmarks/report.py": Rule({"media", "metrics", "stages", "visualize"}, {"rich", "yaml", "numpy"}),
    # It builds the methods that benchmarks are given, from their configurations.
    "benchmarks/methods.py": Rule(
        {
            "types",
            "data",
            "media",
            "models",
            "stages",
            "tracking",
            "matching",
            "checkpoint",
            "configuration",
            "__init__",
        },
        TENSORS | {"cv2", "hydra", "omegaconf"},
    ),
    # legacy: the stages that only packaged weights have.
    "stages": Rule(
        {"types", "ranges", "geometry", "models", "metrics", "media", "legacy"},
        TENSORS | {"numpy", "cv2"},
        OUTSIDE,
    ),
    "legacy": Rule({"types", "ranges", "geometry", "models", "stages"}, TENSORS, OUTSIDE),
    "legacy/lookout/training.py": Rule({"types", "stages", "cpu", "data", "training"}, TENSORS | {"numpy"}),
    "tracking": Rule(
        {"types", "geometry", "models", "stages", "cpu", "media", "results", "checkpoint"},
        TENSORS | {"numpy", "cv2", "tqdm"},
        {"pickle"},
    ),
    "tracking/fusion.py": Rule({"types", "media"}, TENSORS | {"scipy"}),
    "tracking/memory.py": Rule(set(), {"torch", "psutil"}),
    "detection": Rule(
        {
            "types",
            "geometry",
            "models",
            "cpu",
            "media",
            "data",
            "tracking",
            "results",
            "visualize",
            "checkpoint",
        },
        TENSORS | {"numpy", "cv2", "scipy", "safetensors", "yaml"},
    ),
    "matching": Rule(
        {"types", "geometry", "models", "stages", "cpu", "media", "tracking", "visualize"},
        TENSORS | {"numpy", "cv2"},
    ),
    # models and stages: the layers and operators that it replaces.
    "cpu": Rule({"types", "geometry", "models", "stages"}, TENSORS | {"numpy", "cv2", "numba", "llvmlite"}),
    "cpu/threads.py": Rule({"host"}, {"torch", "cv2"}),
    # logging: to say that it compiles. pickle: Numba's form of machine code.
    "cpu/cache.py": Rule(set(), {"numba", "llvmlite"}, set()),
    "export": Rule({"types", "models", "stages", "tracking", "media"}, TENSORS | {"numpy"}),
    "export/check.py": Rule({"models", "stages", "tracking", "media", "data"}, TENSORS | {"numpy"}),
    "export/runtime.py": Rule(set(), {"numpy", "onnxruntime"}),
    # It is given trackers as callables, as benchmarks are.
    "labelling": Rule(
        {"types", "geometry", "media", "data", "benchmarks", "tracking", "matching", "visualize"},
        TENSORS | {"numpy", "cv2"},
        {"logging", "pickle"},
    ),
    # It builds those trackers, from checkpoints and configurations.
    "labelling/teachers.py": Rule(
        {"benchmarks", "media", "tracking", "checkpoint", "configuration"}, {"torch", "hydra", "omegaconf"}
    ),
    "labelling/workspace.py": Rule({"checkpoint", "media"}, set()),
    "training": Rule(
        {"types", "models", "stages", "losses", "metrics", "media", "visualize", "checkpoint", "host"}
        | {"legacy"},
        TENSORS | {"numpy", "pytorch_lightning", "rich"},
        {"pickle"},
    ),
    "training/resume.py": Rule(
        {"checkpoint", "configuration"}, {"torch", "omegaconf", "pytorch_lightning"}, {"pickle"}
    ),
    "training/validation.py": Rule(
        {"types", "metrics", "benchmarks", "stages", "tracking"}, {"torch", "pytorch_lightning"}
    ),
    "training/real_videos.py": Rule(
        {"types", "metrics", "benchmarks", "data", "stages", "tracking", "configuration"},
        {"pytorch_lightning", "omegaconf"},
        {"pickle"},
    ),
    "training/token_cache.py": Rule({"data", "models"}, TENSORS | {"numpy"}),
    "training/summary.py": Rule({"media", "visualize"}, {"jinja2", "tensorboard"}),
    "training/weight_files.py": Rule({"checkpoint", "stages", "tracking"}, {"torch", "pytorch_lightning"}),
    "training/prune.py": Rule({"checkpoint", "data", "models", "stages", "tracking"}, TENSORS),
    # Parts learn from whole tracks, of clips that they draw themselves.
    "training/parts": Rule(
        {"types", "geometry", "models", "stages", "metrics", "media", "data", "benchmarks", "tracking"}
        | {"results", "checkpoint", "cpu", "labelling"},
        TENSORS | {"numpy", "cv2", "pytorch_lightning", "rich"},
    ),
    "launch": Rule({"host"}, {"torch", "lightning_fabric", "pytorch_lightning"}, {"pickle"}),
    # It builds the net of a configuration, to count its memory.
    "launch/memory.py": Rule(
        {"checkpoint", "configuration", "data", "tracking", "training"},
        {"torch", "hydra", "omegaconf"},
        {"pickle"},
    ),
    "launch/trainer.py": Rule({"training"}, {"torch", "pytorch_lightning", "hydra", "omegaconf"}),
    "visualize": Rule({"types", "geometry", "media"}, TENSORS | {"numpy", "cv2", "PIL"}),
    "results": Rule({"types", "media", "visualize"}, TENSORS | {"numpy"}),
    "visualize/fonts.py": Rule(set(), {"matplotlib"}),
    "visualize/curves.py": Rule({"media"}, {"matplotlib"}),
    # pickle: for the name of the error that torch.load raises.
    "demo": Rule(
        {"types", "tracking", "media", "results", "visualize", "detection"},
        {"torch", "jaxtyping", "numpy", "cv2", "starlette", "uvicorn"},
    ),
    # importlib: what napari imports each time it starts, or opens a film, does not load torch.
    "napari": Rule(
        {"types", "geometry", "stages", "tracking", "matching", "media", "visualize", "checkpoint"},
        {"torch", "jaxtyping", "numpy", "pandas", "dask", "magicgui", "napari", "napari_deeplabcut", "qtpy"}
        | {"psygnal"},
    ),
    # The widget that learns starts the same run as the command does.
    "napari/learn_widget.py": Rule(
        {"detection", "learning", "media"}, {"pandas", "magicgui", "napari", "qtpy"}
    ),
    "napari/detecting.py": Rule({"types", "media", "detection"}, {"numpy", "pandas", "napari"}),
    "checkpoint": Rule(
        {"types", "models", "stages", "legacy", "host"}, {"torch", "safetensors"}, {"logging"}
    ),
    "checkpoint/pretrained.py": Rule(
        {"types", "models"}, {"torch", "safetensors", "huggingface_hub"}, {"logging"}
    ),
    "weights": Rule(set(), set(), OUTSIDE),
}


def rule_of(file: str) -> Rule | None:
    """The longest entry of the table that ``file`` lies under; None for a door, which may import all."""
    found = [
        entry for entry in TABLE if f"{file.removesuffix('.py')}/".startswith(f"{entry.removesuffix('.py')}/")
    ]
    if not found and file.split("/")[0].removesuffix(".py") in DOORS:
        return None
    assert found, f"{file} stands in no room of the table"
    return TABLE[max(found, key=len)]


def imported(source: str) -> Iterator[str]:
    """The full name of everything a file imports: module and, behind ``from``, what is taken from it."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"line {node.lineno}: relative import"
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def broken_rules(file: str, source: str) -> list[str]:
    """Each import of ``file`` (its path in the package) that its room's rule does not allow."""
    rule, own = rule_of(file), file.split("/")[0].removesuffix(".py")
    broken = []
    for name in imported(source):
        top, _, rest = name.partition(".")
        inner = rest.partition(".")[0]
        if rule is None:
            fine = True
        elif top == "retracker":
            room = inner if inner in ROOMS else "__init__"
            fine = room in (own, "defaults", "devices") or room in rule.rooms
        else:
            fine = top in rule.packages or (top in sys.stdlib_module_names and top not in rule.never)
        broken += [] if fine else [f"{file} may not import {name}"]
    return broken


def test_imports_import_only_through_their_doors():
    broken = [broken_rules(path.relative_to(PACKAGE).as_posix(), path.read_text()) for path in FILES]
    assert [rule for rules in broken for rule in rules] == []


@pytest.mark.parametrize(
    ("file", "line"),
    [
        ("types.py", "from retracker.geometry import coords"),
        ("geometry/coords.py", "from pathlib import Path"),
        ("models/network.py", "import timm"),
        ("models/network.py", "from retracker.stages.config import TrackingConfig"),
        ("data/stream.py", "from retracker import training"),
        ("training/module.py", "import hydra"),
        ("tracking/online.py", "from retracker import load"),
        ("benchmarks/runner.py", "from retracker.eval import main"),
    ],
)
def test_the_table_refuses_what_the_architecture_forbids(file, line):
    assert len(broken_rules(file, line)) == 1
    assert broken_rules("models/backbones/xfeat.py", "import kornia\nimport timm") == []


def imported_by_string(source: str) -> Iterator[str]:
    """The modules that a file imports with ``import_module("...")``."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("import_module"):
            yield from (name.value for name in node.args[:1] if isinstance(name, ast.Constant))


def modules_behind(name: str, modules: Collection[str]) -> tuple[str, ...]:
    """The modules that an imported name comes from; an old path or name counts as its present home."""
    parent, _, last = name.rpartition(".")
    if home := MOVED_NAMES.get(parent.removeprefix("retracker."), {}).get(last):
        return (f"retracker.{home}",)
    for module in (name, parent):
        if module in modules:
            return (module,)
        if module.startswith("retracker.") and module.removeprefix("retracker.") in MOVED:
            return homes_of(module.removeprefix("retracker."))
    return ()


def import_cycle(sources: dict[str, str]) -> list[str]:
    """A cycle among modules (their sources by name), in which each imports the next; empty if none."""
    graph = TopologicalSorter()
    for module in sources.keys() - LAZY:
        for name in (*imported(sources[module]), *imported_by_string(sources[module])):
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
        sources[module.removesuffix(".__init__")] = path.read_text()
    assert import_cycle(sources) == []


@pytest.mark.parametrize(
    "line",
    [
        "import retracker.results",
        "from retracker import results",
        "from retracker.results import TrackResult",
        "from retracker.types import TrackResult",
        "def save(): importlib.import_module('retracker.results').save()",
    ],
)
def test_a_cycle_is_found_however_the_import_is_written(line):
    sources = {"retracker.results": "from retracker.writer import write", "retracker.writer": line}
    assert set(import_cycle(sources)) == set(sources)


def test_the_records_import_nothing_of_the_package():
    source = (PACKAGE / "types.py").read_text()
    names = [*imported(source), *imported_by_string(source)]
    assert [name for name in names if name.startswith(("retracker", "importlib"))] == []


def test_files_and_their_functions_are_short():
    long = {}
    for path in [*FILES, *PACKAGE.parent.glob("tools/**/*.py")]:
        source = path.read_text()
        parts = [node for node in ast.walk(ast.parse(source)) if isinstance(node, DEFINITIONS)]
        lengths = {f"{path}: {part.name}": part.end_lineno - part.lineno + 1 for part in parts}
        long |= {name: length for name, length in lengths.items() if length > FUNCTION_LINES}
        long |= {path: source.count("\n")} if source.count("\n") >= FILE_LINES else {}
    assert long == {}
