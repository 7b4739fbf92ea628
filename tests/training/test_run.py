# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""What a run leaves: checkpoints, curves, pictures, record and summary; and that a resumed run is exact."""

import json
import shlex
from types import SimpleNamespace

import pytest
import pytorch_lightning as pl
import torch
from fault_drill import effective_steps
from training_runs import (
    NO_VALIDATION,
    PowerCut,
    Trace,
    assert_same,
    cut_power,
    events,
    run,
    scalars,
    weights,
)

from retracker.checkpoint import load, read_torch
from retracker.configuration import compose_config
from retracker.training.callbacks import Watchdog
from retracker.training.run_record import LOST, changes, hardware, packages, read_record, write_record
from retracker.training.summary import describe, write_summary

PARTS = ("backbone", "coarse", "refiner")  # of the tiny net, those that learn
TRACED = "+callbacks.trace._target_=retracker.training.trace.StreamTrace"


class Limits(pl.Callback):
    """The watchdog's limit at each moment; comes after it among the callbacks."""

    def __init__(self):
        self.found = {}

    def note(self, trainer, moment):
        watchdog = next(c for c in trainer.callbacks if isinstance(c, Watchdog))
        self.found.setdefault(moment, []).append(watchdog._now.limit_s)

    def on_train_batch_start(self, trainer, pl_module, batch, batch_idx):
        self.note(trainer, "training")

    def on_validation_batch_start(self, trainer, pl_module, batch, batch_idx, dataloader_idx=0):
        self.note(trainer, "validation")

    def on_save_checkpoint(self, trainer, pl_module, checkpoint):
        self.note(trainer, "saving")


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    """A run of four steps that nothing disturbs."""
    folder, limits = tmp_path_factory.mktemp("whole"), Limits()
    words = ("callbacks.watchdog.timeout_s=100", "callbacks.watchdog.slow_timeout_s=900")
    words += ("callbacks.pictures.num_clips=1", "trainer.val_check_interval=4")
    trainer = run(folder, *words, TRACED, f"+callbacks.trace.directory={folder}", callback=limits)
    return SimpleNamespace(folder=folder, trainer=trainer, limits=limits.found, logged=scalars(folder))


@pytest.fixture(scope="module")
def broken(tmp_path_factory):
    """The same run in three starts: ended early, broken off after a save, and resumed with a data worker."""
    folder = tmp_path_factory.mktemp("broken")
    run(folder, "trainer.max_steps=2")
    often = ("callbacks.checkpoints.every_n_steps=3", "resume=auto", NO_VALIDATION)
    with pytest.raises(PowerCut):
        run(folder, *often, callback=Trace(cut_power, at=1))
    saved = read_torch(folder / "checkpoints/last.ckpt")["global_step"]
    failed, record = (folder / "summary.html").read_text(), read_record(folder / "run.json")
    assert record["starts"][-1]["exit"] == "failed: PowerCut: "
    record["starts"][-1]["exit"] = None  # as if it had been killed
    write_record(folder / "run.json", record)
    trainer = run(folder, *often, "data.num_workers=1")
    return SimpleNamespace(folder=folder, trainer=trainer, saved=saved, failed=failed)


def test_a_resumed_run_ends_exactly_where_an_unbroken_one_does(whole, broken):
    assert broken.saved == 3 and broken.trainer.global_step == 4
    assert_same(weights(broken.trainer), weights(whole.trainer))


def test_it_leaves_checkpoints_curves_and_pictures(whole):
    folder, found, images = whole.folder, whole.logged, events(whole.folder).Tags()["images"]
    average = whole.trainer.lightning_module.average.weights
    last = dict(load(folder / "checkpoints/last.ckpt").named_parameters())
    assert average and all(torch.equal(last[name], weight) for name, weight in average.items())
    assert {p.name for p in (folder / "checkpoints").iterdir()} >= {"last.ckpt", "best.ckpt"}
    expected = {"train/loss", "train/PCK@1", "train/coarse", "lr", "norm/gradient", "norm/parameters"}
    expected |= {f"val/{name}" for name in ("AJ", "OA", "delta_avg", "EPE", "PCK@3", "loss")}
    expected |= {f"norm_of/{part}/{of}" for part in PARTS for of in ("gradient", "parameters")}
    assert expected <= found.keys() and list(found["train/loss"]) == [0, 1, 2, 3]
    assert {"tracks/0", "coarse/0/point0"} <= set(images) and (folder / "config.yaml").is_file()


