"""Train all combinations: python tools/sweep.py [options] EXPERIMENT key=value,value [key=value ...].

Values are Hydra's: 1e-4,3e-4 or range(0,3). Each combination is a run of run_a100.sh with an output folder of
its own below outputs/sweeps/NAME, and is first checked as that script will compose it. The same line again
resumes stopped runs and skips those that are finished, running or waiting in SLURM's queue. At the end, and
with --table, it prints the best value of the monitored metric for each run, best first, and writes it to
table.md and table.csv.

On SIGTERM it stops its runs, waits until they have saved, and ends with exit code 75. If a run has failed it
ends with 1, or with 2 if all failures are users' mistakes, which another try would repeat.
"""

import csv
import fcntl
import getpass
import hashlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path

from hydra.core.override_parser.overrides_parser import OverridesParser
from omegaconf import DictConfig

from retracker.commands.arguments import OneLineParser
from retracker.commands.recipe import Machine, leading_overrides
from retracker.configuration import MISTAKES, compose_config, one_line, quoted, run_command
from retracker.host import FAILURE, MISTAKE, STOPPED
from retracker.launch.place import in_slurm_step
from retracker.launch.processes import DAEMON_RECORD
from retracker.training.summary import read_history

ROOT = Path(__file__).resolve().parents[1]
FINISHED = "0"  # the exit code of a run that took all its steps
SLURM_JOBS = 8  # tasks of an array that run at a time, without --jobs
# Options of sbatch that take back the GPUs for which scripts/train.slurm asks.
NO_GPUS = re.compile(r"--gpus(-per-node)?[= ]0\b|--gres[= ](none|gpu:0)\b")


@dataclass(frozen=True)
class Run:
    """One combination: the values that differ between runs, its command and its folder."""

    values: Mapping[str, str]
    words: list[str]
    folder: Path

    @property
    def exit_code(self) -> str | None:
        """Of its last start; None if it was never started, or is running."""
        path = self.folder / "exit_code"
        return path.read_text().strip() if path.is_file() else None

    @property
    def state(self) -> str:
        if self.exit_code is None:
            return "not ended" if (self.folder / "words").is_file() else "not started"
        return "finished" if self.exit_code == FINISHED else f"exit code {self.exit_code}"


def main(argv: Sequence[str] | None = None) -> int:
    """Run, and print the table; returns the exit code."""
    return run_command(sweep, argv)


def sweep(words: Sequence[str]) -> None:
    parser = OneLineParser(prog="sweep", description=__doc__)
    parser.add_argument("--jobs", type=int, default=0, help="at a time (1; of a SLURM array 8)")
    parser.add_argument("--name", help="of the sweep's folder; default: made of its words")
    parser.add_argument("--slurm", action="store_true", help="one array job in place of runs on this machine")
    parser.add_argument("--sbatch", default="", metavar="OPTIONS", help="--sbatch='--time=8:00:00 --nodes=1'")
    parser.add_argument("--table", action="store_true", help="only the table of what there is")
    parser.add_argument("experiment")
    arguments, overrides = parser.parse_known_args(words)
    if arguments.jobs < 0 or any(word.startswith("--") for word in overrides):
        raise ValueError("options are --jobs N, --name NAME, --slurm, --sbatch='OPTIONS' and --table")
    combinations = combine(overrides)
    has_gpus = not NO_GPUS.search(arguments.sbatch) if arguments.slurm else count_gpus() > 0
    # A table may be of runs elsewhere, and in an allocation srun starts them on nodes that are not seen here.
    is_machine_known = not arguments.table and (arguments.slurm or has_gpus or not is_outside_steps())
    configurations = [
        check_run(arguments.experiment, each, has_gpus=has_gpus, is_machine_known=is_machine_known)
        for each in combinations
    ]
    name = arguments.name or f"{arguments.experiment}_{digest(chr(0).join(overrides), 8)}"
    folder = Path(configurations[0].paths.outputs) / "sweeps" / name
    runs, failed = (
        [make_run(arguments.experiment, each, combinations, folder) for each in combinations],
        set(),
    )
    if not arguments.table:
        waiting = [each for each in runs if each.exit_code != FINISHED]
        sys.stderr.write(f"{len(runs)} runs in {folder}, {len(runs) - len(waiting)} of them finished\n")
        waiting = not_queued(waiting)
        if arguments.slurm:
            submit(waiting, folder, arguments.sbatch.split(), arguments.jobs or SLURM_JOBS)
            return
        failed = LocalRuns().train_all(waiting, arguments.jobs or 1) - {0, None}
    checkpoints = configurations[0].callbacks.checkpoints
    write_tables(folder, sorted_rows(runs, checkpoints.monitor, checkpoints.mode))
    if failed:
        sys.exit(MISTAKE if failed == {MISTAKE} else FAILURE)


