"""SLEAP's predictions for a whole video, as arrays: it has too many positions for an object each."""

from collections.abc import Sequence
from enum import Enum, auto
from itertools import product
from pathlib import Path
from typing import NamedTuple
from unicodedata import normalize

import h5py
import numpy as np
from jaxtyping import Bool, Float, Int

from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.containers import DAMAGED, hdf5_names, optional
from retracker.media.labels.formats.sleap import (
    PACKAGE,
    node_columns,
    read_analysis,
    stored_video,
    table_reader,
)
from retracker.media.labels.grid import LabelGrid
from retracker.media.labels.records import StoredVideo
from retracker.media.labels.summaries import refuse_summary
from retracker.media.pandas_hdf import MAX_CELLS
from retracker.media.text_tables import open_sheet
from retracker.media.track_files import distinct

PREDICTED = 1  # the type of an instance that no person has made
CENTRED_FORMAT = 1.1  # before this version of .slp, (0, 0) is the corner of the first pixel
NO_TRACK = "no track"  # the animal of the instances that were left over beside the tracks
MAX_CROWDED_SHARE = 0.1  # of the frames of a single animal may have a second, false instance
# Each track gets a cell for every node and frame, so many short ones would fill the memory with empty cells.
MAX_TRACKS_OF_ANIMAL, MAX_CELLS_OF_FRAGMENTS = 10, 2 * 10**7


class PredictedVideo(NamedTuple):
    """A video in a file of SLEAP."""

    stored: StoredVideo = StoredVideo()
    number: int = 0  # among the videos of a .slp
    rows: range = range(0)  # of its table of frames, which hold those of this video
    num_analysed: int = 0  # frames; 0 if that is not known
    num_corrected: int = 0  # instances that a person has placed
    lacks_tracks: bool = False  # its .slp has none


class Slots(Enum):
    """What a file itself says of the animals in its slots."""

    TRACKED = auto()  # it has tracks, or shows that it has only one animal
    UNKNOWN = auto()  # it is an export whose slots may hold any animal in each frame


class Instances(NamedTuple):
    """The animals that were found in a video, in any order."""

    frames: Int[np.ndarray, " I"]
    tracks: Int[np.ndarray, " I"]  # -1 for none
    xy: Float[np.ndarray, "I P 2"]
    scores: Float[np.ndarray, "I P"]  # NaN for what a person has placed


def predicted_videos(path: Path) -> list[PredictedVideo]:
    """List the videos that a file has tracks of; none for labels. Raises ValueError if it is damaged."""
    if "videos_json" not in hdf5_names(path):
        return [_analysed_video(path)]
    try:
        with h5py.File(path, "r") as file:
            frames = file["frames"][()]
            is_predicted = file["instances"]["instance_type"] == PREDICTED
            lacks_tracks = bool((file["instances"]["track"] < 0).all())
        tracked = _tracked_videos(frames, is_predicted)
    except DAMAGED as error:
        raise _damaged(path, error) from error
    if not tracked:
        if len(is_predicted) and not is_predicted.all():
            return []
        raise ValueError(f"{path}: has no predictions in successive frames")
    slp = optional(PACKAGE, path, "SLEAP", "io.slp")
    try:
        videos = slp.read_videos(str(path), open_backend=False)
        return [
            one._replace(stored=stored_video(videos[one.number])[0], lacks_tracks=lacks_tracks)
            for one in tracked
        ]
    except DAMAGED as error:
        raise _damaged(path, error) from error


