"""The end of a run: the network gets its stages, its parts are fitted and judged, and one file is written.

The result of each part is kept until the next has finished, so a stopped run goes on from there.
"""

import hashlib
import json
import logging
import shutil
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager
from dataclasses import asdict
from pathlib import Path
from types import MappingProxyType
from typing import Any

import torch
from hydra.utils import instantiate
from omegaconf import DictConfig, OmegaConf
from torch.utils.data import Subset

from retracker.checkpoint import read_weights, save_safetensors
from retracker.checkpoint.settings import with_preset_settings, with_settings
from retracker.configuration import build_data, to_dict, upgraded
from retracker.data.datamodule import StreamModule
from retracker.devices import net_device
from retracker.heartbeat import note_phase
from retracker.media.files import file_digest, write_text
from retracker.stages.tracker import ReTracker, missing_stages
from retracker.targets import with_hashed_targets
from retracker.tracking.snapshot import digest
from retracker.training.callbacks import Preempted, without_announcements
from retracker.training.identity import read_config, store_config, with_folders_by_key
from retracker.training.parts.fitting import Fitting, Part
from retracker.training.parts.selection import Selected, Selection, stated_stages
from retracker.training.stopping import on_stop_signals
from retracker.training.summary import TRACKER as TRACKER
from retracker.training.summary import VERDICTS, read_record, write_summary
from retracker.training.weight_files import rebuilt, reconfigured, with_part_of

log = logging.getLogger(__name__)
PARTS = "parts"  # in a run's directory: the configuration and the checkpoints of the parts
FINISHED = "finished"  # in their folder: the hash of the tracker that they gave
OF_LOADERS = ("batch_size", "num_workers")  # keys of data that parts do not read
STAGE_OF_PART = MappingProxyType({"steerer": "turning", "spotter": "spots", "verifier": "verifier"})


def finish(cfg: DictConfig, net: ReTracker) -> Path:
    """Make a tracker of a trained network; returns its file. Raises Preempted after a signal in a part."""
    cfg = upgraded(cfg)
    tracker = Path(cfg.paths.output_dir) / TRACKER
    folder = tracker.parent / PARTS / fingerprint(cfg, net)
    if cfg.resume is None:
        shutil.rmtree(folder, ignore_errors=True)
    finished = folder / FINISHED
    if finished.exists() and tracker.exists() and finished.read_text("utf-8") == file_digest(tracker):
        return tracker

    if cfg.train_network:
        log.info("fitting the tracker's other parts, which takes minutes or more; finish=false skips this")
    note_phase("preparing the parts")
    selection = build_selection(cfg)
    fitting = fitting_of(cfg, folder / "unfinished", log.info, net_device(net))
    store_config(cfg, folder, is_fresh=False)
    net = fit_and_select(cfg, net, selection, fitting)
    save_safetensors(net, net.config, tracker)
    if lacking := missing_stages(net):
        log.info("the tracker has no net for %s", ", ".join(lacking))
    finished.write_text(file_digest(tracker), "utf-8")
    shutil.rmtree(fitting.folder, ignore_errors=True)
    update_summary(tracker.parent)
    return tracker


def fit_and_select(
    cfg: DictConfig, net: ReTracker, selection: Selection | None, fitting: Fitting
) -> ReTracker:
    """The network with its fitted parts, and with the stages that are kept. Writes the verdicts on them."""
    start = with_stages(net, to_dict(cfg.tracking), to_dict(cfg.model))
    # Unless the network states a limit of its own, it sees the run's clips at the size that it learnt from.
    net = reconfigured(start, {"most_enlarged": start.most_enlarged or 1})
    parts = build_parts(cfg)
    stated = stated_stages(to_dict(cfg.tracking), to_dict(cfg.model))
    if selection is not None:  # nothing else could overturn an earlier verdict
        net = with_stages_on_trial(net, parts, stated)
    net = fit_parts(net, parts, fitting)
    net = reconfigured(net, {"most_enlarged": start.most_enlarged})
    verdicts = Path(cfg.paths.output_dir) / VERDICTS
    verdicts.unlink(missing_ok=True)
    if selection is not None:
        note_phase("scoring the tracker with and without each stage")
        required = [stage for stage, is_enabled in stated.items() if is_enabled]
        selected = selection(net, start, fitting, required)
        write_verdicts(selected, verdicts)
        net = selected.net
    return net


def update_summary(directory: Path) -> None:
    if read_record(directory) is None:  # a run of the parts alone has no summary
        return
    try:
        write_summary(directory)
    except (OSError, ValueError) as error:
        log.warning("the summary lacks the tracker's stages: %s", error)


def write_verdicts(selected: Selected, path: Path) -> None:
    verdicts = [asdict(verdict) for verdict in selected.verdicts]
    write_text(path, json.dumps({"judged_on": selected.judged_on, "stages": verdicts}, indent=1) + "\n")


