"""Save a net, load it again, and rebuild it from its file alone.

Nothing in a checkpoint can run code: files are read with ``weights_only=True`` (or as safetensors), and only
our own models, the nets of stages and the parts that installed packages declare are built from them.
"""

import json
from collections.abc import Mapping
from importlib import resources
from pathlib import Path
from typing import Any

import torch
from safetensors import SafetensorError, safe_open
from safetensors.torch import save as serialise
from torch import Tensor, nn

from retracker.checkpoint.building import MODELS, build_net
from retracker.checkpoint.building import fitted as fitted
from retracker.checkpoint.comparing import same_net as same_net
from retracker.checkpoint.files import clear_unfinished as clear_unfinished
from retracker.checkpoint.files import committing, verify_hash
from retracker.checkpoint.files import newest_valid as newest_valid
from retracker.checkpoint.files import write_atomically as write_atomically
from retracker.checkpoint.hub import SCHEME, download_weights
from retracker.checkpoint.left_out import digests_to_leave_out, left_out_tensors
from retracker.checkpoint.packages import packages_of, require_packages
from retracker.checkpoint.pretrained import check_fit as check_fit
from retracker.checkpoint.pretrained import enumerate_names, is_safetensors
from retracker.checkpoint.pretrained import load_backbone_weights as load_backbone_weights
from retracker.checkpoint.pretrained import read_torch as read_torch
from retracker.checkpoint.registers import as_trained
from retracker.checkpoint.settings import with_settings
from retracker.defaults import usual_defaults
from retracker.media.files import exists
from retracker.models.descriptor import PRESETS, FeatureBooster, build_booster

FORMAT_VERSION = 16  # of .ckpt and .safetensors files; earlier ones do not state theirs
PREFIX = "net."  # what Lightning puts before the names of our net's tensors


@usual_defaults()
def load(source: str | Path) -> nn.Module:
    """Rebuild a net from a packaged name such as "tiny", a .ckpt or .safetensors file, or "hf://user/name".

    The net is on the CPU, in eval mode, in float32; ``net.config`` is the dict that rebuilds it. Averaged
    (EMA) weights are preferred where the file has them. Raises FileNotFoundError if there is no such file,
    ValueError if it is damaged, is not a ReTracker checkpoint, or does not fit its own configuration.
    """
    path = resolve(source)
    return _rebuild(path, *read_weights(path))


def read_weights(source: str | Path, pretrained: str = "auto") -> tuple[dict, dict[str, Tensor]]:
    """The configuration and the tensors that ``load`` would build a net from, even if they do not fit it.

    A DINOv2 that the file has left out comes from ``pretrained``. For it, ``none`` means ``auto``.
    """
    path = resolve(source)
    if is_safetensors(path):
        return _read_safetensors(path, "auto" if pretrained == "none" else pretrained)
    return _read_lightning(path)


@usual_defaults()
def load_booster(source: str | Path) -> FeatureBooster:
    """A FeatureBooster from a source that ``load`` takes, or from a file of the paper's authors.

    The net is on the CPU, in eval mode; ``net.config`` rebuilds it. Raises FileNotFoundError if there is no
    such file, ValueError if it is damaged or holds no booster of a known shape.
    """
    path = resolve(source)
    content = None if is_safetensors(path) else read_torch(path)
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
    """Find the file of a packaged name, a path or an ``hf://`` address, or raise FileNotFoundError."""
    if str(source).startswith(SCHEME):
        return download_weights(str(source))
    known = packaged()
    if str(source) in known:
        return known[str(source)]
    path = Path(source).expanduser()
    if path.is_dir():
        raise FileNotFoundError(f"{path} is a directory: give the file itself, such as {path / 'last.ckpt'}")
    if not exists(path):
        names = ", ".join(known) or "none in this installation"
        raise FileNotFoundError(
            f"there is no checkpoint {str(source)!r}: give a .ckpt or .safetensors file, "
            f"{SCHEME}USER/NAME, or a packaged name ({names})"
        )
    return path


