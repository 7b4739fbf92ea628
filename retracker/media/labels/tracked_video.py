"""The video that a result was tracked in."""

import os
from pathlib import Path

from retracker.media.files import open_npz
from retracker.media.labels.records import StoredVideo
from retracker.media.track_files import is_npz


def tracked_video(source: Path) -> StoredVideo:
    """The video that a result was tracked in, as seen from the result; nameless for another source.

    A download of the browser app knows only what the video was called there.
    """
    return next(iter(_stored_videos(source)), StoredVideo())


def tracked_files(source: Path) -> list[Path]:
    """Find what lies at the paths that a result records. These are two if the result was copied elsewhere."""
    paths = [video.path for video in _stored_videos(source)]
    files = [source.parent / path for n, path in enumerate(paths) if n == 0 or os.path.isabs(path)]
    return [file for file in files if os.path.exists(file)]


def knows_its_images(source: Path) -> bool:
    """Tell whether a source is a result that records the contents of its image files."""
    if not (is_npz(source) and source.is_file()):
        return False
    with open_npz(source, "tracks") as stored:
        return "checksums" in stored


def _stored_videos(source: Path) -> list[StoredVideo]:
    if not (is_npz(source) and source.is_file()):
        return []
    with open_npz(source, "tracks") as stored:
        if "confidence" not in stored:  # labels may hold their frames under "video"
            return []
        paths = [str(stored[key]) for key in ("source", "video") if key in stored]
        num_bytes = int(stored["video_bytes"]) if "video_bytes" in stored else None
    return [StoredVideo.at(path)._replace(num_bytes=num_bytes) for path in paths if path]
