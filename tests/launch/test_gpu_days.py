"""The estimate of a training's GPU-days follows its clips and how they are launched."""

import pytest
from gpu_days import Clips, clips_of, estimate
from preflight import length_of
from small_training import SMALL_NET

from retracker.configuration import compose_config
from retracker.training.cost import frame_cost


@pytest.mark.parametrize(
    ("words", "name", "expected"),
    [
        ("+experiment=base", "kubric", Clips(4.0, 64, (512, 512), 384)),
        ("+experiment=small data=rendered", "sprites", Clips(1.0, 24, (384, 384), 256)),
        ("+experiment=tracking", "synthetic", Clips(1.0, 10, (128, 128), 64)),
        ("+experiment=matching data=megadepth", "megadepth", Clips(1.0, 2, (256, 256), 256)),
    ],
)
def test_the_clips_are_those_that_the_network_would_get(words, name, expected):
    assert clips_of(compose_config("train", words.split()), name) == expected


@pytest.fixture(scope="module", autouse=True)
def counted_once():
    """All estimates here are of one net, and counting a frame of it takes seconds."""
    costs = {}

    def remembered(net, *shape, mixed, needs_data):
        if (shape, mixed) not in costs:
            costs[shape, mixed] = frame_cost(net, *shape, mixed=mixed, needs_data=needs_data)
        return costs[shape, mixed]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("retracker.launch.memory.frame_cost", remembered)
        yield


def estimate_of(*overrides):
    return estimate(compose_config("train", [*SMALL_NET, *overrides]), 2)


def test_checkpointing_costs_days_and_saves_memory():
    plain, recomputed = (
        estimate_of("data.num_workers=8"),
        estimate_of("data.num_workers=8", "recompute.follow=2"),
    )
    assert plain.least_days < plain.most_days and not plain.waits_for_data
    assert recomputed.least_days > 1.3 * plain.least_days and recomputed.memory_gib < plain.memory_gib


def test_one_worker_cannot_feed_a_gpu_that_takes_many_clips_at_once():
    assert estimate_of("data.num_workers=1", "data.batch_size=32").waits_for_data


@pytest.mark.usefixtures("given_estimate")
def test_the_checks_say_that_short_recordings_cost_less():
    said = length_of(compose_config("train", ["+experiment=base"]), 32, 8)
    assert "66 to 140 GPU-days" in said and "less where recordings are shorter than 64 frames" in said


def test_the_checks_print_the_estimate():
    assert "GPU-days of an A100" in length_of(compose_config("train", SMALL_NET), 2, 1)
