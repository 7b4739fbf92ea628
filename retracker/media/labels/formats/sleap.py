"""SLEAP: projects and packages (.slp), and the analysis files that it exports (.h5, .csv)."""

import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import islice, product
from math import isnan, nan
from pathlib import Path, PureWindowsPath
from types import ModuleType
from typing import Any
from unicodedata import normalize

import h5py
import numpy as np

from retracker.media.files import replacing
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.containers import DAMAGED, hdf5_names, optional
from retracker.media.labels.grid import ABSENT, LabelGrid
from retracker.media.labels.image_order import in_order
from retracker.media.labels.records import (
    EXTRACTED_FRAME,
    UNSCORED,
    Edges,
    Export,
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    StoredVideo,
    TableReader,
    folder_of,
    listed,
    stem_of,
)
from retracker.media.labels.stored_pixels import as_stored
from retracker.media.labels.summaries import refuse_average_in, refuse_summary
from retracker.media.pandas_hdf import MAX_CELLS
from retracker.media.text_tables import Row, Sheet

PACKAGE = "sleap_io", "sleap-io"
RESULT = re.compile(r".*?\.\d{3}_(.+)\.analysis\.\w+$")  # how SLEAP names an export after the video
AXES = ("frame", "track", "node", "xy")  # of an analysis file, as we arrange them
UNNAMED = "video.mp4"  # sleap-io takes a video without a name for one that the file holds
ONLY_TRACK = "animal"  # of predictions that have no individuals
# sleap-io writes all videos of a project into one table, and by default names none.
ONE_VIDEO = "all in one video, as the table names none (if its project has several, give the .slp)"


def read(path: Path, video: LabelledVideo) -> LabelFile | None:
    names = hdf5_names(path)
    if not names & {"videos_json", "node_names"}:
        return None
    sleap = optional(PACKAGE, path, "SLEAP") if names & {"videos_json", "point_scores"} else None
    try:
        if sleap is None:
            return _analysis_without_scores(path)
        is_project = "videos_json" in names
        stored = (
            sleap.load_slp(str(path), open_videos=False) if is_project else sleap.load_analysis_h5(str(path))
        )
        labels = list(_labels(stored, sleap.PredictedInstance, is_analysis=not is_project))
        empty_frames = list(_empty_frames(stored))
    except DAMAGED as error:
        if _is_analysis_of_images(path):
            raise ValueError(f"{path}: an analysis of image files cannot be read; give the .slp") from error
        raise ValueError(f"{path}: is a damaged file of SLEAP ({error})") from error
    edges = dict.fromkeys(edge for skeleton in stored.skeletons for edge in skeleton.edge_names)
    individuals = tuple(track.name for track in stored.tracks)
    file = LabelFile("SLEAP", labels, individuals=individuals, edges=tuple(edges), empty_frames=empty_frames)
    if not is_project:
        return file._replace(on_placed=UNSCORED)
    return file if video.is_upload else file._replace(remark=_on_shortened(stored))


def table_reader(header: list[str], _above: list[list[str]]) -> TableReader | None:
    names = {cell.lower() for cell in header}
    if "frame_idx" not in names:
        return None
    if {"node", "x", "y"} <= names:
        return _table_of_points
    return _table_of_instances if any(name.endswith(".x") for name in names) else None


def write(path: Path, labels: Iterable[Label], edges: Edges = (), images: Sequence[str] = ()) -> None:
    """Write a track for each individual. Hidden and rejected points are missing from their instances.

    ``images`` are the files of the video's frames. Of a folder, SLEAP would take others, in another order.
    """
    sleap = optional(PACKAGE, path, "SLEAP")
    grid = LabelGrid.of(labels)
    if images:
        shown = [images[int(t)] if t < len(images) else "" for t in grid.frames]
        grid = replace(grid, xy=as_stored(grid.xy, shown))
    nodes = {part: n for n, part in enumerate(dict.fromkeys(point.part for point in grid.points))}
    skeleton = sleap.Skeleton(list(nodes))
    skeleton.add_edges([edge for edge in edges if nodes.keys() >= set(edge)])
    videos = {video: _video_to_write(sleap, video, images) for video in dict.fromkeys(grid.videos)}
    columns: dict[str, list[int]] = {}
    for n, point in enumerate(grid.points):
        columns.setdefault(point.individual or "", []).append(n)
    tracks = {individual: sleap.Track(individual or ONLY_TRACK) for individual in columns}

    labelled = [
        sleap.LabeledFrame(video=videos[video], frame_idx=int(t), instances=[])
        for video, t in zip(grid.videos, grid.frames, strict=True)
    ]
    for individual, own in columns.items():
        places = [nodes[grid.points[n].part] for n in own]
        for row, instance in _instances(sleap, grid, own, places, skeleton, tracks[individual]):
            labelled[row].instances.append(instance)
    project = sleap.Labels(
        labelled, videos=list(videos.values()), skeletons=[skeleton], tracks=list(tracks.values())
    )
    with replacing(path) as partial:
        sleap.save_slp(project, str(partial), verbose=False)


