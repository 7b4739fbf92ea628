"""Start a tracker from trained weights, also if its code or its configuration has changed since."""

import logging
from collections.abc import Collection, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from torch import Tensor, nn

from retracker.checkpoint import check_fit, read_weights
from retracker.checkpoint.building import build_backbone, is_tracker
from retracker.checkpoint.comparing import differences
from retracker.checkpoint.pretrained import enumerate_names, find_part, fitting_tensors
from retracker.checkpoint.registers import with_variant_of_pretrained
from retracker.checkpoint.settings import config_to_train
from retracker.models.backbones.backbone import Backbone, WeightTarget, check_interface
from retracker.models.backbones.dino_layouts import HUB_IDS
from retracker.stages.tracker import FITTED_PARTS

log = logging.getLogger(__name__)
VERIFIER = "verifier."
UNTRAINED_VERIFIER = (
    "model.verifier: training leaves the verifier as it is, so it must come from weights that have one, such "
    "as ckpt=tiny; or set model.verifier=null, and add one afterwards with `retracker weights verifier`"
)
UNTRAINED_STEM = (
    "model.backbone.patch_stem: XFeat's weights do not fit this stem; give ckpt=tiny, or distil it with "
    "`RETRACKER_START=none bash tools/train_release.sh`"
)


def config_from(model: Mapping, source: str, skip: Sequence[str], pretrained: str, cache_dir: Path) -> dict:
    """The configuration of a net that starts from ``source``, which has no say in what is skipped."""
    stored, tensors = read_weights(source, pretrained)
    config = config_to_train(model, stored)
    if not skip:
        return config
    backbone = build_backbone(config["backbone"])
    taken = not_skipped(tensors, skip)
    for part, names in parts_to_load(backbone, taken):
        if part.name in HUB_IDS and names.keys() == part.module.state_dict().keys():
            config = with_variant_of_pretrained(config, pretrained, cache_dir)
    if not any(name.startswith("coarse.") for name in taken) and "feature_scale" in model["coarse"]:
        config["coarse"] = config["coarse"] | {"feature_scale": model["coarse"]["feature_scale"]}
    return config


def start_from(
    net: nn.Module,
    model: Mapping,
    source: str,
    skip: Sequence[str],
    pretrained: str = "auto",
    cache_dir: Path | None = None,
) -> None:
    """Copy the tensors of ``source`` into a net that was configured by ``model``, and log what differs.

    Layers that the file lacks, or that match a pattern of ``skip``, get their released weights from
    ``pretrained`` if they have any, and else keep their initial values.
    Raises ValueError if any other tensor of the file, except those of ``FITTED_PARTS``, has no place in it.
    """
    stored, tensors = read_weights(source, pretrained)
    if not is_tracker(stored):
        raise ValueError(
            f"{source}: expected the weights of a tracker, got those of {stored.get('_target_')}"
        )
    initial = net.state_dict()
    skipped = matching_names([*tensors, *initial], skip, "ckpt_skip")
    absent = tuple(f"{part}." for part in FITTED_PARTS if getattr(net, part, None) is None)
    skipped |= {name for name in tensors if name.startswith(absent)}
    tensors = {name: tensor for name, tensor in tensors.items() if name not in skipped}

    changes = ", ".join(map(str, differences(config_to_train(model, stored), stored)))
    try:
        check_fit(initial, initial | tensors, "Its tensors do not fit the model")
    except ValueError as error:
        cause = f"The model differs from it in {changes}" if changes else "The model's code has changed"
        raise ValueError(
            f"{source}: choose the model that it was trained with (for tiny: model=tiny_packaged; for dino: "
            f"model=dino), or let layers start anew with ckpt_skip=[NAME,...]. {error}. {cause}"
        ) from None
    new = initial.keys() - tensors.keys()
    if any(name.startswith(VERIFIER) for name in new):
        raise ValueError(UNTRAINED_VERIFIER)
    released = {} if pretrained == "none" else released_for(net, tensors, pretrained, cache_dir)
    net.load_state_dict(initial | released | tensors)

    if pretrained not in ("auto", "none") and not released:
        log.warning(
            "pretrained=%s: replaces no layer that %s holds, unless ckpt_skip names it", pretrained, source
        )
    if new := new - released.keys():
        log.warning("these tensors are not taken from %s, and start anew: %s", source, enumerate_names(new))
    if changes:
        log.warning("the new weights will differ from %s in model: %s", source, changes)


def released_for(
    net: nn.Module, taken: Collection[str], pretrained: str, cache_dir: Path | None
) -> dict[str, Tensor]:
    """The released tensors of the backbone's layers that are not ``taken`` from a checkpoint."""
    backbone = check_interface(net.backbone)
    released: dict[str, Tensor] = {}
    for part, names in parts_to_load(backbone, taken):
        file = find_part(backbone, part, pretrained, cache_dir)
        if file is None:
            log.warning("%s: its released weights need the package %s", part.name, part.package)
            continue
        tensors = {names[name]: x for name, x in fitting_tensors(part, file).items() if name in names}
        log.info("%s: %d tensors start from %s", part.name, len(tensors), file)
        released |= tensors
    return released


def parts_to_load(
    backbone: Backbone, taken: Collection[str]
) -> Iterator[tuple[WeightTarget, dict[str, str]]]:
    """Each part with released weights that lacks tensors, and their names: in the part, and in the net."""
    state = backbone.state_dict(prefix="backbone.", keep_vars=True)
    lacking = {tensor: name for name, tensor in state.items() if name not in taken}
    for part in backbone.weight_targets():
        own = part.module.state_dict(keep_vars=True)
        if names := {name: lacking[tensor] for name, tensor in own.items() if tensor in lacking}:
            yield part, names


def not_skipped(stored: Collection[str], skip: Sequence[str]) -> set[str]:
    """The names of a checkpoint's tensors that ``ckpt_skip`` does not leave out."""
    return set(stored) - matching_names(list(stored), skip, "ckpt_skip", must_match=False)


def train_only(net: nn.Module, patterns: Sequence[str]) -> None:
    """Freeze all layers but those that the patterns name; without any, leave the net as it is."""
    parameters = dict(net.named_parameters())
    trained = matching_names(list(parameters), patterns, "train_only")
    for name in parameters.keys() - trained if trained else ():
        parameters[name].requires_grad = False


def matching_names(
    names: Sequence[str], patterns: Sequence[str], key: str, *, must_match: bool = True
) -> set[str]:
    """The tensors that the patterns name, or that belong to layers they name; ``*`` stands for anything."""
    if isinstance(patterns, str) or not isinstance(patterns, Sequence):
        raise ValueError(f"{key}: expected a list of layers, such as [refiner.hand_down], got {patterns!r}")
    matched: set[str] = set()
    for pattern in patterns:
        matches = {name for name in names if fnmatchcase(f"{name}.", f"{pattern}.*")}
        if must_match and not matches:
            raise ValueError(f"{key}: neither the model nor ckpt has a layer {pattern!r}")
        matched |= matches
    return matched
