"""Labelled frames of a film as pictures in a DeepLabCut project: that is what DeepLabCut learns from."""

import importlib
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from magicgui import magic_factory
from napari.layers import Image, Points
from napari.utils.notifications import show_info

from retracker.media.files import write_text
from retracker.media.image import write_image
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.formats.napari import is_tracked
from retracker.media.pandas_hdf import DEEPLABCUT_KEY
from retracker.media.sources import FrameArray
from retracker.napari.confidence import BOX_OPTIONS, THRESHOLD
from retracker.napari.point_tables import POSITION, is_accepted, is_result, name_column, table_of_result
from retracker.napari.tracking import LayerFrames

TRACKED = "tracked_frames.json"  # the pictures whose labels nobody placed, each with a checksum of these
SAME_SUM_PX = 1e-6
NO_PROJECT = (
    "Open a film from your project's folder 'videos', and its config.yaml, with napari-deeplabcut, "
    "and choose the two layers."
)


@magic_factory(
    call_button="Save pictures and labels",
    every={
        "label": "every n-th",
        "min": 1,
        "max": 10**6,
        "tooltip": "Of the tracked frames. Those that you labelled or corrected are always saved.",
    },
    min_confidence=BOX_OPTIONS,
    widget_init=lambda widget: THRESHOLD.show_in(widget.min_confidence),
)
def save_training_frames(
    film: Image, keypoints: Points, every: int = 1, min_confidence: float = MIN_CONFIDENCE
) -> None:
    """Save labelled frames in the film's folder of ``labeled-data``, and their labels in ``CollectedData``.

    Labels of other frames stay, and so do a person's labels of frames that the layer has only tracked.
    Raises ValueError if the layers are not those of a project.
    """
    if film is None or keypoints is None or "root" not in film.metadata:
        raise ValueError(NO_PROJECT)
    dataset = Dataset(Path(film.metadata["root"]), LayerFrames(film.data))
    metadata = keypoints.metadata if "header" in keypoints.metadata else dataset.project_metadata()
    labels = _labels(keypoints, film, min_confidence)
    models = importlib.import_module("napari_deeplabcut.config.models")
    header = models.DLCHeaderModel.model_validate(metadata["header"])  # in a viewer, it becomes a dict
    if unknown := set(labels["label"]) - set(header.bodyparts):
        raise ValueError(f"{keypoints.name}: {min(unknown)!r} is none of the project's bodyparts.")

    earlier = dataset.earlier_labels(labels)
    by_person = set(labels.loc[labels["by_person"], "frame"])
    labelled_earlier = dataset.labelled_by_people(earlier)
    frames = sorted(set(labels.loc[labels["accepted"], "frame"]))
    tracked = [t for t in frames[::every] if t not in by_person and dataset.row(t) not in labelled_earlier]
    chosen = labels[labels["accepted"] & labels["frame"].isin([*by_person, *tracked])]
    if not len(chosen):
        raise ValueError(f"{keypoints.name}: has no labels that are not in the project already.")
    dataset.save(chosen, earlier, {"name": keypoints.name, "metadata": metadata})
    dataset.note_tracked(chosen[chosen["frame"].isin(tracked)])
    show_info(
        f"Saved {len(by_person)} frames that you labelled or corrected, and {len(tracked)} tracked ones with "
        f"a confidence of {min_confidence:g} or more, in {dataset.folder}"
    )


def _labels(keypoints: Points, film: Image, min_confidence: float) -> pd.DataFrame:
    """A row for each point of a layer of napari-deeplabcut, or of a result of Track points."""
    if is_result(keypoints):
        table = table_of_result(keypoints, film)
        table = table.assign(by_person=table["keyframe"], accepted=is_accepted(table, min_confidence))
    else:
        table = keypoints.features.reset_index(drop=True)
        if keypoints.ndim != 3 or "likelihood" not in table:
            raise ValueError(NO_PROJECT)
        table[POSITION] = keypoints.data
        table["frame"] = table["frame"].round().astype(int)
        likelihood = table["likelihood"].to_numpy(dtype=float)
        table["by_person"] = ~is_tracked(likelihood, keypoints.data[:, 1:])
        table["accepted"] = table["by_person"] | (likelihood >= min_confidence)
    if (column := name_column(table)) is None:
        raise ValueError(f"{keypoints.name}: its points have no names; label them with napari-deeplabcut.")
    table = table.assign(label=table[column], id=table.get("id", ""))
    return table[table[POSITION].notna().all(axis=1)]


def _checksums(labels: pd.DataFrame) -> pd.Series:
    """By frame, the sum of its coordinates, which is also that of its row in DeepLabCut's table."""
    return (labels["x"] + labels["y"]).groupby(labels["frame"]).sum()


