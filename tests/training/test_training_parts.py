"""Means over clips and ranks, scores, phases of a step, schedules, the average, and a misspelt monitor."""

import logging
from dataclasses import replace
from math import nan
from unittest.mock import Mock

import pytest
import pytorch_lightning as pl
import torch
from pytorch_lightning.profilers import SimpleProfiler
from torch import nn

from retracker.data.datamodule import collate_clips, pad_points
from retracker.data.datasets.synthetic import Synthetic
from retracker.metrics.tracks import pck_scores, tapvid_scores
from retracker.models.backbones.backbone import Backbone, WeightTarget
from retracker.training.callbacks import Checkpoints, ProgressBar, Watchdog
from retracker.training.module import ClipMeans, WeightAverage
from retracker.training.optimisation import Optimisation, cosine, exponential, onecycle
from retracker.training.pictures import MatchPictures
from retracker.training.throughput import Timeline, report_fetches
from retracker.types import Prediction

# Means of a step and of a validation.


def test_means_are_over_clips_not_over_batches():
    means = ClipMeans()
    means.add_means({"loss": torch.tensor(1.0)}, num_clips=1)
    means.add_means({"loss": torch.tensor(4.0)}, num_clips=2)
    means.add({"PCK@1": torch.tensor([0.5, nan])})
    means.add({"PCK@1": torch.tensor([1.0]), "EPE": torch.tensor([nan])})
    expected = {"loss": 3.0, "PCK@1": 0.75, "PCK@1/skipped": 1.0, "EPE/skipped": 1.0}
    assert means.take(world_size=1, count_skipped=True) == pytest.approx(expected)
    assert means.take(world_size=1) == {}


def test_ranks_may_have_different_names(monkeypatch):
    first, second = ClipMeans(), ClipMeans()
    for rank, means in enumerate((first, second)):
        means.add_means({"loss": torch.tensor(float(rank))}, num_clips=1 + rank)
    second.add({"EPE": torch.tensor([2.0])})
    sums = [{name: tuple(map(float, s)) for name, s in means._sums.items()} for means in (first, second)]
    monkeypatch.setattr("retracker.training.module.of_all_ranks", lambda *_: sums)
    assert first.take(world_size=2) == pytest.approx({"loss": 2 / 3, "EPE": 2.0})


# Scores.


@pytest.fixture(scope="module")
def clip():
    return Synthetic(1, "medium", 6, 5, 64, 0)[0]


def scores_of(*clips):
    """Every point is predicted a little off, every third one hidden: right or wrong, by the truth."""
    batch = collate_clips(list(clips))
    visible = torch.ones_like(batch.visible)
    visible[:, :, ::3] = False
    prediction = Prediction(tracks=batch.tracks + 0.3, visible=visible, confidence=visible.float(), frames=())
    return pck_scores(prediction, batch) | tapvid_scores(prediction, batch)


def test_padding_and_points_with_incomplete_labels_do_not_count(clip):
    whole = scores_of(clip)
    torch.testing.assert_close(scores_of(pad_points(clip, 9)), whole)
    fewer = clip.map(lambda x: x[..., :4, :] if x.shape[-1] == 2 else x[..., :4])
    labelled = clip.labelled.clone()
    labelled[-1, 4] = False
    tapvid = ("AJ", "OA", "delta_avg")
    incomplete, without = (
        scores_of(replace(clip, labelled=labelled)),
        scores_of(replace(fewer, video=clip.video)),
    )
    assert all(incomplete[name] == without[name] and without[name].isfinite() for name in tapvid)
    from_query = scores_of(replace(clip, labelled=torch.arange(6)[:, None] >= clip.queries.frame))
    assert all(from_query[name] == whole[name] for name in tapvid)


def test_a_clip_without_labels_has_no_scores(clip):
    nothing = replace(clip, labelled=torch.zeros_like(clip.labelled), located=torch.zeros_like(clip.located))
    assert all(value.isnan().all() for value in scores_of(nothing).values())
    torch.testing.assert_close({k: v[:1] for k, v in scores_of(clip, nothing).items()}, scores_of(clip))


# Phases of a step.


@pytest.mark.gpu
def test_work_that_is_queued_on_a_gpu_counts_for_the_phase_that_queued_it():
    timeline = Timeline(torch.device("cuda"), "forward_backward")
    large = torch.rand(4096, 4096, device="cuda")
    for _ in range(20):
        large = (large @ large).clamp(max=1)
    timeline.enter("other")
    taken = timeline.take()
    assert taken["forward_backward"] > taken["other"] >= 0


def test_another_profiler_still_gets_everything(tmp_path):
    heard, inner = [], SimpleProfiler(dirpath=tmp_path, filename="inner")
    report_fetches(inner, lambda: heard.append("begins"), lambda: heard.append("ends"))
    names = ("[_TrainingEpochLoop].train_dataloader_next", "run_training_batch")
    for name in names:
        with inner.profile(name):
            heard.append(name)
    assert heard == ["begins", names[0], "ends", names[1]] and set(inner.recorded_durations) == set(names)


# Optimisation.


def rates(schedule):
    optimizer = torch.optim.SGD([nn.Parameter(torch.zeros(1))], lr=2.0)
    scheduler = schedule(optimizer, total_steps=100, warmup_share=0.1, final=0.1)
    values = []
    for _ in range(120):
        values.append(optimizer.param_groups[0]["lr"])
        optimizer.step()
        scheduler.step()
    return values


