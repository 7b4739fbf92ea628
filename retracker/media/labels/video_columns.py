"""The columns in which people say which video a row of their table is of."""

from pathlib import Path

from retracker.media.folders import is_video
from retracker.media.labels.records import StoredVideo
from retracker.media.text_tables import Row, Sheet

VIDEO = "video"
FILES = ("file", "filename", "file_name", "video_name", "video_file", "video_path")  # may name images, too


def video_of_row(sheet: Sheet, row: Row) -> StoredVideo:
    """Find the video in a column that was added to a program's table; nameless without one."""
    file = row.text(sheet.find(*FILES))
    cell = row.text(sheet.find(VIDEO)) or (file if file and is_video(Path(file)) else "")
    return StoredVideo.at(cell) if cell else StoredVideo()
