"""Weights between a net and its fine-tuning."""

import runpy
from pathlib import Path

import torch

from retracker.checkpoint import load, save_safetensors

main = runpy.run_path(str(Path(__file__).parents[2] / "tools/interpolate_weights.py"))["main"]


def test_pretrained_weights_go_a_shorter_way_than_the_others(tmp_path):
    net, tuned, out = load("tiny"), str(tmp_path / "tuned.safetensors"), str(tmp_path / "out.safetensors")
    for weight in net.parameters():
        weight.data += 1
    save_safetensors(net, net.config, tuned)
    assert main(["tiny", tuned, out, "--share", "2"]) == 2
    assert main(["tiny", tuned, out]) == 0
    for name, weight in load(out).named_parameters():
        torch.testing.assert_close(weight, net.get_parameter(name) - (0.7 if ".trunk." in name else 0.3))


def test_the_verifier_of_the_start_is_left_out(tmp_path):
    net, tuned, out = load("tiny"), str(tmp_path / "tuned.safetensors"), str(tmp_path / "out.safetensors")
    net.verifier = None
    save_safetensors(net, net.config | {"verifier": None}, tuned)
    assert main(["tiny", tuned, out]) == 0 and load(out).verifier is None
