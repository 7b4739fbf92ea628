"""Tracker, of Open Source Physics: its projects (.trk, .trz), and the tables that it exports."""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from xml.etree import ElementTree

import av

from retracker.media.folders import is_picture
from retracker.media.labels.containers import XML, ZIP, members_of, starts_with
from retracker.media.labels.nearby import videos_near
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    StoredVideo,
    TableReader,
    UnknownFormat,
    listed,
    other_length,
)
from retracker.media.labels.resolving import Wanted, resolve
from retracker.media.labels.summaries import refuse_average_in, refuse_summary
from retracker.media.resizing import Size
from retracker.media.sources import VideoFile
from retracker.media.text_tables import Sheet

TURNS = {"None": 0, "CCW": 90, "180": 180, "CW": 270}  # degrees, anticlockwise
WARPS = ("ResizeFilter", "PerspectiveFilter", "RadialDistortionFilter", "BarrelPincushionFilter")
MARKS = "property[@name='framedata']/*"  # of a point mass
TITLE = re.compile(r"(mass[ae]?|masa)[ _][A-Z]", re.IGNORECASE)  # its default names for a track


def read(path: Path, video: LabelledVideo) -> LabelFile | None:
    if starts_with(path, XML):
        return _project(path, path.read_bytes(), video)
    tabs = members_of(path, lambda name: name.lower().endswith(".trk"))
    if len(tabs) > 1:
        raise ValueError(
            f"{path}: holds {len(tabs)} tabs of Tracker; unzip it and give one of the .trk files"
        )
    return _project(path, tabs[0], video) if tabs else None


def table_reader(header: list[str], above: list[list[str]]) -> TableReader | None:
    names = {cell.lower() for cell in header}
    has_title = any(TITLE.fullmatch(cell) or cell == "#multi:" for row in above for cell in row)
    has_pixels = "pixelx" in map(_without_subscript, names)
    return _table if has_pixels or (has_title and {"t", "x"} <= names) else None


def _project(path: Path, content: bytes, video: LabelledVideo) -> LabelFile:
    """The point masses of a .trk. Frames count from 0, and pixels from the corner, as ours do."""
    panel = _panel(path, content)
    try:
        labels = [label for mass in _objects(panel, ".PointMass") for label in _marks(mass)]
        height, width = (round(float(_property(panel, side) or 0)) for side in ("height", "width"))
    except (ValueError, OverflowError) as error:
        raise ValueError(f"{path}: is a damaged project of Tracker ({error})") from error
    file = panel.findtext(
        "property[@name='videoclip']/*/property[@name='video']/*/property[@name='path']", ""
    )
    video = _own_video(path, file, video)
    turns = _turns(path, panel, video)
    if turns and not (height and width):
        raise ValueError(f"{path}: has Tracker's Rotate filter, but not the size of the video")
    for degrees, is_mirrored in reversed(turns):
        labels, (height, width) = _turned_back(labels, (height, width), degrees)
        labels = [label._replace(x=width - label.x) for label in labels] if is_mirrored else labels
    stored = StoredVideo.at(
        "" if is_picture(Path(file)) else file, (height, width) if height and width else None
    )
    tracks = panel.findall("property[@name='tracks']/*/object")
    kinds = (".PointMass", ".CoordAxes", ".TapeMeasure")  # the latter two are in nearly every project
    others = [_property(one, "name") for one in tracks if not one.get("class", "").endswith(kinds)]
    length = panel.findtext("property[@name='videoclip']/*/property[@name='video_framecount']", "")
    num_automatic = sum(len(mass.findall(MARKS)) for mass in _objects(panel, ".PointMass")) - len(labels)
    remarks = [
        f"without the marks that are no key frames ({num_automatic})" if num_automatic else "",
        other_length(StoredVideo(video.stem, num_frames=int(length)), video) if length.isdecimal() else "",
        "without any video in the archive; to use that, unzip it" if starts_with(path, ZIP) else "",
        "turned back from its Rotate filter" if turns else "",
        f"without the tracks that are no point masses ({listed(others)})" if others else "",
    ]
    labels = [label._replace(video=stored) for label in labels]
    return LabelFile("Tracker", labels, ", ".join(filter(None, remarks)))


def _panel(path: Path, content: bytes) -> ElementTree.Element:
    """Parse a .trk. Raises ValueError for any other file."""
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
        raise UnknownFormat(f"{path}: expected a project of Tracker in this XML file; {hint}")
    return panel


