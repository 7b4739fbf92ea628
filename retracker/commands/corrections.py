"""``retracker track --keyframes``: the corrections of a detector's tracks, and the video that they are of."""

from pathlib import Path

from jaxtyping import Float
from torch import Tensor

from retracker.commands import tables
from retracker.detection.detector import Detector
from retracker.media.sources import FrameSource


def corrected(
    detector: Detector, path: Path, source: FrameSource
) -> tuple[Detector, Float[Tensor, "M 3"] | None]:
    """Give a detector a file's keyframes of this video. Also return those of them that no person placed."""
    labels = tables.read_for_video(path, source, keyframes=True)
    if labels.names is None:
        raise ValueError("--keyframes: expected a name for each, which says what point it is")
    queries = tables.in_window(labels.queries, source.window)
    detector = detector.with_keyframes(queries, labels.names, labels.individuals)
    return detector, labels.predicted
