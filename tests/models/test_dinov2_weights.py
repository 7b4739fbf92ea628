"""DINOv2's weights as people have them: layouts, files and folders, variants, and no network."""

import shutil
from functools import partial

import huggingface_hub.constants
import pytest
import skimage.data
import torch
from huggingface_hub import hf_hub_download
from huggingface_hub.errors import HfHubHTTPError
from safetensors.torch import save_file

from retracker.checkpoint import (
    build_net,
    fitted,
    load,
    load_backbone_weights,
    pretrained,
    read_weights,
    save_safetensors,
)
from retracker.checkpoint.registers import with_variant_of_pretrained
from retracker.checkpoint.settings import config_to_train
from retracker.configuration import compose_config, to_dict
from retracker.media.image import as_video
from retracker.models.backbones.dino import Dino, DinoBody
from retracker.models.backbones.dino_layouts import HUB_IDS

PLAIN, WITH_REGISTERS = "vit_small_patch14_dinov2", "vit_small_patch14_reg4_dinov2"
REVISION = 40 * "a"
# Of transformers 5.27's Dinov2Model with facebook/dinov2-small on `photograph`: channels 0 to 3, by token.
REFERENCE_TOKENS = {
    0: [2.4535, -2.2027, 1.5132, -1.3459],
    8: [3.0746, 2.3544, 1.6425, -1.2162],
    22: [-0.7336, 1.6984, -1.6542, -2.4968],
    53: [-1.1104, -0.2529, 2.2987, -2.6129],
}


def photograph():
    """6 x 9 patches: neither square nor of the size that DINOv2's positions are stored for."""
    return as_video([skimage.data.astronaut()[60:144, 160:286]]) / 127.5 - 1


@pytest.fixture
def hub_cache(tmp_path, monkeypatch):
    """An empty cache of the hub, behind a proxy that refuses with an error of the hub's HTTP library."""

    def download(hub_id, name, local_files_only=False, **_):
        if not local_files_only:
            raise HfHubHTTPError.__bases__[0]("403 Forbidden")
        return hf_hub_download(hub_id, name, local_files_only=True)

    def refuse(*_, **__):
        raise OSError("403 Forbidden")

    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_CACHE", str(tmp_path / "hub"))
    monkeypatch.setattr(pretrained, "hf_hub_download", download)
    monkeypatch.setattr(torch.hub, "download_url_to_file", refuse)
    return tmp_path / "hub"


def random_dino(name=PLAIN):
    backbone = Dino(DinoBody(name, grid_scale=1, residual_channels=0))
    for parameter in backbone.parameters():
        parameter.normal_(std=0.05)
    return backbone


def as_hugging_face(backbone):
    """The tensors of a transformer with one block, as Meta's repositories on the hub name them."""
    own = backbone.body.vit.state_dict()
    state = {
        "embeddings.cls_token": own["cls_token"],
        "embeddings.mask_token": own["cls_token"][0],
        "embeddings.position_embeddings": own["pos_embed"],
        "encoder.layer.0.layer_scale1.lambda1": own["blocks.0.ls1.gamma"],
        "encoder.layer.0.layer_scale2.lambda1": own["blocks.0.ls2.gamma"],
    }
    if "reg_token" in own:
        state["embeddings.register_tokens"] = own["reg_token"]
        state["embeddings.position_embeddings"] = torch.cat([own["cls_token"], own["pos_embed"]], 1)
        state["embeddings.cls_token"] = torch.zeros_like(own["cls_token"])
    for kind in ("weight", "bias"):
        state[f"embeddings.patch_embeddings.projection.{kind}"] = own[f"patch_embed.proj.{kind}"]
        state[f"layernorm.{kind}"] = own[f"norm.{kind}"]
        state[f"encoder.layer.0.attention.output.dense.{kind}"] = own[f"blocks.0.attn.proj.{kind}"]
        for layer in ("norm1", "norm2", "mlp.fc1", "mlp.fc2"):
            state[f"encoder.layer.0.{layer}.{kind}"] = own[f"blocks.0.{layer}.{kind}"]
        thirds = own[f"blocks.0.attn.qkv.{kind}"].chunk(3)
        for layer, third in zip(("query", "key", "value"), thirds, strict=True):
            state[f"encoder.layer.0.attention.attention.{layer}.{kind}"] = third
    return {key: value.clone() for key, value in state.items()}


def write(state, path):
    path.parent.mkdir(parents=True, exist_ok=True)
    (torch.save if path.suffix in (".bin", ".pth") else save_file)(state, path)
    return path


def write_to_cache(state, cache, hub_id):
    repository = cache / f"models--{hub_id.replace('/', '--')}"
    write(state, repository / "snapshots" / REVISION / "model.safetensors")
    (repository / "refs").mkdir()
    (repository / "refs" / "main").write_text(REVISION)
    return repository