def test_the_parts_of_a_step_are_no_longer_than_the_step(whole):
    found = whole.logged
    for step, seconds in found["time/step"].items():
        data, compute, update = (found[f"time/{n}"][step] for n in ("data", "forward_backward", "optimiser"))
        assert 0 < compute < seconds and data + compute + update <= seconds * (1 + 1e-5)
        frames = found["speed/frames_per_second"][step] / found["speed/clips_per_second"][step]
        assert frames == pytest.approx(3) and 0 <= found["speed/data_wait"][step] <= 1
    assert max(found["time/data"].values()) > 0 and found["memory/process_mb"][3] > 50


def test_the_watchdog_allows_more_time_for_what_takes_long(whole):
    assert whole.limits["training"] == [900, 100, 100, 100]
    assert set(whole.limits["validation"] + whole.limits["saving"]) == {900}
    watchdog = next(c for c in whole.trainer.callbacks if isinstance(c, Watchdog))
    assert watchdog._thread is None and not (whole.folder / "stacks").exists()


def test_a_trace_names_the_clips_of_each_step(whole):
    steps = effective_steps(whole.folder / "rank0.jsonl")
    assert list(steps) == [1, 2, 3, 4] and len({clip for clips in steps.values() for clip in clips}) == 4


def test_run_json_holds_every_start(broken):
    record = read_record(broken.folder / "run.json")
    first, second, third = record["starts"]
    assert [start["exit"] for start in record["starts"]] == ["finished", LOST, "finished"]
    assert [(s["first_step"], s["last_step"]) for s in record["starts"]] == [(0, 2), (2, 3), (3, 4)]
    assert (record["status"], record["steps"], record["planned_steps"]) == ("finished", 4, 4)
    assert record["total_clips"] == 4 and third["resumed_from"].endswith("last.ckpt")
    assert second["changed"]["config"]["trainer.max_steps"] == [2, 4]
    assert first["world_size"] == 1 and first["started"] <= first["ended"] and first["hardware"]["cores"] >= 1


def test_the_summary_tells_how_it_ended_and_loads_nothing(broken):
    page = write_summary(broken.folder).read_text()
    assert page.count("<svg") > 9
    assert "3 times" in page and "last.ckpt" in page and "http" not in page.replace("http://www.w3.org", "")
    assert "failed: PowerCut" in broken.failed and "finished" in (broken.folder / "summary.md").read_text()


def test_a_summary_shows_text_as_it_is_and_a_command_that_hydra_reads(broken, tmp_path):
    folder = tmp_path / "lr=0.1, it's <b>"
    folder.mkdir()
    record = read_record(broken.folder / "run.json") | {"planned_steps": 5, "name": "<i>a | b"}
    record["starts"][0]["exit"] = "failed: <b> | &"
    record["starts"][-1]["exit"] = None
    write_record(folder / "run.json", record)
    write_summary(folder)
    text, page = ((folder / f"summary.{kind}").read_text() for kind in ("md", "html"))
    assert "running, or killed" in text and "failed: <b> \\| &" in text
    assert "failed: &lt;b&gt; | &amp;" in page and "<i>" not in page
    commands = dict(describe(folder)["commands"])
    override = shlex.split(commands["Go on"])[-1]
    assert compose_config("train", [override]).paths.output_dir == str(folder)
    assert shlex.split(commands["Curves and pictures"])[-1] == str(folder)


def test_without_a_record_training_goes_on_and_logs_now_and_then(whole, tmp_path, caplog):
    (tmp_path / "run.json").mkdir()  # so that no file of this name can be written
    trainer = run(tmp_path, "trainer.log_every_n_steps=2", NO_VALIDATION, "trainer.max_steps=2")
    assert trainer.global_step == 2
    assert "run.json could not be written" in caplog.text and "no summary of this run" in caplog.text
    found = scalars(tmp_path)
    for name in ("train/EPE", "train/loss", "norm/parameters", "lr"):
        assert found[name] == {1: whole.logged[name][1]}


@pytest.mark.parametrize("content", ["", "{", "[]", '{"format": 99}'])
def test_a_record_that_cannot_be_read_counts_as_none(tmp_path, content):
    (tmp_path / "run.json").write_text(content)
    assert read_record(tmp_path / "run.json") is None


def test_changes_are_named_by_their_keys_and_the_machine_is_described_in_json():
    before, after = {"a": {"b": 1, "c": [1]}, "d": 2}, {"a": {"b": 1, "c": [2]}, "e": 3}
    assert changes(before, after) == {"a.c": [[1], [2]], "d": [2, None], "e": [None, 3]}
    here = json.loads(json.dumps({"hardware": hardware(), "packages": packages()}))
    assert here["hardware"]["memory_gb"] > 0 and len(here["hardware"]["gpus"]) == torch.cuda.device_count()
    assert {"python", "torch", "pytorch-lightning", "hydra-core"} <= here["packages"].keys()
