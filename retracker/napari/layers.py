"""Drawing a result: a layer of points that can be corrected, and below it a layer of their paths."""

import numpy as np
import pandas as pd
from jaxtyping import Float
from napari.components import LayerList
from napari.layers import Image, Points, Tracks
from napari.utils import Colormap

from retracker.napari.point_tables import KEY, PLACE, POSITION, frames_of, is_accepted, name_column
from retracker.visualize.drawing import rainbow

TEXT = {"color": "white", "size": 9, "translation": [0, -4, 4]}
FAINT = 0.4  # opacity; a small ring alone looks like a disc


def place_of(film: Image) -> dict:
    return {key: getattr(film, key) for key in PLACE}


def show_points(points: Points, table: pd.DataFrame, film: Image, min_confidence: float) -> None:
    """Give a layer the features and the look of a table, which has a row for each of its points.

    Labels are discs with a name. Points that are hidden or less confident are faint rings without one.
    """
    accepted = is_accepted(table, min_confidence)
    points.features = table.drop(columns=POSITION).assign(accepted=accepted).reset_index(drop=True)
    points.symbol = np.where(accepted, "disc", "ring")
    opacity = np.where(accepted, 1.0, FAINT)
    points.face_color = points.border_color = np.column_stack([_colours(table, film), opacity])
    if column := name_column(table):
        points.text = TEXT | {
            "string": {"array": np.where(accepted, table[column].to_numpy(str), ""), "default": ""}
        }


def show_paths(layers: LayerList, points: Points, table: pd.DataFrame, film: Image) -> None:
    """Draw the paths through the accepted points of a layer that shows this table, and no others."""
    name = f"{points.name}: paths"
    earlier = [layer for layer in layers if isinstance(layer, Tracks) and layer.name == name]
    for layer in earlier:
        layers.remove(layer)
    accepted = points.features["accepted"].to_numpy()
    if not accepted.any():
        return
    first_rows = np.unique(table["track"][accepted], return_index=True)[1]
    shades = Colormap(_colours(table, film)[accepted][first_rows], interpolation="zero")
    paths = Tracks(
        table[accepted].sort_values(KEY)[["track", *POSITION]].to_numpy(dtype=float),
        name=name,
        colormaps_dict={"track_id": shades},
        visible=all(layer.visible for layer in earlier),
        **place_of(film),
    )
    layers.insert(layers.index(points), paths)
    layers.selection.active = points


def _colours(table: pd.DataFrame, film: Image) -> Float[np.ndarray, "R 3"]:
    """One for each point, the same in all frames; they tell few points well apart."""
    starts = table.drop_duplicates("track").sort_values("track")
    colours = np.array(rainbow(starts[["x", "y"]].to_numpy(dtype=float), *frames_of(film).shape[1:3])) / 255
    return colours[np.searchsorted(starts["track"], table["track"])]
