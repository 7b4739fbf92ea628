"""Tracking points: frame by frame as a stream comes, or through a whole video."""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, fields, replace
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor, nn

from retracker.checkpoint import load, packaged
from retracker.geometry.coords import rescale
from retracker.inference.encoding import EncodedFrame, encode_ahead, encode_frame, keep_freed_memory
from retracker.inference.flow import GridFlow, grid_flow
from retracker.inference.frames import (
    GROUP_SIZE,
    Size,
    check_inside,
    check_probability,
    check_tracker,
    finest_size,
    format_size,
    grid_points,
    tracking_size,
)
from retracker.inference.motion_layers import MotionLayers
from retracker.inference.point_group import PatchTracks, PointGroup
from retracker.inference.subpixel import Patches
from retracker.inference.twin import cpu_twin, has_twin, inference, map_groups
from retracker.media.cuts import CutFinder, visible_across_cuts
from retracker.media.sources import WHOLE, Frame, FrameSource, Window, open_frames, rgb
from retracker.models.tracker import ReTracker
from retracker.types import (
    Estimate,
    FrameTracks,
    Queries,
    TemporalMemory,
    TensorStruct,
    TrackResult,
    Tracks,
    TrackState,
)

MOST_ROWS, MOST_ANSWERS = 128, 2**20  # frames, and their tracks, that share one piece of memory
READ_BACK, READ_BACK_BYTES = 32, 2**27  # frames that are read at a time to track backward
LAST_FRAME = 2**31 - 1  # no film is that long, and what is larger may not fit in an integer
SETTINGS = ("image_size", "group_size", "subpixel", "max_size", "visible_threshold")
SNAPSHOT_VERSION = 5  # 4 lacks layers, verifier_state and previous, 3 also patch_tracks
GROUP_KEYS = ("ids", "state", "patches", "patch_tracks", "layers", "verifier_state")
SNAPSHOT_KEYS = {"version", "weights", "settings", "size", "next_id", "born", "groups"}
Numbered = TypeVar("Numbered")


class Layout(ABC):
    """Points of one ``frame`` that depend on its size."""

    frame: int

    @abstractmethod
    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        """The points of a frame of that size, raster px."""

    def queries(self, size: Size) -> Float[Tensor, "N 3"]:
        """The points as (t, x, y)."""
        points = self.points(*size).double()
        return torch.cat([torch.full_like(points[:, :1], self.frame), points], dim=-1)


def track(  # noqa: PLR0913 -- what is tracked (3), how (6), how much of it and who is told (3)
    model: nn.Module,
    video: Tensor | np.ndarray | str | Path | Iterable | FrameSource,
    queries: Tensor | np.ndarray | Sequence | Layout,
    backward: bool = False,
    image_size: int | None = None,
    progress: Callable[[], None] | None = None,
    max_frames: int | None = None,
    subpixel: bool = True,
    points_per_chunk: int | None = None,
    max_size: int | None = None,
    stop: Callable[[], bool] | None = None,
    visible_threshold: float | int | None = None,
) -> TrackResult:
    """Track the queries (N, 3) = (t, x, y), frame and raster px, or a ``Grid``, ``Mask`` or ``Dense`` layout.

    The video is a file, a folder of pictures, an array or list of uint8 frames, (3, H, W) or (H, W, 3), or an
    iterator of them. Memory does not grow with its length, but an iterator's frames up to the last query are
    kept if ``backward``, which also tracks each point from its query back to the start. Without it, frames
    before a query hold its own position, hidden, with confidence 0. Behind a hard cut points are hidden until
    they are confidently re-detected, unless ``visible_threshold`` is given.

    ``image_size``, ``subpixel``, ``max_size`` and ``visible_threshold`` are those of ``OnlineTracker``. With
    ``points_per_chunk`` no more points are tracked in one pass through the video: that bounds memory and
    changes no track. ``progress`` is called after each frame, ``stop`` before it: once it returns True,
    tracking ends, at most two frames later, and what was not tracked has confidence 0.

    Raises ValueError for a net that tracks no points, a query that is not finite, outside the frame or after
    the end, and what ``open_frames`` and reading raise.
    """
    tracker = OnlineTracker(
        model, image_size, subpixel=subpixel, max_size=max_size, visible_threshold=visible_threshold
    )
    source = open_frames(video, WHOLE if max_frames is None else Window(end=max_frames))
    size = source.size()
    asked = parse_queries(queries, size)
    declared = source.declared()
    if declared is not None and bool((asked.frame >= declared).any()):  # saves tracking a long film first
        _check_end(asked, source.declared(exact=True) or declared)
    chunks = _chunks(len(asked.frame), points_per_chunk, source)
    clip, tracked = _Clip(source, size, stop), ClipTracker(tracker, asked)
    for chunk in chunks:
        last = int(asked.frame[chunk].max()) if backward and len(chunk) else 0
        for frames in (clip.forward(last), clip.backward(last)):
            tracked.track_through(frames, chunk, progress, ahead=source.repeatable)
    if not clip.stopped:
        _check_end(asked, len(clip.times))
    found, cuts = tracked.tracks(len(clip.times)), clip.shots.cuts
    return TrackResult(
        tracks=found.tracks,
        visible=visible_across_cuts(found, asked.frame, cuts) if visible_threshold is None else found.visible,
        confidence=found.confidence,
        size=size,
        fps=source.fps,
        times=None if None in clip.times else torch.tensor(clip.times, dtype=torch.float64),
        queries=torch.cat([asked.frame[:, None].double(), asked.xy.double()], dim=-1),
        cuts=tuple(cuts),
    )


