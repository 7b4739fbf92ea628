"""The trainer of parts: any length, resumption, and the best weights on held-out data."""

import os
import signal
from dataclasses import replace
from itertools import count

import pytest
import torch
from small_fitting import part_of

from retracker.training.callbacks import Preempted
from retracker.training.parts.trainer import Objective, train_layers


def trained_bias(folder, steps, loss=lambda bias: bias.sum(), validate=None, **changes):
    """Where a bias gets from 0. Each step's loss has a random factor."""
    layer = torch.nn.Linear(1, 1)
    torch.nn.init.zeros_(layer.bias)
    objective = Objective(
        name="bias",
        layers=[layer],
        losses=lambda _: (torch.rand(()) * loss(layer.bias) for _ in count()),
        validate=validate and (lambda: {"loss": validate(layer.bias.item())}),
    )
    training = replace(part_of("spotter").training, steps=steps, **changes)
    train_layers(objective, training, folder, logger=None, seed=0)
    return layer.bias.item()


@pytest.mark.parametrize("steps", [1, 8, 9, 30])
def test_a_part_can_be_trained_for_any_number_of_steps(steps, tmp_path):
    assert trained_bias(tmp_path, steps) < 0


def test_after_a_signal_training_goes_on_to_the_same_weights(tmp_path):
    calls = count()

    def loss_with_signal(bias):
        if next(calls) == 3:
            os.kill(os.getpid(), signal.SIGTERM)
        return bias.sum()

    with pytest.raises(Preempted):
        trained_bias(tmp_path / "stopped", 9, loss_with_signal)
    assert trained_bias(tmp_path / "stopped", 9, loss_with_signal) == trained_bias(tmp_path / "whole", 9)
    assert next(calls) == 9


def test_the_weights_of_the_lowest_held_out_loss_are_kept(tmp_path):
    bias = trained_bias(tmp_path, 40, validate=lambda bias: abs(bias + 0.04), check_every=1, patience=5)
    assert bias == pytest.approx(-0.04, abs=0.004)  # half a step


def test_the_first_weights_stay_if_every_step_harms_held_out_data(tmp_path):
    assert trained_bias(tmp_path, 10, validate=lambda bias: -bias, check_every=2, patience=2) == 0


def test_steps_after_the_last_validation_are_not_lost(tmp_path):
    checked = trained_bias(tmp_path / "checked", 8, validate=lambda bias: bias, check_every=5, patience=2)
    assert checked == trained_bias(tmp_path / "plain", 8)


def test_a_start_with_no_step_left_hands_the_signals_back(tmp_path):
    before = signal.getsignal(signal.SIGTERM)
    assert trained_bias(tmp_path, 2) == trained_bias(tmp_path, 2)
    assert signal.getsignal(signal.SIGTERM) == before


def test_a_crash_after_the_best_validation_does_not_lose_it(tmp_path):
    calls = count()

    def crashing_loss(bias):
        if next(calls) == 4:
            raise MemoryError
        return bias.sum()

    options = {"validate": lambda bias: abs(bias + 0.02), "check_every": 3, "patience": 9}
    with pytest.raises(MemoryError):
        trained_bias(tmp_path / "crashed", 9, crashing_loss, **options)
    assert trained_bias(tmp_path / "crashed", 9, **options) == trained_bias(tmp_path / "whole", 9, **options)
