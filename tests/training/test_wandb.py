"""logger=wandb, offline."""

import signal
import sys
from contextlib import contextmanager, suppress
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import torch
from training_runs import NO_VALIDATION, SMALL, Trace, run, send

from retracker.configuration import compose_config
from retracker.finishing import fitting_of
from retracker.host import Outage
from retracker.train import main
from retracker.training.summary import read_history
from retracker.training.wandb_logger import WandbLogger

wandb = pytest.importorskip("wandb")
OFFLINE = ("logger=wandb", "logger.mode=offline", "trainer.log_every_n_steps=1")


@contextmanager
def offline(folder):
    """W&B without a network, and with all its files in a folder."""
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("WANDB_MODE", "offline")
        environment.setenv("WANDB_ERROR_REPORTING", "false")
        environment.setenv("WANDB_CONSOLE", "off")
        for kind in ("CACHE", "CONFIG", "DATA"):
            environment.setenv(f"WANDB_{kind}_DIR", str(folder / kind))
        try:
            yield
        finally:
            wandb.finish()  # else a later test of a stop would find this run
            wandb.teardown()


def watched(method):
    return patch.object(wandb.Run, method, autospec=True, side_effect=getattr(wandb.Run, method))


@pytest.fixture(scope="module")
def logged(tmp_path_factory):
    """Two starts of one run, and a part after them."""
    folder = tmp_path_factory.mktemp("run")
    with offline(folder), watched("log") as log:
        run(folder, *OFFLINE, "trainer.max_steps=1", "callbacks.pictures.num_clips=1")
        wandb.finish()
        run(folder, *OFFLINE, "trainer.max_steps=2", NO_VALIDATION, "resume=auto", "module.ema_decay=0.5")
        cfg = compose_config("train", [*SMALL, *OFFLINE, f"paths.output_dir={folder}"])
        fitting_of(cfg, folder, print, torch.device("cpu")).make_logger("verifier").log_metrics(
            {"val/loss": 0.5}, step=0
        )
        config = dict(wandb.run.config)
    return SimpleNamespace(folder=folder, config=config, rows=[call.args[1] for call in log.call_args_list])


def test_it_gets_the_curves_of_the_summary(logged):
    curve = {row["step"]: row["train/loss"] for row in logged.rows if "train/loss" in row}
    assert list(curve) == [1, 2]
    assert curve == pytest.approx(dict(read_history(logged.folder)["train/loss"]))


def test_it_gets_heat_maps_and_animated_tracks(logged):
    assert {file.suffix for file in logged.folder.glob("wandb/*/files/media/**/*.*")} == {".png", ".gif"}


def test_all_starts_are_one_run(logged):
    assert len({file.name for file in logged.folder.glob("wandb/*/*.wandb")}) == 1


def test_it_has_the_latest_configuration(logged):
    assert logged.config["module"]["ema_decay"] == 0.5


def test_a_part_counts_its_own_steps(logged):
    assert logged.rows[-1] == {"verifier-val/loss": 0.5, "verifier-step": 0}


@pytest.mark.parametrize(
    ("signalled_step", "finish", "is_marked"), [(0, False, True), (1, True, True), (1, False, False)]
)
def test_a_run_is_marked_as_preempted_if_it_has_more_to_do(
    signalled_step, finish, is_marked, tmp_path, monkeypatch
):
    monkeypatch.setenv("RETRACKER_DATE", "today")  # the command would leave its own in the environment
    words = (*OFFLINE, NO_VALIDATION, "total_steps=2", f"finish={finish}")
    with offline(tmp_path), watched("mark_preempting") as mark, suppress(SystemExit):
        run(tmp_path, *words, command=main, callback=Trace(send(signal.SIGTERM), at=signalled_step))
    assert mark.called == is_marked


def test_a_missing_package_is_named(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "wandb", None)
    with pytest.raises(ValueError, match="pip install wandb"):
        WandbLogger(str(tmp_path), "today")


@pytest.mark.parametrize(("cause", "raised"), [("CommError", Outage), ("AuthenticationError", ValueError)])
def test_only_a_lost_connection_is_worth_another_start(cause, raised, tmp_path):
    with patch.object(wandb, "init", side_effect=getattr(wandb.errors, cause)("no")), pytest.raises(raised):
        _ = WandbLogger(str(tmp_path), "today", mode="offline").experiment  # as Lightning does first
