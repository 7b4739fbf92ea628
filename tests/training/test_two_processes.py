"""Two processes learn what one does from the same clips, and skip steps and fail together."""

import os
import signal
from dataclasses import replace
from functools import partial
from math import isnan
from unittest.mock import patch

import pytest
import torch
from small_training import BESIDE_PAIRS, CHECKED, CLIPS, PAIRS
from torch import distributed
from training_runs import (
    NO_SAVING,
    NO_VALIDATION,
    Spoil,
    Trace,
    assert_same,
    hooks,
    run,
    saved,
    scalars,
    send,
    spawn,
    weights,
)

from retracker.data.stream import TrainingStream
from retracker.training.summary import read_record

# Adam divides gradients by their size: without eps, rounding below 1e-6 would become a whole step.
STEADY = "+module.optimisation.optimizer.eps=1.0e-6"
COMMON = ("+debug=fast", "ckpt=tiny", "trainer.accelerator=cpu", "trainer.limit_val_batches=1.0", STEADY)
COMMON += ("trainer.log_every_n_steps=1", "model.refiner.iterations=1")
EASY = ("data.train.synthetic.difficulty=easy", "data.val.length=3", "~callbacks.pictures")
TRACKING = ("+experiment=tracking", *CLIPS, *CHECKED, *EASY)
JOINT = ("+experiment=joint", *PAIRS, *BESIDE_PAIRS, "callbacks.pose.num_pairs=2", "data.block=2")
JOINT += ("data.val.length=3", "callbacks.pictures.num_clips=1", "callbacks.match_pictures.num_clips=1")
JOINT += ("callbacks.match_pictures.grid=4",)
COLLECTIVES = ("all_reduce", "all_gather", "all_gather_object")
COLLECTIVES += ("barrier", "broadcast", "broadcast_object_list")
# Steps, batches of each step and process, and the experiment.
RUNS = {"tracking": (2, 2, TRACKING), "joint": (4, 1, JOINT), "long": (9, 1, (*TRACKING, "seed=2"))}


def overrides_of(name, world_size):
    """One batch of all processes has two clips; a validation follows the last step."""
    steps, batches, experiment = RUNS[name]
    schedule = (f"total_steps={steps}", f"trainer.val_check_interval={steps}", f"global_batch={2 * batches}")
    devices = (f"trainer.devices={world_size}", f"trainer.strategy={'ddp' if world_size > 1 else 'auto'}")
    return (*COMMON, *experiment, *schedule, *devices, f"data.batch_size={2 // world_size}")


def train_on_this_rank(directory, name, world_size, *overrides):
    """Save the weights, and the collectives of each batch beside those of DDP."""
    rank, calls, per_batch = os.environ.get("LOCAL_RANK", "0"), [], []
    note = hooks(
        on_train_batch_start=lambda _: calls.clear(), on_train_batch_end=lambda _: per_batch.append(calls[:])
    )

    def noted(collective, function):
        return lambda *args, **options: calls.append(collective) or function(*args, **options)

    with pytest.MonkeyPatch.context() as patch:
        for collective in COLLECTIVES:
            patch.setattr(distributed, collective, noted(collective, getattr(distributed, collective)))
        if name == "tracking":
            patch.setattr(TrainingStream, "with_noise", without_every_second_label(TrainingStream.with_noise))
        folder = directory / f"{rank}of{world_size}"  # one for each rank, to see who writes
        trainer = run(folder, *overrides, base=overrides_of(name, world_size), callback=note)
    torch.save((weights(trainer), per_batch), folder.with_suffix(".pt"))


def assert_same_losses(found, expected):
    """Of runs that round differently. Only their first step has the same weights: Adam amplifies the rest."""
    assert found[1] == pytest.approx(expected[1], rel=0, abs=1e-5)
    assert found == pytest.approx(expected, rel=0, abs=1e-4)


def without_every_second_label(with_noise):
    def of(stream, sample, position):
        sample, known = with_noise(stream, sample, position), position % 2 == 0
        return replace(sample, labelled=sample.labelled & known, located=sample.located & known)

    return of