def combine(overrides: Sequence[str]) -> list[list[str]]:
    """Every combination of the values that overrides list, in Hydra's words."""
    parsed = OverridesParser.create().parse_overrides(list(overrides))
    choices = [
        [f"{each.get_key_element()}={value}" for value in each.sweep_string_iterator()]
        if each.is_sweep_override()
        else [each.input_line]
        for each in parsed
    ]
    if all(len(values) == 1 for values in choices):
        raise ValueError("nothing is varied: give some key several values, as in seed=0,1,2")
    return [list(words) for words in itertools.product(*choices)]


def count_gpus() -> int:
    """The GPUs that run_a100.sh will find here, with the interpreter that it is given."""
    python = os.environ.get("PYTHON") or sys.executable
    words = [python, "-c", "from retracker.devices import usable_gpus; print(len(usable_gpus()))"]
    return int(subprocess.run(words, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout)


def is_outside_steps() -> bool:
    """Whether this process has an allocation of SLURM, but is in none of its steps."""
    return "SLURM_JOB_ID" in os.environ and not in_slurm_step(os.environ)


def check_run(experiment: str, words: Sequence[str], *, has_gpus: bool, is_machine_known: bool) -> DictConfig:
    """The configuration of a run. If its machine is not known, one with GPUs or one without may take it."""
    try:
        return compose_run(experiment, words, has_gpus=has_gpus)
    except MISTAKES as error:
        elsewhere = None
        with suppress(*MISTAKES):
            elsewhere = compose_run(experiment, words, has_gpus=not has_gpus)
        if elsewhere is not None and not is_machine_known:
            return elsewhere
        if elsewhere is None or has_gpus:
            raise
        remedy = "start it on a machine with GPUs, or with --slurm"
        raise ValueError(f"this line needs GPUs: {remedy}. Without them: {one_line(error)}") from None


def compose_run(experiment: str, words: Sequence[str], *, has_gpus: bool) -> DictConfig:
    """What run_a100.sh would train, but for the number of data workers."""
    machine = Machine(has_gpus=has_gpus, num_workers=1, folder=ROOT)
    return compose_config("train", [*leading_overrides(experiment, words, machine), *words], strict=True)


def make_run(experiment: str, words: Sequence[str], all_words: Sequence[Sequence[str]], folder: Path) -> Run:
    varied = [i for i in range(len(words)) if len({each[i] for each in all_words}) > 1]
    pairs = [words[i].partition("=")[::2] for i in varied]
    values = {key.lstrip("+"): value for key, value in pairs}
    own = folder / "_".join(f"{key.rpartition('.')[2]}={safe(value)}" for key, value in values.items())
    return Run(values, [experiment, *words, f"paths.output_dir={quoted(own.resolve())}", "resume=auto"], own)


def digest(text: str, length: int) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:length]


def safe(value: str) -> str:
    """A part of a folder's name that stands for this value and no other."""
    made = "".join(letter if letter.isalnum() or letter in "+-._" else "-" for letter in value)
    return made if made == value else f"{made}-{digest(value, 6)}"


class LocalRuns:
    """Trains runs on this machine, and waits for each in a thread of its own."""

    def __init__(self) -> None:
        self.stopped = False
        self._children: list[subprocess.Popen] = []
        self._starting = threading.RLock()  # the signal handler may run at any moment

    def train_all(self, runs: Sequence[Run], at_once: int) -> set[int | None]:
        """Returns the exit codes. On SIGTERM it stops all runs, starts no more, and exits with 75."""
        signal.signal(signal.SIGTERM, self._stop)
        with ThreadPoolExecutor(at_once) as pool:
            codes = set(pool.map(self._train, runs))
        if self.stopped:
            sys.exit(STOPPED)
        return codes

    def _stop(self, *_: object) -> None:
        with self._starting:
            self.stopped = True
            for child in self._children:
                child.terminate()  # does nothing to one that has ended

    def _train(self, run: Run) -> int | None:
        """Train one run, with its log in its folder; returns its exit code, or None if it was not started."""
        shown = " ".join(f"{key}={value}" for key, value in run.values.items())
        with locked(run.folder, shown) as lock:
            with self._starting:
                if lock is None or self.stopped:
                    return None
                prepare(run)
                say(f"{shown}: {run.folder / 'log'}")
                words = ["bash", str(ROOT / "run_a100.sh"), *run.words]
                with (run.folder / "log").open("a") as log:
                    # The run inherits the lock, and so holds it even if the sweep is killed.
                    child = subprocess.Popen(
                        words, env=environment(), stdout=log, stderr=log, pass_fds=[lock]
                    )
                self._children.append(child)
            code = child.wait()
            (run.folder / "exit_code").write_text(f"{code}\n")
        if code:
            say(f"{shown}: ended with exit code {code}")
        return code


