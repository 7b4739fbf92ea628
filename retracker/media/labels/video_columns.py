"""The columns in which people say which video a row of their table is of."""

import re
from collections.abc import Sequence
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

from retracker.media.folders import is_picture, is_video
from retracker.media.labels.records import StoredVideo, listed
from retracker.media.text_tables import Row, Sheet

VIDEO = "video"
FILES = ("file", "filename", "file_name", "video_name", "video_file", "video_path")  # may name images, too
READ = ("label", "name", "individual", "part")
WORD = re.compile(r"(?<![\d.])[^\W\d_]|\d[^\W\d_eE]")  # a letter, but for that of an exponent
NO_WORDS = {"true", "false", "nan", "infinity"}


def videos_of_rows(
    sheet: Sheet, rows: Sequence[Row], individual: int | None = None
) -> tuple[list[StoredVideo], str]:
    """Find each row's video in a column that was added to a program's table, or else give nameless ones.

    Returns a remark on such a column that is not read, too. Raises ValueError if it names several
    videos, and leaves a row without. ``individual`` is the place of the column of animals, if that has a
    heading of its own.
    """
    columns = map(sheet.find, (VIDEO, *FILES))
    column = next((one for one in columns if any(row.text(one) for row in rows)), None)
    nameless = [StoredVideo()] * len(rows)
    if column is None:
        return nameless, _on_added_columns(sheet, rows, individual)
    cells = [row.text(column) for row in rows]
    videos = {cell: video_called(cell) for cell in dict.fromkeys(cells) if cell}
    heading = sheet.names[column]
    are_names = heading == VIDEO and (len(videos) > 1 or not min(videos).removesuffix(".0").isdecimal())
    if not (are_names or any(is_video(Path(cell)) for cell in videos)):
        return nameless, f"without its column {heading} ({listed(videos)}), which names no video file"
    if "" in cells and len(videos) == 1:
        return [*videos.values()] * len(rows), f"with the rows that name no video as those of {min(videos)}"
    if "" in cells:
        raise rows[cells.index("")].mistake(f"names no video; fill the column {heading} in every row")
    return [videos[cell] for cell in cells], ""


def _on_added_columns(sheet: Sheet, rows: Sequence[Row], individual: int | None) -> str:
    """Name the unread columns that tell rows apart by words, as one of sessions or of animals does."""
    added = []
    for place, heading in enumerate(sheet.names):
        words = {row.text(place) for row in rows if WORD.search(row.text(place))}
        is_read = heading in READ or place == individual
        if not is_read and len({word.casefold() for word in words} - NO_WORDS) > 1:
            added.append(heading)
    remedy = f"videos and animals belong in columns called {VIDEO} and individual"
    return f"without its column {listed(added)} ({remedy})" if added else ""


def video_called(cell: str) -> StoredVideo:
    """A dot in a name such as dose0.5 begins no ending."""
    if is_video(Path(cell)) or is_picture(Path(cell)):
        return StoredVideo.at(cell)
    return StoredVideo(normalize("NFC", PureWindowsPath(cell).name), cell)
