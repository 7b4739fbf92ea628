"""Save a net, load it again, and rebuild it from its file alone.

Nothing in a checkpoint can run code: files are read with ``weights_only=True`` (or as safetensors), and only
targets defined under ``retracker.models`` are built from the configuration they carry.
"""

import importlib
import inspect
import json
from collections.abc import Callable, Mapping
from importlib import resources
from pathlib import Path
from typing import Any

import torch
from safetensors import SafetensorError, safe_open
from safetensors.torch import save as serialise
from torch import Tensor, nn

from retracker.checkpoint.files import clear_unfinished as clear_unfinished
from retracker.checkpoint.files import committing, verify_hash
from retracker.checkpoint.files import newest_valid as newest_valid
from retracker.checkpoint.files import write_atomically as write_atomically
from retracker.checkpoint.pretrained import check_fit as check_fit
from retracker.checkpoint.pretrained import enumerate_names
from retracker.checkpoint.pretrained import load_backbone_weights as load_backbone_weights
from retracker.checkpoint.pretrained import read_torch as read_torch
from retracker.models.descriptor import PRESETS, FeatureBooster, build_booster
from retracker.moved import current_target

MODELS = "retracker.models."  # the only package that a checkpoint may name
# Layers that a configuration may add to a part. Trained nets can be given them, as they start at zero;
# separate_fine replaces layers, and needs tools/distil.py.
OPTIONAL_LAYERS = (
    ("backbone", "lateral"),
    ("backbone", "separate_fine"),
    ("backbone", "patch_stem"),
    ("refiner", "peaks"),
    ("choice", "redetect"),
    ("coarse", "pooled_context"),
)
DEFAULT_ITERATIONS = 2  # of configs/model/tiny.yaml: other numbers are the user's, and stay
INFERENCE_ONLY = {"follow_patches", "motion_layers", "int8", "fast_cpu"}  # they do not matter in training
PREFIX = "net."  # what Lightning puts before the names of our net's tensors


def load(source: str | Path) -> nn.Module:
    """Rebuild a net from a packaged name such as "tiny", or from the path of a .ckpt or .safetensors file.

    The net is on the CPU, in eval mode, in float32; ``net.config`` is the dict that rebuilds it. Averaged
    (EMA) weights are preferred where the file has them. Raises FileNotFoundError if there is no such file,
    ValueError if it is damaged, is not a ReTracker checkpoint, or does not fit its own configuration.
    """
    path = resolve(source)
    read = _read_safetensors if path.suffix == ".safetensors" else _read_lightning
    return _rebuild(path, *read(path))


def load_booster(source: str | Path) -> FeatureBooster:
    """A FeatureBooster from a source that ``load`` takes, or from a file of the paper's authors.

    The net is on the CPU, in eval mode; ``net.config`` rebuilds it. Raises FileNotFoundError if there is no
    such file, ValueError if it is damaged or holds no booster of a known shape.
    """
    path = resolve(source)
    content = None if path.suffix == ".safetensors" else read_torch(path)
    ours = content is None or (isinstance(content, Mapping) and "net_config" in content)
    net = load(path) if ours else _rebuild(path, *_read_released_booster(path, content))
    if not isinstance(net, FeatureBooster):
        raise ValueError(f"{path}: expected a FeatureBooster, it holds a {type(net).__name__}")
    return net


def _rebuild(path: Path, config: dict, tensors: Mapping[str, Tensor]) -> nn.Module:
    try:
        net: Any = build_net(config)
    except ValueError as error:
        raise ValueError(f"{path}: its configuration cannot be built: {error}") from error
    fill(net, tensors, str(path))
    net.config = config
    return net.eval()


def resolve(source: str | Path) -> Path:
    """The file that a packaged name or a path stands for; raises FileNotFoundError if there is none."""
    known = packaged()
    if str(source) in known:
        return known[str(source)]
    path = Path(source).expanduser()
    if path.is_dir():
        raise FileNotFoundError(f"{path} is a directory: give the file itself, such as {path / 'last.ckpt'}")
    if not path.is_file():
        names = ", ".join(known) or "none in this installation"
        raise FileNotFoundError(
            f"there is no checkpoint {str(source)!r}: give a .ckpt or .safetensors file, "
            f"or a packaged name ({names})"
        )
    return path


def packaged() -> dict[str, Path]:
    """The weights that come with the package, by name: "tiny" is the default."""
    files = (Path(str(entry)) for entry in resources.files("retracker.weights").iterdir())
    return {path.stem: path for path in sorted(files) if path.suffix == ".safetensors"}


def save_safetensors(net: nn.Module, config: Mapping, path: str | Path, *, half: bool = False) -> None:
    """Write a net and the configuration that rebuilds it to one .safetensors file, atomically.

    ``half`` stores float tensors as float16; ``load`` gives float32 again. Raises ValueError on overflow.
    """
    tensors = {key: value.detach().cpu().contiguous().clone() for key, value in net.state_dict().items()}
    for key, value in tensors.items() if half else ():
        if value.is_floating_point():
            tensors[key] = value.half()
            if tensors[key].isinf().any() and not value.isinf().any():
                raise ValueError(f"{key} does not fit in float16 (largest value {value.abs().max():.3g})")
    plain = json.dumps(config, default=lambda part: dict(part) if isinstance(part, Mapping) else list(part))
    with committing(Path(path)) as unfinished:
        unfinished.write_bytes(serialise(tensors, metadata={"format": "retracker", "config": plain}))


