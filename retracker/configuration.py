"""Composing the configuration with Hydra, help for its overrides, and users' mistakes in one line."""

import io
import re
import shlex
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import redirect_stdout
from importlib.metadata import entry_points
from importlib.util import find_spec
from pathlib import Path
from types import MappingProxyType
from typing import Any

import yaml
from hydra import compose, initialize_config_dir
from hydra.core.global_hydra import GlobalHydra
from hydra.core.override_parser.overrides_parser import OverridesParser
from hydra.core.override_parser.types import Quote, QuotedString
from hydra.errors import (
    ConfigCompositionException,
    HydraException,
    InstantiationException,
    OverrideParseException,
)
from hydra.utils import instantiate
from omegaconf import DictConfig, OmegaConf, open_dict
from omegaconf.errors import OmegaConfBaseException

from retracker.data.availability import (
    SAMPLERS,
    describe_faults,
    idle_samplers,
    readers_of,
    sources_of,
    unusable_sources,
)
from retracker.earlier_keys import migrated_run
from retracker.host import FAILURE, MISTAKE, Outage
from retracker.options import OneLineParser
from retracker.overrides import (
    BY_MACHINE,
    OF_THE_NETWORK,
    dotted,
    is_referred_to,
    is_within,
    stated_keys,
    suggestion,
    unbuilt_sections,
    unknown_keys,
)

MISTAKES = (ValueError, OSError, HydraException, OmegaConfBaseException)
CONFIGS_GROUP = "retracker.configs"  # entry points: folders of yaml files in other packages
EVERY = "benchmark=all"  # of eval: each benchmark whose data are there
# Only some models state this key. Hydra would refuse the plus for those, and so the command of a stored run.
ADDED_OR_SET = "+model.coarse.feature_scale="
# Groups that are not in a command's defaults list: those within another group, and with a plus those that
# have to be added.
NESTED_GROUPS = MappingProxyType(
    {
        "train": (
            "backbone@model.backbone",
            "descriptor@model.descriptor",
            "schedule@module.optimisation.schedule",
            "transform@data.transform",
            "dataset@data.val",
            "+dataset@data.train.NAME",
            "extractor@data.extractor",  # this and the next: with +experiment=booster
            "views@data.val",
            "+experiment",
            "+debug",
        ),
        "eval": ("backbone@model.backbone", "descriptor@model.descriptor"),
    }
)
SEVERAL_RUNS = MappingProxyType(  # in place of Hydra's --multirun
    {
        "train": "to train with several, run `bash scripts/sweep.sh EXPERIMENT KEY=A,B ...` in a clone",
        "eval": f"to evaluate with several, run the command once for each, or use {EVERY} or baselines=[A,B]",
    }
)


class HelpAsked(Exception):
    """The user asked for help instead of a run; the message is the help text."""


class RunFailed(Exception):
    """A run failed, but not by a user's mistake: another start may help."""


def config_dir() -> Path:
    """The folder of yaml files: inside the installed package, or at the top of the repository."""
    package = Path(__file__).resolve().parent
    folders = (package / "configs", package.parent / "configs")
    for folder in folders:
        if (folder / "train.yaml").is_file():
            return folder
    raise FileNotFoundError(f"no configs: looked for train.yaml in {folders[0]} and {folders[1]}")


def package_config_dirs() -> list[Path]:
    """Find the folders of yaml files that other installed packages declare; warns of a broken one."""
    folders: list[Path] = []
    for entry in sorted(entry_points(group=CONFIGS_GROUP), key=lambda entry: entry.value):
        package, *inner = entry.module.split(".")
        spec = find_spec(package)  # does not run its code
        roots = (spec.submodule_search_locations if spec else None) or []
        existing = [folder for root in roots if (folder := Path(root, *inner)).is_dir()]
        if not existing:
            warnings.warn(f"{CONFIGS_GROUP}: the folder {entry.value} is declared, but missing", stacklevel=1)
        folders += existing
    return folders


def config_files(group: str) -> dict[str, Path]:
    """List the choices of a group by name. Of two with the same name, ReTracker's own counts, as in Hydra."""
    folders = [config_dir(), *package_config_dirs()]
    files = {file.stem: file for folder in reversed(folders) for file in (folder / group).glob("*.yaml")}
    return dict(sorted(files.items()))


