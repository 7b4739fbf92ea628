# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Inside a step: waits for the GPU, half precision, and steps of several batches, also when resumed."""

import signal
from collections import Counter
from contextlib import nullcontext

import pytest
import pytorch_lightning as pl
import torch
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves
from training_runs import (
    BRIEF,
    NO_SAVING,
    NO_VALIDATION,
    SAVE_OFTEN,
    Trace,
    assert_same,
    run,
    saved,
    scalars,
    send,
    weights,
)

from retracker.host import FAILURE, STOPPED
from retracker.train import training_exit_code
from retracker.training.callbacks import Checkpoints
from retracker.training.module import StepSize, adapt_progress
from retracker.training.summary import read_history, read_record

FULL_PRECISION = ("_softmax", "_log_softmax", "logsumexp", "smooth_l1_loss")
FULL_PRECISION += ("binary_cross_entropy_with_logits",)
LONG_STEPS = (
    "global_batch=4",
    "total_steps=3",
    "trainer.val_check_interval=2",
    "trainer.log_every_n_steps=1",
)


class Operations(TorchDispatchMode):
    """Counts operations by name and by the type of their floating-point arguments."""

    def __init__(self):
        super().__init__()
        self.counts = Counter()

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        tensors = [x for x in tree_leaves((args, kwargs)) if isinstance(x, torch.Tensor)]
        name = function.__name__.split(".")[0]
        self.counts.update({(name, x.dtype) for x in tensors if x.is_floating_point()})
        return function(*args, **(kwargs or {}))


class Waits(TorchFunctionMode):
    """Counts the calls for which the host would wait for a GPU."""

    NAMES = {"item", "tolist", "__bool__", "__int__", "__float__", "__index__", "nonzero", "cpu", "numpy"}
    NAMES |= {"equal", "new_tensor"}

    def __init__(self, counters):
        super().__init__()
        self.counters, self.num = counters, 0

    def __torch_function__(self, function, types, args=(), kwargs=None):
        name = getattr(function, "__name__", "")
        mask = len(args) > 1 and isinstance(args[1], torch.Tensor) and args[1].dtype == torch.bool
        from_host = name in ("tensor", "as_tensor") and "device" in (kwargs or {})  # a copy waits, too
        self.num += from_host
        # AdamW counts steps on the CPU, one count for each parameter.
        if (name in self.NAMES or (name == "__getitem__" and mask)) and id(args[0]) not in self.counters:
            self.num += 1
        return function(*args, **(kwargs or {}))


class Watch(pl.Callback):
    """Runs each batch in a mode that counts something, and notes its loss."""

    def __init__(self, make_mode):
        self.make_mode, self.modes, self.losses = make_mode, [], []

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx):
        counters = {id(state["step"]) for state in trainer.optimizers[0].state.values()}
        self.modes.append(self.make_mode(counters))
        self.modes[-1].__enter__()

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx):
        self.modes[-1].__exit__(None, None, None)
        self.losses.append(float(outputs["loss"]))


def test_the_host_waits_rarely_and_half_precision_is_for_layers_only(tmp_path):
    step = ("ckpt=tiny", "total_steps=3", "trainer.accumulate_grad_batches=2", "trainer.log_every_n_steps=3")
    full, mixed = Watch(Waits), Watch(lambda stepped: nullcontext() if stepped else Operations())
    run(tmp_path / "full", NO_VALIDATION, *step, callback=full, base=BRIEF)
    step += ("trainer.precision=bf16-mixed", "trainer.max_steps=2", NO_SAVING)
    run(tmp_path / "mixed", NO_VALIDATION, *step, callback=mixed, base=BRIEF)
    # In each batch for the queries' frames, in each step for whether all is finite; the third step is logged.
    waits = [batch.num for batch in full.modes]
    assert waits[2:4] == [1, 2] and waits[5] > 2
    assert len(scalars(tmp_path / "full")["train/loss"]) == 1
    counts = mixed.modes[0].counts + mixed.modes[1].counts
    assert counts["addmm", torch.bfloat16] > 0 and counts["convolution", torch.bfloat16] > 0
    for name in FULL_PRECISION:
        assert {dtype for operation, dtype in counts if operation == name} == {torch.float32}, name
    assert len(full.losses) == 6 and mixed.losses == pytest.approx(full.losses[:4], rel=0.1)