@pytest.mark.parametrize("name", ["tracking", "joint"])
def test_two_processes_log_and_learn_what_one_does_and_exchange_little(name, tmp_path):
    """Rounding differs with the number of clips in a batch, and a score of few points has steps."""
    steps, batches, _ = RUNS[name]
    train_on_this_rank(tmp_path, name, 1, NO_SAVING)
    spawn(train_on_this_rank, 2, tmp_path, name, 2)
    one, two = scalars(tmp_path / "0of1"), scalars(tmp_path / "0of2")
    assert one.keys() == two.keys() and {"train/PCK@5", "train/position", "val/AJ"} <= one.keys()
    assert name != "joint" or "val/pose_AUC@10" in one
    losses = list(one["train/loss"].values())
    assert len(losses) == len(set(losses)) == steps  # no two steps are of the same clips
    assert_same_losses(two["train/loss"], one["train/loss"])
    for tag in (tag for tag in one if tag.startswith(("train/", "val/", "norm/", "lr"))):
        assert two[tag].keys() == one[tag].keys(), tag
        # Once the weights differ by rounding, RANSAC may choose other matches.
        for step in [0] if "pose_AUC" in tag else one[tag]:
            assert two[tag][step] == pytest.approx(one[tag][step], rel=1e-4, abs=1e-4, nan_ok=True), tag

    results = (torch.load(tmp_path / f"{rank}.pt", weights_only=True) for rank in ("0of1", "0of2", "1of2"))
    (alone, no_exchanges), (first, exchanges), (second, _) = results
    torch.testing.assert_close(first, alone, rtol=0, atol=5e-5)  # a tenth of one step of Adam
    assert_same(second, first)
    logged = ["all_gather_object", "all_gather"]  # here in every step: losses and scores, and speed
    in_between = [[]] * (batches - 1)
    assert exchanges == [*in_between, ["all_reduce", *logged]] * steps
    assert no_exchanges == [[]] * len(exchanges)
    assert saved(tmp_path / "0of2").is_file()
    assert not any(path.is_file() for path in tmp_path.glob("1of2/**/*"))


def train_with_one_bad_rank(folder):
    """The loss of one step and the gradient of the next are not finite on the second rank alone."""
    rank, two = int(os.environ["LOCAL_RANK"]), ("trainer.devices=2", "trainer.strategy=ddp")
    spoil = Spoil(1, gradient=2) if rank else None
    trainer = run(folder, *two, "trainer.val_check_interval=4", callback=spoil)
    state = trainer.optimizers[0].state_dict()["state"]
    scores = {name: value for name, value in trainer.callback_metrics.items() if "val/" in name}
    # The second rank has no validation clip, and yet takes part and knows the scores.
    assert "val/AJ" in scores and all(value.isfinite().all() for value in weights(trainer).values())
    assert {float(entry["step"]) for entry in state.values()} == {2}
    assert trainer.lightning_module.average.num_updates == 2
    torch.save((weights(trainer), state, scores), folder / f"{rank}.pt")
    (folder / "full").mkdir(exist_ok=True)
    (folder / "full" / "checkpoints").touch()  # where a folder is to be made
    with pytest.raises(OSError, match="last.ckpt: the checkpoint could not be written"):
        run(folder / "full", *two, "total_steps=1")  # and no rank waits for the other


def test_what_is_not_finite_on_one_rank_is_skipped_by_both(tmp_path):
    spawn(train_with_one_bad_rank, 2, tmp_path)
    assert_same(*(torch.load(tmp_path / f"{rank}.pt", weights_only=True) for rank in range(2)))
    states = {path.name: torch.load(path, weights_only=True) for path in (tmp_path / "refused").iterdir()}
    assert states.keys() == {f"step{step}_rank{rank}.pt" for step in (1, 2) for rank in (0, 1)}
    state = states["step1_rank1.pt"]
    assert state["names"][0].startswith("synthetic/") and isnan(state["terms"]["loss"])
    assert read_record(tmp_path)["refused_steps"] == [1, 2]
    assert "2 steps skipped" in (tmp_path / "summary.md").read_text()


