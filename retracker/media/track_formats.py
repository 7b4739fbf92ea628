"""All files that hold tracks alone: one table for the command line, ``TrackResult.save`` and the page."""

import importlib
import importlib.util
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType

import numpy as np

from retracker.media.compositing import (
    write_after_effects,
    write_after_effects_script,
    write_blender,
    write_equalizer,
    write_nuke,
)
from retracker.media.files import replacing
from retracker.media.track_files import (
    distinct_names,
    write_tracks_csv,
    write_tracks_deeplabcut,
    write_tracks_npz,
)
from retracker.types import TrackResult

PIXEL_CENTRE = 0.5  # of the upper-left pixel, which SLEAP calls (0, 0)


def check_sleap() -> None:
    """Raise ValueError if the package is not installed."""
    if importlib.util.find_spec("sleap_io") is None:
        raise ValueError("--save slp: needs the package sleap-io (pip install sleap-io)")


def write_sleap(path: Path, result: TrackResult, video: str) -> None:
    """One predicted instance in each frame, whose nodes are the points; hidden ones are missing."""
    check_sleap()
    sleap = importlib.import_module("sleap_io")
    skeleton = sleap.Skeleton(distinct_names(result))
    film, animal = sleap.Video(video, open_backend=False), sleap.Track("animal")
    frames = range(len(result.tracks)) if result.frames is None else result.frames.tolist()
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


@dataclass(frozen=True, kw_only=True)
class TrackFormat:
    """A kind of file."""

    ending: str  # of its name
    title: str  # for people who choose one
    write: Callable[[Path, TrackResult, str], None]  # the last is the video's name
    package: str = "retracker"  # which has to be installed


TRACK_FORMATS: MappingProxyType[str, TrackFormat] = MappingProxyType(
    {
        "npz": TrackFormat(
            ending=".npz",
            title="NumPy arrays",
            write=lambda path, result, video: write_tracks_npz(path, result, result.queries, video),
        ),
        "csv": TrackFormat(
            ending=".csv", title="table (CSV)", write=lambda path, result, _: write_tracks_csv(path, result)
        ),
        "deeplabcut": TrackFormat(
            ending="_deeplabcut.csv",
            title="DeepLabCut",
            write=lambda path, result, _: write_tracks_deeplabcut(path, result),
        ),
        "slp": TrackFormat(ending=".slp", title="SLEAP", write=write_sleap, package="sleap_io"),
        "aftereffects": TrackFormat(
            ending="_aftereffects.txt", title="After Effects keyframes", write=write_after_effects
        ),
        "jsx": TrackFormat(ending=".jsx", title="After Effects script", write=write_after_effects_script),
        "nuke": TrackFormat(ending=".nk", title="Nuke", write=write_nuke),
        "3dequalizer": TrackFormat(ending="_3de.txt", title="3DEqualizer", write=write_equalizer),
        "blender": TrackFormat(ending="_blender.py", title="Blender", write=write_blender),
    }
)


def write_tracks(path: Path, result: TrackResult, kind: str, video: str = "") -> None:
    """Write one of ``TRACK_FORMATS``. Raises ValueError for another, or if the result lacks what it needs."""
    if kind not in TRACK_FORMATS:
        raise ValueError(f"expected one of {', '.join(TRACK_FORMATS)}, got {kind!r}")
    TRACK_FORMATS[kind].write(path, result, video)
