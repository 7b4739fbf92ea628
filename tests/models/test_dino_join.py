"""model=dino: it starts as the packaged weights, learns beside DINOv2, and is saved without DINOv2."""

import warnings
from copy import deepcopy

import pytest
import timm
import torch
from safetensors.torch import load_file, save_file

from retracker import track
from retracker.checkpoint import build_net, load, read_weights, save_safetensors
from retracker.checkpoint.pretrained import caching_in, digest_of
from retracker.checkpoint.registers import with_digest
from retracker.checkpoint.settings import config_to_train
from retracker.configuration import compose_config, to_dict
from retracker.data.cache import DiskCache
from retracker.models.semantics import similarities
from retracker.train import build_module
from retracker.training.fine_tuning import start_from, train_only
from retracker.training.interpolate import interpolate
from retracker.training.token_cache import cache_tokens
from retracker.training.validation import net_as_shipped
from retracker.training.weight_files import reconfigured
from retracker.types import MatchLevel

VIT = "vit_small_patch14_dinov2"
OTHER_DINO = f"not the weights of {VIT} that this model expects"

pytestmark = pytest.mark.filterwarnings(f"ignore:.*{OTHER_DINO}")


@pytest.fixture(autouse=True)
def released(tmp_path, monkeypatch):
    """The weights of a transformer with one block, in the cache."""

    def create(name, original=timm.create_model, **options):
        return original(name, **options, depth=1)

    monkeypatch.setattr(timm, "create_model", create)
    monkeypatch.setenv("RETRACKER_CACHE", str(tmp_path))
    torch.manual_seed(0)
    state = timm.create_model(VIT).state_dict()
    save_file(state, tmp_path / f"{VIT}.safetensors")
    return state


@pytest.fixture
def dino():
    model = to_dict(compose_config("train", ["+experiment=fine_tune", "model=dino"]).model)
    config = config_to_train(model, read_weights("tiny")[0])
    net = build_net(config)
    start_from(net, model, "tiny", skip=[])
    net.config = config
    return net.eval()


@pytest.fixture
def trained(dino):
    for name, weight in dino.named_parameters():
        if ".semantic_" in name or ".to_map." in name:
            torch.nn.init.normal_(weight, std=0.1)
    return dino


@pytest.fixture
def clip(batch):
    return batch.video[:1, :3], batch.queries.map(lambda x: x[:1])


@torch.no_grad()
def test_it_starts_as_the_network_tiny(dino, clip):
    found, expected = (net(*clip) for net in (dino, load("tiny")))
    torch.testing.assert_close(found.tracks, expected.tracks, atol=1e-3, rtol=0)
    torch.testing.assert_close(found.confidence, expected.confidence, atol=1e-4, rtol=0)


def test_the_recipe_trains_all_layers_that_tiny_lacks_and_no_others(trained, clip):
    train_only(trained, compose_config("train", ["+experiment=dino"]).train_only)
    last = trained.train()(*clip).frames[-1]
    estimate = last.refined[-1]
    outputs = last.cells, last.coarse.certainty, estimate.xy, estimate.certainty
    sum(output.square().mean() for output in outputs).backward()
    learning = {name for name, x in trained.named_parameters() if x.grad is not None and x.grad.any()}
    assert learning == trained.state_dict().keys() - load("tiny").state_dict().keys()


def test_the_recipes_clips_can_be_shared_among_the_eight_gpus_of_a_node():
    data = compose_config("train", ["+experiment=dino"]).data
    assert data.block % (8 * data.batch_size) == 0 and data.distinct % data.block == 0


@torch.no_grad()
def test_its_file_lacks_the_transformer_and_loads_as_the_same_net(trained, clip, tmp_path):
    save_safetensors(trained, trained.config, tmp_path / "net.safetensors")
    assert not any(".vit." in key for key in load_file(tmp_path / "net.safetensors"))
    expected = trained(*clip).confidence
    assert not torch.allclose(expected, load("tiny")(*clip).confidence, atol=1e-3)
    for net in (load(tmp_path / "net.safetensors"), reconfigured(trained, {}), deepcopy(trained)):
        assert torch.equal(net(*clip).confidence, expected)


def test_a_point_does_not_depend_on_the_others(trained, sample):
    queries = [[0, 20.0, 30.0], [1, 40.0, 12.0], [0, 9.0, 50.0]]
    alone, together = (track(trained, sample.video[:4], given) for given in (queries[:1], queries))
    torch.testing.assert_close(alone.tracks[:, 0], together.tracks[:, 0], atol=1e-3, rtol=0)


