"""A run ends with a tracker: with any backbone, in several processes, after a stop, and from any weights."""

import os
import shutil
import signal
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch
from small_training import CHECKED, CLIPS, QUICK, SMALL_NET
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from training_runs import SMALL, Trace, assert_same, run, saved, scalars, send, spawn

from retracker import TrackingConfig, load, track
from retracker.__main__ import main as retracker
from retracker.checkpoint import read_weights
from retracker.checkpoint.settings import with_preset_settings
from retracker.configuration import compose_config, to_dict
from retracker.finishing import fitting_of
from retracker.host import STOPPED
from retracker.media.video_writer import write_video
from retracker.stages.tracker import FITTED_PARTS, missing_stages
from retracker.train import clips_per_step, configure_net, main
from retracker.training.parts import calibration, steerer, verifier
from retracker.training.summary import next_commands, read_history, read_record, stage_table

FINISHING = (*SMALL, "finish=true", "total_steps=2", "model.image_size=64", "part.steerer.num_angles=4")
ALONE = (
    "+experiment=parts",
    *CLIPS,
    *CHECKED,
    "data.val.length=1",
    "part_limit=2",
    "trainer.accelerator=cpu",
)


@pytest.fixture(autouse=True)
def one_other_threshold(monkeypatch):
    monkeypatch.setattr(calibration, "THRESHOLDS", (0.3,))


def command(folder, *overrides, base=FINISHING, callback=None):
    """The exit code of ``retracker train``."""
    try:
        return run(folder, *overrides, base=base, command=main, callback=callback)
    except SystemExit as ended:
        return ended.code


def tracker_of(folder):
    return load(folder / "tracker.safetensors")


def of_network(tensors):
    return {name: x for name, x in tensors.items() if not name.startswith(FITTED_PARTS)}


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    folder = tmp_path_factory.mktemp("whole")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(calibration, "THRESHOLDS", (0.3,))
        assert command(folder) == 0
    return folder


@pytest.mark.usefixtures("shallow")
def test_small_goes_through_every_step_and_tracks_with_all_stages(tmp_path, sample, queries):
    words = ("+experiment=tracking", "model=small", *QUICK, *SMALL_NET, *CLIPS, *CHECKED, "finish=true")
    assert command(tmp_path, "model.image_size=64", "part.steerer.num_angles=4", base=words) == 0
    net = tracker_of(tmp_path)
    assert missing_stages(net) == [] and net.steerer.first_level == 1
    assert track(net, sample.video, queries).tracks.isfinite().all()


def test_the_tracker_has_the_averaged_network(whole):
    assert_same(of_network(tracker_of(whole).state_dict()), of_network(load(saved(whole)).state_dict()))


def test_the_tracker_has_the_settings_of_tiny_without_dots_and_lookout(whole):
    net = tracker_of(whole)
    own = {"visibility.threshold": net.visible_threshold, "dots.enabled": False}
    own["verifier.enabled"] = False  # one clip cannot show that it gains
    assert (net.tracking, net.lookout) == (load("tiny").tracking.override(own), None)


@pytest.mark.parametrize("name", ["summary.md", "summary.html"])
def test_the_summary_says_why_a_stage_was_left_out(name, whole):
    assert "it is new, and must clearly raise AJ without lowering OA" in (whole / name).read_text("utf-8")


def test_the_summary_tells_how_to_use_the_tracker_and_not_a_checkpoint(whole):
    assert f"--ckpt {whole / 'tracker.safetensors'}" in (whole / "summary.md").read_text("utf-8")


def test_the_spotter_is_that_of_tiny(whole):
    assert_same(tracker_of(whole).spotter.state_dict(), load("tiny").spotter.state_dict())


def test_the_verifier_has_curves_from_step_0_on(whole):
    curves = EventAccumulator(str(whole / "tensorboard/verifier")).Reload()
    assert len(curves.Scalars("verifier-train/loss")) == 2
    assert [event.step for event in curves.Scalars("verifier-val/loss")] == [0, 2]


@pytest.mark.parametrize("override", ["finish=false", "trainer.max_steps=1"])
def test_a_run_that_is_told_so_or_stops_early_leaves_no_tracker(override, tmp_path):
    assert command(tmp_path, override) == 0
    assert not (tmp_path / "tracker.safetensors").exists()


@pytest.fixture
def limit(monkeypatch):
    """Overrides of a run that Lightning's time limit ends early, by a clock that ticks when it is read."""
    clock = SimpleNamespace(monotonic=count().__next__)
    monkeypatch.setattr("pytorch_lightning.callbacks.timer.time", clock)
    return "total_steps=99", "+trainer.max_time=00:00:00:03", "part=[steerer]", "~selection", "resume=auto"


