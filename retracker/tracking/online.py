"""Tracking points frame by frame, as a stream arrives."""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache, cached_property
from typing import Any

import numpy as np
import torch
from jaxtyping import Float, Int
from torch import Tensor, nn

from retracker.backends import choice
from retracker.backends.base import Backend
from retracker.backends.flow import FrameWithFlow, with_flow
from retracker.backends.slots import GROUP_SIZE, GROWTH
from retracker.defaults import usual_defaults
from retracker.geometry.coords import rescale
from retracker.media.resizing import Size, finest_size, format_size
from retracker.media.sources import Frame, rgb
from retracker.stages.config import Overrides, TrackingConfig
from retracker.stages.encoding import FrameSizes, can_carry, tracking_size
from retracker.stages.frame import EncodedFrame
from retracker.stages.motion.flow import GridFlow
from retracker.stages.positions import FrameStages, Stages
from retracker.stages.tracker import ReTracker, silenced_stages
from retracker.stages.visibility.step import not_tracked
from retracker.tracking.carrying import TokenCarrier
from retracker.tracking.checks import check_probability, check_tracker
from retracker.tracking.groups import PointGroup
from retracker.tracking.queries import check_inside
from retracker.tracking.snapshot import (
    ARGUMENTS,
    SNAPSHOT_VERSION,
    plain,
    read_dino_reference,
    read_snapshot,
    snapshot_digest,
    store_group,
    with_checksum,
)
from retracker.types import FeaturePyramid, FrameTracks

log = logging.getLogger(__name__)
AnyFrame = Frame | FrameWithFlow | EncodedFrame  # as far prepared as it may be