def test_similarity_is_the_cosine_of_dinos_channels_for_the_query_and_for_what_is_remembered():
    cells = torch.tensor([[9.0, 9.0], [1, 0], [0, 1]]).view(1, 3, 1, 2)  # the CNN has the first channel
    target = MatchLevel(map=cells, stride=8.0, offset=4.0, directions=torch.ones(1, 2, 1), contexts=())
    token = torch.tensor([[[5.0, 3, 4]]])
    remembered = torch.tensor([[[[5.0, 0, 2], [5, 7, 0]]]])
    found = similarities(token, remembered, torch.tensor([[[True, False]]]), target)
    torch.testing.assert_close(found[0, 0], torch.tensor([[0.6, 0.8], [0, 1]]))


@torch.no_grad()
def test_cached_tokens_are_computed_once_for_each_clip(dino, sample, tmp_path):
    body = dino.backbone.dino.body
    first, second = sample.video[:2, :, :32, :32].split(1)
    expected = body(first / 255)
    cache_tokens(dino, DiskCache(str(tmp_path / "tokens"), limit_gb=1))
    calls = []
    body.vit.norm.register_forward_hook(lambda *_: calls.append(1))
    found = [body(images / 255) for images in (first, second, first)]
    assert len(calls) == 2
    torch.testing.assert_close(found[2], expected, atol=1e-2, rtol=0)


@torch.no_grad()
def test_tokens_are_cached_for_the_weights_that_a_resumed_run_loads_late(dino, sample, tmp_path):
    images = sample.video[:1, :, :32, :32] / 255
    resumed = deepcopy(dino)
    for net in (dino, resumed):
        cache_tokens(net, DiskCache(str(tmp_path / "tokens"), limit_gb=1))
    resumed.backbone.dino.body.vit.norm.bias += 1
    first, second = (net.backbone.dino.body(images) for net in (dino, resumed))
    assert not torch.equal(first, second)


def test_pretrained_names_the_transformers_weights(dino, released, tmp_path):
    other = {key: value + 1 for key, value in released.items()}
    save_file(other, tmp_path / "mine.safetensors")
    net = build_net(dino.config, pretrained=str(tmp_path / "mine.safetensors"))
    torch.testing.assert_close(dict(net.backbone.dino.body.vit.state_dict()), other)


def test_the_packaged_weights_warn_of_another_transformer():
    with pytest.warns(UserWarning, match=OTHER_DINO):
        load("dino")


@pytest.mark.parametrize(
    ("change", "warns"), [(torch.clone, False), (torch.Tensor.half, False), (torch.neg, True)]
)
def test_a_file_knows_the_transformer_that_it_was_trained_with(dino, released, change, warns, tmp_path):
    save_safetensors(dino, with_digest(dino.config, dino), tmp_path / "net.safetensors")
    save_file({key: change(value) for key, value in released.items()}, tmp_path / f"{VIT}.safetensors")
    with warnings.catch_warnings(record=True, action="always") as caught:
        load(tmp_path / "net.safetensors")
    assert any(OTHER_DINO in str(each.message) for each in caught) == warns


def test_a_model_is_loaded_with_the_transformer_in_a_sites_cache(released, tmp_path):
    other = {key: value + 1 for key, value in released.items()}
    (tmp_path / "site").mkdir()
    save_file(other, tmp_path / "site" / f"{VIT}.safetensors")
    with caching_in(tmp_path / "site"):
        net = load("dino")
    assert torch.equal(net.backbone.dino.body.vit.cls_token, other["cls_token"])


def test_a_resumed_training_keeps_the_digest(dino):
    resumed = config_to_train(dino.config, with_digest(dino.config, dino))
    assert resumed["backbone"]["dino"]["digest"] == digest_of(dino.backbone.dino.body.vit)


def fine_tuning(pretrained):
    config = compose_config("train", ["+experiment=fine_tune", "model=dino", f"pretrained={pretrained}"])
    return build_module(config, fresh=True)


def test_the_pipeline_is_validated_with_the_transformer_that_training_was_given(released, tmp_path):
    other = {key: value + 1 for key, value in released.items()}
    save_file(other, tmp_path / "mine.safetensors")
    net = net_as_shipped(fine_tuning(tmp_path / "mine.safetensors"))
    torch.testing.assert_close(dict(net.backbone.dino.body.vit.state_dict()), other)


def test_training_records_the_transformer_that_it_was_given():
    module = fine_tuning("auto")
    assert module.net_config["backbone"]["dino"]["digest"] == digest_of(module.net.backbone.dino.body.vit)


@pytest.mark.parametrize(("pretrained", "warns"), [("none", True), ("auto", False)])
def test_training_warns_of_a_random_transformer(pretrained, warns, caplog):
    fine_tuning(pretrained)
    assert ("DINOv2 is random" in caplog.text) == warns


def test_interpolation_blends_the_trained_layers_and_keeps_dinov2(trained, released):
    start = trained.state_dict() | {"backbone.dino.to_map.bias": -trained.backbone.dino.to_map.bias}
    join = interpolate(start, trained, share=0.5, pretrained_share=0.5).backbone.dino
    assert not join.to_map.bias.any()
    assert torch.equal(join.body.vit.cls_token, released["cls_token"])