def compose_config(name: str, overrides: Sequence[str], *, strict: bool = False) -> DictConfig:
    """Compose ``<name>.yaml`` with Hydra overrides such as ``model=tiny`` or ``data.batch_size=2``.

    Raises Hydra's and OmegaConf's errors for an unknown group or key or a malformed override, and HelpAsked
    for --help and, as Hydra's own commands, for --cfg, --resolve and --package. With ``strict``, as in the
    commands, it raises ValueError for a key that ReTracker does not read and that no other key refers to.
    """
    tracking = "tracking." if name == "eval" else "model.tracking."
    # The settings of the stages are not repeated in yaml; users need not know that they add a key.
    overrides = [f"++{word}" if word.startswith(tracking) else word for word in overrides]
    overrides = [f"+{word}" if word.startswith(ADDED_OR_SET) else word for word in overrides]
    if any(word.startswith("-") for word in overrides):
        raise HelpAsked(_help(name, overrides))
    cfg = _compose_checked(name, overrides, strict=strict)
    with open_dict(cfg):
        cfg.pop(BY_MACHINE, None)
    OmegaConf.resolve(cfg)
    if missing := OmegaConf.missing_keys(cfg):
        raise ValueError(f"{name}: give a value for each of {', '.join(sorted(missing))}")
    return cfg


def compose_recipe(experiment: str, overrides: Sequence[str]) -> DictConfig:
    """An experiment as its files state it, unresolved. Of the overrides, only a search path counts."""
    search_path = [word for word in overrides if stated_keys([word]) == ["hydra.searchpath"]]
    return _compose_checked("train", [*search_path, f"+experiment={experiment}"], strict=False)


def _compose_checked(name: str, overrides: Sequence[str], *, strict: bool) -> DictConfig:
    """Compose without resolving. Hydra's advice is replaced where it would lead to the next refusal."""
    for word in overrides:
        _check_syntax(name, word)
    try:
        cfg = upgraded(_compose(name, overrides))
    except ConfigCompositionException as error:
        for key in re.findall("Could not override '(.+?)'", str(error)):
            if key in stated_keys(overrides):
                raise ConfigCompositionException(_advice_for_absent(name, overrides, key)) from None
        raise
    if strict and (unread := list(_unread_keys(name, cfg, overrides))):
        hints = {key: _suggestion(name, cfg, key, overrides) or "." for key in unread}
        raise ValueError(" ".join(f"{key}: nothing in this run reads this key{hints[key]}" for key in hints))
    return cfg


def _check_syntax(name: str, word: str) -> None:
    """Raise Hydra's error, with its remedy, for a value that needs quotes or that asks for a sweep."""
    key, _, value = word.partition("=")
    as_text = shlex.quote(f"{key}={QuotedString(value, Quote.double).with_quotes()}")
    try:
        [override] = OverridesParser.create().parse_overrides([word])
    except OverrideParseException:
        if not re.fullmatch(r"\+*[\w.]+", key) or value.startswith(("[", "{", "'", '"')):
            raise
        message = f"{word}: Hydra needs quotes around such a value: write {as_text}"
        raise OverrideParseException(word, message) from None
    if override.is_sweep_override():
        raise ConfigCompositionException(
            f"{word}: a run takes one value; {SEVERAL_RUNS[name]}. "
            f"A list needs brackets, and text with a comma needs quotes: {as_text}"
        )


def _advice_for_absent(name: str, overrides: Sequence[str], key: str) -> str:
    """What to say of an override whose key or group the configuration lacks."""
    with_plus = [f"+{word}" if word.startswith(f"{key}=") else word for word in overrides]
    cfg = _compose_checked(name, with_plus, strict=False)  # another mistake is reported first
    hint = _suggestion(name, cfg, key, overrides)
    if any(is_within(key, unread) for unread in _unread_keys(name, cfg, with_plus)):
        return f"{key}: there is no such key{hint}"
    section, _, argument = key.rpartition(".")
    if not section or "@" in key:
        return f"{key}: is not in the configuration yet; add it with +{key}=VALUE"
    if OmegaConf.select(cfg, section).keys() == {argument} and hint:  # the section itself is misspelt
        return f"{key}: there is no such key{hint}"
    return f"{key}: there is no such key{hint or '.'} Only if {section} takes {argument}, add it with a plus"


