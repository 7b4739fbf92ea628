"""Results follow their videos when these are renamed or moved, and make way when they are replaced."""

import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from retracker.media.files import folded, lock_file
from retracker.media.folders import is_result, videos_in
from retracker.media.labels.records import listed
from retracker.shell import say
from retracker.study.results.contents import KnownVideo, moved_videos, stated_video
from retracker.study.results.output_names import (
    HIDDEN,
    earlier_number,
    fitting_folders,
    folder_in_tree,
    lock_of,
    note_folders,
    output_names,
    owner_of,
    possible_names,
    record_of,
    result_folders,
    split_name,
    stored_name,
)
from retracker.study.results.result_files import ResultFiles, files_named, only_writer

ENDING = "_tracks.npz"
ALL_NAMES = "."  # a lock that is no result's
WAITING = "_renaming"  # ends the name of a result that makes way for another, until it gets its own


class Changes(NamedTuple):
    """What has become of the videos of some results, by the results' names."""

    moved: dict[str, Path]  # with their present videos
    replaced: list[str]  # another video has the place of theirs, which is not found


def names_of_results(out: Path) -> list[str]:
    """List the results that have an .npz, without the earlier ones that were moved aside."""
    return [name for name in _names_ending(out, "", ENDING) if not is_earlier(out / f"{name}{ENDING}")]


def _names_ending(out: Path, within: str, ending: str) -> list[str]:
    """List the names that have a file with this ending, in each folder of results or ``within`` it."""
    folders = result_folders(out)
    files = ((folder, file) for folder in folders for file in (out / folder / within).glob(f"[!.]*{ending}"))
    return [folder + file.name.removesuffix(ending) for folder, file in files]


def is_earlier(file: Path) -> bool:
    """Tell whether a later result has taken this one's name. A video's own name may end like that, too."""
    name = file.name.rpartition("_tracks")[0]
    return bool(re.fullmatch(r".+_earlier\d+", name)) and not record_of(file.parent, name).exists()


def known_video(file: Path) -> KnownVideo:
    """Read which video an .npz is of. Its record knows the latest place, and speaks for the other formats."""
    name, video = file.name.removesuffix(ENDING), stated_video(file)
    if not video.sample and name != file.name:
        video = files_named(file.parent, name).video
    return video._replace(place=owner_of(file.parent, name) or "")


def planned_names(
    videos: Sequence[str],
    out: Path,
    root: Path | None = None,
    others: Iterable[Path] = (),
    inputs: Collection[Path] = (),
) -> list[str]:
    """Name the results of a tree's videos, once results have followed them and some ``others``."""
    files = [*map(Path, videos), *others]
    note_folders(out, files, root)
    changes = _changes(out, files)
    if any(changes):
        for remark in _follow(out, files, root, inputs):
            say(remark)
        changes = _changes(out, files)
    return output_names(videos, out, changes.moved, [folder_in_tree(video, root) for video in videos])


def moved_results(out: Path, videos: Iterable[Path]) -> dict[str, Path]:
    """Find the present video of each result whose own has left its place, by the results' names.

    It is looked for among these videos, and then in the folder that it was in.
    """
    return _changes(out, videos).moved