def build_net(config: Mapping) -> nn.Module:
    """Build a net from a nested mapping in which ``_target_`` names what builds it in ``retracker.models``.

    Nested mappings with a ``_target_`` are built first, lists item by item; all else is passed on.
    What the configuration leaves to the backbone is ``fitted`` first.
    Raises ValueError for a foreign target and for keys that the target does not take or lacks.
    """
    net = _build(fitted(config), "config")
    if not isinstance(net, nn.Module):
        raise ValueError(f"config: expected a _target_ that builds a net, got a {type(net).__name__}")
    return net


def fitted(config: Mapping) -> dict:
    """A tracker's configuration, completed with the numbers that follow from its backbone; others as is.

    ``channels`` that are null become those of the level that is matched, and one number of iterations becomes
    one for each level.
    """
    config = dict(config)
    backbone, coarse, refiner = (config.get(part) for part in ("backbone", "coarse", "refiner"))
    if not (isinstance(backbone, Mapping) and isinstance(coarse, Mapping) and isinstance(refiner, Mapping)):
        return config
    iterations = refiner.get("iterations")
    if coarse.get("channels", 0) is not None and not isinstance(iterations, int):
        return config
    with torch.device("meta"):  # only its shape is needed
        channels = _build(backbone, "config.backbone").channels
    level = coarse.get("level")
    level = level if level in range(len(channels)) else 0  # the net refuses a wrong one
    for part in ("coarse", "descriptor"):
        config[part] = _with_channels(config.get(part), channels[level])
    if isinstance(iterations, int):
        config["refiner"] = dict(refiner) | {"iterations": [iterations] * len(channels)}
    return config


def with_layers_of(config: Mapping, stored: Mapping) -> dict:
    """A configuration with the optional layers of a ``stored`` one, unless it mentions them itself."""
    config = {"int8": True, **config} if stored.get("int8") else dict(config)
    for part, layer in OPTIONAL_LAYERS:
        own, other = config.get(part, {}), stored.get(part, {})
        if other.get(layer) and own.get("_target_") == other.get("_target_"):
            config[part] = {layer: True, **own}
            if layer == "separate_fine":  # such a backbone may have been pruned: tools/prune_channels.py
                config[part]["channels"] = other["channels"]
            if layer == "patch_stem":  # distilled: tools/distil.py
                config[part]["stem_channels"] = other["stem_channels"]
            if layer == "pooled_context" and layer not in own:  # distilled: tools/distil.py
                config[part]["pool"] = other["pool"]
                if set(config["refiner"]["iterations"]) == {DEFAULT_ITERATIONS}:
                    config["refiner"] = config["refiner"] | {"iterations": stored["refiner"]["iterations"]}
    return config


def tracker_tensors(net: nn.Module) -> dict[str, Tensor]:
    """The tensors to fine-tune from: all but the verifier's, which only suits the present weights."""
    return {key: x for key, x in net.state_dict().items() if not key.startswith("verifier.")}


def _with_channels(value: object, channels: int) -> object:
    """Nested mappings with ``channels`` filled in wherever it is null."""
    if not isinstance(value, Mapping):
        return value
    unset = [key for key in ("channels", "out_channels") if value.get(key, channels) is None]
    stated = {key: _with_channels(part, channels) for key, part in value.items()}
    return stated | dict.fromkeys(unset, channels)


def _build(value: Any, where: str) -> Any:
    if isinstance(value, (list, tuple)):
        return [_build(part, f"{where}[{index}]") for index, part in enumerate(value)]
    if not isinstance(value, Mapping):
        return value
    foreign = [key for key in value if str(key).startswith("_") and key != "_target_"]
    if foreign:
        raise ValueError(f"{where}: {enumerate_names(foreign)} not supported here, only _target_")
    parts = {key: _build(part, f"{where}.{key}") for key, part in value.items() if key != "_target_"}
    if "_target_" not in value:
        return parts
    target = value["_target_"]
    factory = _find(target, where)
    signature = inspect.signature(factory).parameters.values()
    accepted = {p.name: p for p in signature if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)}
    required = {name for name, parameter in accepted.items() if parameter.default is inspect.Parameter.empty}
    if unknown := parts.keys() - accepted.keys():
        known = ", ".join(accepted)
        raise ValueError(f"{where}: {target} takes no {enumerate_names(unknown)}; it takes {known}")
    if missing := required - parts.keys():
        raise ValueError(f"{where}: {target} needs {enumerate_names(missing)}")
    return factory(**parts)


