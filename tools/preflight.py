"""Check this machine before a run: python tools/preflight.py [--json] [--processes N] [override ...].

Takes the overrides of a training (default: +experiment=tracking) and checks GPUs, driver, disk, shared memory
and an all-reduce between all processes, fetches the backbone's weights, reads a clip of every dataset, and
estimates the GPU-days. It also tries a backbone of your own. Under torchrun or srun every process takes part,
and they compare revision, packages and clocks.
Exit code 2 if something must be fixed first, with a line for each problem.
run_a100.sh calls it unless RETRACKER_SKIP_CHECKS=1.
"""

import ctypes
import json
import os
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass
from datetime import timedelta
from functools import partial
from pathlib import Path

import torch
from gpu_days import estimate
from lightning_fabric.plugins.environments import SLURMEnvironment
from omegaconf import DictConfig
from preflight_data import check_sources
from torch import distributed, multiprocessing

from retracker.checkpoint import read_weights
from retracker.checkpoint.building import build_backbone, build_outline, is_tracker
from retracker.checkpoint.pretrained import caching_in
from retracker.checkpoint.registers import fetch_pretrained
from retracker.commands.arguments import OneLineParser
from retracker.configuration import compose_config, run_command, to_dict
from retracker.data.cache_use import cache_uses
from retracker.devices import choose_precision, num_devices, usable_gpus, uses_gpu
from retracker.host import MEGABYTE, MISTAKE, free_space, nearest
from retracker.launch import DATE
from retracker.launch.backbone_check import check_own_backbone
from retracker.launch.group import NodeInfo, differences, node_info
from retracker.launch.memory import describe_launch, launch_of
from retracker.launch.place import ALONE, ELASTIC, LaunchInfo, may_search, place, run_id
from retracker.train import clips_per_step, fitted_to_gpus
from retracker.training.fine_tuning import not_skipped, parts_to_load

OK, WARNING, FAILURE = "ok", "warning", "FAILURE"
GIGABYTE = 2**30
MAX_CLOCK_DIFFERENCE = 5.0  # s: the newest checkpoint is chosen by its time
FREE_SHARE = 0.9  # of a GPU's memory: with less free, another process is using it
BYTES_PER_PARAMETER = 16  # fp32 weights, their average, and Adam's two moments
SHARED_PER_WORKER = 256 * MEGABYTE  # of /dev/shm: a worker keeps two batches ready, of 100 MB in the recipes
SHARED_MINIMUM = 96 * MEGABYTE  # Docker's default is 64
# One port per job step, apart from Lightning's (15000 to 24999) and those of torchrun's agents
# (scripts/train_elastic.sh: 28500 to 31999).
RENDEZVOUS_PORTS = range(25000, 28500)
DOWNLOAD_TIMEOUT = timedelta(hours=1)  # for which processes wait for the one that fetches weights


@dataclass(frozen=True)
class Finding:
    """The result of one check; a FAILURE keeps the run from starting."""

    check: str
    level: str
    text: str


@dataclass(frozen=True)
class Plan:
    """What the run needs of this machine."""

    output_dir: Path
    num_processes: int  # on this machine
    num_workers: int  # data workers of each process
    num_parameters: int
    precision: str
    on_gpu: bool  # there is one that this torch can use, and accelerator is not cpu
    needs_gpu: bool
    num_checkpoints: int  # kept at a time: the last ones, the best, and one being written
    own_gpu: int | None  # under a launcher each process checks its own


def main(argv: Sequence[str] | None = None) -> int:
    """Run all checks and print them; returns the exit code."""
    return run_command(run, argv)


