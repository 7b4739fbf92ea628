"""People's labels and the frames that they lie in, written as a project of DeepLabCut."""

from collections.abc import Sequence
from math import nan
from pathlib import Path

from retracker.media.image import write_image
from retracker.media.labels.deeplabcut_config import write_configuration
from retracker.media.labels.formats import deeplabcut
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import Edges, Label, Provenance, StoredVideo
from retracker.media.video import iterate_frames

# Not deeplabcut.SCORER, which marks tables of guesses: their empty cells do not count as hidden.
SCORER = "user"
VIDEOS = "videos"  # the folder of a project in which DeepLabCut keeps them

Points = Sequence[tuple[str, str]]  # the individual and the part of each


def write_labelled_frames(
    folder: Path, video: Path, num_frames: int, labels: Sequence[Label], points: Points
) -> None:
    """Write a folder of ``labeled-data``: an image of each labelled frame, and a table of all the points."""
    by_cell = {(int(label.frame), label.individual, label.part): label for label in labels}
    num_digits = len(str(num_frames))
    cells = []
    for t, frame in iterate_frames(video, {int(label.frame) for label in labels}):
        image = folder / f"img{t:0{num_digits}}.png"
        write_image(image, frame)
        for individual, part in points:
            empty = Label(part, t, nan, nan, individual, Provenance.HIDDEN)
            label = by_cell.get((t, individual, part), empty)
            cells.append(label._replace(image=str(image), video=StoredVideo()))
    for ending in (".csv", ".h5"):
        deeplabcut.write(folder / f"{deeplabcut.TABLE}_{SCORER}{ending}", cells)


def write_portable_configuration(
    project: Path, videos: Sequence[StoredVideo], points: Points, edges: Edges
) -> None:
    """Write ``config.yaml`` without the project's path, which DeepLabCut fills in when it opens the file."""
    of_animals = [(individual, part) for individual, part in points if individual != NO_ANIMAL]
    individuals = list(dict.fromkeys(individual for individual, _ in of_animals))
    parts = list(dict.fromkeys(part for _, part in of_animals))
    landmarks = [part for individual, part in points if individual == NO_ANIMAL]
    write_configuration(project, videos, individuals, parts, landmarks, edges, scorer=SCORER)
