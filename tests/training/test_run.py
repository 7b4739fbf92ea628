"""What a run leaves, and that it resumes exactly after signals, crashes, full disks and damaged files."""

import json
import multiprocessing
import os
import re
import shlex
import signal
import time
from collections import defaultdict
from contextlib import redirect_stdout
from io import StringIO
from math import isnan
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import torch
from training_runs import (
    NO_VALIDATION,
    SAVE_OFTEN,
    Spoil,
    Trace,
    assert_same,
    events,
    hooks,
    run,
    saved,
    scalars,
    send,
    spawn,
    weights,
)

from retracker.checkpoint import load, read_torch, verify_hash
from retracker.configuration import RunFailed, compose_config
from retracker.host import HUNG, STOPPED
from retracker.train import main
from retracker.training.callbacks import PatientEvents, PatientLogger, Watchdog
from retracker.training.module import NonFiniteLoss
from retracker.training.run_record import LOST
from retracker.training.summary import read_history, read_record, template_variables, write_summary

PARTS = ("backbone", "coarse", "refiner")  # of the tiny net, those that learn
EVERY_STEP_SAVED = (SAVE_OFTEN, NO_VALIDATION)
TRACED = "+callbacks.trace._target_=retracker.training.callbacks.StreamTrace"


def watchdog_of(trainer):
    return next(each for each in trainer.callbacks if isinstance(each, Watchdog))


def steps_saved(folder):
    return {path.stem: read_torch(path)["global_step"] for path in (folder / "checkpoints").glob("*.ckpt")}


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    """A run of four steps that nothing disturbs, and the watchdog's limits in it."""
    folder, limits = tmp_path_factory.mktemp("whole"), defaultdict(list)
    note = {
        hook: lambda trainer, hook=hook: limits[hook].append(watchdog_of(trainer)._activity.limit_s)
        for hook in ("on_train_batch_start", "on_validation_batch_start", "on_save_checkpoint")
    }
    words = ("callbacks.pictures.num_clips=1", "trainer.val_check_interval=4", "trainer.log_every_n_steps=1")
    trainer = run(folder, *words, TRACED, f"+callbacks.trace.directory={folder}", callback=hooks(**note))
    return SimpleNamespace(folder=folder, trainer=trainer, limits=limits, logged=scalars(folder))


@pytest.fixture(scope="module")
def broken(tmp_path_factory):
    """The same run, a step in each start: ended early, signalled in a validation, crashed, and finished."""
    folder = tmp_path_factory.mktemp("broken")
    run(folder, "trainer.max_steps=1", NO_VALIDATION)
    signalled = hooks(on_validation_batch_start=lambda _: send(signal.SIGTERM)())
    with patch.dict(os.environ), redirect_stdout(StringIO()) as said:
        with pytest.raises(SystemExit, match=f"^{STOPPED}$"):
            run(folder, "resume=auto", "trainer.val_check_interval=2", callback=signalled, command=main)
    assert "trained 2 steps (stopped early; resume=auto" in said.getvalue()
    assert steps_saved(folder) == {"last": 2, "last.1": 1}  # and no best one
    often = ("callbacks.checkpoints.every_n_steps=3", "resume=auto", NO_VALIDATION)
    with pytest.raises(ZeroDivisionError):
        run(folder, *often, callback=Trace(lambda: 1 / 0, at=1))
    assert "failed: ZeroDivisionError: division by zero" in (folder / "summary.html").read_text()
    record = read_record(folder)
    record["starts"][-1]["exit"] = None  # as if it had been killed
    (folder / "run.json").write_text(json.dumps(record))
    return SimpleNamespace(folder=folder, trainer=run(folder, *often, "data.num_workers=1"))


def test_a_resumed_run_ends_exactly_where_an_unbroken_one_does(whole, broken):
    assert_same(weights(broken.trainer), weights(whole.trainer))
    assert list((broken.folder / "processes").glob("*.json")) == []


