"""Train: ``python -m retracker.train +experiment=tracking [hydra overrides]``.

After its last step a run fits the tracker's other parts, and writes tracker.safetensors (``finishing.py``).
Exit codes: 0 done; 2 a user's mistake; 75 stopped by a signal and saved; anything else: crashed. After the
last two, resume=auto continues from the newest checkpoint.
"""

import sys

from retracker.__main__ import main as run_command_line

if __name__ == "__main__":  # checks the arguments before the imports below, which take seconds
    sys.exit(run_command_line(["train", *sys.argv[1:]]))

import ctypes
import logging
import os
import shlex
import shutil
import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from math import inf
from pathlib import Path
from typing import Any

import pytorch_lightning as pl
import torch
from hydra.utils import instantiate
from omegaconf import DictConfig
from pytorch_lightning.plugins.environments import LightningEnvironment
from pytorch_lightning.utilities import rank_zero_only
from torch import nn

from retracker import finishing, learning
from retracker.checkpoint import (
    build_net,
    fill,
    load_backbone_weights,
    load_booster,
    read_torch,
)
from retracker.checkpoint.building import is_tracker
from retracker.checkpoint.pretrained import caching_in, external_parts
from retracker.checkpoint.registers import as_trained, with_digest, with_variant_of_pretrained
from retracker.checkpoint.settings import config_to_train, with_preset
from retracker.commands.learn import print_overview, print_report
from retracker.configuration import (
    RunFailed,
    build_data,
    compose_config,
    quoted,
    run_command,
    to_dict,
    upgraded,
)
from retracker.data.availability import idle_samplers
from retracker.data.cache_use import cache_uses
from retracker.data.datamodule import FeatureDataModule, StreamModule
from retracker.detection.run import Listener
from retracker.devices import num_devices, uses_gpu
from retracker.heartbeat import heartbeat, note_phase
from retracker.host import FAILURE, MISTAKE, STOPPED, DataFault, Outage, die_with_parent, num_granted_cores
from retracker.launch import DATE, REQUEUES
from retracker.launch.backbone_check import check_own_backbone
from retracker.launch.first import on_first_process
from retracker.launch.folders import own_folder
from retracker.launch.memory import Mixture, choose_launch, describe_launch, gpu_memory_gib, launch_of
from retracker.launch.place import ALONE, place, run_id
from retracker.launch.processes import recorded
from retracker.launch.trainer import build_trainer
from retracker.losses.booster import BoosterLoss
from retracker.models.attention import choose_kernel
from retracker.models.descriptor import FeatureBooster, init_identity
from retracker.overrides import dotted, stated_keys
from retracker.shell import memory_advice, out_of_memory, say
from retracker.stages.tracker import ReTracker
from retracker.training.booster import BoosterModule
from retracker.training.callbacks import Checkpoints, FirstValidation, Preempted
from retracker.training.clock import has_ended, is_cut_short, is_preempted
from retracker.training.cost import Launch
from retracker.training.fine_tuning import (
    UNTRAINED_STEM,
    UNTRAINED_VERIFIER,
    config_from,
    start_from,
    train_only,
)
from retracker.training.identity import run_to_resume, store_config
from retracker.training.image_logging import MatchPictures, Pictures
from retracker.training.loops import step_loop
from retracker.training.module import NetModule, keep_global_batch
from retracker.training.overruled import check_parts_alone, check_start
from retracker.training.parts.trainer import fit_interruptibly
from retracker.training.pilot import Pilot
from retracker.training.real_videos import RealVideoValidation
from retracker.training.replaying import Replaying
from retracker.training.resume import checkpoint_to_resume
from retracker.training.run_record import RunRecord
from retracker.training.token_cache import cache_tokens
from retracker.training.validation import HeldOutLabels, PipelineValidation, PoseValidation, net_as_shipped
from retracker.training.wandb_logger import WandbLogger, mark_preempted
from retracker.training.weight_files import load_tracker

