"""A training in legs, each of which is bounded by the clock."""

import json
import shutil
import signal
import sys
from itertools import count

import pytest
import train_leg
from hydra.utils import instantiate
from omegaconf import OmegaConf
from training_runs import NO_VALIDATION, SMALL, Trace, hooks, run

from retracker.checkpoint import load
from retracker.configuration import compose_config
from retracker.host import STOPPED
from retracker.train import main
from retracker.training.leg_validation import CLIPS_WORTH_VALIDATING
from retracker.training.summary import read_record

OPTIM = "module.optimisation"
FOUR_MINUTES = (
    f"+callbacks.clock={{_target_: {train_leg.CLOCK}, minutes: 4, total_steps: 100}}",
    *("total_steps=100", NO_VALIDATION, f"{OPTIM}.optimizer.lr=0.004"),
    *(f"{OPTIM}.schedule.warmup_share=0", f"{OPTIM}.schedule.final=0"),
)
LEG = [word for word in SMALL if word != "finish=false"]
LEG += [NO_VALIDATION, "part=[steerer]", "part.steerer.num_angles=4", "~selection"]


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


def leg(weights, *options):
    return train_leg.main([str(weights), *options, *LEG])


@pytest.fixture(scope="module")
def two_legs(tmp_path_factory):
    weights = tmp_path_factory.mktemp("legs") / "mine.safetensors"
    for options in (["--minutes=2"], ["--minutes=1", "--last"]):
        assert leg(weights, *options) == 0
    return weights


def setting_of_each_leg(weights, key):
    files = sorted(weights.parent.glob("mine_runs/*/config.yaml"))
    return [OmegaConf.select(OmegaConf.load(file), key) for file in files]


def steps_of_each_leg(weights):
    return [each["steps"] for each in json.loads(weights.with_suffix(".json").read_text())]


def test_the_record_has_the_steps_of_each_leg(two_legs):
    assert steps_of_each_leg(two_legs) == [2, 1]


def test_a_leg_whose_minutes_are_over_counts_as_finished(two_legs):
    assert read_record(two_legs.parent / "mine_runs" / "leg1")["status"] == "finished"


@pytest.mark.parametrize("page", ["summary.html", "summary.md"])
def test_the_summary_of_a_leg_without_scores_says_so(two_legs, page):
    assert "no validation" in (two_legs.parent / "mine_runs" / "leg1" / page).read_text(encoding="utf-8")


def test_a_leg_starts_from_the_weights_of_the_one_before(two_legs):
    assert setting_of_each_leg(two_legs, "ckpt") == [None, str(two_legs)]


def test_each_leg_has_new_clips(two_legs):
    assert setting_of_each_leg(two_legs, "data.seed") == [0, 1]


def test_only_the_last_leg_decays(two_legs):
    assert setting_of_each_leg(two_legs, f"{OPTIM}.schedule.final") == [1.0, 0.05]


def test_the_last_leg_fits_the_other_parts(two_legs):
    assert load(two_legs).steerer is not None


def third_leg(*overrides):
    """The configuration of a leg that follows five steps."""
    args = train_leg.parse(["mine.safetensors", "--minutes=1", *overrides])
    legs = [{"steps": 2, "clips": 4}, {"steps": 3, "clips": 6}]
    words = train_leg.overrides_of_leg(args, compose_config("train", overrides), legs)
    return compose_config("train", words, strict=True)


@pytest.mark.parametrize(
    "schedule",
    ["starts.occlusion=7", "starts.occlusion=3", "ramps.occlusion=7", "starts.occlusion=3 ramps.occlusion=4"],
)
def test_a_leg_weighs_a_term_as_an_undivided_training_would(schedule):
    words = [f"+module.loss.{word}" for word in schedule.split()]
    undivided = instantiate(compose_config("train", words).module.loss)
    divided = instantiate(third_leg(*words).module.loss)
    expected = [undivided.weight("occlusion", 5 + step) for step in range(4)]
    assert [divided.weight("occlusion", step) for step in range(4)] == expected


@pytest.mark.parametrize(("until", "left"), [(7, 2), (3, 0)])
def test_forced_writes_count_the_steps_of_all_legs(until, left):
    cfg = third_leg(f"{train_leg.FORCED_WRITES}={until}")
    assert cfg.module.supervision.forced_writes_until == left


