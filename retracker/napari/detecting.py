"""Layers for a detector: their labels as projects to learn from, and its points as the table of a result."""

import json
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from tempfile import mkdtemp

import numpy as np
import pandas as pd
from napari.layers import Image

from retracker.detection.detector import Detector
from retracker.detection.proposed_frames import points_of, write_labels
from retracker.detection.spreading import REACH, stretches
from retracker.media.files import write_text
from retracker.media.folders import is_video
from retracker.media.image import write_image
from retracker.media.labels.deeplabcut import CONFIG, LABELED_DATA
from retracker.media.labels.records import NO_ANIMAL, point_name
from retracker.media.sources import FrameArray
from retracker.napari.point_tables import POSITION, as_tracked, frames_of, table_of_tracks
from retracker.napari.tracking import LayerFrames, to_xy
from retracker.types import Tracks

MAX_NAME = 40  # characters of a layer's name that name its folder


def source_of(film: Image) -> FrameArray:
    return FrameArray(LayerFrames(frames_of(film)))


def write_projects(folder: Path, film: Image, labels: pd.DataFrame, stop: Callable[[], bool]) -> list[Path]:
    """Projects of DeepLabCut with a film's ``labels_by_people``, in new folders below this one.

    The tracker labels the frames around them, so it needs their video. Where the film has no file, each
    stretch of such frames is the video of a project. Raises InterruptedError once ``stop`` returns True.
    """
    source = source_of(film)
    file = Path(film.source.path or "")
    has_file = is_video(file) and file.is_file()
    is_stills = bool(film.metadata.get("paths"))  # frames that DeepLabCut extracted have no neighbours
    name = file.stem if has_file else re.sub(r"\W+", "_", film.name)[:MAX_NAME] or "film"
    points = pd.MultiIndex.from_frame(labels[["animal", "part"]]).unique()
    xy = {
        int(t): rows.set_index(["animal", "part"]).reindex(points)[["x", "y"]].to_numpy(float)
        for t, rows in labels.groupby("frame")
    }
    clips: Iterable = (
        [list(xy)] if has_file or is_stills else stretches(list(xy), source.declared(), REACH, 0)
    )

    projects = []
    for frames in clips:
        project = Path(mkdtemp(dir=folder))
        pictures = project / LABELED_DATA / name
        pictures.mkdir(parents=True)
        for t in frames:
            if stop():
                raise InterruptedError
            write_image(pictures / f"img{t}.png", source.read([t])[0])
        write_labels(pictures, {f"img{t}.png": xy[t] for t in frames if t in xy}, list(points))
        if not is_stills:
            video = file.absolute() if has_file else pictures
            config: dict = {"video_sets": {str(video): {}}}
            write_text(project / CONFIG, json.dumps(config, ensure_ascii=False))  # JSON is YAML
        projects.append(project)
    return projects


def with_labels(detector: Detector, labels: pd.DataFrame) -> tuple[Detector, pd.DataFrame]:
    """The detector with these keyframes, and their rows in a result. Raises ValueError for unknown names."""
    labels = labels[labels["animal"] != NO_ANIMAL]  # a detector never has these
    known = dict(zip(points_of(detector), detector.names, strict=True))
    names = [
        known.get((animal, part), point_name(animal, part, detector.num_animals))
        for animal, part in zip(labels["animal"], labels["part"], strict=True)
    ]
    positions = labels[POSITION].to_numpy(float)
    detector = detector.with_keyframes(np.column_stack([positions[:, 0], to_xy(positions).numpy()]), names)
    rows = _points(detector).iloc[detector.keyframes[:, 0].long().numpy()]
    rows = rows.assign(**{axis: labels[axis].to_numpy() for axis in POSITION})
    return detector, as_tracked(rows.assign(visible=True, confidence=1.0, keyframe=True))


def table_of_detections(found: Tracks, detector: Detector, keyframes: pd.DataFrame) -> pd.DataFrame:
    """The rows of a result, in which the keyframes stay exactly as they were given."""
    table = table_of_tracks(found, range(len(found.tracks)), _points(detector).assign(frame=-1))
    table = pd.concat([keyframes, table]).drop_duplicates(["frame", "track"])
    return table.astype({"frame": int}).sort_values(["frame", "track"], ignore_index=True)


def _points(detector: Detector) -> pd.DataFrame:
    """A row for each point, with the features by which napari-deeplabcut names it."""
    table = pd.DataFrame(points_of(detector), columns=["id", "label"])
    return table.assign(likelihood=1.0, track=table.index)
