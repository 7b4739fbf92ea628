"""``--device``: what "auto" finds, and that the commands work on a GPU, which a stand-in plays."""

import shutil

import pytest
import torch
from cards import install_cards
from skimage import data
from small_fitting import fitting_on, part_of
from stand_in_gpu import GPU, StandInGpu

from retracker import devices, load, shell
from retracker.__main__ import main
from retracker.data.sprites import Sprites
from retracker.media.video_writer import write_video
from retracker.options import training_overrides
from retracker.stages import pipeline
from retracker.study.batch import points
from retracker.training.parts.fitting import Fitting


@pytest.fixture
def video(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    photo = torch.from_numpy(data.coffee()[:200, :200]).permute(2, 0, 1)
    write_video(tmp_path / "clip.mp4", [photo] * 2, 10)
    return "clip.mp4"


@pytest.mark.parametrize(
    ("cuda", "mps", "operators", "expected"),
    [
        (True, True, True, "cuda"),
        (False, True, True, "mps"),
        (False, True, False, "cpu"),
        (False, False, True, "cpu"),
    ],
)
def test_auto_is_the_best_device_that_can_track(cuda, mps, operators, expected, monkeypatch):
    install_cards(monkeypatch, *["A100"] * cuda)
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: mps)
    monkeypatch.setattr(devices, "has_operators", lambda _: operators)
    assert devices.best_device() == expected


def test_the_cpu_has_the_operators_that_are_asked_of_a_gpu():
    assert devices.has_operators("cpu") and devices.has_gradients("cpu")


def test_apples_gpu_tracks_but_does_not_train_without_gradients(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: True)
    monkeypatch.setattr(devices, "has_operators", lambda _: True)
    monkeypatch.setattr(devices, "has_gradients", lambda _: False)
    assert (devices.best_device(), devices.best_device(to_train=True)) == ("mps", "cpu")


@pytest.mark.parametrize(
    ("device", "expected"),
    [
        ("auto", []),
        ("cpu", ["trainer.accelerator=cpu"]),
        ("cuda:1", ["trainer.accelerator=cuda", "trainer.devices=[1]"]),
    ],
)
def test_a_training_is_told_its_device(device, expected):
    assert training_overrides(device) == expected


def test_bf16_on_a_card_without_it_is_refused_once_for_all_videos(video, net, monkeypatch, capsys):
    shutil.copy(video, "other.mp4")
    install_cards(monkeypatch, "T4")
    monkeypatch.setattr(shell, "load_model", lambda *_: net)
    monkeypatch.setattr(points, "net_device", lambda _: torch.device("cuda:0"))
    assert main(["track", video, "other.mp4", "--grid", "2", "--precision", "bf16"]) == 2
    assert capsys.readouterr().err.count("--precision: bf16 is only emulated") == 1


def test_track_runs_there_in_groups_of_the_given_size(video, monkeypatch):
    def step(net, frame, state, births, config):
        batches.append((births.xy.device, len(births.xy)))
        return usual_step(net, frame, state, births, config)

    batches = []
    usual_step = pipeline.step
    monkeypatch.setattr(pipeline, "step", step)
    with StandInGpu():
        main(f"track {video} --grid 2 --image-size 32 --save npz --device {GPU} --group-size 3".split())
    assert batches == [(GPU, 3)] * 4


@pytest.mark.parametrize(
    "words",
    ["steerer tiny-v4 out.safetensors --images 1", "prune tiny-v4 out.safetensors --images 1 --channels 8 8"],
    ids=lambda words: words.split()[0],
)
@pytest.mark.usefixtures("video")
def test_weights_are_fitted_there(words):
    with StandInGpu() as gpu:
        assert not main(["weights", *words.split(), "--device", str(GPU)])
    assert gpu.stalls


@pytest.mark.parametrize(
    "words",
    [
        "spotter windows=4 clips=1",
        "lookout places=60",
        "verifier clips=1",
        "refiner clips=1 rows=1",
        "distillation",
    ],
    ids=lambda words: words.split()[0],
)
def test_the_loss_of_a_part_is_computed_there(words, sample, tmp_path, monkeypatch):
    """Lightning knows no stand-in, so only what it would be given is checked."""
    devices = []
    monkeypatch.setattr(
        Fitting, "learn", lambda _, objective, __: devices.append(next(objective.losses(0)).device)
    )
    clips = (
        Sprites(None, 1, 3, 4, 160, [1.0, 1.0], 0) if words.startswith(("spotter", "lookout")) else [sample]
    )
    fitting = fitting_on([clips[0]], tmp_path)
    with StandInGpu():
        net = load("tiny").to(GPU)
        net.config["image_size"] = net.image_size = 32
        part_of(*words.split())(net, fitting)
    assert devices == [GPU]
