"""A result that DeepLabCut or SLEAP has written for a video: how it is recognised, and its tracks."""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PureWindowsPath
from typing import NamedTuple
from unicodedata import normalize

import numpy as np
import torch

from retracker.media.cropping import with_frame_size
from retracker.media.folders import is_video
from retracker.media.labels import deeplabcut_predictions, sleap_predictions
from retracker.media.labels.containers import hdf5_names
from retracker.media.labels.deeplabcut_metadata import SCORER, Metadata, Pickles
from retracker.media.labels.formats import deeplabcut, sleap
from retracker.media.labels.grid import LabelGrid
from retracker.media.labels.individuals import are_several, point_name
from retracker.media.labels.records import MISCOUNTED, StoredVideo
from retracker.media.labels.sleap_predictions import PredictedVideo, Slots, predicted_videos
from retracker.media.pandas_hdf import DEEPLABCUT_KEY, MAX_CELLS
from retracker.media.resizing import Size, format_size
from retracker.media.track_files import holds_tracks
from retracker.media.video import VideoInfo, count_frames, probe
from retracker.results import TrackResult
from retracker.study.results.slots import check_slots

# Of every position that passes the cut-off. Its own likelihood would meet the review's thresholds as a second
# cut-off, and 1 would mark it as a person's, whose jumps are never doubted.
CONFIDENCE = 0.95
MISCOUNTED_SHARE = 0.02  # these programs take a video's length from OpenCV, which may only estimate it
HEADER_BYTES = 2**16

ADDED = re.compile(r"(?:[._](?:predictions|analysis|slp|tracks|deeplabcut))+$")  # to the video's name
# Hand labels, the lengths of bones, and what training predicts for its own frames.
NO_RESULT = re.compile(r"(?:CollectedData|machinelabels|labels_(?:gt|pr)\.).*|.*(?:\.pkg|shuffle.*_skeleton)")
NO_RESULTS_IN = re.compile(r"labeled-data|training-datasets|evaluation-results.*|dlc-models.*")


class Analysis(NamedTuple):
    """One video's tracks in a file of another program."""

    file: Path
    sleap_video: PredictedVideo | None = None  # None in a file of DeepLabCut
    entry: str = ""  # what its video is called, if the file has several
    damage: str = ""  # why it cannot be measured, if that shows at once
    metadata: Metadata = Metadata()  # of DeepLabCut

    @property
    def stored(self) -> StoredVideo:
        """What the file says of its video."""
        return self.sleap_video.stored if self.sleap_video else StoredVideo()

    @property
    def num_corrected(self) -> int:
        """How many instances a person has placed in it."""
        return self.sleap_video.num_corrected if self.sleap_video else 0

    @property
    def video_names(self) -> list[str]:
        """What its video may be called, with or without the ending; the likeliest first."""
        stored = [PureWindowsPath(self.stored.path).name, self.stored.name] if self.stored.path else []
        if self.entry:
            return stored
        stem = self.file.stem
        if exported := sleap.RESULT.match(self.file.name):
            return [exported[1], *stored]
        if scorers := list(SCORER.finditer(stem)):
            return [stem[: scorer.start()] for scorer in reversed(scorers)]
        # The file's name comes first, since people rename it together with its video.
        bare = Path(ADDED.sub("", stem))
        return [stem, bare.name, *([bare.stem] if is_video(bare) else []), *stored]

    def tracks(self, video: Path | None, min_confidence: float) -> TrackResult:
        """Read all frames of the video, and hide what is less likely. Raises ValueError or OSError."""
        if self.damage:
            raise ValueError(self.damage)
        try:
            grid, slots = self.read()
            info = probe(with_frame_size(video, self.frame_size)) if video else None
            size = (info.height, info.width) if info else None
            self._check_size(size)
            num_frames = self._num_frames(grid, video, info)
            with self._naming_file():
                grid = self.metadata.in_video(grid, size, min_confidence)
                tracks = _tracks_of(grid, num_frames, min_confidence, info, size or self.frame_size)
                check_slots(tracks, slots)
            return tracks
        except ValueError as error:  # the browser app shows no paths of the server
            cause = str(error).replace(str(self.file), self.file.name)
            raise ValueError(cause.replace(str(video), video.name) if video else cause) from error

    def read(self) -> tuple[LabelGrid, Slots]:
        """Read the positions as the file has them. Raises ValueError or OSError."""
        if self.sleap_video is None:
            return deeplabcut_predictions.read_predictions(self.file), Slots.TRACKED
        return sleap_predictions.read_predictions(self.file, self.sleap_video)

    @property
    def frame_size(self) -> Size | None:
        """That of the whole frames, if the file knows it."""
        return self.metadata.size or (None if self.stored.crop else self.stored.size)

    @contextmanager
    def _naming_file(self) -> Iterator[None]:
        try:
            yield
        except ValueError as error:
            raise ValueError(f"{self.file}: {error}") from error

    def _check_size(self, size: Size | None) -> None:
        if (
            size
            and self.frame_size
            and self.frame_size != size
            and not self.metadata.is_of_resized_copy(size)
        ):
            sizes = f"{format_size(self.frame_size)}, but the video has {format_size(size)}"
            raise ValueError(f"{self.file}: was made for frames of {sizes}")

    def _num_frames(self, grid: LabelGrid, video: Path | None, info: VideoInfo | None) -> int:
        """Find the video's length: these programs leave out frames without an animal, also at the end."""
        if not grid.frames:
            raise ValueError(f"{self.file}: has no frames")
        analysed = int(max(grid.frames)) + 1
        stated = self.stored.num_frames or self.metadata.num_frames
        length = stated or analysed
        if video and info:
            is_counted = info.num_frames is not None and info.num_frames >= analysed
            length = (is_counted and info.num_frames) or count_frames(video)
            if analysed > length * (1 + MISCOUNTED_SHARE) + MISCOUNTED:
                raise ValueError(f"{self.file}: has {analysed} frames, but the video has {length}")
            if stated and max(stated, analysed) < length * (1 - MISCOUNTED_SHARE) - MISCOUNTED:
                raise ValueError(f"{self.file}: was made for {stated} frames, but the video has {length}")
        length = max(length, analysed)
        if length * len(grid.points) > MAX_CELLS:
            raise ValueError(f"{self.file}: has too many positions: {len(grid.points)} in {length} frames")
        return length