def read_predictions(path: Path, video: PredictedVideo) -> tuple[LabelGrid, Slots]:
    """Read one of these videos. Raises ValueError if the file is damaged, or does not tell animals apart."""
    if path.suffix.lower() == ".csv":
        instances, names, nodes = _read_csv(path)
        slots = Slots.TRACKED if names else Slots.UNKNOWN
    else:
        is_project = "videos_json" in hdf5_names(path)
        try:
            instances, names, nodes = _read_slp(path, video) if is_project else _read_h5(path)
            slots = Slots.TRACKED if is_project else _slots_of(path, instances, names)
        except DAMAGED as error:
            raise _damaged(path, error) from error
    has_position = np.isfinite(instances.xy).all(-1)
    if not (instances.scores[has_position] > 0).any():  # sleap-io writes 0 for scores that it was not given
        instances = instances._replace(scores=np.full_like(instances.scores, np.nan))
    instances = Instances(*(field[has_position.any(1)] for field in instances))
    _check_tracks(path, instances)
    if slots is Slots.UNKNOWN and not _is_crowded(instances):  # as in the .slp, it is one animal
        instances = instances._replace(tracks=instances.tracks.clip(max=0))
    return _by_track(instances, names, nodes, video.stored), slots


def _damaged(path: Path, error: Exception) -> ValueError:
    return ValueError(f"{path}: cannot be read as a file of SLEAP ({error})")


def _analysed_video(path: Path) -> PredictedVideo:
    names = hdf5_names(path)
    if "video_path" not in names:
        return PredictedVideo()
    try:
        with h5py.File(path, "r") as file:
            stored = file["video_path"][()]
            video = StoredVideo.at(stored.decode()) if isinstance(stored, bytes) else StoredVideo()
            if not {"track_occupancy", "instance_scores", "track_names"} <= names:
                return PredictedVideo(video)
            is_occupied = _array_of(file["track_occupancy"]) > 0
            num_predicted = int(np.isfinite(_array_of(file["instance_scores"])).sum())  # a person's has none
            num_frames = is_occupied.size // max(1, len(file["track_names"]))
    except DAMAGED as error:
        raise _damaged(path, error) from error
    num_corrected = max(0, int(is_occupied.sum()) - num_predicted) if num_predicted else 0
    return PredictedVideo(video, num_analysed=num_frames, num_corrected=num_corrected)


def _array_of(dataset: h5py.Dataset) -> np.ndarray:
    if dataset.size > MAX_CELLS:
        raise ValueError(f"its array of the shape {dataset.shape} is too large")
    return dataset[()]


def _tracked_videos(frames: np.ndarray, is_predicted: Bool[np.ndarray, " I"]) -> list[PredictedVideo]:
    """Find the videos with predictions in mostly successive frames. Frames for labelling are scattered."""
    so_far = np.append(0, is_predicted.cumsum())
    starts, ends = (frames[name].astype(int) for name in ("instance_id_start", "instance_id_end"))
    num_predicted = so_far[ends] - so_far[starts]
    num_instances = ends - starts
    order = frames["video"].argsort(kind="stable")
    videos, firsts = np.unique(frames["video"][order], return_index=True)
    tracked = []
    for video, rows in zip(videos.tolist(), np.split(order, firsts)[1:], strict=True):
        # Corrections may have replaced any number of the predictions that lie between two others.
        predicted = frames["frame_idx"][rows[num_predicted[rows] > 0]].astype(int)
        if not len(predicted):
            continue
        filled = np.sort(frames["frame_idx"][rows[num_instances[rows] > 0]].astype(int))
        within = filled[(filled >= predicted.min()) & (filled <= predicted.max())]
        if (num_successive := int((np.diff(within) == 1).sum())) > len(filled) / 2:
            own = range(rows[0], rows[-1] + 1)
            num_corrected = int(num_instances[rows].sum() - num_predicted[rows].sum())
            tracked.append(PredictedVideo(StoredVideo(), video, own, num_successive + 1, num_corrected))
    return tracked


