"""DINOv2 comes with and without registers. A configuration names the size; the weights decide the variant."""

from collections.abc import Mapping
from pathlib import Path

from torch import nn

from retracker.checkpoint.building import build_backbone, is_tracker
from retracker.checkpoint.migrations import migrated_weights
from retracker.checkpoint.pretrained import converted, digest_of, external_parts, find_weights, read_state
from retracker.models.backbones.backbone import Backbone
from retracker.models.backbones.dino_layouts import (
    DIGESTS,
    HUB_IDS,
    REGISTERS,
    has_registers,
    to_timm,
    with_registers,
)


def with_variant_of_stored(model: Mapping, stored: Mapping) -> dict:
    """A tracker's configuration with the variant of DINOv2, or the digest, that a ``stored`` one has."""
    if _join_of(model) and "digest" in _join_of(stored):
        return _with_join(model, {**_join_of(model), "digest": _join_of(stored)["digest"]})
    name = _dinov2_name(stored)
    if name is None:
        return dict(model)
    if stored["backbone"][_dinov2_key(stored)].get("timm_positions"):
        model = _with_dinov2(model, timm_positions=True)
    return _with_variant(model, registers=has_registers(name))


def as_trained(config: Mapping, header: Mapping) -> dict:
    """The configuration of a file whose ``header`` may state its version, as this version would write it.

    Before version 7, DINOv2 without registers ran with timm's positions.
    """
    config = migrated_weights(config)
    name = _dinov2_name(config)
    if name is None or has_registers(name) or int(header.get("format_version", 1)) >= 7:
        return dict(config)
    return _with_dinov2(config, timm_positions=True)


def with_variant_of_pretrained(model: Mapping, source: str, cache_dir: Path) -> dict:
    """A configuration with the variant of DINOv2 that ``load_backbone_weights`` finds in ``source``."""
    name = _dinov2_name(model)
    if name is None or source == "none":
        return dict(model)
    file = find_weights(_backbone(model).weight_targets(), source, cache_dir).get(name)
    if file is None:
        raise ValueError(f"backbone: return its {name} from weight_targets(), so that it gets its weights")
    return _with_variant(model, registers=REGISTERS in to_timm(read_state(file)))


def with_digest(model: Mapping, net: nn.Module) -> dict:
    """A net's configuration with the digest of the DINOv2 that checkpoints lack, unless it is as released."""
    if not _join_of(model):
        return dict(model)
    [part] = external_parts(net)
    digest = digest_of(part.module)
    join = {key: value for key, value in _join_of(model).items() if key != "digest"}
    return _with_join(model, join if digest == DIGESTS.get(part.name) else join | {"digest": digest})


def fetch_pretrained(model: Mapping, source: str, cache_dir: Path, *, fresh: bool = True) -> dict[str, Path]:
    """The files that a tracker's backbone needs, by part, downloaded and checked but not loaded.

    Unless it starts ``fresh``, it only needs the parts that checkpoints do not hold.
    """
    backbone = _backbone(with_variant_of_pretrained(model, source, cache_dir) if fresh else model)
    targets = backbone.external_targets() + (backbone.weight_targets() if fresh else ())
    files = find_weights(targets, source, cache_dir) if targets else {}
    for target in targets:
        if target.name in files:
            converted(target, files[target.name])
    return files


def _backbone(model: Mapping) -> Backbone:
    return build_backbone(model["backbone"])


def _join_of(model: Mapping) -> Mapping:
    """The configuration of the backbone's ``DinoJoin``; empty if it has none."""
    part = (model["backbone"].get("dino") if is_tracker(model) else None) or {}
    return part if str(part.get("_target_")).endswith(".DinoJoin") else {}


def _with_join(model: Mapping, join: Mapping) -> dict:
    return {**model, "backbone": {**model["backbone"], "dino": join}}


def _dinov2_key(model: Mapping) -> str | None:
    """The key of the backbone's part that is a DINOv2, if it has one."""
    parts = model["backbone"].items() if is_tracker(model) else ()
    keys = (key for key, part in parts if isinstance(part, Mapping) and part.get("model_name") in HUB_IDS)
    return next(keys, None)


def _dinov2_name(model: Mapping) -> str | None:
    key = _dinov2_key(model)
    return None if key is None else model["backbone"][key]["model_name"]


def _with_variant(model: Mapping, *, registers: bool) -> dict:
    name = _dinov2_name(model)
    if name is None:
        return dict(model)
    return _with_dinov2(model, model_name=with_registers(name, registers=registers))


def _with_dinov2(model: Mapping, **changes: object) -> dict:
    key = _dinov2_key(model)
    if key is None:
        return dict(model)
    backbone = model["backbone"]
    return {**model, "backbone": {**backbone, key: {**backbone[key], **changes}}}
