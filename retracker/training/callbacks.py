# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Checkpoints, the watchdog, the progress bar, a logger that survives a full disk, a trace of the clips."""

import faulthandler
import json
import logging
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pytorch_lightning as pl
import torch
from pytorch_lightning.loggers import TensorBoardLogger
from pytorch_lightning.loggers.logger import rank_zero_experiment
from rich import progress
from rich.console import Console
from torch import distributed
from torch.utils._pytree import tree_leaves

from retracker.checkpoint import clear_unfinished, write_atomically
from retracker.checkpoint.migrations import monitored_the_same
from retracker.heartbeat import note_progress
from retracker.host import HUNG, MEGABYTE, free_space
from retracker.training.loops import validation_scores
from retracker.training.module import of_all_ranks
from retracker.training.stopping import on_stop_signals

log = logging.getLogger(__name__)
STDERR = 2  # its file descriptor: sys.stderr may be replaced


class Preempted(Exception):
    """A signal ended the run during a validation, or between the batches of a step."""


class Checkpoints(pl.Callback):
    """Save the last ``keep`` states and the best by a validation metric; on a signal save and stop.

    SIGTERM, SIGUSR1 and Ctrl-C are answered within two batches, or on a GPU a step later. A longer step or a
    validation is abandoned, and repeated when the run resumes.
    If a state cannot be saved, the earlier files stay and training goes on. It raises OSError after
    ``max_failures`` in a row, or if the last state of the run cannot be saved.
    """

    def __init__(
        self, directory: str, monitor: str, mode: str, every_n_steps: int, keep: int, max_failures: int
    ) -> None:
        if mode not in ("max", "min"):
            raise ValueError(f"checkpoints: mode is max or min, not {mode!r}")
        if keep < 1 or max_failures < 1:
            raise ValueError(
                f"checkpoints: keep and max_failures must be at least 1, got {keep} and {max_failures}"
            )
        self.directory, self.monitor, self.mode = Path(directory), monitor, mode
        self.last_path, self.best_path = self.directory / "last.ckpt", self.directory / "best.ckpt"
        self.every_n_steps, self.keep, self.max_failures = every_n_steps, keep, max_failures
        self.best: float | None = None
        self.signalled = False  # this process got a signal
        self.interrupted = False  # it was Ctrl-C
        self.stopped = False  # all processes stop because one of them did
        self.num_failures, self._failed_at = 0, -1  # failed saves in a row; the step of the last one
        self._saved: int | None = None  # the step in last.ckpt, unless a validation has outdated that file
        self._handlers = ExitStack()  # restores the signal handlers from before this run
        self._warned_of_monitor = False
        self._poll: StopPoll  # made when training starts

    def on_fit_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if trainer.is_global_zero and (left := clear_unfinished(self.directory)):
            log.info("removed unfinished files of a killed run: %s", ", ".join(map(str, left)))
        self._handlers.enter_context(on_stop_signals(self._on_signal))
        # Lightning's own handlers start a collective at once, and may wait for the other ranks forever.
        trainer._signal_connector.register_signal_handlers = lambda: None

    def _on_signal(self, number: int) -> None:
        self.signalled = True
        self.interrupted |= number == signal.SIGINT

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        first = trainer.strategy.broadcast(trainer.global_step)
        if not trainer.strategy.reduce_boolean_decision(first == trainer.global_step):
            raise RuntimeError(
                f"processes resumed from different checkpoints: rank {trainer.global_rank} from step "
                f"{trainer.global_step}, rank 0 from step {first}; start again"
            )
        self._poll = StopPoll(trainer.accumulate_grad_batches, trainer.world_size)
        is_saved = trainer.ckpt_path is not None and Path(trainer.ckpt_path) == self.last_path
        self._saved = first if trainer.strategy.reduce_boolean_decision(is_saved) else None

    def on_before_optimizer_step(self, trainer, pl_module, optimizer) -> None:
        pl_module.wants_to_stop = self.signalled

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx) -> None:
        if num_done := (batch_idx + 1) % trainer.accumulate_grad_batches:
            self.stopped = self._poll.after_batch(num_done, wants_to_stop=self.signalled)
            if self.stopped:
                log.warning("signal received after step %d: saving and stopping", trainer.global_step)
                self._save_last(trainer)  # weights and optimiser are still those of the last whole step
                raise Preempted
            return
        self.stopped = pl_module.all_stop
        if self.stopped:
            log.warning("signal received at step %d: saving and stopping", trainer.global_step)
            self._save_last(trainer)  # at once: the process is killed before a validation would end
            trainer.should_stop = True
        elif trainer.global_step % self.every_n_steps == 0:
            self._save_last(trainer)

    def on_validation_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if not trainer.sanity_checking:
            self._save_last(trainer)  # a validation takes long, and the run may end in it

    def on_validation_batch_end(self, trainer, pl_module, *args, **kwargs) -> None:
        self.end_validation_if_signalled(trainer)

    def end_validation_if_signalled(self, trainer: pl.Trainer) -> None:
        """Raise Preempted if any rank has got a signal. To be called on all ranks."""
        self.stopped = trainer.strategy.reduce_boolean_decision(self.signalled, all=False)
        if self.stopped:
            log.warning("signal received in the validation at step %d: stopping", trainer.global_step)
            raise Preempted

    def on_validation_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if trainer.sanity_checking:
            return
        self._saved = None
        if self.monitor not in trainer.callback_metrics:
            measured = [name for name in sorted(trainer.callback_metrics) if name.startswith("val/")]
            if measured and trainer.is_global_zero and not self._warned_of_monitor:
                missing = "no best.ckpt is saved: callbacks.checkpoints.monitor=%s was not measured, but %s"
                log.warning(missing, self.monitor, ", ".join(measured))
            self._warned_of_monitor |= bool(measured)
            return
        value, before = float(trainer.callback_metrics[self.monitor]), self.best
        if before is None or (value > before if self.mode == "max" else value < before):
            self.best = value
            if not self._save(trainer, self.best_path, keep=1):
                self.best = before

    def on_train_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        self._save_last(trainer, final=not self.stopped)

    def on_fit_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        self._handlers.close()

    def on_exception(self, trainer, pl_module, exception) -> None:
        self._handlers.close()

    def state_dict(self) -> dict:
        return {"best": self.best, "monitor": self.monitor}

    def load_state_dict(self, state: Mapping) -> None:
        """The best value of another metric is forgotten: it cannot be compared."""
        self.best = state["best"] if monitored_the_same(state, self.monitor) else None

    def _save_last(self, trainer: pl.Trainer, *, final: bool = False) -> None:
        step = trainer.global_step
        if step != self._saved and self._save(trainer, self.last_path, self.keep, final=final):
            self._saved = step

    def _save(self, trainer: pl.Trainer, path: Path, keep: int, *, final: bool = False) -> bool:
        """Write the state of the run atomically; returns whether it could be saved, the same on all ranks."""
        if self._failed_at == trainer.global_step and not final:
            return False  # do not try twice in one step
        state, fault = trainer._checkpoint_connector.dump_checkpoint(weights_only=False), None
        if trainer.is_global_zero:
            try:
                write_atomically(state, path, keep=keep)
            except (OSError, RuntimeError, ValueError) as error:
                fault = error
        # Also a barrier: no rank goes on before the file is there, or waits for one that will not come.
        if not trainer.strategy.reduce_boolean_decision(fault is not None, all=False):
            self.num_failures, self._failed_at = 0, -1
            return True
        self.num_failures, self._failed_at = self.num_failures + 1, trainer.global_step
        why = "see rank 0" if fault is None else explain_fault(fault, path, state)
        message = f"{path}: the checkpoint could not be written: {why}"
        if final:
            raise OSError(message)
        if self.num_failures >= self.max_failures and not self.stopped:
            raise OSError(f"{message}. Stopped after {self.num_failures} failed saves in a row")
        if trainer.is_global_zero:
            then = "The run stops" if self.stopped else "Training goes on"
            log.warning("%s. %s (failure %d of %d)", message, then, self.num_failures, self.max_failures)
        return False


