"""Which checkpoint a run resumes from, which ones it refuses, and that no run overwrites those of another."""

import errno
import os
import shutil
from unittest.mock import Mock

import pytest
import torch
from training_runs import BRIEF, NO_SAVING, NO_VALIDATION, SMALL, run, saved

from retracker.checkpoint import load, save_safetensors, write_atomically
from retracker.configuration import RunFailed, compose_config, to_dict
from retracker.train import build_module, checkpoint_to_resume
from retracker.training.identity import run_to_resume, store_config
from retracker.training.module import trainable
from retracker.training.resume import NEEDED


def resume(path, *overrides):
    return checkpoint_to_resume(compose_config("train", [f"resume={path}", *overrides]))


@pytest.mark.parametrize(
    ("spoil", "overrides", "message"),
    [
        (lambda state: state, ["backbone@model.backbone=resnet18_fpn"], r"lacks backbone.*also has backbone"),
        (lambda state: state.pop("optimizer_states"), [], "lacks optimizer_states"),
        (lambda state: state.pop("ema_state_dict"), [], "lacks ema_state_dict"),
        (lambda state: state["ema_state_dict"].popitem(), [], "its averaged tensors .* it lacks "),
    ],
)
def test_a_checkpoint_of_another_training_is_refused(net, spoil, overrides, message, tmp_path):
    checkpoint = dict.fromkeys(NEEDED, 0) | {  # as far as it is checked before Lightning loads it
        "net_config": to_dict(compose_config("train", []).model),
        "state_dict": {f"net.{name}": value for name, value in net.state_dict().items()},
        "ema_state_dict": {name: p.detach() for name, p in trainable(net).items()},
    }
    spoil(checkpoint)
    write_atomically(checkpoint, path := saved(tmp_path))
    with pytest.raises(ValueError, match=f"last.ckpt: .*{message}"):
        resume("auto" if overrides else path, f"paths.output_dir={tmp_path}", *overrides)


def test_runs_resume_from_their_own_checkpoints_and_overwrite_no_others(tmp_path, monkeypatch):
    def resume_in(folder, path):
        return resume(path, *SMALL, f"paths.output_dir={tmp_path / folder}")

    assert resume_in("one", "auto") is None
    run(tmp_path / "one", "trainer.max_steps=1", NO_VALIDATION)
    first, second = saved(tmp_path / "one"), saved(tmp_path / "two")
    with pytest.raises(ValueError, match="holds last.ckpt of another run: use resume=auto .*another folder"):
        run(tmp_path / "one", NO_VALIDATION)
    # A file that cannot be read at the moment is neither renamed nor passed over.
    write_atomically({"no": "training"}, first.with_name("last_good.ckpt"))
    with monkeypatch.context() as patch:
        stale = OSError(errno.ESTALE, "Stale file handle")
        patch.setattr("retracker.checkpoint.files.hash_of", Mock(side_effect=stale))
        with pytest.raises(RunFailed, match="could not be read .*Stale file handle.*start again"):
            resume_in("one", "auto")
    os.truncate(first.with_name("last_good.ckpt"), 99)
    assert resume_in("one", "auto") == str(first)
    assert {path.name for path in first.parent.iterdir()} == {"last.ckpt", "last_good.ckpt"}
    # Started again with the same words, a run continues from its own newer checkpoint.
    run(tmp_path / "two", "trainer.max_steps=2", NO_VALIDATION, f"resume={first}")
    assert resume_in("two", first) == str(second) and resume_in("three", first) == str(first)
    (tmp_path / "two" / "run.json").unlink()  # nobody knows any more whose checkpoints these are
    with pytest.raises(ValueError, match="holds last.ckpt of another run"):
        resume_in("two", first)
    assert resume_in("two", second) == str(second)


@pytest.mark.parametrize("search", ["in the run", "among the runs", "by path"])
def test_a_drive_that_fails_is_not_taken_for_one_without_checkpoints(tmp_path, monkeypatch, search):
    monkeypatch.setenv("RETRACKER_OUTPUTS", str(tmp_path))
    cfg = compose_config("train", [f"resume={tmp_path / 'last.ckpt' if search == 'by path' else 'auto'}"])

    def failing(call):
        def on_the_drive(path, *more, **options):
            if str(path).startswith(str(tmp_path)):
                raise OSError(errno.EIO, "Input/output error")
            return call(path, *more, **options)

        return on_the_drive

    with monkeypatch.context() as patch, pytest.raises(RunFailed, match="Input/output error.*start again"):
        patch.setattr(os, "scandir", failing(os.scandir))
        patch.setattr(os, "stat", failing(os.stat))
        (run_to_resume if search == "among the runs" else checkpoint_to_resume)(cfg)


