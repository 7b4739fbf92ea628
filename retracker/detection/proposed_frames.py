"""Proposed frames as a project of DeepLabCut, in which people correct a detector's guesses."""

from collections.abc import Sequence
from pathlib import Path

from retracker.detection.detector import Detector
from retracker.media.image import write_image
from retracker.media.labels.formats import deeplabcut
from retracker.media.labels.records import Label, Provenance
from retracker.media.sources import FrameSource
from retracker.types import VideoTracks


def write_frames(
    folder: Path, source: FrameSource, result: VideoTracks, frames: Sequence[int], detector: Detector
) -> None:
    """A folder of ``labeled-data``: a picture of each frame, and a table with the points that are visible."""
    folder.mkdir(parents=True)
    labels = []
    for t in frames:
        picture = folder / f"img{t:0{len(str(len(result.tracks)))}}.png"
        write_image(picture, source.read([t])[0])
        positions = result.tracks[t].double().numpy().round(2).tolist()
        for (individual, part), (x, y), is_visible in zip(
            detector.points, positions, result.visible[t], strict=True
        ):
            provenance = Provenance.PLACED if is_visible else Provenance.HIDDEN  # the user is to check each
            labels.append(Label(part, t, x, y, individual, provenance, image=str(picture)))
    for ending in (".csv", ".h5"):  # napari-deeplabcut opens only the latter
        deeplabcut.write(folder / f"{deeplabcut.TABLE}_{deeplabcut.SCORER}{ending}", labels)
    deeplabcut.write(folder / deeplabcut.TRACKED, labels)  # by which ``learn`` tells guesses from corrections
