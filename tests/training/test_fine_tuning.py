"""The packaged network as a configuration, fine-tuning it after an edit, and validation of the pipeline."""

import os
from dataclasses import replace
from functools import wraps

import pytest
import torch
from torch import nn
from training_runs import BRIEF, NO_SAVING, NO_VALIDATION, assert_same, run, saved, scalars, spawn, weights

from retracker import load, track
from retracker.benchmarks.tracking import queries_txy, score_clip
from retracker.checkpoint import FORMAT_VERSION, build_net, fitted, read_torch
from retracker.checkpoint.comparing import differences
from retracker.configuration import compose_config, to_dict
from retracker.data.sprites import Sprites
from retracker.models.refiner import Refiner
from retracker.train import build_module
from retracker.training.callbacks import Checkpoints

PACKAGED = (*(word for word in BRIEF if not word.startswith("model.")), "model=tiny_packaged", "ckpt=tiny")
SPRITES = {"root": None, "length": 3, "num_frames": 3, "num_points": 8, "size": 64, "pace": [2, 3], "seed": 1}
PIPELINE = (
    "+callbacks.pipeline._target_=retracker.training.validation.PipelineValidation",
    "+callbacks.pipeline.clips.sprites._target_=retracker.data.sprites.Sprites",
    *(f"+callbacks.pipeline.clips.sprites.{key}={value or 'null'}" for key, value in SPRITES.items()),
    "callbacks.checkpoints.monitor=val/pipeline_AJ",
    "trainer.limit_val_batches=1.0",
    "module.optimisation.optimizer.lr=3e-3",  # so that last, averaged and first weights all track differently
    "total_steps=2",
)


def module_of(*overrides):
    return build_module(compose_config("train", overrides), fresh=True)


@pytest.fixture(scope="module")
def clips():
    sprites = Sprites(**SPRITES)
    return [sprites[index] for index in range(len(sprites))]


def tracks_of(net, clip):
    return track(net, clip.video, queries_txy(clip))


def test_the_packaged_model_has_the_configuration_of_tiny():
    config = to_dict(compose_config("train", ["model=tiny_packaged"]).model)
    assert differences(fitted(config), load("tiny").config) == []


def test_the_packaged_model_tracks_as_tiny_does_with_its_tensors(clips):
    tiny = load("tiny")
    net = build_net(to_dict(compose_config("train", ["model=tiny_packaged"]).model)).eval()
    net.load_state_dict(tiny.state_dict(), strict=True)  # the same names and shapes
    ours, theirs = tracks_of(net, clips[0]), tracks_of(tiny, clips[0])
    for name in ("tracks", "visible", "confidence"):
        assert torch.equal(getattr(ours, name), getattr(theirs, name)), name


def test_fine_tuning_starts_as_tiny_and_has_nothing_to_warn_of(caplog):
    module = module_of("+experiment=fine_tune")
    assert_same(module.net.state_dict(), load("tiny").state_dict())
    assert differences(module.net_config, load("tiny").config) == []
    assert [record.message for record in caplog.records if record.levelname == "WARNING"] == []


def test_fine_tuning_with_another_model_says_what_is_lost(caplog):
    module_of("+experiment=tracking", "ckpt=tiny")
    assert "visible_threshold (0.2 instead of 0.12)" in caplog.text
    assert "verifier (None instead of Verifier)" in caplog.text


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        (["ckpt=tiny-v3"], r"choose the model.*ckpt_skip.*patch_stem \(True instead of False\)"),
        ([], "model.verifier: .* ckpt=tiny"),
        (["ckpt=tiny", "ckpt_skip=[verifier]"], "model.verifier: "),
        (["model.verifier=null"], "patch_stem: .*train_release.sh"),
        (["ckpt=tiny", "ckpt_skip=[refiner.level]"], "ckpt_skip: .* 'refiner.level'"),
        (["ckpt=tiny", "ckpt_skip=refiner"], "ckpt_skip: expected a list"),
    ],
)
def test_weights_that_do_not_fit_the_packaged_model_are_refused_with_advice(overrides, message):
    with pytest.raises(ValueError, match=message):
        module_of("model=tiny_packaged", *overrides)


def test_resized_layers_can_start_anew():
    skip = "ckpt_skip=[refiner.levels.*.embed,refiner.levels.*.peaks]"
    level = module_of("+experiment=fine_tune", "model.refiner.target_radius=2", skip).net.refiner.levels[0]
    assert level.embed.shape[1] == 9 * 25
    assert torch.equal(level.head.weight, load("tiny").refiner.levels[0].head.weight)