def run(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="preflight", description=__doc__)
    parser.add_argument("--json", action="store_true", help="one JSON object in place of lines")
    parser.add_argument("--processes", type=int, help="of training, on this machine; default: one per GPU")
    parser.add_argument("--timeout", type=int, default=60, help="seconds that processes wait for one another")
    arguments, overrides = parser.parse_known_args(words)
    here, date = place(os.environ), run_id(os.environ)
    if date is not None:
        os.environ[DATE] = date
    cfg = compose_config("train", overrides := overrides or ["+experiment=tracking"], strict=True)
    plan = plan_of(cfg, here, arguments.processes)
    findings, nodes = list(check_machine(plan)), []
    if all(finding.level != FAILURE for finding in findings):
        try:
            nodes, found = check_processes(here, plan, arguments.timeout, partial(check_weights, cfg))
            findings += found
        except GroupFault as error:
            findings.append(Finding("all-reduce", FAILURE, str(error)))
    # Last: processes that read at different speeds would not meet in time.
    findings += [*check_cache(cfg), check_data(cfg)]
    settings = describe(cfg, overrides, here, plan, nodes[0] if nodes else node_info())
    if arguments.processes is not None:
        settings["launcher"] = "torchrun, which is next"
    first = here.rank == 0
    if arguments.json:
        listed = [{"check": each.check, "level": each.level, "told": each.text} for each in findings]
        report = {**settings, "first": first, "findings": listed}
        sys.stdout.write(json.dumps(report, indent=2) + "\n")
    else:
        show(settings, findings, first=first)
    if any(finding.level == FAILURE for finding in findings):
        sys.exit(MISTAKE)


def plan_of(cfg: DictConfig, here: LaunchInfo, num_processes: int | None) -> Plan:
    """What the configuration needs. Raises ValueError for a model that cannot be built or trained."""
    check_own_backbone(cfg)
    accelerator = cfg.trainer.accelerator
    devices = num_processes or (cfg.trainer.devices if here.launcher == ALONE else here.local_size)
    net = build_outline(to_dict(cfg.model))
    return Plan(
        output_dir=Path(cfg.paths.output_dir),
        num_processes=num_devices(devices, accelerator),
        num_workers=cfg.data.num_workers,
        num_parameters=sum(p.numel() for p in net.parameters()),
        precision=str(choose_precision(cfg.trainer.precision, accelerator, devices)),
        on_gpu=uses_gpu(accelerator),
        needs_gpu=accelerator in ("gpu", "cuda"),
        num_checkpoints=cfg.callbacks.checkpoints.keep + 2,
        own_gpu=None if here.launcher == ALONE else here.rank % here.local_size,
    )


def describe(
    cfg: DictConfig, overrides: Sequence[str], here: LaunchInfo, plan: Plan, first: NodeInfo
) -> dict[str, object]:
    """What is about to run, and where."""
    num_processes = plan.num_processes if here.launcher == ALONE else here.world_size
    cfg = fitted_to_gpus(cfg, overrides, num_processes)
    at_once = cfg.data.batch_size * num_processes
    clips = clips_per_step(cfg, num_processes) or at_once * cfg.trainer.accumulate_grad_batches
    searching = cfg.resume == "auto" and may_search(os.environ)
    return {
        "host": socket.gethostname(),
        "launcher": here.launcher,
        "nodes": here.num_nodes,
        "processes": num_processes,
        "precision": plan.precision,
        "batch": f"{cfg.data.batch_size} x {num_processes} processes x {clips // at_once}",
        "launch": describe_launch(launch_of(cfg)),
        "length": length_of(cfg, clips, num_processes),
        "parameters": plan.num_parameters,
        "data_root": cfg.data_root,
        "output_dir": f"{plan.output_dir}{' or that of its earlier run' if searching else ''}",
        "resume": cfg.resume,
        "revision": first.revision,
        "versions": dict(first.versions),
    }


def length_of(cfg: DictConfig, clips: int, num_processes: int) -> str:
    """The steps of a run and, for a tracker, what they would cost on GPUs."""
    steps = f"{cfg.total_steps:,} steps of {clips} clips"
    if not is_tracker(to_dict(cfg.model)) or not cfg.train_network:
        return steps
    cost = estimate(cfg, clips)

    def days_on(num_gpus: int) -> str:
        return " to ".join(f"{float(f'{x / num_gpus:.2g}'):g}" for x in (cost.least_days, cost.most_days))

    days = f"{days_on(1)} GPU-days of an A100, or {days_on(num_processes)} days on {num_processes}"
    loader = "; data.num_workers may be too few to keep it busy" if cost.waits_for_data else ""
    shorter = f"less where recordings are shorter than {cfg.data.window.num_frames} frames"
    return f"{steps}: an estimated {days} ({shorter}), with {cost.memory_gib:.1f} GiB of a GPU{loader}"


