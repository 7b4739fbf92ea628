"""python tools/fault_drill.py [--faults 20] [--seed 0] [--out drill] [--table FILE.md]: does a run survive?

Trains the smallest real configuration on two processes twice: once undisturbed, and once hit by faults at
random moments and restarted whenever it is down. The clips of each process and step, and the final weights,
averages and optimiser must then equal those of the undisturbed run, bit by bit, and no checkpoint may ever
have been unreadable. Prints a table of what happened; exit code 1 if any of this fails.
"""

import json
import os
import random
import resource
import signal
import subprocess
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import torch
from kill_process import descendants, kill, send, still_running, wait_until

from retracker.checkpoint.files import verify_hash
from retracker.checkpoint.pretrained import read_torch
from retracker.commands.arguments import OneLineParser
from retracker.configuration import RunFailed, run_command
from retracker.launch.processes import ALIVE, TRAIN, records, start_ticks
from retracker.shell import say

TIMEOUT = 400  # s within which a run must make progress
SETTING = (
    *("+experiment=tracking", "pretrained=none", "logger=csv", "~callbacks.pictures", "resume=auto"),
    *("trainer.accelerator=cpu", "trainer.devices=2", "trainer.strategy=ddp", "trainer.limit_val_batches=1"),
    *("finish=false", "trainer.val_check_interval=7", "data.batch_size=1", "data.num_workers=1"),
    *(f"data.train.synthetic.{setting}" for setting in ("size=64", "num_frames=4", "num_points=5")),
    *("data.val.size=64", "data.val.num_frames=4", "data.val.length=2"),
    *("callbacks.checkpoints.every_n_steps=5", "callbacks.progress.every_n_steps=1000"),
    *("callbacks.watchdog.timeout_s=15", "callbacks.watchdog.slow_timeout_s=60"),
    "+callbacks.trace._target_=retracker.training.callbacks.StreamTrace",
)
ENVIRONMENT = {
    "OMP_NUM_THREADS": "1",
    "RETRACKER_DATE": "drill",
    # Else restarted processes read the addresses of their predecessors from the store.
    "TORCH_DISABLE_SHARE_RDZV_TCP_STORE": "1",
}
STEPS_PER_FAULT = 8
FULL_DISK = 2**20  # bytes that a file may have while the disk is "full"
SAVE_FAILED = "the checkpoint could not be written"
RESUMED = "resume=auto: "
COLUMNS = ("#", "fault", "in step", "went on from", "steps again", "seconds to the next step", "verdict")


def run(arguments: Sequence[str]) -> None:
    args = parse(arguments)
    if args.out.exists():
        raise ValueError(f"{args.out}: is there already; name another folder, or remove it")
    rng, total_steps = random.Random(args.seed), STEPS_PER_FAULT * args.faults
    out = args.out.resolve()
    reference, job = (Job(out / name, total_steps, args.overrides) for name in ("undisturbed", "hit"))
    order = [
        name for _ in range(0, args.faults, len(FAULTS)) for name in rng.sample(list(FAULTS), len(FAULTS))
    ]
    rows = []
    try:
        reference.wait(lambda: False, "the end of the undisturbed run")
        for number, fault in enumerate(order[: args.faults], start=1):
            rows.append((number, fault, *hit(job, reference, number, fault, rng, args.delay)))
            say(" | ".join(map(str, rows[-1])))
        job.wait(lambda: False, "the end")
        wrong = [*problems(job, reference), *final_problems(job, reference)]
        wrong += [verdict for *_, verdict in rows if verdict != "exact"]
    finally:
        reference.kill()
        job.kill()
        if args.table is not None:
            args.table.write_text(markdown(rows))
    say(markdown(rows))
    if wrong:
        raise RunFailed("; ".join(wrong))
    say(
        f"{total_steps} steps, {len(rows)} faults, {job.num_launches} starts of torchrun: stream, weights, "
        "averages and optimiser are those of the undisturbed run, bit by bit"
    )


def parse(arguments: Sequence[str]) -> Namespace:
    parser = OneLineParser(prog="fault_drill", description=__doc__)
    parser.add_argument("--faults", type=int, default=20)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--out", type=Path, default=Path("drill"))
    parser.add_argument("--table", type=Path, help="also write the table to this file")
    parser.add_argument("--delay", type=float, default=0.5, help="most seconds from a step to its fault")
    parser.add_argument("overrides", nargs="*", help="of both trainings, such as model.refiner.dim=16")
    return parser.parse_args(arguments)


def markdown(rows: Sequence[tuple]) -> str:
    return "".join(f"| {' | '.join(map(str, row))} |\n" for row in (COLUMNS, ["---"] * len(COLUMNS), *rows))


