"""napari: a points layer that was saved as a table."""

from collections.abc import Iterator
from math import nan

import numpy as np
from jaxtyping import Bool, Float

from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    TableReader,
)
from retracker.media.text_tables import Sheet

MOVED_PX = 1e-3  # from where a point was tracked to; a person has put one that lies further
STEPS = 10_000  # a likelihood keeps four decimals of the confidence
MIN_INTACT = 0.1  # of the checksums; fewer fit by chance, as after a spreadsheet has rounded them
MIXERS = (2**0.5, 3**0.5)  # irrational: no move by whole pixels leaves a checksum as it was


def table_reader(header: list[str], _above: list[list[str]]) -> TableReader | None:
    return _layer if {"axis-0", "axis-1"} <= {cell.lower() for cell in header} else None


def _layer(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """Its axes (frame, y, x), or (y, x) of the first frame, and then its features."""
    if "shape-type" in sheet.names:
        raise sheet.mistake("expected a points layer of napari, got a shapes layer")
    axes = [place for place, name in enumerate(sheet.names) if name.startswith("axis-")]
    if len(axes) > 3:
        raise sheet.mistake(f"expected napari's points with the axes time, y and x, got {len(axes)} axes")
    *time, y, x = (sheet.place(f"axis-{n}") for n in range(len(axes)))
    part = sheet.find("label", "name")
    individual = sheet.find("id") if "likelihood" in sheet.names else None  # a layer of napari-deeplabcut
    predictions = _of_result(sheet, y, x) if "found_x" in sheet.names else _of_deeplabcut(sheet, y, x)

    labels = [
        Label(
            row.text(part),
            round(row.number(time[0]), 0) if time else 0,  # a scale in time gives frames such as 2.9999
            row.number(x) + PIXEL_CENTRE,
            row.number(y) + PIXEL_CENTRE,
            None if individual is None else row.text(individual),
            Provenance.PREDICTED if is_predicted else Provenance.PLACED,
            confidence if is_predicted else nan,
        )
        for row, (is_predicted, confidence) in zip(sheet.rows(), predictions, strict=True)
    ]
    return LabelFile("napari", labels)


def _of_result(sheet: Sheet, y: int, x: int) -> Iterator[tuple[bool, float]]:
    """Whether each row of a result of our own widgets is a prediction, and its confidence."""
    found_y, found_x, keyframe, confidence = map(sheet.find, ("found_y", "found_x", "keyframe", "confidence"))
    for row in sheet.rows():
        moved = abs(row.number(y) - row.number(found_y)) + abs(row.number(x) - row.number(found_x))
        is_keyframe = row.text(keyframe).lower() in ("true", "1", "1.0")
        yield moved < MOVED_PX and not is_keyframe, row.number(confidence)


def _of_deeplabcut(sheet: Sheet, y: int, x: int) -> Iterator[tuple[bool, float]]:
    """The same for any other layer. napari-deeplabcut gives a person's points a likelihood of 1."""
    places = sheet.find("likelihood"), y, x
    cells = np.reshape([[row.number(place) for place in places] for row in sheet.rows()], (-1, 3))
    likelihood = cells[:, 0]
    is_ours = is_tracked(likelihood, cells[:, 1:])
    # Only ReTracker's likelihoods tell whether a person has moved the point since.
    has_checksum = abs(likelihood * STEPS % 1 - 0.5) <= 0.25
    are_intact = is_ours.sum() >= MIN_INTACT * has_checksum.sum()
    is_moved = has_checksum & ~is_ours & are_intact
    return zip(((likelihood < 1) & ~is_moved).tolist(), likelihood.tolist(), strict=True)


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


FORMAT = LabelFormat(endings=(".csv",), table_reader=table_reader)