@pytest.mark.parametrize("clips_of_a_step", [1, 2])
def test_a_run_that_its_time_limit_ends_has_a_tracker(limit, clips_of_a_step, tmp_path):
    assert command(tmp_path, *limit, f"global_batch={clips_of_a_step}") == 0
    assert read_record(tmp_path)["steps"] < 99 and (tmp_path / "tracker.safetensors").exists()


def test_a_run_that_its_time_limit_ends_promises_no_resume(limit, tmp_path, capsys):
    command(tmp_path, *limit, "finish=false")
    assert "resume=auto" not in capsys.readouterr().out + (tmp_path / "summary.md").read_text("utf-8")


def test_a_run_that_its_time_limit_ends_is_to_be_resumed_while_it_lacks_its_tracker(limit, tmp_path):
    command(tmp_path, *limit)
    (tmp_path / "tracker.safetensors").unlink()
    assert "Go on" in dict(next_commands(read_record(tmp_path), tmp_path, []))


def test_a_higher_time_limit_lets_a_run_go_on(limit, tmp_path):
    for seconds in ("03", "20"):
        command(tmp_path, *limit, "finish=false", f"trainer.max_time=00:00:00:{seconds}")
    later = read_record(tmp_path)["starts"][1]
    assert later["last_step"] > later["first_step"]


def test_a_stopped_run_that_is_resumed_after_its_time_has_finished(limit, tmp_path):
    assert command(tmp_path, *limit, callback=Trace(send(signal.SIGUSR1), at=0)) == STOPPED
    assert command(tmp_path, *limit, "trainer.max_time=00:00:00:01") == 0
    assert read_record(tmp_path)["status"] == "finished" and (tmp_path / "tracker.safetensors").exists()


def test_after_a_signal_the_finished_parts_are_not_fitted_again(whole, tmp_path, monkeypatch):
    fit_steerer = Mock(wraps=steerer.fit_steerer)
    monkeypatch.setattr(steerer, "fit_steerer", fit_steerer)
    with monkeypatch.context() as patch:
        patch.setattr(verifier, "record", lambda *_: os.kill(os.getpid(), signal.SIGUSR1))
        assert command(tmp_path) == STOPPED
    assert command(tmp_path, "resume=auto") == 0
    assert fit_steerer.call_count == 1
    assert_same(tracker_of(tmp_path).state_dict(), tracker_of(whole).state_dict())


def test_a_signal_in_the_last_step_asks_for_another_start(tmp_path):
    assert command(tmp_path, callback=Trace(send(signal.SIGUSR1), at=1)) == STOPPED


def test_a_finished_run_has_nothing_more_to_fit(whole, monkeypatch):
    monkeypatch.setattr(steerer, "fit_steerer", Mock(side_effect=AssertionError))
    assert command(whole, "resume=auto") == 0


def test_other_settings_of_a_part_fit_it_again(whole, tmp_path):
    shutil.copytree(whole, tmp_path / "run")
    assert command(tmp_path / "run", "resume=auto", "part=[steerer]", "part.steerer.num_angles=3") == 0
    assert tracker_of(tmp_path / "run").steerer.num_angles == 3
    assert command(tmp_path / "run", "resume=auto") == 0
    assert_same(tracker_of(tmp_path / "run").state_dict(), tracker_of(whole).state_dict())


def test_the_curves_of_parts_leave_the_history_of_the_network(whole):
    assert "val/AJ" in read_history(whole)


def test_the_tracker_enlarges_videos_as_its_model_says(whole):
    assert tracker_of(whole).most_enlarged is None


def test_parts_get_new_clips_though_the_network_repeats_its_own(tmp_path):
    fitting = fitting_of(
        compose_config("train", [*FINISHING, "data.distinct=1"]), tmp_path, print, torch.device("cpu")
    )
    assert len({clip.name for clip in (*fitting.labelled_clips(2), *fitting.held_out_clips(1))}) == 3


def test_a_trial_of_parts_alone_trains_no_network_and_stays_short():
    cfg = compose_config("train", ["+experiment=parts", "ckpt=tiny", "+debug=fast"])
    assert (cfg.train_network, cfg.part_limit) == (False, 3)


def finish_on_this_rank(folder):
    assert command(folder, "trainer.devices=2", "trainer.strategy=ddp", "part=[steerer,verifier]") == 0
    assert (folder / "tracker.safetensors").exists()  # so no rank ends before the first has finished


def test_two_processes_end_together_with_one_tracker(tmp_path):
    spawn(finish_on_this_rank, 2, tmp_path)
    assert missing_stages(tracker_of(tmp_path)) == []


