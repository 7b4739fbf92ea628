"""Which file a label belongs to. Every program asks ``resolve``, and they differ only in their candidates."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import IntEnum
from functools import cache, cached_property
from pathlib import Path, PureWindowsPath
from typing import Any, NamedTuple

from retracker.media.files import folded
from retracker.media.folders import is_picture, is_video
from retracker.media.labels.copies import are_copies
from retracker.media.labels.pairings import Pairing, folded_parts, pairing_of
from retracker.media.labels.records import NO_VIDEO, LabelledVideo, StoredVideo


class Fit(IntEnum):
    """What a file's contents say, compared with what the labels record of theirs."""

    OTHER = 0  # it has another size in bytes, or lacks the labelled images
    CHANGED = 1  # its frames have another size or number, which programs also miscount
    UNKNOWN = 2
    SAME = 3


class Evidence(IntEnum):
    """Why a file was taken, from the weakest reason up."""

    NONE = 0
    ONLY = 1  # there was no other candidate
    CONTENTS = 2  # these fit, although it has another name
    NAME = 3  # its path ends most like the stored one
    PATH = 4  # it lies where the labels say
    STATED = 5  # by the user


class Match(NamedTuple):
    """A file with its evidence, or a doubt."""

    video: LabelledVideo = NO_VIDEO  # or the image
    evidence: Evidence = Evidence.NONE
    others: tuple[LabelledVideo, ...] = ()  # the namesakes that were passed over, or all that are in doubt


class Wanted:
    """What some labels know of their video or image."""

    def __init__(
        self,
        stored: StoredVideo,
        source: Path | None,
        fit: Callable[[LabelledVideo], Fit] = lambda _: Fit.UNKNOWN,
    ) -> None:
        """``source`` is the file or folder of the labels; None if its place says nothing, as of an upload."""
        self.stored = stored
        self.home = source and (source if source.is_dir() else source.parent)
        self.fit = cache(fit)
        self._written = PureWindowsPath(stored.title)
        self._folders = folded_parts(stored.title)[-2::-1]

    @cached_property
    def pairing(self) -> Pairing | None:
        return pairing_of(self.stored.title, self.home) if self.home and self.stored.title else None

    @property
    def stated(self) -> Path | None:
        """The file that the user has paired it with."""
        return None if self.pairing is None else self.pairing.file

    def is_namesake(self, video: LabelledVideo) -> bool:
        names = folded(video.stem), folded(video.path.name if video.path else "")
        return bool(self.stored.name) and folded(self.stored.name) in names

    def is_at_its_path(self, video: LabelledVideo) -> bool:
        """A path without the ending of a video, such as a table's own, stands for any ending."""
        if self._place is None or video.path is None:
            return False
        if self._place == video.place:
            return True
        has_ending = is_video(self._place) or is_picture(self._place)
        return (
            not has_ending and self.is_namesake(video) and self._place.parent == video.path.parent.resolve()
        )

    def num_shared_folders(self, video: LabelledVideo) -> int:
        """Count the folders above a file that the stored path has, too, with or without following links."""
        paths = [os.path.abspath(video.path), str(video.place)] if video.path else [""]
        folders = (folded(path).replace("\\", "/").split("/")[-2::-1] for path in paths)
        return max(len(os.path.commonprefix([list(self._folders), own])) for own in folders)

    def is_end_of(self, video: LabelledVideo) -> bool:
        """Tell whether a file has the stored name, and all the stored folders above it."""
        return self.is_namesake(video) and self.num_shared_folders(video) == len(self._folders)

    def likeness(self, video: LabelledVideo) -> tuple[int, ...]:
        """Rank a file by its path alone."""
        has_ending = video.path is not None and folded(video.path.suffix) == folded(self._written.suffix)
        return (
            self.is_at_its_path(video),
            self.is_namesake(video),
            self.num_shared_folders(video),
            self.stored.name == video.stem,
            has_ending,
            not video.is_images,
        )

    @cached_property
    def _place(self) -> Path | None:
        if self.home is None or not self.stored.path:
            return None
        own = self.stored.path if self._written.anchor else self._written.as_posix()
        return Path(os.path.realpath(self.home / own.replace("\0", "")))