def _unread_keys(name: str, cfg: DictConfig, overrides: Sequence[str]) -> Iterator[str]:
    """The keys of an unresolved configuration that neither the code nor an interpolation reads."""
    config: Any = OmegaConf.to_container(cfg)
    stated = stated_keys(overrides)
    yield from (key for key in stated if _is_idle(key, cfg) and not is_referred_to(key, config))
    for section in unbuilt_sections(config):  # an experiment may have values for parts that are left out
        yield from (key for key in stated if is_within(key, section))
    for unknown in unknown_keys(config, _known_keys(name, config)):
        if is_referred_to(unknown, config):
            continue
        if by_user := [key for key in stated if is_within(key, unknown)]:
            yield from by_user
        elif not is_referred_to(unknown, _all_yaml()):  # it may be for a dataset that this run has replaced
            yield unknown


def _is_idle(key: str, cfg: DictConfig) -> bool:
    """Whether a key exists, but means nothing to the code of this run."""
    section = key.rpartition(".")[0]
    if section in SAMPLERS:
        return section in idle_samplers(cfg)
    if key == "trainer.max_epochs":  # the only epoch never ends
        return cfg.trainer.max_epochs != -1
    if is_within(key, BY_MACHINE):
        return True
    return section == "by_memory" or (is_within(key, "hydra") and key != "hydra.searchpath")


def _all_yaml() -> list[str]:
    """The text of every yaml file that a run could choose."""
    folders = [config_dir(), *package_config_dirs()]
    return [file.read_text("utf-8", "replace") for folder in folders for file in folder.rglob("*.yaml")]


def _known_keys(name: str, config: Mapping) -> dict:
    """The keys that the code reads by name, as the files that define them have them."""

    def read(file: str) -> dict:
        return yaml.safe_load((config_dir() / f"{file}.yaml").read_text("utf-8"))

    known = dict.fromkeys(_groups(name)) | read(name) | {"paths": read("paths/default")}
    if name == "train":
        known["tracking"] = dict.fromkeys(read("tracking/full"))
    if "first_round" in config:
        known |= read("experiment/detector") | {"data": read("data/labelled_frames"), "thresholds": None}
    return known


def _suggestion(name: str, cfg: DictConfig, key: str, overrides: Sequence[str]) -> str:
    config: Any = OmegaConf.to_container(cfg)
    unread = [*unbuilt_sections(config), *_unread_keys(name, cfg, [])]
    if key.startswith("part.") and any(is_within(key, section) for section in unread):
        return "; only the parts in part=[...] are fitted."
    added = [each for each in stated_keys(word for word in overrides if word.startswith("+")) if "." in each]
    unsuited = [key, *unread, *added]  # an added key may be misspelt, too
    if not config.get("train_network", True):
        unsuited += OF_THE_NETWORK
    keys = [each for each, _ in dotted(config) if not any(is_within(each, other) for other in unsuited)]
    groups = [group.removeprefix("+") for group in (*_groups(name), *NESTED_GROUPS[name])]
    hint = suggestion(key, [*keys, *groups])
    if any(sampler in hint for sampler in SAMPLERS):  # only then, since it imports the datasets
        idle = tuple(idle_samplers(cfg))
        hint = suggestion(key, [each for each in keys if not each.startswith(idle)])
    has_plus = any(word.startswith(f"+{key}=") for word in overrides)
    return f"{hint} That needs no plus." if hint and has_plus else hint


def _groups(name: str) -> list[str]:
    """The groups in the defaults list of ``<name>.yaml``."""
    defaults = OmegaConf.load(config_dir() / f"{name}.yaml").defaults
    return [next(iter(entry)) for entry in defaults if entry != "_self_"]


def _compose(name: str, overrides: Sequence[str]) -> DictConfig:
    with initialize_config_dir(str(config_dir()), version_base="1.3"):
        return compose(name, _with_search_path(overrides))


def _with_search_path(overrides: Sequence[str]) -> list[str]:
    """Let Hydra find the yaml files of other packages, unless the user gives it a search path."""
    folders = [quoted(f"file://{folder}") for folder in package_config_dirs()]
    return [f"hydra.searchpath=[{','.join(folders)}]", *overrides] if folders else list(overrides)


def to_dict(cfg: DictConfig) -> dict:
    """A configuration as plain dicts and lists, with its interpolations resolved."""
    found = OmegaConf.to_container(cfg, resolve=True)
    assert isinstance(found, dict)
    return found


def upgraded(cfg: DictConfig) -> DictConfig:
    """A whole configuration, which an earlier release may have saved, in its present form."""
    stated: Any = OmegaConf.to_container(cfg)
    current = migrated_run(stated)
    if current == stated:
        return cfg
    copy = OmegaConf.create(current)
    OmegaConf.set_struct(copy, OmegaConf.is_struct(cfg))
    return copy


