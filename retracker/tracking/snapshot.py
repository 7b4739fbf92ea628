"""The saved state of an ``OnlineTracker``: plain containers of tensors, checked when they are read.

No stage needs code here. A field of ``GroupState`` is stored under its name, is None if a snapshot lacks it,
and must otherwise look as it does in ``blank_state``: after two frames, with every stage switched on.
"""

import hashlib
import reprlib
import zlib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields, replace
from itertools import pairwise
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from retracker.backends import choice
from retracker.backends.flow import with_flow
from retracker.checkpoint import packaged, read_weights
from retracker.media.resizing import SHORTEST_PX, finest_size
from retracker.stages.config import SETTINGS, TrackingConfig
from retracker.stages.dino.state import DinoReference
from retracker.stages.dino.step import blank_dino_reference
from retracker.stages.encoding import FrameSizes, pyramid_sizes, tracking_size
from retracker.stages.patches.state import PatchTracks
from retracker.stages.selection import SLOT_STEP
from retracker.stages.state import GroupState
from retracker.stages.tracker import ReTracker
from retracker.tracking.groups import PointGroup
from retracker.types import TensorStruct

# 12 lacks returns; 11 also look (DINOv2's reference); 10 and 9 also some settings in config;
# 8 also the origin of spots; 7 also dots; 6 also checksum; 5 also config, and has tensors for all slots;
# 4 also lacks layers, verifier_state and previous; 3 also patch_tracks.
SNAPSHOT_VERSION = 13
OLDEST_VERSION = 3
FIRST_WITH_CHECKSUM = 7
SNAPSHOT_KEYS = {"version", "weights", "settings", "size", "next_id", "born", "groups"}
# All but what people may edit.
SUMMED_KEYS = ("size", "small", "previous", "previous_colours", "look", "next_id", "born", "groups")
STORED_NAMES = {"network": "state", "verifier": "verifier_state"}  # of fields of ``GroupState``
AUTOCAST_DTYPES = {torch.float32, torch.bfloat16, torch.float16}  # a state may have any of them
LARGEST = 2**31  # of sizes and counts: far beyond any that could be tracked

# The arguments of ``OnlineTracker`` that a snapshot holds, and which values they can have.
ARGUMENTS: Mapping[str, Callable[[Any], bool]] = {
    "image_size": lambda x: x is None or is_number(x, 0, LARGEST),
    "group_size": lambda x: is_whole(x, 1, LARGEST),
    "subpixel": lambda x: x is None or isinstance(x, int | np.bool_),
    "max_size": lambda x: x is None or x == torch.inf or is_number(x, 0, LARGEST),
    "visible_threshold": lambda x: x is None or is_number(x, 0, 1),
}


def with_checksum(snapshot: dict[str, Any]) -> dict[str, Any]:
    """The snapshot with a CRC-32 of its state: ``torch.load`` does not notice changed bytes in a tensor."""
    return snapshot | {"checksum": checksum(snapshot)}


def store_group(group: PointGroup) -> dict[str, Any]:
    """A group as a snapshot holds it."""
    state = group.state
    if state.network is not None and state.network.alive.shape[1] >= len(group.ids) + SLOT_STEP:
        state = state.resized(len(group.ids))  # it was widened to be in a batch with others
    stored = {STORED_NAMES.get(name, name): part for name, part in plain(state).items()}
    patches = stored["patches"] or {"levels": [], "tracks": None}
    stored["patches"] = patches.pop("levels")
    stored |= {f"patch_{name}": part for name, part in patches.items()}
    return {"ids": list(group.ids), **stored}


def read_snapshot(snapshot: Any, model: ReTracker) -> tuple[TrackingConfig, list[PointGroup]]:
    """Check all of a snapshot; returns its thresholds and groups.

    Raises ValueError if it is none, is damaged, or was taken with other weights.
    """
    check_snapshot(snapshot, model)
    check_arguments(snapshot["settings"])
    check_frames(snapshot)
    check_ids(snapshot)
    try:
        config = model.tracking.override(snapshot.get("config"))
    except ValueError as error:
        raise ValueError(f"this snapshot is damaged, or from a later version: {error}") from None

    groups = []
    if snapshot["groups"]:
        blank = blank_state(model, config, num_grey_levels(snapshot, model))
        groups = [restore_group(stored, blank) for stored in snapshot["groups"]]
    if snapshot["version"] >= FIRST_WITH_CHECKSUM:
        stated = snapshot.get("checksum")
        if not (isinstance(stated, int) and stated == checksum(snapshot)):
            raise ValueError("this snapshot is damaged: its numbers have changed since it was taken")
    elif not all(x.isfinite().all() for group in groups for x in group.state.tensors()):
        raise ValueError("this snapshot is damaged: some of its numbers are not finite")
    return config, groups


