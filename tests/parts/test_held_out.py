"""Verifier, calibration and weights are replaced only for a clear gain on held-out clips."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
import torch
from small_fitting import fitting_on, part_of

from retracker import load
from retracker.__main__ import main
from retracker.checkpoint import save_safetensors, tracker_tensors
from retracker.checkpoint.comparing import differences
from retracker.data.sprites import Sprites
from retracker.stages.verifier.loss import verifier_loss
from retracker.training.parts import calibration as calibrate
from retracker.training.parts import held_out, verifier
from retracker.training.parts.held_out import Gain, Scores, is_better
from retracker.training.weight_files import reconfigured, with_part

OUT = "out.safetensors"


@pytest.fixture(scope="module")
def clips():
    sprites = Sprites(None, 4, num_frames=4, num_points=24, size=96, pace=[3.0, 3.0], seed=1)
    return [sprites[index] for index in range(len(sprites))]


@pytest.fixture(autouse=True)
def on_small_clips_in_own_folder(clips, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(held_out, "render_clips", lambda *_: clips)


def scores(jaccard=(0, 0, 0, 0), accuracy=(0, 0, 0, 0), brier=(0, 0, 0, 0)):
    """Scores of four clips that differ by so much from a baseline, which varies from clip to clip."""
    baseline = torch.tensor([20.0, 40.0, 60.0, 80.0])
    return Scores(
        jaccard=baseline + torch.tensor(jaccard),
        delta=baseline,
        occlusion_accuracy=baseline + torch.tensor(accuracy),
        brier=baseline / 100 + torch.tensor(brier),
        confidence=torch.ones(1),
        correct=torch.ones(1, dtype=torch.bool),
    )


def test_a_gain_is_the_mean_and_standard_error_of_the_clips_that_have_a_score():
    gain = Gain.of(torch.tensor([1.0, 3.0, float("nan")]))
    assert (gain.mean, gain.error) == pytest.approx((2.0, 1.0))


@pytest.mark.parametrize(
    ("jaccard", "accuracy", "expected"),
    [
        ((1, 2, 1, 2), (0, 0, 0, 0), True),
        ((1, 2, 1, 2), (0, -1, 0, 0), False),  # bought by hiding visible points
        ((9, -3, 2, -2), (1, 1, 1, 1), False),  # noise
        ((0.1, 0.1, 0.1, 0.1), (0, 0, 0, 0), False),  # too small to trust
        ((0, 0, 0, 0), (0, 0, 0, 0), False),
    ],
)
def test_better_means_clearly_more_jaccard_and_no_less_occlusion_accuracy(jaccard, accuracy, expected):
    assert is_better(scores(jaccard, accuracy), scores()) == expected


def test_the_threshold_with_the_best_jaccard_is_passed_over_if_it_costs_occlusion_accuracy():
    by_threshold = {0.12: scores(), 0.4: scores((3, 3, 3, 3), (-2, -2, -2, -2))}
    assert calibrate.choose_threshold(by_threshold, current=0.12) == 0.12
    assert calibrate.choose_threshold(by_threshold | {0.2: scores((1, 1, 1, 1))}, current=0.12) == 0.2


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        (scores(brier=(-0.01,) * 4), True),
        (scores(brier=(-0.01,) * 4, accuracy=(-1,) * 4), False),
        (scores(brier=(-0.03, 0.02, 0.0, 0.0)), False),
    ],
)
def test_a_fitted_confidence_is_taken_if_it_is_more_accurate_and_spares_the_tracks(after, expected):
    assert calibrate.ConfidenceFit(scale=1.0, shift=0.0, before=scores(), after=after).is_accepted == expected


@pytest.mark.parametrize(("scale", "shift"), [(1.0, 0.0), (0.4, -1.0), (2.0, 0.5)])
def test_the_confidence_that_is_fitted_is_the_one_that_was_true(scale, shift):
    rng = torch.Generator().manual_seed(0)
    logits = 3 * torch.randn(10000, generator=rng)
    correct = torch.rand(10000, generator=rng) < (scale * logits + shift).sigmoid()
    assert calibrate.fit_platt(logits.double(), correct) == pytest.approx((scale, shift), abs=0.12)


def test_a_net_that_is_always_right_has_nothing_to_fit():
    with pytest.raises(ValueError, match="always right"):
        calibrate.fit_platt(torch.arange(3.0), torch.ones(3, dtype=torch.bool))


def test_calibration_mends_a_threshold_that_hides_every_point_and_writes_the_sizes(monkeypatch):
    monkeypatch.setattr(calibrate, "THRESHOLDS", (0.12,))
    tiny = load("tiny")
    save_safetensors(tiny, tiny.config | {"visible_threshold": 1.0}, "blind.safetensors")
    words = f"weights calibrate blind.safetensors --image-size 96 --most-enlarged 1.5 --write {OUT}"
    assert main(words.split()) == 0
    net = load(OUT)
    assert (net.visible_threshold, net.image_size, net.most_enlarged) == (0.12, 96, 1.5)


@pytest.mark.parametrize(
    ("new", "old", "verdict"),
    [
        ("blind.safetensors", "good.safetensors", "the old weights are better"),
        ("good.safetensors", "blind.safetensors", "the new weights are better"),
        ("good.safetensors", "good.safetensors", "neither is clearly better"),
    ],
)
def test_the_better_weights_are_named_and_written(new, old, verdict, capsys):
    good = reconfigured(load("tiny"), {"image_size": 96})
    save_safetensors(good, good.config, "good.safetensors")
    save_safetensors(good, good.config | {"visible_threshold": 1.0}, "blind.safetensors")
    assert main(["weights", "choose", new, old, "--write", OUT]) == 0
    assert verdict in capsys.readouterr().out
    assert differences(load(OUT).config, good.config) == []


def test_a_tracker_without_a_verifier_gets_one_and_keeps_its_other_weights(clips, monkeypatch):
    monkeypatch.setattr(
        "retracker.finishing.fitting_of", lambda _cfg, folder, *_: fitting_on(clips[:2], folder)
    )
    assert main(f"weights verifier tiny-v2 {OUT} --steps 40 --clips 2".split()) == 0
    net = load(OUT)
    torch.testing.assert_close(tracker_tensors(net), dict(load("tiny-v2").state_dict()), atol=0, rtol=0)
    data = verifier.record(net, clips[0])
    untrained = with_part(net, "verifier", verifier.NEW_VERIFIER)
    trained_loss, untrained_loss = (verifier_loss(x.verifier, data, 30.0) for x in (net, untrained))
    assert trained_loss < untrained_loss - 0.1


@pytest.mark.parametrize(
    ("is_own", "gain", "is_replaced"),
    [(True, 0, False), (True, 1, True), (False, 0, True), (False, -1, False)],
)
def test_an_own_verifier_yields_to_a_better_one_and_a_borrowed_one_to_any_that_is_not_worse(
    clips, is_own, gain, is_replaced, monkeypatch, tmp_path
):
    monkeypatch.setattr(verifier, "score", Mock(side_effect=[scores(), scores(jaccard=(gain,) * 4)]))
    tiny = load("tiny")
    start = tiny if is_own else with_part(tiny, "verifier", None)
    net = part_of("verifier", "clips=1", "training.steps=3")(start, fitting_on(clips[:1], tmp_path))
    change = (net.verifier.gru.weight_hh - tiny.verifier.gru.weight_hh).abs().max()
    assert (change > 0) == is_replaced
    assert change < 4 * 5e-4  # three steps of Adam away from its start


def test_frames_without_a_label_do_not_count_for_the_verifier(clips):
    labelled = clips[0].labelled & (torch.arange(4) != 3)[:, None]
    whole, sparse = (
        verifier.record(load("tiny"), clip) for clip in (clips[0], replace(clips[0], labelled=labelled))
    )
    assert whole.valid.sum() - sparse.valid.sum() == (clips[0].queries.frame < 3).sum()


def test_tracks_of_shorter_clips_add_no_frames_that_count(clips):
    long = verifier.record(load("tiny"), clips[0])
    short = long.map(lambda x: x[:1])
    assert verifier.side_by_side([short, long]).valid.sum() == short.valid.sum() + long.valid.sum()


def test_a_net_that_is_never_right_keeps_its_confidence(clips, monkeypatch):
    monkeypatch.setattr(calibrate, "THRESHOLDS", ())
    tiny = load("tiny")
    misplaced = replace(clips[0], tracks=clips[0].tracks + 500)
    assert calibrate.calibrate(tiny, [misplaced], clips[:1]).net.confidence_scale == tiny.confidence_scale