def _own_video(path: Path, stored: str, given: LabelledVideo) -> LabelledVideo:
    """Find a project's video where that says or near it, unless the given one has its name."""
    wanted = Wanted(StoredVideo.at(stored), path)
    if not stored or given.is_upload or wanted.is_namesake(given) or is_picture(Path(stored)):
        return given
    match = resolve(wanted, videos_near(wanted))
    return match.video if match.evidence else given


def _turned_back(labels: list[Label], size: Size, degrees: int) -> tuple[list[Label], Size]:
    """Labels, and the size of their image, before that was turned anticlockwise."""
    height, width = size
    for _ in range(-degrees // 90 % 4):  # further quarter turns, which complete the circle
        labels = [label._replace(x=label.y, y=width - label.x) for label in labels]
        height, width = width, height
    return labels, (height, width)


def _objects(element: ElementTree.Element, *kinds: str) -> list[ElementTree.Element]:
    return [one for one in element.iter("object") if one.get("class", "").endswith(kinds)]


def _turns(path: Path, panel: ElementTree.Element, video: LabelledVideo) -> list[tuple[int, bool]]:
    """The angle of each Rotate filter, and whether it mirrors first. Marks lie in the filtered image.

    Raises ValueError for a filter that moves pixels in another way.
    """
    filters = [one for one in _objects(panel, "Filter") if _property(one, "enabled") != "false"]
    turns = []
    for one in filters:
        kind = one.get("class", "").rpartition(".")[2]
        if kind in WARPS:
            hint = "export the filtered video from Tracker, and mark the points in that"
            raise ValueError(f"{path}: its marks lie in the image of Tracker's {kind[:-6]} filter; {hint}")
        turn = TURNS.get(_property(one, "rotation"), 0), _property(one, "reverse") == "true"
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


def _marks(mass: ElementTree.Element) -> Iterator[Label]:
    """The marks of a person, which Tracker calls key frames; all marks, if it lists none of them."""
    listed = mass.findtext("property[@name='keyFrames']/property", "")
    marks = {int(mark.get("name", "").strip("[]")): mark for mark in mass.findall(MARKS)}
    keyframes = set(map(int, re.findall(r"\d+", listed))) & marks.keys()
    for frame in sorted(keyframes or marks):
        x, y = (float(marks[frame].findtext(f"object/property[@name='{axis}']", "")) for axis in "xy")
        yield Label(_property(mass, "name"), frame, x, y)


def _property(element: ElementTree.Element, name: str) -> str:
    return element.findtext(f"property[@name='{name}']", "")


def _table(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """An exported table: the columns of each track stand below its name. Its x and y are not pixels."""
    columns = [_without_subscript(name) for name in sheet.names]
    xs, ys, frames = (
        [n for n, name in enumerate(columns) if name == c] for c in ("pixelx", "pixely", "frame")
    )
    if not xs or len(xs) != len(ys) or len(frames) not in (1, len(xs)):
        hint = "give its .trk file, or export the columns frame, pixelx and pixely"
        raise sheet.mistake(f"Tracker's t, x and y are seconds and lengths along its own axes: {hint}")
    if len(xs) > 1 and columns.count("t") == 1 and columns.index("t") > xs[0]:
        raise sheet.mistake("expected t first; if columns were moved, the names above them may not fit")
    refuse_summary(sheet.path, ((row.line, row.text(0)) for row in sheet.rows()))
    refuse_average_in(sheet, frames[0], xs + ys, None)
    names = _titles(sheet.above, len(xs))
    tracks = list(zip(names, frames * (len(xs) // len(frames)), xs, ys, strict=True))
    labels = (
        Label(name, row.frame(frame), row.number(x), row.number(y))
        for row in sheet.rows()
        for name, frame, x, y in tracks
        if row.text(x)
    )
    return LabelFile("Tracker", labels)


def _titles(above: list[list[str]], count: int) -> list[str]:
    """The names of the tracks. People add notes above the header, which start in the first column."""
    rows = [row for row in above if sum(map(bool, row)) == count and not row[0].startswith(("# ", "#multi:"))]
    of_tracker = [row for row in rows if not row[0] or TITLE.fullmatch(row[0])] or rows
    return list(filter(None, of_tracker[-1])) if of_tracker else [f"track{n + 1}" for n in range(count)]


def _without_subscript(name: str) -> str:
    """Tracker writes pixelx or pixel_{x}."""
    return re.sub(r"[_{}]", "", name) if "{" in name else name


FORMAT = LabelFormat(
    title="Tracker", endings=(".trk", ".trz", ".csv", ".txt"), read=read, table_reader=table_reader
)