def packaged_frame(path: Path, dataset: str, frame: int) -> np.ndarray:
    """The pixels of a frame in a package. Raises ValueError if it does not hold that frame."""
    backend = optional(PACKAGE, path, "SLEAP", "io.video_reading").HDF5Video
    try:
        return backend(str(path), dataset=dataset, grayscale=False, keep_open=False).get_frame(frame)
    except DAMAGED as error:
        raise ValueError(f"{path}: holds no image of frame {frame} in {dataset}") from error


def _video_to_write(sleap: ModuleType, video: StoredVideo, images: Sequence[str]) -> Any:
    if not images:
        return sleap.Video(video.path or video.name or UNNAMED, open_backend=False)
    # Unless it is told, SLEAP lets the first image decide whether all are grey.
    about = {"type": "ImageVideo", "filename": images[0], "filenames": list(images), "grayscale": False}
    return sleap.Video(list(images), backend_metadata=about, open_backend=False)


def _instances(
    sleap: ModuleType, grid: LabelGrid, columns: list[int], nodes: list[int], skeleton: Any, track: Any
) -> Iterator[tuple[int, Any]]:
    """The rows that have labels in an individual's columns, each with its instance.

    SLEAP has one provenance for a whole instance: beside a person's points, predictions are left out.
    """
    is_placed, is_predicted = (grid.are(one)[:, columns] for one in (Provenance.PLACED, Provenance.PREDICTED))
    is_by_person = is_placed.sum(1) > 0
    is_kept = np.where(is_by_person[:, None], is_placed, is_predicted)
    points = np.full((len(is_kept), len(skeleton), 2), nan)
    points[:, nodes] = np.where(is_kept[..., None], grid.xy[:, columns], nan)
    points -= PIXEL_CENTRE
    scores = np.zeros(points.shape[:2])
    scores[:, nodes] = grid.confidence[:, columns]

    is_present = grid.provenance[:, columns] != ABSENT
    means = scores.sum(1) / is_present.sum(1).clip(1)
    for row in np.flatnonzero(is_present.any(1)).tolist():
        if is_by_person[row]:
            yield row, sleap.Instance.from_numpy(points[row], skeleton, track=track)
        else:
            scored = {"point_scores": scores[row], "score": float(means[row])}
            yield row, sleap.PredictedInstance.from_numpy(points[row], skeleton, track=track, **scored)


def _provenance(x: float, y: float, *, is_predicted: bool) -> Provenance:
    if is_predicted:
        return Provenance.PREDICTED
    return Provenance.HIDDEN if isnan(x) and isnan(y) else Provenance.PLACED


def _frames(stored: Any) -> Iterator[tuple[Any, StoredVideo, str]]:
    """Yield each labelled frame with its video, and with its image if the video is a list of those."""
    videos = {id(video): stored_video(video) for video in stored.videos}
    for frame in stored.labeled_frames:
        video, images = videos[id(frame.video)]
        image = images[frame.frame_idx] if frame.frame_idx < len(images) else ""
        if image:  # one list may hold the images of several folders
            video = video._replace(name=folder_of(image), path=_video_of_image(image, frame.video))
        yield frame, video, image