log = logging.getLogger(__name__)
FOR_BOOSTERS = (FeatureBooster, BoosterModule, BoosterLoss, FeatureDataModule)  # all others: for trackers
VALIDATIONS = (PoseValidation, HeldOutLabels, PipelineValidation, RealVideoValidation)
TRACKER_CALLBACKS = (Pictures, MatchPictures, *VALIDATIONS)
IGNORED_WARNINGS = (
    r".*module\(s\) in eval mode.*",  # frozen parts
    r".*LeafSpec.*",
    r".*TensorFloat32 tensor cores.*",  # float32 is meant to be exact
    r".*ended before the epoch ended.*",  # the data streams go on from their own positions
    r".*when logging on epoch level in distributed setting.*",  # logged values are already reduced
    r".*torch.distributed.nn.functional.all_gather is deprecated.*",
)


def train(cfg: DictConfig, stated: Sequence[str] = ()) -> pl.Trainer:
    """Train to ``trainer.max_steps``; returns the trainer. ``stated`` are the keys of the command line."""
    cfg = upgraded(cfg)
    set_up_process(cfg)
    check_own_backbone(cfg)
    resume = checkpoint_to_resume(cfg)
    note_phase("opening the datasets")
    data = build_data(cfg)
    note_phase("loading the weights")
    module = build_module(cfg, fresh=resume is None, resume=resume)
    check_kinds({"model": type(module.net), "data": type(data)})
    check_start(cfg, module, resume, stated)
    note_phase("reading the validation videos")
    check_parts(cfg, module.net, stated)
    callbacks = build_callbacks(cfg, module.net)
    trainer = build_trainer(cfg, callbacks, instantiate(cfg.logger, _convert_="all"))
    keep_global_batch(trainer, clips_per_step(cfg, trainer.world_size), cfg.data.batch_size)
    output_dir = Path(cfg.paths.output_dir)
    if trainer.is_global_zero:
        describe_run(cfg, data, trainer, is_fresh=resume is None)
    note_phase("training the network")
    try:
        with recorded(output_dir, os.environ, trainer.global_rank):
            fit_interruptibly(trainer, module, data, resume)
    except Preempted:
        pass  # see training_exit_code
    except (RuntimeError, MemoryError) as error:
        explain_error(error, data, cfg)
        raise
    return trainer


def check_parts(cfg: DictConfig, net: nn.Module, stated: Sequence[str]) -> None:
    """Name a mistake in the settings of the parts before the training, not after it."""
    of_parts = [key for key in stated if key.startswith(("part.", "selection."))]
    if of_parts or will_finish(cfg, net):
        finishing.build_parts(cfg)
        finishing.build_selection(cfg)
    if of_parts and not will_finish(cfg, net):
        log.warning("this run fits no parts (finish=false), so it does not use %s", ", ".join(of_parts))


def describe_run(cfg: DictConfig, data: StreamModule, trainer: pl.Trainer, *, is_fresh: bool) -> None:
    """Store the configuration of a new run, and log what this start trains on."""
    store_config(cfg, Path(cfg.paths.output_dir), is_fresh=is_fresh)
    if isinstance(trainer.logger, WandbLogger):
        trainer.logger.config = to_dict(cfg)
    log.info("data: %s", data.stream.describe())
    for use in cache_uses(cfg.data):
        log.info("cache: %s", use.describe())
    log.info("each launch: %s", describe_launch(launch_of(cfg)))
    if cfg.trainer.max_steps > cfg.total_steps:
        log.warning(
            "trainer.max_steps=%d: the learning rate has decayed after total_steps=%d; raise that instead",
            cfg.trainer.max_steps,
            cfg.total_steps,
        )


def clips_per_step(cfg: DictConfig, num_processes: int) -> int | None:
    """``global_batch``, or what comes nearest to ``target_batch``; None: the trainer's settings decide."""
    target = cfg.target_batch
    if cfg.global_batch is not None or target is None or cfg.trainer.accumulate_grad_batches != 1:
        return cfg.global_batch
    at_once = cfg.data.batch_size * num_processes
    return at_once * max(1, round(target / at_once))