def show(settings: Mapping[str, object], findings: Sequence[Finding], *, first: bool) -> None:
    """Print everything for the first process, and only problems for the others."""
    if first:
        versions = "  ".join(f"{name} {version}" for name, version in settings["versions"].items())
        for name, value in {**settings, "versions": versions}.items():
            sys.stdout.write(f"{name:<14}{value}\n")
    for each in findings:
        if first or each.level != OK:
            sys.stdout.write(f"{each.level:<8} {each.check}: {each.text}\n")
        if each.level == FAILURE:
            sys.stderr.write(f"error: {socket.gethostname()}: {each.check}: {each.text}\n")
    sys.stdout.flush()


# Checks of one machine.


def check_machine(plan: Plan) -> Iterator[Finding]:
    yield from check_gpus(plan)
    yield check_driver(torch.version.cuda, supported_cuda())
    yield check_writable(plan.output_dir)
    yield check_disk(plan, free_space(plan.output_dir))
    yield check_shared_memory(plan, Path("/dev/shm"))
    if not plan.on_gpu:
        yield Finding("backend", OK, "gloo")
    elif distributed.is_nccl_available():
        yield Finding("backend", OK, "NCCL " + ".".join(map(str, torch.cuda.nccl.version())))
    else:
        yield Finding("backend", FAILURE, "this torch has no NCCL: install one that has, as pip's for Linux")


def check_gpus(plan: Plan) -> Iterator[Finding]:
    """Is there a GPU for each process, with its memory free?"""
    gpus = usable_gpus() if plan.on_gpu else []
    found = len(gpus)
    if not found and plan.needs_gpu:
        advice = "trainer=ddp and trainer=gpu need one; leave them out to train on the CPU"
        yield Finding("GPU", FAILURE, f"none is visible: {advice}")
    elif not found:
        yield Finding("GPU", OK, "none is used: training runs on the CPU")
    elif plan.num_processes > found:
        text = f"{plan.num_processes} processes on this machine, and {found} GPUs that each can use"
        advice = "one process per GPU; under SLURM use --gpus-per-node, not --gpus-per-task"
        yield Finding("GPU", FAILURE, f"{text}: {advice}")
    for index in gpus if plan.own_gpu is None else gpus[plan.own_gpu : plan.own_gpu + 1]:
        free, total = torch.cuda.mem_get_info(index)
        text = f"{index}: {torch.cuda.get_device_name(index)}, {size(free)} of {size(total)} free"
        level, why = (WARNING, ": another process is using it") if free < FREE_SHARE * total else (OK, "")
        yield Finding("GPU", level, text + why)


def check_driver(built_for: str | None, supported: tuple[int, int] | None) -> Finding:
    """Does the driver support torch's version of CUDA? Minor versions are compatible."""
    if built_for is None:
        return Finding("driver", OK, f"torch {torch.__version__} computes on CPUs only")
    if supported is None:
        return Finding("driver", OK, f"none is installed; torch is built for CUDA {built_for}")
    text = f"torch is built for CUDA {built_for}, the driver supports up to {supported[0]}.{supported[1]}"
    if supported[0] < int(built_for.split(".")[0]):
        advice = f"install a newer driver, or a torch built for CUDA {supported[0]}"
        return Finding("driver", FAILURE, f"{text}: {advice}")
    return Finding("driver", OK, text)


def supported_cuda() -> tuple[int, int] | None:
    """The newest CUDA that the driver supports; None without a driver."""
    try:
        library = ctypes.CDLL("libcuda.so.1")
    except OSError:
        return None
    version = ctypes.c_int()
    if library.cuDriverGetVersion(ctypes.byref(version)) != 0:
        return None
    return version.value // 1000, version.value % 1000 // 10