def analyses_in(folder: Path) -> list[Analysis]:
    """List those of the files in one folder, without labels and without what ReTracker has exported."""
    if any(NO_RESULTS_IN.fullmatch(name) for name in folder.parts[-4:]):
        return []
    files = list(folder.glob("[!.]*"))
    tables = [file for file in files if file.suffix.lower() in (".csv", ".h5", ".slp")]
    results = [file for file in tables if not (NO_RESULT.fullmatch(file.stem) or _is_export(file))]
    pickles = Pickles(files)
    return [analysis for file in results if file.is_file() for analysis in _analyses_of(file, pickles)]


def _is_export(file: Path) -> bool:
    arrays = file.with_name(f"{file.stem.removesuffix('_deeplabcut')}.npz")
    with suppress(OSError, ValueError):
        return arrays.is_file() and holds_tracks(arrays)
    return file.stem.removesuffix("_deeplabcut").endswith("_tracks")


def _analyses_of(file: Path, pickles: Pickles) -> list[Analysis]:
    """A file that is named like a result counts even if it is damaged. Any other must look like one."""
    is_of_sleap = file.suffix.lower() == ".slp" or file.stem.endswith(".analysis")
    is_result = is_of_sleap or bool(deeplabcut.RESULT.match(file.name))
    try:
        names = hdf5_names(file)
        if file.suffix.lower() != ".csv" and not names:
            raise ValueError(f"{file}: is empty, or is no HDF5 file")
        if is_of_sleap or {"tracks", "node_names"} <= names:
            return _of_sleap(file)
        if not _is_of_deeplabcut(file, names):
            raise ValueError(f"{file}: is no table of DeepLabCut's predictions")
        is_result = True
        return [Analysis(file, metadata=pickles.of(file))]
    except (ValueError, OSError) as error:
        return [Analysis(file, damage=str(error).replace(f"{file.parent}{os.sep}", ""))] if is_result else []


def _of_sleap(file: Path) -> list[Analysis]:
    videos = predicted_videos(file)
    if len(videos) == 1:
        return [Analysis(file, videos[0])]
    return [Analysis(file, video, f"{video.number:03}_{video.stored.name}") for video in videos]


def _is_of_deeplabcut(file: Path, names: set[str]) -> bool:
    """``names`` are those at the top of an .h5. People keep other tables of pandas, too."""
    if names:
        return DEEPLABCUT_KEY in names or (
            "PYTABLES_FORMAT_VERSION" in names and bool(SCORER.search(file.stem))
        )
    with file.open("rb") as table:
        top = table.read(HEADER_BYTES).replace(b"\0", b"").lower()  # as of UTF-16
    return all(word in top for word in (b"bodyparts", b"coords", b"likelihood"))


def _tracks_of(
    grid: LabelGrid, num_frames: int, min_confidence: float, info: VideoInfo | None, size: Size | None
) -> TrackResult:
    # A position without a score is a person's, or is interpolated. SLEAP's scores have single precision.
    is_unlikely = grid.confidence.astype(np.float32) < np.float32(min_confidence)
    xy = np.full((num_frames, len(grid.points), 2), np.nan, np.float32)
    xy[np.array(grid.frames, int)] = np.where(is_unlikely[..., None], np.nan, grid.xy)
    visible = np.isfinite(xy).all(-1)
    xy[~visible] = np.nan

    individuals = tuple(normalize("NFC", point.individual or "") for point in grid.points)
    parts = tuple(normalize("NFC", point.part) for point in grid.points)
    return TrackResult(
        tracks=torch.from_numpy(xy),
        visible=torch.from_numpy(visible),
        confidence=CONFIDENCE * torch.from_numpy(visible),
        size=size,
        pixel_aspect=float(info.pixel_aspect) if info else 1.0,
        fps=info.capture_fps if info else None,
        names=tuple(map(point_name, individuals, parts, strict=True)) if are_several(individuals) else parts,
        individuals=individuals,
        parts=parts,
    )
