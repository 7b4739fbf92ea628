"""Noting where other programs' predictions lie, so that a point which a person drags becomes a label.

napari leaves a point's features as they are when it is dragged. ReTracker's own predictions carry a checksum
of their position in their likelihood, and those of other programs get one when their layer is first seen.
"""

from typing import Any
from weakref import WeakSet

import numpy as np
from napari.components import LayerList
from napari.layers import Layer, Points

from retracker.media.labels.formats.deeplabcut import TABLE
from retracker.media.labels.formats.napari import is_of_result, predictions, to_likelihood

PREDICTIONS = "machinelabels"  # how DeepLabCut's files of them, and so their layers, begin

# Not in their metadata, which napari-deeplabcut copies into the layers of its trackers.
_noted: WeakSet[Points] = WeakSet()


def watch(layers: LayerList) -> None:
    """Note the predictions of these layers, and of all that are added to them."""
    for layer in layers:
        note_predictions(layer)
    layers.events.inserted.connect(_on_inserted)  # napari connects a function only once


def note_predictions(layer: Layer) -> None:
    """Change a prediction's likelihood by less than 0.0001. Results say where their points were found."""
    if not isinstance(layer, Points) or is_noted(layer):
        return
    features = layer.features
    if (
        is_of_result(features)
        or "likelihood" not in features
        or features["likelihood"].dtype.kind not in "fi"
    ):
        return
    frames = layer.data[:, -3].round() if layer.ndim > 2 else np.zeros(len(features))
    yx = layer.data[:, -2:]
    is_predicted, likelihood = predictions(np.column_stack([frames, yx]), features)
    if holds_predictions(layer):
        is_predicted |= ~(likelihood < 1)
    if is_predicted.any():
        noted = to_likelihood(np.nan_to_num(likelihood, nan=1.0), yx)
        features["likelihood"] = np.where(is_predicted, noted, likelihood)
        # napari would give an added point the likelihood that the last prediction had.
        layer.feature_defaults["likelihood"] = 1.0
    _noted.add(layer)


def is_noted(points: Points) -> bool:
    """Whether each of its predictions had an intact checksum at first."""
    return points in _noted


def holds_predictions(points: Points) -> bool:
    """Whether it is of napari-deeplabcut and of a file of predictions, whose likelihoods may be 1, too."""
    name = str(points.metadata.get("name", points.name))
    header = points.metadata.get("header")  # a model, or a dict
    columns = header.get("columns", ()) if isinstance(header, dict) else getattr(header, "columns", ())
    has_likelihood = any(column[-1] == "likelihood" for column in columns)
    return name.startswith(PREDICTIONS) or (has_likelihood and not name.startswith(TABLE))


def _on_inserted(event: Any) -> None:
    note_predictions(event.value)