def _on_shortened(stored: Any) -> str:
    """Name the lists of images that have lost their last one, as when the others were numbered anew."""
    lists = [video.filename for video in stored.videos if isinstance(video.filename, list) and video.filename]
    lost = listed(own[-1] for own in lists if os.path.isfile(own[0]) and not os.path.isfile(own[-1]))
    return lost and f"made when {lost} was there; if images were renumbered, the labels lie on the wrong ones"


def _video_of_image(image: str, video: Any) -> str:
    """Find the path of an image's folder, or of the video from which DeepLabCut has extracted it."""
    while video.source_video is not None:
        video = video.source_video
    is_its_source = isinstance(video.filename, str) and stem_of(video.filename) == folder_of(image)
    if is_its_source and EXTRACTED_FRAME.fullmatch(stem_of(image)):
        return video.filename
    return PureWindowsPath(image).parent.as_posix()


def _empty_frames(stored: Any) -> Iterator[Label]:
    """The frames that a person marked as negative."""
    for frame, video, image in _frames(stored):
        if frame.is_negative and not frame.has_user_instances:
            yield Label("", int(frame.frame_idx), nan, nan, "", Provenance.OCCLUDED, video=video, image=image)


def _labels(stored: Any, predicted: Any, *, is_analysis: bool) -> Iterator[Label]:
    for frame, video, image in _frames(stored):
        t = int(frame.frame_idx)
        for instance in frame.instances:
            individual = "" if instance.track is None else instance.track.name
            nodes = instance.skeleton.node_names
            is_predicted = isinstance(instance, predicted)
            scores = instance.points["score"] if is_predicted else np.full(len(nodes), nan)
            if is_analysis:  # it marks a person's instances by their lack of scores
                is_predicted = not np.isnan(scores).all()
            for node, (x, y), score in zip(nodes, instance.numpy() + PIXEL_CENTRE, scores, strict=True):
                provenance = _provenance(x, y, is_predicted=is_predicted)
                is_skipped = provenance is Provenance.HIDDEN and not is_analysis
                yield Label(node, t, x, y, individual, provenance, score, video, image, is_skipped=is_skipped)


def stored_video(video: Any) -> tuple[StoredVideo, list[str]]:
    """The original, if a package holds its frames; and its files, if it is a list of images."""
    about = video.backend_metadata
    size = (int(about["shape"][1]), int(about["shape"][2])) if about.get("shape") else None
    crop = tuple(map(int, about["crop"])) if about.get("crop") else None
    dataset = about["dataset"] if _is_package(video) else ""
    package = video.filename if dataset and about.get("filename") != "." else ""
    num_frames = int(about["shape"][0]) if size and not dataset else None  # a package counts its own
    while _stands_for_source(video):
        video = video.source_video
    stored = StoredVideo(crop=crop, dataset=dataset, package=package)  # type: ignore[arg-type]  # of four
    if not isinstance(video.filename, str):
        return stored._replace(is_listed=not dataset, first_size=size), video.filename
    path = "" if _is_package(video) else video.filename
    return stored._replace(name=stem_of(path), path=path, size=size, num_frames=num_frames), []


def _stands_for_source(video: Any) -> bool:
    """Tell a package or a virtual crop from a video that was made of its source, and has other frames."""
    source = video.source_video
    return source is not None and (_is_package(video) or video.filename == source.filename)


def _is_package(video: Any) -> bool:
    """Whether a video is the frames that a file of SLEAP holds: the file of the labels, or another."""
    name = video.backend_metadata.get("filename")
    return name == "." or (isinstance(name, str) and name.lower().endswith(".slp"))


def _is_analysis_of_images(path: Path) -> bool:
    with suppress(*DAMAGED), h5py.File(path, "r") as file:
        return bool(file["video_path"].ndim)
    return False


def _analysis_without_scores(path: Path) -> LabelFile:
    """The export of an early SLEAP, which sleap-io does not open."""
    labels = read_analysis(path, _video_in_name(path))
    individuals = tuple(dict.fromkeys(point.individual for point in labels.points if point.individual))
    return LabelFile("SLEAP", labels, "which have no scores and all count as confident", individuals)


