"""Knowing a video by its contents, whatever it is called at present."""

import os
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from functools import lru_cache
from hashlib import sha256
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from retracker.media.files import NUM_SAMPLES, open_npz, sample_of
from retracker.media.folders import is_result, pictures_named
from retracker.media.series import natural_order
from retracker.media.video import has_packets_of_one_size


class KnownVideo(NamedTuple):
    """What a result or a project says of its video."""

    place: str  # its real path when it was last seen; empty if that is not known
    num_bytes: int | None = None  # None: it is no file, or the result is too old to say
    sample: str = ""  # results of release 0.7.0 and downloads have only the size
    num_images: int = 0  # if its frames are image files, those that the sample was taken from

    @staticmethod
    def at(place: str) -> KnownVideo:
        """Describe a file, or the frames of a folder or a pattern."""
        num_bytes = _size_of(place)
        num_images = len(_frames_at(place)) if num_bytes is None else 0
        return KnownVideo(place, num_bytes, _sample_of(place, num_images), num_images)

    @property
    def has_contents(self) -> bool:
        return self.num_bytes is not None or bool(self.sample)

    def contradicts(self, other: KnownVideo) -> bool:
        pairs = (self.num_bytes, other.num_bytes), (self.sample, other.sample)
        return any(own and theirs and own != theirs for own, theirs in pairs)

    def has_other_size(self, file: str | Path) -> bool:
        return self.num_bytes is not None and _size_of(file) not in (None, self.num_bytes)

    def has_other_contents(self, file: str | Path) -> bool:
        """Tell whether a file is known not to be this video. That is not known of a missing one."""
        if self.has_other_size(file):
            return True
        return bool(self.sample) and _sample_of(file, self.num_images) not in ("", self.sample)

    def is_at(self, file: str | Path) -> bool:
        """Tell whether a file is known to be this video."""
        if self.sample:
            return not self.has_other_size(file) and _sample_of(file, self.num_images) == self.sample
        return self.num_bytes is not None and _size_of(file) == self.num_bytes


def stated_video(file: Path) -> KnownVideo:
    """Read what an .npz says of the contents of its video."""
    with suppress(OSError):
        state = file.stat()
        return _stated_video(file.absolute(), (state.st_ino, state.st_size, state.st_mtime_ns))
    return KnownVideo("")


@lru_cache(maxsize=2**14)  # if a video has moved, the results are listed again before and after renaming
def _stated_video(file: Path, _version: tuple) -> KnownVideo:
    with suppress(ValueError), open_npz(file, "tracks") as arrays:
        return KnownVideo("", int(arrays["video_bytes"]), str(arrays.get("video_sample", "")))
    return KnownVideo("")


def moved_videos[Key](known: Mapping[Key, KnownVideo], videos: Iterable[Path]) -> dict[Key, Path]:
    """Find, among some videos, the known ones that have left their places.

    A video that is still at its place keeps what is known of it, so a copy gets nothing. Each video is
    given out once: of equal entries, to the first.
    """
    paths: dict[str, Path] = {}  # by their places
    for video in videos:
        paths.setdefault(os.path.realpath(video), video)
    by_size = _grouped(paths, _size_of)
    keys: dict[KnownVideo, Key] = {}
    for key, one in known.items():
        if one.num_bytes is not None:
            keys.setdefault(one, key)

    num_known = Counter(one.num_bytes for one in keys)
    stayed = {one for one in keys if _has_stayed(one, by_size[one.num_bytes], num_known[one.num_bytes])}
    lost = [one for one in keys if one not in stayed]
    lost.sort(key=lambda one: path_order(one.place))
    sizes = {one.num_bytes for one in lost}
    present = [KnownVideo(place, size, _sample_of(place)) for size in sizes for place in by_size[size]]
    taken = {one.place for one in stayed}
    pairs = _pairs_by_sample([one for one in lost if one.sample], present, taken)
    pairs |= _pairs_by_size([one for one in lost if not one.sample], present, taken | set(pairs.values()))
    return {keys[one]: paths[place] for one, place in pairs.items()}


def path_order(path: str | Path) -> list:
    """The key that sorts paths as people do, folder by folder."""
    return [natural_order(Path(part)) for part in Path(path).parts]


def _has_stayed(one: KnownVideo, of_its_size: list[str], num_known: int) -> bool:
    """Most videos differ in their size, so that no other could get this one's result or its place."""
    has_rivals = num_known > 1 or any(place != one.place for place in of_its_size)
    return _size_of(one.place) == one.num_bytes and not (has_rivals and one.has_other_contents(one.place))


def _pairs_by_sample(
    lost: list[KnownVideo], present: list[KnownVideo], taken: set[str]
) -> dict[KnownVideo, str]:
    """Identical videos go to their namesakes first, and then in their order."""
    pairs: dict[KnownVideo, str] = {}
    for traits in (_contents_and_name, _contents):
        used = taken | set(pairs.values())
        free = _grouped((file for file in present if file.place not in used), traits)
        for shared, alike in _grouped((one for one in lost if one not in pairs), traits).items():
            pairs |= {one: file.place for one, file in zip(alike, free[shared], strict=False)}
    return pairs


def _pairs_by_size(
    lost: list[KnownVideo], present: list[KnownVideo], taken: set[str]
) -> dict[KnownVideo, str]:
    """A size counts if nothing else has it, and if it depends on what a video shows."""
    files = _grouped(present, attrgetter("num_bytes"))
    pairs: dict[KnownVideo, str] = {}
    for size, alike in _grouped(lost, attrgetter("num_bytes")).items():
        if len(alike) == len(files[size]) == 1 and (place := files[size][0].place) not in taken:
            with suppress(OSError, ValueError):
                pairs |= {} if has_packets_of_one_size(place) else {alike[0]: place}
    return pairs


def _contents(video: KnownVideo) -> tuple:
    return video.num_bytes, video.sample


def _contents_and_name(video: KnownVideo) -> tuple:
    return *_contents(video), Path(video.place).name


def _grouped[Key](items: Iterable[Key], traits: Callable[[Key], Hashable]) -> dict[Hashable, list[Key]]:
    groups = defaultdict(list)
    for item in items:
        groups[traits(item)].append(item)
    return groups


def _size_of(file: str | Path) -> int | None:
    with suppress(OSError):
        return os.path.getsize(file) if os.path.isfile(file) else None
    return None


def _sample_of(place: str | Path, num_images: int = 0) -> str:
    """Frames that were added to the first ``num_images`` make no other video, as a time lapse grows."""
    with suppress(OSError):
        if not num_images:
            return sample_of(Path(place))
        if frames := _frames_at(place)[:num_images]:
            samples = map(sample_of, frames[:: -max(1, num_images // NUM_SAMPLES)])
            return sha256("".join(samples).encode()).hexdigest()
    return ""


def _frames_at(place: str | Path) -> list[Path]:
    with suppress(OSError):
        return [image for image in pictures_named(place) if not is_result(image)]
    return []
