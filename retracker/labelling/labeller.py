"""Pseudo-labelling of videos: choosing queries, running the teachers, and measuring cycle consistency."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from retracker.benchmarks.protocol import Tracked, Tracker
from retracker.data.recordings import in_frame
from retracker.geometry.coords import rescale, scale_256
from retracker.inference.frames import finest_size, resize
from retracker.inference.matching import corner_points, grid_points
from retracker.labelling.agreement import (
    Agreement,
    Checks,
    Labels,
    Teacher,
    agree,
    track_both_ways,
)
from retracker.labelling.films import (
    PARTS,
    Cutting,
    Film,
    FilmClip,
    LabelFolder,
    cut_film,
    save_clip,
    write_json,
)
from retracker.media.sources import open_frames
from retracker.media.video import count_frames
from retracker.visualize.drawing import to_array

CORNERS, MOVING = 0.5, 0.25  # shares of the points; the rest is spread evenly
OVERSAMPLING = 3  # times as many corners are found as are taken: the strongest alone would cluster
QUERY_TIMES = (0.0, 0.33, 0.67)  # where in a clip queries are, as shares of it
JITTER = 0.1  # of the clip: random shift of those frames
BLOCK_PX, MIN_TEXTURE = 5, 2e-3  # of the structure tensor; of the frame's largest smaller eigenvalue
FLOW_PX = 320  # side of the frames between which motion is looked for
FLOW_STRIDE = 2  # frames between them
RETURN_PX = 8.0  # px of the clip: closer to the start than this, a point has come back
CYCLE_TEXTURE = 0.01  # as MIN_TEXTURE, of points that are measured


@dataclass(frozen=True, kw_only=True)
class Recipe:
    """Settings of pseudo-labelling, as stored in ``settings.json``."""

    cutting: Cutting
    points: int  # queries of each clip
    most_clips: int | None  # of each part of a film, spread evenly over it; None: all
    max_size: int  # px: the longer side of frames as teachers see them; smaller ones stay as they are
    size: int  # px: the side of a square with as many pixels as a stored clip; smaller ones stay as they are
    least_points: int  # a clip with fewer is not kept
    held_out: float  # share of each film, at its end, that is kept for validation
    checks: Checks
    agreement: Agreement
    seed: int

    def __post_init__(self) -> None:
        if min(self.points, self.max_size, self.size, self.least_points, self.most_clips or 1) < 1:
            raise ValueError("points, clips, max_size, size and least_points must be at least 1")
        if not 0 <= self.held_out < 1:
            raise ValueError(f"held_out: expected a share from 0 to below 1, got {self.held_out}")


class Labeller:
    """Cuts videos into clips and writes those that its teachers can label; finished work is skipped."""

    def __init__(self, teachers: Mapping[str, Teacher], recipe: Recipe, folder: LabelFolder) -> None:
        if recipe.agreement.quorum > len(teachers):
            raise ValueError(
                f"quorum: {recipe.agreement.quorum} teachers cannot agree where there are {len(teachers)}"
            )
        self.teachers, self.recipe, self.folder = dict(teachers), recipe, folder

    def label(self, film: Film, progress: Callable[[], None]) -> None:
        """Label a film, calling ``progress`` after each clip.

        Raises ValueError or OSError where it is damaged; clips before that are kept.
        """
        if self.folder.film_record(film).exists():
            return
        source, recipe = open_frames(film.path), self.recipe
        total = source.declared() if film.path.is_dir() else count_frames(film.path) or None
        border = None if total is None else round((1 - recipe.held_out) * total)
        frames = (
            (time, resize(frame, finest_size((frame.shape[1], frame.shape[2]), recipe.max_size)))
            for time, frame in source.timed()
        )
        spans = {PARTS[0]: (0, border or 0), PARTS[1]: (border or 0, total or 0)}
        taken = dict.fromkeys(PARTS, 0)
        for clip in cut_film(frames, recipe.cutting, frozenset() if border is None else frozenset({border})):
            part = PARTS[border is not None and clip.first >= border]
            if recipe.most_clips is not None:
                start, stop = spans[part]
                spacing = (stop - start) / recipe.most_clips
                if taken[part] >= recipe.most_clips or clip.first - start < taken[part] * spacing:
                    continue
            taken[part] += not clip.skip_reason
            path = self.folder.clip_record(film, part, clip.first)
            if not path.exists():
                shown = {"film": film.path.name, "first": clip.first, "frames": len(clip.frames)}
                write_json(path, shown | self._label_clip(film, clip, source.fps, path))
            progress()
        write_json(self.folder.film_record(film), {"film": film.path.name, "frames": total})

    def _label_clip(self, film: Film, clip: FilmClip, fps: float | None, path: Path) -> dict[str, object]:
        """Label a clip, write it beside ``path`` unless it is rejected, and return its statistics."""
        if clip.skip_reason:
            return {"outcome": clip.skip_reason}
        recipe, video = self.recipe, torch.stack(clip.frames)
        rng = np.random.default_rng((recipe.seed, film.seed, clip.first))
        queries = choose_queries(video, recipe.points, rng)
        if not len(queries):
            return {"points": 0, "kept points": 0, "places": {}, "outcome": "too few points"}
        answers = [track_both_ways(t, video, queries, recipe.checks) for t in self.teachers.values()]
        labels, verdicts = agree(answers, recipe.agreement, scale_256(video))
        kept = labels.located.any(0)
        record = {"points": len(queries), "kept points": int(kept.sum()), "places": verdicts}
        if kept.sum() < recipe.least_points:
            return record | {"outcome": "too few points"}
        small, labels = shrink_clip(video, labels.map(lambda x: x[:, kept]), recipe.size)
        save_clip(path, small, fps, labels)
        return record | {"outcome": "kept"}


def shrink_clip(
    video: UInt8[Tensor, "T 3 H W"], labels: Labels, size: int
) -> tuple[UInt8[Tensor, "T 3 h w"], Labels]:
    """A clip and its labels at about ``size`` ** 2 px, with even sides, never enlarged."""
    height, width = video.shape[-2:]
    scale = size / (height * width) ** 0.5
    if scale >= 1:
        return video, labels
    small = max(2, round(scale * height / 2) * 2), max(2, round(scale * width / 2) * 2)
    frames = torch.stack([resize(frame, small) for frame in video])
    return frames, replace(labels, tracks=rescale(labels.tracks, (height, width), small))


def choose_queries(
    video: UInt8[Tensor, "T 3 H W"], count: int, rng: np.random.Generator
) -> Float[Tensor, "N 3"]:
    """Up to ``count`` queries (t, x, y) px in three frames of the clip, where there is texture."""
    jitter = rng.uniform(-JITTER, JITTER, len(QUERY_TIMES))
    births = ((np.array(QUERY_TIMES) + jitter).clip(0, 1) * (len(video) - 1)).round().astype(int)
    births[0] = 0  # as in benchmarks
    shares = np.diff(np.linspace(0, count, len(births) + 1).round().astype(int))
    queries = []
    for t, share in zip(births.tolist(), shares.tolist(), strict=True):
        xy = _choose_points(video, t, share, rng)
        queries.append(torch.cat([torch.full((len(xy), 1), float(t)), xy], dim=-1))
    return torch.cat(queries)


def _choose_points(
    video: UInt8[Tensor, "T 3 H W"], t: int, count: int, rng: np.random.Generator
) -> Float[Tensor, "N 2"]:
    """Up to ``count`` points of a frame: corners, moving ones and spread ones, all where there is texture."""
    textured = texture(video[t]) > MIN_TEXTURE
    if not textured.any() or not count:
        return torch.zeros(0, 2)
    num_corners = round(CORNERS * count)
    corners = corner_points(video[t], OVERSAMPLING * max(1, num_corners))
    corners = corners[torch.from_numpy(rng.permutation(len(corners))[:num_corners])]
    # Centres of different pixels, by motion. Squared: a little noise over a large background must not
    # outweigh somebody who walks there.
    weight = (textured * residual_motion(video, t) ** 2).ravel().astype(float)
    num_moving = min(round(MOVING * count), int(np.count_nonzero(weight)))
    chosen = np.zeros(0, int)
    if num_moving:
        chosen = rng.choice(len(weight), num_moving, replace=False, p=weight / weight.sum())
    rows, columns = np.unravel_index(chosen, textured.shape)
    moving = torch.from_numpy(np.stack([columns, rows], axis=-1) + 0.5).float()
    return torch.cat([corners, moving, _spread(textured, count - len(corners) - len(moving), rng)])


def _spread(textured: Bool[np.ndarray, "H W"], count: int, rng: np.random.Generator) -> Float[Tensor, "N 2"]:
    """Points of a jittered grid that lie on texture."""
    height, width = textured.shape
    share = max(float(textured.mean()), 0.01)
    points = grid_points(height, width, max(1, int(np.ceil((max(count, 1) / share) ** 0.5))))
    tile = np.array([width, height]) / len(points) ** 0.5
    points = points + torch.from_numpy(rng.uniform(-0.5, 0.5, tuple(points.shape)) * tile).float()
    points = points.clamp(min=0.5).minimum(torch.tensor([width - 0.5, height - 0.5]))
    column, row = points.long().unbind(-1)
    points = points[torch.from_numpy(textured[row.numpy(), column.numpy()])]
    return points[torch.from_numpy(rng.permutation(len(points))[: max(count, 0)])]


def texture(frame: UInt8[Tensor, "3 H W"]) -> Float[np.ndarray, "H W"]:
    """The Shi-Tomasi corner response of each pixel, relative to the frame's maximum."""
    smaller = cv2.cornerMinEigenVal(cv2.cvtColor(to_array(frame), cv2.COLOR_RGB2GRAY), BLOCK_PX)
    return smaller / max(float(smaller.max()), 1e-12)


