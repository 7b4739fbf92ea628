"""Points layers as tables with a row for each point and frame, and what there is to track in them.

A result keeps all that is known of it in its features, so that it can be saved, opened and corrected again.
"""

from collections.abc import Sequence
from itertools import count
from typing import Any, NamedTuple
from unicodedata import normalize

import numpy as np
import pandas as pd
from jaxtyping import Bool, Float
from napari.layers import Image, Points

from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.formats.napari import FOUND, has_moved, is_of_result, is_true, predictions
from retracker.media.track_files import distinct
from retracker.napari.predictions import holds_predictions, is_noted
from retracker.napari.tracking import to_yx
from retracker.tracking.keyframes import plan_correction
from retracker.types import Tracks

POSITION = ["frame", "y", "x"]  # of a row, in pixels of the film as napari counts them
KEY = ["track", "frame"]
NAMES = ("label", "name")  # features that hold the names of points
PLACE = ("scale", "translate", "rotate", "shear", "affine")  # how a layer lies in the world


class Task(NamedTuple):
    """Points to be tracked together."""

    queries: pd.DataFrame  # rows of a table; several of one track are its keyframes
    frames: range


def frames_of(film: Image) -> Any:
    """A film's frames at full resolution."""
    return film.data[0] if film.multiscale else film.data


def is_result(points: Points) -> bool:
    features = set(points.features)
    return (
        points.ndim == 3
        and {"track", "visible", "confidence", *FOUND[1:]} <= features
        and is_of_result(features)
    )


def individual_column(features: pd.DataFrame) -> str | None:
    """Find the feature that names each point's animal: that of napari-deeplabcut, or the user's own."""
    if {"id", "likelihood"} <= set(features):
        return "id"
    return "individual" if "individual" in features else None


def name_column(table: pd.DataFrame) -> str | None:
    return next((column for column in NAMES if column in table), None)


def table_of_labels(points: Points, film: Image, now: Sequence[float]) -> pd.DataFrame:
    """The points of any layer that are in the frame shown ``now`` (in the world's units), as tracks.

    Points of the same name in other frames belong to the same track.
    """
    table = table_of_points(points, film, now)
    column = name_column(table)
    names = names_in(table)
    animals = individuals_in(table)

    # A name that occurs twice in a frame was copied by napari, or names a kind of thing: it joins nothing.
    point = animals + "\n" + names.map(lambda name: normalize("NFC", name))
    repeated = point[pd.concat([point, table["frame"]], axis=1).duplicated()]
    point = point.where((names != "") & ~point.isin(repeated), table.index.astype(str))
    shown = table["frame"] == round(film.world_to_data(now)[0])
    table["track"] = pd.Index(point[shown]).get_indexer(point)
    if column:
        own = names[shown].groupby(animals[shown]).transform(lambda same: distinct(same.tolist()))
        table[column] = table["track"].map(dict(enumerate(own)))
    return as_tracked(table[(table["track"] >= 0) & table["frame"].between(0, len(frames_of(film)) - 1)])


def table_of_result(points: Points, film: Image) -> pd.DataFrame:
    """The rows of a result, in the layer's order. Those that a person moved or added are keyframes.

    A result is in pixels of its film, also if it was opened from a file and has lost its place in the world.
    """
    table = points.features.reset_index(drop=True)
    table[POSITION] = points.data
    table["frame"] = table["frame"].round().astype(int)
    table = table.astype({"track": int, "confidence": float, "found_y": float, "found_x": float})
    if "keyframe" not in table:  # saved by release 0.2.0, which left out where keyframes were found
        table["keyframe"] = table["found_y"].isna()
        table = table.assign(found_frame=table["frame"]).fillna(
            {"found_y": table["y"], "found_x": table["x"]}
        )
    table = table.assign(visible=is_true(table["visible"]), keyframe=is_true(table["keyframe"]))

    # napari gives a new point the features of another one.
    added = table.duplicated(["track", FOUND[0]]) | table.duplicated(KEY)
    table.loc[added, "track"] = table["track"].max() + 1 + np.arange(added.sum())
    table.loc[added, FOUND[1:]] = np.nan
    table[FOUND[0]] = table[FOUND[0]].where(~added, table["frame"])
    if column := name_column(table):
        table[column] = _texts(table[column])
        taken = set(table[column])
        unused = (
            name for n in count(table.loc[~added, "track"].nunique()) if (name := f"point{n}") not in taken
        )
        table.loc[added, column] = [next(unused) for _ in range(added.sum())]

    corrected = is_corrected(table)
    inside = _inside(table[corrected], film)
    table.loc[corrected, "visible"] = inside
    table.loc[corrected, "keyframe"] = inside
    table.loc[corrected, "confidence"] = inside.astype(float)
    return table


