"""The package in examples/ is installed outside the checkout, trains, and its weights load elsewhere."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import timm
import torch
from PIL import Image
from safetensors.torch import save_file
from small_net import SMALL_MODEL

import retracker
from retracker.checkpoint import build_net
from retracker.commands.data import open_data_set
from retracker.configuration import help_text, package_config_dirs
from retracker.types import Queries

ROOT = Path(__file__).parents[1]
WEIGHTS = ("run/tracker.safetensors", "run/checkpoints/last.ckpt")


def python(folder, *arguments):
    environment = os.environ | {"PYTHONPATH": str(folder / "site packages"), "OMP_NUM_THREADS": "1"}
    subprocess.run([sys.executable, *arguments], cwd=folder, env=environment, check=True)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """It holds the installed package, and a clip in the layout of its dataset."""
    folder = tmp_path_factory.mktemp("lab")
    shutil.copytree(ROOT / "examples/mylab", folder / "source")
    offline = ["--quiet", "--no-deps", "--no-index", "--no-build-isolation"]
    python(folder, "-m", "pip", "install", *offline, "--target", "site packages", "./source")
    images = folder / "beetles/first/images"
    images.mkdir(parents=True)
    frame = np.random.default_rng(0).integers(256, size=(64, 64, 3), dtype=np.uint8)
    for t in range(3):
        Image.fromarray(frame).save(images / f"{t}.png")
    np.save(images.parent / "tracks.npy", np.float32([[[x, x, 1] for x in range(16, 48)]] * 3))
    return folder


@pytest.fixture(scope="module")
def trained(folder):
    save_file(timm.create_model("convnext_atto").state_dict(), folder / "released.safetensors")
    overrides = [
        *("+experiment=tracking", "+debug=fast", "total_steps=2", "trainer.limit_val_batches=0"),
        *("backbone@model.backbone=mylab_convnext", "pretrained=released.safetensors", *SMALL_MODEL),
        *("loss@module.loss=velocity", "+dataset@data.train.beetles=beetles", "~data.train.synthetic"),
        *("data_root=.", "part=[]", "~selection", "model.image_size=64", "paths.output_dir=run"),
    ]
    python(folder, "-m", "retracker.train", *overrides)
    return folder


def test_its_weights_track_in_a_new_process(trained):
    program = f"""
import retracker, torch
for file in {WEIGHTS}:
    model = retracker.load(file)
    assert type(model.backbone).__module__ == "mylab.backbone"
    video = torch.randint(256, (3, 3, 50, 70), dtype=torch.uint8)
    assert retracker.track(model, video, torch.tensor([[0.0, 20, 20]])).tracks.isfinite().all()
"""
    python(trained, "-c", program)


@pytest.mark.parametrize("file", WEIGHTS)
def test_without_the_package_loading_names_it(trained, file):
    with pytest.raises(ValueError, match="the package 'retracker-mylab'"):
        retracker.load(trained / file)


def test_its_refiner_learns_from_other_points_and_is_evaluated(folder, monkeypatch, sample):
    training = ["+experiment=mylab_attention", "+debug=fast", "trainer.limit_val_batches=0", "finish=false"]
    python(
        folder,
        "-m",
        "retracker.train",
        *training,
        "~data.train.long",
        "~data.weights.long",
        "paths.output_dir=attention",
    )
    weights = folder / "attention/checkpoints/last.ckpt"
    evaluation = ["benchmark=synthetic_val", "limit=1", "image_size=128", "baselines=[]", "worst=0"]
    python(folder, "-m", "retracker.eval", *evaluation, f"ckpt={weights}", "paths.output_dir=scores")
    [results] = (folder / "scores").rglob("results.json")
    assert (
        json.loads(results.read_text())["contestants"]["ReTracker"]["means"]["all"]["average_jaccard"] > 0.5
    )

    monkeypatch.syspath_prepend(folder / "site packages")
    net = retracker.load(weights)
    assert not net.independent_points and net.refiner.correct[-1].weight.any()
    torch.nn.init.eye_(net.refiner.correct[-1].weight)  # three steps have left it small

    @torch.no_grad()
    def first_track(other_xy, other_frame):
        queries = Queries(xy=torch.tensor([[[30.0, 30], other_xy]]), frame=torch.tensor([[1, other_frame]]))
        return net(sample.video[None, :3], queries).tracks[0, :, 0]

    assert not torch.equal(first_track([10, 20], 1), first_track([50, 40], 1))
    assert torch.equal(first_track([10, 20], 3), first_track([50, 40], 3))  # it is not alive yet


def test_a_module_that_the_package_does_not_declare_is_not_imported(folder, monkeypatch):
    monkeypatch.syspath_prepend(folder / "site packages")
    with pytest.raises(ValueError, match='add velocity_l1 = "mylab.velocity:velocity_l1"'):
        build_net({"_target_": "mylab.velocity.velocity_l1"})
    assert "mylab.velocity" not in sys.modules


def test_the_help_lists_its_choices(folder, monkeypatch):
    monkeypatch.syspath_prepend(folder / "site packages")
    assert "|mylab_convnext|" in help_text("train")


def test_the_data_command_opens_its_dataset(folder, monkeypatch):
    monkeypatch.syspath_prepend(folder / "site packages")
    assert len(open_data_set("beetles", str(folder / "beetles"), [])) == 1


def test_a_declared_folder_that_is_missing_is_only_a_warning(tmp_path, monkeypatch):
    (tmp_path / "gone-1.dist-info").mkdir()
    (tmp_path / "gone-1.dist-info/entry_points.txt").write_text("[retracker.configs]\ngone = gone.configs\n")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.warns(UserWarning, match="gone.configs is declared, but missing"):
        package_config_dirs()


def test_the_manual_shows_its_files_as_they_are():
    manual = (ROOT / "docs/extending.md").read_text(encoding="utf-8")
    shown = dict(re.findall(r"^`(examples/\S+)`\n\n```\w+\n(.*?)^```", manual, re.MULTILINE | re.DOTALL))
    assert shown and shown == {path: (ROOT / path).read_text() for path in shown}
