"""Every yaml can be chosen, its constructors know its keys, and every key has an effect.

A parameter has one if its constructor uses it, and what that stores (``self.size = size``) is read again: by
``self`` in the class or its relatives, or as ``.size`` anywhere in the package.
"""

import ast
import copy
import dataclasses
import functools
import inspect
import textwrap
from pathlib import Path

import pytest
from hydra import initialize_config_dir
from hydra.core.global_hydra import GlobalHydra
from hydra.types import RunMode
from hydra.utils import get_object
from omegaconf import DictConfig, OmegaConf

import retracker
from retracker import configuration
from retracker.configuration import compose_config

PACKAGE, CONFIGS = Path(retracker.__file__).parent, Path(__file__).parents[1] / "configs"
OURS = ("retracker.", __name__)  # the latter: the planted examples below
SOURCES = tuple(PACKAGE.rglob("*.py"))
COMMANDS = (
    *PACKAGE.glob("*.py"),
    *(PACKAGE / "commands").glob("*.py"),
    PACKAGE / "launch/backbone_check.py",
    PACKAGE / "launch/memory.py",
    PACKAGE / "detection/run.py",
)
PATHS = {path.relative_to(CONFIGS).with_suffix("").as_posix(): path for path in CONFIGS.rglob("*.yaml")}
FILES = {
    name: cfg for name, path in sorted(PATHS.items()) if isinstance(cfg := OmegaConf.load(path), DictConfig)
}
BASES = [name for name in FILES if "/" not in name]
ADDED = ("experiment", "debug")  # groups without an entry in the defaults list: chosen with "+"
WAYS = (("train",), ("eval",), ("train", "+experiment=booster"))  # the last: another net, groups of its own


@functools.cache
def composed(base: str, *overrides: str) -> DictConfig:
    return configuration._compose(base, overrides)


@functools.cache
def mounts(base: str, *overrides: str) -> dict[str, set[str]]:
    """What overrides each group of a configuration: {"backbone": {"backbone@model.backbone"}, ...}."""
    with initialize_config_dir(str(CONFIGS), version_base="1.3"):
        loader = GlobalHydra.instance().config_loader()
        defaults = loader.compute_defaults_list(base, list(overrides), RunMode.RUN)
        return defaults.overrides.known_choices_per_group


@functools.cache
def chosen(name: str) -> tuple[str, DictConfig]:
    """Where a yaml comes to be in a configuration, and that part of it.

    Composing takes time, and is left to yamls that name others: then the part is all of the configuration.
    """
    group, _, choice = name.rpartition("/")
    if name in ("experiment/detector", "data/labelled_frames"):
        return "", composed("train", "+experiment=detector", "labels=project")
    if group in ADDED:
        return "", composed("train", f"+{group}={choice}")
    if group == "part":  # a list of choices
        return "", composed("train", f"part=[{choice}]")
    if not group:
        return "", composed(name)
    ways = [(base, key) for base in WAYS for key in sorted(mounts(*base).get(group, ()))]
    assert ways, f"no defaults list has the group of configs/{name}.yaml"
    base, key = ways[0]
    if "defaults" in FILES[name] or "@package" in PATHS[name].read_text():
        return "", composed(*base, f"{key}={choice}")
    part = copy.deepcopy(FILES[name])
    part._set_parent(composed(*base))  # which its interpolations refer to
    return key.rpartition("@")[2], part


def constructors(cfg: DictConfig) -> list[dict]:
    """Every dict of a configuration that names what is built from it; interpolations stay as written."""
    nodes = [OmegaConf.to_container(cfg)]
    for node in nodes:  # which grow meanwhile
        if isinstance(node, dict | list):
            nodes.extend(node.values() if isinstance(node, dict) else node)
    return [node for node in nodes if isinstance(node, dict) and "_target_" in node]


def settings(path: str, node: object) -> set[str]:
    """The dotted path of every value that is not for a constructor."""
    node = OmegaConf.to_container(node) if isinstance(node, DictConfig) else node
    if not isinstance(node, dict) or not node:
        return {path}
    if "_target_" in node:
        return set()
    return {found for key, child in node.items() for found in settings(f"{path}.{key}".lstrip("."), child)}


@pytest.mark.parametrize("name", FILES)
def test_it_can_be_chosen_and_constructors_know_their_keys(name):
    _, cfg = chosen(name)
    for node in constructors(cfg):
        parameters = inspect.signature(get_object(node["_target_"])).parameters
        if inspect.Parameter.VAR_KEYWORD not in {parameter.kind for parameter in parameters.values()}:
            unknown = {str(key) for key in node if not str(key).startswith("_")} - set(parameters)
            assert unknown == set(), f"{node['_target_']} has no such parameters"
    sized = name.startswith("data/") and not name.startswith(
        ("data/b", "data/labelled")
    )  # not for trackers, or a base
    if sized:
        cfg.model.image_size = 123
    found = OmegaConf.to_container(cfg, resolve=True)  # every interpolation leads somewhere
    if sized and "crop" in (found["data"]["transform"].get("transforms") or ()):  # else of a size of its own
        val = found["data"]["val"]
        assert (val.get("size") or val["pairs"]["size"]) in (123, [123, 123])  # validated as it is trained


def test_the_cache_of_the_tests_composes_what_hydra_does(uncached_compose):
    words = ("total_steps=7", "+experiment=tracking", "~callbacks.pictures", "+data.weights.synthetic=2")
    assert OmegaConf.to_yaml(composed("train", *words)) == OmegaConf.to_yaml(uncached_compose("train", words))


# Keys without an effect.