def residual_motion(video: UInt8[Tensor, "T 3 H W"], t: int) -> Float[np.ndarray, "H W"]:
    """The distance of each pixel's DIS flow from the median flow, in px of a downscaled frame."""
    other = t + FLOW_STRIDE if t + FLOW_STRIDE < len(video) else max(0, t - FLOW_STRIDE)
    height, width = video.shape[-2:]
    scale = FLOW_PX / max(height, width)
    size = (max(16, round(scale * width)), max(16, round(scale * height)))
    small = [cv2.resize(cv2.cvtColor(to_array(video[i]), cv2.COLOR_RGB2GRAY), size) for i in (t, other)]
    flow = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST).calc(*small, None)  # type: ignore[call-overload]  # OpenCV's stub forgets that the start is optional
    own = np.linalg.norm(flow - np.median(flow, axis=(0, 1)), axis=-1)
    return cv2.resize(own, (width, height))


@dataclass(frozen=True)
class Cycle:
    """Points of one clip, tracked to its end and, by a fresh run, back: no ground truth is needed.

    A point survives if it is called visible at both ends and comes back to within 8 px of its start.
    A tracker that never moves is perfect by this measure.
    """

    there: Tracked
    error: Float[Tensor, " N"]  # px between the start and where the backward track ends
    kept: Bool[Tensor, " N"]  # called visible in the last frame, and in the first again
    textured: Bool[Tensor, " N"]  # there is texture around its start

    def scores(self) -> dict[str, float]:
        """Shares in percent, distances in px; NaN if there are no points to measure.

        "half within" is the median cycle error with lost points counted as infinite, so that all trackers are
        measured on the same points.
        """
        survived = self.kept & (self.error < RETURN_PX)
        moved = (self.there.tracks[-1] - self.there.tracks[0]).norm(dim=-1)
        return {
            "survived %": 100 * survived.float().mean().item(),
            "of textured %": 100 * survived[self.textured].float().mean().item(),
            "kept %": 100 * self.kept.float().mean().item(),
            "cycle error px": self.error[self.kept].median().item() if self.kept.any() else float("nan"),
            "half within px": torch.where(self.kept, self.error, torch.inf).median().item(),
            "of all px": self.error.mean().item(),  # lost ones too: the same points for every tracker
            "moved px": moved[self.kept].median().item() if self.kept.any() else float("nan"),
        }


def cycle(tracker: Tracker, video: UInt8[Tensor, "T 3 H W"], points: Float[Tensor, "N 2"]) -> Cycle:
    """Track points (px) of the first frame to the last one and, from what was found there, back."""
    there = tracker(video, torch.cat([torch.zeros(len(points), 1), points], dim=1))
    limit = torch.tensor([video.shape[-1], video.shape[-2]])
    end = there.tracks[-1]
    inside = in_frame(end, video)
    start = torch.where(inside[:, None], end, limit / 2)
    back = tracker(video.flip(0), torch.cat([torch.zeros(len(points), 1), start], dim=1))
    kept = there.visible[-1] & inside & back.visible[-1]
    error = (back.tracks[-1] - points).norm(dim=-1)
    column, row = points.long().unbind(-1)
    textured = torch.from_numpy(texture(video[0]))[row, column] > CYCLE_TEXTURE
    return Cycle(there=there, error=error, kept=kept, textured=textured)
