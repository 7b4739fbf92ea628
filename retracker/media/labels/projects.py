"""Labels in the files in which programs keep their work: SLEAP's, Tracker's, Fiji's and the page's."""

import importlib
import importlib.util
import json
import re
import struct
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from math import nan
from pathlib import Path, PureWindowsPath
from types import ModuleType
from typing import Any
from xml.etree import ElementTree

import av
import h5py
import numpy as np

from retracker.media.files import BROKEN_ARCHIVE, archive_read, existing_file
from retracker.media.folders import is_picture
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.deeplabcut import is_project, project_tables, read_deeplabcut
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelledVideo,
    StoredVideo,
    folder_of,
    listed,
    point_name,
    stem_of,
)
from retracker.media.labels.tables import read_label_table
from retracker.media.resizing import Size
from retracker.media.sources import VideoFile
from retracker.media.track_files import distinct

HDF5, ZIP, ROI, XML = b"\x89HDF", b"PK\x03\x04", b"Iout", (b"<?xml", b"\xef\xbb\xbf<?xml")  # how they start
MAX_MEMBER_BYTES = 2**28  # of the labels in an archive, unpacked
# What libraries raise when they index, convert or decode the parts of a damaged file.
DAMAGED = (OSError, ValueError, TypeError, LookupError, AttributeError, RuntimeError, struct.error)
PAGE = "ReTracker's page"
PAGE_ABOUT = "project.json"  # in its archive
TRACKER_TURNS = {"None": 0, "CCW": 90, "180": 180, "CW": 270}  # degrees, anticlockwise
TRACKER_WARPS = ("ResizeFilter", "PerspectiveFilter", "RadialDistortionFilter", "BarrelPincushionFilter")


def read_label_file(path: Path, video: LabelledVideo) -> LabelFile | None:
    """The labels of any file or project; None for a table that is of none of the programs."""
    if tables := project_tables(path):
        return read_deeplabcut(path, tables)
    if is_project(path):
        raise ValueError(f"{path}: expected a project of DeepLabCut, with labeled-data/*/CollectedData_*.csv")
    return read_project(existing_file(path), video) or read_label_table(path, video)


def depends_on_video(path: Path, video: LabelledVideo) -> bool:
    """Whether reading may ask the video: for Fiji's units, or for Tracker's rotation."""
    if is_project(path) or (start := _start_of(existing_file(path))).startswith(HDF5):
        return False
    return video.is_tiff or start.startswith((ZIP, *XML))


