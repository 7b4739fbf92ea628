"""Released weights for backbones: from a file, an installed package, a cache or the hub.

Called only when a fresh training starts: a checkpoint holds every weight it needs.
"""

import errno
import importlib.util
import os
import pickle
import struct
import warnings
from collections.abc import Iterable, Mapping
from pathlib import Path

import safetensors.torch
import torch
from huggingface_hub import hf_hub_download
from huggingface_hub.errors import HfHubHTTPError
from safetensors import SafetensorError
from torch import Tensor, nn

from retracker.models.backbones.backbone import Backbone, WeightTarget

SUFFIXES = (".safetensors", ".pth", ".pt")
# What torch's unpickler raises, besides UnpicklingError, for bytes that are no pickle.
DAMAGED = (RuntimeError, EOFError, OSError, ValueError, LookupError, AttributeError, TypeError, struct.error)
SHOWN = 4  # names shown in a message before it says "and n more"


def load_backbone_weights(net: nn.Module, source: str, cache_dir: Path | None) -> str:
    """Start a backbone (or the backbone of a net) from released weights, and say which in one line.

    ``source`` is ``auto`` (installed package, then cache, then hub), ``none`` (keep random weights), a file,
    or a folder of files named after the parts. ``cache_dir`` defaults to ``~/.cache/retracker``.
    Raises FileNotFoundError where there is nothing to load and ValueError where a file does not fit.
    """
    backbone = net if isinstance(net, Backbone) else getattr(net, "backbone", None)
    if not isinstance(backbone, Backbone):
        raise ValueError(f"expected a backbone or a net that has one, got {type(net).__name__}")
    if source == "none":
        return "random backbone weights"
    targets = backbone.weight_targets()
    if source == "auto":
        return "; ".join(_load_auto(target, cache_dir or _default_cache()) for target in targets)
    path = Path(source)
    if not path.exists():
        raise FileNotFoundError(
            f"pretrained={path}: no such file or folder; auto and none are the other choices"
        )
    if path.is_file() and len(targets) > 1:
        raise ValueError(
            f"{path}: this backbone has {len(targets)} parts, so give a folder of files named after them"
        )
    loaded = []
    for target in targets:
        file = _in_folder(target, path) if path.is_dir() else path
        if file is None:
            raise FileNotFoundError(f"{path}: expected {target.name} with one of {', '.join(SUFFIXES)} in it")
        loaded.append(_fit(target, file))
    return "; ".join(loaded)


def load_installed(target: WeightTarget) -> None:
    """Fill a module with the weights of its installed package; FileNotFoundError if that is missing."""
    path = _installed(target, _default_cache())
    if path is None:
        raise FileNotFoundError(
            f"no weights for {target.name}: neither is the package {target.package} installed, nor is there "
            f"{_default_cache() / target.name}{SUFFIXES[-1]}"
        )
    _fit(target, path)


def read_torch(path: Path, *, mmap: bool = False) -> object:
    """The content of a torch file: tensors and plain containers. Raises ValueError if it is damaged or holds
    more, and OSError if it could not be read, which does not mean damage.

    With ``mmap`` tensors are read when they are used: for names and shapes alone.
    """
    try:
        return torch.load(path, map_location="cpu", weights_only=True, mmap=mmap)
    except pickle.UnpicklingError as error:
        raise ValueError(
            f"{path}: refused: it is damaged, or holds objects other than tensors and plain values"
        ) from error
    except DAMAGED as error:
        # In damaged files torch seeks to impossible offsets: EINVAL.
        if isinstance(error, OSError) and error.errno not in (None, errno.EINVAL):
            raise
        if "unable to mmap" in str(error):  # there is no memory left to map it to, or its disk has gone
            raise OSError(errno.ENOMEM, f"{path}: could not be read: {str(error).splitlines()[0]}") from error
        raise ValueError(f"{path}: not a whole torch file (cut off or damaged)") from error


def _load_auto(target: WeightTarget, cache_dir: Path) -> str:
    if local := _installed(target, cache_dir):
        return _fit(target, local)
    if target.hub_id is None and target.url is None:
        warnings.warn(
            f"{target.name}: starting from random weights, since neither the package {target.package} is "
            f"installed nor {cache_dir / target.name}{SUFFIXES[-1]} exists",
            stacklevel=3,
        )
        return f"{target.name}: random weights"
    return _fit(target, _download(target, cache_dir))


