"""Labelled frames of a film as pictures in a DeepLabCut project: that is what DeepLabCut learns from."""

import importlib
import json
import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from math import dist, nan
from pathlib import Path, PureWindowsPath
from typing import Any
from unicodedata import normalize
from weakref import WeakKeyDictionary

from magicgui import magic_factory
from napari.layers import Image, Points
from napari.utils.notifications import show_info, show_warning

from retracker.media.image import image_size, stored_orientation, upright_position, write_image
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.formats import deeplabcut
from retracker.media.labels.formats.deeplabcut import TRACKED, TRACKED_SUMS
from retracker.media.labels.formats.napari import MOVED_PX
from retracker.media.labels.individuals import point_name
from retracker.media.labels.records import EXTRACTED_FRAME, Label, LabelFile, Provenance, folder_of
from retracker.media.labels.twins import DIFFERS
from retracker.media.sources import FrameArray
from retracker.napari.confidence import BOX_OPTIONS, THRESHOLD
from retracker.napari.labels import SHOWN, labels_of, positions_of, source_of

BEFORE = ".before"  # is added to the name of a table that is kept as it was
SIDEWAYS = (5, 6, 7, 8)  # the EXIF orientations that exchange height and width
OPPOSITE_TURNS = {6: 8, 8: 6}  # each of the others undoes itself
NO_PROJECT = (
    "Open a video from your project's folder 'videos', and its config.yaml, with napari-deeplabcut, "
    "and choose the two layers."
)

Point = tuple[str, str]  # an individual and a part
Rows = dict[str, dict[Point, Label]]  # of a table, by the folder and the name of their picture

# What each layer has saved. If it later lacks one of these points, the user has deleted it.
_saved_from: WeakKeyDictionary[Points, Rows] = WeakKeyDictionary()


