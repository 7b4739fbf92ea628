"""Start a tracker from trained weights, also if its code or its configuration has changed since."""

import logging
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase

from torch import nn

from retracker.checkpoint import check_fit, read_weights
from retracker.checkpoint.building import is_tracker
from retracker.checkpoint.comparing import differences
from retracker.checkpoint.pretrained import enumerate_names
from retracker.checkpoint.settings import config_to_train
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


def start_from(
    net: nn.Module, model: Mapping, source: str, skip: Sequence[str], pretrained: str = "auto"
) -> None:
    """Copy the tensors of ``source`` into a net that was configured by ``model``, and log what differs.

    Layers that the file lacks keep their initial values, as do those that match a pattern of ``skip``.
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
        check_fit(initial, initial | tensors, f"{source}: its tensors do not fit the model")
    except ValueError as error:
        cause = f"The model differs from it in {changes}" if changes else "The model's code has changed"
        raise ValueError(
            f"{error}. {cause}. Choose the model that it was trained with (for tiny: model=tiny_packaged; "
            "for dino: model=dino), or let these layers start anew with ckpt_skip=[NAME,...]"
        ) from None
    new = initial.keys() - tensors.keys()
    if any(name.startswith(VERIFIER) for name in new):
        raise ValueError(UNTRAINED_VERIFIER)
    net.load_state_dict(initial | tensors)

    if new:
        log.warning("these tensors are not taken from %s, and start anew: %s", source, enumerate_names(new))
    if changes:
        log.warning(
            "the new weights will differ from %s in model: %s. +experiment=fine_tune keeps the network of "
            "tiny, and the calibration of ckpt",
            source,
            changes,
        )


def train_only(net: nn.Module, patterns: Sequence[str]) -> None:
    """Freeze all layers but those that the patterns name; without any, leave the net as it is."""
    parameters = dict(net.named_parameters())
    trained = matching_names(list(parameters), patterns, "train_only")
    for name in parameters.keys() - trained if trained else ():
        parameters[name].requires_grad = False


def matching_names(names: Sequence[str], patterns: Sequence[str], key: str) -> set[str]:
    """The tensors that the patterns name, or that belong to layers they name; ``*`` stands for anything."""
    if isinstance(patterns, str) or not isinstance(patterns, Sequence):
        raise ValueError(f"{key}: expected a list of layers, such as [refiner.hand_down], got {patterns!r}")
    matched: set[str] = set()
    for pattern in patterns:
        matches = {name for name in names if fnmatchcase(f"{name}.", f"{pattern}.*")}
        if not matches:
            raise ValueError(f"{key}: neither the model nor ckpt has a layer {pattern!r}")
        matched |= matches
    return matched