def test_a_signal_ends_a_run_after_its_step_and_one_resumed_within_a_step_repeats_it(tmp_path):
    two = ("trainer.accumulate_grad_batches=2", "total_steps=3")
    whole, signalled, after = Trace(), Trace(send(signal.SIGUSR1), at=0), Trace()
    unbroken = weights(run(tmp_path / "whole", NO_VALIDATION, NO_SAVING, *two, callback=whole))
    # A validation after the third batch saves within the second step, which is then repeated.
    validated = ("trainer.limit_val_batches=1", "trainer.val_check_interval=3", "trainer.max_steps=2")
    run(tmp_path / "short", *two, *validated)
    within, again = f"resume={saved(tmp_path / 'short', 'last.2')}", tmp_path / "again"
    # The signal comes in the middle of that step, which is finished first, and no validation follows.
    before, later = signal.getsignal(signal.SIGUSR1), ("trainer.limit_val_batches=1", "data.num_workers=1")
    stopped = run(again, *two, *later, within, "trainer.val_check_interval=4", callback=signalled)
    assert stopped.global_step == 2 and signalled.validated == []
    assert training_exit_code(stopped) == STOPPED == 75 and signal.getsignal(signal.SIGUSR1) == before
    next(each for each in stopped.callbacks if isinstance(each, Checkpoints)).num_failures = 1
    assert training_exit_code(stopped) == FAILURE  # it does not claim to be saved
    record = read_record(again)
    assert record["status"] == "stopped" and "signal" in record["starts"][0]["exit"]
    assert f"resume=auto paths.output_dir={again}" in (again / "summary.md").read_text()
    resumed = run(again, NO_VALIDATION, NO_SAVING, *two, "resume=auto", callback=after)
    assert signalled.names == whole.names[2:4] and after.names == whole.names[4:]
    assert_same(weights(resumed), unbroken)


@pytest.mark.parametrize("num_steps", [0, 1, 2], ids=["first", "second", "after a validation"])
def test_a_signal_abandons_a_long_step_and_the_resumed_run_is_the_unbroken_one(
    num_steps, long_steps, tmp_path
):
    clips, unbroken, losses = long_steps
    signalled, after = Trace(send(signal.SIGUSR1), at=4 * num_steps), Trace()
    stopped = run(tmp_path, *LONG_STEPS, callback=signalled)
    assert stopped.global_step == num_steps and len(signalled.names) == 4 * num_steps + 2
    assert training_exit_code(stopped) == STOPPED
    resumed = run(tmp_path, *LONG_STEPS, NO_SAVING, "resume=auto", callback=after)
    assert after.names == clips[4 * num_steps :]
    assert_same(weights(resumed), unbroken)
    assert read_history(tmp_path)["train/loss"] == losses


@pytest.fixture(scope="module")
def long_steps(tmp_path_factory):
    """The clips, weights and losses of a run without a signal."""
    folder, trace = tmp_path_factory.mktemp("long_steps"), Trace()
    trainer = run(folder, *LONG_STEPS, NO_SAVING, callback=trace)
    return trace.names, weights(trainer), read_history(folder)["train/loss"]


def test_a_run_continues_with_other_batches_as_if_nothing_had_happened(tmp_path):
    four = ("global_batch=4", "total_steps=3", "trainer.limit_val_batches=1")
    four += ("trainer.val_check_interval=2",)
    all_saved = (SAVE_OFTEN, "callbacks.checkpoints.keep=4")  # the last step before and after its validation
    whole, after = Trace(), Trace()
    unbroken = weights(run(tmp_path / "whole", *four, *all_saved, "data.batch_size=2", callback=whole))
    first = f"resume={saved(tmp_path / 'whole', 'last.3')}"
    resumed = run(tmp_path / "other", *four, NO_SAVING, "data.batch_size=1", first, callback=after)
    assert resumed.accumulate_grad_batches == 4 and resumed.global_step == 3
    assert [clip for batch in after.names for clip in batch] == [c for b in whole.names[2:] for c in b]
    assert len(after.names) == 8 and after.validated == whole.validated == [2, 3]
    # Rounding differs with the number of clips in a batch; one step of Adam is 5e-4.
    torch.testing.assert_close(weights(resumed), unbroken, rtol=0, atol=2e-4)


def counts(ready, completed):
    return {"ready": ready, "started": ready, "processed": ready, "completed": completed}


@pytest.mark.parametrize(
    ("before", "accumulate", "expected"),
    [
        ((6, 6), 2, (6, 6)),  # as before
        ((7, 7), 2, (6, 6)),  # within a step, by a validation: that step is repeated
        ((6, 5), 2, (6, 5)),  # at a step's end, before Lightning calls it completed
        ((6, 6), 4, (12, 12)),  # three steps of four batches
        ((6, 5), 1, (3, 2)),
        ((7, 7), 4, (12, 12)),
    ],
)
def test_batches_are_converted_to_the_new_step_size(before, accumulate, expected):
    progress = {"current": counts(*before), "total": counts(*before)}
    checkpoint = {
        "step_size": {"batch_size": 1, "accumulate": 2, "world_size": 4},
        "loops": {"fit_loop": {"epoch_loop.batch_progress": progress}},
    }
    adapt_progress(checkpoint, StepSize(batch_size=1, accumulate=accumulate, world_size=2))
    assert progress["current"] == progress["total"] == counts(*expected)
