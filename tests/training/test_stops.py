"""A run that is stopped anywhere, by a signal, Ctrl-C or a crash, and resumed, is the unbroken run."""

import os
import random
import signal
from contextlib import suppress
from functools import partial

import pytest
import torch
from training_runs import NO_VALIDATION, Trace, assert_same, hooks, run, saved, send, spawn

from retracker.host import STOPPED
from retracker.train import print_outcome, training_exit_code
from retracker.training.summary import read_history, read_record, template_variables

# Steps of three batches; validations at steps 0, 2, 4 and, after the last one, 5.
PLAN = ("total_steps=5", "global_batch=3", "trainer.val_check_interval=2", "trainer.log_every_n_steps=2")
PLAN += ("trainer.num_sanity_val_steps=-1", "data.val.length=2", "resume=auto")
HOOKS = ("on_train_batch_start", "on_before_optimizer_step", "on_train_batch_end", "on_validation_start")
HOOKS += ("on_validation_batch_start", "on_validation_epoch_end", "on_validation_end", "on_train_end")
NUM_STOPS = 8  # of about 40 moments


@pytest.fixture(autouse=True)
def as_in_a_terminal():
    """Where tests run in the background, Ctrl-C is ignored."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


def at_each_moment(act):
    """A callback that calls ``act`` with the name of a hook and the step."""
    return hooks(**{hook: lambda trainer, hook=hook: act((hook, trainer.global_step)) for hook in HOOKS})


def result_of(folder):
    """The curves that do not measure the machine, best.ckpt, and the scores of the summary."""
    curves = read_history(folder)
    curves = {name: x for name, x in curves.items() if not name.startswith(("speed/", "time/", "memory/"))}
    best, summary = torch.load(saved(folder, "best")), template_variables(folder)
    told = {key: summary[key] for key in ("best", "latest", "scores")}
    return (curves, best["global_step"], told, summary["record"]["status"]), best["ema_state_dict"]


@pytest.fixture(scope="module")
def unbroken(tmp_path_factory):
    folder, moments = tmp_path_factory.mktemp("unbroken"), []
    run(folder, *PLAN, callback=at_each_moment(moments.append))
    return folder, list(dict.fromkeys(moments))


def test_the_starting_weights_are_step_zero_and_the_last_ones_are_validated(unbroken):
    curves = read_history(unbroken[0])
    assert [step for step, _ in curves["val/AJ"]] == [0, 2, 4, 5]
    assert [step for step, _ in curves["train/loss"]] == [2, 4]


def crash():
    raise ZeroDivisionError


@pytest.mark.parametrize(("seed", "logger"), [(0, "tensorboard"), (1, "csv")])
def test_a_run_that_is_stopped_anywhere_and_resumed_is_the_unbroken_one(seed, logger, unbroken, tmp_path):
    folder, moments = unbroken
    rng = random.Random(seed)
    ways = [send(signal.SIGTERM), send(signal.SIGINT), crash]
    stops = {moment: rng.choice(ways) for moment in rng.sample(moments, NUM_STOPS)}
    fired = []

    def stop_once(moment):
        if moment in stops and not fired:
            fired.append(moment)
            stops.pop(moment)()

    for _ in range(len(stops) + 1):
        fired.clear()
        with suppress(ZeroDivisionError):
            trainer = run(tmp_path, *PLAN, f"logger={logger}", callback=at_each_moment(stop_once))
            if training_exit_code(trainer) == 0:
                break
    (found, weights), (expected, best_weights) = result_of(tmp_path), result_of(folder)
    assert found == expected
    assert_same(weights, best_weights)


def test_a_run_that_is_stopped_in_its_last_step_says_whose_scores_it_has(tmp_path, capsys):
    words = ("total_steps=3", "trainer.val_check_interval=2", "resume=auto")
    stopped = run(tmp_path, *words, callback=Trace(send(signal.SIGTERM), at=2))
    print_outcome(stopped, tmp_path)
    assert training_exit_code(stopped) == STOPPED and "; at step 2: val AJ" in capsys.readouterr().out
    summary = (tmp_path / "summary.md").read_text()
    assert "| last, step 2 |" in summary and "resume=auto" in summary
    for validated in ([3], []):
        trace = Trace()
        print_outcome(run(tmp_path, *words, callback=trace), tmp_path)
        score = dict(read_history(tmp_path)["val/AJ"])[3]
        assert trace.validated == validated and f"3 steps, val AJ {score:.3f}" in capsys.readouterr().out


def test_a_second_ctrl_c_ends_the_run_within_its_batch(tmp_path):
    trace = Trace(lambda: [signal.raise_signal(signal.SIGINT) for _ in range(2)], at=1)
    with pytest.raises(KeyboardInterrupt):
        run(tmp_path, NO_VALIDATION, callback=trace)
    assert read_record(tmp_path)["starts"][0]["exit"] == "stopped: interrupted (Ctrl-C)"
    assert not saved(tmp_path).exists() and signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_ctrl_c_stays_ignored_in_the_background(tmp_path):
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    trace = Trace(partial(signal.raise_signal, signal.SIGINT), at=0)
    assert run(tmp_path, NO_VALIDATION, "total_steps=2", callback=trace).global_step == 2


def interrupt_every_process(folder):
    signal.signal(signal.SIGINT, signal.default_int_handler)
    words = ("trainer.devices=2", "trainer.strategy=ddp", "data.num_workers=1", "global_batch=16")
    trainer = run(folder, *words, NO_VALIDATION, callback=Trace(send(signal.SIGINT), at=8))
    assert training_exit_code(trainer) == (0 if int(os.environ["LOCAL_RANK"]) else STOPPED)


@pytest.mark.skipif(os.name == "nt", reason="Windows cannot send Ctrl-C to one process")
def test_ctrl_c_to_all_ranks_and_their_data_workers_saves(tmp_path):
    spawn(interrupt_every_process, 2, tmp_path)
    assert torch.load(saved(tmp_path))["global_step"] == 1