def will_finish(cfg: DictConfig, net: nn.Module) -> bool:
    return cfg.finish and isinstance(net, ReTracker)


def set_up_process(cfg: DictConfig) -> None:
    """Seeds, threads, logs and memory of this process."""
    set_up_logs()
    if "LOCAL_RANK" in os.environ:  # started by torchrun, or by the first process
        die_with_parent()
        warn_of_shared_store()
    pl.seed_everything(cfg.seed, workers=True, verbose=False)
    if "OMP_NUM_THREADS" not in os.environ:
        own = num_granted_cores() // int(os.environ.get("LOCAL_WORLD_SIZE", 1))
        torch.set_num_threads(max(1, own - cfg.data.num_workers))  # more would compete with the data workers
    try:  # let glibc keep freed memory: 12 % less time per step on a CPU
        set_option = ctypes.CDLL(None).mallopt
        m_trim_threshold, m_mmap_threshold = -1, -3  # malloc.h
        set_option(m_mmap_threshold, 2**30)
        set_option(m_trim_threshold, 2**31 - 1)
    except OSError, AttributeError, TypeError:
        pass  # another C library


def set_up_logs() -> None:
    """Progress goes to stderr, without what libraries say that is of no use to the reader."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s: %(message)s", stream=sys.stderr)
    logging.getLogger("httpx2").setLevel(logging.WARNING)  # it reports every request of a download
    for message in IGNORED_WARNINGS:
        warnings.filterwarnings("ignore", message=message)
    lightning = logging.getLogger("pytorch_lightning.utilities.rank_zero")
    lightning.addFilter(lambda record: "litlogger" not in record.getMessage())  # an advertisement
    lightning.addFilter(lambda record: "Tensor Cores" not in record.getMessage())  # TF32 is off on purpose


def warn_of_shared_store() -> None:
    """Warn if processes that torchrun restarts would read outdated addresses in its store."""
    restarts = int(os.environ.get("TORCHELASTIC_MAX_RESTARTS", "0"))
    shared = os.environ.get("TORCHELASTIC_USE_AGENT_STORE") == "True"
    if rank_zero_only.rank == 0 and restarts and shared:
        log.warning(
            "torchrun shares its store with the processes, which may not find each other after a restart: "
            "set TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1"
        )


def build_module(cfg: DictConfig, *, fresh: bool, resume: str | None = None) -> NetModule:
    """The net and how it is trained. ``fresh`` loads initial weights; Lightning loads those of ``resume``."""
    net_config = configure_net(cfg, fresh=fresh, resume=resume)
    net = build_net(net_config, cfg.pretrained, Path(cfg.paths.cache_dir))
    if cfg.pretrained != "none":
        net_config = with_digest(net_config, net)
    elif external_parts(net):
        log.warning(
            "pretrained=none: DINOv2 is random, and this model's checkpoints do not hold it; they will be "
            "loaded with the released DINOv2, so use this run only as a trial"
        )
    module = instantiate(cfg.module, _convert_="all")
    loss = type(module.keywords.get("loss"))
    check_kinds({"model": type(net), "module": module.func, "loss@module.loss": loss})
    if fresh:
        init_weights(net, cfg)
    freeze_and_cache(net, cfg)
    choose_kernel(net, cfg.attention)
    encode, follow = cfg.recompute.encode, cfg.recompute.follow
    if isinstance(net, ReTracker):
        net.recompute(encode=encode, follow=follow)
    elif encode or follow:
        raise ValueError(
            f"recompute: only for trackers, which have frames; the net is a {type(net).__name__}"
        )
    if not will_replay(cfg, net) and cfg.compile is True:
        net.compile()
    try:
        return module(net=net, net_config=net_config)
    except TypeError as error:  # an unknown key
        raise ValueError(f"module: {error}") from error


def will_replay(cfg: DictConfig, net: nn.Module) -> bool:
    """Whether the training step is to be a CUDA graph. Raises ValueError for an unknown ``compile``."""
    if cfg.compile != "auto" and not isinstance(cfg.compile, bool):
        raise ValueError(f"compile: expected auto, true or false, got {cfg.compile!r}")
    return bool(cfg.compile) and isinstance(net, ReTracker) and uses_gpu(cfg.trainer.accelerator)


def freeze_and_cache(net: nn.Module, cfg: DictConfig) -> None:
    """Apply ``train_only`` and ``cache_tokens``."""
    train_only(net, cfg.train_only)
    if cfg.cache_tokens:
        if will_replay(cfg, net):
            log.info("cache_tokens: a replayed step computes the tokens instead; compile=false caches them")
        else:
            cache_tokens(net, instantiate(cfg.cache))


def configure_net(cfg: DictConfig, *, fresh: bool, resume: str | None) -> dict:
    """``cfg.model``, with what the weights that it starts from decide."""
    model = to_dict(cfg.model)
    stored = {}
    if fresh and cfg.ckpt_skip and (cfg.ckpt is None or not is_tracker(model)):
        raise ValueError("ckpt_skip: names layers of the tracker in ckpt=, and this run starts from none")
    if resume is not None:
        checkpoint: Any = read_torch(Path(resume), mmap=True)
        stored = as_trained(checkpoint["net_config"], checkpoint)
    elif fresh and cfg.ckpt is not None and is_tracker(model):
        return config_from(model, str(cfg.ckpt), cfg.ckpt_skip, cfg.pretrained, Path(cfg.paths.cache_dir))
    elif fresh:
        model = with_variant_of_pretrained(model, cfg.pretrained, Path(cfg.paths.cache_dir))
    if not stored:
        model = with_preset(model, to_dict(cfg.tracking))
    return config_to_train(model, stored)


def init_weights(net: nn.Module, cfg: DictConfig) -> None:
    """Load all weights from ``ckpt``, or those of the backbone from ``pretrained``."""
    cache_dir = Path(cfg.paths.cache_dir)
    if cfg.ckpt is not None:
        log.info("weights: %s", cfg.ckpt)
        if isinstance(net, FeatureBooster):
            fill(net, load_booster(str(cfg.ckpt)).state_dict(), str(cfg.ckpt))
        else:
            start_from(net, to_dict(cfg.model), str(cfg.ckpt), cfg.ckpt_skip, cfg.pretrained, cache_dir)
    elif isinstance(net, ReTracker) and net.verifier is not None:
        raise ValueError(UNTRAINED_VERIFIER)
    elif cfg.pretrained == "none":
        return
    elif cfg.pretrained == "auto" and cfg.model.get("backbone", {}).get("patch_stem"):
        raise ValueError(UNTRAINED_STEM)
    elif isinstance(net, FeatureBooster):
        if cfg.pretrained != "auto":
            raise ValueError(
                f"pretrained: a booster takes auto or none, and files by ckpt; got {cfg.pretrained!r}"
            )
        init_identity(net)
        log.info("the booster starts as the identity (pretrained=none: random)")
    else:
        log.info("backbone: %s", load_backbone_weights(net, cfg.pretrained, cache_dir))


def check_kinds(parts: Mapping[str, type]) -> None:
    """Raise ValueError if some groups of a configuration are for boosters and others for trackers."""
    for_boosters = [group for group, kind in parts.items() if issubclass(kind, FOR_BOOSTERS)]
    for_trackers = [group for group in parts if group not in for_boosters]
    if for_boosters and for_trackers:
        raise ValueError(
            f"{', '.join(for_boosters)} as chosen: for a FeatureBooster; {', '.join(for_trackers)}: for a "
            "tracker; choose all for the same net, as +experiment=booster and +experiment=tracking do"
        )


def build_callbacks(cfg: DictConfig, net: nn.Module) -> list[pl.Callback]:
    """Raises ValueError for callbacks that need a tracker if the net is not one."""
    chosen = {name: instantiate(callback, _convert_="all") for name, callback in cfg.callbacks.items()}
    wrong = [f"callbacks.{name}" for name, each in chosen.items() if isinstance(each, TRACKER_CALLBACKS)]
    if wrong and not isinstance(net, ReTracker):
        raise ValueError(
            f"{', '.join(wrong)}: only for trackers, and the net is a {type(net).__name__}; "
            "choose callbacks=booster"
        )
    if will_replay(cfg, net):  # first, so that it frees the graphs' memory before others need it
        chosen = {"replaying": Replaying(always_fuse=cfg.compile is True)} | chosen
    return [*chosen.values(), FirstValidation(), RunRecord(cfg.paths.output_dir, to_dict(cfg))]


def explain_error(error: Exception, data: StreamModule | None, cfg: DictConfig) -> None:
    """Raise a one-line error in place of one that ended training, if its cause is known."""
    if isinstance(error, Outage | DataFault):
        # From a data worker the message is a traceback, whose last line starts with the error's name.
        name = f"{type(error).__module__}.{type(error).__name__}: "
        message = str(error).strip().splitlines()[-1].removeprefix(name)
        raise (RunFailed if isinstance(error, Outage) else ValueError)(message) from None
    if data is not None and data.deaths:
        raise RunFailed(data.deaths) from None
    if out_of_memory(error):
        idle = tuple(idle_samplers(cfg))
        settings = {key: value for key, value in dotted(to_dict(cfg)) if not key.startswith(idle)}
        raise ValueError(memory_advice(error, settings)) from None


def training_exit_code(trainer: pl.Trainer, *, has_more_to_do: bool = False) -> int:
    """The exit code of a training that has finished or was stopped by a signal."""
    stopped = [each for each in trainer.callbacks if isinstance(each, Checkpoints) and each.stopped]
    if not stopped or (has_ended(trainer) and not has_more_to_do):
        return 0
    return of_this_rank(FAILURE if any(each.num_failures for each in stopped) else STOPPED, trainer)


def of_this_rank(code: int, trainer: pl.Trainer) -> int:
    """Lightning kills the first process at once if another one that it started does not end with 0."""
    started_by_us = isinstance(getattr(trainer.strategy, "cluster_environment", None), LightningEnvironment)
    return 0 if started_by_us and not trainer.is_global_zero else code


def main(argv: Sequence[str] | None = None) -> int:
    """Train with the given overrides; returns the exit code."""
    code = run_command(run, argv)
    if code == MISTAKE and REQUEUES in os.environ:
        Path(os.environ[REQUEUES]).unlink(missing_ok=True)
    return code


def run(arguments: Sequence[str]) -> None:
    date = run_id(os.environ)
    if date is not None:  # all processes and restarts write to the same folder
        os.environ[DATE] = date
    cfg = compose_config("train", arguments, strict=True)
    set_up_logs()
    with heartbeat() if rank_zero_only.rank == 0 else nullcontext():
        if cfg.pilot_minutes is not None:
            check_pilot(cfg)
            with own_folder(cfg, arguments) as cfg:
                code = run_pilot(cfg, arguments)
        elif "first_round" in cfg:  # +experiment=detector
            code = train_detector(cfg, arguments)
        else:
            code = start_or_resume(cfg, arguments)
    if code == STOPPED:
        mark_preempted()
    if code:
        sys.exit(code)


def start_or_resume(cfg: DictConfig, arguments: Sequence[str]) -> int:
    """Train, or only fit parts, in the folder of this run or of the one it resumes; returns the exit code."""
    is_parts_alone = not cfg.train_network
    earlier_run = finishing.unfinished_run if is_parts_alone else run_to_resume
    with own_folder(cfg, arguments, earlier_run) as cfg, caching_in(Path(cfg.paths.cache_dir)):
        if is_parts_alone:
            return fit_parts_alone(cfg, stated_keys(arguments))
        return train_and_finish(fitted_to_gpus(cfg, arguments), stated_keys(arguments))


def fitted_to_gpus(cfg: DictConfig, arguments: Sequence[str], num_processes: int | None = None) -> DictConfig:
    """``cfg``, which is composed of ``arguments``, with ``by_memory`` chosen for the GPUs of the run.

    The clips of a step stay the same. Without a GPU, or where no key follows ``by_memory``, nothing changes.
    """
    memory_gib = gpu_memory_gib(cfg)
    if memory_gib is None or not is_tracker(to_dict(cfg.model)):
        return cfg
    # A key that the user or another file has set does not follow these values.
    probe = compose_config("train", [*arguments, *(f"by_memory.{key}=-1" for key in Launch._fields)])
    fixed = {key: value for key, value in launch_of(probe)._asdict().items() if value != -1}
    if len(fixed) == len(Launch._fields) or not all(isinstance(value, int) for value in fixed.values()):
        return cfg
    num_processes = num_processes or world_size(cfg)
    clips = clips_per_step(cfg, num_processes)
    if not isinstance(clips, int) or clips < num_processes or clips % num_processes:
        clips = num_processes
        fixed["batch_size"] = cfg.data.batch_size  # nothing would make up for another one
    check_own_backbone(cfg)  # counting runs it
    launch = choose_launch(Mixture(cfg), memory_gib, clips // num_processes, fixed)
    chosen = [f"by_memory.{key}={value}" for key, value in launch._asdict().items()]
    return compose_config("train", [*arguments, *chosen])


def world_size(cfg: DictConfig) -> int:
    """The processes of the run, before there is a trainer to ask."""
    here = place(os.environ)
    if here.launcher != ALONE:
        return here.world_size
    return cfg.trainer.num_nodes * num_devices(cfg.trainer.devices, cfg.trainer.accelerator)


def run_pilot(cfg: DictConfig, arguments: Sequence[str]) -> int:
    """Train for ``pilot_minutes`` in a folder that is then removed, and report; returns the exit code."""
    folder = Path(cfg.paths.output_dir) / "retracker_pilot"  # a name that no folder of the user has
    arguments = [
        *arguments,
        f"paths.output_dir={quoted(folder)}",
        "resume=null",
        "trainer.log_every_n_steps=1",
        f"+callbacks.pilot={{_target_: {Pilot.__module__}.Pilot, minutes: {cfg.pilot_minutes}}}",
    ]
    cfg = fitted_to_gpus(compose_config("train", arguments), arguments)
    states = folder / "states"  # not where a run looks for checkpoints, even if the pilot is killed
    if "checkpoints" in cfg.callbacks:
        cfg.callbacks.checkpoints.directory = str(states)
    if cfg.logger and "mode" in cfg.logger:  # W&B would keep a run whose folder is gone
        cfg.logger.mode = "disabled"
    try:
        with caching_in(Path(cfg.paths.cache_dir)):
            trainer = train(cfg, stated_keys(arguments))
    finally:
        shutil.rmtree(states, ignore_errors=True)  # the other files tell of a failure
    trainer.strategy.barrier()
    pilot = next(each for each in trainer.callbacks if isinstance(each, Pilot))
    if trainer.is_global_zero:
        shutil.rmtree(folder, ignore_errors=True)
        for line in pilot.report(trainer, cfg.total_steps):
            say(line)
    return training_exit_code(trainer)


def check_pilot(cfg: DictConfig) -> None:
    """Raise ValueError unless a pilot can measure this run."""
    if not isinstance(cfg.pilot_minutes, int | float) or not 0 < cfg.pilot_minutes < inf:
        raise ValueError(f"pilot_minutes: expected a number above 0, or null, got {cfg.pilot_minutes!r}")
    if "throughput" not in cfg.callbacks or not cfg.train_network:
        raise ValueError(
            "a pilot measures a network's training by callbacks.throughput, which this run lacks"
        )


def train_detector(cfg: DictConfig, arguments: Sequence[str]) -> int:
    """Learn a detector of ``labels``; returns the exit code."""
    if place(os.environ).launcher != ALONE:
        raise ValueError("+experiment=detector: runs in one process, without torchrun or srun")
    set_up_process(cfg)
    note_phase("learning the detector")
    listener = Listener(say=say, inform=say, show=print_overview)
    try:
        detector, folder = learning.learn_in(None, [], None, None, listener, arguments)
    except InterruptedError:
        return STOPPED
    print_report(detector, folder, folder / learning.DETECTOR)
    return 0


def train_and_finish(cfg: DictConfig, stated: Sequence[str] = ()) -> int:
    """Train the network and, after its last step or minute, make a tracker of it; returns the exit code."""
    trainer = train(cfg, stated)
    module = trainer.lightning_module
    if trainer.is_global_zero:
        print_outcome(trainer, Path(cfg.paths.output_dir))
    is_trained = trainer.global_step >= cfg.total_steps or is_cut_short(trainer)
    is_due = will_finish(cfg, module.net) and is_trained
    code = training_exit_code(trainer, has_more_to_do=is_due)
    if is_preempted(trainer) or not is_due:
        return code
    return finish(cfg, trainer, lambda: net_as_shipped(module))


def fit_parts_alone(cfg: DictConfig, stated: Sequence[str] = ()) -> int:
    """Make a tracker of the weights ``ckpt``, whatever their model; returns the exit code."""
    if cfg.ckpt is None:
        raise ValueError("train_network=false: ckpt= must name the weights to fit parts to")
    tracker = Path(cfg.paths.output_dir) / finishing.TRACKER
    if cfg.resume is None and tracker.exists():
        raise ValueError(
            f"{tracker}: is of another run; choose another folder with paths.output_dir=<folder>"
        )
    set_up_process(cfg)
    net = load_tracker(str(cfg.ckpt))
    check_parts_alone(cfg, net.config, stated)
    trainer = build_trainer(cfg, [], logger=False)
    if place(os.environ).launcher != ALONE:  # its other processes must be able to wait for the first
        trainer.strategy.setup_environment()
    return finish(cfg, trainer, lambda: net)


def finish(cfg: DictConfig, trainer: pl.Trainer, network: Callable[[], ReTracker]) -> int:
    """Let the first process make a tracker of what ``network`` gives it; returns the exit code."""

    def work() -> int:
        try:
            with finishing.stopped_by_signals():
                if any(isinstance(each, Checkpoints) and each.signalled for each in trainer.callbacks):
                    raise Preempted  # it came after the last step
                path = finishing.finish(cfg, network().to(trainer.strategy.root_device))
        except Preempted:
            log.warning("signal received before all parts were fitted: stopping; resume=auto goes on")
            return STOPPED
        except (RuntimeError, MemoryError) as error:
            explain_error(error, None, cfg)
            raise
        say(f"the tracker: retracker track VIDEO --ckpt {shlex.quote(str(path))}")
        return 0

    with recorded(Path(cfg.paths.output_dir), os.environ, trainer.global_rank):
        return of_this_rank(on_first_process(work), trainer)


def print_outcome(trainer: pl.Trainer, folder: Path) -> None:
    stopped = "" if has_ended(trainer) else " (stopped early; resume=auto goes on)"
    names = {"val/AJ": "val AJ", "val/davis_AJ": "DAVIS AJ"}
    names["val/davis_network_AJ"] = "DAVIS AJ of the network alone"
    loop, loss = step_loop(trainer), trainer.callback_metrics.get("train/loss")
    measured = "" if loss is None else f", loss {loss:.3f}"
    if scores := [f"{name} {loop.scores[key]:.3f}" for key, name in names.items() if key in loop.scores]:
        is_current = loop.validated_step == trainer.global_step
        measured += (", " if is_current else f"; at step {loop.validated_step}: ") + ", ".join(scores)
    say(f"trained {trainer.global_step} steps{stopped}{measured}")
    say(f"checkpoints: {folder / 'checkpoints'}")
    say(f"summary: {folder / 'summary.html'}")
    say(f"curves and images: tensorboard --logdir {shlex.quote(str(folder))}")
