"""Proposed frames as a project of DeepLabCut, in which people correct a detector's guesses."""

import csv
from collections.abc import Sequence
from pathlib import Path

import yaml

from retracker.detection.detector import Detector
from retracker.media.files import replacing, write_text
from retracker.media.image import write_image
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.deeplabcut import CONFIG, LABELED_DATA
from retracker.media.sources import FrameSource
from retracker.media.track_formats import SCORER
from retracker.types import VideoTracks


def write_frames(
    folder: Path, source: FrameSource, result: VideoTracks, frames: Sequence[int], detector: Detector
) -> None:
    """A folder of ``labeled-data``: a picture of each frame, and a table with the points that are visible."""
    folder.mkdir(parents=True)
    headings = {"scorer": [SCORER] * len(detector.names)}
    if detector.num_animals > 1:
        headings["individuals"] = [animal for animal in animals_of(detector) for _ in detector.parts]
    headings["bodyparts"] = list(detector.parts) * detector.num_animals
    rows: list[list] = [
        [title, "", "", *(name for name in names for _ in "xy")] for title, names in headings.items()
    ]
    rows.append(["coords", "", "", *"xy" * len(detector.names)])

    for t in frames:
        picture = f"img{t:0{len(str(len(result.tracks)))}}.png"
        write_image(folder / picture, source.read([t])[0])
        guesses = zip((result.tracks[t] - PIXEL_CENTRE).tolist(), result.visible[t], strict=True)
        rows.append(
            [
                LABELED_DATA,
                folder.name,
                picture,
                *(f"{x:.2f}" if shown else "" for xy, shown in guesses for x in xy),
            ]
        )
    with (
        replacing(folder / f"CollectedData_{SCORER}.csv") as partial,
        partial.open("w", newline="", encoding="utf-8") as file,
    ):
        csv.writer(file).writerows(rows)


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


def animals_of(detector: Detector) -> list[str]:
    first = detector.parts[0]
    return [name.removesuffix(first)[:-1] for name in detector.names[:: len(detector.parts)]]
