"""napari: a points layer that was saved as a table."""

from collections.abc import Container, Mapping
from math import nan
from typing import Any

import numpy as np
from jaxtyping import Bool, Float

from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.image_order import in_order
from retracker.media.labels.individuals import parts_of
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    TableReader,
)
from retracker.media.labels.summaries import refuse_average_in
from retracker.media.labels.video_columns import videos_of_rows
from retracker.media.series import natural_order
from retracker.media.text_tables import Sheet

FOUND = ["found_frame", "found_y", "found_x"]  # features: where a point was when it was last tracked
QUERY_FRAME = "tracking_query_frame"  # a feature of the layers that napari-deeplabcut's trackers make
MOVED_PX = 1e-3  # from where a point was tracked to; a person has put one that lies further
STEPS = 10_000  # a likelihood keeps four decimals of the confidence
MIN_INTACT = 0.1  # of the checksums; fewer fit by chance, as after a spreadsheet has rounded them
NOISE = 1e-15  # of a likelihood that was saved with 15 digits
MIXERS = (2**0.5, 3**0.5)  # irrational: no move by whole pixels leaves a checksum as it was


def table_reader(header: list[str], _above: list[list[str]]) -> TableReader | None:
    return _layer if {"axis-0", "axis-1"} <= {cell.lower() for cell in header} else None


