"""Results follow their videos when these are renamed or moved."""

import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from retracker.media.files import lock_file, open_npz
from retracker.media.folders import is_result, videos_in
from retracker.media.labels.records import listed
from retracker.shell import say
from retracker.study.videos.contents import KnownVideo, moved_videos
from retracker.study.videos.output_names import (
    HIDDEN,
    folded,
    output_names,
    owner_of,
    possible_names,
    record_of,
)
from retracker.study.videos.result_files import ResultFiles, files_named, only_writer

ENDING = "_tracks.npz"
ALL_NAMES = "."  # a lock that is no result's
WAITING = "{}_renaming"  # the name of a result that makes way for another, until it gets its own


def result_names(out: Path) -> list[str]:
    """List the results that have an .npz, without the earlier ones that were moved aside."""
    files = [file for file in out.glob(f"[!.]*{ENDING}") if not is_earlier(file)]
    return [file.name.removesuffix(ENDING) for file in files]


def is_earlier(file: Path) -> bool:
    """Tell whether a later result has taken this one's name. A video's own name may end like that, too."""
    name = file.name.rpartition("_tracks")[0]
    return bool(re.fullmatch(r".+_earlier\d+", name)) and not record_of(file.parent, name).exists()


def known_video(file: Path) -> KnownVideo:
    """Read which video an .npz is of. Its record knows the latest place."""
    place = owner_of(file.parent, file.name.removesuffix(ENDING)) or ""
    with suppress(OSError, ValueError), open_npz(file, "tracks") as arrays:
        return KnownVideo(place, int(arrays["video_bytes"]), str(arrays.get("video_sample", "")))
    return KnownVideo(place)


def planned_names(
    videos: Sequence[str], out: Path, others: Iterable[Path] = (), inputs: Collection[Path] = ()
) -> list[str]:
    """As ``output_names``, once results have followed these videos, and some others that are not tracked."""
    files = [*map(Path, videos), *others]
    if remark := follow_videos(out, files, inputs):
        say(remark)
    return output_names(videos, out, moved_results(out, files))


def moved_results(out: Path, videos: Iterable[Path]) -> dict[str, Path]:
    """Find the present video of each result whose own has left its place, by the results' names.

    It is looked for among these videos, and then in the folder that it was in.
    """
    files = {name: out / f"{name}{ENDING}" for name in result_names(out)}
    latest_first = sorted(files, key=lambda name: _time_of(files[name]), reverse=True)
    known = {name: known_video(files[name]) for name in latest_first}
    candidates = list(videos)
    for folder in sorted({Path(one.place).parent for one in known.values() if os.path.isabs(one.place)}):
        with suppress(OSError):
            candidates += videos_in(folder)
    return moved_videos(known, candidates)


def follow_videos(out: Path, videos: Sequence[Path], inputs: Collection[Path] = ()) -> str:
    """Name the results of moved videos after them, and return a remark on that, if there were any.

    Only what a record lists is renamed, and none of the ``inputs``. A result that is in use or cannot be
    written keeps its name, and ``moved_results`` goes on finding its video.
    """
    if not moved_results(out, videos):
        return ""
    present: dict[str, str] = {}  # by their former names
    with suppress(OSError), only_writer(out, ALL_NAMES):  # the jobs of a cluster start together
        moved = moved_results(out, videos)
        followers = {name: video for name, video in moved.items() if _may_follow(out, name, inputs)}
        names = _new_names(out, followers, moved, videos)
        wanted = {folded(new) for name, new in names.items() if new != name}
        present = {name: name for name in followers}
        for name in followers:
            if folded(name) in wanted and _rename(out, name, WAITING.format(name), str(owner_of(out, name))):
                present[name] = WAITING.format(name)
        for name, video in followers.items():
            is_free = names[name] == name or folded(names[name]) not in map(folded, present.values())
            if is_free and _rename(out, present[name], names[name], str(video)):
                present[name] = names[name]
    changes = listed(
        f"{former}_tracks to {name}_tracks" for former, name in present.items() if former != name
    )
    return changes and f"renamed results after their videos: {changes}"


def _may_follow(out: Path, name: str, inputs: Collection[Path]) -> bool:
    files = files_named(out, name)
    own = {os.path.realpath(files.path(kind)) for kind in files.written}
    return "npz" in files.written and own.isdisjoint(map(os.path.realpath, inputs))


def _new_names(
    out: Path, followers: Mapping[str, Path], moved: Mapping[str, Path], videos: Sequence[Path]
) -> dict[str, str]:
    """Choose the names that tracking these videos would give, but keep one that still fits."""
    places = set(map(os.path.realpath, followers.values()))
    others = {place: video for video in videos if (place := os.path.realpath(video)) not in places}
    everyone = [*followers.values(), *others.values()]
    misnamed = {name for name, video in followers.items() if name not in possible_names(str(video))}
    owners = {name: None if name in misnamed else video for name, video in moved.items()}
    return dict(zip(followers, output_names(list(map(str, everyone)), out, owners), strict=False))


def _rename(out: Path, name: str, new_name: str, video: str) -> bool:
    """Make a result that of a video, under a name. Return whether that has worked."""
    with suppress(OSError), ExitStack() as locks:
        for own in dict.fromkeys(map(folded, (name, new_name))):
            locks.enter_context(lock_file(out / HIDDEN / f"{own}.lock"))
            locks.enter_context(only_writer(out, own))
        files, there = files_named(out, name), files_named(out, new_name)
        kinds = _kinds_of(files)
        # Such as the result of a recording that this video has replaced; not half of an interrupted move.
        if new_name != name and not set(kinds).isdisjoint(there.existing()):
            there.move_to(there.earlier_name(), _kinds_of(there))
        files_named(out, new_name, video).take_over(files, kinds)
        return True
    return False


def _kinds_of(files: ResultFiles) -> list[str]:
    """List the formats that exist under a name, but not a recording such as train_tracks.mp4."""
    return [kind for kind in files.existing() if kind != "mp4" or is_result(files.path(kind))]


def _time_of(file: Path) -> float:
    with suppress(OSError):
        return file.stat().st_mtime
    return 0
