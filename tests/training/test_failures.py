# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Signals, full disks, killed processes and values that are not finite cost no step that was saved."""

import json
import multiprocessing
import os
import re
import resource
import signal
import time
from contextlib import contextmanager
from math import isnan, nan

import pytest
import pytorch_lightning as pl
import torch
from training_runs import (
    NO_VALIDATION,
    SAVE_OFTEN,
    SMALL,
    Spoil,
    Trace,
    assert_same,
    run,
    spawn,
    weights,
)

from retracker.checkpoint import read_torch, verify
from retracker.commands.shell import memory_advice, out_of_memory
from retracker.configuration import RunFailed
from retracker.host import HUNG, STOPPED
from retracker.train import main
from retracker.training.callbacks import Activity, PatientEvents, PatientLogger, Watchdog
from retracker.training.module import MAX_SAVED_STATES, NonFiniteGuard, NonFiniteLoss
from retracker.training.run_record import read_record
from retracker.training.summary import read_history


def steps_saved(folder):
    return {path.name: read_torch(path)["global_step"] for path in (folder / "checkpoints").glob("*.ckpt")}


@pytest.fixture(scope="module")
def unbroken(tmp_path_factory):
    """The weights after four steps; validation does not change them."""
    return weights(run(tmp_path_factory.mktemp("unbroken"), NO_VALIDATION))


# Signals.


class StopInValidation(pl.Callback):
    def on_validation_batch_start(self, trainer, pl_module, batch, batch_idx, dataloader_idx=0):
        os.kill(os.getpid(), signal.SIGTERM)


def test_a_signal_in_a_validation_ends_the_command_with_75_and_loses_nothing(
    tmp_path, monkeypatch, capsys, unbroken
):
    monkeypatch.setenv("RETRACKER_DATE", "one")
    words = ("trainer.val_check_interval=2", "resume=auto")
    with pytest.raises(SystemExit) as stopped:
        run(tmp_path, *words, callback=StopInValidation(), command=main)
    assert stopped.value.code == STOPPED and not (tmp_path / "checkpoints/best.ckpt").exists()
    assert "trained 2 steps (stopped early; resume=auto" in capsys.readouterr().out
    assert run(tmp_path, *words, command=main) == 0 and "trained 4 steps\n" in capsys.readouterr().out
    saved = read_torch(tmp_path / "checkpoints/last.ckpt")
    found = {name.removeprefix("net."): value for name, value in saved["state_dict"].items()}
    assert_same(found | {f"average.{k}": v for k, v in saved["ema_state_dict"].items()}, unbroken)
    assert list((tmp_path / "processes").glob("*.json")) == []


# Disks.


