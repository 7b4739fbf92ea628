"""Tracking and training on this machine's GPU, NVIDIA's or Apple's: part of scripts/gpu_report.sh."""

import pytest
import torch
from test_gpu import QUERIES, VIDEO

from retracker import OnlineTracker, load, track
from retracker.devices import autocast, best_device
from retracker.training.optimisation import SOAP

DEVICE = best_device()
TOLERANCE = 0.1  # pixels, of the median: a GPU rounds otherwise, so a point on a threshold may go another way

pytestmark = pytest.mark.skipif(DEVICE == "cpu", reason="needs a GPU, and torch sees none")


def test_the_tracks_are_those_of_the_cpu():
    net = load("tiny")
    net.fast_cpu = False
    expected = track(net, VIDEO, QUERIES)
    actual = track(net.to(DEVICE), VIDEO, QUERIES)
    assert (actual.tracks - expected.tracks)[-1].norm(dim=-1).median() < TOLERANCE


def test_a_snapshot_goes_on_as_the_stream_does():
    net = load("tiny").to(DEVICE)
    tracker, restored = OnlineTracker(net), OnlineTracker(net)
    tracker.add_queries(QUERIES[:, 1:])
    for image in VIDEO[:2]:
        tracker.step(image)
    restored.restore(tracker.snapshot())
    expected, actual = (each.step(VIDEO[2]).tracks for each in (tracker, restored))
    assert (actual - expected).norm(dim=-1).median() < TOLERANCE


@pytest.mark.gpu
@pytest.mark.parametrize("precision", ["fp32", "bf16"])
def test_frames_are_replayed_alone_and_in_a_batch(precision, caplog):
    net, video = load("tiny").to(DEVICE), VIDEO + VIDEO[::-1]
    if precision == "bf16" and not torch.cuda.is_bf16_supported(including_emulation=False):
        precision = "fp32"
    with autocast(torch.device(DEVICE), precision):
        first, replayed = (track(net, video, QUERIES) for _ in range(2))
        batched = track(net, [video, video[:7], video], QUERIES)[-1]
    assert OnlineTracker(net).backend.way == "replayed" and not caplog.text
    for actual in (replayed, batched):
        assert (actual.tracks - first.tracks)[:6].norm(dim=-1).median() < TOLERANCE


def test_the_network_learns_with_soap(batch):
    if best_device(to_train=True) == "cpu":
        pytest.skip("this torch cannot train on this GPU")
    net = load("tiny").to(DEVICE)
    clip = batch.to(DEVICE)
    optimiser = SOAP(net.refiner.parameters(), lr=1e-5, betas=(0.95, 0.99), weight_decay=0.0, refresh=2)
    errors = []
    for _ in range(4):
        optimiser.zero_grad()
        xy = net(clip.video[:, :2], clip.queries).frames[-1].refined[-1].xy
        error = (xy - clip.tracks[:, 1]).abs().mean()
        error.backward()
        optimiser.step()
        errors.append(error.item())
    assert errors[-1] < errors[0]
