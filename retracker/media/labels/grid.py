"""Labels as arrays of frames and points: a long video has too many for an object each."""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from math import nan

import numpy as np
from jaxtyping import Bool, Float, Int8

from retracker.media.labels.records import Label, Provenance, StoredVideo

PROVENANCES = tuple(Provenance)
ABSENT = -1  # in place of a provenance: the point has no label in this frame


@dataclass(frozen=True, kw_only=True)
class LabelGrid(Iterable[Label]):
    """The labels of N points in R frames. To a writer that iterates over it, it gives one at a time."""

    points: Sequence[Label]  # the individual, part and name of each column
    videos: Sequence[StoredVideo]  # this and the next two: of each row
    frames: Sequence[float]
    images: Sequence[str]
    xy: Float[np.ndarray, "R N 2"]
    confidence: Float[np.ndarray, "R N"]
    provenance: Int8[np.ndarray, "R N"]  # its place in PROVENANCES

    @classmethod
    def of(cls, labels: Iterable[Label]) -> LabelGrid:
        """Of a point's labels in one frame, the last counts."""
        if isinstance(labels, LabelGrid):
            return labels
        points: dict[tuple[str, str], tuple[int, Label]] = {}
        rows: dict[tuple[StoredVideo, object], tuple[int, Label]] = {}
        entries = array("d")
        for label in labels:
            column, _ = points.setdefault((label.individual or "", label.part), (len(points), label))
            row, _ = rows.setdefault((label.video, label.image or label.frame), (len(rows), label))
            entries.extend(
                (row, column, label.x, label.y, label.confidence, PROVENANCES.index(label.provenance))
            )

        table = np.reshape(entries, (-1, 6))
        cells = np.full((len(rows), len(points), 4), [nan, nan, 0, ABSENT])
        cells[table[:, 0].astype(int), table[:, 1].astype(int)] = table[:, 2:]
        return cls(
            points=[label for _, label in points.values()],
            videos=[label.video for _, label in rows.values()],
            frames=[label.frame for _, label in rows.values()],
            images=[label.image for _, label in rows.values()],
            xy=cells[..., :2],
            confidence=cells[..., 2],
            provenance=cells[..., 3].astype(np.int8),
        )

    @classmethod
    def predicted(
        cls,
        roles: Sequence[tuple[str, str]],
        video: StoredVideo,
        frames: Sequence[int],
        xy: Float[np.ndarray, "R N 2"],
        confidence: Float[np.ndarray, "R N"],
    ) -> LabelGrid:
        """A program's positions in one video. ``roles`` are the individual and the part of each column."""
        return cls(
            points=[Label(part, nan, nan, nan, individual) for individual, part in roles],
            videos=[video] * len(frames),
            frames=frames,
            images=[""] * len(frames),
            xy=xy,
            confidence=confidence,
            provenance=np.full(confidence.shape, PROVENANCES.index(Provenance.PREDICTED), np.int8),
        )

    def are(self, provenance: Provenance) -> Bool[np.ndarray, "R N"]:
        return self.provenance == PROVENANCES.index(provenance)

    def __iter__(self) -> Iterator[Label]:
        for row, (video, t, image) in enumerate(zip(self.videos, self.frames, self.images, strict=True)):
            columns = (values[row].tolist() for values in (self.xy, self.confidence, self.provenance))
            for point, (x, y), confidence, origin in zip(self.points, *columns, strict=True):
                if origin != ABSENT:
                    state = PROVENANCES[origin], confidence
                    yield Label(point.part, t, x, y, point.individual, *state, video, image, point.name)