def _changes(out: Path, videos: Iterable[Path]) -> Changes:
    """Only these videos, and those that results have followed, are read to see whether they are new."""
    files = {name: out / f"{name}{ENDING}" for name in names_of_results(out)}
    latest_first = sorted(files, key=lambda name: _time_of(files[name]), reverse=True)
    known = {name: known_video(files[name]) for name in latest_first}
    records = sorted(name for name in _names_ending(out, HIDDEN, ".json") if name not in files)
    tables = {name: one for name in records if (one := known_video(out / f"{name}{ENDING}")).has_contents}
    candidates = list(videos)
    given = {os.path.realpath(video): video for video in reversed(candidates)}
    for folder in sorted({Path(one.place).parent for one in (known | tables).values() if one.place}):
        with suppress(OSError):
            candidates += videos_in(folder) if folder.is_absolute() else []

    # Files without an .npz come second, as they may be what an interrupted renaming has moved so far.
    moved = moved_videos(known, candidates)
    if tables:
        taken = set(moved.values())
        others = moved_videos(known | tables, candidates)
        moved |= {name: video for name, video in others.items() if name in tables and video not in taken}
    known |= tables
    on_the_move = {known[name] for name in moved}
    staying = {name: one for name, one in known.items() if one not in on_the_move}
    aside = {name: one for name, one in staying.items() if earlier_number(name, one.place)}
    places = {*given, *map(os.path.realpath, moved.values())}
    asked = {name: one for name, one in staying.items() if name not in aside and one.place in places}
    replaced = [name for name, one in asked.items() if one.has_other_contents(one.place)]

    # A video that is back at its place takes back its result.
    held = {one.place for name, one in asked.items() if name not in replaced}
    for name, one in aside.items():
        if one.place in given and one.place not in held and one.is_at(one.place):
            moved[name] = given[one.place]
            held.add(one.place)
    return Changes(moved, replaced)


def follow_videos(out: Path, videos: Sequence[Path], root: Path | None = None) -> list[str]:
    """Name the results of moved videos after them, move those of replaced ones aside, and return remarks.

    A result that is in use or cannot be written keeps its name, and ``moved_results`` still finds its video.
    """
    note_folders(out, videos, root)
    return _follow(out, videos, root, ()) if any(_changes(out, videos)) else []


def _follow(out: Path, videos: Sequence[Path], root: Path | None, inputs: Collection[Path]) -> list[str]:
    """The jobs of a cluster start together, so each looks at the results again when its turn has come."""
    try:
        with only_writer(out, ALL_NAMES):
            moved, replaced = _changes(out, videos)
            remarks = _make_way(out, [name for name in replaced if _may_follow(out, name, None, inputs)])
            followers = {name: one for name, one in moved.items() if _may_follow(out, name, one, inputs)}
            return remarks + _rename_all(out, followers, _new_names(out, followers, moved, videos, root))
    except OSError as error:
        return [f"could not rename the results in {out} after their videos ({_cause_of(error)})"]


def _make_way(out: Path, names: Iterable[str]) -> list[str]:
    """Rename the results of replaced videos, with their records, and return remarks on that."""
    kept, failures = [], []
    for name in sorted(names):
        earlier = files_named(out, name).earlier_name()
        try:
            _rename(out, name, earlier)
            kept.append(f"{name}_tracks as {earlier}_tracks")
        except OSError as error:
            failures.append(f"{name}_tracks is of an earlier video, and keeps its name ({_cause_of(error)})")
    return [f"kept the results of earlier videos of the same name: {listed(kept)}"] * bool(kept) + failures


