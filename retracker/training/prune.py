"""Fewer channels at the two finer levels of an XFeat backbone.

The refiner sees only correlations of features, which their principal components nearly keep. The projection
is folded into the layers that compute them, so the net works without further training.
"""

from collections.abc import Sequence

import torch
from jaxtyping import Float
from torch import Tensor

from retracker.checkpoint import build_net
from retracker.data.sprites import Sprites
from retracker.devices import net_device
from retracker.models.backbones.xfeat import XFeat
from retracker.stages.tracker import ReTracker
from retracker.tracking.checks import check_tracker
from retracker.training.weight_files import with_part

IMAGE_SIZE = 160  # pixels


@torch.no_grad()
def prune(net: ReTracker, channels: Sequence[int], num_images: int, textures: str | None) -> ReTracker:
    """The net with so many ``channels`` at its middle and fine level, chosen on rendered images."""
    if net.steerer is not None:  # it is fitted to the channels
        net = with_part(net, "steerer", None)
    if net.gate is not None:  # one of its cues needs the steerer
        net = with_part(net, "gate", None)
    backbone = net.backbone
    if not (isinstance(backbone, XFeat) and backbone.separate_fine and backbone.lateral is not None):
        raise ValueError("expected an XFeat backbone with lateral and separate_fine")
    coarse_channels, *finer_channels = backbone.channels
    if not all(1 <= new <= old for new, old in zip(channels, finer_channels, strict=True)):
        raise ValueError(f"--channels: expected from 1 to the net's {finer_channels}, got {list(channels)}")

    clips = Sprites(
        textures, num_images, num_frames=2, num_points=1, size=IMAGE_SIZE, pace=[1.0, 1.0], seed=0
    )
    images = torch.stack([clips[index].video[0] for index in range(num_images)]) / 255
    outputs: list[Tensor] = []
    with backbone.fuse4.register_forward_hook(lambda _layer, _inputs, output: outputs.append(cells(output))):
        _, middle, fine = backbone(images.to(net_device(net))).levels
    middle_axes = principal_axes(cells(middle.map))[: channels[0]]
    fine_axes = principal_axes(cells(fine.map))[: channels[1]]

    tensors = {name: x.cpu() for name, x in net.state_dict().items()}
    for layer, axes in {"fuse4": middle_axes, "lateral.to_middle": middle_axes, "fine.2": fine_axes}.items():
        for name in (f"backbone.{layer}.weight", f"backbone.{layer}.bias"):
            tensors[name] = torch.tensordot(axes, tensors[name], dims=1)
    # One layer reads the middle level: it gets the old channels as least squares restore them.
    [fused] = outputs
    restore = torch.linalg.lstsq((fused @ middle_axes.T).double(), fused.double()).solution.float()
    reader = "backbone.lateral.detail.weight"
    tensors[reader] = torch.einsum("oihw,ki->okhw", tensors[reader], restore)

    config = net.config | {"backbone": net.config["backbone"] | {"channels": [coarse_channels, *channels]}}
    pruned = check_tracker(build_net(config)).eval()
    pruned.load_state_dict(tensors)
    pruned.config = config
    return pruned


def cells(maps: Float[Tensor, "B C H W"]) -> Float[Tensor, "N C"]:
    """The feature vectors of all cells, on the CPU."""
    return maps.movedim(1, -1).flatten(0, 2).cpu()


def principal_axes(features: Float[Tensor, "N C"]) -> Float[Tensor, "C C"]:
    """One in each row, the strongest first. The mean stays in, as it does in correlations."""
    return torch.linalg.svd(features.T @ features).Vh
