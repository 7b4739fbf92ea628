"""How far a detector is from labels that it has not learnt from, as a table and a picture."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from math import isnan
from pathlib import Path

import numpy as np
from jaxtyping import Bool, Complex, UInt8
from scipy.optimize import linear_sum_assignment
from torch import Tensor

from retracker.detection.body import Body, Pose, as_complex, as_xy
from retracker.detection.crops import cut, wide_scale, wide_views
from retracker.detection.labels.frames import LabelledFrame
from retracker.media.labels.records import listed
from retracker.visualize.drawing import WHITE, Layer, hues, to_image
from retracker.visualize.panels import picture_sheet

TILE_PX = 520  # the longer side of an animal's picture
MAX_TILES = 12
RADIUS_PX = 4.0
MAX_VIEWS = 200  # wide views in which a whole frame is searched; a tiny animal in a large one has thousands
NEAR_VIEWS = 2  # beyond the labels on each side, in which a larger frame is searched


@dataclass(frozen=True, kw_only=True)
class Report:
    """A detector's errors on frames that were held out. As text, it is a table.

    Attributes:
        frames: The names of those frames.
        parts: The names of the points of one animal.
        labelled: How many labels each part has there.
        found: How many of them are called visible.
        median_px: The median distance of those from their labels; NaN for none.
        worst_px: The largest.
        videos: The videos that were held out whole, if any.
    """

    frames: tuple[str, ...]
    parts: tuple[str, ...]
    labelled: tuple[int, ...]
    found: tuple[int, ...]
    median_px: tuple[float, ...]
    worst_px: tuple[float, ...]
    videos: tuple[str, ...] = ()

    @property
    def usual_px(self) -> float | None:
        """The median error of the median part; None if no part was found."""
        errors = [error for error in self.median_px if error > 0]
        return float(np.median(errors)) if errors else None

    @property
    def caveat(self) -> str:
        """What was held out, and what the errors therefore say about other videos."""
        if self.videos:
            return (
                f"All frames of {listed(self.videos)} were held out. Expect larger errors in videos that "
                "differ more than the labelled ones do from each other."
            )
        return (
            "No whole video was held out, so the errors in other videos may be much larger. "
            "To measure those, label frames of a further video."
        )

    def __str__(self) -> str:
        line = "{:>9}  {:>9}  {:>8}  {}".format  # the name comes last, so that none disturbs the columns
        lines = [line("found", "median px", "worst px", "point")]
        for part, labelled, found, *errors in zip(
            self.parts, self.labelled, self.found, self.median_px, self.worst_px, strict=True
        ):
            lines.append(
                line(f"{found} of {labelled}", *("-" if isnan(x) else f"{x:.1f}" for x in errors), part)
            )
        return "\n".join(lines)


@dataclass(frozen=True, kw_only=True)
class Trial:
    """What a detector finds in a labelled frame, with the animals in the order of the labels."""

    frame: LabelledFrame
    points: Complex[np.ndarray, "A P"]
    visible: Bool[np.ndarray, "A P"]

    @property
    def labels(self) -> Complex[np.ndarray, "A P"]:
        return as_complex(self.frame.points)


def searched_part(frame: LabelledFrame, body: Body) -> LabelledFrame:
    """The frame, or the surroundings of its labels if searching all of it would take long."""
    image = frame.image
    if len(wide_views(body, image.shape[:2])) <= MAX_VIEWS:
        return frame
    margin = NEAR_VIEWS * wide_scale(body, image.shape[:2]) * np.array(body.size[::-1])
    left, top = (np.nanmin(frame.points, axis=(0, 1)) - margin).clip(0).astype(int)
    right, bottom = (np.nanmax(frame.points, axis=(0, 1)) + margin).astype(int)
    return replace(frame, pixels=image[top:bottom, left:right].copy(), points=frame.points - (left, top))


def matched(
    frame: LabelledFrame, points: Complex[np.ndarray, "A P"], visible: Bool[np.ndarray, "A P"]
) -> Trial:
    """A single frame does not say which animal is which: each label gets the nearest."""
    _, order = linear_sum_assignment(np.nansum(abs(as_complex(frame.points)[:, None] - points), axis=-1))
    return Trial(frame=frame, points=points[order], visible=visible[order])


def report_of(trials: Sequence[Trial], parts: Sequence[str], videos: Sequence[str]) -> Report:
    errors = np.concatenate([abs(each.points - each.labels) for each in trials])
    is_found = np.isfinite(errors) & np.concatenate([each.visible for each in trials])
    by_part = [
        column[rows] if rows.any() else [np.nan] for column, rows in zip(errors.T, is_found.T, strict=True)
    ]
    return Report(
        frames=tuple(each.frame.name for each in trials),
        parts=tuple(parts),
        videos=tuple(Path(video).name for video in videos),
        labelled=tuple(np.isfinite(errors).sum(0).tolist()),
        found=tuple(is_found.sum(0).tolist()),
        median_px=tuple(float(np.median(own)) for own in by_part),
        worst_px=tuple(float(np.max(own)) for own in by_part),
    )


def picture_of(trials: Sequence[Trial], body: Body) -> UInt8[Tensor, "3 H W"]:
    """The animals with the largest errors: a ring for each label, and a line to the dot that was found."""
    animals = [
        (trial, n) for trial in trials for n, labels in enumerate(trial.labels) if np.isfinite(labels).any()
    ]
    animals.sort(key=lambda animal: -np.nanmean(abs(animal[0].points - animal[0].labels)[animal[1]]))
    zoom = TILE_PX / max(body.size)
    height, width = (round(zoom * side) for side in body.size)
    colours = hues(np.linspace(0, 180, len(body.shape), endpoint=False), 200, 255)

    tiles = []
    for trial, n in animals[:MAX_TILES]:
        centre, turn = body.pose_of(trial.labels[n])
        pose = Pose(centre, turn / zoom)
        labels, found = (
            as_xy(pose.to_crop(x[n]) + complex(width, height) / 2) for x in (trial.labels, trial.points)
        )
        is_labelled = np.isfinite(labels[:, 0])
        is_found = is_labelled & trial.visible[n]
        layer = Layer(height, width)
        layer.lines(np.stack([labels, found], axis=1)[is_found], 0.8, 1.0, WHITE)
        layer.points(
            labels[is_labelled], ~is_labelled[is_labelled], colours[is_labelled], 1.6 * RADIUS_PX, "ring"
        )
        layer.points(found, is_found, colours, RADIUS_PX, "skip")
        tiles.append(to_image(layer.onto(cut(trial.frame.image, pose, (height, width)))))
    return picture_sheet(tiles, [trial.frame.name for trial, _ in animals[:MAX_TILES]])