def check_writable(folder: Path) -> Finding:
    try:
        with tempfile.NamedTemporaryFile(dir=nearest(folder)):
            return Finding("outputs", OK, str(folder.resolve()))
    except OSError as error:
        text = f"{folder}: nothing can be written there ({error.strerror})"
        return Finding("outputs", FAILURE, f"{text}: set RETRACKER_OUTPUTS=<a folder of yours>")


def check_disk(plan: Plan, free: int) -> Finding:
    """Is there room for all checkpoints? Those of a resumed run are replaced by the new ones."""
    one = BYTES_PER_PARAMETER * plan.num_parameters
    existing = sum(path.stat().st_size for path in plan.output_dir.glob("checkpoints/*.ckpt"))
    needed = max(one, plan.num_checkpoints * one - existing)
    text = f"{size(free)} free, checkpoints of {size(one)}, {plan.num_checkpoints} at a time"
    text += f", {size(existing)} of them there" if existing else ""
    if free < needed:
        advice = "make room, or set RETRACKER_OUTPUTS=<a folder with room>"
        return Finding("disk", FAILURE, f"{plan.output_dir}: {text}: {advice}")
    scarce = free < 2 * needed + GIGABYTE
    return Finding("disk", WARNING if scarce else OK, text + (": that is scarce" if scarce else ""))


def check_shared_memory(plan: Plan, folder: Path) -> Finding:
    """Is there room for the batches of data workers?"""
    if not plan.num_workers or not folder.is_dir():
        return Finding("shared memory", OK, "not needed: no data workers")
    free, wanted = free_space(folder), plan.num_processes * plan.num_workers * SHARED_PER_WORKER
    text = f"{size(free)} free in {folder} for {plan.num_processes} x {plan.num_workers} data workers"
    if free < SHARED_MINIMUM:
        advice = "give the container more (docker --ipc=host or --shm-size=8g), or use data.num_workers=0"
        return Finding("shared memory", FAILURE, f"{text}: {advice}")
    if free < wanted:
        return Finding("shared memory", WARNING, f"{text}: {size(wanted)} would be safe")
    return Finding("shared memory", OK, text)


def check_weights(cfg: DictConfig) -> Finding:
    """Fetch the weights that the run starts from, so that training finds them in a cache."""
    model = to_dict(cfg.model)
    has_checkpoints = any(Path(cfg.paths.output_dir).glob("checkpoints/*.ckpt"))
    resumes = has_checkpoints if cfg.resume == "auto" else cfg.resume is not None
    fresh = not resumes and cfg.ckpt is None
    if not is_tracker(model):
        return Finding("weights", OK, "no pretrained ones are needed")
    cache_dir = Path(cfg.paths.cache_dir)
    files = []
    try:
        if cfg.ckpt is not None and not resumes:
            with caching_in(cache_dir):
                _, tensors = read_weights(str(cfg.ckpt), cfg.pretrained)
            if cfg.ckpt_skip:
                taken = not_skipped(tensors, cfg.ckpt_skip)
                fresh = any(parts_to_load(build_backbone(model["backbone"]), taken))
            files.append(cfg.ckpt)
        if cfg.pretrained != "none":
            files += fetch_pretrained(model, cfg.pretrained, cache_dir, fresh=fresh).values()
    except (FileNotFoundError, ValueError) as error:
        may_resume = cfg.resume == "auto" and may_search(os.environ)  # an earlier run, which has them
        return Finding("weights", WARNING if may_resume else FAILURE, str(error))
    return Finding("weights", OK, ", ".join(map(str, files)) or "nothing to download")


def check_data(cfg: DictConfig) -> Finding:
    try:
        return Finding("data", OK, check_sources(cfg))
    except ValueError as error:
        return Finding("data", FAILURE, str(error))


def check_cache(cfg: DictConfig) -> Iterator[Finding]:
    """Name the folders that the datasets fill, and warn where the disk is too small for them."""
    for use in cache_uses(cfg.data):
        if use.fits():
            yield Finding("cache", OK, use.describe())
        else:
            yield Finding("cache", WARNING, f"there is no room for {use.describe()}")