class OnlineTracker:
    """Tracks points through frames as they arrive, in constant memory.

    Positions are (x, y) in raster pixels of the frames as given, and results are on the CPU. With the
    packaged models, no track depends on the other points. After changing the model, call ``reset``.

    ``image_size``: the network works on about ``image_size ** 2`` pixels of each frame; None is the model's
    own size, or less for small videos. ``group_size``: how many points go through the network at once;
    None is 104, with the CPU backend what keeps its cores equally busy, and on a GPU all that fit into its
    memory. There, rounding depends on how many points are tracked. If ``model.independent_points`` is false,
    None puts all points into one group, which later ones join and removed ones leave.

    With ``subpixel``, the patch around each query is aligned with the frames, up to their full resolution or
    up to a longer side of ``max_size`` pixels. Without it the network runs alone, as in an exported graph.

    ``visible_threshold``, from 0 to 1, replaces the model's: 0 calls every point visible, 1 none after its
    first frame; positions and confidence stay the same. ``config`` overrides any other setting of the model's
    ``TrackingConfig``, as in ``config={"verifier.enabled": False}``.
    """

    # Where points come and go, groups are sized for the usual number of points, plus room for lost ones.
    expected_points = 0
    spare_points = 0

    def __init__(
        self,
        model: nn.Module,
        image_size: float | int | None = None,
        group_size: int | None = None,
        subpixel: bool = True,
        max_size: int | None = None,
        visible_threshold: float | int | None = None,
        *,
        config: Overrides = None,
    ) -> None:
        check_probability("visible_threshold", visible_threshold)
        if group_size is not None and group_size < 1:
            raise ValueError(f"group_size: expected a positive number, got {group_size}")
        self.model = check_tracker(model)
        self.image_size = image_size
        self.group_size = GROUP_SIZE if group_size is None else group_size
        self._chooses_group_size = group_size is None
        self.subpixel = subpixel
        self.max_size = max_size
        self.visible_threshold = visible_threshold
        self._overrides = config
        self.reset()

    def reset(self) -> None:
        """Forget all points and the size of the frames; ids start from 0 again."""
        if (backend := vars(self).pop("backend", None)) is not None:  # the weights may have changed
            backend.rest()
        self._config = self.model.tracking.override(self._overrides)
        if self._overrides and (silenced := silenced_stages(self.model, self._config)):
            warn_once(f"these stages need one that is switched off, and do nothing: {', '.join(silenced)}")
        self._dino_every = chosen_dino_every(self.model, self._config)
        self._carrier = TokenCarrier()
        self._groups: list[PointGroup] = []  # none without points
        self._size: Size | None = None  # of the frames
        self._working_size: Size | None = None
        self._previous: Tensor | None = None  # the last frame at that size, grey
        self._previous_colours: Tensor | None = None  # and at the finest size, if spots are followed
        self._largest_group: int | None = None  # known once the device's memory has run out
        self._next_id = 0
        self._born: dict[int, Tensor] = {}  # queries of the next frame, by id

    @property
    def config(self) -> TrackingConfig:
        """The model's settings, overridden by ``config``, ``subpixel`` and ``visible_threshold``."""
        arguments: dict[str, Any] = {}
        if not self.subpixel:
            arguments["patches.enabled"] = False
            arguments["turning.enabled"] = False
        if self.visible_threshold is not None:
            arguments["visibility.report_threshold"] = float(self.visible_threshold)
        return self._config.override(arguments)

    @property
    def dino_every(self) -> int:
        """DINOv2 runs on one frame in so many: the setting ``dino.every``, or 1 for a model without it."""
        return self._dino_every

    @cached_property
    def backend(self) -> Backend:
        """What runs the model on its device."""
        return choice.backend_for(self.model)

    @property
    def net(self) -> ReTracker:
        """The network that is run: the model, with the CPU backend's layers where these are available."""
        return self.backend.net

    def working_size(self, frame: AnyFrame) -> Size:
        """The size at which the network sees a frame."""
        return self._working_size or tracking_size(self.model, size_of(frame), self.image_size)

    @usual_defaults()
    def add_queries(self, points_xy: Tensor | np.ndarray | Sequence) -> Int[Tensor, " N"]:
        """Track points (N, 2) from the next frame given to ``step`` on; returns their ids.

        Raises ValueError naming the first point that is not finite or, if the frames' size is known, outside
        them.
        """
        given = points_xy.detach().cpu() if isinstance(points_xy, Tensor) else np.array(points_xy)
        points = torch.as_tensor(given).to(torch.float32, copy=True)  # the caller may refill its array
        points = points.reshape(0, 2) if points.shape == (0,) else points
        if points.ndim != 2 or points.shape[1] != 2:
            raise ValueError(f"expected points of shape (N, 2), got {tuple(points.shape)}")
        check_inside(points, self._size)
        ids = torch.arange(self._next_id, self._next_id + len(points))
        self._born |= dict(zip(ids.tolist(), points, strict=True))
        self._next_id += len(points)
        return ids

    @usual_defaults()
    def add_late_queries(
        self, points_xy: Tensor | np.ndarray | Sequence, last_frame: Tensor | np.ndarray
    ) -> Int[Tensor, " N"]:
        """As ``add_queries``, for points (N, 2) of the frame that was last given to ``step``."""
        frame = rgb(last_frame)
        if size_of(frame) != self._size:
            raise ValueError("expected the frame that was tracked last, but none of this size has been")
        ids = self.add_queries(points_xy)
        if len(ids):
            queries = torch.stack([self._born.pop(key) for key in ids.tolist()])
            tokens = self._carrier.tokens(self.backend) if self.dino_every > 1 else None
            encoded = self._encode(frame, None, tokens)
            with torch.inference_mode():
                self._admit(ids.tolist(), rescale(queries, encoded.size, encoded.net_size), encoded)
                for group in self._groups:
                    group.begin(self.backend, encoded, self.config)
            self._remember(encoded)
        return ids

    def remove_queries(self, ids: Iterable[int] | Int[Tensor, " N"]) -> None:
        """Stop tracking these points. Raises ValueError for an id that is not being tracked."""
        places = {key: (group, slot) for group in self._groups for slot, key in enumerate(group.ids)}
        keys = {int(key) for key in ids}
        unknown = keys - places.keys() - self._born.keys()
        if unknown:
            raise ValueError(f"point {min(unknown)} is not being followed")
        for key in keys:
            if self._born.pop(key, None) is None:
                group, slot = places[key]
                group.remove(slot)
        if keys:
            self._keep_groups(self._groups)

    def _keep_groups(self, groups: list[PointGroup]) -> None:
        """Go on with those that have points. Removed points must not steer any others."""
        self._groups = [group for group in groups if any(key is not None for key in group.ids)]
        if not self.model.independent_points:
            for group in self._groups:
                group.drop_removed()

    @usual_defaults()
    def encode(self, frame: Tensor | np.ndarray) -> EncodedFrame | Frame:
        """Encode a frame for ``step``, which takes the result; points and earlier frames do not matter.

        With ``dino.every`` above 1, encoding needs the earlier frames, so it is left to ``step``.
        """
        return rgb(frame).clone() if self.dino_every > 1 else self._encode(rgb(frame), previous=None)

    @usual_defaults()
    def step(
        self,
        frame: Tensor | np.ndarray | AnyFrame,
        on_stages: Callable[[FrameStages], object] | None = None,
    ) -> FrameTracks:
        """Find all points in the next frame: uint8, (3, H, W) or (H, W, 3); also grey or with alpha.

        ``on_stages`` is called once, with where each stage has put the points. It changes no track.
        Raises ValueError if the frame's size is not that of the first, or a query lies outside it.
        """
        frame = frame if isinstance(frame, EncodedFrame | FrameWithFlow) else rgb(frame)
        size = size_of(frame)
        if self._size not in (None, size):
            expected = f"a frame of {format_size(self._size)} like the first"
            raise ValueError(f"expected {expected}, got {format_size(size)}")
        queries = torch.stack(list(self._born.values())) if self._born else torch.zeros(0, 2)
        try:
            check_inside(queries, size, list(self._born))
        except ValueError as error:
            raise ValueError(f"{error}; remove_queries drops it") from None
        self._size = size
        flow = self._carry_tokens(frame) if self.dino_every > 1 else None
        if not len(queries) and not self._groups:
            ids = torch.zeros(0, dtype=torch.long)
            if on_stages is not None:
                on_stages(FrameStages(**vars(Stages.unknown(0)), ids=ids))
            return FrameTracks(**vars(not_tracked(queries)), ids=ids)

        if isinstance(frame, EncodedFrame):
            encoded = frame
        elif self.dino_every > 1:
            encoded = replace(self._encode(frame, None, self._carrier.tokens(self.backend)), flow=flow)
        else:
            encoded = self._encode(frame, self._previous)
        seen: list[FrameStages] = []  # of each group
        with torch.inference_mode():
            tracks = self._advance(encoded, queries, None if on_stages is None else seen.append)
        if on_stages is not None:
            on_stages(in_frame_pixels(by_id(seen), encoded))
        return tracks.map(Tensor.clone)  # outside of inference mode, so that users may write into it

    def _carry_tokens(self, frame: AnyFrame) -> GridFlow | None:
        """Let DINOv2's tokens follow a frame, also without points; returns the optical flow."""
        if not isinstance(frame, Tensor):
            raise ValueError(
                "with dino.every above 1, expected the frame itself, not another tracker's encoding"
            )
        self._working_size = self.working_size(frame)
        return self._carrier.see(frame, self._working_size, self.config)

    def _encode(
        self, frame: Frame | FrameWithFlow, previous: Tensor | None, tokens: Tensor | None = None
    ) -> EncodedFrame:
        size, config = size_of(frame), self.config
        sizes = FrameSizes.of(
            self.net, size, self.working_size(frame), finest_size(size, self.max_size), config
        )
        return self.backend.encode(frame, sizes, config, previous, tokens)

    def _advance(
        self,
        frame: EncodedFrame,
        queries: Float[Tensor, "n 2"],
        on_stages: Callable[[FrameStages], object] | None,
    ) -> FrameTracks:
        """Run the pipeline on every group; returns all points by id, in pixels of the frame as given."""
        if len(queries):
            self._admit(list(self._born), rescale(queries, frame.size, frame.net_size), frame)
        config = self.config
        frame = with_flow(frame, self._previous, config.flow)
        frame = replace(frame, previous_colours=self._previous_colours)
        self._remember(frame)

        def step(group: PointGroup) -> list[tuple[PointGroup, FrameTracks]]:
            """A group with its tracks; or its halves with theirs, if the device's memory runs out."""
            try:
                return [(group, group.step(self.backend, frame, config, on_stages))]
            except torch.OutOfMemoryError:
                if not self.model.independent_points or len(group.ids) - group.ids.count(None) == 1:
                    raise
            halves = group.halves()
            self._largest_group = len(halves[0].ids)
            return [pair for half in halves for pair in step(half)]

        stepped = [pair for pairs in self.backend.map_groups(step, self._groups) for pair in pairs]
        self._groups = [group for group, _ in stepped]
        tracks = by_id([of_group for _, of_group in stepped])

        xy = rescale(tracks.tracks, frame.net_size, frame.size)
        if self._born:  # to the bit, whatever resizing rounds
            xy[torch.isin(tracks.ids, torch.tensor(list(self._born)))] = queries
        self._born = {}
        return replace(tracks, tracks=xy)

    def _remember(self, frame: EncodedFrame) -> None:
        """Keep what the next frame is compared with."""
        self._previous = frame.flow_image
        self._previous_colours = frame.colours
        self._working_size = frame.net_size

    def _admit(self, keys: list[int], xy: Float[Tensor, "n 2"], frame: EncodedFrame) -> None:
        """Give new points the free slots, and then those of new groups."""
        size = self._chosen_size(len(keys), frame.features) if self._chooses_group_size else self.group_size
        placed = 0
        for group in reversed(self._groups):
            placed += group.add(keys[placed:], xy[placed:])
        for start in range(placed, len(keys), size):
            self._groups.append(PointGroup(size))
            self._groups[-1].add(keys[start : start + size], xy[start : start + size])

    def _chosen_size(self, num_new: int, features: FeaturePyramid) -> int:
        """The size of new groups. Where the backend lets groups grow, the last one grows to it."""
        backend = self.backend
        if not backend.grows_groups:
            return backend.group_size(features, max(num_new, self.expected_points), self.spare_points)
        lacking = num_new - sum(group.ids.count(None) for group in self._groups)
        if lacking <= 0:
            return self.group_size
        last_size = len(self._groups[-1].ids) if self._groups else 0
        needed = last_size + lacking
        size = backend.group_size(features, needed, max(0, int(GROWTH * last_size) - needed))
        size = min(size, self._largest_group or size)
        if self._groups:
            self._groups[-1].enlarge(size)
        return size

    def state_bytes(self) -> int:
        """Count the bytes that the points take. Their number does not grow with time."""
        return sum(x.nbytes for group in self._groups for x in group.state.tensors())

    def snapshot(self) -> dict[str, Any]:
        """Return the tracker's whole state as plain containers of tensors, for ``torch.save``."""
        snapshot = {
            "version": SNAPSHOT_VERSION,
            "weights": snapshot_digest(self.model.state_dict()),
            "settings": {name: plain(getattr(self, name)) for name in ARGUMENTS},
            "chooses_group_size": self._chooses_group_size,
            "config": plain(self._config.to_dict()),
            "size": self._size,
            "small": self._working_size,
            "previous": plain(self._previous),
            "previous_colours": plain(self._previous_colours),
            "look": plain(self._carrier.reference),
            "next_id": self._next_id,
            "born": plain(self._born),
            "groups": [store_group(group) for group in self._groups],
        }
        return with_checksum(snapshot)

    @usual_defaults()
    def restore(self, kept: Mapping[str, Any]) -> None:
        """Continue from a ``snapshot``, also in another process, with the same tracks: on a CPU, exactly.

        All settings, and the working size, are the snapshot's. Raises ValueError if it is none, is damaged,
        or was taken with other weights.
        """
        config, groups = read_snapshot(kept, self.model)
        dino_reference = read_dino_reference(kept)
        for name in ARGUMENTS:
            setattr(self, name, kept["settings"][name])
        self._chooses_group_size = kept.get("chooses_group_size", self._chooses_group_size) is True
        self.reset()
        self._config = config
        self._dino_every = chosen_dino_every(self.model, config)
        self._carrier = TokenCarrier(dino_reference)
        self._size = kept["size"] and tuple(kept["size"])
        self._working_size = kept.get("small") and tuple(kept["small"])  # some of version 3 lack it
        self._previous = plain(kept.get("previous"))  # on the host, which computes the flow
        colours = plain(kept.get("previous_colours"))
        self._previous_colours = None if colours is None else colours.to(self.backend.device)
        self._next_id = kept["next_id"]
        self._born = plain(dict(kept["born"]))
        self._keep_groups(groups)

    def __getstate__(self) -> dict[str, Any]:
        """A copy builds its own backend, whose kernels cannot be pickled."""
        return {name: value for name, value in vars(self).items() if name != "backend"}


def size_of(frame: AnyFrame) -> Size:
    """The height and the width of a frame as it was given."""
    if isinstance(frame, EncodedFrame):
        return frame.size
    pixels = frame.pixels if isinstance(frame, FrameWithFlow) else frame
    return pixels.shape[-2], pixels.shape[-1]


def by_id[Points: (FrameTracks, FrameStages)](groups: Sequence[Points]) -> Points:
    """The points of all groups in one record, in the order of their ids."""
    order = torch.cat([group.ids for group in groups]).argsort()
    return groups[0].map(lambda *parts: torch.cat(parts)[order], *groups[1:])


def in_frame_pixels(stages: FrameStages, frame: EncodedFrame) -> FrameStages:
    """From pixels of the working size to those of the frame as given."""
    return stages.map(lambda x: rescale(x, frame.net_size, frame.size) if x.is_floating_point() else x)


def chosen_dino_every(model: ReTracker, config: TrackingConfig) -> int:
    """The setting ``dino.every``, or 1 where it cannot act."""
    if config.dino.every > 1 and not can_carry(model):
        warn_once("dino.every does nothing: these weights have no DINOv2 that could skip frames")
        return 1
    return config.dino.every


@cache
def warn_once(message: str) -> None:
    log.warning(message)