def resolve(wanted: Wanted, candidates: Iterable[LabelledVideo]) -> Match:
    """Choose the file of some labels. Of candidates that are equally good copies, the first is taken.

    1. A pairing that the user has stated wins.
    2. A file that contradicts the labels is dropped. One that has their name is kept as the last resort,
       since videos are often encoded again.
    3. A match by contents is taken, else the stored path, else the only longest matching end of that path.
    4. The only candidate is taken. Otherwise, the match has no file, and lists the candidates.
    """
    by_place: dict[Path | None, LabelledVideo] = {}
    for video in candidates:
        by_place.setdefault(video.place, video)
    if wanted.stated is not None:
        return Match(by_place.get(wanted.stated.resolve(), LabelledVideo(wanted.stated)), Evidence.STATED)

    videos = list(by_place.values())
    likely = [video for video in videos if wanted.is_namesake(video) or wanted.fit(video) is Fit.SAME]
    if not likely:
        left = [video for video in videos if wanted.fit(video) is not Fit.OTHER]
        return Match(left[0], Evidence.ONLY) if len(left) == 1 else Match(others=tuple(left))

    first, *equal = _best(likely, wanted.likeness, wanted.fit)
    if not all(_may_be_one(first, other) for other in equal):
        return Match(others=(first, *equal))
    others = tuple(video for video in likely if video is not first)
    if wanted.is_at_its_path(first):
        return Match(first, Evidence.PATH, others)
    return Match(first, Evidence.NAME if wanted.is_namesake(first) else Evidence.CONTENTS, others)


def resolve_all(candidates: Mapping[Wanted, Iterable[LabelledVideo]]) -> dict[Wanted, Match]:
    """Resolve the files of one source, of which none stands for another: day1/top.mp4 is not day2/top.mp4."""
    matches = {wanted: resolve(wanted, own) for wanted, own in candidates.items()}
    claims: dict[Path | None, list[Wanted]] = {}
    for wanted, match in matches.items():
        if match.evidence:
            claims.setdefault(match.video.place, []).append(wanted)
    for rivals in claims.values():
        video = matches[rivals[0]].video
        owners, is_certain = owners_of(video, rivals)
        for wanted in rivals:
            if not (is_certain and wanted in owners):
                matches[wanted] = Match(others=(video,) if wanted in owners else ())
    return matches


def owners_of(video: LabelledVideo, rivals: Sequence[Wanted]) -> tuple[list[Wanted], bool]:
    """Choose the stored files with the best claim to a video, and tell whether these are one file.

    Raises ValueError if one row of the pairings gives it to several.
    """
    stated = [one for one in rivals if one.stated is not None]
    titles: dict[str, str] = {}
    for wanted in rivals:
        title = wanted.stored.title
        if wanted.pairing and (other := titles.setdefault(wanted.pairing.row, title)) != title:
            raise ValueError(
                f"{wanted.pairing.row}: fits both {other} and {title}; give each a row of its own"
            )
    if sure := stated + [one for one in rivals if one.stated is None and one.is_at_its_path(video)]:
        return sure, True
    best = _best(rivals, lambda one: one.likeness(video), lambda one: one.fit(video))
    return best, len({one.stored.title for one in best}) == 1


def _best[Item](
    items: Sequence[Item], likeness: Callable[[Item], Any], fit: Callable[[Item], Fit]
) -> list[Item]:
    """Rank by contents, and then by path. Contents are read only as far as they may change the choice."""
    if len(items) == 1:
        return list(items)
    nearest = _highest(items, likeness)
    proven = [item for item in nearest if fit(item) is Fit.SAME]
    return proven or _highest(_highest(items, fit), likeness)


def _highest[Item](items: Sequence[Item], key: Callable[[Item], Any]) -> list[Item]:
    values = list(map(key, items))
    most = max(values)
    return [item for item, value in zip(items, values, strict=True) if value == most]


def _may_be_one(video: LabelledVideo, other: LabelledVideo) -> bool:
    """Tell whether two files are copies, or lie side by side as a video and its converted copy do."""
    if video.place is None or other.place is None:
        return False
    is_converted = video.stem == other.stem and video.place.parent == other.place.parent
    return is_converted or are_copies(video.place, other.place)
