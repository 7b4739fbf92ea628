"""Means over clips, scores, phases of a step, schedules, the average, and callbacks."""

from dataclasses import replace
from functools import partial
from itertools import accumulate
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
from retracker.models.backbones.backbone import WeightTarget
from retracker.shell import memory_advice, out_of_memory
from retracker.training.callbacks import Activity, Checkpoints, ProgressBar, Watchdog
from retracker.training.image_logging import MatchPictures
from retracker.training.module import MAX_SAVED_STATES, ClipMeans, NonFiniteGuard, WeightAverage
from retracker.training.optimisation import Optimisation, cosine, exponential, onecycle
from retracker.training.throughput import Throughput, Timeline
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
    incomplete = scores_of(replace(clip, labelled=labelled))
    without = scores_of(replace(fewer, video=clip.video))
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
    timeline = Timeline(torch.device("cuda"))
    timeline.enter("forward_backward")
    large = torch.rand(4096, 4096, device="cuda")
    for _ in range(20):
        large = (large @ large).clamp(max=1)
    timeline.enter("other")
    taken = timeline.take()
    assert taken["forward_backward"] > taken["other"] >= 0


# Optimisation.


def rates(optimizer, scheduler, num_steps):
    for _ in range(num_steps):
        yield optimizer.param_groups[0]["lr"]
        optimizer.step()
        scheduler.step()


@pytest.mark.parametrize(("schedule", "half"), [(onecycle, 0.55), (cosine, 0.55), (exponential, 0.1**0.5)])
def test_the_rate_rises_then_falls_to_its_final_share_and_stays(schedule, half):
    optimizer = torch.optim.SGD([nn.Parameter(torch.zeros(1))], lr=2.0)
    values = list(rates(optimizer, schedule(optimizer, total_steps=100, warmup_share=0.1, final=0.1), 120))
    assert values[0] == pytest.approx(2.0 / 11) and values[10] == 2.0 == max(values)
    assert values[:11] == sorted(values[:11]) and values[10:] == sorted(values[10:], reverse=True)
    assert [values[i] for i in (55, 100, 119)] == pytest.approx([2 * half, 0.2, 0.2])


def optimisation(lr_batch, power=0.5):
    adamw = partial(torch.optim.AdamW, lr=1.0, weight_decay=0.1)
    warm_up = partial(onecycle, total_steps=6, warmup_share=0.5, final=1.0)
    return Optimisation(adamw, warm_up, backbone_lr_scale=0.1, lr_batch=lr_batch, lr_batch_power=power)


@pytest.mark.parametrize(("clips", "power", "factor"), [(None, 0.5, 1), (8, 0.5, 2), (8, 1, 4), (32, 1, 1)])
def test_the_rate_is_scaled_all_along_its_schedule(clips, power, factor):
    found = list(rates(*optimisation(clips, power)(nn.Linear(2, 2), 32), 5))
    assert found == pytest.approx([factor * share for share in (0.25, 0.5, 0.75, 1, 1)])


def test_pretrained_parts_learn_more_slowly_and_vectors_are_not_decayed():
    backbone = nn.ModuleDict({"trunk": nn.Linear(2, 2), "stem": nn.Linear(2, 2, bias=False)})
    backbone.weight_targets = lambda: [WeightTarget(name="trunk", module=backbone.trunk, convert=dict)]
    net = nn.ModuleDict({"backbone": backbone, "head": nn.Linear(2, 2)})
    net.head.bias.requires_grad_(requires_grad=False)
    optimizer, _ = optimisation(lr_batch=None)(net, 8)
    found = {(g["initial_lr"], g["weight_decay"]): len(g["params"]) for g in optimizer.param_groups}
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


def test_the_progress_bar_shows_the_chosen_metrics_that_are_known(caplog):
    bar = ProgressBar(["train/PCK@1", "val/AJ", "val/pose_AUC@10"], every_n_steps=1)
    values = {"train/loss": 1.25, "train/PCK@1": 0.5, "train/EPE": 3.0, "val/AJ": 0.125}
    module = Mock(pl.LightningModule)
    trainer = Mock(pl.Trainer, callback_metrics=values, global_step=2, max_steps=9, accumulate_grad_batches=1)
    caplog.set_level("INFO")
    bar.on_train_batch_end(trainer, module, None, None, 1)  # the validation in these values is an earlier one
    bar.on_validation_end(trainer, module)
    assert caplog.messages == ["step 2/9  loss 1.250  PCK@1 0.500", "step 2/9  val AJ 0.125"]


@pytest.mark.parametrize(
    ("waits", "ends"),
    [([0.05] * 19, False), ([0.05] * 22, True), ([0.05, 3600.0, 0.05], False)],  # suspended for an hour
)
def test_the_watchdog_does_not_count_time_in_which_the_process_was_suspended(monkeypatch, waits, ends):
    watchdog, clock = Watchdog(1.0, 1.0, "nowhere"), Mock(side_effect=accumulate(waits, initial=0.0))
    monkeypatch.setattr("retracker.training.callbacks.time", Mock(monotonic=clock))
    watchdog._over = Mock(wait=Mock(side_effect=[False] * len(waits) + [True]))
    watchdog._activity, watchdog._end = Activity("waiting", 3, 1.0), Mock()
    watchdog._watch()
    watchdog._stop()
    assert watchdog._end.called == ends


def test_states_of_skipped_steps_do_not_fill_the_disk(tmp_path):
    guard = NonFiniteGuard(patience=99, directory=str(tmp_path))
    for step in range(MAX_SAVED_STATES + 3):
        guard.skip_step(torch.nn.Linear(1, 1), {"loss": torch.tensor(nan)}, ("clip",), step, 0)
    assert len(list(tmp_path.iterdir())) == MAX_SAVED_STATES


def test_advice_leaves_out_what_cannot_be_lowered():
    settings = {"data.batch_size": 1, "data.window.num_frames": 24, "recompute.encode": 0}
    said = memory_advice(MemoryError(), settings)
    assert said.startswith("out of memory: MemoryError. Lower") and "data.batch_size" not in said
    assert "1. clip length: data.window.num_frames (now 24); 2. " in said
    assert "recompute.encode (now 0)" in said
    assert out_of_memory(torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2 GiB"))
    assert not out_of_memory(RuntimeError("mat1 and mat2 shapes cannot be multiplied"))
    assert not out_of_memory(ValueError("out of memory"))


def test_a_users_profiler_still_gets_every_call():
    profiler, names = SimpleProfiler(), {"[_TrainingEpochLoop].train_dataloader_next", "run_training_batch"}
    Throughput().on_train_start(pl.Trainer(profiler=profiler, logger=False), pl.LightningModule())
    for name in names:
        with profiler.profile(name):
            pass
    assert set(profiler.recorded_durations) == names
