"""A fast net with random weights, for tests of commands and tools that do not depend on accuracy."""

from functools import cache

import torch

from retracker.checkpoint import build_net, save_safetensors
from retracker.configuration import compose_config, to_dict

SMALL_MODEL = [
    "model.coarse.blocks=1",
    "model.refiner.dim=16",
    "model.refiner.heads=1",
    "model.refiner.iterations=1",
    "model.refiner.target_radius=1",
]


@cache
def small_config():
    """It works at 64 x 64 px and calls every point visible."""
    return to_dict(compose_config("eval", SMALL_MODEL).model) | {"image_size": 64, "visible_threshold": -1.0}


def small_net():
    torch.manual_seed(0)
    return build_net(small_config()).eval()


def save_small_net(folder):
    save_safetensors(small_net(), small_config(), folder / "net.safetensors")
    return folder / "net.safetensors"


def small_dino_net(every=1):
    """Like ``small_net``, with DINOv2 and motion layers. The fixture ``shallow`` makes it quick."""
    config = to_dict(compose_config("eval", ["model=small", *SMALL_MODEL]).model)
    config |= {"image_size": 64, "visible_threshold": 0.0, "fast_cpu": False}
    config["tracking"] = {"dino": {"every": every}}
    torch.manual_seed(0)
    net = build_net(config).eval()
    for level in net.refiner.levels:
        torch.nn.init.normal_(level.head.weight, std=0.02)  # at zero, no point would move
    net.config = config
    return net
