"""Batches and activation checkpointing follow from a GPU's memory, by counts that match a real pass."""

from functools import cache

import pytest
import torch
from cards import install_cards
from small_training import SMALL_NET

from retracker.checkpoint import build_net
from retracker.configuration import compose_config, to_dict
from retracker.devices import num_devices
from retracker.launch.memory import USABLE_SHARE, Mixture, gpu_memory_gib, is_mixed, launch_of
from retracker.train import clips_per_step, fitted_to_gpus
from retracker.training.cost import SLOW, Launch, WorkCounter, frame_cost, propagate, supervised_outputs
from retracker.types import Queries

RECIPE = ("+experiment=base", "model=tiny", *SMALL_NET, "model.image_size=512", "data=rendered")


@cache
def mixture():
    return Mixture(compose_config("train", RECIPE))


@pytest.fixture
def fitted(monkeypatch):
    monkeypatch.setattr("retracker.train.Mixture", lambda _: mixture())  # counted once for all tests

    def fit(*overrides, num_processes=1):
        words = [*RECIPE, *overrides]
        return fitted_to_gpus(compose_config("train", words), words, num_processes)

    return fit


def test_a_larger_gpu_takes_more_clips_at_once_and_both_fit(fitted):
    launches = {gib: launch_of(fitted(f"gpu_memory_gb={gib}")) for gib in (16, 80)}
    assert 1 < launches[16].batch_size < launches[80].batch_size
    assert all(mixture().peak_gib(launch) <= USABLE_SHARE * gib for gib, launch in launches.items())


def test_activations_are_recomputed_only_where_memory_is_short(fitted):
    short, ample = (fitted(f"gpu_memory_gb={gib}", num_processes=32).recompute for gib in (1, 80))
    assert short.follow > 0 and ample.follow == 0


@pytest.mark.parametrize(("num_processes", "clips"), [(1, 32), (3, 33), (6, 30), (8, 32), (64, 64)])
def test_a_step_keeps_its_clips(fitted, num_processes, clips):
    assert clips_per_step(fitted("gpu_memory_gb=80", num_processes=num_processes), num_processes) == clips


@pytest.mark.parametrize(
    ("override", "field", "expected"),
    [
        ("data.batch_size=1", "batch_size", 1),
        ("recompute.follow=3", "follow", 3),
        ("recompute.encode=0", "encode", 0),
        ("trainer.accumulate_grad_batches=2", "batch_size", 1),
        ("+debug=fast", "batch_size", 1),
    ],
)
def test_an_explicit_setting_wins(fitted, override, field, expected):
    assert getattr(launch_of(fitted("gpu_memory_gb=80", override)), field) == expected


@pytest.mark.parametrize(("transform", "is_stacked"), [("full", True), ("light", False)])
def test_recordings_are_stacked_only_where_a_crop_gives_them_one_size(transform, is_stacked, monkeypatch):
    cost = mixture().costs[0]
    monkeypatch.setattr("retracker.launch.memory.frame_cost", lambda *_, **__: cost)
    words = [*RECIPE[:-1], "data=tracks_folder", f"transform@data.transform={transform}", "gpu_memory_gb=80"]
    assert (fitted_to_gpus(compose_config("train", words), words, 1).data.batch_size > 1) == is_stacked


def test_without_a_gpu_the_recipe_stays(fitted):
    assert launch_of(fitted("trainer.accelerator=cpu")) == Launch(1, 8, 8)


def test_the_smallest_gpu_that_trains_decides(monkeypatch):
    install_cards(monkeypatch, "H100", "A100", "V100")
    assert gpu_memory_gib(compose_config("train", [])) == 40


@pytest.mark.parametrize(("cards", "expected"), [(["T4"], False), (["A100"], True), ([], True)])
def test_memory_is_counted_in_the_precision_of_the_card(cards, expected, monkeypatch):
    install_cards(monkeypatch, *cards)
    assert is_mixed(compose_config("train", []).trainer) is expected


def test_graphs_take_memory_and_spare_the_launches():
    plain, launch = Mixture(compose_config("train", [*RECIPE, "compile=false"])), Launch(1, 0, 0)
    assert plain.peak_gib(launch) < mixture().peak_gib(launch)
    assert plain.seconds(launch, SLOW) > mixture().seconds(launch, SLOW)


def test_a_memory_that_is_no_number_is_named():
    with pytest.raises(ValueError, match="gpu_memory_gb: expected a number above 0.*'40GB'"):
        gpu_memory_gib(compose_config("train", ["gpu_memory_gb=40GB"]))


@pytest.mark.parametrize(("devices", "expected"), [("auto", 1), (3, 3), ("2", 2), ([0, 2], 2), ("0,1,3", 3)])
def test_processes_are_counted_as_lightning_starts_them(devices, expected):
    assert num_devices(devices, "cpu") == expected


def small_net():
    return build_net(to_dict(compose_config("train", SMALL_NET).model))


@pytest.fixture(scope="module")
def cost():
    return frame_cost(small_net(), (64, 64), 64, mixed=False)


@pytest.mark.parametrize("launch", [Launch(1, 0, 0), Launch(2, 2, 2)])
def test_the_count_of_one_frame_predicts_a_whole_batch(launch, cost):
    """Within a fifth for operators; memory may be overestimated, by less than half."""
    net = small_net()
    net.recompute(launch.encode, launch.follow)
    frames = torch.arange(64).remainder(4).expand(launch.batch_size, -1)
    queries = Queries(xy=torch.full((launch.batch_size, 64, 2), 32.0), frame=frames)
    with WorkCounter() as counter:
        prediction = net(torch.zeros(launch.batch_size, 8, 3, 64, 64, dtype=torch.uint8), queries)
        propagate([x for frame in prediction.frames for x in supervised_outputs(frame)])
    assert sum(work.operators for work in cost.passes(8, launch)) == pytest.approx(counter.operators, rel=0.2)
    assert counter.peak_bytes <= cost.peak_bytes(8, launch) - cost.weight_bytes < 1.5 * counter.peak_bytes