def _start_of(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(8)


def read_project(path: Path, video: LabelledVideo) -> LabelFile | None:
    """The labels of a file that is no table; None for any other file. Its contents decide, not its name."""
    start = _start_of(path)
    if start.startswith(HDF5):
        return _hdf5(path, video)
    if start.startswith(ZIP):
        return _archive(path, video)
    if start.startswith(ROI):
        return _selections(path, [path.read_bytes()], video)
    if start.startswith(XML):
        return _tracker(path, path.read_bytes(), video)
    return None


def _optional(module: str, package: str, path: Path, program: str) -> ModuleType:
    if importlib.util.find_spec(module) is None:
        raise ValueError(f"{path}: labels of {program} need the package {package} (pip install {package})")
    return importlib.import_module(module)


def _hdf5(path: Path, video: LabelledVideo) -> LabelFile:
    try:
        with h5py.File(path, "r") as file:
            names = set(file)
            is_pandas = "PYTABLES_FORMAT_VERSION" in file.attrs
    except DAMAGED as error:
        raise ValueError(f"{path}: is a damaged HDF5 file ({error})") from error
    if "videos_json" in names or "node_names" in names:
        return _sleap(path, is_analysis="videos_json" not in names)
    if not is_pandas:
        raise ValueError(f"{path}: expected labels of SLEAP or DeepLabCut in this HDF5 file")
    # pandas stores pickles, which may run code. DeepLabCut writes the same table as text beside them.
    table = path.with_suffix(".csv")
    labels = read_label_file(table, video) if table != path and table.is_file() else None
    if labels is None:
        hint = "deeplabcut.analyze_videos writes it with save_as_csv=True"
        raise ValueError(
            f"{path}: expected DeepLabCut's .csv of the same name instead, or beside it ({hint})"
        )
    return labels._replace(remark=", ".join(filter(None, [f"read from {table.name}", labels.remark])))


def _sleap(path: Path, *, is_analysis: bool) -> LabelFile:
    """A project (.slp), or the analysis file that SLEAP exports."""
    sleap = _optional("sleap_io", "sleap-io", path, "SLEAP")
    try:
        stored = (
            sleap.load_analysis_h5(str(path)) if is_analysis else sleap.load_slp(str(path), open_videos=False)
        )
        return LabelFile("SLEAP", list(_sleap_labels(stored, sleap.PredictedInstance)))
    except DAMAGED as error:
        raise ValueError(f"{path}: is a damaged file of SLEAP ({error})") from error


def _sleap_labels(stored: Any, predicted: Any) -> Iterator[Label]:
    videos = {id(video): _sleap_video(video) for video in stored.videos}
    for frame in stored.labeled_frames:
        (video, images), t = videos[id(frame.video)], int(frame.frame_idx)
        image = images[t] if t < len(images) else ""
        if image:  # one list may hold the images of several folders
            video = video._replace(name=folder_of(image), path=str(PureWindowsPath(image).parent.as_posix()))
        for instance in frame.instances:
            animal = "" if instance.track is None else instance.track.name
            nodes = instance.skeleton.node_names
            scores = instance.points["score"] if isinstance(instance, predicted) else [nan] * len(nodes)
            for node, (x, y), score in zip(nodes, instance.numpy() + PIXEL_CENTRE, scores, strict=True):
                name = point_name(animal, node, len(stored.tracks))
                yield Label(name, t, x, y, score, video, animal, node, image)


def _sleap_video(video: Any) -> tuple[StoredVideo, list[str]]:
    """The original, if a package holds its frames; and its files, if it is a list of images."""
    about = video.backend_metadata
    size = (int(about["shape"][1]), int(about["shape"][2])) if about.get("shape") else None
    crop = tuple(map(int, about["crop"])) if about.get("crop") else None
    dataset = about["dataset"] if about.get("filename") == "." else ""
    while video.source_video is not None:
        video = video.source_video
    if not isinstance(video.filename, str):
        return StoredVideo(dataset=dataset, crop=crop), video.filename  # type: ignore[arg-type]  # of four
    path = "" if video.backend_metadata.get("filename") == "." else video.filename
    return StoredVideo(stem_of(path), path, size, crop, dataset), []  # type: ignore[arg-type]


def packaged_frame(path: Path, dataset: str, frame: int) -> np.ndarray:
    """The pixels of a frame in a package of SLEAP. Raises ValueError if it does not hold that frame."""
    backend = _optional("sleap_io", "sleap-io", path, "SLEAP").io.video_reading.HDF5Video
    try:
        return backend(str(path), dataset=dataset, grayscale=False, keep_open=False).get_frame(frame)
    except DAMAGED as error:
        raise ValueError(f"{path}: holds no image of frame {frame} in {dataset}") from error


def _archive(path: Path, video: LabelledVideo) -> LabelFile:
    """Fiji's RoiSet.zip, Tracker's .trz, or a project of the page."""
    try:
        with archive_read(), zipfile.ZipFile(path) as archive:
            members = [one for one in archive.infolist() if not Path(one.filename).name.startswith("._")]
            page = [one for one in members if one.filename == PAGE_ABOUT]
            projects = [one for one in members if one.filename.lower().endswith(".trk")]
            chosen = page or projects or [one for one in members if one.filename.lower().endswith(".roi")]
            fits = sum(one.file_size for one in chosen) <= MAX_MEMBER_BYTES
            contents = [archive.read(one) for one in chosen if fits]
    except (*BROKEN_ARCHIVE, ValueError) as error:
        raise ValueError(f"{path}: is a damaged archive ({error})") from error
    if not fits:
        raise ValueError(f"{path}: expected at most {MAX_MEMBER_BYTES >> 20} MB of labels")
    if not contents:
        raise ValueError(f"{path}: expected selections of Fiji (.roi) or a project of Tracker (.trk) in it")
    if page:
        return _page(path, contents[0])
    if len(projects) > 1:
        raise ValueError(
            f"{path}: holds {len(projects)} tabs of Tracker; unzip it and give one of the .trk files"
        )
    return _tracker(path, contents[0], video) if projects else _selections(path, contents, video)


def _page(path: Path, content: bytes) -> LabelFile:
    """The clicks and corrections of a .retracker. A point without a name is called as in its tables."""
    try:
        about = json.loads(content)
        film, points = about["film"], about["points"]
        video = StoredVideo.at(film["name"], (int(film["height"]), int(film["width"])))
        video = video._replace(num_bytes=int(film["bytes"]))
        names = distinct([point["name"] for point in points])
        # A pivot or a reference is not to be tracked or learnt.
        fixed = [name for name, point in zip(names, points, strict=True) if point.get("kind") == "fixed"]
        labels = [
            Label(name, int(t), float(x), float(y), video=video)
            for name, point in zip(names, points, strict=True)
            if name not in fixed
            for t, x, y in point["anchors"]
        ]
    except (*DAMAGED, OverflowError) as error:
        raise ValueError(f"{path}: is no project of ReTracker, or is damaged") from error
    return LabelFile(PAGE, labels, f"without the fixed points ({listed(fixed)})" if fixed else "")


def _selections(path: Path, contents: list[bytes], video: LabelledVideo) -> LabelFile:
    """Fiji's points, and the centres of its ovals and rectangles. They are in pixels, whatever the scale."""
    roifile = _optional("roifile", "roifile", path, "Fiji")
    try:
        selections = [roifile.ImagejRoi.frombytes(content) for content in contents]
    except DAMAGED as error:
        raise ValueError(f"{path}: holds a damaged selection of Fiji ({error})") from error
    labels, remark = [], ""
    for roi in selections:
        if roi.roitype == roifile.ROI_TYPE.POINT:
            points = (roi.coordinates().astype(float) + PIXEL_CENTRE).tolist()
        elif roi.roitype in (roifile.ROI_TYPE.OVAL, roifile.ROI_TYPE.RECT):
            points = [[(roi.left + roi.right) / 2, (roi.top + roi.bottom) / 2]]
        else:
            kind = roi.roitype.name.lower()
            raise ValueError(f"{path}: expected points, ovals or rectangles of Fiji, got a {kind} selection")
        # Fiji's own names are positions, such as 0003-0060-0080. Several points in one selection have none.
        name = roi.name if len(points) == 1 and not re.fullmatch(r"\d{4,}(-\d+)+", roi.name) else ""
        planes = [0] * len(points) if roi.counter_positions is None else roi.counter_positions.tolist()
        for (x, y), plane in zip(points, planes, strict=False):
            frame = _frame_of_selection(roi, plane, video)
            labels.append(Label(name, frame or 0, x, y))
            remark = "in the first frame where a selection stores none" if frame is None else remark
    return LabelFile("Fiji", labels, remark=remark)


def _frame_of_selection(roi: Any, plane: int, video: LabelledVideo) -> int | None:
    """Fiji counts from 1, and stores 0 for what belongs to all frames. A point may have its own ``plane``."""
    if not plane and (roi.t_position or roi.z_position):
        return (roi.t_position if roi.t_position > 1 else max(roi.z_position, 1)) - 1
    named = re.match(r"(\d{4,})-\d+-\d+", roi.name)  # the ROI Manager's names are slice-y-x
    plane = plane or roi.position or (int(named[1]) if named else 0)
    return (plane - 1) // video.calibration.planes_per_frame if plane > 0 else None


def _tracker(path: Path, content: bytes, video: LabelledVideo) -> LabelFile:
    """The point masses of a .trk. Frames count from 0, and pixels from the corner, as ours do."""
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError:  # old versions wrote the system's code page, whatever they declared
        text = content.decode("cp1252", "replace")
    try:
        panel = ElementTree.fromstring(text)
    except ElementTree.ParseError as error:
        raise ValueError(f"{path}: is a damaged XML file ({error})") from error
    if not panel.get("class", "").endswith(".TrackerPanel"):
        hint = "from TrackMate, export the table of spots as CSV"
        raise ValueError(f"{path}: expected a project of Tracker in this XML file; {hint}")
    try:
        labels = [label for mass in _objects(panel, ".PointMass") for label in _tracker_marks(mass)]
        height, width = (round(float(_property(panel, side) or 0)) for side in ("height", "width"))
    except (ValueError, OverflowError) as error:
        raise ValueError(f"{path}: is a damaged project of Tracker ({error})") from error
    turns = _tracker_turns(path, panel, video)
    if turns and not (height and width):
        raise ValueError(f"{path}: has Tracker's Rotate filter, but not the size of the video")
    for degrees, is_mirrored in reversed(turns):
        labels, (height, width) = _turned_back(labels, (height, width), degrees)
        labels = [label._replace(x=width - label.x) for label in labels] if is_mirrored else labels
    file = panel.findtext(
        "property[@name='videoclip']/*/property[@name='video']/*/property[@name='path']", ""
    )
    stored = StoredVideo.at(
        "" if is_picture(Path(file)) else file, (height, width) if height and width else None
    )
    tracks = panel.findall("property[@name='tracks']/*/object")
    kinds = (".PointMass", ".CoordAxes", ".TapeMeasure")  # the latter two are in nearly every project
    others = [_property(one, "name") for one in tracks if not one.get("class", "").endswith(kinds)]
    remarks = [
        "turned back from its Rotate filter" if turns else "",
        f"without the tracks that are no point masses ({listed(others)})" if others else "",
    ]
    labels = [label._replace(video=stored) for label in labels]
    return LabelFile("Tracker", labels, ", ".join(filter(None, remarks)))


def _turned_back(labels: list[Label], size: Size, degrees: int) -> tuple[list[Label], Size]:
    """Labels, and the size of their image, before that was turned anticlockwise."""
    height, width = size
    for _ in range(-degrees // 90 % 4):  # further quarter turns, which complete the circle
        labels = [label._replace(x=label.y, y=width - label.x) for label in labels]
        height, width = width, height
    return labels, (height, width)


def _objects(element: ElementTree.Element, *kinds: str) -> list[ElementTree.Element]:
    return [one for one in element.iter("object") if one.get("class", "").endswith(kinds)]


def _tracker_turns(path: Path, panel: ElementTree.Element, video: LabelledVideo) -> list[tuple[int, bool]]:
    """The angle of each Rotate filter, and whether it mirrors first. Marks lie in the filtered image.

    Raises ValueError for a filter that moves pixels in another way.
    """
    filters = [one for one in _objects(panel, "Filter") if _property(one, "enabled") != "false"]
    turns = []
    for one in filters:
        kind = one.get("class", "").rpartition(".")[2]
        if kind in TRACKER_WARPS:
            hint = "export the filtered video from Tracker, and mark the points in that"
            raise ValueError(f"{path}: its marks lie in the image of Tracker's {kind[:-6]} filter; {hint}")
        turn = TRACKER_TURNS.get(_property(one, "rotation"), 0), _property(one, "reverse") == "true"
        if kind == "RotateFilter" and any(turn):
            turns.append(turn)
    # A phone's video is stored on its side. The filter sets it upright, as decoding does here.
    upright = _rotation_of(video) if turns else 0
    if upright and turns != [(upright, False)]:
        raise ValueError(f"{path}: Tracker's Rotate filter is not the rotation that {video.path} stores")
    return [] if upright else turns


def _rotation_of(video: LabelledVideo) -> int:
    """By how many degrees, anticlockwise, the file says that its frames are to be turned."""
    if isinstance(video.frames, VideoFile):
        with suppress(av.FFmpegError, StopIteration), av.open(str(video.frames.path.resolve())) as container:
            return next(container.decode(video=0)).rotation % 360
    return 0


def _tracker_marks(mass: ElementTree.Element) -> Iterator[Label]:
    """The marks of a person, which Tracker calls key frames; all marks, if it lists none of them."""
    listed = mass.findtext("property[@name='keyFrames']/property", "")
    marks = {
        int(mark.get("name", "").strip("[]")): mark for mark in mass.findall("property[@name='framedata']/*")
    }
    keyframes = set(map(int, re.findall(r"\d+", listed))) & marks.keys()
    for frame in sorted(keyframes or marks):
        x, y = (float(marks[frame].findtext(f"object/property[@name='{axis}']", "")) for axis in "xy")
        yield Label(_property(mass, "name"), frame, x, y)


def _property(element: ElementTree.Element, name: str) -> str:
    return element.findtext(f"property[@name='{name}']", "")
