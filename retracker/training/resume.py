"""Find the checkpoint that a training resumes from, and keep it from overwriting those of another run."""

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from omegaconf import DictConfig
from pytorch_lightning.utilities import rank_zero_only

from retracker.checkpoint import PREFIX, resolve
from retracker.checkpoint.building import build_outline
from retracker.checkpoint.files import LAST, is_truncated, steps_of, survey, verify_once
from retracker.checkpoint.pretrained import check_fit, read_torch
from retracker.checkpoint.registers import as_trained
from retracker.checkpoint.settings import config_to_train
from retracker.configuration import RunFailed, to_dict
from retracker.media.files import entries, exists
from retracker.training.fine_tuning import train_only
from retracker.training.module import trainable
from retracker.training.summary import read_record

log = logging.getLogger(__name__)
BEGIN_ANEW = "give this file as ckpt= to a run in a new paths.output_dir, instead of resuming it"
NEEDED = (  # keys of a checkpoint: Lightning's and those of NetModule
    *("pytorch-lightning_version", "state_dict", "epoch", "global_step", "loops", "callbacks"),
    *("optimizer_states", "lr_schedulers"),
    *("net_config", "ema_state_dict", "ema_updates", "refused_in_a_row"),
)


def checkpoint_to_resume(cfg: DictConfig) -> str | None:
    """The checkpoint of ``resume``: null, auto (the newest valid one of the output directory) or a path.

    Raises ValueError if it is not a checkpoint of a training of this model, or if the run would overwrite the
    checkpoints of another one.
    """
    directory = Path(cfg.paths.output_dir) / "checkpoints"
    if cfg.resume is None:
        check_empty(directory)
        return None
    if not isinstance(cfg.resume, str):
        raise ValueError(f"resume: expected null, auto or the path of a .ckpt file, got {cfg.resume!r}")
    with read_errors_explained():
        auto = cfg.resume == "auto"
        found = newest_intact(directory) if auto else latest_from(resolve(cfg.resume), directory)
        if found is None:
            return None
        check_resumable(found, to_dict(cfg.model), cfg.train_only)
    return str(found)


@contextmanager
def read_errors_explained() -> Iterator[None]:
    """Raise RunFailed for a checkpoint that cannot be read at the moment, as from a network drive."""
    try:
        yield
    except FileNotFoundError, PermissionError, IsADirectoryError, NotADirectoryError:
        raise
    except OSError as error:
        raise RunFailed(
            f"a checkpoint could not be read ({error}): nothing was changed; start again"
        ) from error


def newest_intact(directory: Path) -> Path | None:
    """The newest valid checkpoint. Damaged ones are renamed, so that they are not rotated."""
    found, damaged = survey(directory)
    for path, fault in damaged.items():
        log.warning("resume=auto: passed over %s", fault)
        if rank_zero_only.rank == 0 and LAST.fullmatch(path.name) and is_truncated(path):
            path.replace(path.with_name(f"{path.name}.damaged"))
    log.info("resume=auto: %s", found or "nothing to resume from, starting afresh")
    return found


def latest_from(path: Path, directory: Path) -> Path:
    """``path``, or a newer checkpoint of this run if it was resumed from ``path`` before."""
    record = read_record(directory.parent)
    starts = record["starts"] if record else []
    sources = [Path(start["folder"], start["resumed_from"]) for start in starts if start["resumed_from"]]
    if path.resolve() not in [source.resolve() for source in sources]:
        if path.parent.resolve() != directory.resolve():
            check_empty(directory)
        return path
    newer = newest_intact(directory) if path.suffix == ".ckpt" else None
    if newer is None or steps_of(newer) <= steps_of(path):
        return path
    log.warning("resume: this run was resumed from %s before; it continues from %s", path, newer)
    return newer


def check_empty(directory: Path) -> None:
    """Raise ValueError if a new run would overwrite the checkpoints of another one."""
    kept = [path.name for path in entries(directory) if LAST.fullmatch(path.name)]
    kept += ["best.ckpt"] if exists(directory / "best.ckpt") else []
    if kept:
        raise ValueError(
            f"{directory}: holds {', '.join(kept)} of another run: use resume=auto to continue it, or "
            "another folder: paths.output_dir=<folder> or RETRACKER_DATE=<name>"
        )


def check_resumable(path: Path, config: Mapping, trained_layers: Sequence[str] = ()) -> None:
    """Raise ValueError unless ``path`` is the checkpoint of a training of this net."""
    if path.suffix == ".safetensors":
        raise ValueError(f"{path}: holds weights only; resume needs the .ckpt of a training")
    verify_once(path)
    checkpoint = read_torch(path, mmap=True)
    if not isinstance(checkpoint, Mapping):
        raise ValueError(f"{path}: expected the checkpoint of a training, got a {type(checkpoint).__name__}")
    if missing := [key for key in NEEDED if key not in checkpoint]:
        raise ValueError(f"{path}: not a checkpoint to resume from: it lacks {', '.join(missing)}")
    net = build_outline(config_to_train(config, as_trained(checkpoint["net_config"], checkpoint)))
    train_only(net, trained_layers)
    state = checkpoint["state_dict"].items()
    tensors = {key.removeprefix(PREFIX): value for key, value in state if key.startswith(PREFIX)}
    check_fit(net.state_dict(), tensors, f"{path}: its tensors are not those of the model")
    averaged = (
        f"{path}: to change train_only or frozen, {BEGIN_ANEW}, "
        "because its averaged tensors are those of other layers"
    )
    check_fit(trainable(net), checkpoint["ema_state_dict"], averaged)
