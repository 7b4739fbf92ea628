"""A key that nothing reads is refused, and the advice of a refusal can be followed."""

import shlex

import pytest

from retracker.__main__ import main
from retracker.configuration import compose_config, config_files, quoted
from retracker.overrides import is_referred_to

LR = "module.optimisation.optimizer.lr"


@pytest.fixture
def refusal(capsys):
    def refusal(*words, command="train"):
        assert main([command, *words, "--cfg", "job"]) == 2
        return capsys.readouterr().err

    return refusal


@pytest.mark.parametrize("plus", ["", "+"])
@pytest.mark.parametrize(
    ("word", "meant"),
    [
        ("lr=1e-4", LR),
        ("optim.learning_rate=1e-4", LR),
        ("max_steps=3", "total_steps or trainer.max_steps"),
        ("batch_size=3", "data.batch_size"),
        ("num_frames=3", "data.train.synthetic.num_frames"),
        ("recompute.folow=1", "recompute.follow"),
        ("backbone=resnet18_fpn", "backbone@model.backbone"),
        ("tracking.verifier.enabled=false", "model.tracking.verifier.enabled"),
    ],
)
def test_an_unread_key_is_refused_with_the_one_that_was_meant(refusal, plus, word, meant):
    ending = " That needs no plus.\n" if plus else "\n"
    assert refusal(plus + word).endswith(f"did you mean {meant}?{ending}")


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("trainer.max_epochs=3", "total_steps"),
        ("by_memory.batch_size=3", "data.batch_size"),
        ("tracking.settings.verifier.enabled=false", "model.tracking.verifier.enabled"),
        ("+experiment=parts ckpt=tiny lr=1", "part.verifier."),
    ],
)
def test_the_suggested_key_is_one_that_this_run_reads(refusal, words, meant):
    assert f"did you mean {meant}" in refusal(*words.split())


def test_all_unread_keys_are_named_at_once(refusal):
    assert refusal("+lr=1", "+batch_size=3").count("did you mean") == 2


def test_one_misspelt_key_is_not_suggested_for_another(refusal):
    assert "did you mean data.batch_size?" in refusal("+batchsize=1", "+data.batchsize=1")


def test_no_plus_is_advised_below_a_misspelt_section(refusal):
    assert refusal("module.optim.lr=1").endswith(f"did you mean {LR}?\n")


def test_a_window_is_refused_where_no_clip_is_cut_by_it(refusal):
    assert "did you mean data.train.synthetic.num_frames?" in refusal("data.window.num_frames=4")


@pytest.mark.parametrize("data", ["rendered", "pointodyssey"])
def test_a_window_is_accepted_for_recordings_and_for_clips_that_refer_to_it(data):
    cfg = compose_config("train", [f"data={data}", "data.window.num_frames=4"], strict=True)
    assert cfg.data.window.num_frames == 4


@pytest.mark.parametrize("word", ["+lr=1", "+part.refiner.clips=3", "+clip_points=9", "hydra.run.dir=out"])
def test_no_run_starts_with_a_key_that_only_another_would_read(word, capsys):
    assert main(["train", word, "resume=nowhere.ckpt"]) == 2
    assert "nothing in this run reads" in capsys.readouterr().err


def test_an_evaluation_refuses_an_unread_key(refusal):
    assert "did you mean benchmark.max_frames?" in refusal(
        "benchmark=tapvid_davis", "+max_frames=3", command="eval"
    )


def test_an_unread_key_of_a_users_file_is_refused(refusal, tmp_path):
    (tmp_path / "experiment").mkdir()
    (tmp_path / "experiment/mine.yaml").write_text("# @package _global_\nlr: 0.1\n")
    assert LR in refusal(f"hydra.searchpath=[{quoted(f'file://{tmp_path}')}]", "+experiment=mine")


def test_a_key_that_another_refers_to_takes_effect():
    cfg = compose_config("train", ["+lr=0.25", LR + "=${lr}"], strict=True)
    assert cfg.module.optimisation.optimizer.lr == 0.25


def test_a_program_may_compose_keys_of_its_own():
    assert compose_config("train", ["+mine=3"]).mine == 3


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("${lr}", True),
        ("${..lr}", True),
        (["${...lr}"], True),
        ("${oc.select:lr,3}", True),
        ("${oc.env:RATE,${lr.${size}}}", True),
        ("${.lr}", False),
        ("${lr_batch}", False),
        ("${name}/lr", False),
    ],
)
def test_interpolations_are_followed(value, expected):
    assert is_referred_to("lr", {"section": {"key": value}}) == expected


@pytest.mark.parametrize("name", config_files("experiment"))
def test_our_experiments_have_no_unread_key(name):
    assert main(["train", f"+experiment={name}", "--cfg", "job"]) == 0


def test_an_experiment_may_lose_the_dataset_that_read_its_key():
    assert main(["train", "+experiment=tiny_refiner", "~data.train.labelled", "--cfg", "job"]) == 0


@pytest.mark.parametrize("word", ["textures=videos", "experiment=tracking"])
def test_a_plus_is_advised_where_it_helps(refusal, word):
    assert f"+{word.partition('=')[0]}=" in refusal(word)


@pytest.mark.parametrize("words", ["seed=0,1", "seed=range(3)", "--multirun seed=0,1", "seed=0,1 -m"])
def test_several_values_lead_to_the_sweeps(refusal, words):
    assert "scripts/sweep.sh" in refusal(*words.split())


@pytest.mark.parametrize("path", ["runs/lr=0.1/epoch=3.ckpt", "Anna's mäuse (1).ckpt", r"C:\runs\a=1.ckpt"])
def test_the_advised_quotes_give_the_path(refusal, path):
    advised = shlex.split(refusal(f"ckpt={path}").partition("write ")[2])
    assert compose_config("train", advised).ckpt == path
