"""``python -m retracker.train``: user errors, and what the log leaves out."""

import logging
from pathlib import Path

import pytest
import torch

from retracker.train import main, set_up_logs

BOOSTER = "+experiment=booster"


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        (["totl_steps=3"], "totl_steps"),
        (["+experiment=trakcing"], "trakcing"),
        (["data.batch_size=0"], "batch_size must be"),
        (["=3"], "override"),
        (["resume=nowhere.ckpt"], "nowhere.ckpt"),
        *(([f"resume={kind}.ckpt"], f"{kind}.ckpt: ") for kind in ("torn", "text", "list", "foreign")),
        (["resume=tiny"], "tiny.safetensors: holds weights only"),
        (["resume=true"], "resume: expected"),
        (["resume=7"], "resume: expected"),
        (["model.image_sise=3"], "image_sise"),
        (["+module.foo=1", "pretrained=none"], "'foo'"),
        (["attention=fast", "pretrained=none"], "attention kernel 'fast' is unknown; choose from auto, math"),
        (["recompute.encode=-1", "pretrained=none"], "recompute: expected numbers of frames"),
        ([BOOSTER, "recompute.follow=1"], "recompute: only for trackers"),
        (["+experiment=tracking", "model=booster"], "model as chosen: for a FeatureBooster; module, loss@"),
        ([BOOSTER, "model=tiny"], "loss@module.loss as chosen: for a FeatureBooster; model: for"),
        (["loss@module.loss=booster"], "loss@module.loss as chosen: for a FeatureBooster; model, module:"),
        (["data=booster_warped", "pretrained=none"], "error: data as chosen: for a FeatureBooster; model:"),
        (["model.refiner.iterations=[2,2]"], "error: refiner.iterations: expected one number, or one for"),
        (["data=synthetic_posed", "data.pairing.num_points=0"], "error: data.pairing: "),
        (["finish=false", "+part.verifier.clps=1", "pretrained=none"], "'clps'"),
        (["global_batch=3", "data.batch_size=2", "pretrained=none"], "must be a multiple of the 2 clips"),
        (["global_batch=24", "trainer.accumulate_grad_batches=3", "pretrained=none"], "leave that at 1"),
        (["ckpt=tiny", "model.refiner.dim=64"], "error: tiny: "),
        (["paths.output_dir=taken", "pretrained=none"], "taken"),
        ([BOOSTER, "model.preset=orb-boost"], "orb-boost"),
        ([BOOSTER, "module.loss.near=20"], "near <= far"),
        ([BOOSTER, "data.min_known=0"], "min_known"),
        ([BOOSTER, "pretrained=a.pth"], "a booster takes auto or none, and files by ckpt; got 'a.pth'"),
        ([BOOSTER, "data=booster_megadepth", "data_root=nowhere"], "nowhere"),
        ([BOOSTER, "callbacks=matching"], "real_videos, callbacks.pose, callbacks.match_pictures: only"),
    ],
)
def test_a_users_mistake_is_one_line_and_exit_code_2(overrides, message, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("taken").touch()
    torch.save({"state_dict": {"weight": torch.zeros(999)}}, "foreign.ckpt")
    torch.save([1, 2], "list.ckpt")
    Path("torn.ckpt").write_bytes(Path("foreign.ckpt").read_bytes()[:900])
    Path("text.ckpt").write_text("e is not a checkpoint")
    # srun hides the exit code behind a higher one of another task, so the batch script looks for this file.
    monkeypatch.setenv("RETRACKER_REQUEUES", "requeues")
    Path("requeues").touch()
    assert main(["trainer.accelerator=cpu", "trainer.devices=1", *overrides]) == 2
    assert not Path("requeues").exists()
    lines = capsys.readouterr().err.strip().splitlines()
    assert message in lines[-1] and lines[-1].startswith("error: ")
    assert not any("Traceback" in line for line in lines)
    assert "Error in call to target" not in lines[-1]  # Hydra's repetition of the same


def test_the_requests_of_a_download_stay_out_of_the_log(caplog):
    caplog.set_level(logging.INFO)
    set_up_logs()
    logging.getLogger("httpx2").info("HTTP Request: GET")
    logging.getLogger("httpx2").warning("a warning")
    assert caplog.messages == ["a warning"]