def _read_slp(path: Path, video: PredictedVideo) -> tuple[Instances, list[str], list[str]]:
    """sleap-io reads the names. It would make an object of each instance, and of those of all videos."""
    slp = optional(PACKAGE, path, "SLEAP", "io.slp")
    names = [track.name for track in slp.read_tracks(str(path))]
    skeletons = slp.read_skeletons(str(path))
    with h5py.File(path, "r") as file:
        frames = file["frames"][video.rows.start : video.rows.stop]
        frames = frames[frames["video"] == video.number]
        starts = frames["instance_id_start"].astype(int)
        counts = frames["instance_id_end"].astype(int) - starts
        if counts.sum() > len(file["instances"]):
            raise ValueError("its frames have more instances than it holds")
        ids = np.arange(counts.sum()) + np.repeat(starts - counts.cumsum() + counts, counts)
        stored = _rows_of(file["instances"], ids)
        if len(np.unique(stored["skeleton"])) > 1:
            raise ValueError("its animals have different skeletons")
        nodes = skeletons[stored["skeleton"][0]].node_names
        xy, scores = _points_of(file, stored, len(nodes))

    tracks = stored["track"].astype(int)
    if tracks.max() >= len(names):
        raise ValueError("an instance has a track that is not listed")
    instances = Instances(np.repeat(frames["frame_idx"].astype(int), counts), tracks, xy, scores)
    is_corrected = np.isin(ids, stored["from_predicted"][stored["instance_type"] != PREDICTED])
    return Instances(*(field[~is_corrected] for field in instances)), names, nodes


def _points_of(
    file: h5py.File, instances: np.ndarray, num_nodes: int
) -> tuple[Float[np.ndarray, "I P 2"], Float[np.ndarray, "I P"]]:
    ids = instances["point_id_start"].astype(int)[:, None] + np.arange(num_nodes)
    is_predicted = instances["instance_type"] == PREDICTED
    xy = np.full((*ids.shape, 2), np.nan)
    scores = np.full(ids.shape, np.nan)
    for table, is_in_table in (("pred_points", is_predicted), ("points", ~is_predicted)):
        if not is_in_table.any():
            continue
        points = _rows_of(file[table], ids[is_in_table])
        xy[is_in_table] = np.where(
            points["visible"][..., None], np.dstack([points["x"], points["y"]]), np.nan
        )
        if table == "pred_points":
            scores[is_in_table] = points["score"]
    is_centred = file["metadata"].attrs["format_id"] >= CENTRED_FORMAT
    return xy + PIXEL_CENTRE * is_centred, scores


def _rows_of(table: h5py.Dataset, ids: Int[np.ndarray, "*shape"]) -> np.ndarray:
    """Read only the stretch that has these rows: a project may hold the predictions of many videos."""
    return table[ids.min() : ids.max() + 1][ids - ids.min()]


def _read_h5(path: Path) -> tuple[Instances, list[str], list[str]]:
    grid = read_analysis(path, StoredVideo())
    nodes = list(dict.fromkeys(point.part for point in grid.points))
    names = [point.individual or "" for point in grid.points[:: len(nodes)]]
    frames, tracks = np.indices((len(grid.xy), len(names))).reshape(2, -1)
    xy = grid.xy.reshape(-1, len(nodes), 2)
    return Instances(frames, tracks, xy, grid.confidence.reshape(-1, len(nodes))), names, nodes


def _slots_of(path: Path, instances: Instances, names: list[str]) -> Slots:
    """Tell an analysis file whose tracks may be made up. It does not record whether a tracker was run.

    Without tracks, SLEAP up to 1.4 puts every instance into one nameless slot. sleap-io, which writes the
    exports of later versions, numbers as many slots as it needs, and fills them from the first.
    """
    if not any(names):
        return Slots.UNKNOWN
    with h5py.File(path, "r") as file:
        is_unscored = (
            "tracking_scores" in file and not np.nan_to_num(_array_of(file["tracking_scores"])).any()
        )
        is_of_sleap_io = "sleap_io_version" in file.attrs
    is_numbered = names == [f"track_{n}" for n in range(len(names))]
    is_filled = np.isfinite(instances.xy).any((1, 2)).reshape(-1, len(names))
    is_packed = not (is_filled[:, 1:] & ~is_filled[:, :-1]).any()
    may_be_made_up = is_of_sleap_io and is_unscored and is_numbered and is_packed
    return Slots.UNKNOWN if may_be_made_up else Slots.TRACKED