def packaged() -> dict[str, Path]:
    """The weights that come with the package, by name: "tiny" is the default."""
    files = (Path(str(entry)) for entry in resources.files("retracker.weights").iterdir())
    return {path.stem: path for path in sorted(files) if path.suffix == ".safetensors"}


def save_safetensors(
    net: nn.Module, config: Mapping, path: str | Path, *, half: bool = False, without_dinov2: bool = False
) -> None:
    """Write a net and the configuration that rebuilds it to one .safetensors file, atomically.

    A tracker's configuration is stored with all its tracking settings; ``with_settings`` changes them.
    ``half`` stores float tensors as float16; ``load`` gives float32 again. Raises ValueError on overflow.
    ``without_dinov2`` stores a digest in place of a DINOv2, and raises ValueError unless that is as released.
    """
    left_out = digests_to_leave_out(net) if without_dinov2 else {}
    state = {key: value for key, value in net.state_dict().items() if not key.startswith(tuple(left_out))}
    tensors = {key: value.detach().cpu().contiguous().clone() for key, value in state.items()}
    for key, value in tensors.items() if half else ():
        if value.is_floating_point():
            tensors[key] = value.half()
            if tensors[key].isinf().any() and not value.isinf().any():
                raise ValueError(f"{key} does not fit in float16 (largest value {value.abs().max():.3g})")
    plain = json.dumps(config, default=lambda part: dict(part) if isinstance(part, Mapping) else list(part))
    stored = json.dumps(with_settings(json.loads(plain)))
    metadata = {"format": "retracker", "format_version": str(FORMAT_VERSION), "config": stored}
    metadata["packages"] = json.dumps(packages_of(config))
    metadata["left_out"] = json.dumps(left_out)
    with committing(Path(path)) as unfinished:
        unfinished.write_bytes(serialise(tensors, metadata=metadata))


def tracker_tensors(net: nn.Module) -> dict[str, Tensor]:
    """All tensors but the verifier's."""
    return {key: x for key, x in net.state_dict().items() if not key.startswith("verifier.")}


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
    _check_version(path, checkpoint)
    require_packages(checkpoint.get("packages", {}), str(path))
    tensors = {key: value for key, value in checkpoint["state_dict"].items() if key.startswith(PREFIX)}
    tensors |= checkpoint.get("ema_state_dict") or {}
    config = as_trained(checkpoint["net_config"], checkpoint)
    return config, {key.removeprefix(PREFIX): value for key, value in tensors.items()}


def _read_safetensors(path: Path, pretrained: str) -> tuple[dict, dict[str, Tensor]]:
    try:
        with safe_open(path, framework="pt", device="cpu") as file:
            metadata = file.metadata() or {}
            tensors = {key: file.get_tensor(key) for key in file.keys()}
    except (SafetensorError, OSError) as error:
        raise ValueError(f"{path}: not a whole safetensors file ({error})") from error
    if metadata.get("format") == "retracker-detector":
        raise ValueError(f"{path}: is a detector, which goes with --queries; read_detector reads it")
    if metadata.get("format") != "retracker":
        raise ValueError(f"{path}: not a ReTracker checkpoint: its metadata hold no configuration")
    _check_version(path, metadata)
    require_packages(json.loads(metadata.get("packages", "{}")), str(path))
    config = as_trained(json.loads(metadata["config"]), metadata)
    if left_out := json.loads(metadata.get("left_out", "{}")):
        tensors |= left_out_tensors(config, left_out, pretrained)
    return config, tensors


def _check_version(path: Path, content: Mapping) -> None:
    version = str(content.get("format_version", FORMAT_VERSION))
    if not version.isdecimal() or int(version) > FORMAT_VERSION:
        raise ValueError(
            f"{path}: its format has version {version}, and this ReTracker reads 1 to {FORMAT_VERSION}: "
            "install a later one"
        )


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