class StopPoll:
    """Lets all ranks agree to stop between the batches of a step.

    The answer to a poll is read a batch later, and gloo carries it, so that nobody waits for a GPU or for a
    rank that is a little behind. Ranks on larger GPUs have fewer batches: theirs set the turns of a step.
    """

    def __init__(self, num_batches: int, world_size: int) -> None:
        self.num_batches = num_batches
        self.num_turns = min(of_all_ranks(num_batches, world_size))
        is_shared = world_size > 1 and self.num_turns > 2
        self._group: Any = distributed.new_group(backend="gloo") if is_shared else None
        self._votes = np.zeros(1)
        self._request: Any = None

    def after_batch(self, num_done: int, *, wants_to_stop: bool) -> bool:
        """Whether a rank wanted to stop a turn ago. To be called on all ranks, but not at a step's end."""
        turn = num_done * self.num_turns // self.num_batches
        if turn == (num_done - 1) * self.num_turns // self.num_batches:
            return False
        if self._request is not None:
            self._request.wait()
            self._request = None
        if self._votes[0]:
            return True
        if turn + 1 < self.num_turns:  # else the step's own exchange is next
            self._votes[0] = wants_to_stop
            if self._group is not None:
                in_place = torch.from_numpy(self._votes)
                self._request = distributed.all_reduce(in_place, group=self._group, async_op=True)
        return False