def test_a_leg_knows_the_clips_of_the_earlier_ones():
    assert instantiate(third_leg().callbacks.leg).due_after == CLIPS_WORTH_VALIDATING - 10


@pytest.mark.parametrize(
    ("earlier_clips", "is_last", "validated"),
    [(0, False, [0]), (395, False, []), (396, False, [4]), (395, True, [4])],
)
def test_a_leg_of_four_clips_validates_only_what_is_new_and_worth_it(
    tmp_path, earlier_clips, is_last, validated
):
    words = [word for word in FOUR_MINUTES if word != NO_VALIDATION]
    settings = f"_target_: {train_leg.VALIDATION}, earlier_clips: {earlier_clips}, is_last: {is_last}"
    words += [f"+callbacks.leg={{{settings}}}", "data.batch_size=1", "trainer.num_sanity_val_steps=1"]
    words += ["trainer.val_check_interval=100"]
    trace = Trace()
    for _ in ("begun", "resumed after its last step"):
        run(tmp_path, *words, "resume=auto", callback=trace)
        assert trace.validated == validated


def test_a_booster_has_no_schedule_to_continue():
    assert train_leg.continued_schedules(compose_config("train", ["+experiment=booster"]), 5) == []


def test_weights_that_no_leg_has_made_are_not_replaced(tmp_path):
    (tmp_path / "mine.safetensors").touch()
    with pytest.raises(ValueError, match="ckpt="):
        train_leg.main([str(tmp_path / "mine.safetensors"), "--minutes=1"])


@pytest.mark.parametrize("text", ["", "[]", "[{}]", "null", '{"steps": 3}', '[{"steps": "3"}]'])
def test_a_damaged_record_is_named(tmp_path, text):
    (tmp_path / "mine.safetensors").touch()
    (tmp_path / "mine.json").write_text(text)
    with pytest.raises(ValueError, match=r"mine\.json: does not list"):
        leg(tmp_path / "mine.safetensors", "--minutes=1")


def test_a_training_that_begins_anew_does_not_resume_a_leg_that_has_ended(two_legs, tmp_path):
    shutil.copytree(two_legs.with_name("mine_runs"), tmp_path / "mine_runs")
    leg(tmp_path / "mine.safetensors", "--minutes=1")
    assert steps_of_each_leg(tmp_path / "mine.safetensors") == [1]


@pytest.fixture
def interrupted(tmp_path):
    """The name of weights whose first leg was stopped after two of its three minutes."""
    weights = tmp_path / "mine.safetensors"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(train_leg, "train", lambda words: main([*words, "trainer.max_steps=2"]) or STOPPED)
        assert leg(weights, "--minutes=3") == STOPPED
    return weights


def test_an_interrupted_leg_goes_on_where_it_was(interrupted):
    leg(interrupted, "--minutes=3")
    starts = read_record(interrupted.parent / "mine_runs" / "leg1")["starts"]
    assert [(start["first_step"], start["last_step"]) for start in starts] == [(0, 2), (2, 3)]


def test_an_interrupted_leg_cannot_become_the_last(interrupted):
    with pytest.raises(ValueError, match="begun without --last"):
        leg(interrupted, "--minutes=1", "--last")


def test_a_leg_that_began_from_other_weights_is_not_resumed(tmp_path):
    args = train_leg.parse([str(tmp_path / "mine.safetensors"), "--minutes=1"])
    folders = []
    for content in (b"one", b"another", b"one"):
        args.weights.write_bytes(content)
        folders.append(train_leg.open_leg(args, 2).name)
    assert folders == ["leg2", "leg2_2", "leg2"]


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such signals")
def test_the_training_gets_a_signal_that_only_the_tool_was_sent(monkeypatch):
    wait = train_leg.subprocess.Popen.wait

    def signalled_wait(process):
        signal.raise_signal(signal.SIGTERM)
        return wait(process)

    monkeypatch.setattr(train_leg.subprocess.Popen, "wait", signalled_wait)
    code = train_leg.run_with_signals([sys.executable, "-c", "import time; time.sleep(60)"])
    assert code == -signal.SIGTERM
