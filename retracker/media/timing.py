"""The rate at which frames were taken, which for slow motion and time-lapse is not that of playback."""

import re
from collections.abc import Mapping
from contextlib import suppress
from math import inf
from pathlib import Path

ANDROID_TAG = "com.android.capture.fps"
# Ordinary recordings have that tag too, and fall short of its rate in dim light, but they have sound.
MIN_SLOW_FPS = 90.0  # from this rate on, a recording with sound may be slow motion
SAME_RATE = 1.1  # rates within this factor of each other are taken for the same
SONY_TAIL = 2**16  # bytes at the end of a file, in which Sony's cameras describe the recording
WATCHABLE_FPS = (5.0, 60.0)  # image sequences are played in real time if their rate is in this range


def check_fps(fps: float | int, name: str = "fps") -> float:
    """Return a rate that a user stated; raises a ValueError that starts with ``name`` if it is none."""
    if not 0 < fps < inf:
        raise ValueError(f"{name}: expected a positive number of frames per second, got {fps:g}")
    return float(fps)


def stored_slowdown(path: Path, tags: Mapping[str, str], playback_fps: float, *, has_sound: bool) -> float:
    """How many times slower than real time a video plays, as its camera noted; 1 if it noted nothing."""
    slowdown = _sony_slowdown(path)
    with suppress(KeyError, ValueError):
        capture_fps = check_fps(float(tags[ANDROID_TAG]))
        if capture_fps >= MIN_SLOW_FPS or not has_sound:
            slowdown = capture_fps / playback_fps
    return 1.0 if is_same_rate(slowdown, 1.0) else slowdown


def is_same_rate(fps: float, other: float) -> bool:
    return 1 / SAME_RATE < fps / other < SAME_RATE


def is_watchable(fps: float) -> bool:
    slowest, fastest = WATCHABLE_FPS
    return slowest <= fps <= fastest


def _sony_slowdown(path: Path) -> float:
    """The factor of "slow and quick" recordings, from the XML at the end of the file or beside it."""
    for file in (path, path.with_name(f"{path.stem}M01.XML")):
        with suppress(OSError, LookupError, ValueError), file.open("rb") as opened:
            opened.seek(max(0, file.stat().st_size - SONY_TAIL))
            [attributes] = re.findall(rb"<VideoFrame ([^>]*)>", opened.read())
            rates = dict(re.findall(rb'(capture|format)Fps="([\d.]+)', attributes))
            return check_fps(float(rates[b"capture"])) / check_fps(float(rates[b"format"]))
    return 1.0
