"""Proposed frames as a project of DeepLabCut, in which people correct a detector's guesses."""

import csv
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import Path

import numpy as np
import yaml
from jaxtyping import Float

from retracker.detection.detector import Detector
from retracker.media.files import replacing, write_text
from retracker.media.image import write_image
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.deeplabcut import CONFIG, LABELED_DATA
from retracker.media.pandas_hdf import write_hdf
from retracker.media.sources import FrameSource
from retracker.media.track_formats import SCORER
from retracker.types import VideoTracks


def write_frames(
    folder: Path, source: FrameSource, result: VideoTracks, frames: Sequence[int], detector: Detector
) -> None:
    """A folder of ``labeled-data``: a picture of each frame, and a table with the points that are visible."""
    folder.mkdir(parents=True)
    guesses = {}
    for t in frames:
        picture = f"img{t:0{len(str(len(result.tracks)))}}.png"
        write_image(folder / picture, source.read([t])[0])
        xy = (result.tracks[t].double().numpy() - PIXEL_CENTRE).round(2)
        guesses[picture] = np.where(result.visible[t, :, None], xy, np.nan)
    write_labels(folder, guesses, points_of(detector))


def write_labels(
    folder: Path, labels: Mapping[str, Float[np.ndarray, "N 2"]], points: Sequence[tuple[str, str]]
) -> None:
    """The table of a folder's pictures, as .csv and as .h5: napari-deeplabcut opens only the latter.

    Args:
        folder: Below ``labeled-data``.
        labels: By picture, the x and y of each point as DeepLabCut counts them, or NaN.
        points: The individual, if there are several, and the bodypart of each.
    """
    levels = ["scorer", "individuals", "bodyparts", "coords"]
    columns: list[tuple[str, ...]] = [(SCORER, *point, axis) for point in points for axis in "xy"]
    if not any(animal for animal, _ in points):
        levels.remove("individuals")
        columns = [(scorer, part, axis) for scorer, _, part, axis in columns]
    rows = [(LABELED_DATA, folder.name, picture) for picture in labels]
    values = np.array([xy.ravel() for xy in labels.values()])

    table = folder / f"CollectedData_{SCORER}.csv"
    write_hdf(table.with_suffix(".h5"), values, rows, columns, levels)
    with replacing(table) as partial, partial.open("w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file)
        for level, *headings in zip(levels, *columns, strict=True):
            writer.writerow([level, "", "", *headings])
        for row, numbers in zip(rows, values.tolist(), strict=True):
            writer.writerow([*row, *("" if np.isnan(x) else x for x in numbers)])


def write_configuration(project: Path, videos: Sequence[str], detector: Detector) -> None:
    """``config.yaml``: the points' names, and where the videos are."""
    config: dict[str, object] = {
        "Task": project.name,
        "scorer": SCORER,
        "project_path": str(project.absolute()),
    }
    config["video_sets"] = {str(Path(video).absolute()): {} for video in videos}
    config["multianimalproject"] = detector.num_animals > 1
    config["bodyparts"] = "MULTI!" if detector.num_animals > 1 else list(detector.parts)
    if detector.num_animals > 1:
        config |= {
            "individuals": animals_of(detector),
            "multianimalbodyparts": list(detector.parts),
            "uniquebodyparts": [],
        }
    config |= {"skeleton": [], "dotsize": 6, "pcutoff": 0.6, "colormap": "rainbow"}
    write_text(project / CONFIG, yaml.safe_dump(config, allow_unicode=True, sort_keys=False))


def points_of(detector: Detector) -> list[tuple[str, str]]:
    """The individual and the bodypart of each of its points. A single animal has no name."""
    return list(product(animals_of(detector), detector.parts))


def animals_of(detector: Detector) -> list[str]:
    first = detector.parts[0]
    return [name.removesuffix(first)[:-1] for name in detector.names[:: len(detector.parts)]]