def _read_csv(path: Path) -> tuple[Instances, list[str], list[str]]:
    found = open_sheet(path, table_reader)
    if found is None or not (columns := node_columns(sheet := found[0])):
        raise ValueError(f"{path}: expected SLEAP's column frame_idx, and columns such as nose.x and nose.y")
    frame = sheet.place("frame_idx")
    animal = sheet.find("track")
    source = sheet.find("video_path", "video_idx")
    refuse_summary(path, ((row.line, row.text(animal)) for row in sheet.rows()))
    rows = [(row.frame(frame), normalize("NFC", row.text(animal)), row.text(source)) for row in sheet.rows()]
    if len({video for _, _, video in rows}) > 1:
        raise ValueError(f"{path}: has rows of several videos; give the .slp instead")
    numbers = {name: n for n, name in enumerate(dict.fromkeys(track for _, track, _ in rows if track))}
    frames = np.array([t for t, _, _ in rows], int)
    tracks = np.array([numbers.get(track, -1) for _, track, _ in rows], int)

    # A node without a column of scores reads that of the frames, whose values are then dropped.
    places = [place for _, x, y, score in columns for place in (x, y, frame if score is None else score)]
    cells = sheet.numbers(places).reshape(-1, len(columns), 3)
    scores = np.where([score is None for *_, score in columns], np.nan, cells[..., 2])
    instances = Instances(frames, tracks, cells[..., :2] + PIXEL_CENTRE, scores)
    return instances, list(numbers), [node for node, *_ in columns]


def _check_tracks(path: Path, instances: Instances) -> None:
    """Raise ValueError unless each track can stand for an animal."""
    if not len(instances.frames):
        raise ValueError(f"{path}: has no animal in any frame")
    _, counts = np.unique(instances.frames, return_counts=True)
    if _is_crowded(instances, among=instances.tracks < 0):
        raise ValueError(f"{path}: has several animals in a frame, but no tracks; run SLEAP's tracker on it")
    num_tracks = len(np.unique(instances.tracks))
    num_cells = num_tracks * len(counts) * instances.xy.shape[1]
    if num_tracks > MAX_TRACKS_OF_ANIMAL * counts.max() and num_cells > MAX_CELLS_OF_FRAGMENTS:
        fragments = f"{num_tracks} tracks, but at most {counts.max()} in a frame"
        raise ValueError(f"{path}: has {fragments}; join the tracks of each animal in SLEAP")


def _is_crowded(instances: Instances, among: Bool[np.ndarray, " I"] | slice = slice(None)) -> bool:
    """Tell whether some instances are of several animals. A person's is none beside a predicted one."""
    is_placed = np.isnan(instances.scores).all(1)
    kinds, counts = np.unique((2 * instances.frames + is_placed)[among], return_counts=True)
    return len(np.unique(kinds[counts > 1] // 2)) > MAX_CROWDED_SHARE * len(np.unique(instances.frames))


def _by_track(instances: Instances, names: Sequence[str], nodes: list[str], video: StoredVideo) -> LabelGrid:
    """Of a track's instances in one frame, a person's counts, and else the one with the highest scores."""
    frames, rows = np.unique(instances.frames, return_inverse=True)
    tracks, animals = np.unique(instances.tracks, return_inverse=True)
    is_placed = np.isnan(instances.scores).all(1)
    best_first = np.lexsort((-np.nansum(instances.scores, 1), ~is_placed))
    _, firsts = np.unique((rows * len(tracks) + animals)[best_first], return_index=True)
    chosen = best_first[firsts]

    xy = np.full((len(frames), len(tracks), len(nodes), 2), np.nan)
    scores = np.full(xy.shape[:3], np.nan)
    xy[rows[chosen], animals[chosen]] = instances.xy[chosen]
    scores[rows[chosen], animals[chosen]] = instances.scores[chosen]
    untracked = NO_TRACK if len(tracks) > 1 else ""
    individuals = [names[track] if track >= 0 else untracked for track in tracks]
    if len(set(individuals)) < len(individuals):
        individuals = distinct(individuals)
    roles = list(product(individuals, nodes))
    in_video = xy.reshape(len(frames), -1, 2) + (video.crop[:2] if video.crop else 0)
    return LabelGrid.predicted(roles, video, frames.tolist(), in_video, scores.reshape(len(frames), -1))
