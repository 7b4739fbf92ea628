"""Released weights for backbones: from a file, a folder, an installed package, a cache or the hub."""

import errno
import hashlib
import importlib.util
import os
import pickle
import re
import struct
import sys
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any

import safetensors.torch
import torch
from huggingface_hub import constants as hub_settings
from huggingface_hub import hf_hub_download
from huggingface_hub.errors import HfHubHTTPError
from safetensors import SafetensorError
from torch import Tensor, nn

from retracker.models.backbones.backbone import Backbone, WeightTarget
from retracker.models.backbones.dino_layouts import REGISTERS

SUFFIXES = (".safetensors", ".pth", ".pt")
HUB_FILES = ("model.safetensors", "pytorch_model.bin")  # the weights in a repository of the Hugging Face hub
HUB_NAME = re.compile(r"\w[\w.-]*/\w[\w.-]*")
LFS_POINTER = b"version https://git-lfs"
# What a download raises. The hub lets the errors of its HTTP library through, such as a proxy's refusal; they
# share a base with its own. The others come from its downloader and from proxy settings that it does not
# support.
DOWNLOAD_ERRORS: tuple[Any, ...] = (*HfHubHTTPError.__bases__, OSError, RuntimeError, ValueError, ImportError)
# What torch's unpickler raises, besides UnpicklingError, for bytes that are no pickle.
DAMAGED = (RuntimeError, EOFError, OSError, ValueError, LookupError, AttributeError, TypeError, struct.error)
DIGEST_LENGTH = 16  # hexadecimal digits: against mistakes, not against forgery
SHOWN = 4  # names shown in a message before it says "and n more"
_sites_cache: ContextVar[Path | None] = ContextVar("cache", default=None)


@contextmanager
def caching_in(cache_dir: Path) -> Iterator[None]:
    """Let the models that this block loads use a site's cache for what their files do not hold."""
    token = _sites_cache.set(cache_dir if _is_chosen(cache_dir) else None)
    try:
        yield
    finally:
        _sites_cache.reset(token)


def load_backbone_weights(net: nn.Module, source: str, cache_dir: Path | None) -> str:
    """Start a backbone (or the backbone of a net) from released weights, and say which in one line.

    ``source`` is ``auto`` (installed package, then caches, then hub), ``none`` (keep random weights), a
    folder of files named after the parts, or one model's file, folder or name on the hub; other parts are
    then ``auto``. ``cache_dir`` defaults to ``~/.cache/retracker``.
    Raises FileNotFoundError where there is nothing to load and ValueError where a file does not fit.
    """
    backbone = net if isinstance(net, Backbone) else getattr(net, "backbone", None)
    if not isinstance(backbone, Backbone):
        raise ValueError(f"expected a backbone or a net that has one, got {type(net).__name__}")
    if source == "none":
        return "random backbone weights"
    cache_dir = cache_dir or _default_cache()
    targets = backbone.weight_targets()
    if not targets and source == "auto":
        return "it has no weight_targets, so it starts as its constructor made it, at the full learning rate"
    files = find_weights(targets, source, cache_dir)
    loaded = []
    for target in targets:
        if target.name in files:
            loaded.append(_fit(target, files[target.name]))
            continue
        warnings.warn(
            f"{target.name}: starting from random weights, since neither the package {target.package} is "
            f"installed nor {cache_dir / target.name}{SUFFIXES[-1]} exists",
            stacklevel=2,
        )
        loaded.append(f"{target.name}: random weights")
    return "; ".join(loaded)


def external_parts(net: nn.Module) -> tuple[WeightTarget, ...]:
    """The frozen parts of a net or a backbone that checkpoints do not hold."""
    backbone = getattr(net, "backbone", net)
    return backbone.external_targets() if isinstance(backbone, Backbone) else ()


def load_external_weights(net: nn.Module, source: str, cache_dir: Path | None) -> None:
    """Fill the ``external_parts``, unless the net only exists for its shapes.

    Warns if ``auto`` finds other weights than those that the net was trained with.
    """
    targets = external_parts(net)
    if not targets or source == "none" or next(net.parameters()).is_meta:
        return
    cache_dir = cache_dir or _default_cache()
    files = find_weights(targets, source, cache_dir)
    for target in targets:
        _fit(target, files[target.name])
        if source == "auto" and target.digest and target.digest != (found := digest_of(target.module)):
            warnings.warn(
                f"{files[target.name]}: not the weights of {target.name} that this model expects (digest "
                f"{found} instead of {target.digest}), so its tracks may be wrong; save those that it was "
                f"trained with as {cache_dir / target.name}{SUFFIXES[0]}",
                stacklevel=2,
            )


def digest_of(module: nn.Module | Mapping[str, Tensor]) -> str:
    """A hash of a module's tensors, whatever file they came from; a copy in float16 has the same."""
    sha256 = hashlib.sha256()
    tensors = module.state_dict() if isinstance(module, nn.Module) else module
    for _, tensor in sorted(tensors.items()):
        sha256.update(tensor.half().contiguous().numpy(force=True).data)
    return sha256.hexdigest()[:DIGEST_LENGTH]