def explain_fault(fault: Exception, path: Path, state: dict) -> str:
    """Why a state was not saved, whether the disk has room for it, and what to do."""
    tensors = [part for part in tree_leaves(state) if isinstance(part, torch.Tensor)]
    free, needed = free_space(path) / MEGABYTE, sum(part.nbytes for part in tensors) / MEGABYTE
    why = f"{fault}; {free:.0f} MB are free and {needed:.0f} MB needed; "
    why += "resume=auto continues from the last one that was saved"
    if free < needed:
        why += "; make room, lower callbacks.checkpoints.keep, or set paths.output_dir=<elsewhere>"
    return why


class Activity(NamedTuple):
    """What a process is doing, at which step, and how long that may take."""

    doing: str
    step: int
    limit_s: float | int


class Watchdog(pl.Callback):
    """End a process that makes no progress, with the stacks of all its threads, so that it can be restarted.

    ``timeout_s`` limits a batch and the wait for the next one; ``slow_timeout_s`` what takes longer: the
    start, a batch that may be compiled, the first of a validation, and saving. Other processes then fail for
    lack of their peer, or are ended by their own watchdogs.
    """

    def __init__(self, timeout_s: float | int, slow_timeout_s: float | int, directory: str) -> None:
        if not 0 < timeout_s <= slow_timeout_s:
            raise ValueError(
                f"watchdog: expected 0 < timeout_s <= slow_timeout_s, got {timeout_s} and {slow_timeout_s}"
            )
        self.timeout_s, self.slow_timeout_s = timeout_s, slow_timeout_s
        self.directory = Path(directory)
        self.poll_s = min(timeout_s / 20, 5.0)
        self._rank, self._activity, self._warm = 0, Activity("starting", 0, slow_timeout_s), False
        self._over = threading.Event()
        self._thread: threading.Thread | None = None

    def on_fit_start(self, trainer, pl_module) -> None:
        self._rank, self._warm = trainer.global_rank, False
        self._note(trainer, "starting", slow=True)
        self._over.clear()
        self._thread = threading.Thread(target=self._watch, name="watchdog", daemon=True)
        self._thread.start()

    def on_train_start(self, trainer, pl_module) -> None:
        self._note(trainer, "waiting for the first batch", slow=True)

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx) -> None:
        replay = getattr(pl_module, "replay", None)
        may_compile = not self._warm or (replay is not None and replay.way == "fused")
        self._note(trainer, f"in training batch {batch_idx}", slow=may_compile)

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx) -> None:
        self._warm = True
        self._note(trainer, "waiting for the next batch or for other processes")

    def on_validation_start(self, trainer, pl_module) -> None:
        self._note(trainer, "waiting for the first batch of a validation", slow=True)

    def on_validation_batch_start(self, trainer, pl_module, batch, batch_idx, dataloader_idx=0) -> None:
        self._note(trainer, f"in validation batch {batch_idx}", slow=batch_idx == 0)

    def on_validation_batch_end(self, trainer, *args, **kwargs) -> None:
        self._note(trainer, "waiting for the next batch of a validation or its scores", slow=True)

    def on_save_checkpoint(self, trainer, pl_module, checkpoint) -> None:
        self._note(trainer, "saving a checkpoint", slow=True)

    def on_train_end(self, trainer, pl_module) -> None:
        self._note(trainer, "ending", slow=True)

    def on_fit_end(self, trainer, pl_module) -> None:
        self._stop()

    def on_exception(self, trainer, pl_module, exception) -> None:
        self._stop()

    def note_slow_step(self, trainer: pl.Trainer, doing: str) -> None:
        """For a callback whose work has many slow steps: each gets the whole ``slow_timeout_s``."""
        self._note(trainer, doing, slow=True)

    def _note(self, trainer: pl.Trainer, doing: str, *, slow: bool = False) -> None:
        self._activity = Activity(doing, trainer.global_step, self.slow_timeout_s if slow else self.timeout_s)

    def _stop(self) -> None:
        self._over.set()
        if self._thread is not None:
            self._thread.join()
            self._thread = None
        faulthandler.cancel_dump_traceback_later()

    def _watch(self) -> None:
        """Measure how long the current activity lasts, without time in which the process was suspended."""
        activity, waited, last = self._activity, 0.0, time.monotonic()
        while not self._over.wait(self.poll_s):
            # If this thread does not run either, the C library ends the process.
            faulthandler.dump_traceback_later(2 * self.slow_timeout_s, exit=True, file=STDERR)
            now = time.monotonic()
            waited, last = waited + min(now - last, 2 * self.poll_s), now
            if self._activity is not activity:
                activity, waited = self._activity, 0.0
            elif waited > activity.limit_s:
                self._end(activity, waited)

    def _end(self, last: Activity, waited: float) -> None:
        stacks = self.directory / f"rank{self._rank}.txt"
        message = (
            f"rank {self._rank} hangs: no progress for {waited:.0f} s at step {last.step}, {last.doing} "
            f"(pid {os.getpid()}, {time.strftime('%Y-%m-%d %H:%M:%S')}). It ends with exit code {HUNG}; "
            "the top line of its main thread below says what it waited for"
        )
        log.error("%s: %s", message, stacks)
        faulthandler.dump_traceback(STDERR, all_threads=True)
        try:
            self.directory.mkdir(parents=True, exist_ok=True)
            with stacks.open("a", encoding="utf-8") as file:
                file.write(f"{message}\n")
                file.flush()
                faulthandler.dump_traceback(file, all_threads=True)
        finally:
            os._exit(HUNG)  # the main thread waits in a library: no exception reaches it


