"""The labels of any program as a points layer."""

from pathlib import Path

import numpy as np
import pandas as pd
from magicgui import magic_factory
from napari.layers import Image, Points
from napari.utils.notifications import show_info

from retracker.media.labels.formats.napari import to_likelihood
from retracker.media.labels.individuals import part_of
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_queries
from retracker.media.labels.records import Provenance
from retracker.napari.layers import place_of
from retracker.napari.tracking import to_yx


@magic_factory(call_button="Open", file={"label": "labels"})
def open_labels(film: Image, file: Path) -> Points:
    """The labels that ``--queries`` would take from a file for this film. Raises ValueError or OSError."""
    if film is None or film.ndim != 3:
        raise ValueError("ReTracker needs the film of the labels: open a video, or add an image layer.")
    labels = read_queries(file, film.source.path)
    show_info(f"{file.name}: {len(labels.queries)} {labels.description or 'queries'}")
    return layer_of(labels, film, file.stem)


def layer_of(labels: Labels, film: Image, name: str) -> Points:
    """Individuals and predictions are marked as in a layer of napari-deeplabcut."""
    yx = to_yx(labels.queries[:, 1:])
    names = labels.names or [""] * len(yx)
    features = pd.DataFrame({"label": names})
    records = labels.records
    is_predicted = np.array([one.provenance is Provenance.PREDICTED for one in records] or False)
    if labels.individuals or is_predicted.any() or any(one.individual is not None for one in records):
        individuals = labels.individuals or [""] * len(yx)
        confidence = np.nan_to_num([one.confidence for one in records] or [1.0] * len(yx), nan=1.0)
        features["label"] = list(map(part_of, names, individuals))
        features["id"] = individuals
        features["likelihood"] = np.where(is_predicted, to_likelihood(confidence, yx), 1.0)
    data = np.column_stack([labels.queries[:, 0].numpy(), yx])
    return Points(data, features=features, text="label", name=name, **place_of(film))