def unused(target: str, keys: set[str]) -> set[str]:
    """The keys of a ``_target_`` that it does not use, and the attributes that it stores for nobody."""
    if not target.startswith(OURS):
        return set()
    built = get_object(target)
    if dataclasses.is_dataclass(built):
        return {key for key in keys if not is_read(built, key)}
    function = built.__init__ if inspect.isclass(built) else built
    if not inspect.isfunction(function):
        return keys
    [definition] = ast.parse(textwrap.dedent(inspect.getsource(function))).body
    nodes = [node for part in definition.body for node in ast.walk(part)]
    used = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    if not function.__module__.startswith(OURS):  # inherited from a dependency, which reads what it stores
        return keys - used
    stored = {node.attr for node in nodes if is_own(node) and isinstance(node.ctx, ast.Store)}
    return (keys - used) | {attribute for attribute in stored if not is_read(built, attribute)}


def is_own(place: ast.AST) -> bool:
    return isinstance(place, ast.Attribute) and isinstance(place.value, ast.Name) and place.value.id == "self"


def is_read(built: type, attribute: str) -> bool:
    """Whether ``self.attribute`` is read in a class or its relatives, or ``thing.attribute`` anywhere."""
    relatives, left = [base for base in built.__mro__ if base.__module__.startswith(OURS)], [built]
    while left:
        derived = left.pop().__subclasses__()
        relatives, left = relatives + derived, left + derived
    own = {Path(inspect.getsourcefile(relative)) for relative in relatives}
    by_self = any((attribute, True) in attribute_reads(path) for path in own)
    return by_self or any((attribute, False) in attribute_reads(path) for path in {*own, *SOURCES})


@functools.cache
def attribute_reads(path: Path) -> set[tuple[str, bool]]:
    """The attributes that a file reads, each with whether it is one of ``self``."""
    nodes = [node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.Attribute)]
    return {(node.attr, is_own(node)) for node in nodes if isinstance(node.ctx, ast.Load)}


def read_by_commands() -> set[str]:
    """Every dotted path behind ``cfg`` that a command reads: {"paths", "paths.date", ...}."""
    nodes = [node for command in COMMANDS for node in ast.walk(ast.parse(command.read_text()))]
    said = {ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)}
    calls = [node for node in nodes if isinstance(node, ast.Call) and ast.unparse(node.func) == "cfg.get"]
    optional = {ast.literal_eval(call.args[0]) for call in calls}
    return optional | {path.removeprefix("cfg.") for path in said if path.startswith("cfg.")}


def test_every_key_has_an_effect():
    given: dict[str, set[str]] = {}
    for cfg in (*FILES.values(), *map(composed, BASES)):
        for node in constructors(cfg):
            keys = {key for key in map(str, node) if not key.startswith("_")} - {"defaults"}
            given.setdefault(node["_target_"], set()).update(keys)
    assert len(given) > 100
    synthetic, clip = "retracker.data.datasets.synthetic.Synthetic", "retracker.data.synthetic.ClipSettings"
    given[clip] = given[synthetic] - inspect.signature(get_object(synthetic)).parameters.keys()  # handed on
    given[synthetic] -= given[clip]
    assert {target: keys for target, found in given.items() if (keys := unused(target, found))} == {}
    text = "\n".join(path.read_text() for path in PATHS.values())
    names = [name for name, cfg in FILES.items() if settings("", cfg) - {"defaults"}]
    paths = {path for name in names for path in settings(*chosen(name))} - read_by_commands()
    # test_finishing.py reads the preset, and a detector refuses thresholds that it does not have.
    paths = {path for path in paths if not path.startswith(("tracking.", "thresholds."))}
    assert {path for path in paths if f"${{{path}}}" not in text and f"select:{path}," not in text} == set()


class Keeps:
    """Planted: parameters that are stored but not read, ignored, swallowed, and used."""

    def __init__(self, planted_stored, planted_ignored, used, **rest) -> None:  # noqa: ARG002
        self.planted_stored, self.planted_read = planted_stored, 2 * used


@dataclasses.dataclass(frozen=True)
class Record:
    """Planted: a field that nobody reads, and one that the test below does."""

    planted_field: int
    planted_read: int


def test_a_planted_key_without_an_effect_is_found():
    assert Record(1, 2).planted_read == 2
    keys = {"planted_stored", "planted_ignored", "planted_swallowed"}
    assert unused(f"{__name__}.Keeps", keys | {"used"}) == keys
    assert unused(f"{__name__}.Record", {"planted_field", "planted_read"}) == {"planted_field"}
    assert "clip_points" not in read_by_commands()  # read by other keys, which interpolate it


@pytest.mark.parametrize("model", ["tiny", "small", "base"])
def test_a_command_line_of_version_0_2_can_still_add_peaks(model):
    assert compose_config("train", [f"model={model}", "+model.refiner.peaks=true"]).model.refiner.peaks


@pytest.mark.parametrize(
    ("words", "scale"),
    [
        ("+experiment=small", 11.3),
        ("+experiment=tracking model=small", 11.3),
        ("+experiment=joint model=small", 11.3),
        ("+experiment=small_cpu_long", 11.3),
        ("+experiment=small_cpu_long model=base", 16.0),
        ("+experiment=small_cpu", 1.0),  # as the model card has measured these two
        ("+experiment=small_cpu model=base", 16.0),
    ],
)
def test_the_feature_scale_comes_with_the_model(words, scale):
    assert composed("train", *words.split()).model.coarse.feature_scale == scale


@pytest.mark.parametrize("model", ["tiny", "small"])
def test_a_command_line_of_version_0_7_can_still_add_a_feature_scale(model):
    cfg = compose_config("train", [f"model={model}", "+model.coarse.feature_scale=4.0"], strict=True)
    assert cfg.model.coarse.feature_scale == 4.0