@contextmanager
def locked(folder: Path, name: str) -> Iterator[int | None]:
    """Hold the lock of a run's folder; yields its descriptor, or None if another process holds it."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say(f"{name}: running already, left out")
            yield None
        else:
            yield file.fileno()


def say(line: str) -> None:
    sys.stderr.write(f"{time.strftime('%H:%M:%S')} {line}\n")


def submit(runs: Sequence[Run], folder: Path, options: Sequence[str], at_once: int) -> None:
    """Submit all runs that are not running here as one array job. Raises ValueError if sbatch fails."""
    runs = [each for each in runs if not is_running(each)]
    if not runs:
        return
    for each in runs:
        prepare(each)
    order = folder / f"order_{time.strftime('%Y-%m-%d_%H-%M-%S')}"  # its own: an earlier array may still run
    order.write_text("".join(f"{each.folder.resolve()}\n" for each in runs))
    array = f"--array=0-{len(runs) - 1}%{at_once}"
    words = ["sbatch", "--parsable", array, *options, str(ROOT / "scripts" / "train.slurm")]
    environ = {**environment(), "RETRACKER_SWEEP": str(order.resolve())}
    try:
        done = subprocess.run(words, cwd=ROOT, env=environ, check=False, stdout=subprocess.PIPE, text=True)
    except FileNotFoundError:
        raise ValueError("--slurm: there is no sbatch here: leave it out, or go to a login node") from None
    if done.returncode:
        raise ValueError(f"sbatch ended with exit code {done.returncode}: {' '.join(words)}")
    job = done.stdout.strip().partition(";")[0]  # a cluster's name may follow
    for i, each in enumerate(runs):
        (each.folder / "job").write_text(f"{job}_{i}\n")
    say(f"array job {job}: {len(runs)} runs")


def is_running(run: Run) -> bool:
    with locked(run.folder, run.folder.name) as lock:
        return lock is None


def not_queued(runs: Sequence[Run]) -> list[Run]:
    """The runs without a queued or running array job. Raises ValueError if squeue fails."""
    jobs = {each.folder: each.folder / "job" for each in runs}
    jobs = {folder: path.read_text().strip() for folder, path in jobs.items() if path.is_file()}
    if not jobs or shutil.which("squeue") is None:
        return list(runs)
    words = ["squeue", "--noheader", "--array", "--format=%i", f"--user={getpass.getuser()}"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ValueError(f"squeue ended with exit code {done.returncode}: {done.stderr.strip()}")
    queued = set(done.stdout.split())
    for folder, job in jobs.items():
        if job in queued:
            say(f"{folder.name}: job {job} has not ended, left out")
    return [each for each in runs if jobs.get(each.folder) not in queued]


def environment() -> dict[str, str]:
    """Without the daemon that supervises this sweep: tools/kill_process.py of one run must not end it."""
    return {name: value for name, value in os.environ.items() if name != DAEMON_RECORD}


def prepare(run: Run) -> None:
    (run.folder / "words").write_text("".join(f"{word}\n" for word in run.words))
    (run.folder / "exit_code").unlink(missing_ok=True)


def sorted_rows(runs: Sequence[Run], monitor: str, mode: str) -> list[dict[str, str]]:
    """One row for each run, the best first and those without a value last."""
    sign, ranked = -1 if mode == "max" else 1, []
    for run in runs:
        values = [value for _, value in read_history(run.folder).get(monitor, [])]
        rank = min((sign * value for value in values), default=inf)
        best, last = (f"{sign * rank:.4f}", f"{values[-1]:.4f}") if values else ("", "")
        row = {f"best {monitor}": best, "last": last, "state": run.state, "folder": run.folder.name}
        ranked.append((rank, {**run.values, **row}))
    return [row for _, row in sorted(ranked, key=lambda entry: entry[0])]


def write_tables(folder: Path, rows: Sequence[Mapping[str, str]]) -> None:
    """Write table.md and table.csv, and print the first."""
    header, cells = list(rows[0]), [row.values() for row in rows]
    markdown = "".join(f"| {' | '.join(line)} |\n" for line in (header, ["---"] * len(header), *cells))
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "table.md").write_text(markdown)
    with (folder / "table.csv").open("w", newline="") as file:
        csv.writer(file).writerows([header, *cells])
    sys.stdout.write(markdown)


if __name__ == "__main__":
    sys.exit(main())