def signal_the_second_rank(folder):
    """The first rank has the larger GPU: four batches a step, where the second has eight."""
    rank = int(os.environ["LOCAL_RANK"])
    trace = Trace(send(signal.SIGUSR1), at=8 if rank else None)
    words = ("trainer.devices=2", "trainer.strategy=ddp", "global_batch=16", f"data.batch_size={2 - rank}")
    trainer = run(folder, *words, NO_VALIDATION, callback=trace)
    assert trainer.global_step == 1 and len(trace.names) == (12 if rank else 6)


def test_one_signalled_rank_stops_both_within_a_long_step(tmp_path):
    spawn(signal_the_second_rank, 2, tmp_path)
    assert torch.load(saved(tmp_path), weights_only=True)["global_step"] == 1


def validate_by_two_clocks(folder):
    """The time is up within step 2 on the first rank and in step 3 on the second, which has more batches."""

    def let_time_pass(trainer):
        if trainer.global_step == rank + 1:
            trainer._last_val_time -= 600

    def noted_broadcast(tensor, **options):
        groups.append(options.get("group"))
        broadcast(tensor, **options)

    def start_noting(_):
        distributed.broadcast = noted_broadcast

    rank, validated, groups, broadcast = int(os.environ["LOCAL_RANK"]), [], [], distributed.broadcast
    note = hooks(
        on_train_start=start_noting,
        on_train_batch_start=let_time_pass,
        on_validation_start=lambda trainer: validated.append(trainer.global_step),
    )
    words = ("trainer.devices=2", "trainer.strategy=ddp", "global_batch=4", f"data.batch_size={2 - rank}")
    run(folder, *words, "trainer.val_check_interval='00:00:10:00'", callback=note)
    assert validated == [2, 4]
    # Not in the default group, which on GPUs would make the host wait for them.
    assert groups and None not in groups


def test_ranks_validate_by_the_clock_of_the_first(tmp_path):
    spawn(validate_by_two_clocks, 2, tmp_path)


def train_long(folder, world_size, *overrides):
    run(folder, *overrides, base=overrides_of("long", world_size))


@pytest.fixture(scope="module")
def long_losses(tmp_path_factory):
    """Of nine steps on one process, by step."""
    train_long(folder := tmp_path_factory.mktemp("long"), 1)
    return scalars(folder)["train/loss"]


@pytest.mark.slow
def test_a_run_whose_processes_come_and_go_has_the_losses_of_an_unbroken_one(long_losses, tmp_path):
    found = {}
    for world_size, max_steps in ((2, 3), (1, 6), (2, 9)):
        words = (f"trainer.max_steps={max_steps}", "resume=auto", "data.batch_size=1")
        spawn(train_long, world_size, tmp_path, world_size, *words)
        found |= scalars(tmp_path)["train/loss"]
        (tmp_path / "tensorboard").rename(tmp_path / f"until{max_steps}")
    assert found == pytest.approx(long_losses, rel=0, abs=1e-5)


def train_as_graphs(*arguments):
    """Forward and backward graphs without Inductor's code, which takes each process over eight minutes."""
    with patch("torch.compile", partial(torch.compile, backend="aot_eager")):
        train_long(*arguments)


@pytest.mark.slow
def test_graphs_and_recomputed_parts_learn_the_same_on_two_processes(long_losses, tmp_path):
    """Validation, or a shorter last segment of frames, would each need graphs of their own."""
    ways = ("compile=true", "recompute.encode=3", "recompute.follow=1", "trainer.max_steps=3", NO_VALIDATION)
    spawn(train_as_graphs, 2, tmp_path, 2, *ways)
    expected = dict(list(long_losses.items())[:3])
    assert_same_losses(scalars(tmp_path)["train/loss"], expected)
