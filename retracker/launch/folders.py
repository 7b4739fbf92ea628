"""Two runs never share a folder: each chooses its own, and claims it before it writes."""

import logging
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path

from filelock import FileLock, Timeout
from omegaconf import DictConfig

from retracker.configuration import compose_config
from retracker.heartbeat import note_phase
from retracker.launch import DATE, MAY_SEARCH
from retracker.launch.place import ALONE, may_search, place
from retracker.overrides import stated_keys

log = logging.getLogger(__name__)
LOCK = ".lock"  # in the folder of a run that is going on
HANDOVER_S = 180.0  # longer than a launcher lets a process save, and than NFS keeps the locks of a dead node


@contextmanager
def own_folder(
    cfg: DictConfig, arguments: Sequence[str], earlier_run: Callable[[DictConfig], Path | None] | None = None
) -> Iterator[DictConfig]:
    """Choose and claim the folder of a run; yields ``cfg``, composed of ``arguments``, with that folder.

    Unless it is named, the folder is the ``earlier_run`` that ``resume=auto`` continues, or a new one.
    """
    folder = Path(cfg.paths.output_dir)
    is_dated = folder.name == cfg.paths.date and "paths.date" not in stated_keys(arguments)
    name = cfg.paths.date
    with ExitStack() as held:
        if is_dated and may_search(os.environ):
            if cfg.resume == "auto" and earlier_run is not None and (earlier := earlier_run(cfg)):
                name = earlier.name
            elif place(os.environ).launcher == ALONE:  # a launcher has told all its processes the name
                name = new_folder(folder).name
                held.callback(remove_if_empty, folder.with_name(name))
        os.environ[DATE] = str(name)  # also for the processes that Lightning starts
        os.environ.pop(MAY_SEARCH, None)
        if name != cfg.paths.date:
            cfg = compose_config("train", arguments)
        if is_first_process(os.environ):
            patience_s = HANDOVER_S if may_have_predecessor(os.environ) else 0.0
            held.enter_context(claim(Path(cfg.paths.output_dir), patience_s))
        yield cfg


@contextmanager
def claim(folder: Path, patience_s: float = 0.0) -> Iterator[None]:
    """Keep other runs out of a folder. Raises ValueError if one is in it, and stays for ``patience_s``.

    The claim ends with this process, however that ends: filelock closes the file in forked data workers.
    """
    # Its fallback is a marker, which a killed run would leave in the way of a restart on another node.
    lock = FileLock(folder / LOCK, fallback_to_soft=False)
    with ExitStack() as held:
        if not folder.exists():
            held.callback(remove_if_empty, folder)
        folder.mkdir(parents=True, exist_ok=True)
        note_phase(f"waiting for {folder} to be free")
        try:
            held.enter_context(lock.acquire(timeout=patience_s))
        except Timeout:
            raise ValueError(
                f"{folder}: another run is using this folder; stop that run, or choose another folder with "
                "paths.output_dir=<folder>"
            ) from None
        except OSError as error:
            log.warning("%s: cannot be locked (%s), so start no other run in it", folder, error.strerror)
        note_phase("starting")
        try:
            yield
        finally:
            with suppress(OSError):  # Windows removes no open file
                (folder / LOCK).unlink()


def is_claimed(folder: Path) -> bool:
    """Whether a run is going on in a folder. One that was killed has left its file, but no lock on it."""
    if not (folder / LOCK).exists():
        return False
    try:
        with FileLock(folder / LOCK, fallback_to_soft=False).acquire(timeout=0):
            return False
    except OSError as error:  # also where there are no locks
        return isinstance(error, Timeout)


def new_folder(proposed: Path) -> Path:
    """Create ``proposed``, or else that name with a number. Even without locks, only one process can."""
    proposed.parent.mkdir(parents=True, exist_ok=True)
    folder = proposed
    for number in count(2):
        with suppress(FileExistsError):
            folder.mkdir()
            break
        folder = proposed.with_name(f"{proposed.name}_{number}")
    return folder


def remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()


def is_first_process(environ: Mapping[str, str]) -> bool:
    """Whether this process holds the claim for all ranks of its run, before there is a trainer to ask."""
    here = place(environ)
    if here.launcher != ALONE:
        return here.rank == 0
    return all(environ.get(name, "0") == "0" for name in ("LOCAL_RANK", "NODE_RANK"))  # Lightning's own


def may_have_predecessor(environ: Mapping[str, str]) -> bool:
    """Whether an earlier start of this very run may still hold its folder, as from another node."""
    restarts = (environ.get(name, "0") for name in ("TORCHELASTIC_RESTART_COUNT", "SLURM_RESTART_COUNT"))
    may_have_joined = environ.get("GROUP_WORLD_SIZE", "1") != "1"  # torchrun counts that as no restart
    return may_have_joined or any(number != "0" for number in restarts)
