"""The saved state of an ``OnlineTracker``: plain containers of tensors, and how older versions are read."""

import hashlib
from collections.abc import Mapping
from dataclasses import fields
from typing import Any

import torch
from torch import Tensor, nn

from retracker.checkpoint import load, packaged
from retracker.media.resizing import SHORTEST_PX
from retracker.models.tracker import ReTracker
from retracker.tracking.alignment import Patches
from retracker.tracking.groups import PointGroup
from retracker.tracking.motion_layers import unknown_layers
from retracker.tracking.state import GroupState, MotionLayers, PatchState, PatchTracks
from retracker.types import Estimate, TemporalMemory, TensorStruct, TrackState

# 5 lacks config, and has tensors for all slots; 4 also lacks layers, verifier_state and previous; 3 also
# patch_tracks.
SNAPSHOT_VERSION = 6
OLDEST_VERSION = 3
SNAPSHOT_KEYS = {"version", "weights", "settings", "size", "next_id", "born", "groups"}


def check_snapshot(snapshot: object, net: nn.Module) -> None:
    """Raise ValueError unless this is a snapshot of a known version, taken with the weights of ``net``."""
    if not (isinstance(snapshot, Mapping) and snapshot.keys() >= SNAPSHOT_KEYS):
        raise ValueError("expected what OnlineTracker.snapshot() returned")
    if snapshot["version"] not in range(OLDEST_VERSION, SNAPSHOT_VERSION + 1):
        known = f"{OLDEST_VERSION} to {SNAPSHOT_VERSION}"
        raise ValueError(f"expected a snapshot of version {known}, got {snapshot['version']}")
    if snapshot["weights"] != digest(net):
        name = next((name for name in packaged() if digest(load(name)) == snapshot["weights"]), None)
        advice = f": retracker.load({name!r}) has them" if name else ", which do not come with this version"
        raise ValueError(f"this snapshot was taken with other weights{advice}")


def store_group(group: PointGroup) -> dict[str, Any]:
    """A group as a snapshot holds it."""
    state = group.state
    stored = {
        "ids": group.ids,
        "state": state.network,
        "patches": () if state.patches is None else state.patches.levels,
        "patch_tracks": None if state.patches is None else state.patches.tracks,
        "layers": state.layers,
        "verifier_state": state.verifier,
    }
    return plain(stored)


def restore_group(stored: Mapping[str, Any], blank: GroupState) -> PointGroup:
    """The group that ``store_group`` was given. What an older version lacks starts anew.

    Raises ValueError if its tensors lack the shapes of the ``blank`` state, which also gives the device.
    """
    network = restore_track_state(stored["state"])
    patches = None
    if stored["patches"]:
        tracks = stored.get("patch_tracks")
        patches = PatchState(
            levels=tuple(Patches(**level) for level in stored["patches"]),
            tracks=PatchTracks(**tracks) if tracks else PatchTracks.resting(network.last.xy[0]),
        )
    layers = MotionLayers(**stored["layers"]) if stored.get("layers") else None
    state = GroupState(network=network, patches=patches, layers=layers, verifier=stored.get("verifier_state"))
    taken = [slot for slot, key in enumerate(stored["ids"]) if key is not None]
    blank = blank.resized(max(network.alive.shape[1], max(taken, default=0) + 1))
    for actual, expected in ((network, blank.network), (layers, blank.layers)):
        if actual is not None and shapes(actual) != shapes(expected):
            raise ValueError("this snapshot is damaged: its tensors have the wrong shapes")
    device = blank.tensors()[0].device

    group = PointGroup(len(stored["ids"]))
    group.ids = list(stored["ids"])
    group.state = state.map(lambda x: x.to(device))
    return group


@torch.no_grad()
def blank_state(net: ReTracker) -> GroupState:
    """The state of one point in an empty frame: what a network's state looks like."""
    device = next(net.parameters()).device
    frame = torch.zeros(1, 3, SHORTEST_PX, SHORTEST_PX, dtype=torch.uint8, device=device)
    features = type(net).encode(net, frame)  # not compiled, which would take minutes for this size
    xy = torch.zeros(1, 2, device=device)
    return GroupState(network=net.empty_state(features, xy[None]), layers=unknown_layers(xy))


def shapes(record: Any) -> list[torch.Size]:
    return [x.shape for x in record.tensors()]


def restore_track_state(values: Mapping[str, Any]) -> TrackState:
    memory = values["memory"]
    records = {
        "templates": tuple(values["templates"]),
        "last": Estimate(**values["last"]),
        "memory": TemporalMemory(**memory | {"patches": tuple(memory["patches"])}),
    }
    return TrackState(**{**values, **records})


def plain(value: Any) -> Any:
    """Records as dicts and tuples as lists, with copies of their tensors on the CPU."""
    if isinstance(value, Tensor):
        return value.detach().cpu().clone()
    if isinstance(value, TensorStruct):
        return {field.name: plain(getattr(value, field.name)) for field in fields(value)}
    if isinstance(value, dict):
        return {key: plain(part) for key, part in value.items()}
    return [plain(part) for part in value] if isinstance(value, tuple | list) else value


def digest(net: nn.Module) -> str:
    """A hash of a network's weights."""
    sha256 = hashlib.sha256()
    for name, value in sorted(net.state_dict().items()):
        sha256.update(name.encode())
        sha256.update(value.detach().cpu().contiguous().flatten().view(torch.uint8).numpy())
    return sha256.hexdigest()