def read_analysis(path: Path, video: StoredVideo) -> LabelGrid:
    """The arrays of an analysis file (.h5). Raises one of ``DAMAGED`` if they cannot be read."""
    with h5py.File(path, "r") as file:
        stored = file["tracks"]
        if stored.size > MAX_CELLS:
            raise ValueError(f"its tracks of the shape {stored.shape} are too many")
        is_transposed = file.attrs.get("transpose", default=True)
        axes = ["track", "xy", "node", "frame"] if is_transposed else ["frame", "node", "xy", "track"]
        axes = json.loads(stored.attrs["dims"]) if "dims" in stored.attrs else axes
        xy = stored[()].transpose([axes.index(axis) for axis in AXES]) + PIXEL_CENTRE
        scores = np.full(xy.shape[:3], nan)
        if "point_scores" in file:
            axes.remove("xy")
            scores = file["point_scores"][()].transpose([axes.index(axis) for axis in AXES[:3]])
        nodes = [name.decode() for name in file["node_names"][()]]
        names = [name.decode() for name in file.get("track_names", ())] or [""] * xy.shape[1]
    if xy.shape[1:] != (len(names), len(nodes), 2) or scores.shape != xy.shape[:3]:
        raise ValueError(f"its tracks of the shape {xy.shape} do not fit its names")
    roles = list(product(names, nodes))
    shape = len(xy), len(roles)
    return LabelGrid.predicted(roles, video, range(len(xy)), xy.reshape(*shape, 2), scores.reshape(shape))


def _video_in_name(path: str | Path) -> StoredVideo:
    found = RESULT.match(normalize("NFC", Path(path).name))
    return StoredVideo(found[1] if found else "")


def _table_of_instances(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """The analysis CSV: a row for each animal and frame."""
    columns = node_columns(sheet)
    return in_order(_table(sheet, lambda _: columns), video, str)


def node_columns(sheet: Sheet) -> list[tuple[str, int, int, int | None]]:
    """The name of each node in that table, and the places of its x, y and score."""
    if "inst1.track" in sheet.names:
        raise sheet.mistake("expected a row for each animal, got several in one; give the .slp file instead")
    nodes = [cell[:-2] for cell in sheet.header if cell.lower().endswith(".x")]
    return [
        (node, sheet.place(f"{node}.x"), sheet.place(f"{node}.y"), sheet.find(f"{node}.score"))
        for node in nodes
    ]


def _table_of_points(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """A row for each point and frame."""
    node, x, y = map(sheet.place, ("node", "x", "y"))
    file = _table(sheet, lambda row: [(row.text(node), x, y, sheet.find("score"))])
    return in_order(file, video, str)


def _table(sheet: Sheet, nodes_of: Callable[[Row], list[tuple[str, int, int, int | None]]]) -> LabelFile:
    """``nodes_of`` gives the name of each node in a row, and the places of its x, y and score."""
    frame, track = sheet.place("frame_idx"), sheet.find("track")
    path, number = sheet.find("video_path"), sheet.find("video_idx")
    individuals = tuple(dict.fromkeys(row.text(track) for row in sheet.rows()))
    analysed = _video_in_name(sheet.path)
    refuse_summary(sheet.path, ((row.line, row.text(track)) for row in sheet.rows()))
    coordinates = [place for row in islice(sheet.rows(), 1) for node in nodes_of(row) for place in node[1:3]]
    refuse_average_in(sheet, frame, coordinates, sheet.find("node", "track"))

    def labels() -> Iterator[Label]:
        for row in sheet.rows():
            video = analysed._replace(dataset=row.text(number))
            video = StoredVideo.at(row.text(path)) if row.text(path) else video
            for node, x, y, score in nodes_of(row):
                position = row.number(x) + PIXEL_CENTRE, row.number(y) + PIXEL_CENTRE
                confidence = row.number(score)
                provenance = _provenance(*position, is_predicted=not isnan(confidence))
                yield Label(node, row.frame(frame), *position, row.text(track), provenance, confidence, video)

    names_no_video = path is None and number is None and not analysed.name
    return LabelFile("SLEAP", labels(), ONE_VIDEO if names_no_video else "", individuals)


FORMAT = LabelFormat(
    title="SLEAP",
    endings=(".slp", ".h5", ".csv"),
    read=read,
    table_reader=table_reader,
    write=write,
    exports=(Export("slp", ".slp", "SLEAP", package=PACKAGE, has_skeleton=True, has_images=True),),
)
