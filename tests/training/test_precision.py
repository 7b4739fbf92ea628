"""A training in half precision validates and fits parts in the precision in which users track."""

import pytest
import torch
from small_training import PAIRS, QUICK, SMALL_NET
from training_runs import NO_SAVING, hooks, run

from retracker.configuration import compose_config
from retracker.launch.trainer import build_trainer
from retracker.models import attention

MATCHING = (
    "+experiment=matching",
    *QUICK,
    *SMALL_NET,
    *PAIRS,
    "trainer.devices=1",
    "total_steps=1",
    NO_SAVING,
)
MATCHING += ("data.val.pairs.size=64", "data.val.num_points=9", "callbacks.match_pictures.grid=4")


@pytest.fixture
def checked_types(monkeypatch):
    """Lets the rule for GPUs judge each use of a chosen kernel; holds the types that it was used with."""

    def check_as_on_gpu(kernel, device=None, dtype=None):
        check(kernel, device and "cuda", dtype)
        types.append(dtype)

    check, types = attention.check_kernel, []
    monkeypatch.setattr(attention, "check_kernel", check_as_on_gpu)
    return types


def arithmetic():
    return (
        torch.is_autocast_enabled("cpu"),
        torch.get_float32_matmul_precision(),
        torch.backends.cudnn.allow_tf32,
    )


def test_flash_trains_in_bf16_while_callbacks_compute_as_tracking_does(tmp_path, checked_types):
    def note(_):
        seen.append(arithmetic())

    seen, as_tracking = [], arithmetic()
    watch = hooks(on_validation_batch_end=note, on_validation_epoch_end=note)
    watch.on_train_start = lambda *_: checked_types.clear()
    trainer = run(tmp_path, "attention=flash", "trainer.precision=bf16-mixed", callback=watch, base=MATCHING)
    assert "val/pose_AUC@10" in trainer.callback_metrics and set(checked_types) == {torch.bfloat16}
    assert set(seen) == {as_tracking} and arithmetic() == as_tracking  # the parts are fitted afterwards
    assert torch.get_float32_matmul_precision() == "highest"


@pytest.mark.usefixtures("checked_types")
def test_a_kernel_that_no_training_step_could_use_is_refused_at_the_start():
    with pytest.raises(ValueError, match="'flash' computes in half precision on GPUs, got torch.float32"):
        build_trainer(compose_config("train", ["trainer=cpu", "attention=flash"]), [], logger=False)