def test_resume_auto_finds_the_newest_run_of_this_name_and_net(tmp_path, monkeypatch):
    monkeypatch.setenv("RETRACKER_OUTPUTS", str(tmp_path))
    cfg = compose_config("train", ["+experiment=tracking", "resume=auto"])
    assert run_to_resume(cfg) is None
    other_net = compose_config("train", ["+experiment=tracking", "model.image_size=7"])
    for day, name in ((1, "good"), (2, "torn"), (3, "other_net"), (4, "empty"), (5, "unknown")):
        folder = tmp_path / "tracking" / name / "checkpoints"
        folder.mkdir(parents=True)
        if name != "unknown":
            store_config(other_net if name == "other_net" else cfg, folder.parent, is_fresh=True)
        if name != "empty":
            torch.save({"net_config": {}, "state_dict": {}}, folder / "last.ckpt")
            os.utime(folder / "last.ckpt", (day, day))
    torn = saved(tmp_path / "tracking" / "torn")
    assert run_to_resume(cfg) == tmp_path / "tracking" / "torn"
    torn.write_bytes(torn.read_bytes()[:100])
    with pytest.warns(UserWarning, match="torn"), pytest.raises(ValueError, match="no .* of .*/torn, "):
        run_to_resume(cfg)  # an older run is not what was meant
    shutil.rmtree(torn.parents[1])
    assert run_to_resume(cfg) == tmp_path / "tracking" / "good"


def test_fine_tuning_starts_from_a_checkpoint_with_optional_layers_at_zero_and_keeps_them(batch, tmp_path):
    layers = "+model.backbone.lateral=true", "+model.refiner.peaks=true"
    grown = build_module(compose_config("train", ["ckpt=tiny-v1", *layers]), fresh=True)
    start, state = load("tiny-v1"), grown.net.state_dict()
    assert all(torch.equal(state[name], weight) for name, weight in start.state_dict().items())
    with torch.no_grad():
        tracks = [net(batch.video, batch.queries).tracks for net in (grown.net, start)]
    torch.testing.assert_close(*tracks, atol=1e-2, rtol=0)  # the coarsest map is normalised twice
    save_safetensors(grown.net, grown.net_config, tmp_path / "grown.safetensors")
    run(tmp_path, NO_VALIDATION, f"ckpt={tmp_path}/grown.safetensors", "trainer.max_steps=1", base=BRIEF)
    resumed = run(tmp_path, NO_VALIDATION, NO_SAVING, "resume=auto", "trainer.max_steps=2", base=BRIEF)
    net = resumed.lightning_module.net
    assert net.backbone.lateral.to_coarse.weight.any() and net.refiner.levels[0].peaks.weight.any()


def test_a_run_from_distilled_weights_resumes_with_their_layers(tmp_path):
    base = (*BRIEF, NO_VALIDATION, "model.refiner.iterations=2")  # the default, which the file's replace
    run(tmp_path, "ckpt=tiny", "trainer.max_steps=1", base=base)
    resumed = run(tmp_path, NO_SAVING, "resume=auto", "trainer.max_steps=2", base=base)
    net = resumed.lightning_module.net
    assert resumed.global_step == 2 and net.backbone.patch_stem and net.refiner.iterations == [1, 2, 1]


def test_a_run_that_trains_only_some_layers_resumes_and_leaves_the_others(tmp_path):
    only = "train_only=[refiner]", NO_VALIDATION
    first = run(tmp_path, "trainer.max_steps=1", *only).lightning_module.net
    second = run(tmp_path, "trainer.max_steps=2", "resume=auto", *only).lightning_module.net
    changed = {key for key, x in second.state_dict().items() if not torch.equal(x, first.state_dict()[key])}
    assert {key.partition(".")[0] for key in changed} == {"refiner"}