class ProgressBar(pl.Callback):
    """Show steps, loss and ``metrics`` (as train/PCK@1, val/AJ); without a terminal, log them as lines.

    The scores of a validation are always shown with the step whose weights they belong to.
    """

    def __init__(self, metrics: Sequence[str], every_n_steps: int, title: str | None = None) -> None:
        self.title = title  # None: that of the network's training
        self.of_validation = [name for name in metrics if name.startswith("val/")]
        self.of_training = ["train/loss", *(name for name in metrics if name not in self.of_validation)]
        self.every_n_steps = every_n_steps
        self._progress: progress.Progress | None = None

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        console = Console(stderr=True)
        if not trainer.is_global_zero or not console.is_terminal:
            return
        self._progress = progress.Progress(
            self.title or "training",
            progress.BarColumn(),
            progress.MofNCompleteColumn(),
            "{task.description}",
            progress.TimeElapsedColumn(),
            progress.TimeRemainingColumn(),
            console=console,
        )
        self._progress.add_task("", total=trainer.max_steps, completed=trainer.global_step)
        self._progress.start()

    def on_train_batch_start(self, trainer: pl.Trainer, *_: object) -> None:
        note_progress(f"step {trainer.global_step + 1} of {trainer.max_steps}")

    def on_validation_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        note_progress(f"validating after step {trainer.global_step}")

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx) -> None:
        if (batch_idx + 1) % trainer.accumulate_grad_batches:
            return
        step = trainer.global_step
        if self._progress is not None:
            # To read a number the host waits for the GPU: only when it is logged anyway.
            text = None if step % trainer.log_every_n_steps else self._text(trainer, self.of_training)
            self._progress.update(self._progress.task_ids[0], completed=step, description=text)
        elif step % self.every_n_steps == 0 or step == trainer.max_steps:
            self._report(trainer, self._text(trainer, self.of_training))

    def on_validation_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if text := self._text(trainer, self.of_validation):
            self._report(trainer, text)

    def _report(self, trainer: pl.Trainer, text: str) -> None:
        whose = "" if self.title is None else f"{self.title}, "
        line = f"{whose}step {trainer.global_step}/{trainer.max_steps}  {text}"
        if self._progress is not None:
            self._progress.console.out(line, highlight=False)  # above the bar
        elif trainer.is_global_zero:
            log.info("%s", line)

    def on_train_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if self._progress is not None:
            self._progress.stop()
            self._progress = None

    def on_exception(self, trainer, pl_module, exception) -> None:
        self.on_train_end(trainer, pl_module)

    def _text(self, trainer: pl.Trainer, names: Sequence[str]) -> str:
        values = trainer.callback_metrics
        shown = [(name.removeprefix("train/").replace("/", " "), values.get(name)) for name in names]
        return "  ".join(f"{name} {value:.3f}" for name, value in shown if value is not None)


