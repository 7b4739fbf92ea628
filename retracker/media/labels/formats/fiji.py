"""Fiji: selections (.roi, RoiSet.zip), and the tables of Measure, Manual Tracking and TrackMate."""

import re
from collections.abc import Iterator
from math import isnan
from pathlib import Path
from typing import Any

import numpy as np

from retracker.media.folders import is_picture, is_video
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.containers import DAMAGED, members_of, optional, starts_with
from retracker.media.labels.individuals import parts_of
from retracker.media.labels.records import (
    PIXEL_UNITS,
    Calibration,
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    StoredVideo,
    TableReader,
    stem_of,
)
from retracker.media.labels.summaries import refuse_summary
from retracker.media.labels.video_columns import video_of_row
from retracker.media.text_tables import Sheet

ROI = b"Iout"  # how a selection starts
TRACKMATE_HEADINGS = 3  # rows below the header: names, short names and units


def read(path: Path, video: LabelledVideo) -> LabelFile | None:
    if starts_with(path, ROI):
        return _selections(path, [path.read_bytes()], video)
    contents = members_of(path, lambda name: name.lower().endswith(".roi"))
    return _selections(path, contents, video) if contents else None


def table_reader(header: list[str], _above: list[list[str]]) -> TableReader | None:
    names = {cell.lower() for cell in header}
    if names & {"axis-0", "frame_idx"}:  # napari and SLEAP, whose further columns may have any name
        return None
    if {"position_x", "position_y", "frame"} <= names:
        return _trackmate
    # Capitals matter here: a table of our own may have the columns x, y, frame and area.
    has_position = {"X", "Y"} <= set(header) or {"XM", "YM"} <= set(header)
    if has_position and any(name.startswith("track n") for name in names):
        return _manual_tracking
    has_columns = header[0] == " " or {"Area", "Mean"} <= set(header) or bool({"Slice", "Ch"} & set(header))
    has_only_slices = {"x", "y", "slice"} <= names and "frame" not in names
    return _results if "t" not in names and ((has_position and has_columns) or has_only_slices) else None


def _selections(path: Path, contents: list[bytes], video: LabelledVideo) -> LabelFile:
    """Fiji's points, and the centres of its ovals and rectangles. They are in pixels, whatever the scale."""
    roifile = optional(("roifile", "roifile"), path, "Fiji")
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


def _results(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """Analyze > Measure. Frames count from 1; points from the centre of a pixel, areas from its corner."""
    x, y = map(sheet.place, ("x", "y") if "x" in sheet.names else ("xm", "ym"))
    frame, area, name = sheet.find("frame", "slice"), sheet.find("area"), sheet.find("name")
    title, individual = sheet.find("label"), sheet.find("individual")
    rows = list(sheet.rows())
    numbers = [(0 if frame is None else row.number(frame), row.number(x), row.number(y)) for row in rows]
    words = [(row.text(name), row.text(title)) for row in rows]  # Results > Summarize names its rows there
    refuse_summary(sheet.path, [row.line for row in rows], np.array(numbers, float).reshape(-1, 3), words)
    animals = [None if individual is None else row.text(individual) for row in rows]
    parts = parts_of([row.text(name) for row in rows], animals)

    def labels() -> Iterator[Label]:
        for row, part, animal in zip(rows, parts, animals, strict=True):
            centre = 0.0 if row.number(area) > 0 or "x" not in sheet.names else PIXEL_CENTRE
            column, line = video.calibration.to_pixels(row.number(x), row.number(y))
            t = 0 if frame is None else row.frame(frame, first=1)
            t, titled = _place_of(row.text(title), t, video)
            stated = video_of_row(sheet, row)
            stored = stated if stated.name else titled
            yield Label(part, t, column + centre, line + centre, animal, video=stored)

    found = list(labels())
    is_unnumbered = frame is None and not any(label.frame for label in found)
    where = "all in the first frame, for want of a column Slice or Frame, " if is_unnumbered else ""
    if any(row.text(title).startswith("Substack") for row in rows):
        where += "with the slices of a substack taken as the frames of this video, "
    return LabelFile("Fiji", found, remark=where + _units_remark(video.calibration))


def _place_of(title: str, t: float, video: LabelledVideo) -> tuple[float, StoredVideo]:
    """Find the frame and the video of a row by its Label: the window, then the selection and the slice.

    In a sequence of images the slice is called like its file, wherever the import has begun.
    """
    window, *others = title.split(":")
    is_file = is_picture(Path(window)) or is_video(Path(window))
    image = window if is_file else "".join(others[-1:])
    for name in (image, stem_of(image)):
        if name in video.frame_of_image:
            return video.frame_of_image[name], StoredVideo()
    return t, StoredVideo(stem_of(window) if is_file else "")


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
            video=video_of_row(sheet, row),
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
            position = column + PIXEL_CENTRE, line + PIXEL_CENTRE
            yield Label(name, row.frame(frame), *position, provenance=Provenance.PREDICTED, confidence=1.0)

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


FORMAT = LabelFormat(
    title="Fiji", endings=(".roi", ".zip", ".csv", ".txt"), read=read, table_reader=table_reader
)
