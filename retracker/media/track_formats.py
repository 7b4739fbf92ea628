"""The file formats of tracks: one table for the command line, ``TrackResult.save`` and the demo."""

import importlib.util
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType

import torch

from retracker.media import compositing
from retracker.media.files import write_text
from retracker.media.labels.formats import FORMATS
from retracker.media.labels.formats.arrays import predictions_of
from retracker.media.labels.records import Export, StoredVideo
from retracker.media.track_files import frame_numbers, write_tracks_csv, write_tracks_npz
from retracker.types import VideoTracks

_EXPORTS = (
    Export("npz", ".npz", "NumPy arrays"),
    Export("csv", ".csv", "table (CSV, for Excel)"),
    *(export for one in FORMATS for export in one.exports),
    Export("aftereffects", "_aftereffects.txt", "After Effects keyframes"),
    Export("jsx", ".jsx", "After Effects script"),
    Export("nuke", ".nk", "Nuke"),
    Export("3dequalizer", "_3de.txt", "3DEqualizer"),
    Export("blender", "_blender.py", "Blender"),
    Export("mp4", ".mp4", "video with the tracks (MP4)"),
    Export("rrd", ".rrd", "rerun", package=("rerun", "rerun-sdk")),
    Export("colmap", "_colmap", "COLMAP", package=("pycolmap", "pycolmap")),
    Export("review", "_review.csv", "list of doubtful stretches"),
)
TRACK_FORMATS = MappingProxyType({export.kind: export for export in _EXPORTS})
WITH_VIDEO = ("mp4", "rrd", "colmap")  # formats that also hold the frames
FOLDERS = ("colmap",)  # formats that are a folder of files
_TEXTS: dict[str, Callable[[VideoTracks, str], str]] = {  # given the video's name
    "aftereffects": compositing.after_effects,
    "jsx": compositing.after_effects_script,
    "nuke": compositing.nuke,
    "3dequalizer": compositing.equalizer,
    "blender": compositing.blender,
}
_LABEL_WRITERS: dict[str, Callable[..., None]] = {
    export.kind: one.write for one in FORMATS for export in one.exports if one.write
}


def is_installed(kind: str) -> bool:
    """Whether the package that a format needs, if any, is installed."""
    package = TRACK_FORMATS[kind].package
    return package is None or importlib.util.find_spec(package[0]) is not None


def check_installed(kind: str) -> None:
    if (package := TRACK_FORMATS[kind].package) and not is_installed(kind):
        raise ValueError(f"--save {kind}: needs the package {package[1]} (pip install {package[1]})")


def is_stored(path: Path, kind: str) -> bool:
    """Whether there is a file at this path, or a folder if the format is one."""
    return path.is_dir() if kind in FOLDERS else path.is_file()


def write_tracks(
    path: Path, result: VideoTracks, kind: str, video: str = "", num_bytes: int | None = None
) -> None:
    """Write a format that holds no frames. Raises ValueError if the result lacks what it needs."""
    if kind == "npz":
        write_tracks_npz(path, result, video, num_bytes)
    elif kind == "csv":
        write_tracks_csv(path, result)
    elif kind in _LABEL_WRITERS:
        skeleton = {"edges": result.edges} if TRACK_FORMATS[kind].has_skeleton else {}
        images = {}
        if TRACK_FORMATS[kind].has_images:
            result = _only_searched(result) if result.is_stills else result
            images = {"images": result.images or ()}
        labels = predictions_of(result, StoredVideo.at(video, result.size))
        _LABEL_WRITERS[kind](path, labels, **skeleton, **images)
    else:
        write_text(path, _TEXTS[kind](result, video) + "\n")


def _only_searched(result: VideoTracks) -> VideoTracks:
    """Leave out the stills that were not searched. SLEAP shows no image if it cannot read the first."""
    rows = (result.confidence > 0).any(1).nonzero()[:, 0].tolist()
    frames = frame_numbers(result)
    images = result.images and tuple(result.images[frames[row]] for row in rows)
    kept = {name: getattr(result, name)[rows] for name in ("tracks", "visible", "confidence")}
    return replace(result, **kept, reason=None, frames=None, images=images)


def only_confident(result: VideoTracks, min_confidence: float | int) -> VideoTracks:
    """The result with NaN for positions that are hidden or less confident. A threshold of 0 keeps all."""
    if not 0 <= min_confidence <= 1:
        raise ValueError(f"min_confidence: expected a number from 0 to 1, got {min_confidence:g}")
    if min_confidence == 0:
        return result
    kept = result.visible & (result.confidence >= min_confidence)
    return replace(result, tracks=result.tracks.where(kept[..., None], torch.nan))
