"""Parts of networks that other installed packages declare as entry points.

A file of weights can only choose among them: it never decides which module is imported.
"""

from collections.abc import Callable, Iterator, Mapping
from importlib.metadata import EntryPoint, entry_points

GROUP = "retracker.parts"


def declared_parts() -> dict[str, EntryPoint]:
    """List the entry points of all installed packages, by the ``_target_`` that names them."""
    return {f"{entry.module}.{entry.attr}": entry for entry in entry_points(group=GROUP)}


def load_declared(target: str, where: str) -> Callable[..., object]:
    """Import the class or function that a package declares. Raises ValueError if none does."""
    entry = declared_parts().get(target)
    if entry is None:
        module, _, name = target.rpartition(".")
        raise ValueError(
            f"{where}: only parts of ReTracker and those that an installed package declares can be built, "
            f'not {target!r}; if it is yours, add {name} = "{module}:{name}" under '
            f'[project.entry-points."{GROUP}"] in your pyproject.toml, and install your package again'
        )
    try:
        return entry.load()
    except (ImportError, AttributeError) as error:
        raise ValueError(f"{where}: {target} is declared, but cannot be imported: {error}") from None


def packages_of(config: Mapping) -> dict[str, str]:
    """Name the package behind each declared ``_target_`` of a configuration, as files store it."""
    targets = {part["_target_"] for part in parts_in(config)}
    declared = declared_parts().items()
    return {target: entry.dist.name for target, entry in declared if target in targets and entry.dist}


def require_packages(packages: Mapping[str, str], where: str) -> None:
    """Raise ValueError, with the package's name, if a part that ``packages_of`` listed is not installed."""
    for target, package in packages.items():
        if target not in declared_parts():
            raise ValueError(
                f"{where}: needs {target} from the package {package!r}, which is not installed or does not "
                "declare it; get that package from the authors of these weights"
            )


def parts_in(config: object) -> Iterator[Mapping]:
    """Yield every mapping with a ``_target_`` in a nested configuration."""
    if isinstance(config, Mapping):
        if "_target_" in config:
            yield config
        yield from parts_in(list(config.values()))
    elif isinstance(config, list | tuple):
        for value in config:
            yield from parts_in(value)