def test_it_leaves_checkpoints_curves_and_pictures(whole):
    folder, found, images = whole.folder, whole.logged, events(whole.folder).Tags()["images"]
    average = whole.trainer.lightning_module.average.weights
    last = dict(load(saved(folder)).named_parameters())
    assert average and all(torch.equal(last[name], weight) for name, weight in average.items())
    assert steps_saved(folder).keys() >= {"last", "best"}
    expected = {"train/loss", "train/PCK@1", "train/coarse", "lr", "norm/gradient", "norm/parameters"}
    expected |= {f"val/{name}" for name in ("AJ", "OA", "delta_avg", "EPE", "PCK@3", "loss")}
    expected |= {f"norm_of/{part}/{of}" for part in PARTS for of in ("gradient", "parameters")}
    assert expected <= found.keys() and list(found["train/loss"]) == [1, 2, 3, 4]
    assert {"tracks/0", "coarse/0/point0"} <= set(images) and (folder / "config.yaml").is_file()


def test_its_trace_has_another_clip_for_each_step(whole):
    drill = pytest.importorskip("fault_drill", reason="needs signals that Windows lacks")
    steps = drill.effective_steps(drill.read_trace(whole.folder / "rank0.jsonl"))
    assert list(steps) == [1, 2, 3, 4] and len({clip for clips in steps.values() for clip in clips}) == 4


def test_the_parts_of_a_step_are_no_longer_than_the_step(whole):
    found = whole.logged
    for step, seconds in found["time/step"].items():
        data, compute, update = (found[f"time/{n}"][step] for n in ("data", "forward_backward", "optimiser"))
        assert 0 < compute < seconds and data + compute + update <= seconds * (1 + 1e-5)
        frames = found["speed/frames_per_second"][step] / found["speed/clips_per_second"][step]
        assert frames == pytest.approx(3) and 0 <= found["speed/data_wait"][step] <= 1
    assert max(found["time/data"].values()) > 0 and found["memory/process_mb"][3] > 50


def test_the_watchdog_allows_more_time_for_what_takes_long(whole):
    assert whole.limits["on_train_batch_start"] == [1500, 600, 600, 600]
    assert set(whole.limits["on_validation_batch_start"] + whole.limits["on_save_checkpoint"]) == {1500}
    assert watchdog_of(whole.trainer)._thread is None and not (whole.folder / "stacks").exists()


def test_run_json_holds_every_start(broken):
    record = read_record(broken.folder)
    first, second, _, last = starts = record["starts"]
    assert [start["exit"] for start in starts] == ["finished", "stopped: by a signal", LOST, "finished"]
    assert [(start["first_step"], start["last_step"]) for start in starts] == [(0, 1), (1, 2), (2, 3), (3, 4)]
    assert (record["status"], record["steps"], record["planned_steps"]) == ("finished", 4, 4)
    assert record["total_clips"] == 4 and last["resumed_from"].endswith("last.ckpt")
    assert second["changed"]["config"]["trainer.max_steps"] == [1, 4]
    assert first["world_size"] == 1 and first["started"] <= first["ended"]
    machine = first["hardware"]
    assert machine["cores"] >= 1 and machine["memory_gb"] > 0
    assert len(machine["gpus"]) == torch.cuda.device_count()
    assert {"python", "torch", "pytorch-lightning", "hydra-core"} <= record["packages"].keys()


def test_the_summary_has_charts_tells_how_it_ended_and_loads_nothing(whole, broken):
    page = write_summary(whole.folder).read_text()
    assert page.count("<svg") > 9 and "last.ckpt" in page
    assert "http" not in page.replace("http://www.w3.org", "")
    assert "finished. Started 4 times" in (broken.folder / "summary.md").read_text()