def test_older_weights_get_the_stages_and_keep_their_network(tmp_path):
    assert command(tmp_path, "ckpt=tiny-v2", "part=[steerer,verifier]", base=ALONE) == 0
    net = tracker_of(tmp_path)
    assert missing_stages(net) == [] and net.tracking.is_on("spots")
    assert_same(of_network(net.state_dict()), dict(load("tiny-v2").state_dict()))


@pytest.mark.parametrize("base", [FINISHING, ALONE], ids=["training", "parts"])
def test_a_run_from_weights_whose_verifier_is_off_judges_the_one_that_it_fits(base, whole, tmp_path):
    assert command(tmp_path, f"ckpt={whole / 'tracker.safetensors'}", base=base) == 0
    assert "verifier" in [stage for stage, *_ in stage_table(tmp_path)["rows"]]


@pytest.mark.parametrize(
    ("override", "is_on"),
    [
        ("model.tracking.verifier.enabled=true", True),
        ("model.tracking.verifier.enabled=false", False),
        ("~selection", False),
    ],
)
def test_the_user_can_overrule_the_verdict_on_the_verifier(override, is_on, whole, tmp_path, monkeypatch):
    monkeypatch.setattr("retracker.training.parts.selection.is_better", lambda *_: not is_on)
    command(tmp_path, f"ckpt={whole / 'tracker.safetensors'}", "part=[verifier]", override, base=ALONE)
    assert tracker_of(tmp_path).tracking.is_on("verifier") == is_on


def test_parts_alone_replace_no_tracker_of_another_run(whole, capsys):
    assert command(whole, "ckpt=tiny", base=ALONE) == 2
    assert "is of another run" in capsys.readouterr().err


def test_the_network_alone_gets_no_part(tmp_path):
    assert command(tmp_path, "tracking=network") == 0
    assert [name for name in FITTED_PARTS if getattr(tracker_of(tmp_path), name)] == []


def test_a_mistake_in_a_part_is_named_before_training(tmp_path, capsys):
    assert command(tmp_path, "part.verifier.training.steps=0") == 2
    assert "steps" in capsys.readouterr().err and not saved(tmp_path).exists()


@pytest.mark.parametrize("model", ["tiny", "small", "base"])
def test_every_new_network_has_the_layers_and_the_redetection_of_tiny(model):
    config = configure_net(
        compose_config("train", [f"model={model}", "pretrained=none"]), fresh=True, resume=None
    )
    assert config["choice"]["redetect"] and config["refiner"]["peaks"]
    assert TrackingConfig().override(config["tracking"]).redetection == load("tiny").tracking.redetection


def test_what_weights_or_the_model_have_chosen_goes_before_the_preset():
    config = read_weights("tiny-v4")[0] | {"tracking": {"visibility": {"veto_odds": 9.0}}}
    model = {"tracking": {"motion": {"forget_occluders": True}}}
    settings = with_preset_settings(config, to_dict(compose_config("train", []).tracking), model)["tracking"]
    chosen = settings["visibility"]["veto_odds"], settings["motion"]["forget_occluders"]
    assert (*chosen, settings["spots"]["held_ncc"]) == (9.0, True, 0.97)


@pytest.mark.parametrize(("num_processes", "clips"), [(1, 32), (8, 32), (24, 24), (12, 36), (64, 64)])
def test_a_recipe_comes_as_near_to_its_batch_as_the_processes_allow(num_processes, clips):
    assert clips_per_step(compose_config("train", ["+experiment=base"]), num_processes) == clips


def test_a_trial_of_three_steps_prints_its_loss_and_logs_curves(tmp_path, capsys):
    usual = ("trainer.log_every_n_steps=10", "trainer.val_check_interval=250")
    assert command(tmp_path, "finish=false", "total_steps=3", *usual) == 0
    assert "trained 3 steps, loss" in capsys.readouterr().out
    assert {"train/loss", "val/AJ"} <= scalars(tmp_path).keys()


def test_a_run_from_weights_validates_them_at_step_0(whole, tmp_path):
    assert command(tmp_path, "finish=false", f"ckpt={saved(whole)}") == 0
    [events] = (whole / "tensorboard").glob("2*")
    last = next(x for x in reversed(EventAccumulator(str(events)).Reload().Scalars("val/delta_avg")))
    assert scalars(tmp_path)["val/delta_avg"][0] == pytest.approx(last.value)


@pytest.mark.parametrize(("ckpt", "said"), [("tiny-v4", True), ("tiny", False)])
def test_track_says_which_stages_weights_lack(ckpt, said, sample, tmp_path, capsys):
    write_video(tmp_path / "clip.mp4", sample.video[:2], 10)
    retracker(
        ["track", str(tmp_path / "clip.mp4"), "--grid=1", "--save=npz", f"--out={tmp_path}", f"--ckpt={ckpt}"]
    )
    assert ("without the stages turning, spots;" in capsys.readouterr().out) == said
