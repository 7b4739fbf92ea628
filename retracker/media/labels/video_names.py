"""What the names and folders of two videos say about whether they are one."""

import os
import re
from collections.abc import Iterable
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

from retracker.media.labels.records import LabelledVideo, StoredVideo, folder_of


def namesakes(stored: Iterable[StoredVideo], video: LabelledVideo) -> list[StoredVideo]:
    """Those that have the video's name, and of them the ones whose paths end most like its own."""
    named = [one for one in stored if one.name.casefold() == video.stem.casefold() != ""]
    if len(named) < 2 or video.path is None or video.place is None:
        return named

    def likeness(one: StoredVideo) -> tuple[bool, int, bool, bool]:
        has_ending = PureWindowsPath(one.path).suffix.lower() == place.suffix.lower()
        is_same = os.path.isabs(one.path) and os.path.realpath(one.path) == str(place)
        return is_same, num_shared_folders(one.path, place), one.name == video.stem, has_ending

    place = video.place
    best = max(map(likeness, named))
    return [one for one in named if likeness(one) == best]


def num_shared_folders(stored: str, file: Path) -> int:
    """Count the folders above a file that a path of any machine has, too."""
    paths = (PureWindowsPath(normalize("NFC", path).casefold()) for path in (stored, os.path.abspath(file)))
    return len(os.path.commonprefix([path.parent.parts[::-1] for path in paths]))


def are_of_one_series(name: str, other: str) -> bool:
    """Whether two names differ only in their numbers, as day1 and day2 do."""
    return name != other and re.sub(r"\d+", "0", name) == re.sub(r"\d+", "0", other)


def beginnings(stem: str) -> list[str]:
    """List the videos that a file may be named after, the longest name first: day2_fixed, and day2."""
    shorter = [stem[: separator.start()] for separator in re.finditer(r"[-_. ]+", stem)]
    return [stem, *(name for name in reversed(shorter) if any(map(str.isalpha, name)))]  # else it is a date


def is_in_other_folder(stored: str, place: Path) -> bool:
    """Tell whether a stored path names a neighbour of a file's folder, or another folder of its series."""
    folder, own = folder_of(stored), folder_of(str(place))
    if folder.casefold() in ("", "..", own.casefold()):
        return False
    return are_of_one_series(folder, own) or os.path.isdir(place.parent.parent / folder)


def is_other_video(stored: StoredVideo, video: LabelledVideo) -> bool:
    """Tell whether a stored path means another video: by its name, its series, or a namesake next door."""
    if stored.name not in ("", video.stem):
        return True
    parts = PureWindowsPath(stored.path).parts
    folders = video.place.parents if video.place else ()
    for depth, (name, folder) in enumerate(zip(parts[-2::-1], folders, strict=False), 2):
        if name.casefold() != folder.name.casefold():
            namesake = folder.parent.joinpath(*parts[-depth:])
            if name != ".." and os.path.exists(namesake):
                return namesake.resolve() != video.place
            return depth <= 3 and are_of_one_series(name, folder.name)  # above that, disk1 may be disk2
    return False
