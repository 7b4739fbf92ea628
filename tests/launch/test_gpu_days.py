"""The estimate of a training's GPU-days follows its length and its clips."""

import pytest
from gpu_days import Clips, clips_of, gpu_days

from retracker.configuration import compose_config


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


def test_twice_the_steps_of_three_times_the_frames_take_six_times_as_long():
    short = compose_config("train", [])
    long = compose_config("train", ["total_steps=4000", "data.train.synthetic.num_frames=30"])
    assert gpu_days(long, 2) == pytest.approx(6 * gpu_days(short, 2)) and gpu_days(short, 2) > 0