def size(num_bytes: int) -> str:
    large = num_bytes >= GIGABYTE
    return f"{num_bytes / GIGABYTE:.1f} GB" if large else f"{num_bytes / MEGABYTE:.0f} MB"


# Checks between processes: an all-reduce over the backend that training will use.


class GroupFault(RuntimeError):
    """The processes of a run cannot reach one another."""


def check_processes(
    here: LaunchInfo, plan: Plan, timeout: int, fetch: Callable[[], Finding] | None = None
) -> tuple[list[NodeInfo], list[Finding]]:
    """A launcher's processes by rank, and the findings. Raises GroupFault if they cannot meet.

    One process of each machine calls ``fetch``.
    """
    if here.world_size == 1:
        findings = []
        if plan.num_processes > 1:
            reduce_locally(plan.num_processes, timeout, on_gpu=plan.on_gpu)
            findings.append(Finding("all-reduce", OK, f"{plan.num_processes} processes of this machine"))
        return [], findings + ([fetch()] if fetch else [])
    fetched: list[Finding] = []

    def together(local_rank: int) -> None:
        if fetch:
            fetched.append(fetch_in_turn(fetch, local_rank))

    gathered = rendezvous(here, os.environ, timeout, on_gpu=plan.on_gpu, together=together)
    hosts, clocks = dict.fromkeys(each.host for each in gathered), [each.clock for each in gathered]
    apart = max(clocks) - min(clocks)
    level, advice = (WARNING, ": set them by NTP") if apart > MAX_CLOCK_DIFFERENCE else (OK, "")
    return gathered, [
        Finding("all-reduce", OK, f"{len(gathered)} processes on {', '.join(hosts)}"),
        *(Finding("same code", FAILURE, difference) for difference in differences(gathered)),
        Finding("clocks", level, f"{apart:.1f} s apart{advice}"),
        *fetched,
    ]


def fetch_in_turn(fetch: Callable[[], Finding], local_rank: int) -> Finding:
    """Call ``fetch`` in rank 0, then in the first process of the other machines, which may share its cache.

    All processes wait, and return the same finding.
    """
    group = distributed.new_group(backend="gloo", timeout=DOWNLOAD_TIMEOUT)
    is_first = distributed.get_rank() == 0
    findings: list[Finding] = []
    for has_turn in (is_first, local_rank == 0 and not is_first):
        gathered = [None] * distributed.get_world_size()
        distributed.all_gather_object(gathered, astuple(fetch()) if has_turn else None, group=group)
        findings += [Finding(*each) for each in gathered if each]
        if problems := [each for each in findings if each.level != OK]:
            return problems[0]
    return findings[0]


def rendezvous(
    here: LaunchInfo,
    environ: Mapping[str, str],
    timeout: int,
    *,
    on_gpu: bool,
    together: Callable[[int], None] | None = None,
) -> list[NodeInfo]:
    """All-reduce with the other processes of torchrun or SLURM; returns all of them, by rank."""
    local_rank = int(environ["LOCAL_RANK" if here.launcher == ELASTIC else "SLURM_LOCALID"])
    if here.launcher == ELASTIC:
        agent_store = environ.get("TORCHELASTIC_USE_AGENT_STORE") == "True"
        address, port = environ["MASTER_ADDR"], int(environ["MASTER_PORT"])
        is_master = not agent_store and here.rank == 0
    else:
        first = SLURMEnvironment.resolve_root_node_address(environ.get("SLURM_NODELIST", "127.0.0.1"))
        address, is_master = environ.get("MASTER_ADDR", first), here.rank == 0
        step = int(environ["SLURM_JOB_ID"]) + int(environ.get("SLURM_STEP_ID", "0"))
        port = RENDEZVOUS_PORTS[step % len(RENDEZVOUS_PORTS)]
    limit = timedelta(seconds=timeout)
    try:
        tcp = distributed.TCPStore(address, port, is_master=is_master, timeout=limit, wait_for_workers=False)
        # Training will use the same store of an agent, under other names.
        store = distributed.PrefixStore(f"checks/{environ.get('TORCHELASTIC_RESTART_COUNT', 0)}", tcp)
        return all_reduce(
            store, here.rank, here.world_size, local_rank, limit, on_gpu=on_gpu, together=together
        )
    except (distributed.DistError, RuntimeError) as error:
        reason = (str(error).strip().splitlines() or [type(error).__name__])[0]
        raise GroupFault(
            f"rank {here.rank} on {socket.gethostname()}: no all-reduce with the {here.world_size - 1} other "
            f"processes within {timeout} s ({reason}): check that all nodes reach each other on every port; "
            f"{network_variable(error, on_gpu=on_gpu)}=<network> chooses one of several"
        ) from error


