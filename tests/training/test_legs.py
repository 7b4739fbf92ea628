"""A training in legs, each of which is bounded by the clock."""

import json
from itertools import count

import pytest
import train_leg
from omegaconf import OmegaConf
from training_runs import NO_VALIDATION, SMALL, hooks, run

from retracker.checkpoint import load
from retracker.train import main
from retracker.training.summary import read_record

OPTIM = "module.optimisation"
FOUR_MINUTES = (
    f"+callbacks.clock={{_target_: {train_leg.CLOCK}, minutes: 4, total_steps: 100}}",
    *("total_steps=100", NO_VALIDATION, f"{OPTIM}.optimizer.lr=0.004"),
    *(f"{OPTIM}.schedule.warmup_share=0", f"{OPTIM}.schedule.final=0"),
)


@pytest.fixture(scope="module", autouse=True)
def a_minute_for_each_step():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("retracker.training.clock.monotonic", count(0, 60).__next__)
        patch.setattr("retracker.training.summary.CHARTS", ())
        patch.setattr(train_leg, "train", main)  # in this process, which has that clock
        patch.setenv("RETRACKER_DATE", "today")
        yield


def test_the_rate_decays_within_the_minutes_however_often_the_run_is_resumed(tmp_path):
    rates = []
    watch = hooks(on_train_batch_start=lambda t: rates.append(t.optimizers[0].param_groups[0]["lr"]))
    for steps in (2, 100, 100):
        run(tmp_path, *FOUR_MINUTES, "resume=auto", f"trainer.max_steps={steps}", callback=watch)
    assert rates == pytest.approx([0.004, 0.003, 0.002, 0.001])


def test_a_run_whose_minutes_are_over_does_not_ask_to_be_resumed(tmp_path, capsys):
    assert main([*SMALL, *FOUR_MINUTES, f"paths.output_dir={tmp_path}"]) == 0
    assert "trained 4 steps" in capsys.readouterr().out.splitlines()


@pytest.fixture(scope="module")
def two_legs(tmp_path_factory):
    weights = tmp_path_factory.mktemp("legs") / "mine.safetensors"
    words = [word for word in SMALL if word != "finish=false"]
    words += [NO_VALIDATION, "part=[steerer]", "part.steerer.num_angles=4", "~selection"]
    for options in (["--minutes=2"], ["--minutes=1", "--last"]):
        assert train_leg.main([str(weights), *options, *words]) == 0
    return weights


def setting_of_each_leg(weights, key):
    files = sorted(weights.parent.glob("mine_runs/*/config.yaml"))
    return [OmegaConf.select(OmegaConf.load(file), key) for file in files]


def test_the_record_has_the_steps_of_each_leg(two_legs):
    assert [leg["steps"] for leg in json.loads(two_legs.with_suffix(".json").read_text())] == [2, 1]


def test_a_leg_whose_minutes_are_over_counts_as_finished(two_legs):
    assert read_record(two_legs.parent / "mine_runs" / "leg1")["status"] == "finished"


def test_a_leg_starts_from_the_weights_of_the_one_before(two_legs):
    assert setting_of_each_leg(two_legs, "ckpt") == [None, str(two_legs)]


def test_each_leg_has_new_clips(two_legs):
    assert setting_of_each_leg(two_legs, "data.seed") == [0, 1]


def test_only_the_last_leg_decays(two_legs):
    assert setting_of_each_leg(two_legs, f"{OPTIM}.schedule.final") == [1.0, 0.05]


def test_the_last_leg_fits_the_other_parts(two_legs):
    assert load(two_legs).steerer is not None


def test_weights_that_no_leg_has_made_are_not_replaced(tmp_path):
    (tmp_path / "mine.safetensors").touch()
    with pytest.raises(ValueError, match="ckpt="):
        train_leg.main([str(tmp_path / "mine.safetensors"), "--minutes=1"])
