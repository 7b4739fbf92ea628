"""Commands that make weights from weights: distilling, pruning, interpolating, and fitting thresholds."""

from itertools import repeat
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import numpy as np
import pytest
import torch
from skimage import data

from retracker import OnlineTracker
from retracker.__main__ import main
from retracker.checkpoint import build_net, load, save_safetensors
from retracker.commands import part_options
from retracker.configuration import compose_config, to_dict
from retracker.data.datasets.videos import UnlabelledVideos
from retracker.media.video_writer import write_video
from retracker.shell import INTERRUPTED
from retracker.stages.encoding import zoomed_size
from retracker.train import build_module
from retracker.training.parts.distillation import data as distil_data
from retracker.training.parts.distillation import losses as distil_losses
from retracker.training.parts.fitting import Fitting
from retracker.types import Queries

PHOTO = torch.from_numpy(data.astronaut()).permute(2, 0, 1)
OUT = "out.safetensors"


def run_weights(action, words):
    return main(["weights", action, *words])


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("action", "words", "message"),
    [
        ("convert", f"none.ckpt {OUT}", "none.ckpt"),
        ("convert", "tiny out.bin", ""),
        ("convert", "tiny out.ckpt --half", ""),
        ("distil", f"tiny {OUT} --visible-threshold 2", "--visible-threshold"),
        ("distil", f"tiny-v1 {OUT} --channels 0", "--channels"),
        ("distil", "tiny-v1 out.ckpt", ""),
        ("distil", f"tiny {OUT} --films .", "holds no video"),
        ("distil", f"tiny {OUT} --iterations 1 1", "refiner.iterations"),
        ("prune", f"tiny-v1 {OUT}", "separate_fine"),
        ("prune", f"tiny {OUT} --channels 65 8", "--channels"),
        ("interpolate", f"tiny tiny {OUT} --share 2", ""),
        ("calibrate", "tiny --clips 1", ""),
        ("calibrate", "tiny --most-enlarged 0.5 --write a", ""),
        ("calibrate", "tiny --most-enlarged 1.25", ""),
        ("calibrate", "tiny --half", ""),
        ("calibrate", "tiny --write out.ckpt", ".safetensors"),
        ("verifier", f"tiny {OUT} --clips 0", "--clips"),
        ("interpolate", f"tiny-v1 tiny {OUT}", "not those of the tuned net"),
    ],
)
def test_a_mistake_is_one_line_and_exit_code_2_and_writes_nothing(action, words, message, tmp_path, capsys):
    assert run_weights(action, words.split()) == 2 and not list(tmp_path.iterdir())
    [line] = capsys.readouterr().err.splitlines()
    assert message in line


@torch.no_grad()
def maps(net):
    return [level.map[0].flatten(1) for level in net.encode(PHOTO[None, :, ::8, ::8]).levels]


@pytest.fixture
def clip(monkeypatch):
    """A small film: the only one that is distilled on."""
    write_video("film.mp4", [PHOTO[:, 4 * t : 4 * t + 64, 200:264] for t in range(12)], fps=10)
    monkeypatch.setattr(distil_data, "CROP_SIZE", 32)
    monkeypatch.setattr(distil_data, "CUT_SHARE", 0)
    monkeypatch.setattr(distil_losses, "FRAMES_PER_STEP", 1)
    clip = UnlabelledVideos(".", 2, [3], 4, 360, num_points=16).draw(np.random.default_rng(0))
    monkeypatch.setattr(Fitting, "clips", lambda *_, **__: repeat(("videos", clip)))
    return clip


@pytest.mark.usefixtures("clip")
def test_distilled_layers_approach_the_old_ones_and_training_takes_their_shape_from_the_file():
    old, distances = load("tiny-v1"), []
    for steps in ("1", "8"):
        words = f"tiny-v1 {OUT} --channels 24 --backbone-steps {steps} --steps 1 --lr 0".split()
        assert run_weights("distil", words) == 0
        distances.append(
            torch.stack([(a - b).norm() for a, b in zip(maps(load(OUT)), maps(old), strict=True)])
        )
    assert (distances[1] < distances[0]).all()
    stated = ["+model.backbone.patch_stem=true", "+model.backbone.separate_fine=true"]
    for own in ([], stated):
        net = build_module(compose_config("train", [f"ckpt={OUT}", *own]), fresh=True).net
        assert net.backbone.fuse4.in_channels == 24
    with pytest.raises(ValueError, match="patch_stem"):  # XFeat's released weights do not fit
        build_module(compose_config("train", stated), fresh=True)
    torch.testing.assert_close(net.refiner.state_dict(), old.refiner.state_dict(), atol=0, rtol=0)


def test_a_distilled_tracker_approaches_its_teacher_and_training_takes_its_shape_from_the_file(clip):
    losses = []
    for lr in ("0", "2e-5"):
        assert run_weights("distil", f"tiny-v3 {OUT} --backbone-steps 0 --steps 2 --lr {lr}".split()) == 0
        losses += distil_losses.clip_losses(load(OUT), load("tiny-v3"), clip, 64)
    assert losses[1] < losses[0] and torch.equal(maps(load(OUT))[0], maps(load("tiny-v3"))[0])
    for own, iterations in (([], [1, 2, 1]), (["model.refiner.iterations=3"], [3, 3, 3])):
        net = build_module(compose_config("train", [f"ckpt={OUT}", *own]), fresh=True).net
        assert net.fast_cpu and net.coarse.pooled_context and net.coarse.pool == 3
        assert net.refiner.iterations == iterations


