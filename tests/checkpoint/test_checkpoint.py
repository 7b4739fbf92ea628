"""A net is rebuilt from its file alone, and from nothing that could run code."""

import os
import pickle
from copy import deepcopy
from importlib import resources
from pathlib import Path

import pytest
import torch
from safetensors.torch import save_file

import retracker
from retracker import checkpoint
from retracker.__main__ import main
from retracker.benchmarks.baselines import stay
from retracker.benchmarks.protocol import Tracked
from retracker.benchmarks.tracking import queries_txy, score_clip
from retracker.checkpoint import build_net, load, load_booster, same_net, save_safetensors, write_atomically
from retracker.checkpoint.comparing import differences
from retracker.checkpoint.settings import with_settings
from retracker.configuration import compose_config, to_dict
from retracker.data.datasets.synthetic import Synthetic
from retracker.models.descriptor import PRESETS, build_booster


@pytest.fixture
def lightning(net):
    """What a training run saves: the net under "net.", next to tensors that are not the net's."""
    state = {f"net.{name}": value for name, value in net.state_dict().items()}
    config = with_settings(to_dict(compose_config("train", []).model))
    return {"state_dict": state | {"loss.weight": torch.ones(1)}, "net_config": config, "global_step": 3}


def assert_same(net, other):
    assert not net.training
    torch.testing.assert_close(dict(net.state_dict()), dict(other.state_dict()), rtol=0, atol=0)


@pytest.mark.parametrize("name", ["net.ckpt", "net.safetensors"])
def test_a_net_comes_back_with_its_configuration_if_it_is_whole(lightning, net, name, tmp_path):
    path, config = tmp_path / name, lightning["net_config"]
    before = deepcopy(config)
    write_atomically(lightning, path) if name.endswith("ckpt") else save_safetensors(net, config, path)
    found, size = load(path), path.stat().st_size
    assert_same(found, net)
    assert differences(found.config, config) == [] and config == before
    for share in (0.999, 0.5, 0.01, 0.0):
        os.truncate(path, int(share * size))
        with pytest.raises(ValueError, match=rf"\A.*{name}: .*\Z"):  # in one line
            load(path)


def test_half_files_are_half_as_big_and_come_back_as_float32(tmp_path):
    whole, back, half = (tmp_path / name for name in ("whole.safetensors", "back.ckpt", "half.safetensors"))
    for words in (["tiny", whole], [whole, back], [back, half, "--half"]):
        assert main(["weights", "convert", *map(str, words)]) == 0
    tiny, net = load("tiny"), load(half)
    assert_same(load(back), tiny)
    assert half.stat().st_size < 0.6 * whole.stat().st_size < 16 * 2**20
    assert {p.dtype for p in net.parameters()} == {torch.float32}
    for name, value in net.named_parameters():
        assert torch.equal(value, tiny.get_parameter(name).half().float()), name


def test_half_refuses_what_it_cannot_hold(tmp_path):
    net = torch.nn.Linear(1, 1)
    torch.nn.init.constant_(net.weight, 1e6)
    with pytest.raises(ValueError, match="float16"):
        save_safetensors(net, {}, tmp_path / "half.safetensors", half=True)
    assert not list(tmp_path.iterdir())


def test_tensors_that_do_not_fit_are_named(lightning, tmp_path):
    first, second, *_ = (key for key in lightning["state_dict"] if key.startswith("net.refiner"))
    del lightning["state_dict"][first]
    lightning["state_dict"] |= {second: torch.zeros(3, 3, 3), "net.stray": torch.zeros(1)}
    write_atomically(lightning, tmp_path / "last.ckpt")
    message = r"last.ckpt.* lacks refiner.*; it also has stray; shapes differ: .* \(3, 3, 3\) instead of"
    with pytest.raises(ValueError, match=message):
        load(tmp_path / "last.ckpt")


def test_files_of_another_model_are_refused(tmp_path):
    contents = ({"model": {}}, {"state_dict": {}, "epoch": 1}, [1, 2], torch.zeros(2))
    for index, content in enumerate(contents):
        torch.save(content, tmp_path / f"{index}.ckpt")
    save_file({"a": torch.zeros(1)}, tmp_path / "other.safetensors")
    for path in tmp_path.iterdir():
        with pytest.raises(ValueError, match=f"{path.name}: not a ReTracker checkpoint"):
            load(path)


class Payload:
    """Unpickling it would call os.mkdir: what a hostile checkpoint does."""

    def __reduce__(self):
        return os.mkdir, ("owned",)


def test_pickled_code_is_refused_and_not_run(lightning, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    torch.save(lightning | {"extra": Payload()}, "evil.ckpt")
    Path("plain.ckpt").write_bytes(pickle.dumps(Payload()))
    for name in ("evil.ckpt", "plain.ckpt"):
        with pytest.raises(ValueError, match=f"{name}: refused"):
            load(name)
    assert not Path("owned").exists()


def test_no_first_byte_of_a_text_file_escapes_as_another_error(tmp_path):
    path = tmp_path / "text.ckpt"
    for first in range(256):
        path.write_bytes(bytes([first]) + b"his is a text file\n")  # each byte is taken for an instruction
        with pytest.raises(ValueError, match="text.ckpt: "):
            checkpoint.read_torch(path)


@pytest.mark.parametrize(
    "target",
    ["os.system", "torch.nn.Linear", "retracker.data.Anything", "retracker.modelsx.Net", 3, None]
    + ["retracker.models.network.torch", "retracker.models.network.absent", "retracker.models.network.nn"],
)
def test_only_parts_of_the_models_are_built(target):
    with pytest.raises(ValueError, match=r"config\.part"):
        build_net({"_target_": "retracker.models.network.Choice", "part": {"_target_": target}})


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"sise": 3}, r"takes no sise; it takes sure, far_cells"),
        ({}, "needs far_cells, jitter_px, random_share, sure"),
        ({"_partial_": True}, "_partial_"),
    ],
)
def test_unknown_missing_and_underscored_keys_are_named(changes, message):
    with pytest.raises(ValueError, match=message):
        build_net({"_target_": "retracker.models.network.Choice"} | changes)


