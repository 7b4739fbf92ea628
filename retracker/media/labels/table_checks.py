"""Check what a table of one's own says of its video and its images."""

import re
from collections.abc import Iterable
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

from retracker.media.folders import is_picture, is_video
from retracker.media.labels.image_order import listed_otherwise
from retracker.media.labels.nearby import videos_near
from retracker.media.labels.records import LabelledVideo, folder_of, listed, stem_of
from retracker.media.labels.resolving import Evidence, Wanted, resolve
from retracker.media.labels.video_columns import FILES, VIDEO, video_called
from retracker.media.series import natural_order
from retracker.media.text_tables import NumberTable

IMAGES = ("image", "image_name", "image_path", *FILES)  # the columns that may name each row's image


def video_column(table: NumberTable) -> list[str]:
    """Find what each row calls its video, if anything; empty if no column names videos."""
    columns = [table.texts.get(VIDEO, [])]
    for cells in filter(None, map(table.texts.get, FILES)):
        videos = {cell for cell in set(cells) if is_video(Path(cell))}
        columns.append([cell if cell in videos else "" for cell in cells])
    return next(filter(any, columns), [])


def stated_video(path: str | Path, table: NumberTable) -> str:
    """Find the video that a table's rows name; empty if none. Raises ValueError if they name several."""
    videos = dict.fromkeys(filter(None, video_column(table)))
    if len(videos) > 1:
        remedy = "save a table for each, under the name of its video"
        raise ValueError(f"{path}: has rows of several videos ({listed(videos)}); {remedy}")
    return next(iter(videos), "")


def other_video(path: Path, stated: str, video: LabelledVideo, *, is_strict: bool) -> str:
    """Say that a table's rows do not name the video for which they are read; empty if they may.

    If ``is_strict``, raises ValueError if the video that they name is there, too.
    """
    if not stated or video.path is None:
        return ""
    wanted = Wanted(video_called(stated), None if video.is_upload else path)
    match = resolve(wanted, [video, *videos_near(wanted, video.path.parent)] if video.frames else [video])
    if is_strict and match.evidence and not wanted.is_namesake(video) and match.video is not video:
        remedy = "give that video and name the table after it, or correct the column"
        raise ValueError(f"{path}: has rows of the video {stated}, not of {video.path}; {remedy}")
    is_named = wanted.is_namesake(video) and (not folder_of(stated) or wanted.num_shared_folders(video))
    if is_named or (match.video is video and match.evidence >= Evidence.PATH):
        return ""
    return (
        f"rows that name the video {stated} are used for {video.place if folder_of(stated) else video.stem}"
    )


def _stems(stated: str) -> tuple[str, str]:
    """Give both readings of a cell, whose last dot may or may not begin an ending."""
    return stem_of(stated), normalize("NFC", PureWindowsPath(stated).name)


def other_image(table: NumberTable, video: LabelledVideo) -> str:
    """Name the first row whose frame is not the image that it names; empty if there is none."""
    columns = [name for name in IMAGES if name in table.texts]
    if not columns or video.frames is None:
        return ""
    frames: dict[str, list[int]] = {}
    for t, image in enumerate(video.frames.images):
        for spelling in _spellings(image.name):
            frames.setdefault(spelling, []).append(t)
    for column in columns:
        cells = table.texts[column]
        named = [next(filter(None, map(frames.get, _spellings(cell))), []) for cell in cells]
        if not any(named):  # it names something else
            continue
        for line, t, cell, own in zip(table.lines, table.columns["t"], cells, named, strict=True):
            if t not in own and (own or is_picture(Path(cell))):
                place = f"frame {own[0]} of {video.title}, not {t:g}" if own else f"no frame of {video.title}"
                remedy = f"correct the rows, or remove the column {column} if their frames are right"
                return f"line {line}: names the image {cell}, which is {place}; {remedy}"
    return ""


def _spellings(cell: str) -> list[str]:
    """List an image's name with its ending, and without. A mere number may be a count, and is none."""
    stem, name = _stems(cell.casefold())
    if is_picture(Path(name)):
        return [name, stem]
    return [] if name.isdecimal() else [name]


def other_numbering(frame: int, video: LabelledVideo) -> str:
    """Say which image a frame is, if another image of the folder has that number in its name."""
    stems = {t: stem for stem, t in video.frame_of_image.items()}
    numbered = [t for t, stem in stems.items() if re.search(rf"(?<!\d)0*{frame}\D*$", stem)]
    if frame not in stems or not numbered or frame in numbered:
        return ""
    return (
        f"frames are counted from 0, so frame {frame} is the image {stems[frame]}, not {stems[numbered[0]]}"
    )


def other_order(frames: Iterable[int], video: LabelledVideo) -> str:
    """Say which images a table's frames are, if they may have been counted otherwise."""
    images = video.frames.images if video.is_images and video.frames is not None else ()
    inside = [t for t in frames if 0 <= t < len(images)]
    stills = listed_otherwise(video, natural_order)
    t = min((t for t in inside if t in stills), default=None)
    if t is None:
        return ""
    still = stills[t]
    return (
        f"frame {t} is taken to be {images[t].name}, as in a video, and not {still.name}, as among stills; "
        "to correct stills, give the table to track --stills, and learn from that result"
    )