def is_corrected(table: pd.DataFrame) -> Bool[np.ndarray, " R"]:
    """Which rows a person has moved or added since their point was last tracked."""
    return has_moved(table[POSITION].to_numpy(dtype=float), table)


def is_accepted(table: pd.DataFrame, min_confidence: float) -> Bool[np.ndarray, " R"]:
    """Which rows count as labels."""
    return (table["visible"] & (table["confidence"] >= min_confidence)).to_numpy()


def plan_corrections(table: pd.DataFrame, reach: dict[int, range]) -> list[Task]:
    """Track again around each correction: to its point's keyframes on both sides, or the ends of its track.

    A point that was added has no track so far, and gets the ``reach`` of its frame.
    """
    tasks = []
    corrected = table[is_corrected(table) & table["keyframe"]]
    for track, rows in table[table["track"].isin(corrected["track"])].groupby("track"):
        keyframes = rows[rows["keyframe"]]
        first, last = rows["frame"].min(), rows["frame"].max()
        extent = reach[first] if len(rows) == 1 else range(first, last + 1)
        changed = sorted(corrected.loc[corrected["track"] == track, "frame"])
        for span in plan_correction(keyframes["frame"].tolist(), changed, extent):
            tasks.append(Task(keyframes[keyframes["frame"].isin(span)], span))
    return _batched(tasks)


def plan_tracking(table: pd.DataFrame, start: int, frames: range, min_confidence: float) -> list[Task]:
    """Track the points of frame ``start`` through some frames, and through their keyframes there.

    A point that is lost in that frame goes on from the nearest frame in which it is not.
    """
    tasks = []
    present = table["track"].isin(table.loc[table["frame"] == start, "track"])
    for _, rows in table[present & is_accepted(table, min_confidence)].groupby("track"):
        anchor = int(rows["frame"].iloc[(rows["frame"] - start).abs().argmin()])
        span = range(min(frames.start, anchor), max(frames.stop, anchor + 1))
        given = (rows["frame"] == anchor) | (rows["keyframe"] & rows["frame"].between(span[0], span[-1]))
        tasks.append(Task(rows[given], span))
    return _batched(tasks)


def table_of_tracks(found: Tracks, frames: Sequence[int], queries: pd.DataFrame) -> pd.DataFrame:
    """The rows of tracks (T N), whose columns are the queries' points in the order of their first rows.

    The queries' own rows are left out: they stay exactly as they were given.
    """
    points = queries.drop_duplicates("track")
    table = points.iloc[np.tile(np.arange(len(points)), len(found.tracks))].reset_index(drop=True)
    table["frame"] = np.repeat(frames[: len(found.tracks)], len(points)).astype(int)
    table[POSITION[1:]] = to_yx(found.tracks).reshape(-1, 2)
    table["visible"] = found.visible.numpy().reshape(-1)
    table["confidence"] = found.confidence.double().numpy().reshape(-1)
    table["keyframe"] = False
    return as_tracked(table[~_keys(table).isin(_keys(queries))])