def _find(target: object, where: str) -> Callable[..., object]:
    if not (isinstance(target, str) and target.startswith(MODELS)):
        raise ValueError(f"{where}: only parts of {MODELS[:-1]} can be built, not {target!r}")
    module_name, _, name = target.rpartition(".")
    try:
        found = getattr(importlib.import_module(module_name), name, None)
    except ModuleNotFoundError as error:
        raise ValueError(f"{where}: there is no {target!r} (no module {error.name!r})") from error
    # Names that one of our modules merely imports (torch, os) are foreign, too.
    if not callable(found) or not getattr(found, "__module__", "").startswith(MODELS):
        raise ValueError(f"{where}: there is no class {name!r} in {module_name}")
    return found


def same_net(config: Any, stored: Any) -> bool:
    """Whether the configuration ``stored``, which may be older, is that of the same net as ``config``.

    It may lack keys that are newer than it: then ``config`` must have the default of that parameter.
    """
    if isinstance(config, str) and isinstance(stored, str):
        return current_target(config) == current_target(stored)
    if not (isinstance(config, Mapping) and isinstance(stored, Mapping)):
        return config == stored
    added = config.keys() - stored.keys() - INFERENCE_ONLY
    target = config.get("_target_")
    defaults = inspect.signature(_find(target, "config")).parameters if added and target else {}
    return (
        stored.keys() <= config.keys()
        and all(key in defaults and defaults[key].default == config[key] for key in added)
        and all(same_net(config[key], stored[key]) for key in stored)
    )


def fill(net: nn.Module, tensors: Mapping[str, Tensor], where: str) -> None:
    """Copy ``tensors`` into the net, all of them and nothing else; raises ValueError saying what differs."""
    check_fit(net.state_dict(), tensors, f"{where}: its tensors are not those of its configuration")
    net.load_state_dict(dict(tensors))


def _read_lightning(path: Path) -> tuple[dict, dict[str, Tensor]]:
    verify_hash(path)
    checkpoint: Any = read_torch(path)
    keys = sorted(map(str, checkpoint)) if isinstance(checkpoint, Mapping) else []
    if "net_config" not in keys or "state_dict" not in keys:
        found = enumerate_names(keys) if keys else f"a {type(checkpoint).__name__}"
        raise ValueError(
            f"{path}: not a ReTracker checkpoint, which has net_config and state_dict; it holds {found}"
        )
    tensors = {key: value for key, value in checkpoint["state_dict"].items() if key.startswith(PREFIX)}
    tensors |= checkpoint.get("ema_state_dict") or {}
    return checkpoint["net_config"], {key.removeprefix(PREFIX): value for key, value in tensors.items()}


def _read_safetensors(path: Path) -> tuple[dict, dict[str, Tensor]]:
    try:
        with safe_open(path, framework="pt", device="cpu") as file:
            metadata = file.metadata() or {}
            tensors = {key: file.get_tensor(key) for key in file.keys()}
    except (SafetensorError, OSError) as error:
        raise ValueError(f"{path}: not a whole safetensors file ({error})") from error
    if metadata.get("format") != "retracker":
        raise ValueError(f"{path}: not a ReTracker checkpoint: its metadata hold no configuration")
    return json.loads(metadata["config"]), tensors


def _read_released_booster(path: Path, content: object) -> tuple[dict, Mapping[str, Tensor]]:
    """The configuration that builds the net of a file of FeatureBooster's authors, and its tensors.

    The shapes decide which net it is; where they fit a float and a binary one alike, the file's name does.
    """
    # The authors' training nests the net in its checkpoints.
    tensors = content.get("feature_booster", content) if isinstance(content, Mapping) else {}
    if not (tensors and all(isinstance(value, Tensor) for value in tensors.values())):
        raise ValueError(f"{path}: expected the weights of a FeatureBooster, a mapping of names to tensors")
    options: dict[str, Any] = {
        "keypoint_encoder": any(key.startswith("kenc.") for key in tensors),
        "cross_boosting": any(key.startswith("attn_proj.") for key in tensors),
        "attention": "mha" if any(".attn.qkv." in key for key in tensors) else "aft",
        "dropout": 0.0,
    }
    shapes = {key: value.shape for key, value in tensors.items()}
    fits: dict[str, int] = {}
    for name in PRESETS:
        with torch.device("meta"):
            own = {key: x.shape for key, x in build_booster(name, **options).state_dict().items()}
        if shapes.items() <= own.items():
            fits[name] = len(own) - len(shapes)  # tensors that the file lacks
    if not fits:
        raise ValueError(
            f"{path}: expected a FeatureBooster of the shape of one of {', '.join(PRESETS)}; "
            "its tensors have none of these"
        )
    names = [name for name in fits if fits[name] == min(fits.values())]
    names = [name for name in names if name.lower() in path.stem.lower()] or names
    if len({PRESETS[name].binary for name in names}) > 1:
        raise ValueError(f"{path}: its tensors fit {' and '.join(names)} alike; name the file after one")
    return {"_target_": f"{MODELS}descriptor.build_booster", "preset": names[0]} | options, tensors
