"""Backbones with a top-down pyramid learn to track about as fast as XFeat does."""

import pytest
from training_runs import NO_SAVING, run

STEPS = ("+experiment=tracking", "data.batch_size=1", "total_steps=150", "trainer.val_check_interval=150")
# model=tiny reaches 0.50 in these steps; with flat local correlation a net stays below 0.2.
MIN_DELTA_AVG = 0.47


@pytest.mark.slow
@pytest.mark.parametrize("choice", ["model=small", "backbone@model.backbone=resnet18_fpn"])
def test_it_learns_to_track_in_150_steps(choice, from_hub, tmp_path):
    from_hub("facebook/dinov2-small")
    from_hub("timm/resnet18.a1_in1k")
    trainer = run(tmp_path, choice, NO_SAVING, "trainer=cpu", "data.num_workers=0", base=STEPS)
    assert trainer.callback_metrics["val/delta_avg"] > MIN_DELTA_AVG