def as_tracked(table: pd.DataFrame) -> pd.DataFrame:
    """The rows, noted as having been tracked where they are."""
    return table.assign(**{found: table[axis] for found, axis in zip(FOUND, POSITION, strict=True)})


def merged(table: pd.DataFrame, found: pd.DataFrame) -> pd.DataFrame:
    """A table with newly tracked rows in place of its own. What a person has placed always stays."""
    keyframes = table[table["keyframe"]].set_index(KEY)
    keyframes.update(found.drop_duplicates(KEY).set_index(KEY)[FOUND[1:]])
    keyframes = keyframes.reset_index()
    keyframes[FOUND[0]] = keyframes["frame"]
    rows = pd.concat([keyframes[table.columns], found, table]).drop_duplicates(KEY)
    return rows.sort_values(["frame", "track"], ignore_index=True)


def table_of_points(points: Points, film: Image, now: Sequence[float]) -> pd.DataFrame:
    """The rows of a layer that is no result, with the names that its text shows.

    Those that a person placed are keyframes.
    """
    table = points.features.reset_index(drop=True)
    positions = _in_film(points, film, now)
    in_layer = np.column_stack([positions[:, 0].round(), points.data[:, -2:]])
    # Their marks are in the layer's pixels.
    is_predicted, confidence = predictions(in_layer, table, is_noted=is_noted(points))
    table[POSITION] = positions
    table["frame"] = table["frame"].round().astype(int)
    text = np.broadcast_to(np.asarray(points.text.values, dtype=str), len(table))
    if name_column(table) is None and (text != "").any():
        table["name"] = text

    inside = _inside(table, film)
    is_placed = ~is_predicted & (is_noted(points) or not holds_predictions(points))
    confidence = np.where(is_predicted & ~np.isnan(confidence), confidence, 1.0)
    return table.assign(visible=inside, confidence=confidence * inside, keyframe=is_placed & inside)


def _in_film(points: Points, film: Image, now: Sequence[float]) -> Float[np.ndarray, "R 3"]:
    """Where points lie in the film. Those without time lie in the frame that is shown ``now``."""

    def move(position: np.ndarray) -> np.ndarray:
        world = points.data_to_world(position)
        return np.array(film.world_to_data([*now[: len(now) - len(world)], *world]))

    # The way from one layer to the other is affine: where it takes the origin and the axes says all. Rounded,
    # it is exactly the identity between layers that lie alike.
    origin = move(np.zeros(points.ndim))
    axes = np.array([move(axis) - origin for axis in np.eye(points.ndim)])
    return points.data @ axes.round(10) + origin.round(10)


def _inside(table: pd.DataFrame, film: Image) -> Bool[np.ndarray, " R"]:
    corner_based = table[POSITION].to_numpy(dtype=float) + PIXEL_CENTRE
    return ((corner_based >= 0) & (corner_based < frames_of(film).shape[:3])).all(axis=1)


def _texts(column: pd.Series) -> pd.Series:
    return column.astype(object).where(column.notna(), "").astype(str)


def names_in(table: pd.DataFrame) -> pd.Series:
    column = name_column(table)
    return _texts(table[column]) if column else pd.Series("", table.index)


def individuals_in(table: pd.DataFrame) -> pd.Series:
    """The individual of each row, if the layer states it."""
    return _texts(table[column]) if (column := individual_column(table)) else pd.Series("", table.index)


def _keys(table: pd.DataFrame) -> pd.MultiIndex:
    return pd.MultiIndex.from_frame(table[KEY])


def _batched(tasks: list[Task]) -> list[Task]:
    """Points of the same frames share the work: those with keyframes, and those given in one same frame."""
    batches: dict[tuple[range, int | None], list[pd.DataFrame]] = {}
    for queries, frames in tasks:
        only_frame = queries["frame"].iloc[0] if len(queries) == 1 else None
        batches.setdefault((frames, only_frame), []).append(queries)
    return [Task(pd.concat(parts), frames) for (frames, _), parts in batches.items()]
