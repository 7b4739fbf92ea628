"""Backbones with a top-down pyramid learn to track in a few steps."""

import pytest
from training_runs import NO_SAVING, run

STEPS = ("+experiment=tracking", "data.batch_size=1", "total_steps=60", "trainer.val_check_interval=60")
STEPS += ("trainer=cpu", "data.num_workers=0", "finish=false", "~callbacks.pictures")
CLIPS = [
    f"data.{dataset}.{setting}"
    for dataset in ("train.synthetic", "val")
    for setting in ("size=64", "num_frames=3", "num_points=24")
]
# model=small reaches 0.54 and resnet18_fpn 0.48. With model.backbone.standardise=false, whose local
# correlation is flat, model=small ends at 0.38.
MIN_DELTA_AVG = 0.44


@pytest.mark.slow
@pytest.mark.parametrize("choice", ["model=small", "backbone@model.backbone=resnet18_fpn"])
def test_it_learns_to_track_in_60_steps(choice, from_hub, tmp_path):
    from_hub("facebook/dinov2-small")
    from_hub("timm/resnet18.a1_in1k")
    trainer = run(tmp_path, choice, *CLIPS, NO_SAVING, base=STEPS)
    assert trainer.callback_metrics["val/delta_avg"] > MIN_DELTA_AVG
