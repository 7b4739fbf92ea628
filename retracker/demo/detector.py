"""A detector at work in the browser app."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from torch import nn

from retracker.demo.points import Anchor
from retracker.detection.detector import Detector
from retracker.media.sources import FrameSource, Window, open_frames
from retracker.results import TrackResult
from retracker.tracking.checks import check_tracker
from retracker.tracking.reading import Clip


class Detection:
    """A detector at work on one video. It keeps the net's candidates, so that corrections are quick."""

    def __init__(self, detector: Detector, keys: Sequence[int], video: Path) -> None:
        self.detector = detector
        self.keys = keys  # of the page's point for each of the detector's
        self.frames = range(0)  # that have candidates
        self._video = video
        self._candidates: Any = None

    def covers(self, span: range) -> bool:
        return span[0] in self.frames and span[-1] in self.frames

    def search(
        self, span: range, net: nn.Module, progress: Callable[[], None], stop: Callable[[], bool]
    ) -> tuple[int, ...]:
        """The slow half, for as many of these frames as there are before ``stop``. Returns the cuts."""
        clip = Clip(self._source(span), stop, check_tracker(net).tracking.cuts)
        device = next(net.parameters()).device
        self._candidates = self.detector.candidates(clip, device, progress)
        self.frames = span[: len(self._candidates.points)]
        return tuple(span[cut] for cut in clip.cuts)

    def tracks(self, keyframes: dict[int, list[Anchor]], net: nn.Module) -> TrackResult:
        """The quick half: tracks in ``frames`` that pass through the keyframes of points, by their keys."""
        rows, names = [], []
        for key, name in zip(self.keys, self.detector.names, strict=True):
            own = [(t - self.frames.start, x, y) for t, x, y in keyframes.get(key, ()) if t in self.frames]
            rows += own
            names += [name] * len(own)
        detector = self.detector.with_keyframes(np.reshape(rows, (-1, 3)), names)
        return detector.tracks_of(self._candidates, net, self._source(self.frames))

    def _source(self, span: range) -> FrameSource:
        return open_frames(self._video, Window(start=span.start, end=span.stop))