def find_weights(targets: Sequence[WeightTarget], source: str, cache_dir: Path) -> dict[str, Path]:
    """The files of a ``source`` other than ``none``, by the name of their part; downloaded if need be.

    A part is left out if only a package carries its weights, and that is not installed.
    """
    files = {} if source == "auto" else _given(targets, source, cache_dir)
    for target in targets:
        if file := files.get(target.name) or _installed(target, cache_dir) or _published(target, cache_dir):
            files[target.name] = file
    return files


def find_part(backbone: Backbone, part: WeightTarget, source: str, cache_dir: Path | None) -> Path | None:
    """As ``find_weights``, for one part: ``source`` may hold another, and no other is downloaded."""
    cache_dir = cache_dir or _default_cache()
    targets = backbone.weight_targets() + backbone.external_targets()
    given = {} if source == "auto" else _given(targets, source, cache_dir)
    return given.get(part.name) or find_weights([part], "auto", cache_dir).get(part.name)


def fitting_tensors(target: WeightTarget, path: Path) -> dict[str, Tensor]:
    """As ``converted``, for a part in which some layers are new or resized; ValueError if nothing fits."""
    own = target.module.state_dict()
    state = target.convert(read_state(path))
    fitting = {key: x for key, x in state.items() if key in own and x.shape == own[key].shape}
    return fitting or converted(target, path)


def released_tensors(target: WeightTarget, source: str) -> tuple[Path, dict[str, Tensor]]:
    """Find the file of a published part in a ``source`` other than ``none``, and read its tensors."""
    file = find_weights([target], source, _default_cache())[target.name]
    return file, converted(target, file)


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


def _given(targets: Sequence[WeightTarget], source: str, cache_dir: Path) -> dict[str, Path]:
    """The files in what the user has named, by the name of their part."""
    if not targets:
        raise ValueError(
            f"pretrained={source}: name the layers that take them in the backbone's weight_targets"
        )
    path = Path(source).expanduser()
    if not path.exists():
        path = _by_name(source, cache_dir)
    file = _in_repository(path) if path.is_dir() else path
    if file is None or (path.is_dir() and all(_in_folder(target, path) for target in targets)):
        return {target.name: _required_in(target, path) for target in targets}
    if len(targets) == 1:
        return {targets[0].name: file}
    state = read_state(file)
    fitting = [each for each in targets if each.convert(state).keys() & each.module.state_dict().keys()]
    if len(fitting) != 1:
        raise ValueError(
            f"{path}: this backbone has {len(targets)} parts ({', '.join(each.name for each in targets)}), "
            "so give the weights of one of them, or a folder of files named after them"
        )
    return {fitting[0].name: file}


def _by_name(source: str, cache_dir: Path) -> Path:
    """The weights of the hub's repository that ``source`` names, since it is no path that exists."""
    path = Path(source)
    if not HUB_NAME.fullmatch(source) or path.suffix in (*SUFFIXES, ".bin", ".ckpt"):
        raise FileNotFoundError(
            f"pretrained={source}: no such file or folder; the other choices are auto, none and a name on "
            "the Hugging Face hub, such as facebook/dinov2-small"
        )
    try:
        downloaded = _in_repository(cache_dir / _folder_name(source)) or _in_hub_cache([source])
        return downloaded or _download(source, cache_dir)
    except DOWNLOAD_ERRORS as error:
        raise FileNotFoundError(
            f"pretrained={source}: no such file or folder, and it could not be downloaded from the hub "
            f"({type(error).__name__}); save {_address(source)} and give pretrained=<that file>"
        ) from None


def _installed(target: WeightTarget, cache_dir: Path) -> Path | None:
    """The weights in the target's package, else in the cache."""
    spec = importlib.util.find_spec(target.package) if target.package else None  # does not run its code
    if spec and spec.submodule_search_locations:
        path = Path(spec.submodule_search_locations[0]) / "weights" / f"{target.name}.pt"
        if path.is_file():
            return path
    return _in_folder(target, cache_dir)


def _required_in(target: WeightTarget, folder: Path) -> Path:
    if file := _in_folder(target, folder):
        return file
    names = [f"a folder {name.rpartition('/')[2]}" for name in target.hub_ids[:1]]
    expected = " or ".join([f"{target.name} with one of {', '.join(SUFFIXES)}", *names])
    raise FileNotFoundError(f"{folder}: expected {expected} in it")


def _in_folder(target: WeightTarget, folder: Path) -> Path | None:
    """A file that is named after the part, or the weights in a copy of its repository."""
    for name in (target.name, *target.hub_ids, *target.other_names):
        stem = name.rpartition("/")[2]
        for suffix in SUFFIXES:
            if (folder / f"{stem}{suffix}").is_file():
                return folder / f"{stem}{suffix}"
        for repository in (stem, name, _folder_name(name)):
            if file := _in_repository(folder / repository):
                return file
    return None


def _folder_name(hub_id: str) -> str:
    """That of a repository in a cache that the hub has filled."""
    return f"models--{hub_id.replace('/', '--')}"


