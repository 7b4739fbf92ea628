"""The candidates for a label's video or image that lie where the labels say, or near them."""

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

from retracker.media.folders import is_result, is_video
from retracker.media.labels.copies import are_copies
from retracker.media.labels.records import Label, LabelledVideo, StoredVideo, existing_spelling, stem_of
from retracker.media.labels.resolving import Wanted, resolve

NUM_ANCESTORS = 3  # folders above a file of labels, in which a stored path may start


def videos_near(wanted: Wanted, *folders: Path) -> list[LabelledVideo]:
    """List, for each end of a stored path, the nearest file that has it, seen from the labels or the folders.

    As long as none is found, a video may have another ending.
    """
    if wanted.home is None:
        return []
    above = [wanted.home, *wanted.home.resolve().parents[:2]]
    near = [wanted.home, *folders, *(folder / "videos" for folder in above)]
    videos: list[LabelledVideo] = []
    for places in _places(wanted.stored.title, near, by_name=True):
        if wanted.stored.path and (file := _first_existing(places)):
            videos.append(LabelledVideo(file))
        elif not videos:
            videos += next(filter(None, (videos_named(wanted.stored.name, one.parent) for one in places)), [])
    return videos


def videos_named(stem: str, folder: Path) -> list[LabelledVideo]:
    """List the video files of this name in a folder, whatever their endings."""
    stem = normalize("NFC", stem)
    with suppress(OSError, ValueError):
        similar = (name for name in os.listdir(folder) if stem in normalize("NFC", name))  # a quicker test
        files = (folder / name for name in sorted(similar) if stem_of(name) == stem)
        videos = (LabelledVideo(file) for file in files if file.is_file() and not is_result(file))
        return [video for video in videos if video.is_tiff or is_video(video.path or Path())]
    return []


def beginnings(stem: str) -> list[str]:
    """List the videos that a file may be named after, the longest name first: day2_fixed, and day2."""
    shorter = [stem[: separator.start()] for separator in re.finditer(r"[-_. ]+", stem)]
    return [stem, *(name for name in reversed(shorter) if any(map(str.isalpha, name)))]  # else it is a date


def other_namesake(table: Path, video: LabelledVideo) -> LabelledVideo | None:
    """Find another video than this one, beside it or beside a table, after which that table is named."""
    if video.path is None:
        return None
    for stem in beginnings(table.stem):
        for folder in (table.parent, video.path.parent):
            if named := videos_named(stem, folder):
                is_among = any(are_copies(video.path, other.path or Path()) for other in named)
                is_beside = stem == video.stem and folder.resolve() == video.path.parent.resolve()
                return None if is_among or is_beside else named[0]
    return None


def image_file(label: Label) -> str:
    """The stored path of a label's image, or of the further file that holds it; empty without one."""
    return label.video.package or label.image


def wanted_image(stored: str, source: Path) -> tuple[Wanted, list[LabelledVideo]]:
    """Describe an image or a package, and give the file near the labels whose path ends most like its own."""
    wanted = Wanted(StoredVideo.at(stored), source)
    # In DeepLabCut's folders, the images of different videos have the same names.
    ends = _places(stored, [wanted.home or Path()], by_name=source.suffix == ".slp")
    file = _first_existing(chain.from_iterable(ends))
    return wanted, [] if file is None else [LabelledVideo(file)]


def find_image(label: Label, path: Path) -> Path | None:
    """Find the image of a label of the file ``path`` on this machine, or the package that holds it."""
    if is_packaged(label, path) and not label.video.package:
        return path
    return resolve(*wanted_image(image_file(label), path)).video.path if image_file(label) else None


def is_packaged(label: Label, path: Path) -> bool:
    return bool(label.video.package or (label.video.dataset and path.is_file() and path.suffix != ".csv"))


def _places(stored: str, folders: Sequence[Path], *, by_name: bool) -> Iterator[list[Path]]:
    """Yield the places of a stored path, and then those of ever shorter ends of it, the nearest first.

    With ``by_name``, the last end is the name alone.
    """
    if os.path.isabs(stored):
        yield [Path(stored)]
    written = PureWindowsPath(stored)
    parts = written.parts[bool(written.anchor) :]
    above = [ancestor for folder in folders for ancestor in folder.resolve().parents[:NUM_ANCESTORS]]
    for start in range(len(parts) if by_name else max(1, len(parts) - 1)):
        starts = dict.fromkeys([*folders, *above] if start < len(parts) - 1 else folders)
        yield [folder.joinpath(*parts[start:]) for folder in starts]


def _first_existing(places: Iterable[Path]) -> Path | None:
    return next(filter(None, map(existing_spelling, places)), None)