def _chunks(count: int, size: int | None, source: FrameSource) -> tuple[Int[Tensor, " n"], ...]:
    """The queries of each pass through the video, by index."""
    if size is not None and size < 1:
        raise ValueError(f"points_per_chunk: expected a positive number, got {size}")
    chunks = torch.arange(count).split(size or max(1, count))
    if len(chunks) > 1 and not source.repeatable:
        raise ValueError(
            "points_per_chunk: an iterator's frames can be read only once; give it a file or a list"
        )
    return chunks


class _Clip:
    """The numbered frames of a video, forward and backward, until ``stop`` returns True."""

    def __init__(self, source: FrameSource, size: Size, stop: Callable[[], bool] | None) -> None:
        self.source, self.size, self._stop = source, size, stop
        self.stopped = False
        self.times: list[float | None] = []  # of the frames that were read
        self.shots = CutFinder()

    def forward(self, last: int) -> Iterator[tuple[int, Frame]]:
        """All frames; those up to ``last`` will be read backward, unless that is 0."""
        self.source.keep(last + 1 if last else 0)
        for t, (time, frame) in self._until_stopped(enumerate(self.source.timed())):
            if frame.shape[-2:] != self.size:
                got = format_size((frame.shape[-2], frame.shape[-1]))
                expected = f"expected {format_size(self.size)} like the first frame"
                raise ValueError(f"{self.source.name(t)}: {expected}, got {got}")
            if t == len(self.times):  # in the first pass
                self.times.append(time)
                self.shots.see(frame)
            yield t, frame

    def backward(self, last: int) -> Iterator[tuple[int, Frame]]:
        """From frame ``last`` to the first; none if that is the first."""
        last = min(last, len(self.times) - 1)
        count = max(1, min(READ_BACK, READ_BACK_BYTES // (3 * self.size[0] * self.size[1])))
        for end in range(last + 1, 0, -count) if last > 0 else ():
            start = max(0, end - count)
            frames = self.source.read(range(start, end))
            yield from self._until_stopped(reversed(list(enumerate(frames, start))))

    def _until_stopped(self, frames: Iterable[Numbered]) -> Iterator[Numbered]:
        for frame in frames:
            self.stopped = self.stopped or (self._stop is not None and self._stop())
            if self.stopped:
                return
            yield frame


class ClipTracker:
    """Tracks queries that are born in any frame, and keeps their tracks in all frames.

    In frames where a point was not tracked it rests at its query, hidden, with confidence 0.
    """

    def __init__(self, tracker: "OnlineTracker", queries: Queries) -> None:
        self._tracker, self._queries = tracker, queries
        hidden = torch.zeros(len(queries.xy))
        self._resting = Tracks(tracks=queries.xy, visible=hidden.bool(), confidence=hidden)
        # Frames share memory: small pieces would lie scattered, and what is freed between them would be lost.
        self._shared = min(MOST_ROWS, 1 + MOST_ANSWERS // (1 + len(hidden)))
        self._blocks: list[Tracks] = []
        self.begin(torch.arange(len(hidden)))

    def begin(self, chosen: Int[Tensor, " n"]) -> None:
        """Go through the frames anew, to track only some of the queries."""
        self._tracker.reset()
        self._chosen, self._order = chosen, chosen[:0]  # the latter as the tracker counts them

    def track_through(
        self,
        frames: Iterable[tuple[int, Frame]],
        chosen: Int[Tensor, " n"],
        progress: Callable[[], None] | None,
        ahead: bool,
    ) -> None:
        """Track some of the queries through numbered frames; ``ahead``: the next may be read before one is.

        That saves time where a CPU has threads to spare, and little else to do for each frame.
        """
        self.begin(chosen)
        model = self._tracker.model
        ahead &= torch.get_num_threads() > 1 and len(chosen) <= self._tracker.group_size
        ahead &= next(model.parameters()).device.type == "cpu"
        ahead &= not model.compiled or has_twin(model)  # whole graphs gain more from all threads
        ahead &= not torch.is_autocast_enabled("cpu")  # it is of one thread
        births = set(self._queries.frame[chosen].tolist())
        encoded = encode_ahead(self._tracker.encode, frames, births) if ahead else (pair for pair in frames)
        with closing(encoded):
            for t, frame in encoded:
                self.step(t, frame)
                if progress is not None:
                    progress()

    def step(self, t: int, frame: Frame | EncodedFrame) -> None:
        """Track through frame ``t``: one that came before, or the next."""
        born = self._chosen[self._queries.frame[self._chosen] == t]
        if len(born):
            self._order = torch.cat([self._order, born])
            self._tracker.add_queries(self._queries.xy[born])
        found = self._tracker.step(frame)
        if t == len(self._blocks) * self._shared:
            self._blocks.append(self._resting.map(lambda x: x.expand(self._shared, *x.shape).clone()))
        block, row = self._blocks[t // self._shared], t % self._shared
        for name in ("tracks", "visible", "confidence"):
            getattr(block, name)[row, self._order[found.ids]] = getattr(found, name)

    def tracks(self, num_frames: int) -> Tracks:
        """The tracks (T N) in the first frames."""
        first, *others = self._blocks or [self._resting.map(lambda x: x[None])]
        return first.map(lambda *blocks: torch.cat(blocks)[:num_frames].clone(), *others)


def _check_end(asked: Queries, num_frames: int) -> None:
    late = (asked.frame >= num_frames).nonzero()[:, 0].tolist()
    if late:
        raise ValueError(
            f"query {late[0]} is in frame {asked.frame[late[0]]}, after the end: "
            f"the video has {num_frames} frames (0 to {num_frames - 1})"
        )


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


def digest(net: nn.Module) -> str:
    """A hash of a net's weights."""
    found = hashlib.sha256()
    for name, value in sorted(net.state_dict().items()):
        found.update(name.encode())
        found.update(value.detach().cpu().contiguous().flatten().view(torch.uint8).numpy())
    return found.hexdigest()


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


@dataclass(frozen=True)
class Grid(Layout):
    """The centres of ``side`` x ``side`` equal tiles."""

    side: int
    frame: int = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        return grid_points(height, width, self.side)


@dataclass(frozen=True)
class Dense(Layout):
    """The centre of every ``spacing``-th pixel of every ``spacing``-th row; 1: all pixels.

    So many points take memory: see ``points_per_chunk`` of ``track``.
    """

    spacing: int = 1
    frame: int = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        if self.spacing < 1:
            raise ValueError(f"expected a spacing of at least 1 px, got {self.spacing}")
        first = (self.spacing - 1) // 2  # as far from one border as from the other
        x, y = (torch.arange(min(first, side - 1), side, self.spacing) + 0.5 for side in (width, height))
        return torch.stack(torch.meshgrid(x, y, indexing="xy"), dim=-1).reshape(-1, 2)


@dataclass(frozen=True)
class Mask(Layout):
    """Those of ``Dense`` points that lie where a mask of the frame (H, W) is not 0."""

    mask: Bool[Tensor, "H W"] | Bool[np.ndarray, "H W"]
    spacing: int = 8
    frame: int = 0

    def points(self, height: int, width: int) -> Float[Tensor, "N 2"]:
        mask = torch.as_tensor((self.mask if isinstance(self.mask, Tensor) else np.asarray(self.mask)) != 0)
        if mask.shape != (height, width):
            found = (
                format_size((len(mask), mask.shape[1])) if mask.ndim == 2 else f"shape {tuple(mask.shape)}"
            )
            raise ValueError(f"expected a mask of the frame's {format_size((height, width))}, got {found}")
        points = Dense(self.spacing).points(height, width)
        column, row = points.long().unbind(-1)
        points = points[mask[row, column]]
        if not len(points):
            raise ValueError(f"the mask holds none of the points that lie {self.spacing} px apart")
        return points


def parse_queries(queries: Tensor | np.ndarray | Sequence | Layout, size: Size) -> Queries:
    """Queries (N, 3) = (t, x, y), or a layout of them, in frames of ``size``.

    Raises ValueError naming which of them is wrong, and how.
    """
    if isinstance(queries, Layout):
        queries = queries.queries(size)
    table = torch.as_tensor(np.array(queries) if isinstance(queries, np.ndarray) else queries)
    if table.ndim != 2 or table.shape[1] != 3:
        raise ValueError(f"expected queries of shape (N, 3) = (t, x, y), got {tuple(table.shape)}")
    table = table.detach().cpu().double()
    frame = table[:, 0]
    wrong = ~((frame >= 0) & (frame <= LAST_FRAME) & (frame % 1 == 0))  # so is NaN
    if wrong.any():
        index = int(wrong.int().argmax())
        got = f"{frame[index]:g}"
        raise ValueError(f"query {index}: expected a whole frame number from 0 to {LAST_FRAME}, got {got}")
    check_inside(table[:, 1:].float(), size)
    return Queries(xy=table[:, 1:].float(), frame=frame.long())
