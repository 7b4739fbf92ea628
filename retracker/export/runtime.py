"""Tracking with an exported ONNX graph.

This file needs only NumPy and ONNX Runtime, so it can be copied into another project::

    tracker = ExportedTracker("exported/track.onnx")
    ids = tracker.add_queries([[120.5, 64.0]])  # (x, y) in pixels of the next frame
    result = tracker.step(frame)  # uint8, (H, W, 3) or (3, H, W), of the size that was exported
"""

import json
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # ONNX Runtime reads it when it is imported
import onnxruntime

FORMAT = 1  # the version of the export format that this file reads


@dataclass(frozen=True, kw_only=True)
class ExportedTracks:
    """The positions of the points in one frame, ordered by id."""

    tracks: np.ndarray  # N 2, float32 (x, y) in pixels
    visible: np.ndarray  # N, bool
    confidence: np.ndarray  # N, float32 in [0, 1]
    ids: np.ndarray  # N, int64


class ExportedTracker:
    """An ``OnlineTracker`` with ``subpixel=False`` that runs without PyTorch.

    The frame size and the largest number of points are fixed at export.

    Args:
        graph: The .onnx file. Its description, a .json file of the same name, must lie beside it.
        providers: The execution providers of ONNX Runtime, in order of preference.
        threads: Number of CPU threads; 0 lets ONNX Runtime choose.
    """

    def __init__(
        self, graph: str | Path, providers: Sequence[str] = ("CPUExecutionProvider",), threads: int = 0
    ) -> None:
        about = json.loads(Path(graph).with_suffix(".json").read_text(encoding="utf-8"))
        if about.get("format") != FORMAT:
            raise ValueError(f"{graph}: expected an export of format {FORMAT}, got {about.get('format')}")
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = threads
        options.log_severity_level = 3  # errors only
        self.about = about
        self._session = onnxruntime.InferenceSession(str(graph), options, providers=list(providers))
        self._size = (about["height"], about["width"])
        self._num_slots = about["points"]
        self.reset()

    def reset(self) -> None:
        """Forget all points; ids start from 0 again."""
        state = [entry for entry in self.about["inputs"] if entry["name"].startswith("state_")]
        self._state = [np.zeros(entry["shape"], entry["dtype"]) for entry in state]
        self._alive = [entry["name"] for entry in state].index("state_alive")
        self._ids = np.full(self._num_slots, -1)  # the id of the point in each slot; -1 if it is free
        self._xy = np.zeros((self._num_slots, 2), np.float32)
        self._born = np.zeros(self._num_slots, bool)  # queried in the next frame
        self._next_id = 0

    def add_queries(self, points_xy: np.ndarray | Sequence) -> np.ndarray:
        """Start tracking points (N, 2) from the next frame given to ``step``, and return their ids.

        Raises ValueError for a point outside the frame, or if there are not enough free slots.
        """
        points = np.asarray(points_xy, np.float32)
        if points.ndim != 2 or points.shape[1] != 2:
            raise ValueError(f"expected points of shape (N, 2), got {points.shape}")
        height, width = self._size
        outside = ~((points >= 0) & (points <= [width, height])).all(1)  # also catches NaN
        if outside.any():
            index = int(outside.argmax())
            x, y = points[index]
            raise ValueError(
                f"query {index} at ({x:g}, {y:g}) lies outside the frame of {width} x {height} px"
            )

        free = np.flatnonzero(self._ids < 0)
        if len(points) > len(free):
            room = f"{len(free)} of {self._num_slots} slots are free"
            raise ValueError(f"cannot follow {len(points)} more points: {room}")
        slots = free[: len(points)]
        ids = np.arange(self._next_id, self._next_id + len(points))
        self._ids[slots] = ids
        self._xy[slots] = points
        self._born[slots] = True
        self._next_id += len(points)
        return ids

    def remove_queries(self, ids: Iterable[int]) -> None:
        """Stop tracking these points, even if they were just added. Raises ValueError for an unknown id."""
        removed = np.unique(np.asarray(list(ids), np.int64))
        unknown = removed[~np.isin(removed, self._ids[self._ids >= 0])]
        if len(unknown):
            raise ValueError(f"point {unknown[0]} is not being followed")
        slots = np.isin(self._ids, removed)
        self._ids[slots] = -1
        self._born[slots] = False
        self._state[self._alive] = self._state[self._alive] & ~slots  # points may attend to living ones

    def step(self, frame: np.ndarray) -> ExportedTracks:
        """Track all points into the next frame. Raises ValueError if its size or dtype is wrong."""
        frame = self._checked(frame)
        xy, visible, confidence, *self._state = self.answer(frame, self._xy, self._born, *self._state)
        self._born = np.zeros_like(self._born)
        order = np.argsort(self._ids)
        order = order[self._ids[order] >= 0]
        return ExportedTracks(
            tracks=xy[order], visible=visible[order], confidence=confidence[order], ids=self._ids[order]
        )

    def answer(self, *inputs: np.ndarray) -> list[np.ndarray]:
        """Run the graph itself on inputs in the order of its description, and return its outputs."""
        names = [entry["name"] for entry in self.about["inputs"]]
        return self._session.run(None, dict(zip(names, inputs, strict=True)))

    def _checked(self, frame: np.ndarray) -> np.ndarray:
        """The frame as a contiguous array of shape (3, H, W)."""
        frame = np.asarray(frame)
        height, width = self._size
        if frame.dtype == np.uint8 and frame.shape == (height, width, 3):
            frame = frame.transpose(2, 0, 1)
        if frame.dtype != np.uint8 or frame.shape != (3, height, width):
            raise ValueError(
                f"expected a uint8 frame of {width} x {height} px, as exported for, "
                f"got {frame.dtype} of shape {frame.shape}"
            )
        return np.ascontiguousarray(frame)