def test_a_summary_shows_text_as_it_is_and_a_command_that_hydra_reads(broken, tmp_path):
    folder = tmp_path / "lr=0.1, it's <b>"
    folder.mkdir()
    record = read_record(broken.folder) | {"planned_steps": 5, "name": "<i>a | b"}
    record["starts"][0]["exit"] = "failed: <b> | &"
    record["starts"][-1]["exit"] = None
    (folder / "run.json").write_text(json.dumps(record))
    write_summary(folder)
    text, page = ((folder / f"summary.{kind}").read_text() for kind in ("md", "html"))
    assert "running, or killed" in text and "failed: <b> \\| &" in text
    assert "failed: &lt;b&gt; | &amp;" in page and "<i>" not in page
    commands = dict(template_variables(folder)["commands"])
    override = shlex.split(commands["Go on"])[-1]
    assert compose_config("train", [override]).paths.output_dir == str(folder)
    assert shlex.split(commands["Curves and pictures"])[-1] == str(folder)


# Full disks.


def limit_files(size=None):
    """Let no file of this process grow beyond a size, as a full disk does."""
    resource = pytest.importorskip("resource", reason="Windows cannot limit the size of a process's files")
    resource.setrlimit(resource.RLIMIT_FSIZE, (size or resource.RLIM_INFINITY, resource.RLIM_INFINITY))


@pytest.fixture
def full_disk():
    """Makes a callback under which the given steps have no room for a checkpoint."""

    def during(*steps):
        return hooks(
            on_train_batch_start=lambda t: limit_files(2**20) if t.global_step + 1 in steps else limit_files()
        )

    limit_files()
    yield during
    limit_files()


def test_files_that_cannot_be_written_cost_no_step_and_harm_no_other(whole, full_disk, tmp_path, caplog):
    (tmp_path / "run.json").mkdir()  # so that no file of this name can be written
    trainer = run(tmp_path, *EVERY_STEP_SAVED, "trainer.log_every_n_steps=2", callback=full_disk(2, 3))
    assert re.search(r"MB are free and [1-9]\d? MB", caplog.text) and "failure 2 of 3" in caplog.text
    assert "run.json could not be written" in caplog.text and "no summary of this run" in caplog.text
    assert steps_saved(tmp_path) == {"last": 4, "last.1": 1}
    assert_same(weights(trainer), weights(whole.trainer))
    found = scalars(tmp_path)
    for name in ("train/EPE", "train/loss", "norm/parameters", "lr"):  # of the logged steps alone
        assert found[name] == {step: whole.logged[name][step] for step in (2, 4)}


def test_a_disk_that_stays_full_stops_the_run_with_the_reason(full_disk, tmp_path):
    with pytest.raises(OSError, match="File too large.*MB are free.*2 failed saves in a row"):
        run(tmp_path, *EVERY_STEP_SAVED, "callbacks.checkpoints.max_failures=2", callback=full_disk(2, 3))
    assert steps_saved(tmp_path) == {"last": 1} and os.listdir(tmp_path / "checkpoints") == ["last.ckpt"]


