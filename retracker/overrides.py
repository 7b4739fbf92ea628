"""Find the keys of a configuration that nothing reads, and say what was probably meant by an override."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from types import MappingProxyType

# What other training scripts call our keys.
SYNONYMS = MappingProxyType(
    {
        "learning_rate": "lr",
        "wd": "weight_decay",
        "gpus": "devices",
        "dir": "output_dir",
        "checkpoint": "ckpt",
        **dict.fromkeys(("max_steps", "num_steps", "steps", "epochs", "max_epochs"), "total_steps"),
    }
)
BUILT_BY_NAME = ("part", "callbacks")  # sections of which each entry is built from its _target_
BY_MACHINE = "by_machine"  # what a recipe tells run_a100.sh; no part of the configuration of a run
OF_THE_NETWORK = ("module", "trainer.max_steps", "ckpt_skip", "train_only")  # parts do not read them
SECONDARY = ("selection.", "part.", "callbacks.", "data.val.")  # their keys are seldom the ones meant
REFERENCE = re.compile(r"\$\{\s*(?:oc\.[\w.]+:[\s'\"]*)?(\.*)([\w.-]+)")  # ${..key} or ${oc.select:key}
SIMILARITY = 0.8  # of a misspelt name to the right one, as difflib measures it


def dotted(config: object, prefix: str = "") -> Iterator[tuple[str, object]]:
    """Every key of nested mappings, such as data.batch_size, with its value."""
    for key, value in config.items() if isinstance(config, Mapping) else ():
        yield f"{prefix}{key}", value
        yield from dotted(value, f"{prefix}{key}.")


def stated_keys(overrides: Iterable[str]) -> list[str]:
    """The keys and groups to which overrides give a value."""
    return [word.partition("=")[0].lstrip("+") for word in overrides if not word.startswith("~")]


def is_within(key: str, section: str) -> bool:
    """Whether a dotted key is that section, or lies in it."""
    return f"{key}.".startswith(f"{section}.")


def unknown_keys(config: Mapping, known: Mapping, prefix: str = "") -> Iterator[str]:
    """The outermost keys of a configuration that ``known`` lacks.

    A section with a ``_target_``, or one that is empty in ``known``, is left to the code that takes it.
    """
    for key, value in config.items():
        if key not in known:
            yield f"{prefix}{key}"
        elif isinstance(value, Mapping) and isinstance(known[key], Mapping):
            if known[key] and "_target_" not in value:
                yield from unknown_keys(value, known[key], f"{prefix}{key}.")


def unbuilt_sections(config: Mapping) -> Iterator[str]:
    """The parts and callbacks that have settings, but are not among those of the run."""
    for name in BUILT_BY_NAME:
        sections = config.get(name)
        for key, section in sections.items() if isinstance(sections, Mapping) else ():
            if not isinstance(section, Mapping) or "_target_" not in section:
                yield f"{name}.{key}"


def is_referred_to(key: str, config: object) -> bool:
    """Whether an interpolation in an unresolved configuration names this key, or something in it."""
    return any(is_within(name, key) for name in _references(config, ()))


def _references(value: object, path: tuple[str, ...]) -> Iterator[str]:
    """The absolute keys that the interpolations name in a value that lies at ``path``."""
    if isinstance(value, Mapping | list):
        for key, inner in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _references(inner, (*path, str(key)))
        return
    for dots, name in REFERENCE.findall(str(value)):
        yield ".".join([*path[: -len(dots)], name]) if dots else name


def suggestion(key: str, known: Collection[str]) -> str:
    """A suffix for an error message that suggests the known key or group that was probably meant, if any."""
    known = [each for each in known if each != key and each.split(".")[0] not in ("by_memory", BY_MACHINE)]
    section, _, name = key.rpartition(".")
    is_of_stage = section.startswith("tracking.") and section.split(".")[1] not in ("layers", "borrowed")
    if is_of_stage and "tracking.settings" in known:  # as an evaluation would take it
        return f"; did you mean model.{key.replace('.settings.', '.')}?"
    namesakes: dict[str, list[str]] = {}
    for each in known:
        namesakes.setdefault(each.partition("@")[0].rpartition(".")[2], []).append(each)
    names = [each for each in (SYNONYMS.get(name), name) if each in namesakes]
    names = names or get_close_matches(name, namesakes, n=1, cutoff=SIMILARITY)
    meant = [_nearest(key, namesakes[each]) for each in names]
    return f"; did you mean {' or '.join(meant)}?" if meant else ""


def _nearest(key: str, candidates: Sequence[str]) -> str:
    """The candidate that shares most sections with a key; of several, a group or the outermost key."""
    sections = set(key.split(".")[:-1])

    def distance(candidate: str) -> tuple[int, bool, int]:
        path = candidate.partition("@")[0].split(".")
        return -len(sections.intersection(path)), candidate.startswith(SECONDARY), len(path)

    return min(candidates, key=distance)