def read_dino_reference(snapshot: Mapping[str, Any]) -> DinoReference | None:
    """DINOv2's last reference, of a snapshot that ``read_snapshot`` has checked; None if it sees every frame.

    The format stores it under the key "look".
    """
    if snapshot.get("look") is None:
        return None
    if snapshot.get("small") is None:
        raise damaged("small", "a height and a width", None)
    return rebuild(plain(snapshot["look"]), blank_dino_reference(tuple(snapshot["small"])), "look")


def check_snapshot(snapshot: object, net: nn.Module) -> None:
    """Raise ValueError unless this is a snapshot of a known version, taken with the weights of ``net``."""
    if not (isinstance(snapshot, Mapping) and snapshot.keys() >= SNAPSHOT_KEYS):
        raise ValueError("expected what OnlineTracker.snapshot() returned")
    if not is_whole(snapshot["version"], OLDEST_VERSION, SNAPSHOT_VERSION):
        known = f"{OLDEST_VERSION} to {SNAPSHOT_VERSION}"
        raise ValueError(f"expected a snapshot of version {known}, got {describe(snapshot['version'])}")
    if not isinstance(snapshot["weights"], str):
        raise damaged("weights", "a hash", snapshot["weights"])
    if snapshot["weights"] != snapshot_digest(net.state_dict()):
        name = next((name for name in packaged() if digest_of_file(name) == snapshot["weights"]), None)
        advice = f": retracker.load({name!r}) has them" if name else ", which do not come with this version"
        raise ValueError(f"this snapshot was taken with other weights{advice}")


def check_arguments(settings: object) -> None:
    if not (isinstance(settings, Mapping) and settings.keys() >= ARGUMENTS.keys()):
        raise damaged("settings", ", ".join(ARGUMENTS), settings)
    for name, is_valid in ARGUMENTS.items():
        if isinstance(settings[name], Tensor | np.ndarray) or not is_valid(settings[name]):
            raise damaged(f"settings.{name}", "what OnlineTracker takes for it", settings[name])


def check_frames(snapshot: Mapping[str, Any]) -> None:
    """The size of the frames, the working size, and the last frame at that size."""
    for name, shortest in (("size", 1), ("small", SHORTEST_PX)):
        size = snapshot.get(name)
        is_pair = isinstance(size, tuple | list) and len(size) == 2
        if size is not None and not (is_pair and all(is_whole(side, shortest, LARGEST) for side in size)):
            raise damaged(name, "a height and a width", size)
    previous = snapshot.get("previous")
    if previous is not None:
        shape = tuple(snapshot.get("small") or ())
        if not (shape and is_dense(previous) and previous.shape == shape and previous.dtype == torch.uint8):
            raise damaged("previous", "a grey frame of the working size", previous)
    colours = snapshot.get("previous_colours")
    if colours is not None:
        is_image = is_dense(colours) and colours.ndim == 3 and colours.shape[2] == 3 and colours.numel()
        if not (is_image and colours.dtype == torch.uint8):
            raise damaged("previous_colours", "an RGB frame", colours)


