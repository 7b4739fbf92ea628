"""``retracker track --keyframes``: the corrections of a detector's tracks."""

from pathlib import Path

from jaxtyping import Float
from torch import Tensor

from retracker.commands import tables
from retracker.commands.shell import say
from retracker.detection.detector import Detector
from retracker.media.labels.records import listed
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
    if source.is_stills:  # a frame's number means another image once the folder has changed
        frames = sorted(set(queries[:, 0].long().tolist()) & set(range(len(source.images))))
        say(f"{path} corrects {listed(f'{source.images[t].name} (frame {t})' for t in frames)}")
    return detector, labels.predicted
