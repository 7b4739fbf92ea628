"""Layers for a detector: their points as labels to learn from, and its points as the table of a result."""

from pathlib import Path

import numpy as np
import pandas as pd
from napari.layers import Image

from retracker.detection.detector import Detector
from retracker.media.folders import is_video
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.individuals import NO_ANIMAL, point_name
from retracker.media.labels.records import Label, StoredVideo
from retracker.media.sources import FrameArray
from retracker.napari.point_tables import POSITION, as_tracked, frames_of, table_of_tracks
from retracker.napari.tracking import LayerFrames, to_xy
from retracker.types import Tracks


def source_of(film: Image) -> FrameArray:
    return FrameArray(LayerFrames(frames_of(film)))


def records_of(film: Image, labels: pd.DataFrame, *, has_individuals: bool) -> list[Label]:
    """A film's ``labels_by_people``, as ``learn`` takes them."""
    file = Path(film.source.path or "")
    name = file.stem if is_video(file) else film.name
    is_stills = bool(film.metadata.get("paths"))  # frames that DeepLabCut extracted have no neighbours
    video = StoredVideo(name, frames=source_of(film), is_stills=is_stills)
    rows = labels[[*POSITION, "animal", "part"]].itertuples(index=False)
    return [
        Label(part, t, x + PIXEL_CENTRE, y + PIXEL_CENTRE, animal if has_individuals else None, video=video)
        for t, y, x, animal, part in rows
    ]


def with_labels(detector: Detector, labels: pd.DataFrame) -> tuple[Detector, pd.DataFrame]:
    """The detector with these keyframes, and their rows in a result. Raises ValueError for unknown names."""
    labels = labels[labels["animal"] != NO_ANIMAL]  # a detector never has these
    known = dict(zip(detector.points, detector.names, strict=True))
    names = [
        known.get((animal, part), point_name(animal, part) if detector.num_animals > 1 else part)
        for animal, part in zip(labels["animal"], labels["part"], strict=True)
    ]
    positions = labels[POSITION].to_numpy(float)
    detector = detector.with_keyframes(np.column_stack([positions[:, 0], to_xy(positions).numpy()]), names)
    rows = _points(detector).iloc[detector.keyframes[:, 0].long().numpy()]
    rows = rows.assign(**{axis: labels[axis].to_numpy() for axis in POSITION})
    return detector, as_tracked(rows.assign(visible=True, confidence=1.0, keyframe=True))


def table_of_detections(found: Tracks, detector: Detector, keyframes: pd.DataFrame) -> pd.DataFrame:
    """The rows of a result, in which the keyframes stay exactly as they were given."""
    table = table_of_tracks(found, range(len(found.tracks)), _points(detector).assign(frame=-1))
    table = pd.concat([keyframes, table]).drop_duplicates(["frame", "track"])
    return table.astype({"frame": int}).sort_values(["frame", "track"], ignore_index=True)


def _points(detector: Detector) -> pd.DataFrame:
    """A row for each point, with the features by which napari-deeplabcut names it."""
    table = pd.DataFrame(list(detector.points), columns=["id", "label"])
    return table.assign(likelihood=1.0, track=table.index)
