"""Leave an unchanged DINOv2 out of a file of weights, and put it back when the file is read."""

from collections.abc import Mapping
from dataclasses import replace

from torch import Tensor, nn

from retracker.checkpoint.building import build_backbone
from retracker.checkpoint.pretrained import digest_of, external_parts, released_tensors
from retracker.models.backbones.backbone import Backbone, WeightTarget
from retracker.models.backbones.dino_layouts import HUB_IDS, published_names


def digests_to_leave_out(net: nn.Module) -> dict[str, str]:
    """Compute the digest of each DINOv2 in a net, by the prefix of its tensors.

    Raises ValueError if the net has none, or one that differs from the released weights.
    """
    targets = _dinov2_targets(getattr(net, "backbone", None))
    if not targets and not external_parts(net):
        raise ValueError("these weights have no DINOv2 to leave out")
    digests = {prefix: digest_of(target.module) for prefix, target in targets.items()}
    for prefix, target in targets.items():
        file, tensors = released_tensors(target, "auto")
        if digest_of(tensors) != digests[prefix]:
            raise ValueError(f"the DINOv2 of these weights differs from {file}, so it cannot be left out")
    return digests


def left_out_tensors(config: Mapping, digests: Mapping[str, str], pretrained: str) -> dict[str, Tensor]:
    """Read what a file has left out from the released weights. Raises ValueError if a digest differs."""
    restored: dict[str, Tensor] = {}
    for prefix, target in _dinov2_targets(build_backbone(config["backbone"])).items():
        file, tensors = released_tensors(target, pretrained)
        digest = digest_of(tensors)
        if digest != digests.get(prefix):
            raise ValueError(
                f"{file}: not the DINOv2 that these weights were trained with (digest {digest} instead of "
                f"{digests.get(prefix)}); replace it with that of {HUB_IDS[target.name]}"
            )
        restored |= {prefix + name: tensor for name, tensor in tensors.items()}
    return restored


def _dinov2_targets(backbone: nn.Module | None) -> dict[str, WeightTarget]:
    """Find each DINOv2 by the prefix of its tensors. Only files of its own variant are looked for."""
    if not isinstance(backbone, Backbone):
        return {}
    prefixes = {module: f"{name}." for name, module in backbone.named_modules(prefix="backbone")}
    return {
        prefixes[target.module]: replace(target, other_names=published_names(target.name))
        for target in backbone.weight_targets()
        if target.name in HUB_IDS
    }