def check_ids(snapshot: Mapping[str, Any]) -> None:
    """Every point has an id of its own below ``next_id``; those of the next frame's queries come last."""
    groups = snapshot["groups"]
    if not isinstance(groups, list | tuple):
        raise damaged("groups", "a list", groups)
    ids = [key for group in groups for key in taken_ids(group)]
    born = snapshot["born"]
    if not isinstance(born, Mapping):
        raise damaged("born", "positions by id", born)
    for xy in born.values():
        if not (is_dense(xy) and xy.shape == (2,) and xy.dtype == torch.float32 and xy.isfinite().all()):
            raise damaged("born", "a finite x and y", xy)

    later = [*born, snapshot["next_id"]]
    are_ids = all(is_whole(key, 0, torch.iinfo(torch.int64).max // 2) for key in ids + later)
    if not (are_ids and all(one < other for one, other in pairwise(sorted(ids) + later))):
        raise damaged("ids", "different whole numbers that end with next_id", ids + later)


def taken_ids(group: object) -> list[Any]:
    if not (isinstance(group, Mapping) and group.keys() >= {"ids", "state", "patches"}):
        raise damaged("groups", "ids, state and patches", group)
    slots = group["ids"]
    if not isinstance(slots, list | tuple) or all(key is None for key in slots):
        raise damaged("ids", "a list with at least one id", slots)
    return [key for key in slots if key is not None]


def num_grey_levels(snapshot: Mapping[str, Any], model: ReTracker) -> int:
    """At how many sizes the next frame's patches will be aligned."""
    size = snapshot["size"]
    if size is None:
        raise damaged("size", "a height and a width", size)
    settings = snapshot["settings"]
    working_size = snapshot.get("small") or tracking_size(model, size, settings["image_size"])
    return len(pyramid_sizes(working_size, finest_size(size, settings["max_size"])))


def blank_state(model: ReTracker, config: TrackingConfig, num_levels: int) -> GroupState:
    """The state after two black frames with every stage switched on: what a state looks like."""
    config = config.override({name: True for name in SETTINGS if name.endswith(".enabled")})
    backend = choice.backend_for(model.uncompiled())
    size = (SHORTEST_PX, SHORTEST_PX)
    black = torch.zeros(3, *size, dtype=torch.uint8)
    group = PointGroup(SLOT_STEP)
    group.add([0], torch.full((1, 2), SHORTEST_PX / 2))
    frame = backend.encode(black, FrameSizes.of(model, size, size, size, config), config)
    frame = replace(frame, grey_levels=frame.grey_levels * num_levels)
    with torch.inference_mode():
        for previous in (None, frame.flow_image):
            group.step(backend, with_flow(frame, previous, config.flow), config)
    return group.state


def restore_group(stored: Mapping[str, Any], blank: GroupState) -> PointGroup:
    """The group that ``store_group`` was given. What an older version lacks starts anew."""
    field_names = {stored_name: name for name, stored_name in STORED_NAMES.items()}
    parts = {field_names.get(name, name): part for name, part in stored.items()}
    ids = list(parts.pop("ids"))

    alive: Any = parts["network"].get("alive") if isinstance(parts["network"], Mapping) else None
    last_taken = max(slot for slot, key in enumerate(ids) if key is not None)
    if not (is_dense(alive) and alive.ndim == 2 and last_taken < alive.shape[1] < len(ids) + SLOT_STEP):
        raise damaged("group.network.alive", f"a tensor for {last_taken + 1} points or more", alive)
    blank = blank.resized(alive.shape[1])

    levels = parts["patches"]
    patch_names = [name for name in parts if str(name).startswith("patch_") and not hasattr(blank, name)]
    patches = {name.removeprefix("patch_"): parts.pop(name) for name in patch_names}
    if isinstance(levels, list | tuple) and not levels:
        parts["patches"] = None
    else:
        if patches.get("tracks") is None:
            network = rebuild(parts["network"], blank.network, "group.network")
            patches["tracks"] = plain(PatchTracks.resting(network.last.xy[0]))
        parts["patches"] = patches | {"levels": levels}

    group = PointGroup(len(ids))
    group.ids = ids
    group.state = rebuild(parts, blank, "group")
    # The weights decide whether spots have origins, not the snapshot's version.
    if group.state.spots and blank.spots and blank.spots.origin and not group.state.spots.origin:
        raise damaged("group.spots.origin", "the origins of small objects", None)
    return group


def rebuild(stored: Any, blank: Any, where: str) -> Any:
    """The inverse of ``plain``, for a value with the structure, shapes and types of ``blank``."""
    if isinstance(blank, TensorStruct):
        return rebuild_record(stored, blank, where)
    if isinstance(blank, tuple):
        if not (isinstance(stored, list | tuple) and len(stored) == len(blank)):
            raise damaged(where, f"a list of length {len(blank)}", stored)
        return tuple(rebuild(part, blank[index], f"{where}[{index}]") for index, part in enumerate(stored))
    if isinstance(blank, Tensor):
        dtypes = AUTOCAST_DTYPES if blank.dtype in AUTOCAST_DTYPES else {blank.dtype}
        if not (is_dense(stored) and stored.shape == blank.shape and stored.dtype in dtypes):
            raise damaged(where, describe(blank), stored)
        return stored.detach().to(blank.device)
    if type(stored) is not type(blank):
        raise damaged(where, f"a value like {describe(blank)}", stored)
    return stored


def rebuild_record(stored: Any, blank: TensorStruct, where: str) -> TensorStruct:
    """Fields whose default is None may be missing."""
    names = [field.name for field in fields(blank)]
    if not (isinstance(stored, Mapping) and stored.keys() <= set(names)):
        raise damaged(where, ", ".join(names), stored)
    values = {
        field.name: rebuild(stored.get(field.name), getattr(blank, field.name), f"{where}.{field.name}")
        for field in fields(blank)
        if field.default is not None or stored.get(field.name) is not None
    }
    return type(blank)(**values)


def damaged(where: str, expected: str, value: object) -> ValueError:
    return ValueError(f"this snapshot is damaged: {where}: expected {expected}, got {describe(value)}")


def describe(value: object) -> str:
    """A value in a few words."""
    if isinstance(value, Tensor):
        return f"a tensor of {value.dtype} and shape {tuple(value.shape)}"
    return " ".join(reprlib.repr(list(value) if isinstance(value, Mapping) else value).split())


def is_dense(value: Any) -> bool:
    return isinstance(value, Tensor) and value.layout == torch.strided and not value.is_meta


def is_number(value: Any, lowest: int, highest: int) -> bool:
    return isinstance(value, int | float | np.integer | np.floating) and bool(lowest <= value <= highest)


def is_whole(value: Any, lowest: int, highest: int) -> bool:
    is_integer = isinstance(value, int | np.integer) and not isinstance(value, bool)
    return is_integer and bool(lowest <= value <= highest)


def plain(value: Any) -> Any:
    """Records as dicts and tuples as lists, with copies of their tensors on the CPU."""
    if isinstance(value, Tensor):
        return value.detach().cpu().clone()
    if isinstance(value, np.generic):  # ``torch.load`` refuses NumPy's numbers
        return value.item()
    if isinstance(value, TensorStruct):
        return {field.name: plain(getattr(value, field.name)) for field in fields(value)}
    if isinstance(value, dict):
        return {key: plain(part) for key, part in value.items()}
    return [plain(part) for part in value] if isinstance(value, tuple | list) else value


def checksum(snapshot: Mapping[str, Any]) -> int:
    crc = 0
    for part in serialised([snapshot[key] for key in SUMMED_KEYS if key in snapshot]):
        crc = zlib.crc32(part, crc)
    return crc


def serialised(value: Any) -> Iterator[Any]:
    """The bytes of plain containers, whatever their devices, strides and order of keys."""
    if is_dense(value):
        yield describe(value).encode()
        yield tensor_bytes(value)
    elif isinstance(value, Mapping):
        yield from serialised(sorted(value.items(), key=lambda item: str(item[0])))
    elif isinstance(value, tuple | list):
        yield f"[{len(value)}]".encode()
        for part in value:
            yield from serialised(part)
    else:
        yield f"{value};".encode(errors="replace")


def digest(net: nn.Module) -> str:
    """A hash of a network's weights."""
    return digest_of_tensors(net.state_dict())


def snapshot_digest(tensors: Mapping[str, Tensor]) -> str:
    """That by which a snapshot knows its weights. No state depends on the gate, so they may gain one."""
    return digest_of_tensors({name: x for name, x in tensors.items() if not name.startswith("gate.")})


def digest_of_file(source: str) -> str:
    """The same of the network in a file. It is not built, for which DINOv2 might have to be downloaded."""
    _, tensors = read_weights(source)
    return snapshot_digest({name: x.float() if x.is_floating_point() else x for name, x in tensors.items()})


def digest_of_tensors(tensors: Mapping[str, Tensor]) -> str:
    sha256 = hashlib.sha256()
    for name, value in sorted(tensors.items()):
        sha256.update(name.encode())
        sha256.update(tensor_bytes(value))
    return sha256.hexdigest()


def tensor_bytes(x: Tensor) -> memoryview:
    values = x.detach().cpu().contiguous()
    flat = values.as_strided((values.numel(),), (1,))  # ``flatten`` keeps the stride of a single number
    return flat.view(torch.uint8).numpy().data