@pytest.mark.usefixtures("full_disk")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_curves_that_cannot_be_written_end_no_run_and_go_on_later(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(PatientEvents, "RETRY_S", 0.0)
    logger = PatientLogger(str(tmp_path), name="")
    limit_files(2**14)
    for step in range(2000):
        logger.log_metrics({"x": 1.0}, step)
    logger.experiment.flush()
    limit_files()
    assert "curves cannot be written to" in caplog.text
    for step in (2000, 2001):  # the first may still meet the writer that failed
        logger.log_metrics({"x": 2.0}, step)
        logger.experiment.flush()
    logger.finalize("success")
    assert read_history(tmp_path)["x"][-1] == (2001, 2.0)


# Processes that are killed, hang, run out of memory, or compute NaN.


def exit_code_of(work, folder):
    """Run ``work`` in a process of its own, which is expected to fail."""
    with pytest.raises(torch.multiprocessing.ProcessExitedException) as ended:
        spawn(work, 1, folder)
    return ended.value.exit_code


def die_in_the_third_save(folder):
    """Before the file has its name; nothing is rotated."""
    rotations = iter([lambda: None, lambda: None, lambda: os._exit(9)])
    with patch("retracker.checkpoint.files.rotate_files", lambda *_: next(rotations)()):
        run(folder, *EVERY_STEP_SAVED)


def test_a_killed_run_resumes_exactly_from_the_checkpoint_before_a_damaged_one(whole, tmp_path, caplog):
    assert exit_code_of(die_in_the_third_save, tmp_path) == 9
    folder, last, before = tmp_path / "checkpoints", saved(tmp_path), saved(tmp_path, "last.1")
    assert len(list(folder.glob(".*.unfinished"))) == 1 and steps_saved(tmp_path) == {"last": 2}
    content = bytearray(last.read_bytes())
    before.write_bytes(content)
    content[len(content) // 2] ^= 1
    last.write_bytes(content)
    caplog.set_level("INFO")
    resumed = run(tmp_path, NO_VALIDATION, "resume=auto")
    assert "last.ckpt: damaged" in caplog.text and f"resume=auto: {before}" in caplog.text
    assert_same(weights(resumed), weights(whole.trainer))
    assert (folder / "last.ckpt.damaged").is_file()  # else it would be rotated to last.1.ckpt
    assert list(folder.glob(".*")) == []
    for path in folder.glob("*.ckpt"):
        verify_hash(path)


def hang_in_the_second_batch(folder):
    def hang(trainer):  # only that batch has a short limit, since the machine may be busy
        watchdog_of(trainer).timeout_s = 600
        time.sleep(600 * trainer.global_step)

    hasten = {"on_train_batch_end": lambda trainer: setattr(watchdog_of(trainer), "timeout_s", 0.5)}
    callback = hooks(on_train_batch_start=hang, **hasten)
    run(folder, NO_VALIDATION, "callbacks.watchdog.timeout_s=0.5", callback=callback)


def test_a_process_that_hangs_ends_and_says_where(tmp_path):
    assert exit_code_of(hang_in_the_second_batch, tmp_path) == HUNG
    message, *stacks = (tmp_path / "stacks" / "rank0.txt").read_text().splitlines()
    assert re.match(r"rank 0 hangs: no progress for .* at step 1, in training batch 1 \(pid ", message)
    assert any(line.endswith(" in hang") and "test_run.py" in line for line in stacks)


def kill_data_workers():
    for process in multiprocessing.active_children():
        os.kill(process.pid, signal.SIGKILL)
    time.sleep(60)  # the error is raised wherever the process is when it gets the news


def test_a_data_worker_that_is_killed_is_named(tmp_path):
    who = r"data worker [01] of rank 0 \(pid \d+\) was killed by SIGKILL .* of the stream of synthetic; "
    why = r".*ran out of memory.*\(data.num_workers is 2, data.batch_size 1\)"
    words = (NO_VALIDATION, "data.num_workers=2", "total_steps=99")
    with pytest.raises(RunFailed, match=who + why):
        run(tmp_path, *words, callback=Trace(kill_data_workers, at=0))


def test_a_run_without_memory_says_what_to_lower(tmp_path):
    with pytest.raises(ValueError, match="^out of memory: ") as told:
        run(tmp_path, NO_VALIDATION, "data.batch_size=2", callback=Trace(lambda: torch.empty(2**60), at=0))
    order = ("1. data.batch_size (now 2), and raise trainer.accumulate_grad_batches (now 1)",)
    order += ("2. clip length", "data.train.synthetic.num_frames (now 3)", "3. points: ", "4. image size: ")
    places = [str(told.value).index(words) for words in order]
    assert places == sorted(places)


def test_too_many_non_finite_steps_in_a_row_stop_the_run(tmp_path):
    """One batch spoils the step that it shares with others."""
    words = (NO_VALIDATION, "trainer.accumulate_grad_batches=2", "module.guard.patience=2")
    with pytest.raises(NonFiniteLoss, match="2 steps in a row.*synthetic/"):
        run(tmp_path, *words, callback=Spoil(0, 2))
    states = sorted((tmp_path / "refused").iterdir())
    assert isnan(torch.load(states[-1], weights_only=True)["terms"]["loss"])
