"""Labels in text tables: of DeepLabCut, SLEAP, napari, Fiji and Tracker. Each is known by its header."""

import re
from collections.abc import Callable, Iterator
from math import isnan, nan
from pathlib import Path
from unicodedata import normalize

from retracker.media.folders import is_picture, is_video
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.records import (
    EXTRACTED_FRAME,
    NO_ANIMAL,
    PIXEL_UNITS,
    Calibration,
    Label,
    LabelFile,
    LabelledVideo,
    StoredVideo,
    folder_of,
    point_name,
    stem_of,
)
from retracker.media.text_tables import Row, Sheet, open_sheet

# How DeepLabCut and SLEAP name their predictions after the video.
DEEPLABCUT_RESULT = re.compile(r"(.+?)(?:DLC|DeepCut)_\w*[sS]huffle\d")
SLEAP_RESULT = re.compile(r".*?\.\d{3}_(.+)\.analysis\.\w+$")
TRACKER_TITLE = re.compile(r"(mass[ae]?|masa)[ _][A-Z]", re.IGNORECASE)  # its default names for a track
TRACKMATE_HEADINGS = 3  # rows below the header: names, short names and units

Reader = Callable[[Sheet, LabelledVideo], LabelFile]


def read_label_table(path: str | Path, video: LabelledVideo) -> LabelFile | None:
    """The labels of a table that one of the programs wrote; None for any other table."""
    found = open_sheet(path, _reader_for)
    if found is None:
        return None
    sheet, read = found
    return read(sheet, video)


def _reader_for(header: list[str], above: list[list[str]]) -> Reader | None:
    names = {cell.lower() for cell in header}
    titles = [cell for row in above for cell in row if cell]
    # Capitals matter here: a table of our own may have the columns x, y, frame and area.
    has_fiji_position = {"X", "Y"} <= set(header) or {"XM", "YM"} <= set(header)
    has_fiji_columns = (
        header[0] == " " or {"Area", "Mean"} <= set(header) or bool({"Slice", "Ch"} & set(header))
    )
    has_tracker_title = any(TRACKER_TITLE.fullmatch(title) or title == "#multi:" for title in titles)
    kinds: tuple[tuple[bool, Reader], ...] = (
        (header[0].lower() == "coords" and "x" in names, _deeplabcut),
        ("frame_idx" in names and {"node", "x", "y"} <= names, _sleap_points),
        ("frame_idx" in names and any(name.endswith(".x") for name in names), _sleap_instances),
        ({"axis-0", "axis-1"} <= names, _napari),
        ({"position_x", "position_y", "frame"} <= names, _trackmate),
        (has_fiji_position and any(name.startswith("track n") for name in names), _manual_tracking),
        (has_fiji_position and has_fiji_columns and "t" not in names, _fiji_results),
        ({"x", "y", "slice"} <= names and not {"t", "frame"} & names, _fiji_results),
        ("pixelx" in map(_without_subscript, names) or (has_tracker_title and {"t", "x"} <= names), _tracker),
    )
    return next((read for fits, read in kinds if fits), None)


