"""How the configurations of two nets differ."""

import inspect
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from retracker.checkpoint.building import UNCALIBRATED, find_target
from retracker.checkpoint.settings import with_settings
from retracker.targets import current_target

# Keys that change neither a net's layers nor what it learns.
INFERENCE_ONLY = {
    "fast_cpu",
    "most_enlarged",
    "match_threshold",
    "match_confidence",
    "tracking",
    *UNCALIBRATED,
}
IN_TRAINING = "tracking.redetection."  # the one stage of tracking that is part of the network


class Difference(NamedTuple):
    """A dotted key with its values in two configurations; None where it has neither value nor default."""

    key: str
    value: Any
    stored: Any

    def __str__(self) -> str:
        return f"{self.key} ({_shown(self.value)} instead of {_shown(self.stored)})"

    @property
    def matters_in_training(self) -> bool:
        return self.key.partition(".")[0] not in INFERENCE_ONLY or self.key.startswith(IN_TRAINING)


def differences(config: Mapping, stored: Mapping) -> list[Difference]:
    """Where two configurations build different nets. A key that one of them lacks has its default there."""
    return list(_compare("", with_settings(config), with_settings(stored)))


def same_net(config: Mapping, stored: Mapping) -> bool:
    """Whether two configurations, of which one may be older, are of the same net as far as training goes."""
    return not any(difference.matters_in_training for difference in differences(config, stored))


def _compare(key: str, value: Any, stored: Any) -> Iterator[Difference]:
    if not (isinstance(value, Mapping) and isinstance(stored, Mapping)):
        if value != stored:
            yield Difference(key, value, stored)
    elif _target(value) != _target(stored):
        yield Difference(key or "_target_", value, stored)
    else:
        defaults = _defaults(value) if value.keys() != stored.keys() else {}
        for name in sorted((value.keys() | stored.keys()) - {"_target_"}):
            default = defaults.get(name)
            dotted = f"{key}.{name}" if key else name
            yield from _compare(dotted, value.get(name, default), stored.get(name, default))


def _target(part: Mapping) -> str:
    return current_target(str(part.get("_target_", "")))


def _defaults(part: Mapping) -> dict[str, Any]:
    if "_target_" not in part:
        return {}
    parameters = inspect.signature(find_target(part["_target_"], "config")).parameters.values()
    return {each.name: each.default for each in parameters if each.default is not each.empty}


def _shown(value: Any) -> str:
    """A part by the name of its class, anything else as it is."""
    return _target(value).rpartition(".")[2] if isinstance(value, Mapping) else str(value)