def _layer(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """Its axes (frame, y, x), or (y, x) of the first frame, and then its features."""
    if "shape-type" in sheet.names:
        raise sheet.mistake("expected a points layer of napari, got a shapes layer")
    axes = [place for place, name in enumerate(sheet.names) if name.startswith("axis-")]
    if len(axes) > 3:
        raise sheet.mistake(f"expected napari's points with the axes time, y and x, got {len(axes)} axes")
    *time, y, x = (sheet.place(f"axis-{n}") for n in range(len(axes)))
    part = sheet.find("label", "name")
    is_of_deeplabcut = "likelihood" in sheet.names
    individual = sheet.find("id", "individual") if is_of_deeplabcut else sheet.find("individual")

    rows = list(sheet.rows())
    refuse_average_in(sheet, time[0] if time else None, (x, y), part)
    # A scale in time gives frames such as 2.9999.
    positions = [(round(row.number(time[0]), 0) if time else 0, row.number(y), row.number(x)) for row in rows]
    numeric = ["index", "likelihood", QUERY_FRAME]  # by its index, a row of totals is refused
    if "found_x" in sheet.names:
        numeric += [*FOUND, "confidence"]
    places = {name: sheet.place(name) for name in numeric if name in sheet.names}
    features: dict[str, list] = {name: [row.number(place) for row in rows] for name, place in places.items()}
    keyframe = sheet.find("keyframe")
    features["keyframe"] = [row.text(keyframe) for row in rows]
    are_predicted, confidences = predictions(np.reshape(positions, (-1, 3)), features)

    names = [row.text(part) for row in rows]
    animals = [None if individual is None else row.text(individual) for row in rows]
    parts = names if is_of_deeplabcut else parts_of(names, animals)
    videos, unread = videos_of_rows(sheet, rows, individual)
    labels = [
        Label(
            name,
            frame,
            x + PIXEL_CENTRE,
            y + PIXEL_CENTRE,
            animal,
            Provenance.PREDICTED if is_predicted else Provenance.PLACED,
            confidence if is_predicted else nan,
            stated,
        )
        for stated, name, animal, (frame, y, x), is_predicted, confidence in zip(
            videos, parts, animals, positions, are_predicted, confidences.tolist(), strict=True
        )
    ]
    untimed = "" if time else "all in the first frame, for want of an axis of time"
    file = LabelFile("napari", labels, ", ".join(filter(None, [untimed, unread])))
    return in_order(file, video, natural_order) if time else file


@np.errstate(invalid="ignore")  # an infinite position is refused later
def predictions(
    positions: Float[np.ndarray, "R 3"], features: Mapping[str, Any], *, is_noted: bool = False
) -> tuple[Bool[np.ndarray, " R"], Float[np.ndarray, " R"]]:
    """Which points (frame, y, x) of a layer, open or saved, a program has placed; and their confidence.

    napari does not note who placed a point, and leaves its features as they are when it is dragged. So a
    prediction carries where it was found: in features of its own, or in napari-deeplabcut in its likelihood.
    ``is_noted`` says that the latter's checksums were intact when the layer was opened.
    """

    def numbers(name: str) -> Float[np.ndarray, " R"]:
        return np.asarray(features.get(name, np.full(len(positions), nan)), dtype=float)

    if is_of_result(features):
        is_keyframe = is_true(features.get("keyframe", ""))
        return ~is_keyframe & ~has_moved(positions, features), numbers("confidence")

    likelihood = numbers("likelihood")  # napari-deeplabcut gives a person's points 1
    is_ours = is_tracked(likelihood, positions[:, 1:])
    # Other programs' likelihoods are float32, or its few decimals.
    is_long = (abs([likelihood.astype(np.float32), likelihood.round(10)] - likelihood) > NOISE).all(axis=0)
    has_checksum = is_long & (abs(likelihood * STEPS % 1 - 0.5) <= 0.25)
    are_intact = is_noted or is_ours.sum() >= MIN_INTACT * has_checksum.sum()
    is_unmixed = (has_checksum == is_long).all()  # half of any other long numbers are out of that range
    is_of_tracker = abs(positions[:, 0] - numbers(QUERY_FRAME)) > 0  # others copy their query's likelihood
    is_copied = is_of_tracker & np.isin(likelihood, likelihood[~is_of_tracker])
    is_moved = has_checksum & ~is_ours & ~is_copied & are_intact & is_unmixed
    return ((likelihood < 1) | is_of_tracker) & ~is_moved, likelihood


def is_of_result(features: Container[str]) -> bool:
    """Whether these features say where points were found. napari-deeplabcut's trackers merely copy that."""
    return "found_x" in features and QUERY_FRAME not in features


def has_moved(positions: Float[np.ndarray, "R 3"], features: Mapping[str, Any]) -> Bool[np.ndarray, " R"]:
    """Which points are not where their features say that they were found."""
    found = [features.get(name, positions[:, axis]) for axis, name in enumerate(FOUND)]
    return ~(abs(positions - np.column_stack(found).astype(float)) < MOVED_PX).all(axis=1)


def is_true(flags: Any) -> Bool[np.ndarray, " R"]:
    """A saved layer gives them back as words or numbers."""
    return np.isin(np.asarray(flags, dtype=str), ["True", "TRUE", "true", "1", "1.0"])


def to_likelihood(
    confidence: Float[np.ndarray, " R"], yx: Float[np.ndarray, "R 2"]
) -> Float[np.ndarray, " R"]:
    """The confidence as DeepLabCut's ``likelihood``: below 1, and ending in a checksum of the position.

    It is the only number that napari-deeplabcut carries through a merge, and it stays as it is when a point
    is dragged. The checksum then no longer fits, which tells a corrected point from a tracked one.
    """
    steps = np.floor(confidence.astype(float) * STEPS).clip(max=STEPS - 1)
    checksum = 0.25 + 0.5 * ((yx * MIXERS).sum(-1) % 1)  # clear of both neighbouring steps
    return (steps + checksum) / STEPS


def is_tracked(likelihood: Float[np.ndarray, " R"], yx: Float[np.ndarray, "R 2"]) -> Bool[np.ndarray, " R"]:
    """Which points lie where ReTracker put them."""
    return np.abs(to_likelihood(likelihood, yx) - likelihood) < 1e-8 / STEPS


FORMAT = LabelFormat(title="napari's points", endings=(".csv",), table_reader=table_reader)
