"""Tracking points: frame by frame as a stream comes, or through a whole video."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import fields, replace
from functools import cached_property
from typing import Any

import numpy as np
import torch
from jaxtyping import Float, Int
from torch import Tensor, nn

from retracker.checkpoint import load, packaged
from retracker.cpu.accelerate import cpu_twin, has_twin, inference, map_groups
from retracker.geometry.coords import rescale
from retracker.media.resizing import Size, finest_size, format_size
from retracker.media.sources import rgb
from retracker.models.tracker import ReTracker
from retracker.tracking.alignment import Patches
from retracker.tracking.checks import check_probability, check_tracker
from retracker.tracking.encoding import EncodedFrame, encode_frame, keep_freed_memory, tracking_size
from retracker.tracking.flow import GridFlow, grid_flow
from retracker.tracking.groups import GROUP_SIZE, PatchTracks, PointGroup
from retracker.tracking.motion_layers import MotionLayers
from retracker.tracking.queries import check_inside
from retracker.tracking.snapshot import digest
from retracker.types import (
    Estimate,
    FrameTracks,
    TemporalMemory,
    TensorStruct,
    TrackState,
)

SETTINGS = ("image_size", "group_size", "subpixel", "max_size", "visible_threshold")
SNAPSHOT_VERSION = 5  # 4 lacks layers, verifier_state and previous, 3 also patch_tracks
GROUP_KEYS = ("ids", "state", "patches", "patch_tracks", "layers", "verifier_state")
SNAPSHOT_KEYS = {"version", "weights", "settings", "size", "next_id", "born", "groups"}


class OnlineTracker:
    """Tracks points through frames as they arrive, in constant memory.

    Positions are (x, y) raster pixels of the frames as given. The net works on about ``image_size ** 2``
    pixels of a frame (None: ``tracking_size``). With ``subpixel`` visible points are refined by
    least-squares matching with the patch around their query (``point_group.py``), up to full resolution,
    or frames whose sides are no longer than ``max_size`` px. ``visible_threshold``, in [0, 1], replaces
    the model's: 0 calls every point visible, 1 none after its first frame; positions and confidence stay
    the same. Points are tracked in groups of ``group_size``, always full as far as the net can tell: no
    track depends on which others there are. Results are on the CPU. After changing the model, call ``reset``.
    """

    def __init__(
        self,
        model: nn.Module,
        image_size: float | int | None = None,
        group_size: int = GROUP_SIZE,
        subpixel: bool = True,
        max_size: int | None = None,
        visible_threshold: float | int | None = None,
    ) -> None:
        check_probability("visible_threshold", visible_threshold)
        self.model, self.image_size = check_tracker(model), image_size
        self.group_size, self.subpixel, self.max_size = group_size, subpixel, max_size
        self.visible_threshold = visible_threshold
        self.reset()

    def reset(self) -> None:
        """Forget all points and the size of the frames; ids start from 0 again."""
        vars(self).pop("net", None)  # it may hold a copy of weights that have changed
        self._groups: list[PointGroup] = []  # none without points
        self._size: Size | None = None  # of the frames
        self._small: Size | None = None  # at which the net works on them
        self._previous: Tensor | None = None  # the last frame at that size, grey
        self._next_id = 0
        self._born: dict[int, Tensor] = {}  # queries of the next frame, by id

    @cached_property
    def net(self) -> ReTracker:
        """What computes: the model, or its twin for x86 CPUs (``twin/``)."""
        keep_freed_memory()
        return cpu_twin(self.model) if has_twin(self.model) else self.model

    def add_queries(self, points_xy: Tensor | np.ndarray | Sequence) -> Int[Tensor, " N"]:
        """Track points (N, 2) from the next frame given to ``step`` on; returns their ids.

        Raises ValueError naming the first point that is not finite or, if the frames' size is known, outside
        them.
        """
        points = torch.as_tensor(points_xy, dtype=torch.float32).detach().cpu()
        if points.ndim != 2 or points.shape[1] != 2:
            raise ValueError(f"expected points of shape (N, 2), got {tuple(points.shape)}")
        check_inside(points, self._size)
        ids = torch.arange(self._next_id, self._next_id + len(points))
        self._born |= dict(zip(ids.tolist(), points, strict=True))
        self._next_id += len(points)
        return ids

    def remove_queries(self, ids: Iterable[int] | Int[Tensor, " N"]) -> None:
        """Stop tracking these points. Raises ValueError for an id that is not being tracked."""
        groups = {key: group for group in self._groups for key in group.ids if key is not None}
        keys = {int(key) for key in ids}
        unknown = keys - groups.keys() - self._born.keys()
        if unknown:
            raise ValueError(f"point {min(unknown)} is not being followed")
        for key in keys:
            if self._born.pop(key, None) is None:
                groups[key].ids[groups[key].ids.index(key)] = None
        self._groups = [group for group in self._groups if any(key is not None for key in group.ids)]

    def encode(self, frame: Tensor | np.ndarray) -> EncodedFrame:
        """Encode a frame for ``step``, which takes the same; points and frames before it do not matter."""
        frame = rgb(frame)
        size = (frame.shape[-2], frame.shape[-1])
        small = self._small or tracking_size(self.model, size, self.image_size)
        finest = finest_size(size, self.max_size) if self.subpixel else None
        with inference(self.net):
            return encode_frame(self.net, frame, small, finest)

    def step(self, frame: Tensor | np.ndarray | EncodedFrame) -> FrameTracks:
        """Find all points in the next frame, uint8 (3,H,W) or (H,W,3); also grey or with alpha (``rgb``).

        Raises ValueError if the frame's size is not that of the first, or a query lies outside it.
        """
        frame = frame if isinstance(frame, EncodedFrame) else rgb(frame)
        size = frame.size if isinstance(frame, EncodedFrame) else (frame.shape[-2], frame.shape[-1])
        if self._size not in (None, size):
            expected = f"a frame of {format_size(self._size)} like the first"
            raise ValueError(f"expected {expected}, got {format_size(size)}")
        born = torch.stack(list(self._born.values())) if self._born else torch.zeros(0, 2)
        try:
            check_inside(born, size, list(self._born))
        except ValueError as error:
            raise ValueError(f"{error}; remove_queries drops it") from None
        self._size = size
        if not len(born) and not self._groups:
            none = torch.zeros(0)
            return FrameTracks(tracks=born, visible=none.bool(), confidence=none, ids=none.long())
        encoded = frame if isinstance(frame, EncodedFrame) else self.encode(frame)
        with inference(self.net):
            found = self._advance(encoded, born)
        return found.map(Tensor.clone)  # outside of inference mode, so that users may write into it

    def _advance(self, frame: EncodedFrame, born: Float[Tensor, "n 2"]) -> FrameTracks:
        size, small = frame.size, frame.net_size
        self._small = small
        flow = self._flow(frame)
        for key, xy in zip(self._born, rescale(born, size, small), strict=True):
            group = next((group for group in self._groups if None in group.ids), None)
            if group is None:
                group = PointGroup(self.group_size, self.net)
                self._groups.append(group)
            group.add(key, xy)
        inputs = frame.features, frame.grey_levels, flow
        first, *others = map_groups(self.net, lambda x: x.step(*inputs, self.visible_threshold), self._groups)
        found = first.map(lambda *parts: torch.cat(parts), *others)
        order = found.ids.argsort()
        found = found.map(lambda x: x[order])
        tracks = rescale(found.tracks, small, size)
        tracks[len(tracks) - len(born) :] = born  # the latest ids; to the bit, whatever resizing rounds
        self._born = {}
        return replace(found, tracks=tracks)

    def _flow(self, frame: EncodedFrame) -> GridFlow | None:
        """The optical flow since the previous frame, if motion layers need it."""
        previous, self._previous = self._previous, frame.flow_image
        if previous is None or frame.flow_image is None:
            return None
        return (frame.flow or grid_flow(previous, frame.flow_image)).to(frame.features.levels[0].map.device)

    def state_bytes(self) -> int:
        """The memory that the points take; it does not grow with time."""
        tensors = [group.verifier_state for group in self._groups if group.verifier_state is not None]
        for group in self._groups:
            for kept in filter(None, (group.state, group.patch_tracks, group.layers, *group.patches)):
                tensors += kept.tensors()
        return sum(x.nbytes for x in tensors)

    def snapshot(self) -> dict[str, Any]:
        """All that the tracks in later frames depend on: plain containers of tensors, for ``torch.save``."""
        return {
            "version": SNAPSHOT_VERSION,
            "weights": digest(self.model),
            "settings": {name: getattr(self, name) for name in SETTINGS},
            "size": self._size,
            "small": self._small,
            "previous": _plain(self._previous),
            "next_id": self._next_id,
            "born": _plain(self._born),
            "groups": [{name: _plain(getattr(group, name)) for name in GROUP_KEYS} for group in self._groups],
        }

    def restore(self, kept: Mapping[str, Any]) -> None:
        """Go on from a ``snapshot`` as if nothing had been in between, to the bit; also in another process.

        Settings such as ``image_size``, and the working size, are the snapshot's. Raises ValueError if it is
        none, or one that was taken with other weights.
        """
        if not (isinstance(kept, Mapping) and kept.keys() >= SNAPSHOT_KEYS):
            raise ValueError("expected what OnlineTracker.snapshot() returned")
        if kept["version"] not in range(3, SNAPSHOT_VERSION + 1):
            raise ValueError(f"expected a snapshot of version 3 to {SNAPSHOT_VERSION}, got {kept['version']}")
        if kept["weights"] != digest(self.model):
            name = next((name for name in packaged() if digest(load(name)) == kept["weights"]), None)
            advice = (
                f": retracker.load({name!r}) has them" if name else ", which do not come with this version"
            )
            raise ValueError(f"this snapshot was taken with other weights{advice}")
        for name in SETTINGS:
            setattr(self, name, kept["settings"][name])
        self.reset()
        self._size = kept["size"] and tuple(kept["size"])
        self._small = kept.get("small") and tuple(kept["small"])  # early snapshots of this version lack it
        self._previous = _plain(kept.get("previous"))
        self._next_id = kept["next_id"]
        self._born = _plain(kept["born"])
        self._groups = [self._restore_group(stored) for stored in kept["groups"]]

    def _restore_group(self, stored: Mapping[str, Any]) -> PointGroup:
        device = next(self.model.parameters()).device
        group = PointGroup(len(stored["ids"]), self.net)
        group.ids = list(stored["ids"])
        group.state = _track_state(stored["state"]).to(device)
        group.patches = tuple(Patches(**values).map(Tensor.cpu) for values in stored["patches"])
        if group.patches:
            moved = stored.get("patch_tracks") or PatchTracks.resting(group.state.last.xy[0])
            group.patch_tracks = (PatchTracks(**moved) if isinstance(moved, dict) else moved).to(device)
        if stored.get("layers"):
            group.layers = MotionLayers(**stored["layers"]).to(device)
        if stored.get("verifier_state") is not None:
            group.verifier_state = stored["verifier_state"].to(device)
        return group


def _plain(value: Any) -> Any:
    """Records as dicts and tuples as lists, with copies of their tensors on the CPU."""
    if isinstance(value, Tensor):
        return value.detach().cpu().clone()
    if isinstance(value, TensorStruct):
        return {field.name: _plain(getattr(value, field.name)) for field in fields(value)}
    if isinstance(value, dict):
        return {key: _plain(part) for key, part in value.items()}
    return [_plain(part) for part in value] if isinstance(value, tuple | list) else value


def _track_state(values: dict[str, Any]) -> TrackState:
    """The record that ``_plain`` was given."""
    memory = values["memory"]
    changed = {
        "templates": tuple(values["templates"]),
        "last": Estimate(**values["last"]),
        "memory": TemporalMemory(**memory | {"patches": tuple(memory["patches"])}),
    }
    return TrackState(**values | changed)
