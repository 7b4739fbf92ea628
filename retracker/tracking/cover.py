"""Points that seed themselves: new ones begin where there are none, and lost ones retire."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil, isfinite
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.media.resizing import Size
from retracker.media.sources import Frame
from retracker.tracking.journal import Journal
from retracker.tracking.online import AnyFrame, OnlineTracker
from retracker.tracking.queries import checked_mask, own_copy
from retracker.tracking.seeding import choose_seeds, in_mask
from retracker.types import FrameTracks, Reason, TensorStruct

PATIENCE_S = 3.0  # for which a lost point is looked for
ASSUMED_FPS = 30.0  # for that, of frames without times
SPARE = 0.1  # of the count: room for lost points, which cost at least as much as visible ones
GRACE_FRAMES = 2  # for which a hidden point keeps its place: most come back after a blurred frame
SEED_EVERY = 5  # frames: one with births costs a fifth more
MISSING = 0.15  # of the count: with more missing, seeding does not wait
JOURNAL_NAME = "cover"
ROW = np.dtype(
    [("t", "i4"), ("point", "i4"), ("xy", "f4", 2), ("visible", "?"), ("confidence", "f4"), ("reason", "u1")]
)


@dataclass(frozen=True)
class Cover:
    """Points that seed themselves, so that about ``count`` visible ones are spread over every frame.

    New points begin on corners where there are none. Lost ones retire after three seconds, or sooner if
    many are lost. ``track`` returns a ``SparseResult`` for these queries.

    Attributes:
        count: How many points are to be visible. There are fewer where the video has too few corners.
        mask: The part of the frames to cover, as an array or tensor (H, W) that is not zero there.
    """

    count: int
    mask: Tensor | np.ndarray | None = None

    def __post_init__(self) -> None:
        if self.mask is not None:
            object.__setattr__(self, "mask", own_copy(self.mask))
        if isinstance(self.count, bool) or not isinstance(self.count, int | np.integer) or self.count < 1:
            raise ValueError(f"expected a cover of at least 1 point, got {self.count!r}")

    @property
    def num_points(self) -> int:
        """How many are tracked at once, at most."""
        return self.count + ceil(SPARE * self.count)

    def region(self, size: Size) -> Bool[np.ndarray, "H W"] | None:
        """The mask for frames of this size. Raises ValueError if it has another, or is empty."""
        mask = None if self.mask is None else checked_mask(self.mask, size).contiguous().cpu().numpy()
        if mask is not None and not mask.any():
            raise ValueError("the mask is empty, so there is nothing to cover")
        return mask


@dataclass(frozen=True, kw_only=True)
class Living(TensorStruct):
    """The points that are being tracked, the oldest first."""

    ids: Int[Tensor, " n"]
    born: Int[Tensor, " n"]  # the frame
    xy: Float[Tensor, "n 2"]  # px, in the last frame
    velocity: Float[Tensor, "n 2"]
    covered_at: Float[Tensor, " n"]  # float64 s: when it was last visible in the region
    lost_frames: Int[Tensor, " n"]  # since then

    @staticmethod
    def at(ids: Int[Tensor, " n"], xy: Float[Tensor, "n 2"], t: int, time_s: float) -> Living:
        return Living(
            ids=ids,
            born=torch.full_like(ids, t),
            xy=xy,
            velocity=torch.zeros_like(xy),
            lost_frames=torch.zeros_like(ids),
            covered_at=torch.full_like(ids, time_s, dtype=torch.float64),
        )


class CoverTracker:
    """Keeps the frames of a video covered, one after the other, and keeps a ``ROW`` of each point in each.

    With a ``journal``, it goes on after the frames that an earlier process has tracked.
    """

    def __init__(self, tracker: OnlineTracker, cover: Cover, size: Size, journal: Journal | None) -> None:
        tracker.reset()
        tracker.expected_points = cover.count
        tracker.spare_points = cover.num_points - cover.count
        self.num_frames = 0
        self._tracker = tracker
        self._cover = cover
        self._size = size
        self._mask = cover.region(size)
        self._living = Living.at(torch.zeros(0, dtype=torch.long), torch.zeros(0, 2), 0, 0.0)
        self._seeded_at = -SEED_EVERY
        self._rows = bytearray()  # it grows in place
        self._journal = journal
        if journal is not None:
            journal.attach(JOURNAL_NAME, self)
            for piece in journal.appended(JOURNAL_NAME):
                self._rows += piece["bytes"].numpy().data

    def step(self, frame: Frame, encoded: AnyFrame, time_s: float, cuts: Sequence[int]) -> FrameTracks:
        """Track the next frame, which may be ``encoded`` already. Its time is NaN if it is not known."""
        t, config = self.num_frames, self._tracker.config
        time_s = time_s if isfinite(time_s) else t / ASSUMED_FPS
        hides_at_cuts = config.cuts.enabled and config.visibility.report_threshold is None
        shot = cuts[-1] if cuts and hides_at_cuts else 0
        is_earlier = self._living.born < shot
        may_be_flash = bool(is_earlier.any()) and t - shot < config.cuts.flash_frames  # they may come back
        if not may_be_flash:
            is_lost = self._living.lost_frames > GRACE_FRAMES
            self._retire(is_earlier | (is_lost & (time_s - self._living.covered_at > PATIENCE_S)))
            self._seed(frame, time_s)

        tracks = self._tracker.step(encoded)
        assert tracks.reason is not None
        is_cut_off = tracks.visible & (self._living.born < shot)
        reason = tracks.reason.masked_fill(is_cut_off, Reason.CUT)
        tracks = replace(tracks, visible=tracks.visible & ~is_cut_off, reason=reason)
        if not may_be_flash:
            self._observe(tracks, time_s)
        self._keep(tracks)
        self.num_frames += 1
        return tracks

    def columns(self) -> dict[str, Tensor]:
        """The rows so far, by the fields of ``ROW``."""
        rows = np.frombuffer(self._rows, ROW)
        return {name: torch.from_numpy(rows[name].copy()) for name in ROW.names or ()}

    def _seed(self, frame: Frame, time_s: float) -> None:
        """Begin new points in this frame, in which the others are expected to have moved on as before."""
        living, count = self._living, self._cover.count
        expected = living.xy + living.velocity
        covering = ((living.lost_frames <= GRACE_FRAMES) & self._in_region(expected)).nonzero()[:, 0]
        if self.num_frames - self._seeded_at < SEED_EVERY and len(covering) >= (1 - MISSING) * count:
            return
        self._seeded_at = self.num_frames
        seeds = choose_seeds(frame, expected[covering].numpy(), count, self._mask)

        is_leaving = torch.zeros_like(living.ids, dtype=torch.bool)
        is_leaving[covering[seeds.crowded]] = True
        surplus = len(living.ids) - len(seeds.crowded) + len(seeds.xy) - self._cover.num_points
        is_leaving[self._least_promising(covering)[: max(0, surplus)]] = True
        self._retire(is_leaving)

        xy = torch.from_numpy(seeds.xy)
        new = Living.at(self._tracker.add_queries(xy), xy, self.num_frames, time_s)
        self._living = self._living.map(lambda *parts: torch.cat(parts), new)

    def _least_promising(self, covering: Int[Tensor, " k"]) -> Int[Tensor, " n"]:
        """All other points: first those that have left the frame, and of each kind the longest lost."""
        living = self._living
        order = np.lexsort((living.covered_at.numpy(), inside(living.xy, self._size).numpy()))
        return torch.from_numpy(order[~np.isin(order, covering.numpy())])

    def _retire(self, is_leaving: Bool[Tensor, " n"]) -> None:
        if is_leaving.any():
            self._tracker.remove_queries(self._living.ids[is_leaving].tolist())
            self._living = self._living.map(lambda x: x[~is_leaving])

    def _in_region(self, xy: Float[Tensor, "n 2"]) -> Bool[Tensor, " n"]:
        is_inside = inside(xy, self._size)
        return (
            is_inside if self._mask is None else is_inside & torch.from_numpy(in_mask(xy.numpy(), self._mask))
        )

    def _observe(self, tracks: FrameTracks, time_s: float) -> None:
        before = self._living
        is_covering = tracks.visible & self._in_region(tracks.tracks)
        self._living = replace(
            before,
            xy=tracks.tracks,
            velocity=(tracks.tracks - before.xy) * (is_covering & (before.lost_frames == 0))[:, None],
            lost_frames=(before.lost_frames + 1) * ~is_covering,
            covered_at=before.covered_at.masked_fill(is_covering, time_s),
        )

    def _keep(self, tracks: FrameTracks) -> None:
        rows = np.empty(len(tracks.ids), ROW)
        rows["t"] = self.num_frames
        for name, field in (
            ("point", "ids"),
            ("xy", "tracks"),
            *((x, x) for x in ("visible", "confidence", "reason")),
        ):
            rows[name] = getattr(tracks, field).numpy()
        self._rows += rows.data
        if self._journal is not None:
            self._journal.append(JOURNAL_NAME, {"bytes": torch.from_numpy(rows.view(np.uint8))})

    def state_dict(self) -> Mapping[str, Any]:
        counts = {"num_frames": self.num_frames, "seeded_at": self._seeded_at}
        return counts | {"living": vars(self._living), "snapshot": self._tracker.snapshot()}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        self._tracker.restore(state["snapshot"])
        self.num_frames = state["num_frames"]
        self._seeded_at = state["seeded_at"]
        self._living = Living(**state["living"])