@pytest.mark.usefixtures("clip")
def test_a_stopped_distillation_goes_on_where_it_was(monkeypatch, capsys):
    options = part_options.PARTS["distil"]
    often = "part.distillation.training.check_every=1"
    monkeypatch.setitem(part_options.PARTS, "distil", lambda args: [*options(args), often])
    monkeypatch.setattr(distil_losses, "WORKING_SIZES", [64])
    words = f"tiny {OUT} --steps 3 --visible-threshold 0.3".split()
    assert run_weights("distil", words) == 0
    expected = load(OUT).state_dict()
    Path(OUT).unlink()
    with monkeypatch.context() as patch:
        patch.setattr(
            distil_losses,
            "clip_losses",
            Mock(wraps=distil_losses.clip_losses, side_effect=[DEFAULT] * 2 + [KeyboardInterrupt]),
        )
        assert run_weights("distil", words) == INTERRUPTED
    assert run_weights("distil", [*words, "--seed", "1"]) == 2 and "other options" in capsys.readouterr().err
    steps = Mock(wraps=distil_losses.clip_losses)
    monkeypatch.setattr(distil_losses, "clip_losses", steps)
    assert run_weights("distil", words) == 0 and steps.call_count == 1
    torch.testing.assert_close(load(OUT).state_dict(), expected, atol=0, rtol=0)
    assert load(OUT).visible_threshold == 0.3 and not Path("out.run/unfinished").exists()


@pytest.mark.parametrize(
    ("side", "options", "cells"),
    [(48, {}, 32), (80, {}, 40), (256, {}, 48), (256, {"max_size": 80}, 40), (256, {"subpixel": False}, 32)],
)
def test_the_finest_level_covers_the_frame_with_the_detail_that_it_has(side, options, cells):
    net = load("tiny")
    tracker = OnlineTracker(net, image_size=64, **options)
    fine = tracker.encode(PHOTO[:, :side, :side]).features.levels[-1]
    assert fine.map.shape[-2:] == (cells, cells)
    assert (fine.stride, fine.offset) == pytest.approx((64 / cells, 32 / cells))


def test_a_strip_whose_axes_are_scaled_unequally_keeps_the_working_size():
    assert zoomed_size((67, 2217), (90, 3000), 1.5) == ((67, 2217), 1.0)


@pytest.mark.parametrize(("dropped", "error"), [(0, 1e-4), (2, 0.05)])
def test_pruning_keeps_correlations_and_training_takes_the_channels_from_the_file(dropped, error):
    old = load("tiny")
    channels = [count - dropped for count in old.backbone.channels[1:]]
    assert run_weights("prune", ["tiny", OUT, "--images", "3", "--channels", *map(str, channels)]) == 0
    new = build_module(compose_config("train", [f"ckpt={OUT}"]), fresh=True).net.eval()
    assert list(new.backbone.channels[1:]) == channels
    for a, b in zip(maps(new), maps(old), strict=True):
        assert (a.T @ a - b.T @ b).abs().mean() < error


@pytest.mark.parametrize("with_verifier", [True, False])
def test_interpolation_moves_pretrained_weights_less_and_leaves_out_the_first_verifier(with_verifier):
    net = load("tiny")
    for weight in net.parameters():
        weight.data += 1
    if not with_verifier:
        net.verifier, net.config["verifier"] = None, None
    save_safetensors(net, net.config, "tuned.safetensors")
    assert run_weights("interpolate", ["tiny", "tuned.safetensors", OUT]) == 0
    between = load(OUT)
    assert with_verifier or between.verifier is None
    for name, weight in between.named_parameters():
        torch.testing.assert_close(weight, net.get_parameter(name) - (0.7 if ".trunk." in name else 0.3))


def test_calibration_changes_confidence_and_nothing_else():
    net = load("tiny")
    rng = torch.Generator().manual_seed(1)
    video = torch.randint(0, 255, (1, 3, 3, 64, 64), dtype=torch.uint8, generator=rng)
    points = torch.tensor([[[20.0, 30.0], [40.0, 12.0]]])
    queries = Queries(xy=points, frame=torch.zeros(1, 2, dtype=torch.long))
    net.confidence_scale, net.confidence_shift = 1.0, 0.0
    with torch.inference_mode():
        plain = net(video, queries)
        net.confidence_scale, net.confidence_shift = 0.5, -1.0
        fitted = net(video, queries)
    assert torch.equal(plain.tracks, fitted.tracks) and torch.equal(plain.visible, fitted.visible)
    expected = (0.5 * plain.confidence[:, 1:].logit() - 1).sigmoid()
    torch.testing.assert_close(fitted.confidence[:, 1:], expected, atol=1e-4, rtol=1e-3)
    assert (fitted.confidence[:, 0] == 1).all()


def test_thresholds_of_a_booster_are_refused_in_a_sentence(capsys):
    config = to_dict(compose_config("train", ["+experiment=booster"]).model)
    save_safetensors(build_net(config), config, OUT)
    assert run_weights("calibrate", [OUT]) == 2
    assert "expected a net that follows points, which a FeatureBooster does not" in capsys.readouterr().err