def test_a_layer_added_to_the_refiner_is_trained_and_tracks_with_the_settings_of_tiny(
    clips, tmp_path, monkeypatch, caplog
):
    tiny = load("tiny")
    build, refine = Refiner.__init__, Refiner.forward

    def build_with_shift(self, *args, **kwargs):
        build(self, *args, **kwargs)
        self.shift = nn.Parameter(torch.zeros(2))

    def refine_with_shift(self, *args, **kwargs):
        (*earlier, last), *rest = refine(self, *args, **kwargs)
        return (*earlier, replace(last, xy=last.xy + self.shift)), *rest

    monkeypatch.setattr(Refiner, "__init__", wraps(build)(build_with_shift))
    monkeypatch.setattr(Refiner, "forward", refine_with_shift)
    run(tmp_path, NO_VALIDATION, "total_steps=1", base=PACKAGED)
    net = load(saved(tmp_path))
    assert "start anew: refiner.shift" in caplog.text
    assert net.refiner.shift.all()
    assert differences(net.config, tiny.config) == []
    assert_same(net.verifier.state_dict(), tiny.verifier.state_dict())
    trained = tracks_of(net, clips[0]).tracks
    net.refiner.shift.data += 5.0
    assert (tracks_of(net, clips[0]).tracks - trained).abs().max() > 1.0


@pytest.fixture(scope="module")
def validated(tmp_path_factory):
    """The folder and the weights of a run that validated the pipeline after each of its steps."""
    folder = tmp_path_factory.mktemp("pipeline")
    settings = "+model.tracking.patches.rounds=2"
    return folder, weights(run(folder, *PIPELINE, settings, "trainer.val_check_interval=1", base=PACKAGED))


def mean_jaccard(net, clips):
    return sum(score_clip(clip, tracks_of(net, clip))["average_jaccard"] for clip in clips) / len(clips)


def test_the_pipeline_is_validated_as_users_would_load_it(validated, clips):
    folder, _ = validated
    _, *logged = scalars(folder)["val/pipeline_AJ"].values()  # the first is of the starting weights
    assert logged[0] != logged[1]
    assert logged[1] == pytest.approx(mean_jaccard(load(saved(folder)), clips), abs=1e-6)
    assert max(logged) == pytest.approx(mean_jaccard(load(saved(folder, "best")), clips), abs=1e-6)


def test_a_checkpoint_stores_its_version_and_settings(validated):
    folder, _ = validated
    assert read_torch(saved(folder))["format_version"] == FORMAT_VERSION
    assert load(saved(folder)).tracking == load("tiny").tracking.override({"patches.rounds": 2})


def test_validating_the_pipeline_does_not_change_training(validated, tmp_path):
    _, expected = validated
    assert_same(weights(run(tmp_path, *PIPELINE, NO_VALIDATION, NO_SAVING, base=PACKAGED)), expected)


def validate_on_two_ranks(folder):
    trainer = run(folder, *PIPELINE, "trainer.devices=2", "trainer.strategy=ddp", base=PACKAGED)
    (folder / f"{os.environ['LOCAL_RANK']}.txt").write_text(
        str(float(trainer.callback_metrics["val/pipeline_AJ"]))
    )


def test_two_ranks_share_the_clips_and_both_know_the_mean(clips, tmp_path):
    spawn(validate_on_two_ranks, 2, tmp_path)
    expected = mean_jaccard(load(saved(tmp_path)), clips)
    for rank in range(2):
        assert float((tmp_path / f"{rank}.txt").read_text()) == pytest.approx(expected, abs=1e-6)


@pytest.mark.parametrize(
    ("experiment", "monitor"),
    [
        *((name, "val/pipeline_AJ") for name in ("fine_tune", "teacher", "tiny_sprites")),
        *((name, "val/AJ") for name in ("tracking", "joint", "self_training")),
    ],
)
def test_only_releases_are_chosen_by_the_pipeline(experiment, monitor):
    callbacks = compose_config("train", [f"+experiment={experiment}"]).callbacks
    assert callbacks.checkpoints.monitor == monitor
    assert ("pipeline" in callbacks) == ("pipeline" in monitor)


@pytest.mark.parametrize(
    ("state", "monitor", "best"),
    [
        ({}, "val/AJ", 0.9),
        ({}, "val/pipeline_AJ", None),
        ({"monitor": "val/pipeline_AJ"}, "val/pipeline_AJ", 0.9),
        ({"monitor": "val/pipeline_AJ"}, "val/AJ", None),
    ],
)
def test_a_resumed_run_forgets_the_best_value_of_another_metric(state, monitor, best):
    callback = Checkpoints("unused", monitor, "max", every_n_steps=1, keep=1, max_failures=1)
    callback.load_state_dict(state | {"best": 0.9})
    assert callback.best == best
