"""The file formats of tracks: one table for the command line, ``TrackResult.save`` and the demo."""

import csv
import importlib
import importlib.util
from collections.abc import Callable
from dataclasses import replace
from math import isnan
from pathlib import Path
from types import MappingProxyType
from typing import NamedTuple

import numpy as np
import torch

from retracker.media import compositing
from retracker.media.files import replacing, write_text
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.track_files import distinct_names, frame_numbers, write_tracks_csv, write_tracks_npz
from retracker.types import VideoTracks

MAX_ROWS = 10**8  # of a DeepLabCut file: more than a month of video
SCORER = "retracker"  # the annotator, in DeepLabCut's files


class TrackFormat(NamedTuple):
    ending: str  # of the file's name
    title: str  # in the demo's menu
    text: Callable[[VideoTracks, str], str] | None = None  # of a text format, given the video's name


TRACK_FORMATS = MappingProxyType(
    {
        "npz": TrackFormat(".npz", "NumPy arrays"),
        "csv": TrackFormat(".csv", "table (CSV, for Excel)"),
        "deeplabcut": TrackFormat("_deeplabcut.csv", "DeepLabCut"),
        "slp": TrackFormat(".slp", "SLEAP"),
        "aftereffects": TrackFormat(
            "_aftereffects.txt", "After Effects keyframes", compositing.after_effects
        ),
        "jsx": TrackFormat(".jsx", "After Effects script", compositing.after_effects_script),
        "nuke": TrackFormat(".nk", "Nuke", compositing.nuke),
        "3dequalizer": TrackFormat("_3de.txt", "3DEqualizer", compositing.equalizer),
        "blender": TrackFormat("_blender.py", "Blender", compositing.blender),
        "mp4": TrackFormat(".mp4", "film with the tracks (MP4)"),
        "rrd": TrackFormat(".rrd", "rerun"),
        "review": TrackFormat("_review.csv", "list of doubtful stretches"),
    }
)
WITH_VIDEO = ("mp4", "rrd")  # formats that also hold the frames
PACKAGES = {"slp": ("sleap_io", "sleap-io"), "rrd": ("rerun", "rerun-sdk")}  # optional: module, name on PyPI


def is_installed(kind: str) -> bool:
    """Whether the package that a format needs, if any, is installed."""
    return kind not in PACKAGES or importlib.util.find_spec(PACKAGES[kind][0]) is not None


def check_installed(kind: str) -> None:
    if not is_installed(kind):
        _, package = PACKAGES[kind]
        raise ValueError(f"--save {kind}: needs the package {package} (pip install {package})")


def write_tracks(path: Path, result: VideoTracks, kind: str, video: str = "") -> None:
    """Write a format that holds no frames. Raises ValueError if the result lacks what it needs."""
    if kind == "npz":
        write_tracks_npz(path, result, video)
    elif kind == "csv":
        write_tracks_csv(path, result)
    elif kind == "deeplabcut":
        _write_deeplabcut(path, result)
    elif kind == "slp":
        _write_sleap(path, result, video)
    else:
        text = TRACK_FORMATS[kind].text
        assert text is not None, f"{kind} needs frames"
        write_text(path, text(result, video) + "\n")


def only_confident(result: VideoTracks, min_confidence: float | int) -> VideoTracks:
    """The result with NaN for positions that are hidden or less confident. A threshold of 0 keeps all."""
    if not 0 <= min_confidence <= 1:
        raise ValueError(f"min_confidence: expected a number from 0 to 1, got {min_confidence:g}")
    if min_confidence == 0:
        return result
    kept = result.visible & (result.confidence >= min_confidence)
    return replace(result, tracks=result.tracks.where(kept[..., None], torch.nan))


def _write_deeplabcut(path: Path, result: VideoTracks) -> None:
    """Three columns (x, y, likelihood) per point, under DeepLabCut's three headings.

    Its readers take row k for frame k, so frames that were not tracked get a row without positions.
    """
    frames = frame_numbers(result)
    if frames and not 0 <= min(frames) <= max(frames) < MAX_ROWS:
        raise ValueError(f"expected frames from 0 to {MAX_ROWS - 1}, got {min(frames)} to {max(frames)}")
    names = [name for name in distinct_names(result) for _ in range(3)]
    cells = np.dstack([result.tracks - PIXEL_CENTRE, result.confidence])  # T N 3
    cells_of_frame = dict(zip(frames, cells, strict=True))
    not_tracked = ["", "", 0.0] * result.tracks.shape[1]
    with replacing(path) as partial, partial.open("w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file)
        writer.writerow(["scorer", *[SCORER] * len(names)])
        writer.writerow(["bodyparts", *names])
        writer.writerow(["coords", *["x", "y", "likelihood"] * result.tracks.shape[1]])
        for frame in range(max(frames, default=-1) + 1):
            if frame in cells_of_frame:
                writer.writerow(
                    [frame, *("" if isnan(cell) else cell for cell in cells_of_frame[frame].flat)]
                )
            else:
                writer.writerow([frame, *not_tracked])


def _write_sleap(path: Path, result: VideoTracks, video: str) -> None:
    """One predicted instance in each frame, whose nodes are the points; hidden ones are missing."""
    sleap = importlib.import_module("sleap_io")
    skeleton = sleap.Skeleton(distinct_names(result))
    film, animal = sleap.Video(video, open_backend=False), sleap.Track("animal")
    frames = frame_numbers(result)
    xy = np.where(result.visible[..., None], result.tracks.double() - PIXEL_CENTRE, np.nan)
    labelled = []
    for frame, points, scores in zip(frames, xy, result.confidence.double().numpy(), strict=True):
        instance = sleap.PredictedInstance.from_numpy(
            points, skeleton, point_scores=scores, score=float(scores.mean()), track=animal
        )
        labelled.append(sleap.LabeledFrame(video=film, frame_idx=frame, instances=[instance]))
    labels = sleap.Labels(labelled, videos=[film], skeletons=[skeleton], tracks=[animal])
    with replacing(path) as partial:
        sleap.save_slp(labels, str(partial), verbose=False)
