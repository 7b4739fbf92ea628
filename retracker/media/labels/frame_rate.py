"""Warning of videos in which programs that seek by time show other frames."""

import numpy as np

from retracker.media.labels.records import MISCOUNTED, LabelledVideo, StoredVideo
from retracker.media.sources import VideoFile
from retracker.media.video import scan_packets

MAX_SCANNED_BYTES = 2**30  # of a video that is read in full for the times of its frames
ON_UNEVEN = {"SLEAP": "export a package with the images", "napari": "open the video with ReTracker's reader"}


def uneven_rate(program: str, stored: StoredVideo, video: LabelledVideo) -> str:
    """Say that a program which seeks by time may have shown other frames; empty for an even rate."""
    may_seek = stored.num_frames or program == "napari"
    if not (may_seek and isinstance(video.frames, VideoFile) and _is_uneven(video.frames)):
        return ""
    risk = f"{stored.name or video.stem} has an uneven frame rate, so {program} may have shown other frames"
    return (
        f"{risk}; if labels lie beside the animal, {ON_UNEVEN.get(program, 'label a folder of its frames')}"
    )


def _is_uneven(video: VideoFile) -> bool:
    try:
        if video.path.stat().st_size > MAX_SCANNED_BYTES:
            return False
        count, times = scan_packets(video.path)
    except ValueError, OSError:  # damage is named where the frames are read
        return False
    if times is None or len(times) < 2:  # AVI has no times, but its index counts the dropped frames
        return video.path.suffix.lower() == ".avi" and (video.declared() or 0) > count + MISCOUNTED
    even, step = np.linspace(times[0], times[-1], len(times), retstep=True)
    return bool(abs(even - times).max() > step)
