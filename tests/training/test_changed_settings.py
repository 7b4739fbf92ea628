"""A setting that a checkpoint could overrule takes effect, or is refused by name."""

import json
import shutil
from functools import partial

import pytest
import torch
from omegaconf import OmegaConf
from safetensors.torch import save_file
from training_runs import BRIEF, NO_SAVING, NO_VALIDATION, SMALL, hooks, run, saved

from retracker.checkpoint import save_safetensors
from retracker.configuration import compose_config, quoted
from retracker.targets import MOVED_TARGETS
from retracker.train import build_module, main, train
from retracker.training.optimisation import SOAP, Optimisation, onecycle
from retracker.training.optimiser_state import can_continue, with_hyperparameters
from retracker.training.summary import NOT_FITTED

OPTIM = "module.optimisation"
TRAINED = ("model.backbone.frozen=false", NO_VALIDATION)
ADAMW = partial(torch.optim.AdamW, lr=1.0)
ROTATED = partial(SOAP, lr=1.0, betas=[0.9, 0.9], weight_decay=0.0, refresh=5)


@pytest.fixture(scope="module")
def first_start(tmp_path_factory):
    folder = tmp_path_factory.mktemp("run")
    run(folder, *TRAINED, "trainer.max_steps=1")
    return folder


@pytest.fixture
def stopped(first_start, tmp_path):
    return shutil.copytree(first_start, tmp_path / "run")


@pytest.fixture(autouse=True)
def fixed_date(monkeypatch):
    monkeypatch.setenv("RETRACKER_DATE", "today")  # the command would leave its own in the environment


def test_the_first_resumed_step_has_the_new_hyperparameters(stopped):
    groups = []
    watch = hooks(on_before_optimizer_step=lambda t: groups.extend(map(dict, t.optimizers[0].param_groups)))
    changes = [
        f"{OPTIM}.optimizer.lr=0.5",
        f"{OPTIM}.optimizer.weight_decay=0.25",
        f"+{OPTIM}.optimizer.eps=2.0",
    ]
    changes += [f"{OPTIM}.backbone_lr_scale=0.5", f"{OPTIM}.schedule.final=0", "total_steps=2"]
    run(stopped, *TRAINED, NO_SAVING, "resume=auto", *changes, callback=watch)
    found = {(group["lr"], group["weight_decay"], group["eps"]) for group in groups}
    # Halfway through a linear decay; the backbone has half of that rate, and vectors have no decay.
    assert found == {(lr, decay, 2.0) for lr in (0.25, 0.125) for decay in (0.25, 0.0)}


@pytest.mark.parametrize(
    ("change", "named"),
    [
        (f"optim@{OPTIM}=soap", f"{OPTIM}.optimizer:"),
        (f"+{OPTIM}.optimizer.momentum=0.9", "'momentum'"),
        ("train_only=[refiner]", "train_only"),
        ("ckpt=tiny", "ckpt=tiny"),
        ("ckpt_skip=[coarse]", "ckpt_skip="),
        ("pretrained=other.pth", "pretrained="),
        ("+model.coarse.feature_scale=4.0", "model.coarse.feature_scale"),
        ("+model.coarse.dustbin_start=1.0", "model.coarse.dustbin_start"),
        ("tracking.settings.visibility.veto_odds=9.0", "model.tracking.visibility.veto_odds"),
    ],
)
def test_a_change_without_effect_is_refused_before_it_is_recorded(stopped, change, named, capsys):
    recorded = (stopped / "config.yaml").read_text()
    assert run(stopped, *TRAINED, "resume=auto", change, command=main) == 2
    assert named in capsys.readouterr().err.splitlines()[-1]
    assert (stopped / "config.yaml").read_text() == recorded


def with_earlier_paths(text):
    """The value of a JSON text, as the releases before its classes moved would have stored it."""
    for old, new in MOVED_TARGETS.items():
        text = text.replace(f'"retracker.{new}"', f'"retracker.{old}"')
    return json.loads(text)


def test_a_run_whose_classes_have_moved_resumes_from_its_saved_configuration(first_start, stopped):
    path = stopped / "checkpoints/last.ckpt"
    checkpoint = torch.load(path)
    torch.save(checkpoint | {"net_config": with_earlier_paths(json.dumps(checkpoint["net_config"]))}, path)
    record = with_earlier_paths((stopped / "run.json").read_text().replace(str(first_start), str(stopped)))
    (stopped / "run.json").write_text(json.dumps(record))
    cfg = OmegaConf.merge(record["config"], {"resume": "auto", "trainer": {"max_steps": 2}})
    assert cfg.model._target_ == "retracker.models.tracker.ReTracker"

    assert train(cfg).global_step == 2
    changed = json.loads((stopped / "run.json").read_text())["starts"][-1]["changed"]["config"]
    assert "_target_" not in str(changed)


def test_a_ckpt_that_only_the_configuration_names_does_not_hinder_resuming(stopped):
    assert run(stopped, *TRAINED, "resume=auto", "trainer.max_steps=2", "ckpt=tiny").global_step == 2


