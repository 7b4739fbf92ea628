"""``retracker track --keyframes``: the corrections of a detector's tracks."""

from collections.abc import Sequence
from pathlib import Path

from jaxtyping import Float
from torch import Tensor

from retracker.detection.detector import Detector
from retracker.media.labels.naming import known_names
from retracker.media.labels.queries import Labels
from retracker.media.labels.records import listed
from retracker.media.sources import FrameSource
from retracker.shell import say
from retracker.study.batch import tables


def corrected(
    detector: Detector, path: Path, source: FrameSource
) -> tuple[Detector, Float[Tensor, "M 3"] | None]:
    """Give a detector a file's keyframes of this video. Also return those of them that no person placed."""
    labels = tables.read_for_video(path, source, keyframes=True)
    if labels.names is None:
        raise ValueError("--keyframes: expected a name for each, which says what point it is")
    queries = tables.in_window(labels.queries, source.window)
    detector = detector.with_keyframes(queries, labels.names, labels.individuals)
    if labels.records and labels.predicted is not None:
        say(
            f"{path}: no position of this video is marked as placed by a person; if you edited some, give "
            "these as a table with the columns t, x, y and name"
        )
    if repeated := _repeated(labels, labels.names, detector):
        say(
            f"{path}: has several positions of {listed(repeated)}, of which the last is used; if they are of "
            "different animals, name each one's individual"
        )
    if source.is_stills:  # a frame's number means another image once the folder has changed
        frames = sorted(set(queries[:, 0].long().tolist()) & set(range(len(source.images))))
        _refuse_other_image(path, frames, source.images)
        say(f"{path} corrects {listed(f'{source.images[t].name} (frame {t})' for t in frames)}")
    return detector, labels.predicted


def _refuse_other_image(path: Path, frames: list[int], images: Sequence[Path]) -> None:
    """A table that was made on one photograph has its points in frame 0, whichever that photograph is."""
    named = [t for t, image in enumerate(images) if image.stem == path.stem]
    if frames == [0] and named and 0 not in named:
        problem = f"is named after {images[named[0]].name}, but would correct {images[0].name}"
        raise ValueError(f"{path}: {problem}; give its points as a table t,x,y,name with t = {named[0]}")


def _repeated(labels: Labels, names: Sequence[str], detector: Detector) -> list[str]:
    """List the detector's points that have different keyframes in one frame."""
    points = known_names(names, labels.individuals, dict(zip(detector.names, detector.points, strict=True)))
    positions: dict[str, set[tuple[float, float]]] = {}
    for point, (t, x, y) in zip(points, labels.queries.tolist(), strict=True):
        positions.setdefault(f"{point} in frame {t:.0f}", set()).add((x, y))
    return [cell for cell, own in positions.items() if len(own) > 1]