def assert_loads(source, expected, cache_dir):
    backbone = Dino(DinoBody(expected.body.model_name, 1, 0))
    load_backbone_weights(backbone, str(source), cache_dir)
    torch.testing.assert_close(backbone.state_dict(), expected.state_dict())


def small():
    return to_dict(compose_config("train", ["model=small"]).model)


def test_the_real_small_model_gives_the_tokens_recorded_from_the_reference(from_hub):
    backbone = Dino(DinoBody(PLAIN, 1, 0))
    load_backbone_weights(backbone, str(from_hub("facebook/dinov2-small")), None)
    tokens = backbone.body.tokens(photograph())[0, list(REFERENCE_TOKENS), :4]
    # The recorded numbers are rounded; antialiased positions would be off by far more.
    torch.testing.assert_close(tokens, torch.tensor(list(REFERENCE_TOKENS.values())), atol=2e-3, rtol=0)


@torch.no_grad()
def test_the_real_small_model_gives_all_tokens_of_the_reference(from_hub):
    transformers = pytest.importorskip("transformers", reason="DINOv2's reference, not installed")
    from_hub("facebook/dinov2-small", "config.json")
    folder = from_hub("facebook/dinov2-small").parent
    backbone = Dino(DinoBody(PLAIN, 1, 0))
    load_backbone_weights(backbone, str(folder), None)
    reference = transformers.Dinov2Model.from_pretrained(folder, use_kernels=False)
    expected = reference(photograph()).last_hidden_state[:, 1:]
    torch.testing.assert_close(backbone.body.tokens(photograph()), expected, atol=1e-3, rtol=0)  # 12 blocks


