"""retracker self-train from videos to compared weights, and what it says of mistakes."""

import json

import pytest
import torch
from small_training import CHECKED
from toys import film, pan

from retracker.__main__ import main
from retracker.checkpoint import load
from retracker.commands.arguments.self_train import TEACHERS
from retracker.commands.self_train import model_for
from retracker.configuration import compose_config
from retracker.labelling.teachers import teacher_names
from retracker.labelling.workspace import Workspace

SMALL = ("--teachers=lucas_kanade", "--frames=6", "--points=24", "--least-frames=3", "--held-out=0.5")
BRIEF = ("+debug=fast", "~callbacks.pictures", "trainer.accelerator=cpu", "trainer.devices=1", *CHECKED)
BRIEF += ("model.image_size=64", "data.window.num_frames=3", "data.train.rendered.num_points=5")
BRIEF += ("data.transform.transforms.crop.size=[64,64]", "data.transform.transforms.points.num_points=5")
BRIEF += ("callbacks.held_out.clips.size=[64,64]", "callbacks.held_out.clips.num_points=5")


@pytest.fixture
def films(tmp_path):
    film(tmp_path / "films" / "a.mp4", pan(12, seed=0))
    film(tmp_path / "films" / "more" / "b.mp4", pan(12, seed=1))
    return tmp_path / "films"


def label(films, *words):
    given = {word.partition("=")[0] for word in words}
    small = [word for word in SMALL if word.partition("=")[0] not in given]
    return main(["self-train", "label", str(films), "--out", str(films.parent / "out"), *small, *words])


def test_films_become_labels_and_labels_become_weights(tmp_path, films, capsys, monkeypatch):
    """A second run finds all of it done."""
    monkeypatch.setattr("retracker.training.summary.CHARTS", ())
    out = tmp_path / "out"
    command = ["run", str(films / "more"), "--out", str(out), "--steps", "2", "--grid", "3", *SMALL, *BRIEF]
    assert main(["self-train", *command]) == 0
    said = capsys.readouterr().out
    assert "1 done to their end" in said and "trained 2 steps" in said
    last = out / "training" / "checkpoints" / "last.ckpt"
    assert torch.load(last, weights_only=True)["global_step"] == 2
    results = json.loads((out / "results.json").read_text())
    assert set(results) == {"lucas_kanade", "tiny", "checkpoints/last.ckpt"}
    assert results["lucas_kanade"]["<1 px of label %"] > 95  # who made the labels
    before = {path: path.stat().st_mtime_ns for path in out.rglob("*.*") if path.suffix in (".npz", ".ckpt")}
    assert main(["self-train", *command]) == 0
    said = capsys.readouterr().out
    assert "trained" not in said and "compared already" in said
    assert {path: path.stat().st_mtime_ns for path in before} == before


def test_a_part_is_every_nth_film_and_a_broken_one_is_named(tmp_path, films, capsys):
    for part, done in (("3/3", 0), ("1/2", 1)):  # of two films, a third process gets none
        assert label(films, "--part", part) == 0 and len(list(tmp_path.glob("out/films/*.json"))) == done
    (films / "zz_broken.mp4").write_bytes(b"no film")
    assert label(films, "--part", "2/2") == 2  # a, zz_broken, more/b: it is this part's only one
    assert label(films) == 0
    said = capsys.readouterr()
    assert "zz_broken.mp4" in said.err and "3 videos, 2 done to their end in all, 1 damaged" in said.out


def test_a_mistake_is_one_line_and_leaves_no_settings_behind(tmp_path, films, capsys):
    (tmp_path / "empty").mkdir()
    for message, words in {
        "no checkpoint 'nobody'": [films, "--teachers=nobody"],
        "at least one": [films, "--teachers=,"],
        "2 teachers cannot agree where there are 1": [films, "--quorum=2"],
        "a share such as 3/16": [films, "--part=3/2"],
        "at least 2 frames": [films, "--frames=1"],
        "must be at least 1": [films, "--clips=0"],
        "a share from 0": [films, "--held-out=1"],
        "holds no video": [tmp_path / "empty"],
        "no such file": [tmp_path / "gone"],
    }.items():
        assert label(*words) == 2 and not list(tmp_path.glob("out/*"))
        said = capsys.readouterr().err
        assert message in said and said.count("\n") == 1


@pytest.mark.parametrize(
    ("word", "message"),
    [("data.batchsize=2", "did you mean data.batch_size?"), ("--ckpt=nobody", "no checkpoint 'nobody'")],
)
def test_a_mistake_in_the_training_is_reported_before_anything_is_labelled(films, capsys, word, message):
    out = films.parent / "out"
    assert main(["self-train", "run", str(films), "--out", str(out), *SMALL, word]) == 2
    [said] = capsys.readouterr().err.splitlines()
    assert message in said and not out.exists()


def test_labels_are_measured_against_the_truth_of_rendered_clips(capsys):
    words = ["--teachers=stay,lucas_kanade", "--groups=easy", "--clips=1", "--points=16", "--frames=5"]
    assert main(["self-train", "control", *words]) == 0
    said = capsys.readouterr().out
    assert "stay: seen" in said and "quorum 2" in said


def test_no_default_teacher_votes_twice():
    own = [name for name in teacher_names(TEACHERS) if name.startswith("tiny")]
    sizes = {int(name.partition("@")[2] or load("tiny").image_size) for name in own}
    assert len(sizes) == len(own) == 2


@pytest.mark.parametrize(("ckpt", "overrides"), [("tiny", []), ("dino", ["model=dino", "~model.tracking"])])
def test_weights_are_trained_with_the_model_that_fits_them(ckpt, overrides):
    assert model_for(ckpt) == overrides


def test_an_apostrophe_in_a_path_reaches_the_training(tmp_path):
    workspace = Workspace(tmp_path / "Anna's mice, day=2")
    cfg = compose_config("train", workspace.training_overrides("Anna's net.ckpt", steps=1, seed=0))
    paths = cfg.labels, cfg.ckpt, cfg.paths.output_dir
    assert paths == (str(workspace.labels), "Anna's net.ckpt", str(workspace.training))