def _deeplabcut(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """Labels (a row for each image) or predictions (a row for each frame), of one animal or several."""
    columns = _deeplabcut_columns(sheet)
    first = sheet.names.index("x")
    by_people = Path(sheet.path).name.startswith("CollectedData")  # may have a likelihood, which is 1
    analysed = _video_in_name(sheet, DEEPLABCUT_RESULT)

    def labels() -> Iterator[Label]:
        for row in sheet.rows():
            frame, image = _deeplabcut_frame(row, first)
            video = StoredVideo(folder_of(image)) if image else analysed
            for (name, animal, part), places in columns.items():
                x, y = (row.number(places[axis]) + PIXEL_CENTRE for axis in "xy")
                confidence = nan if by_people else row.number(places.get("likelihood"))
                yield Label(name, frame, x, y, confidence, video, animal, part, image, row.line)

    return LabelFile("DeepLabCut", labels())


def _video_in_name(sheet: Sheet, pattern: re.Pattern) -> StoredVideo:
    named = pattern.match(normalize("NFC", Path(sheet.path).name))
    return StoredVideo(named[1] if named else "")


def _deeplabcut_columns(sheet: Sheet) -> dict[tuple[str, str, str], dict[str, int]]:
    """For each point (its name, animal and part), the places of its x, its y and perhaps its likelihood."""
    headings = {row[0].lower(): row + [""] * (len(sheet.header) - len(row)) for row in sheet.above if row}
    if "bodyparts" not in headings:
        raise sheet.mistake("expected DeepLabCut's row of bodyparts above that of coords")
    if "z" in sheet.names:
        raise sheet.mistake("expected DeepLabCut's positions in the pixels of one camera, got x, y and z")
    animals = [normalize("NFC", animal) for animal in headings.get("individuals", [""] * len(sheet.names))]
    first = sheet.names.index("x")
    num_animals = len(set(animals[first:]) - {"", NO_ANIMAL})
    columns: dict[tuple[str, str, str], dict[str, int]] = {}
    for place in range(first, len(sheet.names)):
        if sheet.names[place] in ("x", "y", "likelihood"):
            animal, part = animals[place], normalize("NFC", headings["bodyparts"][place])
            name = part if animal == NO_ANIMAL else point_name(animal, part, num_animals)
            if columns.setdefault((name, animal, part), {}).setdefault(sheet.names[place], place) != place:
                raise sheet.mistake(f"expected one column {sheet.names[place]} for {name!r}, got several")
    for (name, _, _), places in columns.items():
        if not {"x", "y"} <= places.keys():
            raise sheet.mistake(f"expected DeepLabCut's columns x and y for {name!r}")
    return columns


def _deeplabcut_frame(row: Row, num_cells: int) -> tuple[float, str]:
    """The frame and the image of a row, which starts with a frame's number or an image's path."""
    image = "/".join(filter(None, map(row.text, range(num_cells)))).replace("\\", "/")
    if image.isdecimal():
        return int(image), ""
    extracted = EXTRACTED_FRAME.fullmatch(stem_of(image))
    return (int(extracted[1]) if extracted else nan), image


def _sleap_instances(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """The analysis CSV: a row for each animal and frame."""
    nodes = [cell[:-2] for cell in sheet.header if cell.lower().endswith(".x")]
    columns = [(node, sheet.place(f"{node}.x"), sheet.place(f"{node}.y")) for node in nodes]
    return _sleap(sheet, lambda _: [(*column, sheet.find(f"{column[0]}.score")) for column in columns])


def _sleap_points(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """A row for each point and frame."""
    node, x, y = map(sheet.place, ("node", "x", "y"))
    return _sleap(sheet, lambda row: [(row.text(node), x, y, sheet.find("score"))])


def _sleap(sheet: Sheet, nodes_of: Callable[[Row], list[tuple[str, int, int, int | None]]]) -> LabelFile:
    """``nodes_of`` gives the name of each node in a row, and the places of its x, y and score."""
    frame, track = sheet.place("frame_idx"), sheet.find("track")
    path, number = sheet.find("video_path"), sheet.find("video_idx")
    num_animals = len({row.text(track) for row in sheet.rows()} - {""})
    analysed = _video_in_name(sheet, SLEAP_RESULT)

    def labels() -> Iterator[Label]:
        for row in sheet.rows():
            video = analysed._replace(dataset=row.text(number))
            video = StoredVideo.at(row.text(path)) if row.text(path) else video
            for node, x, y, score in nodes_of(row):
                name = point_name(row.text(track), node, num_animals)
                position = row.number(x) + PIXEL_CENTRE, row.number(y) + PIXEL_CENTRE
                yield Label(
                    name, row.frame(frame), *position, row.number(score), video, row.text(track), node
                )

    return LabelFile("SLEAP", labels())


def _napari(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """A points layer: (frame, y, x), or (y, x) of the first frame, and then its features."""
    if "shape-type" in sheet.names:
        raise sheet.mistake("expected a points layer of napari, got a shapes layer")
    axes = [place for place, name in enumerate(sheet.names) if name.startswith("axis-")]
    if len(axes) > 3:
        raise sheet.mistake(f"expected napari's points with the axes time, y and x, got {len(axes)} axes")
    *time, y, x = (sheet.place(f"axis-{n}") for n in range(len(axes)))
    name = sheet.find("label", "name")
    animal = sheet.find("id") if "likelihood" in sheet.names else None  # a layer of napari-deeplabcut
    num_animals = len({row.text(animal) for row in sheet.rows()} - {""})
    found_y, found_x, keyframe = map(sheet.find, ("found_y", "found_x", "keyframe"))

    def labels() -> Iterator[Label]:
        for row in sheet.rows():
            # Of a result of our own widget, only the points that a person placed or moved are labels.
            moved = abs(row.number(y) - row.number(found_y)) + abs(row.number(x) - row.number(found_x))
            is_tracked = moved < 1e-3 and row.text(keyframe).lower() not in ("true", "1", "1.0")
            frame = row.number(time[0]) if time else 0
            yield Label(
                point_name(row.text(animal), row.text(name), num_animals),
                round(frame, 0),  # a layer with a scale in time has frames such as 2.9999
                row.number(x) + PIXEL_CENTRE,
                row.number(y) + PIXEL_CENTRE,
                row.number(sheet.find("confidence")) if is_tracked else nan,
                animal=row.text(animal),
                part=row.text(name),
            )

    return LabelFile("napari", labels())


def _fiji_results(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """Analyze > Measure. Frames count from 1; points from the centre of a pixel, areas from its corner."""
    x, y = map(sheet.place, ("x", "y") if "x" in sheet.names else ("xm", "ym"))
    frame, area, name = sheet.find("frame", "slice"), sheet.find("area"), sheet.find("name")
    title = sheet.find("label")

    def labels() -> Iterator[Label]:
        for row in sheet.rows():
            centre = 0.0 if row.number(area) > 0 or "x" not in sheet.names else PIXEL_CENTRE
            column, line = video.calibration.to_pixels(row.number(x), row.number(y))
            t = 0 if frame is None else row.frame(frame, first=1)
            image = Path(row.text(title).partition(":")[0])  # then come the selection and the slice
            stored = StoredVideo(stem_of(image.name) if is_picture(image) or is_video(image) else "")
            yield Label(row.text(name), t, column + centre, line + centre, video=stored)

    where = "all in the first frame, for want of a column Slice or Frame, " if frame is None else ""
    return LabelFile("Fiji", labels(), remark=where + _units_remark(video.calibration))


def _manual_tracking(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """The plugin Manual Tracking: the pixel that was clicked, in slices that count from 1."""
    # The degree sign of "Track n°" comes in any encoding.
    track = next(place for place, name in enumerate(sheet.names) if name.startswith("track n"))
    frame = next((place for place, name in enumerate(sheet.names) if name.startswith("slice")), None)
    if frame is None:
        raise sheet.mistake("expected Manual Tracking's column Slice n°")
    x, y = sheet.place("x"), sheet.place("y")
    labels = (
        Label(
            f"track{row.number(track):g}",
            row.frame(frame, first=1),
            row.number(x) + PIXEL_CENTRE,
            row.number(y) + PIXEL_CENTRE,
        )
        for row in sheet.rows()
    )
    return LabelFile("Fiji's Manual Tracking", labels)


def _trackmate(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """TrackMate's spots, which are predictions. Frames count from 0, positions from a pixel's centre."""
    x, y, frame = map(sheet.place, ("position_x", "position_y", "frame"))
    track = sheet.find("track_id")
    top = [row for row, _ in zip(sheet.rows(), range(TRACKMATE_HEADINGS), strict=False)]
    headings = {row.line: row.text(x) for row in top if not re.search(r"\d", row.text(x))}
    unit = next((text[1:-1] for text in headings.values() if text.startswith("(")), None)
    calibration = Calibration()
    if unit not in PIXEL_UNITS:  # TrackMate knows no origin, and no inverted axis
        calibration = Calibration(video.calibration.unit, video.calibration.pixel_size).in_unit(unit or "")
    if unit and unit not in PIXEL_UNITS and not calibration.unit:
        hint = "track the TIFF that stores the size of its pixels, or remove the scale in Fiji"
        raise sheet.mistake(f"TrackMate's positions are in {unit}, not in pixels: {hint}")
    has_tracks = any(row.text(track).isdecimal() for row in sheet.rows())

    def labels() -> Iterator[Label]:
        for row in sheet.rows():
            if row.line in headings or (has_tracks and isnan(row.number(track))):
                continue
            column, line = calibration.to_pixels(row.number(x), row.number(y))
            name = f"track{row.number(track):.0f}" if has_tracks else ""
            yield Label(name, row.frame(frame), column + PIXEL_CENTRE, line + PIXEL_CENTRE, confidence=1.0)

    num_alone = sum(
        has_tracks and row.line not in headings and isnan(row.number(track)) for row in sheet.rows()
    )
    alone = f"without the spots that are in no track ({num_alone}), " if num_alone else ""
    return LabelFile("Fiji's TrackMate", labels(), remark=alone + _units_remark(calibration))


def _units_remark(calibration: Calibration) -> str:
    unit = f"{calibration.unit}, {calibration.pixel_size[0]:.4g} to a pixel" if calibration.unit else "pixels"
    origin = ", from ({:g}, {:g})".format(*calibration.origin) if any(calibration.origin) else ""
    axes = origin + (", with y upward" if calibration.is_y_up else "")
    return f"positions taken as {unit}{axes}" + (" as the video says" if calibration.unit or axes else "")


def _tracker(sheet: Sheet, _video: LabelledVideo) -> LabelFile:
    """An exported table: the columns of each track stand below its name. Its x and y are not pixels."""
    columns = [_without_subscript(name) for name in sheet.names]
    xs, ys, frames = (
        [n for n, name in enumerate(columns) if name == c] for c in ("pixelx", "pixely", "frame")
    )
    if not xs or len(xs) != len(ys) or len(frames) not in (1, len(xs)):
        hint = "give its .trk file, or export the columns frame, pixelx and pixely"
        raise sheet.mistake(f"Tracker's t, x and y are seconds and lengths along its own axes: {hint}")
    titles = [title for title in (sheet.above[-1] if sheet.above else []) if title]
    names = titles if len(titles) == len(xs) else [f"track{n + 1}" for n in range(len(xs))]
    tracks = list(zip(names, frames * (len(xs) // len(frames)), xs, ys, strict=True))
    labels = (
        Label(name, row.frame(frame), row.number(x), row.number(y))
        for row in sheet.rows()
        for name, frame, x, y in tracks
        if row.text(x)
    )
    return LabelFile("Tracker", labels)


def _without_subscript(name: str) -> str:
    """Tracker writes pixelx or pixel_{x}."""
    return re.sub(r"[_{}]", "", name) if "{" in name else name
