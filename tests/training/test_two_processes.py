# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Two processes and one that is given the same clips in each step: the same losses, scores and weights."""

from dataclasses import replace

import pytest
import pytorch_lightning as pl
import torch
from small_training import BESIDE_PAIRS, CHECKED, CLIPS, PAIRS
from torch import distributed
from training_runs import assert_same, run, scalars, spawn

from retracker.data.stream import TrainingStream

# Adam divides gradients by their size: without eps, rounding below 1e-6 would become a whole step.
STEADY = "+module.optimisation.optimizer.eps=1.0e-6"
SMALL = ("+debug=fast", "ckpt=tiny", "trainer.accelerator=cpu", "trainer.limit_val_batches=1.0", STEADY)
SMALL += ("trainer.log_every_n_steps=1",)
EASY = ("data.train.synthetic.difficulty=easy", "data.val.length=3", "~callbacks.pictures")
TRACKING = ("+experiment=tracking", *CLIPS, *CHECKED, *EASY)
JOINT = ("+experiment=joint", *PAIRS, *BESIDE_PAIRS, "callbacks.pose.num_pairs=3", "data.block=2")
JOINT += ("data.val.length=3", "callbacks.pictures.num_clips=1", "callbacks.match_pictures.num_clips=1")
# Clips per step, and batches per step and process.
RUNS = {
    "tracking": (4, 2, (*TRACKING, "total_steps=3", "trainer.val_check_interval=6")),
    "joint": (2, 1, (*JOINT, "total_steps=4", "trainer.val_check_interval=4")),
    "long": (2, 1, (*TRACKING, "seed=2", "total_steps=9", "trainer.val_check_interval=9")),
}
STEPS = {"tracking": 3, "joint": 4}


def overrides_of(name, world_size):
    clips, accumulate, overrides = RUNS[name]
    return (
        *(*SMALL, *overrides, f"trainer.devices={world_size}"),
        f"trainer.strategy={'ddp' if world_size > 1 else 'auto'}",
        f"trainer.accumulate_grad_batches={accumulate}",
        f"data.batch_size={clips // accumulate // world_size}",
    )


class Exchanges(pl.Callback):
    """Notes the collectives of each step, beside those of DDP."""

    NAMES = ("all_reduce", "broadcast", "barrier", "all_gather", "all_gather_object", "broadcast_object_list")

    def __init__(self, patch):
        self.now, self.per_step = [], []
        for name in self.NAMES:
            patch.setattr(distributed, name, self.noted(name, getattr(distributed, name)))

    def noted(self, name, function):
        def called(*args, **options):
            self.now.append(name)
            return function(*args, **options)

        return called

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx):
        self.now = []

    def on_train_batch_end(self, trainer, pl_module, outputs, batch, batch_idx):
        self.per_step.append(list(self.now))


def run_all(rank, world_size, directory, names):
    """Train each of these runs, and save what came of it on this rank."""
    for name in names:
        with pytest.MonkeyPatch.context() as patch:
            if name == "tracking":
                patch.setattr(
                    TrainingStream, "with_noise", without_every_second_label(TrainingStream.with_noise)
                )
            exchanges = Exchanges(patch)
            # A folder for each rank: what lies in the second one's the second one has written.
            output = directory / f"{name}_{world_size}" / f"rank{rank}"
            module = run(output, base=overrides_of(name, world_size), callback=exchanges).lightning_module
        found = {"weights": module.net.state_dict(), "average": module.average.weights}
        torch.save(found | {"exchanges": exchanges.per_step}, directory / f"{name}_{world_size}_{rank}.pt")


def without_every_second_label(with_noise):
    def of(stream, sample, position):
        sample, known = with_noise(stream, sample, position), position % 2 == 0
        return replace(sample, labelled=sample.labelled & known, located=sample.located & known)

    return of


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    """The folder of all runs, on one process and on two."""
    directory = tmp_path_factory.mktemp("runs")
    for world_size in (1, 2):
        spawn(run_all, world_size, directory, tuple(STEPS))
    return directory


