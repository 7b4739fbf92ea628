"""What a training clip asks of a GPU: one pass of DINOv2, and gradients summed in float32."""

from dataclasses import replace

import pytest
import torch
from small_training import SMALL_NET

from retracker.checkpoint import build_net
from retracker.configuration import compose_config, to_dict
from retracker.data.datasets.synthetic import Synthetic
from retracker.models.backbones.dino import DinoBody
from retracker.models.network import takes_tokens
from retracker.training.cost import count_encoding
from retracker.types import stack


def clip(num_frames):
    return stack([Synthetic(1, "easy", num_frames, num_points=4, size=32, seed=0, dense_flow=True)[0]])


def built(*overrides):
    return build_net(to_dict(compose_config("train", [*overrides, *SMALL_NET]).model))


@pytest.mark.parametrize("choice", ["model=small", "model=dino", "backbone@model.backbone=dinov2_small"])
def test_with_checkpointing_dinov2_sees_each_frame_once_and_gives_the_same_features(choice):
    net, batch, seen = built(choice), clip(4), []
    [body] = [module for module in net.modules() if isinstance(module, DinoBody)]
    body.vit.blocks = body.vit.blocks[:1]
    with torch.no_grad():
        expected = net.encode(batch.video[0, :2]).levels[0].map
    body.vit.patch_embed.register_forward_hook(lambda _, images, __: seen.append(len(images[0])))
    net.recompute(encode=2, follow=2)
    net(batch.video, batch.queries).frames[-1].cells.sum().backward()
    assert seen == [2, 2]
    assert torch.equal(net.encode_clip(batch.video)[0].levels[0].map, expected[:1])


@pytest.mark.parametrize(
    ("choice", "part", "method"),
    [
        ("model=small", "", "encode"),
        ("model=small", "backbone", "forward"),
        ("model=small", "backbone.dino", "forward"),
        ("model=dino", "backbone.dino", "forward"),
    ],
)
def test_a_subclass_that_takes_no_tokens_is_checkpointed_and_counted(choice, part, method):
    net, batch = built(choice), clip(2)
    [body] = [module for module in net.modules() if isinstance(module, DinoBody)]
    body.vit.blocks = body.vit.blocks[:1]
    module = net.get_submodule(part)
    inherited = getattr(type(module), method)
    overrides = {
        "model=small": lambda self, images: inherited(self, images),
        "model=dino": lambda self, images, level: inherited(self, images, level),
    }
    expected = net.encode_clip(batch.video)[0].matching.map
    module.__class__ = type("Own", (type(module),), {method: overrides[choice]})
    net.recompute(encode=2, follow=0)
    assert torch.equal(net.encode_clip(batch.video)[0].matching.map, expected)
    assert count_encoding(net, (32, 32), torch.autocast("cpu", enabled=False))[0].flops == 0


def test_a_compiled_net_keeps_its_tokens_too():
    net = built("model=small")
    net.compile()
    assert takes_tokens(net)


def test_gradients_do_not_pass_through_the_cache_of_autocast():
    net, batch = built(), clip(6)
    batch = replace(batch, queries=replace(batch.queries, frame=torch.zeros_like(batch.queries.frame)))
    weight = net.refiner.levels[-1].attended.weight
    torch.nn.init.normal_(net.refiner.levels[-1].head.weight)
    with torch.autocast("cpu", torch.bfloat16, cache_enabled=True):
        tracks = net(batch.video, batch.queries).tracks
        assert torch.is_autocast_cache_enabled()
    [gradient] = torch.autograd.grad(tracks.sum(), weight)
    assert not torch.equal(gradient, gradient.bfloat16().float())  # as a sum in bf16 would be
