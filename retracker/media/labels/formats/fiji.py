"""Fiji: selections (.roi, RoiSet.zip), and the tables of Measure, Manual Tracking and TrackMate."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import inf, isnan, nan
from pathlib import Path
from typing import Any

from retracker.media.folders import is_picture, is_video
from retracker.media.labels import PIXEL_CENTRE
from retracker.media.labels.containers import DAMAGED, members_of, optional, starts_with
from retracker.media.labels.image_order import in_fijis_order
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
    listed,
    stem_of,
)
from retracker.media.labels.stored_pixels import TURNED, orientations_of
from retracker.media.labels.summaries import refuse_average_in, refuse_summary
from retracker.media.labels.video_columns import videos_of_rows
from retracker.media.text_tables import Row, Sheet

ROI = b"Iout"  # how a selection starts
AVI_TIME = re.compile(r"\.avi:(?:.*:)?(\d+\.\d\d) s$", re.IGNORECASE)  # ends the Label of a frame of an AVI
ROUNDED_S = 0.0051  # by which that may be off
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
    file = LabelFile("Fiji", labels, remark=remark)
    is_of_stack = not remark or any(label.frame for label in labels)
    return in_fijis_order(file, video) if is_of_stack else file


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
    # Results > Summarize names its rows in the column Label.
    refuse_summary(sheet.path, ((row.line, row.text(place)) for row in rows for place in (0, title)))
    refuse_average_in(sheet, frame, (x, y), name)
    animals = [None if individual is None else row.text(individual) for row in rows]
    parts = parts_of([row.text(name) for row in rows], animals)
    videos, unread = videos_of_rows(sheet, rows)
    own_names = "", video.stem.casefold()
    own = [row for row, stated in zip(rows, videos, strict=True) if stated.name.casefold() in own_names]
    is_of_single_images = frame is None and not any(stated.name for stated in videos)
    photographs = _photographs(sheet, rows, title, video) if is_of_single_images else []
    by_image = {} if photographs else _frames_by_image(own, title, frame, video)

    def labels() -> Iterator[Label]:
        for row, part, animal, stated in zip(rows, parts, animals, videos, strict=True):
            centre = 0.0 if row.number(area) > 0 or "x" not in sheet.names else PIXEL_CENTRE
            column, line = video.calibration.to_pixels(row.number(x), row.number(y))
            t = by_image.get(row.line, 0 if frame is None else row.frame(frame, first=1))
            stored = stated if stated.name or by_image else _titled_video(row.text(title))
            yield Label(part, t, column + centre, line + centre, animal, video=stored)

    if photographs:
        remarks = [unread, _units_remark(video.calibration), _on_scaled_images(video)]
        return _on_photographs(labels(), photographs, remarks)
    guess = _on_other_folders(own, title, video) if by_image else _guess_of_frames(rows, title, frame)
    remarks = [guess, unread, _units_remark(video.calibration), _on_scaled_images(video)]
    file = LabelFile("Fiji", labels(), remark=", ".join(filter(None, remarks)))
    return file if by_image or frame is None else in_fijis_order(file, video)


def _photographs(sheet: Sheet, rows: list[Row], title: int | None, video: LabelledVideo) -> list[Path]:
    """Find the image that each row names, in the given folder or beside the table, unless all are frames."""
    folder = video.path or Path(sheet.path).parent
    images = [folder.absolute() / row.text(title).partition(":")[0] for row in rows]
    each = set(images)
    if video.is_upload or all(stem_of(image.name) in video.frame_of_image for image in each):
        return []
    if video.path is None and any(LabelledVideo(image).is_tiff for image in each):  # each is read as a video
        return []
    return images if all(is_picture(image) and os.path.isfile(image) for image in each) else []


def _on_photographs(labels: Iterator[Label], images: list[Path], remarks: list[str]) -> LabelFile:
    folder = images[0].parent
    stills = StoredVideo(folder.name, str(folder), is_stills=True)
    placed = [
        label._replace(frame=nan, video=stills, image=str(image))
        for label, image in zip(labels, images, strict=True)
    ]
    turned = listed(orientations_of({image.name: image for image in images}))
    return LabelFile("Fiji", placed, ", ".join(filter(None, [*remarks, turned and f"{TURNED} ({turned})"])))


def _titled_video(title: str) -> StoredVideo:
    window = Path(title.partition(":")[0])  # then come the selection and the slice
    if is_video(window):  # people keep the AVI for Fiji beside its original
        return StoredVideo.at(window.name)
    return StoredVideo(stem_of(window.name) if is_picture(window) else "")


def _frames_by_image(
    rows: list[Row], title: int | None, frame: int | None, video: LabelledVideo
) -> dict[int, int]:
    """Find the frame of each line, if the column Label names a folder's images, as Fiji does in a sequence.

    Raises ValueError if the folder lacks some of them.
    """
    # Without names, slices are called by their numbers.
    are_numbered = all(row.text(title).endswith(f":{row.text(frame)}") for row in rows)
    frames = {}
    for row in rows:
        window, *others = row.text(title).split(":")
        slices = others[-1:] if window == video.stem or not are_numbered else []
        images = [window] if is_picture(Path(window)) else []
        stems = (stem_of(name) if is_picture(Path(name)) else name for name in slices + images)
        if stem := next(filter(video.frame_of_image.__contains__, stems), None):
            frames[row.line] = video.frame_of_image[stem]
    if frames and (lost := [row for row in rows if row.line not in frames]):
        remedy = "remove its rows, or name each row's folder in a column video"
        raise lost[0].mistake(f"{lost[0].text(title)!r} is no image of {video.path}; {remedy}")
    return frames


def _stacks(rows: list[Row], title: int | None) -> list[str]:
    """List the windows that are called like no file: substacks, copies, and folders of images."""
    windows = dict.fromkeys(row.text(title).partition(":")[0] for row in rows)
    return [window for window in windows if window and not _titled_video(window).name]


def _on_other_folders(rows: list[Row], title: int | None, video: LabelledVideo) -> str:
    others = listed(stack for stack in _stacks(rows, title) if stack != video.stem)
    remedy = "if that is another recording, name each row's folder in a column video"
    return others and f"with the rows of {others} on the images of {video.stem} ({remedy})"


def _guess_of_frames(rows: list[Row], title: int | None, frame: int | None) -> str:
    if frame is None:
        return "all in the first frame, for want of a column Slice or Frame"
    if stacks := listed(_stacks(rows, title)):
        return f"with the slices of {stacks} taken as this video's frames (wrong if it had only some of them)"
    if names := listed(_opened_in_part(rows, title, frame)):
        return (
            f"with slices taken as frames, although their times show that {names} was not opened from its "
            "first frame (add the number of skipped frames to each slice)"
        )
    return ""


def _opened_in_part(rows: list[Row], title: int | None, frame: int) -> list[str]:
    """Name the AVI files for which no frame rate gives each slice the time that its Label states."""
    durations: dict[str, tuple[float, float]] = {}  # the shortest and the longest that a frame may have
    for row in rows:
        if (found := AVI_TIME.search(row.text(title))) and (number := row.number(frame)) > 0:
            name, seconds = row.text(title).partition(":")[0], float(found[1])
            shortest, longest = durations.get(name, (0, inf))
            shortest = max(shortest, (seconds - ROUNDED_S) / number)
            longest = min(longest, (seconds + ROUNDED_S) / number)
            durations[name] = shortest, longest
    return [name for name, (shortest, longest) in durations.items() if shortest > longest]


def _manual_tracking(sheet: Sheet, video: LabelledVideo) -> LabelFile:
    """The plugin Manual Tracking: the pixel that was clicked, in slices that count from 1."""
    # The degree sign of "Track n°" comes in any encoding.
    track = next(place for place, name in enumerate(sheet.names) if name.startswith("track n"))
    frame = next((place for place, name in enumerate(sheet.names) if name.startswith("slice")), None)
    if frame is None:
        raise sheet.mistake("expected Manual Tracking's column Slice n°")
    x, y = sheet.place("x"), sheet.place("y")
    refuse_average_in(sheet, frame, (x, y), None)
    rows = list(sheet.rows())
    videos, unread = videos_of_rows(sheet, rows)
    names = _of_tracks(rows, videos, track, sheet.find("name"))
    individual = sheet.find("individual")
    animals: Sequence[str | None] = (
        [None] * len(rows) if individual is None else _of_tracks(rows, videos, track, individual)
    )
    cells = {
        (stated, row.text(frame), animal, name, row.text(track))
        for row, name, animal, stated in zip(rows, names, animals, videos, strict=True)
        if name
    }
    if len({cell[:-1] for cell in cells}) < len(cells):
        names = [""] * len(rows)
        shared = "without its column name, as tracks share names (give each track its individual)"
    else:
        tracks = {(stated, animal, name, number) for stated, _, animal, name, number in cells}
        are_joined = len({one[:-1] for one in tracks}) < len(tracks)
        shared = "with the tracks of one name taken as one point" if are_joined else ""
    remark = ", ".join(filter(None, [unread, shared]))
    labels = (
        Label(
            part or f"track{row.number(track):g}",
            row.frame(frame, first=1),
            row.number(x) + PIXEL_CENTRE,
            row.number(y) + PIXEL_CENTRE,
            animal,
            video=stated,
        )
        for row, part, animal, stated in zip(rows, parts_of(names, animals), animals, videos, strict=True)
    )
    return in_fijis_order(LabelFile("Fiji's Manual Tracking", labels, remark), video)


def _of_tracks(rows: list[Row], videos: list[StoredVideo], track: int, column: int | None) -> list[str]:
    """Read an added column, which people may fill only in the first row of each track."""
    latest: dict[tuple[StoredVideo, str], str] = {}
    cells = []
    for row, video in zip(rows, videos, strict=True):
        if row.text(column):
            latest[video, row.text(track)] = row.text(column)
        cells.append(latest.get((video, row.text(track)), ""))
    return cells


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
    file = LabelFile("Fiji's TrackMate", labels(), remark=alone + _units_remark(calibration))
    return in_fijis_order(file, video)


def _on_scaled_images(video: LabelledVideo) -> str:
    """Say that a folder's images have a scale, which people may or may not have removed."""
    images = video.frames.images if video.is_images and video.frames is not None else ()
    unit = ""
    with suppress(ValueError, IndexError):  # a damaged scale is none
        unit = LabelledVideo(images[0]).calibration.unit
    if not unit:
        return ""
    return f"although {images[0].name} has a scale (if Fiji measured in {unit}, remove it and measure again)"


def _units_remark(calibration: Calibration) -> str:
    unit = f"{calibration.unit}, {calibration.pixel_size[0]:.4g} to a pixel" if calibration.unit else "pixels"
    origin = ", from ({:g}, {:g})".format(*calibration.origin) if any(calibration.origin) else ""
    axes = origin + (", with y upward" if calibration.is_y_up else "")
    return f"positions taken as {unit}{axes}" + (" as the video says" if calibration.unit or axes else "")


FORMAT = LabelFormat(
    title="Fiji", endings=(".roi", ".zip", ".csv", ".txt"), read=read, table_reader=table_reader
)