def quoted(text: str | Path | None) -> str:
    """A user's text as the value of an override: commas, quotes and brackets mean nothing in it."""
    if text is None:
        return "null"
    is_plain = re.fullmatch(r"[\w./-]*[a-zA-Z][./][\w./-]+", str(text), re.ASCII)
    return str(text) if is_plain else QuotedString(str(text), Quote.single).with_quotes()


def build_data(cfg: Any) -> Any:
    """The data module of a training. Raises FileNotFoundError, which names all datasets that are missing."""
    try:
        return instantiate(cfg.data, _convert_="all")
    except InstantiationException as error:
        if not isinstance(error.__cause__, OSError | ValueError):
            raise
        faults = unusable_sources(cfg)
        if not readers_of([sources_of(cfg)[key] for key in faults]):
            raise  # a mistake in the settings, not in the files
        raise FileNotFoundError(describe_faults(cfg, faults)) from None


def _help(name: str, words: Sequence[str]) -> str:
    """The output of --help or --cfg."""
    parser = OneLineParser(prog=f"retracker {name}", add_help=False)
    parser.add_argument("-h", "--help", action="store_true")
    parser.add_argument("-c", "--cfg", choices=("job", "hydra", "all"))
    parser.add_argument("-m", "--multirun", action="store_true")
    parser.add_argument("--resolve", action="store_true")
    parser.add_argument("-p", "--package")
    parser.add_argument("overrides", nargs="*")
    asked = parser.parse_intermixed_args(words)
    if asked.help:
        return help_text(name)
    if asked.multirun:
        raise ValueError(f"--multirun: a run takes one value for each key; {SEVERAL_RUNS[name]}")
    if asked.cfg is None:
        parser.error("--resolve and --package: are for --cfg")
    cfg = _compose_checked(name, asked.overrides, strict=True)
    # Hydra cannot delete a key that is null.
    removal = [f"{BY_MACHINE}=false", f"~{BY_MACHINE}"] if BY_MACHINE in cfg else []
    what = (name, _with_search_path([*asked.overrides, *removal]), asked.cfg, asked.package, asked.resolve)
    with initialize_config_dir(str(config_dir()), version_base="1.3"), redirect_stdout(io.StringIO()) as text:
        hydra = GlobalHydra.instance().hydra
        assert hydra is not None  # within initialize_config_dir
        try:
            hydra.show_cfg(*what)
        except SystemExit:  # it has reported an unknown package
            raise SystemExit(MISTAKE) from None
    return text.getvalue().rstrip("\n")


def help_text(name: str) -> str:
    """The groups of ``<name>.yaml`` with their choices, and its own keys."""
    path = config_dir() / f"{name}.yaml"
    choices = []
    for group in [*_groups(name), *NESTED_GROUPS[name]]:
        files = config_files(group.removeprefix("+").partition("@")[0])
        choices.append(f"  {group}={'|'.join(files)}")
    lines = path.read_text("utf-8").splitlines()
    return "\n".join(
        [f"usage: retracker {name} [group=choice] [key=value] ... [--cfg job]", "", "groups:", *choices]
        + ["", "keys, also those of a group (data.batch_size=2); +key=value adds one that a class takes:"]
        + [f"  {line}" for line in lines[lines.index("") + 1 :]]
    )


def run_command(main: Callable[[Sequence[str]], int | None], arguments: Sequence[str] | None = None) -> int:
    """Run a command; returns its exit code. Users' mistakes and known failures end in one line on stderr."""
    try:
        return main(sys.argv[1:] if arguments is None else arguments) or 0
    except HelpAsked as asked:
        sys.stdout.write(f"{asked}\n")
        return 0
    except (*MISTAKES, RunFailed, Outage) as error:
        sys.stderr.write(f"error: {one_line(error)}\n")
        return MISTAKE if isinstance(error, MISTAKES) else FAILURE


def one_line(error: BaseException) -> str:
    """An error's message and its cause without line breaks."""
    own, cause = (" ".join(str(part or "").split()) for part in (error, error.__cause__))
    _, found, part = own.partition("full_key: ")
    if cause and found:  # Hydra repeats the cause, and adds only the name of the part that it built
        return f"{part}: {cause}"
    return " | ".join(words for words in (cause, own) if words) + "".join(getattr(error, "__notes__", ()))