def _installed(target: WeightTarget, cache_dir: Path) -> Path | None:
    """The weights in the target's package, else in the cache."""
    spec = importlib.util.find_spec(target.package) if target.package else None  # does not run its code
    if spec and spec.submodule_search_locations:
        path = Path(spec.submodule_search_locations[0]) / "weights" / f"{target.name}.pt"
        if path.is_file():
            return path
    return _in_folder(target, cache_dir)


def _in_folder(target: WeightTarget, folder: Path) -> Path | None:
    paths = (folder / f"{target.name}{suffix}" for suffix in SUFFIXES)
    return next((path for path in paths if path.is_file()), None)


def _download(target: WeightTarget, cache_dir: Path) -> Path:
    failures = []
    try:
        if target.hub_id is not None:  # into the hub's own cache, shared with others
            return Path(hf_hub_download(target.hub_id, "model.safetensors"))
    except (HfHubHTTPError, OSError) as error:  # an unreachable hub and a refused file are both OSErrors
        failures.append(f"{target.hub_id} ({type(error).__name__})")
    try:
        if target.url is not None:
            cache_dir.mkdir(parents=True, exist_ok=True)
            path = cache_dir / f"{target.name}.pth"
            torch.hub.download_url_to_file(target.url, str(path), progress=False)  # atomic
            return path
    except OSError as error:
        failures.append(f"{target.url} ({type(error).__name__})")
    raise FileNotFoundError(
        f"no weights for {target.name}: looked for {cache_dir / target.name}{SUFFIXES[0]} and could not "
        f"download {' or '.join(failures)}; put the file there, or give pretrained=<path>, "
        "or pretrained=none to go on with random weights"
    )


def _fit(target: WeightTarget, path: Path) -> str:
    """Load a file of weights into its part of the backbone; raises ValueError if it does not fit."""
    state, own = target.convert(_read_state(path)), target.module.state_dict()
    for key in own:
        if key.endswith("num_batches_tracked"):  # missing in old files, and not used by frozen statistics
            state.setdefault(key, own[key])
    check_fit(own, state, f"{path}: expected weights of {target.name}")
    target.module.load_state_dict(state)
    return f"{target.name}: {path.name} from {path.parent}"


def check_fit(own: Mapping[str, Tensor], tensors: Mapping[str, Tensor], complaint: str) -> None:
    """Raise ValueError with ``complaint`` and the differences unless names and shapes match ``own``."""
    shapes = [
        f"{key} {tuple(tensors[key].shape)} instead of {tuple(own[key].shape)}"
        for key in own
        if key in tensors and own[key].shape != tensors[key].shape
    ]
    differences = (
        ("it lacks", own.keys() - tensors.keys()),
        ("it also has", tensors.keys() - own.keys()),
        ("shapes differ:", shapes),
    )
    faults = [f"{what} {enumerate_names(names)}" for what, names in differences if names]
    if faults:
        raise ValueError(f"{complaint}: {'; '.join(faults)}")


def enumerate_names(names: Iterable[str]) -> str:
    """The names separated by commas; of many, only the first few."""
    names = sorted(map(str, names))
    more = f" and {len(names) - SHOWN} more" if len(names) > SHOWN else ""
    return ", ".join(names[:SHOWN]) + more


def _read_state(path: Path) -> dict[str, Tensor]:
    """The tensors of a .safetensors, .pth or .pt file, unwrapped; ValueError if it holds anything else."""
    if path.suffix == ".safetensors":
        try:
            return safetensors.torch.load_file(path)
        except SafetensorError as error:
            raise ValueError(f"{path}: expected a file of weights, could not read it: {error}") from error
    state = read_torch(path)
    for key in ("state_dict", "model"):  # under which training scripts nest a state dict
        if isinstance(state, Mapping) and isinstance(state.get(key), Mapping):
            state = state[key]
    if not isinstance(state, Mapping) or not all(isinstance(value, Tensor) for value in state.values()):
        raise ValueError(f"{path}: expected a state dict (names and tensors), got {type(state).__name__}")
    return dict(state)


def _default_cache() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "retracker"
