"""The video that a result was tracked in."""

from pathlib import Path

from retracker.media.files import open_npz
from retracker.media.labels.records import (
    StoredVideo,
)
from retracker.media.track_files import is_npz


def tracked_video(source: Path) -> StoredVideo:
    """The video that a result was tracked in, as seen from the result; nameless for another source.

    A download of the browser app knows only what the video was called there.
    """
    if not (is_npz(source) and source.is_file()):
        return StoredVideo()
    with open_npz(source, "tracks") as stored:
        is_tracked = "confidence" in stored  # labels may hold their frames under "video"
        paths = [str(stored[key]) for key in ("source", "video") if key in stored and is_tracked]
    return StoredVideo.at(next(filter(None, paths), ""))