class Job:
    """An elastic run of two processes that writes to ``out``, restarted whenever it is down."""

    def __init__(self, out: Path, total_steps: int, overrides: Sequence[str]) -> None:
        self.out, self.checkpoints, self.total_steps = out, out / "checkpoints", total_steps
        self.overrides = overrides
        self.agent: subprocess.Popen | None = None
        self.num_launches = 0
        out.mkdir(parents=True)

    def start(self) -> None:
        """Start torchrun on a port of its own; it restarts its workers a few times itself."""
        torchrun = ["torch.distributed.run", "--standalone", "--nproc-per-node=2", "--max-restarts=3"]
        places = [f"paths.output_dir={self.out}", f"+callbacks.trace.directory={self.out / 'trace'}"]
        with (self.out / "job.log").open("a") as log:
            self.agent = subprocess.Popen(
                [sys.executable, "-m", *torchrun, "-m", "retracker.train", *SETTING, *places]
                + [f"total_steps={self.total_steps}", *self.overrides],
                stdout=log,
                stderr=subprocess.STDOUT,
                env=os.environ | ENVIRONMENT,
            )
        self.num_launches += 1

    def wait(self, until: Callable[[], object], what: str) -> None:
        """Keep the job running until a condition holds, or until it has finished."""

        def done() -> bool:
            if until():
                return True
            if self.agent is None or self.agent.poll() not in (None, 0):
                self.start()
            return self.agent.poll() == 0

        if not wait_until(done, TIMEOUT):
            raise RunFailed(f"{what} did not happen in {TIMEOUT} s: see {self.out / 'job.log'}")

    def kill(self) -> None:
        """End everything at once, as a power cut does."""
        if self.agent is not None and self.agent.poll() is None:
            kill({self.agent.pid: start_ticks(self.agent.pid)} | descendants(self.agent.pid))
            self.agent.wait()

    def log(self) -> str:
        return (self.out / "job.log").read_text(errors="replace")

    def trace(self, rank: int = 0) -> list[dict]:
        return read_trace(self.out / "trace" / f"rank{rank}.jsonl")

    def starts(self) -> list[int]:
        """The step from which each start has trained."""
        return [line["start"] for line in self.trace() if "start" in line]

    def step(self) -> int:
        """The step that is under way; 0 right after a start."""
        return trace[-1].get("step", 0) if (trace := self.trace()) else 0

    def ranks(self) -> list[int]:
        """The pids of the training processes, by rank."""
        found = [each for each in records(self.out) if each.role == TRAIN and each.state == ALIVE]
        return [each.pid for each in sorted(found, key=lambda each: each.rank)]

    def data_workers(self) -> list[int]:
        """The pids of all forks of the ranks."""
        return [pid for rank in self.ranks() for pid in descendants(rank) if command(pid) == command(rank)]


def command(pid: int) -> bytes:
    path = Path(f"/proc/{pid}/cmdline")
    return path.read_bytes() if path.exists() else b""


def hit(job: Job, reference: Job, number: int, fault: str, rng: random.Random, delay_s: float) -> tuple:
    """Cause a fault after a few steps, and wait until training goes on; returns the last five COLUMNS."""
    target = [0, *job.starts()][-1] + rng.randint(2, STEPS_PER_FAULT - 1)
    job.wait(lambda: job.step() >= target, f"step {target}")
    time.sleep(rng.uniform(0.0, delay_s))
    step, num_starts, log_length = job.step(), len(job.starts()), len(job.log())
    if job.agent.poll() == 0:
        raise RunFailed(f"the run was over before fault {number}: more steps are needed")
    begun, restarts = time.time(), FAULTS[fault] is not fill_disk
    damaged = FAULTS[fault](job, rng)
    if restarts:
        job.wait(lambda: len(job.starts()) > num_starts, "a new start")
    job.wait(lambda: job.step() and job.trace()[-1]["time"] > begun, "another step")
    seconds = round(time.time() - begun, 1)
    start = job.starts()[-1] if len(job.starts()) > num_starts else step
    source = f"{resumed_from(job.log()[log_length:])} (step {start})" if restarts else "it went on"
    verdict = "; ".join(problems(job, reference, damaged)) or "exact"
    return step, source, max(0, step - start), seconds, verdict


def problems(job: Job, reference: Job, damaged: Path | None = None) -> Iterator[str]:
    """What is wrong with the checkpoints, apart from the one ``damaged`` on purpose, and with the stream."""
    for path in sorted(set(job.checkpoints.glob("*.ckpt")) - {damaged}):
        try:
            verify_hash(path)
            read_torch(path)
        except FileNotFoundError:  # replaced meanwhile
            continue
        except ValueError as error:
            yield str(error)
    for rank in (0, 1):
        steps, expected = effective_steps(job.trace(rank)), effective_steps(reference.trace(rank))
        if wrong := [step for step, clips in steps.items() if expected[step] != clips]:
            yield f"rank {rank}: other clips in steps {wrong}"
        if gaps := set(range(1, max(steps, default=0) + 1)) - steps.keys():
            yield f"rank {rank}: no steps {sorted(gaps)}"