@contextmanager
def file_limit(size):
    """Let no file of this process grow beyond a size, as a full disk does."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


class FullDisk(pl.Callback):
    """There is no room for a checkpoint from one batch on until another one."""

    def __init__(self, first, last):
        self.first, self.last, self.full = first, last, file_limit(2**20)

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx):
        if batch_idx == self.first:
            self.full.__enter__()
        if batch_idx == self.last:
            self.full.__exit__(None, None, None)

    def on_exception(self, trainer, pl_module, exception):
        self.full.__exit__(None, None, None)


def test_a_full_disk_costs_no_step_and_harms_no_file(tmp_path, caplog):
    run(tmp_path, SAVE_OFTEN, NO_VALIDATION, "total_steps=5", callback=FullDisk(1, 3))
    assert re.search(r"MB are free and [1-9]\d? MB", caplog.text) and "failure 2 of 3" in caplog.text
    assert steps_saved(tmp_path) == {"last.ckpt": 5, "last.1.ckpt": 4, "last.2.ckpt": 1}


def test_a_disk_that_stays_full_stops_the_run_with_the_reason(tmp_path):
    words = ("total_steps=9", SAVE_OFTEN, NO_VALIDATION, "callbacks.checkpoints.max_failures=2")
    with pytest.raises(OSError, match="File too large.*MB are free.*2 failed saves in a row"):
        run(tmp_path, *words, callback=FullDisk(1, 9))
    assert steps_saved(tmp_path) == {"last.ckpt": 1}


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_curves_that_cannot_be_written_end_no_run_and_go_on_later(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(PatientEvents, "RETRY_S", 0.0)
    logger = PatientLogger(str(tmp_path), name="")
    with file_limit(2**14):
        for step in range(2000):
            logger.log_metrics({"x": 1.0}, step)
        logger.experiment.flush()
    assert "curves cannot be written to" in caplog.text
    for step in (2000, 2001):  # the first may still meet the writer that failed
        logger.log_metrics({"x": 2.0}, step)
        logger.experiment.flush()
    logger.finalize("success")
    assert read_history(tmp_path)["x"][-1] == (2002, 2.0)


# Processes that are killed, hang or run out of memory.


def exit_code_of(work, folder):
    """Run ``work`` in a process of its own, which is expected to fail."""
    with pytest.raises(torch.multiprocessing.ProcessExitedException) as ended:
        spawn(work, 1, folder)
    return ended.value.exit_code


def train_until_a_save_is_cut_off(_rank, _world_size, folder):
    """The process dies in its third save, before the file has its name."""
    saves = []

    def cut_off(path, keep):
        saves.append((path, keep))
        if len(saves) == 3:
            os._exit(9)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("retracker.checkpoint_files.rotate_files", cut_off)
        run(folder, SAVE_OFTEN, NO_VALIDATION)


def test_a_killed_run_goes_on_exactly_also_from_the_checkpoint_before_a_damaged_one(
    tmp_path, caplog, unbroken
):
    assert exit_code_of(train_until_a_save_is_cut_off, tmp_path) == 9
    folder, last = tmp_path / "checkpoints", tmp_path / "checkpoints/last.ckpt"
    assert len(list(folder.glob(".*.unfinished"))) == 1 and steps_saved(tmp_path) == {"last.ckpt": 2}
    (folder / "last.1.ckpt").write_bytes(last.read_bytes())
    content = bytearray(last.read_bytes())
    content[len(content) // 2] ^= 1
    last.write_bytes(content)
    caplog.set_level("INFO")
    resumed = run(tmp_path, SAVE_OFTEN, NO_VALIDATION, "resume=auto")
    assert "last.ckpt: damaged" in caplog.text and f"resume=auto: {folder / 'last.1.ckpt'}" in caplog.text
    assert_same(weights(resumed), unbroken)
    assert (folder / "last.ckpt.damaged").is_file()  # else it would be rotated to last.1.ckpt
    assert list(folder.glob(".*")) == []
    for path in folder.glob("*.ckpt"):
        verify(path)


class Hang(pl.Callback):
    """Hangs in the second batch; only that one has a short limit, since the machine may be busy."""

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx):
        self.watchdog = next(each for each in trainer.callbacks if isinstance(each, Watchdog))
        self.limit, self.watchdog.timeout_s = self.watchdog.timeout_s, 600
        time.sleep(600 * batch_idx)

    def on_train_batch_end(self, *_):
        self.watchdog.timeout_s = self.limit


def train_until_it_hangs(_rank, _world_size, folder):
    run(folder, NO_VALIDATION, "callbacks.watchdog.timeout_s=0.5", callback=Hang())


def test_a_process_that_hangs_ends_and_says_where(tmp_path):
    assert exit_code_of(train_until_it_hangs, tmp_path) == HUNG
    message, *stacks = (tmp_path / "stacks" / "rank0.txt").read_text().splitlines()
    assert message.startswith("rank 0 hangs: no progress for ")
    assert "at step 1, in training batch 1 (pid " in message
    assert any("in on_train_batch_start" in line and "test_failures.py" in line for line in stacks)


class Turns:
    """A clock, and an event that is set after some waits of the given lengths."""

    def __init__(self, seconds):
        self.seconds, self.now, self.over = list(seconds), 0.0, False

    def monotonic(self):
        return self.now

    def wait(self, timeout):
        self.over = self.over or not self.seconds
        self.now += 0 if self.over else self.seconds.pop(0)
        return self.over

    def set(self):
        self.over = True


@pytest.mark.parametrize(
    ("turns", "ends"),
    [([0.05] * 19, 0), ([0.05] * 22, 1), ([0.05, 3600.0, 0.05], 0)],  # the last: suspended for an hour
)
def test_time_in_which_the_process_was_suspended_does_not_count(monkeypatch, turns, ends):
    watchdog, clock, ended = Watchdog(1.0, 1.0, "nowhere"), Turns(turns), []
    monkeypatch.setattr(watchdog, "_end", lambda *how: ended.append(how) or clock.set())
    monkeypatch.setattr("retracker.training.callbacks.time.monotonic", clock.monotonic)
    watchdog._over, watchdog._now = clock, Activity("waiting", 3, 1.0)
    watchdog._watch()
    watchdog._stop()
    assert len(ended) == ends


def kill_data_workers():
    for process in multiprocessing.active_children():
        os.kill(process.pid, signal.SIGKILL)
    time.sleep(60)  # the error is raised wherever the process is when it gets the news


def test_a_data_worker_that_is_killed_is_named(tmp_path):
    who = r"data worker [01] of rank 0 \(pid \d+\) was killed by SIGKILL .* of the stream of synthetic; "
    why = r".*ran out of memory.*\(data.num_workers is 2, data.batch_size 1\)"
    small = (NO_VALIDATION, "data.num_workers=2", "total_steps=99")
    with pytest.raises(RunFailed, match=who + why):
        run(tmp_path, *small, callback=Trace(kill_data_workers, at=0))


def test_a_run_without_memory_says_what_to_lower(tmp_path):
    with pytest.raises(ValueError, match="^out of memory: ") as told:
        run(tmp_path, NO_VALIDATION, "data.batch_size=2", callback=Trace(lambda: torch.empty(2**60), at=0))
    order = ("1. data.batch_size (now 2), and raise trainer.accumulate_grad_batches (now 1)",)
    order += ("2. clip length", "data.train.synthetic.num_frames (now 3)", "3. points: ", "4. image size: ")
    places = [str(told.value).index(words) for words in order]
    assert places == sorted(places)


def test_advice_leaves_out_what_cannot_be_lowered():
    settings = {"data.batch_size": 1, "data.window.num_frames": 24, "recompute.encode": 0}
    said = memory_advice(MemoryError(), settings)
    assert said.startswith("out of memory: MemoryError. Lower") and "data.batch_size" not in said
    assert "1. clip length: data.window.num_frames (now 24); 2. " in said
    assert "recompute.encode (now 0)" in said
    assert out_of_memory(torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2 GiB"))
    assert not out_of_memory(RuntimeError("mat1 and mat2 shapes cannot be multiplied"))
    assert not out_of_memory(ValueError("out of memory"))


# Losses and gradients that are not finite.


def test_too_many_such_steps_in_a_row_stop_the_run(tmp_path):
    """One batch spoils the step that it shares with others."""
    words = (NO_VALIDATION, "trainer.accumulate_grad_batches=2", "module.guard.patience=2")
    with pytest.raises(NonFiniteLoss, match="2 steps in a row.*synthetic/"):
        run(tmp_path, *words, callback=Spoil(0, 2))
    states = sorted((tmp_path / "refused").iterdir())
    assert isnan(torch.load(states[-1], weights_only=True)["terms"]["loss"])


def test_states_of_skipped_steps_do_not_fill_the_disk(tmp_path):
    guard = NonFiniteGuard(patience=99, directory=str(tmp_path))
    for step in range(MAX_SAVED_STATES + 3):
        guard.skip_step(torch.nn.Linear(1, 1), {"loss": torch.tensor(nan)}, ("clip",), f"step{step}")
    assert len(list(tmp_path.iterdir())) == MAX_SAVED_STATES


def train_with_one_bad_rank(rank, world_size, folder):
    """The loss of one step and the gradient of the next are not finite on the second rank alone."""
    two = (*SMALL, f"trainer.devices={world_size}", "trainer.strategy=ddp")
    spoil = Spoil(1, gradient=2) if rank else None
    trainer = run(folder, "trainer.val_check_interval=4", callback=spoil, base=two)
    state = trainer.optimizers[0].state_dict()["state"]
    torch.save({"weights": weights(trainer), "state": state}, folder / f"{rank}.pt")
    shown = {name: float(value) for name, value in trainer.callback_metrics.items() if "val/" in name}
    shown["updates"] = trainer.lightning_module.average.num_updates
    shown["steps"] = list({float(entry["step"]) for entry in state.values()})
    (folder / f"{rank}.json").write_text(json.dumps(shown, sort_keys=True))
    (folder / "full").mkdir(exist_ok=True)
    (folder / "full" / "checkpoints").touch()  # where a folder is to be made
    with pytest.raises(OSError, match="last.ckpt: the checkpoint could not be written"):
        run(folder / "full", NO_VALIDATION, "total_steps=1", base=two)  # and no rank waits for the other


def test_what_is_not_finite_on_one_rank_is_skipped_by_both(tmp_path):
    spawn(train_with_one_bad_rank, 2, tmp_path)
    ends = [torch.load(tmp_path / f"{rank}.pt", weights_only=True) for rank in range(2)]
    assert_same(ends[0], ends[1])
    assert all(value.isfinite().all() for value in ends[0]["weights"].values())
    states = {path.name: torch.load(path, weights_only=True) for path in (tmp_path / "refused").iterdir()}
    assert states.keys() == {f"step{step}_rank{rank}.pt" for step in (1, 2) for rank in (0, 1)}
    saved = states["step1_rank1.pt"]
    assert saved["names"][0].startswith("synthetic/") and isnan(saved["terms"]["loss"])
    assert read_record(tmp_path / "run.json")["refused_steps"] == [1, 2]
    assert "2 steps skipped" in (tmp_path / "summary.md").read_text()
    # The second rank has no validation clip, and yet takes part and knows the scores.
    told = [(tmp_path / f"{rank}.json").read_text() for rank in range(2)]
    assert told[0] == told[1] and "val/AJ" in told[0]
    assert json.loads(told[0])["updates"] == 2 and json.loads(told[0])["steps"] == [2.0]