@magic_factory(
    call_button="Save images and labels",
    film={"label": "video"},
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

    Labels of other frames stay, and so do a person's labels of frames that the layer has only tracked,
    and of points that it has never saved.
    Raises ValueError if the layers are not those of a project.
    """
    if film is None or keypoints is None or "root" not in film.metadata or keypoints.ndim != 3:
        raise ValueError(NO_PROJECT)
    dataset = Dataset.of(film, keypoints)
    labels = [label for label in labels_of(keypoints, film, now=()) if label.provenance in SHOWN]
    dataset.check_points(labels, keypoints.name)
    dataset.check_uncropped()
    placed = [label for label in labels if label.provenance is Provenance.PLACED]
    accepted = dataset.rows([*placed, *(label for label in labels if label.confidence >= min_confidence)])

    earlier = dataset.earlier_rows(dataset.rows(labels))
    tracked_earlier = dataset.tracked_rows(earlier)
    by_person = {picture: accepted[picture] for picture in dataset.rows(placed)}
    kept = {picture for picture, row in earlier.items() if row and picture not in tracked_earlier}
    tracked = {
        one: accepted[one] for one in sorted(accepted)[::every] if one not in by_person and one not in kept
    }
    if not by_person and not tracked:
        raise ValueError(f"{keypoints.name}: has no labels that are not in the project already.")

    still_tracked = {picture: row for picture, row in tracked_earlier.items() if picture not in by_person}
    saved = _saved_from.setdefault(keypoints, {})
    completed = {
        picture: _without(earlier[picture], saved.get(picture, {})) | by_person[picture]
        for picture in kept & by_person.keys()
    }
    dataset.save(earlier | tracked | by_person | completed, still_tracked | tracked)
    saved |= by_person
    show_info(
        f"Saved {len(by_person)} frames that you labelled or corrected, and {len(tracked)} tracked ones with "
        f"a confidence of {min_confidence:g} or more, in {dataset.folder}"
    )


@dataclass(frozen=True)
class Dataset:
    """The folder of a film below ``labeled-data``: pictures of frames, and the table of their labels."""

    folder: Path
    film: FrameArray
    table: Path  # its .h5, which DeepLabCut reads
    points: dict[Point, Point]  # as the project spells them, by their ``_point``

    @classmethod
    def of(cls, film: Image, keypoints: Points) -> Dataset:
        """Raises ValueError without a project, or if several people have labelled the film."""
        folder = Path(film.metadata["root"])
        header = _header(keypoints, folder.parent.parent / deeplabcut.CONFIG)
        tables = sorted(folder.glob(f"{deeplabcut.TABLE}_*.h5"))
        tables = tables or [folder / f"{deeplabcut.TABLE}_{header.scorer}.h5"]
        if len(tables) > 1:
            raise ValueError(f"{folder}: expected the labels of one scorer, got {tables[0].name} and others.")
        points = {_point(*pair): pair for pair in header.form_individual_bodypart_pairs()}
        return cls(folder, source_of(film), tables[0], points)

    def check_points(self, labels: list[Label], layer: str) -> None:
        """Raises ValueError for a point that the project does not have."""
        for individual, part in dict.fromkeys((label.individual, label.part) for label in labels):
            if not part:
                raise ValueError(f"{layer}: its points have no names; label them with napari-deeplabcut.")
            if _point(individual, part) not in self.points:
                raise ValueError(
                    f"{layer}: {point_name(individual, part)!r} is none of the project's bodyparts."
                )

    def check_uncropped(self) -> None:
        """Raises ValueError if the project has cropped the images, whose labels then count from the crop."""
        videos = deeplabcut.read_configuration(self.folder.parents[1] / deeplabcut.CONFIG).videos
        has_crop = any(video.crop and video.name == normalize("NFC", self.folder.name) for video in videos)
        if has_crop and any(size != self.film.size() for size in _image_sizes(self.folder)):
            raise ValueError(
                f"{self.folder}: its images are cropped, so labels of the whole video do not fit them; "
                "add a copy of the video to the project under another name, and save the labels for that."
            )

    def rows(self, labels: Iterable[Label]) -> Rows:
        """The labels that have a position. Those of the film belong to the pictures of their frames."""
        rows: Rows = {}
        digits = len(str(self.film.declared() - 1))  # as napari-deeplabcut names them
        own = normalize("NFC", self.folder.name)
        # DeepLabCut itself may have given a frame's number more digits.
        images = sorted(self.folder.glob("img*.png"))
        matches = filter(None, (EXTRACTED_FRAME.fullmatch(image.stem) for image in images))
        extracted = {int(match[1]): f"{match[0]}.png" for match in matches}
        for label in labels:
            if label.image:
                picture = f"{folder_of(label.image)}/{PureWindowsPath(label.image).name}"
            else:
                t = int(label.frame)
                picture = f"{own}/" + extracted.get(t, f"img{t:0{digits}d}.png")
            row = rows.setdefault(picture, {})
            if label.has_position:
                row[_point(label.individual, label.part)] = label
        return rows

    def earlier_rows(self, of_layer: Rows) -> Rows:
        """The project's table. Rows that napari-deeplabcut has saved from this very layer are left out."""
        labels = self._earlier_labels()
        without_pictures = self.rows(label for label in labels if not label.image)
        others = {
            one: row for one, row in without_pictures.items() if not _are_same(row, of_layer.get(one, {}))
        }
        return self.rows(label for label in labels if label.image) | others

    def tracked_rows(self, rows: Rows) -> Rows:
        """Those that are still as they were tracked. Without a readable note, all count as a person's."""
        try:
            if (self.folder / TRACKED_SUMS).exists():  # ``save`` removes it, so it is the later note
                return self._tracked_by_sums(rows)
            tracked = self.rows(deeplabcut.read_table(self.folder / TRACKED).labels)
        except OSError, ValueError, TypeError:
            return {}
        return {
            picture: row for picture, row in rows.items() if row and _are_same(row, tracked.get(picture, {}))
        }

    def save(self, rows: Rows, tracked: Rows) -> None:
        """Write the pictures that are missing, the table, and the note of its ``tracked`` rows."""
        for picture, row in sorted(rows.items()):
            frames = {int(label.frame) for label in row.values() if not label.image}
            if frames and not (path := self.folder / Path(picture).name).exists():
                write_image(path, self.film.read(list(frames))[0])
        for path in (self.table, self.table.with_suffix(".csv")):
            deeplabcut.write(path, self._labels(rows))
        if tracked:
            deeplabcut.write(self.folder / TRACKED, self._labels(tracked))
        else:  # a corrected frame lacks its unsure points, too, which ``learn`` must not take for hidden ones
            (self.folder / TRACKED).write_bytes(b"")
        (self.folder / TRACKED_SUMS).unlink(missing_ok=True)

    def _earlier_labels(self) -> list[Label]:
        """As the table stores them. Of a file that may hold further labels, a copy is kept.

        Raises ValueError if its .h5 and its .csv differ.
        """
        paths = [path for path in (self.table, self.table.with_suffix(".csv")) if path.exists()]
        files = _readable(paths)
        if not files:
            return []
        if len(files) > 1 and not _have_same_labels(*(self.rows(file.labels) for file in files.values())):
            raise ValueError(f"{self.table}: {DIFFERS}.")

        chosen = next(iter(files))
        for path in paths:
            if path not in files:
                _keep_copy(path, f"was passed over for {chosen.name}")
        if files[chosen].remark:
            _keep_copy(chosen, f"was read {files[chosen].remark}")
        return list(files[chosen].labels)

    def _labels(self, rows: Rows) -> Iterable[Label]:
        """Each picture with all points of the project. DeepLabCut is to take them all for a person's."""
        missing = Label("", nan, nan, nan)
        for picture, row in sorted(rows.items()):
            is_own = folder_of(picture) == normalize("NFC", self.folder.name)
            image = str(self.folder / Path(picture).name) if is_own else picture  # as the disk spells it
            for point in self.points | row:
                individual, part = self.points.get(point, point)
                label = row.get(point, missing)
                yield Label(part, label.frame, label.x, label.y, individual, image=image)

    def _tracked_by_sums(self, rows: Rows) -> Rows:
        """By the earlier note, which has the sum of each tracked picture's coordinates."""
        sums = dict(json.loads((self.folder / TRACKED_SUMS).read_bytes()))
        return {
            picture: row
            for picture, row in rows.items()
            if abs(positions_of(list(row.values()))[:, 1:].sum() - sums.get(Path(picture).name, nan))
            < MOVED_PX
        }


def _header(keypoints: Points, config: Path) -> Any:
    """napari-deeplabcut's account of the scorer and the points: the layer's, or else the project's."""
    metadata = keypoints.metadata
    if "header" not in metadata:
        if not config.is_file():
            raise ValueError(NO_PROJECT)
        read = importlib.import_module("napari_deeplabcut").get_config_reader(str(config))
        [(_, options, _)] = read(str(config))
        metadata = options["metadata"]
    models = importlib.import_module("napari_deeplabcut.config.models")
    return models.DLCHeaderModel.model_validate(metadata["header"])  # in a viewer, it becomes a dict


def _readable(tables: list[Path]) -> dict[Path, LabelFile]:
    """Read a table's files, but for an .h5 that only PyTables reads. Raises ValueError if none is left."""
    files = {}
    for path in tables:
        try:
            file = deeplabcut.read_table(path)
            files[path] = file._replace(labels=list(map(_as_stored, file.labels)))
        except ValueError:
            if path == tables[-1] and not files:
                raise
    return files


def _keep_copy(path: Path, cause: str) -> None:
    copy = shutil.copyfile(path, path.with_name(path.name + BEFORE))
    show_warning(f"{path.name} {cause}; {copy.name} keeps it as it was.")


def _as_stored(label: Label) -> Label:
    """In its image's stored pixels, as DeepLabCut counts; the reader has applied the EXIF orientation."""
    image = Path(label.image)
    with suppress(ValueError, OSError):  # the reader has not turned the labels of a damaged image either
        if image.is_absolute() and (stored := stored_orientation(image)):
            orientation, (height, width) = stored
            size = (width, height) if orientation in SIDEWAYS else (height, width)
            x, y = upright_position(label.x, label.y, OPPOSITE_TURNS.get(orientation, orientation), size)
            return label._replace(x=x, y=y)
    return label


def _point(individual: str | None, part: str) -> Point:
    """As the reader of tables spells it."""
    return normalize("NFC", individual or "").strip(), normalize("NFC", part).strip()


def _image_sizes(folder: Path) -> Iterator[tuple[int, int]]:
    for image in folder.glob("img*.png"):
        with suppress(ValueError, OSError):  # a damaged image must not keep labels from being saved
            yield image_size(image)


def _without(row: dict[Point, Label], other: dict[Point, Label]) -> dict[Point, Label]:
    return {point: label for point, label in row.items() if point not in other}


def _have_same_labels(rows: Rows, others: Rows) -> bool:
    return all(_are_same(rows.get(picture, {}), others.get(picture, {})) for picture in rows | others)


def _are_same(row: dict[Point, Label], other: dict[Point, Label]) -> bool:
    return row.keys() == other.keys() and all(
        dist((label.x, label.y), (other[point].x, other[point].y)) < MOVED_PX for point, label in row.items()
    )