def network_variable(error: Exception, *, on_gpu: bool) -> str:
    """Name the variable that chooses the network of the backend that failed. Runs on GPUs use gloo, too."""
    is_gloo = not on_gpu or "gloo" in str(error).lower()
    return "GLOO_SOCKET_IFNAME" if is_gloo else "NCCL_SOCKET_IFNAME"


def reduce_locally(num_processes: int, timeout: int, *, on_gpu: bool) -> None:
    """All-reduce between new processes of this machine. Raises GroupFault if it fails."""
    with tempfile.TemporaryDirectory() as folder:
        context = multiprocessing.start_processes(
            reduce_in_folder,
            args=(num_processes, folder, timeout, on_gpu),
            nprocs=num_processes,
            join=False,
            start_method="spawn" if on_gpu else "fork",  # CUDA does not survive a fork
        )
        deadline = time.monotonic() + 2 * timeout
        try:
            while not context.join(timeout=1):
                if time.monotonic() > deadline:
                    raise GroupFault(f"{num_processes} processes of this machine did not meet in time")
        except (multiprocessing.ProcessRaisedException, multiprocessing.ProcessExitedException) as error:
            advice = "NCCL_DEBUG=INFO says more" if on_gpu else "GLOO_SOCKET_IFNAME chooses the network"
            raise GroupFault(
                f"no all-reduce between {num_processes} processes of this machine: "
                f"{str(error).strip().splitlines()[-1]} ({advice})"
            ) from error
        finally:
            for process in context.processes:
                process.kill()


def reduce_in_folder(rank: int, world_size: int, folder: str, timeout: int, on_gpu: bool) -> None:
    torch.set_num_threads(1)  # after a fork, OpenMP would wait forever for the threads that the parent had
    store = distributed.FileStore(os.path.join(folder, "store"), world_size)
    all_reduce(store, rank, world_size, rank, timedelta(seconds=timeout), on_gpu=on_gpu)


def all_reduce(
    store: distributed.Store,
    rank: int,
    world_size: int,
    local_rank: int,
    timeout: timedelta,
    *,
    on_gpu: bool,
    together: Callable[[int], None] | None = None,
) -> list[NodeInfo]:
    """Sum a tensor over all processes and describe them. Raises RuntimeError if the sum is wrong.

    ``together`` is then called with the local rank, while the processes still form a group.
    """
    device = torch.device("cuda", usable_gpus()[local_rank]) if on_gpu else torch.device("cpu")
    if on_gpu:
        torch.cuda.set_device(device)
    backend = "nccl" if on_gpu else "gloo"
    distributed.init_process_group(backend, store=store, rank=rank, world_size=world_size, timeout=timeout)
    try:
        numbers = torch.full((2**20,), rank + 1.0, device=device)
        distributed.all_reduce(numbers, async_op=True).wait(timeout)
        expected = world_size * (world_size + 1) / 2
        if not (numbers == expected).all():
            raise RuntimeError(f"the sum over ranks is {float(numbers[0])}, not {expected}")
        gathered = [None] * world_size
        distributed.all_gather_object(gathered, node_info())
        if together:
            together(local_rank)
        return gathered
    finally:
        distributed.destroy_process_group()


if __name__ == "__main__":
    sys.exit(main())
