"""python tools/prune_channels.py START OUT.safetensors: fewer channels at the two finer levels of a net.

The refiner sees only correlations of features, which their principal components nearly keep. The projection
is folded into the layers that compute them, so the net works without further training.
"""

import argparse
import sys

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.checkpoint import build_net, load, save_safetensors
from retracker.data.sprites import Sprites
from retracker.models.backbones.xfeat import XFeat
from retracker.tracking.checks import check_tracker

SIZE = 160  # px


def main(argv: list[str] | None = None) -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("start", help="a .ckpt or .safetensors file, or a packaged name")
    parser.add_argument("out", help="a .safetensors file")
    parser.add_argument("--channels", type=int, nargs=2, default=[64, 16], help="middle, fine (%(default)s)")
    parser.add_argument("--images", type=int, default=100, help="to find the components (%(default)s)")
    parser.add_argument("--textures", help="a folder of images or videos; else scikit-image's photographs")
    try:
        run(parser.parse_args(argv))
    except (ValueError, OSError) as error:
        sys.stderr.write(f"prune_channels: {error}\n")
        return 2
    return 0


@torch.no_grad()
def run(arguments: argparse.Namespace) -> None:
    if not arguments.out.endswith(".safetensors"):
        raise ValueError(f"{arguments.out}: expected a name that ends in .safetensors")
    net = check_tracker(load(arguments.start), arguments.start)
    backbone = net.backbone
    if not (isinstance(backbone, XFeat) and backbone.separate_fine and backbone.lateral is not None):
        raise ValueError(f"{arguments.start}: expected an XFeat backbone with lateral and separate_fine")
    coarse, *finer = backbone.channels
    if not all(1 <= new <= old for new, old in zip(arguments.channels, finer, strict=True)):
        raise ValueError(f"--channels: expected from 1 to the net's {finer}, got {arguments.channels}")
    clips = Sprites(arguments.textures, arguments.images, 2, num_points=1, size=SIZE, pace=[1.0, 1.0], seed=0)
    fused: list[Tensor] = []
    backbone.fuse4.register_forward_hook(lambda _layer, _inputs, output: fused.append(cells(output)))
    levels = backbone(torch.cat([clips[i].video[:1] for i in range(len(clips))]) / 255).levels[1:]
    middle, fine = (principal_axes(cells(x.map))[:n] for x, n in zip(levels, arguments.channels, strict=True))

    tensors = net.state_dict()
    for layer, axes in {"fuse4": middle, "lateral.to_middle": middle, "fine.2": fine}.items():
        for name in (f"backbone.{layer}.weight", f"backbone.{layer}.bias"):
            tensors[name] = torch.tensordot(axes, tensors[name], dims=1)
    # One layer reads the middle level: it gets the old channels as least squares restore them.
    restore = torch.linalg.lstsq((fused[0] @ middle.T).double(), fused[0].double()).solution.float()
    name = "backbone.lateral.detail.weight"
    tensors[name] = torch.einsum("oihw,ki->okhw", tensors[name], restore)

    config = net.config | {"backbone": net.config["backbone"] | {"channels": [coarse, *arguments.channels]}}
    pruned = build_net(config)
    pruned.load_state_dict(tensors)
    save_safetensors(pruned, config, arguments.out)


def cells(maps: Float[Tensor, "B C H W"]) -> Float[Tensor, "N C"]:
    return maps.movedim(1, -1).flatten(0, 2)


def principal_axes(features: Float[Tensor, "N C"]) -> Float[Tensor, "C C"]:
    """One in each row, the strongest first. The mean stays in, as it does in correlations."""
    return torch.linalg.svd(features.T @ features).Vh


if __name__ == "__main__":
    sys.exit(main())