@pytest.mark.parametrize("name", HUB_IDS)
@torch.no_grad()
@pytest.mark.usefixtures("shallow")
def test_what_the_reference_saves_of_any_size_and_variant_gives_its_tokens(name, tmp_path):
    transformers = pytest.importorskip("transformers", reason="DINOv2's reference, not installed")
    backbone = Dino(DinoBody(name, 1, 0))
    width = backbone.channels[0]
    kind = "dinov2_with_registers" if "reg4" in name else "dinov2"
    sizes = {"hidden_size": width, "num_attention_heads": width // 64, "num_hidden_layers": 1}
    config = transformers.AutoConfig.for_model(kind, image_size=518, patch_size=14, **sizes)
    reference = transformers.AutoModel.from_config(config).eval()
    for parameter in reference.parameters():
        parameter += 0.02 * torch.randn_like(parameter)
    reference.save_pretrained(tmp_path / "saved")
    expected = reference(photograph()).last_hidden_state[:, -54:]
    for source in (tmp_path / "saved", write(reference.state_dict(), tmp_path / "state.pth")):
        load_backbone_weights(backbone, str(source), None)
        torch.testing.assert_close(backbone.body.tokens(photograph()), expected, atol=1e-4, rtol=0)


@pytest.mark.parametrize(
    ("name", "file", "given"),
    [
        (PLAIN, "a/model.safetensors", "a/model.safetensors"),
        (WITH_REGISTERS, "a/model.safetensors", "a"),
        (PLAIN, "a/pytorch_model.bin", "a"),
        (PLAIN, "blobs/ae1e99", "blobs/ae1e99"),
        (PLAIN, "a/dinov2-small/model.safetensors", "a"),
        (PLAIN, "a/facebook/dinov2-small/model.safetensors", "a"),
        (WITH_REGISTERS, "a/dinov2_vits14_reg4_pretrain.pth", "a"),
    ],
)
@pytest.mark.usefixtures("shallow")
def test_a_file_or_folder_in_hugging_faces_layout_loads(name, file, given, tmp_path):
    expected = random_dino(name)
    write(as_hugging_face(expected), tmp_path / file)
    assert_loads(tmp_path / given, expected, tmp_path)


@pytest.mark.usefixtures("shallow")
def test_the_transformer_is_taken_out_of_a_classifier(tmp_path):
    expected = random_dino()
    state = {f"dinov2.{key}": value for key, value in as_hugging_face(expected).items()}
    file = write(state | {"classifier.bias": torch.zeros(9)}, tmp_path / "model.safetensors")
    assert_loads(file, expected, tmp_path)


@pytest.mark.usefixtures("shallow")
def test_behind_a_proxy_the_hubs_cache_serves_auto_a_name_and_its_folders(hub_cache, tmp_path):
    expected = random_dino()
    repository = write_to_cache(as_hugging_face(expected), hub_cache, "facebook/dinov2-small")
    for source in ("auto", "facebook/dinov2-small", repository, hub_cache):
        assert_loads(source, expected, tmp_path)


@pytest.mark.usefixtures("shallow", "hub_cache")
def test_behind_a_proxy_one_sentence_says_what_to_put_where(tmp_path):
    expected = random_dino()
    place = tmp_path / f"{PLAIN}.safetensors"
    with pytest.raises(FileNotFoundError) as caught:
        load_backbone_weights(expected, "auto", tmp_path)
    assert f"facebook/dinov2-small/resolve/main/model.safetensors as {place}" in str(caught.value)
    assert "\n" not in str(caught.value)
    write(as_hugging_face(expected), place)
    assert_loads("auto", expected, tmp_path)


@pytest.mark.parametrize("source", ["auto", "facebook/dinov2-small"])
@pytest.mark.parametrize(("cache", "filled"), [("site", "site"), (".cache/retracker", "hub")])
@pytest.mark.usefixtures("shallow", "hub_cache")
def test_a_download_goes_into_a_chosen_cache_and_happens_once(source, cache, filled, tmp_path, monkeypatch):
    def download(hub_id, name, local_files_only=False, cache_dir=tmp_path / "hub"):
        if not local_files_only:
            write_to_cache(as_hugging_face(expected), cache_dir, hub_id)  # it fails a second time
        return hf_hub_download(hub_id, name, cache_dir=cache_dir, local_files_only=True)

    expected = random_dino()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(pretrained, "hf_hub_download", download)
    for _ in range(2):
        load_backbone_weights(expected, source, tmp_path / cache)
    assert [folder.parent for folder in tmp_path.rglob("models--*")] == [tmp_path / filled]


def test_dino_expects_the_released_weights(from_hub):
    file = from_hub("facebook/dinov2-small")
    [part] = pretrained.external_parts(build_net(read_weights("dino")[0], pretrained=str(file)))
    assert pretrained.digest_of(part.module) == part.digest


@pytest.mark.usefixtures("shallow", "hub_cache")
def test_offline_meta_is_not_asked_either(tmp_path, monkeypatch):
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_OFFLINE", True)
    monkeypatch.setattr(torch.hub, "download_url_to_file", lambda url, *_, **__: pytest.fail(url))
    with pytest.raises(FileNotFoundError, match="HF_HUB_OFFLINE forbids downloads"):
        load_backbone_weights(random_dino(), "auto", tmp_path)


@pytest.mark.parametrize(("name", "other"), [(PLAIN, WITH_REGISTERS), (WITH_REGISTERS, PLAIN)])
@pytest.mark.usefixtures("shallow")
def test_the_weights_decide_the_variant_and_the_other_part_is_auto(name, other, hub_cache, tmp_path):
    model, expected = small(), random_dino(name)
    model["backbone"]["dino"]["model_name"] = other
    resnet = build_net(model["backbone"]["cnn"]).network
    write_to_cache(resnet.state_dict(), hub_cache, "timm/resnet18.a1_in1k")
    file = write(as_hugging_face(expected), tmp_path / "downloads" / "model.safetensors")
    backbone = build_net(with_variant_of_pretrained(model, str(file), tmp_path)["backbone"])
    load_backbone_weights(backbone, str(file), tmp_path)
    torch.testing.assert_close(backbone.dino.state_dict(), expected.body.state_dict())
    torch.testing.assert_close(backbone.cnn.network.state_dict(), resnet.state_dict())


@pytest.mark.usefixtures("shallow")
@torch.no_grad()
def test_a_file_of_version_6_keeps_the_positions_that_it_was_trained_with(tmp_path, monkeypatch):
    model = fitted(to_dict(compose_config("train", ["backbone@model.backbone=dinov2_small"]).model))
    model["coarse"]["blocks"] = 0
    with monkeypatch.context() as patch:
        patch.setattr("retracker.checkpoint.FORMAT_VERSION", 6)
        save_safetensors(build_net(model), model, tmp_path / "old.safetensors")
    net = load(tmp_path / "old.safetensors")
    body = net.backbone.body
    assert torch.equal(body.tokens(photograph()), body.vit.forward_features(photograph())[:, 1:])
    assert config_to_train(model, net.config)["backbone"] == net.config["backbone"]


def test_a_checkpoint_decides_the_variant():
    stored = small()
    stored["backbone"]["dino"]["model_name"] = WITH_REGISTERS
    assert config_to_train(small(), stored)["backbone"] == stored["backbone"]


@pytest.mark.usefixtures("shallow", "hub_cache")
def test_wrong_weights_are_refused_with_their_cause(tmp_path):
    load_from = partial(load_backbone_weights, random_dino(), cache_dir=tmp_path)
    file = write(as_hugging_face(random_dino(WITH_REGISTERS)), tmp_path / "clone" / "model.safetensors")
    with pytest.raises(ValueError, match="got DINOv2 with registers"):
        load_from(str(file))
    file.write_text("version https://git-lfs.github.com/spec/v1\n")
    with pytest.raises(ValueError, match="git lfs pull"):
        load_from(str(file.parent))
    shutil.rmtree(file.parent)
    with pytest.raises(FileNotFoundError, match="no such file or folder, and it could not be downloaded"):
        load_from("facebook/dinov2-small")