def _step_aside(out: Path, names: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """A result whose name another one gets waits under a third, as two may exchange theirs.

    Returns the present name of each result, and the cause of each failure, both by the former names.
    """
    wanted = {folded(new) for name, new in names.items() if new != name}
    present = {name: name for name in names}
    causes = {}
    for name in names:
        if folded(name) not in wanted:
            continue
        try:
            _rename(out, name, name + WAITING)
            present[name] = name + WAITING
        except OSError as error:
            causes[name] = _cause_of(error)
    return present, causes


def _rename_all(out: Path, videos: Mapping[str, Path], names: Mapping[str, str]) -> list[str]:
    """Give the results their new names, and return remarks on that."""
    present, causes = _step_aside(out, names)
    occupied = set(map(folded, present.values()))
    changes, kept = [], []
    for name, video in videos.items():
        if name in causes:
            continue
        new_name = names[name]
        if new_name != name and folded(new_name) in occupied:
            causes[name] = f"{new_name}_tracks is in the way"
            continue
        try:
            earlier = _rename(out, present[name], new_name, video)
        except OSError as error:
            causes[name] = _cause_of(error)
            continue
        changes += [f"{name}_tracks to {new_name}_tracks"] if new_name != name else []
        kept += [f"; the earlier {new_name}_tracks is kept as {earlier}_tracks"] if earlier else []

    remarks = [f"renamed results after their videos: {listed(changes)}{''.join(kept)}"] if changes else []
    for name, cause in causes.items():
        failure = f"{present[name]}_tracks could not follow its video to {videos[name]}"
        remarks.append(f"{failure} ({cause}); the next run tries again")
    return remarks


def _may_follow(out: Path, name: str, video: Path | None, inputs: Collection[Path]) -> bool:
    """A file without a record may be the user's own, unless it is named after the video that it states."""
    files = files_named(out, name)
    places = {os.path.realpath(files.path(kind)) for kind in files.existing()}
    if not places.isdisjoint(map(os.path.realpath, inputs)):
        return False
    if "npz" in files.written or "npz" not in files.existing():
        return True
    if not (owner := owner_of(out, name)):
        return False
    folder = split_name(name)[0]
    fitting = [*possible_names(owner, folder), *possible_names(str(video or owner), folder)]
    return name.removesuffix(WAITING) in fitting or bool(earlier_number(name, owner))


def _new_names(
    out: Path,
    followers: Mapping[str, Path],
    moved: Mapping[str, Path],
    videos: Sequence[Path],
    root: Path | None,
) -> dict[str, str]:
    """Choose the names that tracking these videos would give, but keep one that still fits."""
    places = set(map(os.path.realpath, followers.values()))
    others = {place: video for video in videos if (place := os.path.realpath(video)) not in places}
    everyone = list(map(str, [*followers.values(), *others.values()]))
    folders = [_new_folder(name, str(video), root) for name, video in followers.items()]
    misnamed = {
        name
        for name, video, folder in zip(followers, everyone, folders, strict=False)
        if name not in possible_names(video, folder)
    }
    folders += [folder_in_tree(str(video), root) for video in others.values()]
    owners = {name: None if name in misnamed else video for name, video in moved.items()}
    return dict(zip(followers, output_names(everyone, out, owners, folders), strict=False))


def _new_folder(name: str, video: str, root: Path | None) -> str:
    """A result goes to its video's place in the tree, unless it still fits where it is."""
    folder, in_tree = split_name(name)[0], folder_in_tree(video, root)
    stays = folder in fitting_folders(video) and (name in possible_names(video, folder) or not in_tree)
    return folder if stays else in_tree


def _rename(out: Path, name: str, new_name: str, video: Path | None = None) -> str:
    """Give a result another name, and perhaps another video. Raises OSError if it is in use.

    Return the name that files have got which were in the way, if any were.
    """
    with ExitStack() as locks:
        for own in {folded(one): one for one in (new_name, name)}.values():
            locks.enter_context(lock_file(lock_of(out, own)))
            locks.enter_context(only_writer(out, own))
        owner = str(owner_of(out, name))
        files, there = files_named(out, name, owner), files_named(out, new_name)
        files.tracked_as = files.tracked_as or stored_name(out, owner)
        kinds = _kinds_of(files)
        # Such as the result of a recording that this video has replaced; not half of an interrupted move.
        is_in_the_way = new_name != name and not set(kinds).isdisjoint(there.existing())
        earlier = there.earlier_name() if is_in_the_way else ""
        if is_in_the_way:
            there.move_to(earlier, _kinds_of(there))
        if video is not None:
            files.restate(video)
        files_named(out, new_name, str(video or owner)).take_over(files, kinds)
    return earlier


def _kinds_of(files: ResultFiles) -> list[str]:
    """List the formats that exist under a name, but not a recording such as train_tracks.mp4."""
    return [kind for kind in files.existing() if kind != "mp4" or is_result(files.path(kind))]


def _cause_of(error: OSError) -> str:
    """Name the file and what is wrong with it, without the error's number."""
    if isinstance(error, BlockingIOError):
        return "another job is writing it"
    return f"{error.filename}: {error.strerror}" if error.filename else error.strerror or str(error)


def _time_of(file: Path) -> float:
    with suppress(OSError):
        return file.stat().st_mtime
    return 0