@dataclass(frozen=True)
class Dataset:
    """The folder of a film below ``labeled-data``: pictures of frames, and the table of their labels."""

    folder: Path
    film: LayerFrames

    def row(self, number: int) -> tuple[str, str, str]:
        """What DeepLabCut calls a frame: its folders, and its picture as napari-deeplabcut names it."""
        digits = len(str(len(self.film) - 1))
        return self.folder.parent.name, self.folder.name, f"img{number:0{digits}d}.png"

    def project_metadata(self) -> dict[str, Any]:
        """What a layer of the project's labels would know."""
        config = self.folder.parent.parent / "config.yaml"
        if not config.is_file():
            raise ValueError(NO_PROJECT)
        read = importlib.import_module("napari_deeplabcut").get_config_reader(str(config))
        [(_, options, _)] = read(str(config))
        return options["metadata"] | {"root": str(self.folder)}

    def earlier_labels(self, labels: pd.DataFrame) -> pd.DataFrame:
        """The project's table, with a row for each picture; empty if there is none."""
        path = self._table()
        if path is None:
            return pd.DataFrame()
        table = pd.read_hdf(path)
        if table.index.nlevels > 1:
            return table
        if table.index.dtype.kind != "i":  # paths, as DeepLabCut wrote them before version 2.2
            return table.set_axis(table.index.str.split(r"[/\\]", expand=True))
        # Saved from a film, rows have the frames' numbers and no pictures. This layer's own are dropped.
        is_of_layer = (table.sum(axis=1) - _checksums(labels).reindex(table.index)).abs() < SAME_SUM_PX
        table = table[~is_of_layer]
        self._save_pictures(table.index.tolist())
        return table.set_axis(
            pd.MultiIndex.from_tuples(map(self.row, table.index.tolist()), names=[None] * 3)
        )

    def labelled_by_people(self, table: pd.DataFrame) -> set[tuple[str, ...]]:
        """The rows of the project's table that have labels, but for those that are as they were tracked."""
        tracked = self._tracked()
        sums = table.dropna(how="all").sum(axis=1)
        return {
            row for row, total in sums.items() if not abs(total - tracked.get(row[-1], np.nan)) < SAME_SUM_PX
        }

    def note_tracked(self, labels: pd.DataFrame) -> None:
        """Remember which saved labels nobody placed, so that tracking them again may replace them."""
        sums = {self.row(number)[-1]: total for number, total in _checksums(labels).items()}
        write_text(self.folder / TRACKED, json.dumps(self._tracked() | sums, indent=0, sort_keys=True))

    def save(self, labels: pd.DataFrame, earlier: pd.DataFrame, attributes: dict[str, Any]) -> None:
        """Write pictures and, with napari-deeplabcut, their labels. Other ``earlier`` rows stay."""
        numbers, picture = np.unique(labels["frame"], return_inverse=True)
        self._save_pictures(numbers.tolist())
        data = np.column_stack([picture, labels["y"], labels["x"]])
        paths = ["/".join(self.row(number)) for number in numbers.tolist()]
        properties = {name: labels[name].to_numpy(dtype=object) for name in ("label", "id")}
        attributes = attributes | {
            "properties": properties,
            "metadata": attributes["metadata"] | {"paths": paths},
        }
        write = importlib.import_module("napari_deeplabcut").write_hdf_napari_dlc
        table = self._table()
        if table is None:
            write("", data, attributes)
            return
        aside = table.replace(table.with_suffix(".before"))  # it refuses tables that have no frame in common
        try:
            [written] = [Path(path) for path in write("", data, attributes) if path.endswith(".h5")]
            saved = pd.read_hdf(written)
            merged = pd.concat([saved, earlier[~earlier.index.isin(saved.index)]]).sort_index()
            merged.to_hdf(written, key=DEEPLABCUT_KEY, mode="w")
            merged.to_csv(written.with_suffix(".csv"))
            aside.unlink()
        finally:
            if aside.exists():
                aside.replace(table)

    def _save_pictures(self, numbers: list[int]) -> None:
        """Write the frames that have no picture so far."""
        source = FrameArray(self.film)
        for number in numbers:
            path = self.folder / self.row(number)[-1]
            if not path.exists():
                write_image(path, source.read([number])[0])

    def _table(self) -> Path | None:
        tables = sorted(self.folder.glob("CollectedData_*.h5"))
        if len(tables) > 1:
            raise ValueError(
                f"{self.folder}: expected the labels of one scorer, got {tables[0].name} and others."
            )
        return tables[0] if tables else None

    def _tracked(self) -> dict[str, float]:
        """Without a readable note, all saved labels count as a person's, and none is lost."""
        try:
            return dict(json.loads((self.folder / TRACKED).read_bytes()))
        except (FileNotFoundError, ValueError, TypeError):
            return {}
