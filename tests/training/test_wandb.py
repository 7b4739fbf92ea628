"""logger=wandb, offline."""

import sys
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from training_runs import NO_VALIDATION, SMALL, run

from retracker.configuration import compose_config
from retracker.finishing import fitting_of
from retracker.host import Outage
from retracker.training.summary import read_history
from retracker.training.wandb_logger import WandbLogger

wandb = pytest.importorskip("wandb")
OFFLINE = ("logger=wandb", "logger.mode=offline", "trainer.log_every_n_steps=1")


@pytest.fixture(scope="module")
def logged(tmp_path_factory):
    """Two starts of one run, and a part after them."""
    folder = tmp_path_factory.mktemp("run")
    with (
        pytest.MonkeyPatch.context() as environment,
        patch.object(wandb.Run, "log", autospec=True, side_effect=wandb.Run.log) as log,
    ):
        environment.setenv("WANDB_MODE", "offline")
        environment.setenv("WANDB_ERROR_REPORTING", "false")
        environment.setenv("WANDB_CONSOLE", "off")
        for kind in ("CACHE", "CONFIG", "DATA"):
            environment.setenv(f"WANDB_{kind}_DIR", str(folder / kind))
        try:
            run(folder, *OFFLINE, "trainer.max_steps=1", "callbacks.pictures.num_clips=1")
            wandb.finish()
            run(folder, *OFFLINE, "trainer.max_steps=2", NO_VALIDATION, "resume=auto", "seed=7")
            cfg = compose_config("train", [*SMALL, *OFFLINE, f"paths.output_dir={folder}"])
            fitting_of(cfg, folder, print).make_logger("verifier").log_metrics({"val/loss": 0.5}, step=0)
            config = dict(wandb.run.config)
        finally:
            wandb.teardown()
    return SimpleNamespace(folder=folder, config=config, rows=[call.args[1] for call in log.call_args_list])


def test_it_gets_the_curves_of_the_summary(logged):
    curve = {row["step"] + 1: row["train/loss"] for row in logged.rows if "train/loss" in row}
    assert list(curve) == [1, 2]
    assert curve == pytest.approx(dict(read_history(logged.folder)["train/loss"]))


def test_it_gets_heat_maps_and_animated_tracks(logged):
    assert {file.suffix for file in logged.folder.glob("wandb/*/files/media/**/*.*")} == {".png", ".gif"}


def test_all_starts_are_one_run(logged):
    assert len({file.name for file in logged.folder.glob("wandb/*/*.wandb")}) == 1


def test_it_has_the_latest_configuration(logged):
    assert logged.config["seed"] == 7


def test_a_part_counts_its_own_steps(logged):
    assert logged.rows[-1] == {"verifier-val/loss": 0.5, "verifier-step": 0}


def test_a_missing_package_is_named(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "wandb", None)
    with pytest.raises(ValueError, match="pip install wandb"):
        WandbLogger(str(tmp_path), "today")


@pytest.mark.parametrize(("cause", "raised"), [("CommError", Outage), ("AuthenticationError", ValueError)])
def test_only_a_lost_connection_is_worth_another_start(cause, raised, tmp_path):
    with patch.object(wandb, "init", side_effect=getattr(wandb.errors, cause)("no")), pytest.raises(raised):
        _ = WandbLogger(str(tmp_path), "today", mode="offline").experiment  # as Lightning does first