def test_an_older_configuration_is_of_the_same_net_if_what_it_lacks_is_the_default():
    kept = retracker.load("tiny").config
    older = kept | {"coarse": {key: x for key, x in kept["coarse"].items() if key != "position"}}
    by_default, chosen = (older | {"coarse": older["coarse"] | {"position": p}} for p in ("rope", "sine"))
    moved = older | {"choice": older["choice"] | {"_target_": "retracker.models.choice.Choice"}}
    assert same_net(older, older) and same_net(by_default, older) and same_net(older, moved)
    assert not same_net(chosen, older) and not same_net(older, chosen)
    assert same_net(kept, {key: x for key, x in kept.items() if key != "most_enlarged"})  # not for training
    assert not same_net(older | {"image_size": 7}, older) and not same_net(older, {})


def test_an_unknown_name_lists_what_there_is(tmp_path):
    with pytest.raises(FileNotFoundError, match="'tinny'.*packaged name"):
        load("tinny")
    with pytest.raises(FileNotFoundError, match="directory"):
        load(tmp_path)


# Boosters, of ours and of the authors.

AS_RELEASED = {"keypoint_encoder": True, "cross_boosting": True, "attention": "aft", "dropout": 0.0}


def booster_config(preset, **switches):
    target = "retracker.models.descriptor.build_booster"
    return {"_target_": target, "preset": preset} | AS_RELEASED | switches


def saved(content, path):
    torch.save(content, path)
    return path


@pytest.mark.parametrize(
    ("preset", "switches"),
    [(preset, {}) for preset in PRESETS]
    + [("ORB+Boost-B", {"keypoint_encoder": False}), ("ORB+Boost-B", {"attention": "mha"})]
    + [("ALIKE+Boost-F", {"keypoint_encoder": False}), ("ORB+Boost-B", {"cross_boosting": False})],
)
def test_the_authors_files_are_known_by_their_shapes(preset, switches, tmp_path):
    net = build_booster(preset, **AS_RELEASED | switches).eval()
    content = {"epoch": 3, "feature_booster": net.state_dict()} if switches else net.state_dict()
    found = load_booster(saved(content, tmp_path / f"my_{preset.lower()}.pth"))
    assert_same(found, net)
    assert found.config == booster_config(preset, **switches)


def test_our_boosters_come_back_from_safetensors(tmp_path):
    net = build_booster("ORB+Boost-B", **AS_RELEASED)
    save_safetensors(net, booster_config("ORB+Boost-B"), tmp_path / "net.safetensors")
    assert_same(load_booster(tmp_path / "net.safetensors"), net)


def test_what_is_no_booster_is_refused_in_one_sentence(tmp_path):
    state = build_booster("SIFT+Boost-F", **AS_RELEASED).state_dict()
    torn = {key: value for key, value in state.items() if key != "attn_proj.layers.2.ffn.mlp.0.weight"}
    both = build_booster("SuperPoint+Boost-B", **AS_RELEASED).state_dict()
    for name, content, complaint in (
        ("list.pth", [1, 2], "expected the weights of a FeatureBooster"),
        ("words.pth", {"epoch": 3}, "expected the weights of a FeatureBooster"),
        ("wide.pth", state | {"denc.encoder.0.weight": torch.zeros(300, 128)}, r"of one of ORB\+Boost-B"),
        ("scalar.pth", state | {"final_proj.weight": torch.zeros(())}, r"of one of ORB\+Boost-B"),
        ("torn.pth", torn, "it lacks attn_proj.layers.2.ffn.mlp.0.weight"),
        ("best.pth", both, r"fit SuperPoint\+Boost-F and SuperPoint\+Boost-B alike; name the file"),
    ):
        with pytest.raises(ValueError, match=rf"\A.*{name}: .*{complaint}.*\Z"):
            load_booster(saved(content, tmp_path / name))
    with pytest.raises(ValueError, match="tiny.safetensors: expected a FeatureBooster, it holds a ReTracker"):
        load_booster("tiny")


# The weights that ship.


@pytest.mark.parametrize("name", checkpoint.packaged())
def test_the_shipped_nets_load_by_name_are_small_and_described(name, from_hub):
    if name.startswith("dino"):
        from_hub("facebook/dinov2-small")
    weights = resources.files("retracker") / "weights"
    net = load(name)
    assert not net.training and net.config["image_size"] == net.image_size
    assert len((weights / f"{name}.safetensors").read_bytes()) <= 16_000_000
    assert name in (weights / "MODEL_CARD.md").read_text()


@pytest.mark.parametrize("name", ["tiny", "dino"])
def test_the_weights_track_what_they_have_never_seen(name, from_hub):
    if name == "dino":
        from_hub("facebook/dinov2-small")
    clip = Synthetic(1, "medium", num_frames=12, num_points=32, size=256, seed=2718281)[0]
    found = retracker.track(load(name), clip.video, queries_txy(clip))
    ours = score_clip(clip, Tracked(tracks=found.tracks, visible=found.visible, confidence=found.confidence))
    unmoved = score_clip(clip, stay(clip.video, queries_txy(clip)))
    for score in ("average_jaccard", "average_pts_within_thresh"):
        assert ours[score] > unmoved[score] + 0.15
