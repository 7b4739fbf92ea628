"""The end of a run: the network gets the stages of its preset, its parts are fitted, and one file is written.

The result of each part is kept until the next has finished, so a stopped run goes on from there.
"""

import logging
import shutil
import signal
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hydra.utils import instantiate
from omegaconf import DictConfig, OmegaConf
from torch.utils.data import Subset

from retracker.checkpoint import read_weights, save_safetensors
from retracker.checkpoint.settings import with_preset_settings
from retracker.configuration import to_dict
from retracker.data.datamodule import StreamModule
from retracker.stages.tracker import ReTracker
from retracker.tracking.snapshot import digest
from retracker.training.callbacks import SIGNALS, Preempted
from retracker.training.parts.fitting import Fitting, Part
from retracker.training.weight_files import rebuilt, with_part_of

log = logging.getLogger(__name__)
TRACKER = "tracker.safetensors"  # in a run's directory
PARTS = "parts"  # likewise: the configuration and the checkpoints of the parts
FINISHED = "finished"  # an empty file in their folder


def finish(cfg: DictConfig, net: ReTracker, data: StreamModule) -> Path:
    """Make a tracker of a trained network; returns its file. Raises Preempted after a signal."""
    output = Path(cfg.paths.output_dir)
    parts = build_parts(cfg)
    folder = output / PARTS / "_".join([digest(net)[:8], *parts])  # a longer training has other weights
    if cfg.resume is None:
        shutil.rmtree(folder, ignore_errors=True)
    if (folder / FINISHED).exists() and (output / TRACKER).exists():
        return output / TRACKER

    folder.mkdir(parents=True, exist_ok=True)
    OmegaConf.save(cfg, folder / "config.yaml")
    net = with_stages(net, to_dict(cfg.tracking), to_dict(cfg.model))
    net = fit_parts(net, parts, fitting_of(cfg, data, folder / "unfinished", log.info))
    save_safetensors(net, net.config, output / TRACKER)
    (folder / FINISHED).touch()
    shutil.rmtree(folder / "unfinished", ignore_errors=True)
    return output / TRACKER


def build_parts(cfg: DictConfig) -> dict[str, Part]:
    """The parts of ``part=[...]``, in their order. An experiment's values for others are ignored."""
    sections = cfg.get("part") or {}
    chosen = {name: section for name, section in sections.items() if "_target_" in section}
    return {name: instantiate(section, _convert_="all") for name, section in chosen.items()}


def with_stages(net: ReTracker, preset: Mapping, model: Mapping) -> ReTracker:
    """A copy of a tracker with the settings of a preset, and with the parts that the preset borrows."""
    net = rebuilt(net, with_preset_settings(net.config, preset, model), net.state_dict())
    for name, source in preset["borrowed"].items():
        if getattr(net, name) is None:
            log.info("%s: taken from %s", name, source)
            net = with_part_of(net, name, source)
    return net


def fitting_of(cfg: DictConfig, data: StreamModule, folder: Path, report: Callable[[str], None]) -> Fitting:
    """What the parts get of a run. They validate on as many clips as the network does."""

    def make_logger(name: str) -> Any:
        return instantiate(cfg.logger, version=name, prefix=name, _convert_="all") if cfg.logger else None

    val = data.val.samples
    limit = cfg.trainer.limit_val_batches
    num_held_out = min(limit, len(val)) if isinstance(limit, int) else round(limit * len(val))
    return Fitting(
        stream=data.stream,
        val=Subset(val, range(max(1, num_held_out))),  # type: ignore[arg-type]
        folder=folder,
        limit=cfg.part_limit,
        seed=cfg.seed,
        make_logger=make_logger,
        report=report,
    )


def fit_parts(net: ReTracker, parts: Mapping[str, Part], fitting: Fitting) -> ReTracker:
    """Fit one part after the other, from the last result in ``fitting.folder`` on."""
    results = [fitting.folder / f"{name}.safetensors" for name in parts]
    num_done = max((number for number, path in enumerate(results, 1) if path.exists()), default=0)
    if num_done:
        net = rebuilt(net, *read_weights(results[num_done - 1]))
    with stopped_by_signals(), without_announcements():
        for number, (name, part) in list(enumerate(parts.items()))[num_done:]:
            log.info("part %d of %d: %s", number + 1, len(parts), name)
            net = part(net, fitting)
            save_safetensors(net, net.config, results[number])
            for earlier in results[:number]:
                earlier.unlink(missing_ok=True)
    return net


def unfinished_run(cfg: DictConfig) -> Path | None:
    """The newest directory of this name that lacks its tracker; None if the user chose a directory."""
    output = Path(cfg.paths.output_dir)
    if output.name != cfg.paths.date:
        return None
    runs = {path.parents[1] for path in output.parent.glob(f"*/{PARTS}/*")}
    return max((run for run in runs if not (run / TRACKER).exists()), default=None)


@contextmanager
def stopped_by_signals() -> Iterator[None]:
    """Raise Preempted at a cluster's signal. While a part is trained, its trainer saves first."""

    def stop(*_: object) -> None:
        raise Preempted

    before = {number: signal.signal(number, stop) for number in SIGNALS}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@contextmanager
def without_announcements() -> Iterator[None]:
    """Lightning would list the machine's devices again for each part."""
    announcer = logging.getLogger("pytorch_lightning.utilities.rank_zero")
    level = announcer.level
    announcer.setLevel(logging.WARNING)
    try:
        yield
    finally:
        announcer.setLevel(level)