def fingerprint(cfg: DictConfig, net: ReTracker) -> str:
    """A name for all that the tracker depends on: with other weights or settings its parts start anew."""
    whole = to_dict(cfg)
    text = json.dumps([digest(net), net.config, whole["model"].get("tracking"), of_parts(whole)], default=str)
    return hashlib.sha256(with_hashed_targets(text).encode()).hexdigest()[:8]


def of_parts(config: Mapping) -> dict[str, object]:
    """The settings that the parts read."""
    keys = ("part", "part_limit", "selection", "tracking", "seed")
    settings = {key: config[key] for key in keys if key in config}
    settings["data"] = {key: value for key, value in config["data"].items() if key not in OF_LOADERS}
    return settings


def build_parts(cfg: DictConfig) -> dict[str, Part]:
    """The parts of ``part=[...]``, in their order. An experiment's values for others are ignored."""
    sections = cfg.get("part") or {}
    chosen = {name: section for name, section in sections.items() if "_target_" in section}
    return {name: instantiate(section, _convert_="all") for name, section in chosen.items()}


def build_selection(cfg: DictConfig) -> Selection | None:
    """None after ``~selection``, whatever an experiment sets."""
    section = cfg.get("selection") or {}
    return instantiate(section, _convert_="all") if "_target_" in section else None


def with_stages(net: ReTracker, preset: Mapping, model: Mapping) -> ReTracker:
    """A copy of a tracker with the settings of a preset, and with the parts that the preset borrows."""
    net = rebuilt(net, with_preset_settings(net.config, preset, model), net.state_dict())
    for name, source in preset["borrowed"].items():
        if getattr(net, name) is None:
            log.info("%s: taken from %s", name, source)
            net = with_part_of(net, name, source)
    return net


def with_stages_on_trial(net: ReTracker, parts: Collection[str], stated: Collection[str]) -> ReTracker:
    """A tracker with the stages of these parts switched on, except those that the run has ``stated``.

    The weights that a run starts from hold a verdict on their own parts, not on those that it fits.
    """
    for part, stage in STAGE_OF_PART.items():
        if part not in parts or stage in stated or net.tracking.is_on(stage):
            continue
        switch = {f"{stage}.enabled": True}
        if net.tracking.override(switch).is_on(stage):  # else it lacks a stage that it needs
            log.info("%s: the weights have it switched off, but it is fitted and judged anew", stage)
            net = reconfigured(net, with_settings(net.config, switch))
    return net


def fitting_of(cfg: DictConfig, folder: Path, report: Callable[[str], None], device: torch.device) -> Fitting:
    """What the parts get of a run. They validate on as many clips as the network does."""

    def make_logger(name: str) -> Any:
        return instantiate(cfg.logger, version=name, prefix=name, _convert_="all") if cfg.logger else None

    data: StreamModule = build_data(
        OmegaConf.merge(cfg, {"data": {"distinct": None}})
    )  # else clips would repeat, also in val
    data.prepare_for(device)
    val = data.val.samples
    limit = cfg.trainer.limit_val_batches
    num_held_out = min(limit, len(val)) if isinstance(limit, int) else round(limit * len(val))
    return Fitting(
        stream=data.stream,
        val=Subset(val, range(max(1, num_held_out))),  # type: ignore[arg-type]
        folder=folder,
        limit=cfg.part_limit or None,
        seed=cfg.seed,
        make_logger=make_logger,
        report=report,
    )


def fit_parts(net: ReTracker, parts: Mapping[str, Part], fitting: Fitting) -> ReTracker:
    """Fit one part after the other, from the last result in ``fitting.folder`` on."""
    results = [fitting.folder / f"{name}.safetensors" for name in parts]
    num_done = max((number for number, path in enumerate(results, 1) if path.exists()), default=0)
    if num_done:
        log.info("fitted by an earlier start: %s", ", ".join(list(parts)[:num_done]))
        net = rebuilt(net, *read_weights(results[num_done - 1]))
    with without_announcements():  # else the devices are listed again for each part
        for number, (name, part) in list(enumerate(parts.items()))[num_done:]:
            log.info("part %d of %d: %s", number + 1, len(parts), name)
            note_phase(f"fitting the {name}")
            net = part(net, fitting)
            save_safetensors(net, net.config, results[number])
            for earlier in results[:number]:
                earlier.unlink(missing_ok=True)
    return net


def unfinished_run(cfg: DictConfig) -> Path | None:
    """The newest directory where these parts of these weights are unfinished."""

    def work_of(config: Mapping | None) -> object:
        return config and (config.get("ckpt"), of_parts(with_folders_by_key(config)))

    begun = Path(cfg.paths.output_dir).parent.glob(f"*/{PARTS}/*")
    own = work_of(to_dict(cfg))
    runs = {folder.parents[1] for folder in begun if work_of(read_config(folder)) == own}
    return max((run for run in runs if not (run / TRACKER).exists()), default=None)


def stopped_by_signals() -> AbstractContextManager[None]:
    """Raise Preempted at a cluster's signal or Ctrl-C. While a part is trained, its trainer saves first."""

    def stop(_: int) -> None:
        raise Preempted

    return on_stop_signals(stop)
