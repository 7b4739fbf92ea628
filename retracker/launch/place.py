"""Which launcher (torchrun, SLURM or none) started this process, and what that means for the trainer."""

import os
import re
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from lightning_fabric.plugins.environments import (
    LightningEnvironment,
    SLURMEnvironment,
    TorchElasticEnvironment,
)

from retracker.devices import choose_precision as choose_precision  # for scripts that check a launch
from retracker.devices import uses_gpu as uses_gpu
from retracker.launch import DATE, MAY_SEARCH
from retracker.launch.processes import start_ticks

ALONE, ELASTIC, SLURM = "alone", "torchrun", "SLURM"
FIRST_SPECIAL_STEP = 4294967280  # SLURM's own step ids, as of salloc's shell and of batch scripts


@dataclass(frozen=True)
class LaunchInfo:
    """This process among those of its run. Without a launcher ``world_size`` is 1: Lightning starts more."""

    launcher: str
    rank: int
    world_size: int
    num_nodes: int

    @property
    def local_size(self) -> int:
        """Processes on each node."""
        return self.world_size // self.num_nodes


def place(environ: Mapping[str, str]) -> LaunchInfo:
    """Read the launcher's environment. Raises ValueError if nodes differ in their number of processes."""
    if "TORCHELASTIC_RUN_ID" in environ:
        rank, size, nodes = (int(environ[name]) for name in ("RANK", "WORLD_SIZE", "GROUP_WORLD_SIZE"))
        if int(environ["LOCAL_WORLD_SIZE"]) * nodes != size:
            raise ValueError(
                f"torchrun: {size} processes on {nodes} nodes, {environ['LOCAL_WORLD_SIZE']} of them "
                "here: use the same --nproc-per-node on each"
            )
        return LaunchInfo(ELASTIC, rank, size, nodes)
    if not in_slurm_step(environ):
        return LaunchInfo(ALONE, 0, 1, 1)
    size, nodes = int(environ["SLURM_NTASKS"]), int(environ.get("SLURM_NNODES", "1"))
    if int(environ.get("SLURM_NTASKS_PER_NODE", "1")) * nodes != size:
        raise ValueError(
            f"SLURM: {size} tasks on {nodes} nodes: use --ntasks-per-node=<GPUs of a node>, and no --ntasks"
        )
    return LaunchInfo(SLURM, int(environ["SLURM_PROCID"]), size, nodes)


def in_slurm_step(environ: Mapping[str, str]) -> bool:
    """Whether srun started this process as one of several: not in a batch script or a terminal.

    Lightning takes steps named bash or interactive for terminals. But srun names a step after its command,
    and inside salloc after the job: several tasks are no terminal, unless the first one has one (--pty).
    """
    if not {"SLURM_STEP_ID", "SLURM_NTASKS", "SLURM_PROCID"} <= environ.keys():
        return False
    if int(environ["SLURM_STEP_ID"]) >= FIRST_SPECIAL_STEP:
        return False
    if environ.get("SLURM_JOB_NAME") not in ("bash", "interactive"):
        return True
    stdin = os.path.realpath(f"/proc/{environ.get('SLURM_TASK_PID')}/fd/0")
    return int(environ.get("SLURM_STEP_NUM_TASKS", "1")) > 1 and not stdin.startswith("/dev/pts/")


def trainer_settings(environ: Mapping[str, str]) -> dict[str, object]:
    """The arguments of Lightning's trainer that the launcher decides."""
    here = place(environ)
    if here.launcher == ALONE:
        # In a batch script Lightning would take the reserved tasks for processes that already run.
        return {"plugins": [LightningEnvironment()]} if "SLURM_NTASKS" in environ else {}
    # The batch script requeues the job; Lightning's handlers would also save a second checkpoint.
    own = TorchElasticEnvironment() if here.launcher == ELASTIC else SLURMEnvironment(auto_requeue=False)
    return {"devices": here.local_size, "num_nodes": here.num_nodes, "plugins": [own]}


def run_id(environ: Mapping[str, str]) -> str | None:
    """The name that all processes and restarts of a run share; None if it has none.

    Raises ValueError for torchrun on several nodes without a run id: each would write to its own folder.
    """
    if DATE in environ:
        return environ[DATE]
    if "TORCHELASTIC_RUN_ID" in environ:
        named = environ["TORCHELASTIC_RUN_ID"]
        if named != "none":  # torchrun's default
            return re.sub(r"[^\w.-]", "_", named)
        if int(environ["GROUP_WORLD_SIZE"]) > 1:
            raise ValueError(f"torchrun: several nodes need --rdzv-id=NAME, or {DATE}=NAME on all")
        return _agent_start()
    if not in_slurm_step(environ):
        return None
    job, step = environ["SLURM_JOB_ID"], environ["SLURM_STEP_ID"]
    if "SLURM_ARRAY_JOB_ID" in environ:
        job = f"{environ['SLURM_ARRAY_JOB_ID']}_{environ['SLURM_ARRAY_TASK_ID']}"
    # Each step is a run: a batch script may train in a loop. A requeued job counts its steps from 0 again.
    return f"job{job}" + ("" if step == "0" else f"_step{step}")


def may_search(environ: Mapping[str, str]) -> bool:
    """Whether resume=auto looks among the earlier runs: not if a job, a daemon or the user names the run."""
    return DATE not in environ or MAY_SEARCH in environ


def _agent_start() -> str:
    """When torchrun started, and its pid: it is the parent of all processes, restarted ones included."""
    ticks = start_ticks(os.getppid())
    if ticks is None or sys.platform == "win32":
        raise ValueError(f"torchrun: the run needs a name: --rdzv-id=NAME, or {DATE}=NAME")
    lines = Path("/proc/stat").read_text().splitlines()
    boot = next(int(line.split()[1]) for line in lines if line.startswith("btime"))
    started = time.localtime(boot + ticks / os.sysconf("SC_CLK_TCK"))
    return f"{time.strftime('%Y-%m-%d_%H-%M-%S', started)}_{os.getppid()}"