def test_a_resumed_run_may_leave_out_its_ckpt_and_name_it_again(first_start, tmp_path):
    ckpt = f"ckpt={quoted(saved(first_start))}"
    for step, words in enumerate([[ckpt], [], [ckpt]], 1):
        trainer = run(tmp_path, *TRAINED, "resume=auto", f"trainer.max_steps={step}", *words)
        assert trainer.global_step == step


@pytest.mark.parametrize(
    ("words", "named"),
    [
        ([*BRIEF, "ckpt=tiny", "model.coarse.pool=4"], "model.coarse.pool"),
        ([*BRIEF, "ckpt_skip=[coarse]"], "ckpt_skip"),
        (["+experiment=parts", "ckpt=tiny", f"{OPTIM}.optimizer.lr=1"], f"{OPTIM}.optimizer.lr"),
        (["+experiment=parts", "ckpt=tiny", f"optim@{OPTIM}=soap"], f"optim@{OPTIM}"),
        (["+experiment=parts", "ckpt=tiny", "model.memory.period=9"], "model.memory.period"),
    ],
)
def test_a_new_run_refuses_what_its_start_overrules(words, named, tmp_path, capsys):
    assert run(tmp_path, base=words, command=main) == 2
    assert f"error: {named}:" in capsys.readouterr().err


def optimisation_of(optimizer):
    constant = partial(onecycle, total_steps=9, warmup_share=0.0, final=1.0)
    return Optimisation(optimizer, constant, 1.0, lr_batch=1, lr_batch_power=0.5)


def after_a_step(optimizer):
    net = torch.nn.Linear(3, 2)
    optimizer, schedule = optimisation_of(optimizer)(net, clips=1)
    net(torch.ones(3)).sum().backward()
    optimizer.step()
    schedule.step()
    return net, {"optimizer_states": [optimizer.state_dict()], "lr_schedulers": [schedule.state_dict()]}


def test_resumed_rates_follow_the_clips_of_a_step():
    net, checkpoint = after_a_step(ADAMW)
    resumed = with_hyperparameters(checkpoint, *optimisation_of(ADAMW)(net, clips=4))
    assert [group["lr"] for group in resumed["optimizer_states"][0]["param_groups"]] == [2.0, 2.0]
    assert resumed["lr_schedulers"][0]["base_lrs"] == [2.0, 2.0]


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (ROTATED, partial(ROTATED, refresh=1), True),
        (ROTATED, partial(ROTATED, inputs_only=True), False),
        (ROTATED, ADAMW, False),
        (ADAMW, partial(ADAMW, amsgrad=True), False),
    ],
)
def test_an_optimiser_continues_only_with_its_own_moments(before, after, expected):
    assert can_continue(optimisation_of(after), *after_a_step(before)) == expected


def module_of(*overrides):
    return build_module(compose_config("train", [*SMALL, *overrides]), fresh=True)


@pytest.mark.parametrize("layer", ["", "block3."])
def test_skipped_layers_get_their_released_weights_and_others_those_of_ckpt(layer, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    start = module_of()
    save_safetensors(start.net, start.net_config, "start.safetensors")
    trained = start.net.backbone.trunk.state_dict()
    released = {name: (tensor + 1).contiguous() for name, tensor in trained.items()}
    save_file(released, "released.safetensors")
    skip = f"backbone.trunk.{layer}".rstrip(".")
    net = module_of("ckpt=start.safetensors", f"ckpt_skip=[{skip}]", "pretrained=released.safetensors").net
    expected = {name: (released if name.startswith(layer) else trained)[name] for name in trained}
    torch.testing.assert_close(dict(net.backbone.trunk.state_dict()), expected, rtol=0, atol=0)


def test_a_skipped_dinov2_is_that_of_a_new_run_whatever_variant_the_model_names(from_hub):
    from_hub("facebook/dinov2-small")
    words = ["backbone@model.backbone=dinov2_small", "pretrained=facebook/dinov2-small"]
    words += ["model.backbone.body.model_name=vit_small_patch14_reg4_dinov2"]
    warm = module_of(*words, "ckpt=tiny-v1", "ckpt_skip=[backbone,coarse,refiner]").net
    torch.testing.assert_close(warm.backbone.state_dict(), module_of(*words).net.backbone.state_dict())


def test_a_skipped_matcher_has_the_scale_of_its_configuration(first_start):
    words = [f"ckpt={quoted(saved(first_start))}", "ckpt_skip=[coarse.*]", "+model.coarse.feature_scale=4.0"]
    assert module_of(*words).net_config["coarse"]["feature_scale"] == 4.0


def test_steps_beyond_the_schedule_are_warned_of(stopped, caplog):
    run(stopped, *TRAINED, NO_SAVING, "resume=auto", "total_steps=1", "trainer.max_steps=2")
    assert "has decayed after total_steps=1" in caplog.text


def test_a_summary_says_that_parts_remain_to_be_fitted(stopped):
    run(stopped, *TRAINED, "resume=auto", "total_steps=2", "finish=true")  # trains the network alone
    assert NOT_FITTED in (stopped / "summary.md").read_text()
