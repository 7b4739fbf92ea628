"""Says how much datasets may write into the cache folder, which by default lies in the home folder."""

from dataclasses import dataclass
from pathlib import Path

from omegaconf import DictConfig

from retracker.data.availability import readers_of
from retracker.data.cache import DiskCache
from retracker.data.datasets.pointodyssey import INFLATED_FOLDER
from retracker.host import free_space


@dataclass(frozen=True)
class CacheUse:
    """A folder that datasets fill, and the setting that limits it."""

    folder: Path
    limit_gb: float | int
    contents: str
    setting: str

    def fits(self) -> bool:
        """Check that the disk has room for what the folder may still gain."""
        cache = DiskCache(str(self.folder), self.limit_gb)
        try:
            return cache.limit - cache.num_bytes() <= free_space(self.folder)
        except PermissionError:
            return False

    def describe(self) -> str:
        return (
            f"keeping up to {self.limit_gb:g} GB of {self.contents} in {self.folder}; "
            f"set RETRACKER_CACHE to move them, or {self.setting} to limit them"
        )


def cache_uses(config: DictConfig) -> list[CacheUse]:
    """List the folders that the datasets anywhere in a configuration fill, each with its highest limit."""
    uses = []
    for reader in readers_of(config):
        if not isinstance(reader.get("cache"), DictConfig) or "limit_gb" not in reader.cache:
            continue
        folder = Path(reader.cache.folder)
        if limit_gb := reader.cache.limit_gb:
            uses.append(CacheUse(folder, limit_gb, "decoded files", "cache.limit_gb"))
        if limit_gb := reader.get("inflated_gb"):
            uses.append(
                CacheUse(folder / INFLATED_FOLDER, limit_gb, "unpacked labels", "the dataset's inflated_gb")
            )
    by_folder = {use.folder: use for use in sorted(uses, key=lambda use: use.limit_gb)}
    return list(by_folder.values())
