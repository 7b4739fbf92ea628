"""Between points layers and the record of labels: ``labels_of`` a layer, and the ``layer_of`` some labels."""

from collections import Counter
from collections.abc import Iterable, Sequence
from math import inf, nan
from pathlib import Path

import numpy as np
import pandas as pd
from jaxtyping import Float
from magicgui import magic_factory
from napari.layers import Image, Points
from napari.utils.notifications import show_info

from retracker.media.folders import is_video
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.formats.deeplabcut import CONFIG, read_configuration
from retracker.media.labels.formats.napari import FOUND
from retracker.media.labels.individuals import parts_of
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_labels, read_queries
from retracker.media.labels.records import Edges, Label, Provenance, StoredVideo
from retracker.media.sources import FrameArray
from retracker.media.track_files import are_among, holds_tracks
from retracker.napari import point_tables
from retracker.napari.layers import place_of
from retracker.napari.predictions import holds_predictions
from retracker.napari.tracking import LayerFrames

SHOWN = (Provenance.PLACED, Provenance.PREDICTED)
SKELETON = "retracker_skeleton"  # in the metadata of a layer


def labels_of(points: Points, film: Image, now: Sequence[float]) -> list[Label]:
    """A label for each point of any layer. A point without time lies in the frame that is shown ``now``.

    Points outside the film, and those that a tracker did not see, are hidden.
    """
    if point_tables.is_result(points):
        table = point_tables.table_of_result(points, film)
    else:
        table = point_tables.table_of_points(points, film, now)
    is_placed = table["keyframe"].to_numpy()
    provenances = np.select([is_placed, table["visible"].to_numpy()], SHOWN, Provenance.HIDDEN)
    column = point_tables.individual_column(table)
    names = point_tables.names_in(table).tolist()
    animals = point_tables.individuals_in(table).tolist() if column else [None] * len(table)
    columns = zip(
        parts_of(names, animals) if column == "individual" else names,  # as in the saved layer
        table["frame"],
        table["x"] + PIXEL_CENTRE,
        table["y"] + PIXEL_CENTRE,
        animals,
        map(Provenance, provenances.tolist()),
        table["confidence"].mask(is_placed),
        strict=True,
    )
    video = video_of(film)
    return [
        Label(part, t, x, y, individual, provenance, confidence, video)
        for part, t, x, y, individual, provenance, confidence in columns
    ]


def layer_of(labels: Iterable[Label], film: Image, name: str) -> Points:
    """A point for each label that was placed or predicted, with the features that ``labels_of`` reads."""
    shown = [label for label in labels if label.provenance in SHOWN and label.has_position]
    positions = positions_of(shown)
    is_placed = np.array([label.provenance is Provenance.PLACED for label in shown], dtype=bool)
    confidence = np.where(is_placed, 1.0, [label.confidence for label in shown])

    features = pd.DataFrame({"label": [label.part or label.name for label in shown]})
    if any(label.individual is not None for label in shown):  # as napari-deeplabcut states them
        features = features.assign(id=[label.individual or "" for label in shown], likelihood=confidence)
    if not is_placed.all():  # as a result states them
        features = features.assign(keyframe=is_placed, confidence=confidence)
        features[FOUND] = positions
    return Points(positions, features=features, text="label", name=name, **place_of(film))


@magic_factory(call_button="Open", film={"label": "video"}, file={"label": "labels"})
def open_labels(film: Image, file: Path) -> Points:
    """The labels that ``--queries`` would take from a file for this film. Raises ValueError or OSError."""
    if film is None or film.ndim != 3:
        raise ValueError("ReTracker needs the video of the labels: open a video, or add an image layer.")
    read = (read_labels if holds_tracks(file) else read_queries)(file, film.source.path)
    show_info(f"{file.name}: {len(read.queries)} {read.description or 'queries'}")
    layer = layer_of(read.records or _records_of(read), film, file.stem)
    layer.metadata[SKELETON] = read.edges
    return layer


def skeleton_of(points: Points, film: Image) -> Edges:
    """The skeleton of a layer's file, or else of the project in which napari-deeplabcut has opened it."""
    folder = points.metadata.get("root") or film.metadata.get("root")  # of labeled-data
    if points.metadata.get(SKELETON) or not folder:
        return points.metadata.get(SKELETON, ())
    return read_configuration(Path(folder).parent.parent / CONFIG).edges


def labels_by_people(
    points: Points, film: Image, now: Sequence[float], whole_from: float = inf
) -> list[Label]:
    """The named points that a person placed or moved.

    A person may vouch for the predictions in these frames, which then count from the confidence
    ``whole_from`` on. Raises ValueError for untouched predictions, or a name that occurs twice in a frame.
    """
    named = [label for label in labels_of(points, film, now) if label.part and label.provenance in SHOWN]
    frames = {label.frame for label in named if label.provenance is Provenance.PLACED}
    if not frames and holds_predictions(points):
        raise ValueError(f"{points.name}: holds predictions, of which you have corrected none.")
    labels = [
        label._replace(provenance=Provenance.PLACED, confidence=nan)
        for label in named
        if label.provenance is Provenance.PLACED or (label.frame in frames and label.confidence >= whole_from)
    ]
    uses = Counter((label.frame, label.individual, label.part) for label in labels)
    for (frame, _, part), number in uses.items():
        if number > 1:
            hint = "give each point its own name, such as mouse1_nose and mouse2_nose"
            raise ValueError(f"{points.name}: {part!r} occurs twice in frame {frame}; {hint}.")
    return labels


def positions_of(labels: Sequence[Label]) -> Float[np.ndarray, "R 3"]:
    """napari's (frame, y, x)."""
    rows = [(label.frame, label.y - PIXEL_CENTRE, label.x - PIXEL_CENTRE) for label in labels]
    return np.reshape(rows, (-1, 3))


def source_of(film: Image) -> FrameArray:
    return FrameArray(LayerFrames(point_tables.frames_of(film)))


def video_of(film: Image) -> StoredVideo:
    file = Path(film.source.path or "")
    is_stills = bool(film.metadata.get("paths"))  # frames that DeepLabCut extracted have no neighbours
    return StoredVideo(
        file.stem if is_video(file) else film.name, frames=source_of(film), is_stills=is_stills
    )


def _records_of(read: Labels) -> list[Label]:
    """The queries of ReTracker's own files, which come without records."""
    parts = read.parts or read.names or [""] * len(read.queries)
    individuals: Sequence[str | None] = read.individuals or [None] * len(parts)
    are_predicted = are_among(read.queries, read.predicted)
    provenances = [
        Provenance.PREDICTED if is_predicted else Provenance.PLACED for is_predicted in are_predicted
    ]
    rows = zip(read.queries.tolist(), parts, individuals, provenances, strict=True)
    return [Label(part, t, x, y, animal, origin) for (t, x, y), part, animal, origin in rows]
