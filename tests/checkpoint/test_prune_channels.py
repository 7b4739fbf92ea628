"""tools/prune_channels.py keeps correlations, and what it writes can be fine-tuned."""

import runpy
from pathlib import Path

import pytest
import torch
from skimage import data

from retracker import load
from retracker.configuration import compose_config
from retracker.train import build_module

main = runpy.run_path(str(Path(__file__).parents[2] / "tools/prune_channels.py"))["main"]


@torch.no_grad()
def correlations(net):
    levels = net.encode(torch.from_numpy(data.astronaut()).permute(2, 0, 1)[None, :, ::8, ::8]).levels
    return [cells.T @ cells for cells in (level.map[0].flatten(1) for level in levels)]


@pytest.mark.parametrize(("dropped", "error"), [(0, 1e-4), (2, 0.05)])
def test_correlations_stay_and_training_takes_the_channels_from_the_file(tmp_path, dropped, error):
    out, old = str(tmp_path / "out.safetensors"), load("tiny")
    channels = [count - dropped for count in old.backbone.channels[1:]]
    assert main(["tiny", out, "--images", "3", "--channels", *map(str, channels)]) == 0
    new = build_module(compose_config("train", [f"ckpt={out}"]), fresh=True).net.eval()
    assert list(new.backbone.channels[1:]) == channels
    for a, b in zip(correlations(new), correlations(old), strict=True):
        assert (a - b).abs().mean() < error


@pytest.mark.parametrize(
    ("start", "options", "cause"),
    [("tiny-v1", [], "separate_fine"), ("tiny", ["--channels", "65", "8"], "--channels")],
)
def test_what_cannot_be_pruned_is_named(tmp_path, capsys, start, options, cause):
    assert main([start, str(tmp_path / "out.safetensors"), *options]) == 2
    assert cause in capsys.readouterr().err