@pytest.mark.parametrize(("schedule", "half"), [(onecycle, 0.55), (cosine, 0.55), (exponential, 0.1**0.5)])
def test_the_rate_rises_then_falls_to_its_final_share_and_stays(schedule, half):
    values = rates(schedule)
    assert values[0] == pytest.approx(2.0 / 11) and values[10] == 2.0 == max(values)
    assert values[:11] == sorted(values[:11]) and values[10:] == sorted(values[10:], reverse=True)
    assert [values[i] for i in (55, 100, 119)] == pytest.approx([2 * half, 0.2, 0.2])


def optimisation(lr_batch, power=0.5):
    return Optimisation(
        lambda groups: torch.optim.AdamW(groups, lr=1.0, weight_decay=0.1),
        lambda optimizer: torch.optim.lr_scheduler.LambdaLR(optimizer, lambda step: min(1.0, (step + 1) / 4)),
        backbone_lr_scale=0.1,
        lr_batch=lr_batch,
        lr_batch_power=power,
    )


@pytest.mark.parametrize(
    ("lr_batch", "power", "factor"), [(None, 0.5, 1), (8, 0.5, 2), (8, 1, 4), (32, 1, 1)]
)
def test_the_rate_is_scaled_all_along_its_schedule(lr_batch, power, factor):
    optimizer, schedule = optimisation(lr_batch, power)(nn.Linear(2, 2), 32)
    rates = []
    for _ in range(5):
        rates.append(optimizer.param_groups[0]["lr"])
        optimizer.step()
        schedule.step()
    assert rates == pytest.approx([factor * share for share in (0.25, 0.5, 0.75, 1, 1)])


class HalfPretrained(Backbone):
    """Has released weights for one of two parts."""

    def __init__(self):
        super().__init__()
        self.trunk, self.stem = nn.Linear(2, 2), nn.Linear(2, 2, bias=False)

    def weight_targets(self):
        return (WeightTarget(name="trunk", module=self.trunk, convert=dict),)


def test_pretrained_parts_learn_more_slowly_and_vectors_are_not_decayed():
    net = nn.Module()
    net.backbone, net.head = HalfPretrained(), nn.Linear(2, 2)
    net.head.bias.requires_grad_(requires_grad=False)
    optimizer, _ = optimisation(lr_batch=None)(net, 8)
    found = {
        (group["initial_lr"], group["weight_decay"]): len(group["params"]) for group in optimizer.param_groups
    }
    assert found == {(0.1, 0.1): 1, (0.1, 0.0): 1, (1.0, 0.1): 2}


def test_the_average_follows_closely_at_first_and_slowly_later():
    net = nn.Linear(1, 1, bias=False)
    nn.init.zeros_(net.weight)
    average = WeightAverage(net, decay=0.999)
    nn.init.ones_(net.weight)
    average.update(net)
    assert average.weights["weight"].item() == pytest.approx(1 - 2 / 11)
    average.num_updates = 10**6
    nn.init.zeros_(net.weight)
    average.update(net)
    assert average.weights["weight"].item() == pytest.approx(0.999 * (1 - 2 / 11))


# Callbacks.


@pytest.mark.parametrize(("measured", "times"), [({}, 0), ({"train/loss": 1.0}, 0), ({"val/loss": 1.0}, 1)])
def test_a_monitor_that_no_validation_measures_is_reported_once(measured, times, tmp_path, caplog):
    caplog.set_level(logging.WARNING)
    callback = Checkpoints(str(tmp_path), "val/AJ", "max", every_n_steps=1, keep=1, max_failures=1)
    lightning = Mock(pl.Trainer, callback_metrics=measured, sanity_checking=False, is_global_zero=True)
    for _ in range(2):
        callback.on_validation_end(lightning, Mock(pl.LightningModule))
    said = [record.getMessage() for record in caplog.records if "best.ckpt" in record.getMessage()]
    assert len(said) == times and all("monitor=val/AJ" in text and "val/loss" in text for text in said)


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: Watchdog(0, 10, "stacks"), "0 < timeout_s <= slow_timeout_s"),
        (lambda: Watchdog(20, 10, "stacks"), "0 < timeout_s <= slow_timeout_s"),
        (lambda: Checkpoints("", "val/AJ", "best", 1, 1, 1), "mode is max or min, not 'best'"),
        (lambda: Checkpoints("", "val/AJ", "max", 1, 0, 1), "must be at least 1, got 0 and 1"),
        (lambda: MatchPictures(1, 0, 9), "must be at least 1, got 1, 0 and 9"),
        (lambda: optimisation(lr_batch=0), "lr_batch is a number of clips, or null, got 0"),
        (lambda: onecycle(torch.optim.SGD([torch.zeros(1)]), 0, 0.1, 0.1), "total_steps must be >= 1"),
    ],
)
def test_settings_without_sense_are_refused(make, message):
    with pytest.raises(ValueError, match=message):
        make()


def test_the_progress_bar_shows_the_chosen_metrics_that_are_known():
    bar = ProgressBar(["train/PCK@1", "val/AJ", "val/pose_AUC@10"], every_n_steps=1)
    values = {"train/loss": 1.25, "train/PCK@1": 0.5, "train/EPE": 3.0, "val/AJ": 0.125}
    assert bar._text(Mock(callback_metrics=values)) == "loss 1.250  PCK@1 0.500  val AJ 0.125"