@pytest.fixture(scope="module")
def long_losses(tmp_path_factory):
    """Of nine steps on one process, by step."""
    directory = tmp_path_factory.mktemp("long")
    spawn(run_all, 1, directory, ("long",))
    return curves(directory, "long", 1)["train/loss"]


def left(runs, name, world_size, rank=0):
    return torch.load(runs / f"{name}_{world_size}_{rank}.pt", weights_only=True)


def curves(runs, name, world_size):
    """All that is logged but time and memory."""
    found = scalars(runs / f"{name}_{world_size}" / "rank0")
    return {tag: curve for tag, curve in found.items() if tag.startswith(("train/", "val/", "norm/", "lr"))}


@pytest.mark.parametrize("name", STEPS)
def test_two_processes_log_and_learn_what_one_does(runs, name):
    """Rounding differs with the number of clips in a batch, and a score of few points has steps."""
    one, two = curves(runs, name, 1), curves(runs, name, 2)
    assert one.keys() == two.keys() and {"train/PCK@5", "train/position", "val/AJ"} <= one.keys()
    assert name != "joint" or "val/pose_AUC@10" in one
    losses = list(one["train/loss"].values())
    assert len(losses) == len(set(losses)) == STEPS[name]  # no two steps are of the same clips
    assert two["train/loss"] == pytest.approx(one["train/loss"], rel=0, abs=1e-5)
    for tag in one:
        assert two[tag] == pytest.approx(one[tag], rel=1e-4, abs=1e-4, nan_ok=True), tag
    # Within a twentieth of one step of Adam, 5e-4; and both processes have the same, bit by bit.
    alone, first, second = left(runs, name, 1), left(runs, name, 2), left(runs, name, 2, rank=1)
    for part in ("weights", "average"):
        torch.testing.assert_close(first[part], alone[part], rtol=0, atol=2.5e-5)
    assert_same(second["average"], first["average"])


@pytest.mark.parametrize("name", STEPS)
def test_processes_exchange_one_thing_a_step_beside_gradients_and_what_is_logged(runs, name):
    logged = ["all_gather_object", "all_gather"]  # here in every step: losses and scores, and speed
    in_between = [[]] * (RUNS[name][1] - 1)  # of a step of several batches
    assert left(runs, name, 2)["exchanges"] == [*in_between, ["all_reduce", *logged]] * STEPS[name]
    assert left(runs, name, 1)["exchanges"] == [[]] * (STEPS[name] * RUNS[name][1])
    folder = runs / f"{name}_2"
    assert (folder / "rank0" / "checkpoints" / "last.ckpt").is_file()
    assert [path for path in folder.glob("rank1/**/*") if path.is_file()] == []  # only the first one writes


def go_on(_, world_size, folder, *overrides):
    run(folder, *overrides, base=overrides_of("long", world_size))


@pytest.mark.slow
def test_a_run_whose_processes_come_and_go_has_the_losses_of_an_unbroken_one(long_losses, tmp_path):
    found = {}
    for world_size, max_steps in ((2, 3), (1, 6), (2, 9)):
        words = (f"trainer.max_steps={max_steps}", "resume=auto", "global_batch=2", "data.batch_size=1")
        spawn(go_on, world_size, tmp_path, *words)
        found |= scalars(tmp_path)["train/loss"]
        (tmp_path / "tensorboard").rename(tmp_path / f"until{max_steps}")
    assert found == pytest.approx(long_losses, rel=0, abs=1e-5)


@pytest.mark.slow
def test_graphs_and_recomputed_parts_learn_the_same_on_two_processes(long_losses, tmp_path):
    """With Inductor, whose sums round differently."""
    ways = ("compile=true", "recompute.encode=2", "recompute.follow=1", "trainer.max_steps=3")
    spawn(go_on, 2, tmp_path, *ways)
    expected = dict(list(long_losses.items())[:3])
    assert scalars(tmp_path)["train/loss"] == pytest.approx(expected, rel=1e-3)
