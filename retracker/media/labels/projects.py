"""Labels in the files in which programs keep their work: SLEAP's, Tracker's, and the selections of Fiji."""

import importlib
import importlib.util
import re
import struct
import zipfile
from collections.abc import Iterator
from math import nan
from pathlib import Path
from types import ModuleType
from typing import Any
from xml.etree import ElementTree

import h5py

from retracker.media.files import BROKEN_ARCHIVE, archive_read
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.records import Label, LabelFile, LabelledVideo, point_name, stem_of
from retracker.media.labels.tables import read_label_table

HDF5, ZIP, ROI, XML = b"\x89HDF", b"PK\x03\x04", b"Iout", (b"<?xml", b"\xef\xbb\xbf<?xml")  # how they start
MAX_MEMBER_BYTES = 2**28  # of the labels in an archive, unpacked
# What libraries raise when they index, convert or decode the parts of a damaged file.
DAMAGED = (OSError, ValueError, TypeError, LookupError, AttributeError, RuntimeError, struct.error)


def read_project(path: Path, video: LabelledVideo) -> LabelFile | None:
    """The labels of a file that is no table; None for any other file. Its contents decide, not its name."""
    with path.open("rb") as file:
        start = file.read(8)
    if start.startswith(HDF5):
        return _hdf5(path, video)
    if start.startswith(ZIP):
        return _archive(path, video)
    if start.startswith(ROI):
        return _selections(path, [path.read_bytes()], video)
    if start.startswith(XML):
        return _tracker(path, path.read_bytes())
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
        return _sleap(path, video, is_project="videos_json" in names)
    if not is_pandas:
        raise ValueError(f"{path}: expected labels of SLEAP or DeepLabCut in this HDF5 file")
    # pandas stores pickles, which may run code. DeepLabCut writes the same table as text beside them.
    table = path.with_suffix(".csv")
    labels = read_label_table(table, video) if table != path and table.is_file() else None
    if labels is None:
        hint = "deeplabcut.analyze_videos writes it with save_as_csv=True"
        raise ValueError(
            f"{path}: expected DeepLabCut's .csv of the same name instead, or beside it ({hint})"
        )
    return labels._replace(remark=f"read from {table.name}")


def _sleap(path: Path, video: LabelledVideo, *, is_project: bool) -> LabelFile:
    """A project (.slp), or the analysis file that SLEAP exports."""
    sleap = _optional("sleap_io", "sleap-io", path, "SLEAP")
    try:
        stored = (
            sleap.load_slp(str(path), open_videos=False) if is_project else sleap.load_analysis_h5(str(path))
        )
        labels = list(_sleap_labels(stored, sleap.PredictedInstance))
        shapes = {_sleap_name(one): one.backend_metadata.get("shape") for one in stored.videos}
    except DAMAGED as error:
        raise ValueError(f"{path}: is a damaged file of SLEAP ({error})") from error
    shape = shapes.get(video.stem) or (next(iter(shapes.values())) if len(shapes) == 1 else None)
    return LabelFile("SLEAP", labels, size=(int(shape[1]), int(shape[2])) if shape else None)


def _sleap_labels(stored: Any, predicted: Any) -> Iterator[Label]:
    for frame in stored.labeled_frames:
        video_name = _sleap_name(frame.video)
        for instance in frame.instances:
            animal = "" if instance.track is None else instance.track.name
            nodes = instance.skeleton.node_names
            scores = instance.points["score"] if isinstance(instance, predicted) else [nan] * len(nodes)
            for node, (x, y), score in zip(nodes, instance.numpy() + PIXEL_CENTRE, scores, strict=True):
                name = point_name(animal, node, len(stored.tracks))
                yield Label(name, int(frame.frame_idx), x, y, score, video_name)


def _sleap_name(video: Any) -> str:
    """That of the original, if a package holds its frames; that of the folder, if they are images."""
    while video.source_video is not None:
        video = video.source_video
    if isinstance(video.filename, str):
        return stem_of(video.filename)
    return ["", *re.split(r"[/\\]", video.filename[0])][-2]


def _archive(path: Path, video: LabelledVideo) -> LabelFile:
    """Fiji's RoiSet.zip, or Tracker's .trz."""
    try:
        with archive_read(), zipfile.ZipFile(path) as archive:
            members = [one for one in archive.infolist() if not Path(one.filename).name.startswith("._")]
            projects = [one for one in members if one.filename.lower().endswith(".trk")]
            chosen = projects or [one for one in members if one.filename.lower().endswith(".roi")]
            fits = sum(one.file_size for one in chosen) <= MAX_MEMBER_BYTES
            contents = [archive.read(one) for one in chosen if fits]
    except (*BROKEN_ARCHIVE, ValueError) as error:
        raise ValueError(f"{path}: is a damaged archive ({error})") from error
    if not fits:
        raise ValueError(f"{path}: expected at most {MAX_MEMBER_BYTES >> 20} MB of labels")
    if not contents:
        raise ValueError(f"{path}: expected selections of Fiji (.roi) or a project of Tracker (.trk) in it")
    if len(projects) > 1:
        raise ValueError(
            f"{path}: holds {len(projects)} tabs of Tracker; unzip it and give one of the .trk files"
        )
    return _tracker(path, contents[0]) if projects else _selections(path, contents, video)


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


def _tracker(path: Path, content: bytes) -> LabelFile:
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
        masses = [one for one in panel.iter("object") if one.get("class", "").endswith(".PointMass")]
        labels = [label for mass in masses for label in _tracker_marks(mass)]
        height, width = (round(float(_property(panel, side) or 0)) for side in ("height", "width"))
    except (ValueError, OverflowError) as error:
        raise ValueError(f"{path}: is a damaged project of Tracker ({error})") from error
    return LabelFile("Tracker", labels, size=(height, width) if height and width else None)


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
