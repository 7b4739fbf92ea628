"""A point's tracks in a file: the one that is shown, and the frames in which the others differ from it."""

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from jaxtyping import Shaped

from retracker.media.settled import from_earlier_marks
from retracker.study.project.intervals import as_bytes, copied, covered
from retracker.study.project.points import TRACK, TRACK_FIELDS, Point

DIFFERENCE = np.dtype([("t", "i4"), ("entry", TRACK)])
LAYERS = ("computed", "detected", "seen")


class StoredTrack(NamedTuple):
    """Each of ``LAYERS`` that is not among the ``differences`` equals the shown track."""

    shown: Shaped[np.ndarray, " T"]
    differences: Mapping[str, Shaped[np.ndarray, " _"]]  # of DIFFERENCE

    @staticmethod
    def of(point: Point) -> StoredTrack:
        shown, answered = copied(point.shown), point.answered
        layers = {"computed": point.track, "detected": point.unlabelled}
        layers |= {} if answered.seen is None else {"seen": answered.seen}
        differences = {}
        for name, layer in layers.items():
            differs = as_bytes(layer) != as_bytes(shown)
            if name == "seen":  # it means nothing elsewhere
                differs &= covered(answered.right, len(shown))
            if len(frames := np.flatnonzero(differs)):
                differences[name] = np.empty(len(frames), DIFFERENCE)
                differences[name]["t"], differences[name]["entry"] = frames, layer[frames]
        return StoredTrack(shown, differences)

    @staticmethod
    def read(shown: Shaped[np.ndarray, " T"], arrays: Mapping[str, np.ndarray], key: int) -> StoredTrack:
        """Take a point's differences from an .npz. Raises ValueError or TypeError if they do not fit."""
        names = {layer: name for layer in LAYERS if (name := f"{layer}_{key}") in arrays}
        differences = {layer: _differences(arrays[name].ravel()) for layer, name in names.items()}
        for rows in differences.values():
            is_inside = (rows["t"] >= 0) & (rows["t"] < len(shown))
            is_probability = (rows["entry"]["confidence"] >= 0) & (rows["entry"]["confidence"] <= 1)
            if not (is_inside.all() and is_probability.all() and np.isfinite(rows["entry"]["tracks"]).all()):
                raise ValueError("its tracks do not fit its points")
        return StoredTrack(shown, differences)

    def arrays(self, key: int) -> dict[str, np.ndarray]:
        """Name the differences for an .npz."""
        return {f"{layer}_{key}": rows for layer, rows in self.differences.items()}

    def given_to(self, point: Point) -> Point:
        computed, detected, seen = map(self._layer, LAYERS)
        answered = replace(point.answered, seen=seen) if point.answered.right else point.answered
        is_labelled = bool((as_bytes(detected) != as_bytes(computed)).any())
        return replace(point, track=computed, detected=detected if is_labelled else None, answered=answered)

    def _layer(self, name: str) -> Shaped[np.ndarray, " T"]:
        layer = copied(self.shown)
        if (rows := self.differences.get(name)) is not None:
            layer[rows["t"]] = rows["entry"]
        return layer


def stored_entries(stored: Shaped[np.ndarray, "*shape"]) -> Shaped[np.ndarray, "*shape"]:
    """Give entries from a file the fields of ``TRACK``. Raises ValueError or TypeError if they are none."""
    names = list(stored.dtype.names or ())
    if not set(names) >= {*TRACK_FIELDS, "known"}:
        raise ValueError("its tracks do not fit its points")
    entries = np.zeros(stored.shape, TRACK)
    for name in names:
        entries[name] = stored[name]
    if "settled" not in names:  # up to version 9
        entries["settled"], entries["confidence"] = from_earlier_marks(
            entries["visible"], entries["confidence"]
        )
    return entries


def _differences(stored: Shaped[np.ndarray, " L"]) -> Shaped[np.ndarray, " L"]:
    if stored.dtype.names != DIFFERENCE.names:
        raise ValueError("its tracks do not fit its points")
    rows = np.empty(len(stored), DIFFERENCE)
    rows["t"], rows["entry"] = stored["t"], stored_entries(stored["entry"])
    return rows