def _in_repository(folder: Path) -> Path | None:
    """The weights in a copy of a repository of the hub: a clone, or its folder in the hub's cache."""
    reference = folder / "refs" / "main"
    if reference.is_file():
        folder = folder / "snapshots" / reference.read_text(encoding="utf-8").strip()
    return next((folder / name for name in HUB_FILES if (folder / name).is_file()), None)


def _in_hub_cache(hub_ids: Sequence[str]) -> Path | None:
    for hub_id in hub_ids:
        for name in HUB_FILES:
            with suppress(OSError):
                return Path(hf_hub_download(hub_id, name, local_files_only=True))
    return None


def _published(target: WeightTarget, cache_dir: Path) -> Path | None:
    """The weights from the hub's cache, else downloaded; None if they have no address."""
    if file := _in_hub_cache(target.hub_ids):
        return file
    if not target.hub_ids and target.url is None:
        return None
    if hub_settings.HF_HUB_OFFLINE:
        raise _missing(target, cache_dir, "HF_HUB_OFFLINE forbids downloads")
    failures = []
    for hub_id in target.hub_ids:
        try:
            return _download(hub_id, cache_dir)
        except DOWNLOAD_ERRORS as error:
            failures.append(f"{hub_id} ({type(error).__name__})")
    if target.url is not None:
        path = cache_dir / f"{target.name}.pth"
        try:
            cache_dir.mkdir(parents=True, exist_ok=True)
            torch.hub.download_url_to_file(target.url, str(path), progress=sys.stderr.isatty())  # atomic
            return path
        except OSError as error:
            failures.append(f"{target.url} ({type(error).__name__})")
    raise _missing(target, cache_dir, f"could not download {' or '.join(failures)}")


def _download(hub_id: str, cache_dir: Path) -> Path:
    """Into a cache that user or site has chosen; else into the hub's own, which other programs share."""
    if _is_chosen(cache_dir):
        return Path(hf_hub_download(hub_id, HUB_FILES[0], cache_dir=cache_dir))
    return Path(hf_hub_download(hub_id, HUB_FILES[0]))


def _missing(target: WeightTarget, cache_dir: Path, cause: str) -> FileNotFoundError:
    """What to put where comes first, since the list of failed downloads is long."""
    address, suffix = (_address(target.hub_ids[0]), SUFFIXES[0]) if target.hub_ids else (target.url, ".pth")
    return FileNotFoundError(
        f"no weights for {target.name}: save {address} as {cache_dir / target.name}{suffix}, or in training "
        f"give pretrained=<path>, or pretrained=none to go on with random weights; {cause}"
    )


def _address(hub_id: str) -> str:
    return f"https://huggingface.co/{hub_id}/resolve/main/{HUB_FILES[0]}"


def _fit(target: WeightTarget, path: Path) -> str:
    """Load a file of weights into its part of the backbone; raises ValueError if it does not fit."""
    target.module.load_state_dict(converted(target, path))
    return f"{target.name}: {path.name} from {path.parent}"


def converted(target: WeightTarget, path: Path) -> dict[str, Tensor]:
    """The tensors of a file under the names that the part has for them; ValueError if they do not fit it."""
    state, own = target.convert(read_state(path)), target.module.state_dict()
    for key in own:
        if key.endswith("num_batches_tracked"):  # missing in old files, and not used by frozen statistics
            state.setdefault(key, own[key])
    complaint = f"{path}: expected weights of {target.name}"
    if state.keys() ^ own.keys() == {REGISTERS}:
        raise ValueError(f"{complaint}, got DINOv2 {'with' if REGISTERS in state else 'without'} registers")
    check_fit(own, state, complaint)
    return state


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


def read_state(path: Path) -> dict[str, Tensor]:
    """The tensors of a .safetensors, .pth or .pt file, unwrapped; ValueError if it holds anything else."""
    with path.open("rb") as file:
        start = file.read(len(LFS_POINTER))
    if start == LFS_POINTER:
        raise ValueError(f"{path}: a pointer of Git LFS in place of the weights: run `git lfs pull` there")
    if is_safetensors(path):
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


def is_safetensors(path: Path) -> bool:
    """Tell a file's format by its name or content: those in the hub's cache have no suffix."""
    with path.open("rb") as file:
        return path.suffix == ".safetensors" or file.read(10)[8:] == b'{"'  # a length, then JSON


def chosen_cache() -> Path | None:
    """Return the cache that user or site has chosen; None stands for the hub's own."""
    return _default_cache() if _is_chosen(_default_cache()) else None


def _default_cache() -> Path:
    if folder := _sites_cache.get() or os.environ.get("RETRACKER_CACHE"):  # as in training
        return Path(folder)
    return _users_cache()


def _users_cache() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "retracker"


def _is_chosen(cache_dir: Path) -> bool:
    """Whether a cache is neither the default of this module nor that of ``configs/paths``."""
    return cache_dir not in (_users_cache(), Path.home() / ".cache" / "retracker")
