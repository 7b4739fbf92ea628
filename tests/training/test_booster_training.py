"""Training a FeatureBooster with the real configuration."""

import pair_layouts.megadepth_d2net
import pytest
import torch
from pair_layouts import still
from training_runs import NO_SAVING, NO_VALIDATION, assert_same, run, saved

from retracker.checkpoint import build_net, load_booster, read_torch
from retracker.configuration import compose_config, to_dict
from retracker.models.descriptor import booster_inputs
from retracker.train import build_data, build_module

SMALL = ("+experiment=booster", "+debug=fast", "trainer.accelerator=cpu", "trainer.devices=1")
SMALL += ("data.batch_size=2", "data.val_pairs=2", "data.extractor.detector.max_keypoints=48")
WARPED = ("data.min_known=4", "data.train.photographs.size=128", "data.val.size=128")
SIFT = ("model.preset=SIFT+Boost-F", "extractor@data.extractor=sift")


def test_a_run_leaves_a_booster_that_loads_and_resumes_exactly(tmp_path):
    whole = run(tmp_path / "whole", base=(*SMALL, *WARPED))
    for name in ("last", "best"):
        booster = load_booster(saved(tmp_path / "whole", name))
        assert booster.binary and booster.final_proj.out_features == 256
    callbacks = read_torch(saved(tmp_path / "whole"))["callbacks"]
    assert any(0 <= state.get("best", -1) <= 1 for state in callbacks.values())
    before = f"resume={saved(tmp_path / 'whole', 'last.1')}"
    resumed = run(tmp_path / "resumed", before, NO_VALIDATION, NO_SAVING, base=(*SMALL, *WARPED))
    assert resumed.global_step == 3
    assert_same(resumed.lightning_module.net.state_dict(), whole.lightning_module.net.state_dict())


def test_sift_trains_on_crops_of_megadepth_and_from_a_checkpoint(tmp_path):
    root = tmp_path / "data" / "megadepth"
    pair_layouts.megadepth_d2net.LAYOUT.write(root, [still(seed) for seed in (11, 12)])
    for name in ("train_scenes_disk.txt", "valid_scenes_disk.txt"):
        (root / name).write_text("\n".join(pair_layouts.megadepth_d2net.SCENES))
    posed = ["data=booster_megadepth", f"data_root={tmp_path / 'data'}", "data.min_known=1"]
    for part in ("train.megadepth", "val"):
        posed += [f"data.{part}.pairs.size=256", f"data.{part}.crop=160"]
    run(tmp_path, *SIFT, *posed, "trainer.max_steps=1", "trainer.val_check_interval=1", base=SMALL)
    best = saved(tmp_path, "best")
    net = build_module(compose_config("train", [*SMALL, *SIFT, f"ckpt={best}"]), fresh=True).net
    assert_same(net.state_dict(), load_booster(best).state_dict())


@pytest.fixture(scope="module")
def pair():
    """One pair of images, as a batch."""
    cfg = compose_config("train", [*SMALL, *WARPED, "data.extractor.detector.max_keypoints=96"])
    data = build_data(cfg)
    return data.collate([data.stream[0]])


def test_a_preset_that_does_not_fit_the_extractor_is_refused(pair):
    module = build_module(compose_config("train", [*SMALL, SIFT[0]]), fresh=True)
    with pytest.raises(ValueError, match=r"\[128, 2\] numbers, the extractor of data finds \[256, 2\]"):
        module.compute_loss(pair)


def test_every_parameter_learns_and_a_pair_is_learnt_by_heart(pair):
    torch.manual_seed(0)
    module = build_module(compose_config("train", SMALL), fresh=True)
    optimiser = torch.optim.AdamW(module.net.parameters(), lr=1e-3)
    learnt = set()
    before = module.training_scores(module.compute_loss(pair)[0], pair)
    for _ in range(25):
        optimiser.zero_grad()
        module.compute_loss(pair)[1].backward()
        learnt |= {n for n, p in module.net.named_parameters() if p.grad is not None and p.grad.any()}
        optimiser.step()
    after = module.training_scores(module.compute_loss(pair)[0], pair)
    # A key's bias does not change a softmax over keypoints.
    untouched = {name for name, _ in module.net.named_parameters()} - learnt
    assert all(name.endswith("attn.key.bias") for name in untouched)
    assert after["AP"].item() > max(before["AP"].item(), 1.3 * before["AP_raw"].item())
    assert before["AP_raw"] == after["AP_raw"] and before["MMA@3_raw"] == after["MMA@3_raw"]


def test_averaged_weights_are_validated(pair):
    """ORB's bits are -1 and 1: public code leaves them 0 and 1 for ORB+Boost-B, and the boost loss is 0."""
    cfg = compose_config("train", SMALL)
    module, other = build_module(cfg, fresh=True), build_net(to_dict(cfg.model))
    module.average.weights = dict(other.named_parameters())
    module.validation_step(pair, 0)
    module.net = other
    expected = module.training_scores(module.compute_loss(pair)[0], pair)["AP"].item()
    assert module.val_means.take(world_size=1)["AP"] == pytest.approx(expected, abs=1e-6)
    assert pair.features0.descriptors.unique().tolist() == [-1.0, 1.0]
    assert booster_inputs(pair.features0)[1].shape == (1, pair.moved0.shape[1], 4)
