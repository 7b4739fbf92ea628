"""The packaged weights `dino` are a graft, and `model=dino` is their network."""

import pytest
import torch

from retracker import OnlineTracker, load
from retracker.__main__ import main
from retracker.checkpoint import read_weights
from retracker.checkpoint.comparing import differences
from retracker.checkpoint.settings import config_to_train
from retracker.configuration import compose_config, to_dict


@pytest.fixture
def graft(from_hub, tmp_path):
    from_hub("facebook/dinov2-small")
    return lambda *sources: main(["weights", "graft", *sources, str(tmp_path / "out.safetensors"), "--half"])


def test_the_command_reproduces_dino_but_for_its_gate(graft, tmp_path):
    assert graft("tiny", "dino-v1") == 0
    config, tensors = read_weights(tmp_path / "out.safetensors")
    expected_config, expected_tensors = read_weights("dino")
    del expected_config["gate"], expected_config["tracking"]["returns"]
    assert differences(config, expected_config) == []
    network = {name: x for name, x in expected_tensors.items() if not name.startswith("gate.")}
    torch.testing.assert_close(tensors, network, rtol=0, atol=0)


def test_a_graft_has_only_the_fitted_parts_of_its_base(graft, tmp_path):
    assert graft("tiny-v4", "dino") == 0
    assert load(tmp_path / "out.safetensors").steerer is None


@pytest.mark.parametrize(
    ("base", "donor", "cause"),
    [("dino", "tiny", "first weights without"), ("tiny-v1", "dino", "does not fit")],
)
def test_weights_that_cannot_be_grafted_are_refused(graft, base, donor, cause, capsys):
    assert graft(base, donor) == 2
    assert cause in capsys.readouterr().err


@pytest.mark.parametrize(("name", "overrides"), [("dino", []), ("dino-v1", ["~model.tracking"])])
def test_the_model_dino_has_the_configuration_of_the_weights(name, overrides):
    stored, _ = read_weights(name)
    model = to_dict(compose_config("train", ["model=dino", *overrides]).model)
    assert differences(config_to_train(model, stored), stored) == []


def test_a_snapshot_of_the_earlier_weights_names_them(from_hub):
    from_hub("facebook/dinov2-small")
    snapshot = OnlineTracker(load("dino-v1")).snapshot()
    with pytest.raises(ValueError, match="dino-v1"):
        OnlineTracker(load("dino")).restore(snapshot)


def test_a_network_that_gains_dinov2_loses_its_gate():
    model = to_dict(compose_config("train", ["model=dino"]).model)
    assert config_to_train(model, read_weights("tiny")[0])["gate"] is None
    assert config_to_train(model, read_weights("dino")[0])["gate"] is not None