class FirstValidation(pl.Callback):
    """Log the scores of Lightning's sanity check at step 0: those of the weights that a run starts from."""

    def on_validation_end(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        if trainer.sanity_checking:
            for logger in trainer.loggers:
                logger.log_metrics(validation_scores(trainer), step=0)
                logger.save()


class PatientLogger(TensorBoardLogger):
    """TensorBoard's logger, which leaves out what it cannot write (a full disk) instead of ending the run."""

    @property
    @rank_zero_experiment
    def experiment(self) -> object:
        writer = super().experiment
        files = writer.file_writer  # None once it is closed
        if files is not None and not isinstance(files.event_writer, PatientEvents):
            files.event_writer = PatientEvents(files.event_writer)
        return writer

    def save(self) -> None:
        try:
            super().save()
        except OSError as error:
            log.warning("hyperparameters could not be written: %s", error)


class PatientEvents:
    """Wraps TensorBoard's event writer; after an error it drops events, and later tries a new file."""

    RETRY_S = 120.0

    def __init__(self, events: Any) -> None:
        self._events, self._make, self._logdir = events, type(events), events.get_logdir()
        self._retry_at = 0.0

    def get_logdir(self) -> str:
        return self._logdir

    def __getattr__(self, name: str) -> Callable[..., None]:
        """``add_event``, ``flush``, ``close`` and ``reopen``."""

        def attempt(*args: object) -> None:
            if self._events is None and time.monotonic() < self._retry_at:
                return
            try:
                if self._events is None:
                    self._events = self._make(self._logdir)
                getattr(self._events, name)(*args)
            except OSError as error:
                self._events, self._retry_at = None, time.monotonic() + self.RETRY_S
                log.warning("curves cannot be written to %s: %s", self._logdir, error)

        return attempt


class StreamTrace(pl.Callback):
    """Append a line per start (its step) and per batch (the names of its clips) to ``rank<r>.jsonl``."""

    def __init__(self, directory: str) -> None:
        self.directory = Path(directory)

    def on_train_start(self, trainer: pl.Trainer, pl_module: pl.LightningModule) -> None:
        self._append(trainer, {"start": trainer.global_step})

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx) -> None:
        self._append(trainer, {"step": trainer.global_step + 1, "clips": list(batch.name)})

    def _append(self, trainer: pl.Trainer, line: dict) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        with (self.directory / f"rank{trainer.global_rank}.jsonl").open("a") as file:
            file.write(json.dumps(line | {"time": time.time()}) + "\n")


@contextmanager
def without_announcements() -> Iterator[None]:
    """Drop what Lightning logs for those who configure a trainer, such as its list of the devices."""
    announcer = logging.getLogger("pytorch_lightning")
    level = announcer.level
    announcer.setLevel(logging.WARNING)
    try:
        yield
    finally:
        announcer.setLevel(level)