def final_problems(job: Job, reference: Job) -> Iterator[str]:
    """How the end of a job differs from that of the undisturbed one."""
    found, expected = (read_torch(each.checkpoints / "last.ckpt") for each in (job, reference))
    for part in ("state_dict", "ema_state_dict", "optimizer_states", "lr_schedulers", "global_step"):
        if not same(found[part], expected[part]):
            yield f"{part} of the end differs"
    for rank in (0, 1):
        if len(effective_steps(job.trace(rank))) != job.total_steps:
            yield f"rank {rank} did not take each step"


def effective_steps(trace: Sequence[dict]) -> dict[int, list[str]]:
    """The clips of each step behind the final weights: a restart repeats the steps after its checkpoint."""
    steps: dict[int, list[str]] = {}
    for line in trace:
        if "start" in line:
            steps = {step: clips for step, clips in steps.items() if step <= line["start"]}
        else:
            steps.setdefault(line["step"], []).extend(line["clips"])
    return steps


def read_trace(path: Path) -> list[dict]:
    """The complete lines that StreamTrace wrote; the last one may be cut off."""
    lines = path.read_text().splitlines() if path.exists() else []
    return [json.loads(line) for line in lines if line.endswith("}")]


def same(one: object, other: object) -> bool:
    """Whether nested containers hold the same numbers, bit by bit."""
    if isinstance(one, torch.Tensor):
        return torch.equal(one, other)
    if isinstance(one, dict):
        return one.keys() == other.keys() and all(same(one[key], other[key]) for key in one)
    if isinstance(one, list | tuple):
        return len(one) == len(other) and all(map(same, one, other, strict=True))
    return one == other


def resumed_from(log: str) -> str:
    """The name of the last file that a start resumed from."""
    said = [line.partition(RESUMED)[2] for line in log.splitlines() if RESUMED in line]
    named = [words for words in said if not words.startswith("passed over")]
    return Path(named[-1]).name if named and named[-1].endswith(".ckpt") else "nothing"


# The faults. Each returns the file that it has damaged, if any.


def signal_all(pids: Sequence[int], number: signal.Signals) -> None:
    for pid in pids:
        send(pid, start_ticks(pid), number)


def signal_one(among: Callable[[Job], list[int]], number: signal.Signals) -> Callable[..., None]:
    """The fault that signals a random one of some processes."""
    return lambda job, rng: signal_all([rng.choice(among(job))], number)


def terminate_all(job: Job, _: random.Random) -> None:
    signal_all([job.agent.pid, *job.ranks(), *job.data_workers()], signal.SIGTERM)


def kill_agent(job: Job, _: random.Random) -> None:
    ranks = {pid: start_ticks(pid) for pid in job.ranks()}
    job.agent.kill()
    job.agent.wait()
    if not wait_until(lambda: not still_running(ranks), TIMEOUT):
        raise RunFailed(f"processes {list(ranks)} outlive the agent that started them")


def fill_disk(job: Job, _: random.Random) -> None:
    """No file of the process that saves may grow, until it has reported a failed save."""
    rank, before = job.ranks()[0], job.log().count(SAVE_FAILED)
    resource.prlimit(rank, resource.RLIMIT_FSIZE, (FULL_DISK, resource.RLIM_INFINITY))
    job.wait(lambda: job.log().count(SAVE_FAILED) > before, "a failed save")
    resource.prlimit(rank, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))


def newest_after_kill(job: Job) -> Path:
    """Kill the job; returns last.ckpt, or the one before it if that was renamed as damaged."""
    job.wait(lambda: any(job.checkpoints.glob("last*.ckpt")), "a checkpoint")  # a slow machine has none yet
    job.kill()
    return min(job.checkpoints.glob("last*.ckpt"), key=lambda path: (len(path.name), path.name))


def truncate(job: Job, rng: random.Random) -> Path:
    path = newest_after_kill(job)
    os.truncate(path, rng.randrange(path.stat().st_size))
    return path


def flip_bit(job: Job, rng: random.Random) -> Path:
    path = newest_after_kill(job)
    content = bytearray(path.read_bytes())
    content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
    path.write_bytes(content)
    return path


FAULTS = {
    "SIGKILL to a worker": signal_one(Job.ranks, signal.SIGKILL),
    "SIGTERM to all": terminate_all,
    "newest checkpoint truncated while down": truncate,
    "SIGSTOP of one rank": signal_one(Job.ranks, signal.SIGSTOP),
    "SIGKILL to the agent": kill_agent,
    "disk full while saving": fill_disk,
    "SIGKILL to a data worker": signal_one(Job.data_workers, signal.SIGKILL),
    "SIGUSR1 to one rank": signal_one(Job.ranks, signal.SIGUSR1),
    "a bit of the newest checkpoint flipped while down": flip_bit,
}

if __name__ == "__main__":
    sys.exit(run_command(run))
