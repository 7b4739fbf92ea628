"""Knowing a video by its contents, whatever it is called at present."""

import os
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import NamedTuple, TypeVar

from retracker.media.files import sample_of
from retracker.media.series import natural_order

Key = TypeVar("Key")


class KnownVideo(NamedTuple):
    """What a result or a project says of its video."""

    place: str  # its real path when it was last seen; empty if that is not known
    num_bytes: int | None = None  # None: it is no file, or the result is too old to say
    sample: str = ""  # results of release 0.7.0 and downloads have only the size

    def has_other_size(self, file: str | Path) -> bool:
        return self.num_bytes is not None and _size_of(file) not in (None, self.num_bytes)

    def has_other_contents(self, file: str | Path) -> bool:
        """Tell whether a file is known not to be this video. That is not known of a missing one."""
        return self.has_other_size(file) or (bool(self.sample) and _sample_of(file) not in ("", self.sample))


def moved_videos(known: Mapping[Key, KnownVideo], videos: Iterable[Path]) -> dict[Key, Path]:
    """Find, among some videos, the known ones that have left their places.

    A video that is still at its place keeps what is known of it, so a copy gets nothing. Each video is
    given out once: of equal entries, to the first.
    """
    by_size: dict[int | None, dict[str, Path]] = defaultdict(dict)
    for video in videos:
        by_size[_size_of(video)].setdefault(os.path.realpath(video), video)

    def has_stayed(one: KnownVideo) -> bool:
        """Most videos differ in their size, and reading them all would keep the first page waiting."""
        has_rivals = any(place != one.place for place in by_size[one.num_bytes])
        return _size_of(one.place) == one.num_bytes and not (has_rivals and one.has_other_contents(one.place))

    keys = {one: key for key, one in reversed(list(known.items())) if one.num_bytes is not None}
    taken = {one.place for one in keys if has_stayed(one)}
    lost = [one for one in keys if one.place not in taken or not has_stayed(one)]
    lost.sort(key=lambda one: [natural_order(Path(part)) for part in Path(one.place).parts])
    sizes = {one.num_bytes for one in lost}
    present = [KnownVideo(place, size, _sample_of(place)) for size in sizes for place in by_size[size]]

    moved: dict[Key, Path] = {}
    for by_sample, by_name in product((True, False), repeat=2):  # the surest evidence first
        waiting = (one for one in lost if keys[one] not in moved and bool(one.sample) == by_sample)
        files = _grouped(present, by_sample=by_sample, by_name=by_name)
        for traits, alike in _grouped(waiting, by_sample=by_sample, by_name=by_name).items():
            # Uncompressed recordings of one length have the same size.
            is_certain = by_sample or len(alike) == len(files[traits]) == 1
            free = [file for file in files[traits] if is_certain and file.place not in taken]
            for one, file in zip(alike, free, strict=False):
                moved[keys[one]] = by_size[file.num_bytes][file.place]
                taken.add(file.place)
    return moved


def _grouped(
    videos: Iterable[KnownVideo], *, by_sample: bool, by_name: bool
) -> dict[tuple, list[KnownVideo]]:
    groups = defaultdict(list)
    for one in videos:
        groups[one.num_bytes, by_sample and one.sample, by_name and Path(one.place).name].append(one)
    return groups


def _size_of(file: str | Path) -> int | None:
    with suppress(OSError):
        return os.path.getsize(file) if os.path.isfile(file) else None
    return None


def _sample_of(file: str | Path) -> str:
    with suppress(OSError):
        return sample_of(Path(file))
    return ""
