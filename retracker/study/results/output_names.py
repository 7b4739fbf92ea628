"""Names of results: after what the user typed, the same in every run, and never those of another input.

Results mirror the tree of their videos, so a name may begin with folders, as in day1/clip. Each folder keeps
the records of its own results, and the top one has a note on each of those below it.
"""

import glob
import json
import os
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from hashlib import sha256
from itertools import chain, count, takewhile
from pathlib import Path

from retracker.media.camera import source_name
from retracker.media.files import folded, open_npz, seen_from, write_text
from retracker.media.folders import is_result
from retracker.media.track_formats import TRACK_FORMATS, is_stored
from retracker.study.results.inputs import is_live
from retracker.study.results.reviewed_files import UNREVIEWED

MAX_FOLDERS = 3  # above a video, whose names may become part of its results'
UNKNOWN = "?"  # the owner of a file that no run of ours has written
HIDDEN = ".retracker"  # beside the results
FOLDER_NOTE = ".folder"
WILDCARDS = re.compile(r"[*?]+|%\d*d")  # in a pattern of frames


def tree_root(words: Sequence[str], videos: Sequence[str]) -> Path | None:
    """Find the deepest folder that holds all the recordings and folders which some words name.

    None if the videos were named one by one, and their names tell them apart.
    """
    paths = [path_of(video) for video in videos if not is_live(video)]
    named = (name for word in words for name in ([word] if os.path.exists(word) else glob.glob(word)))
    folders = {Path(os.path.abspath(name)) for name in named if os.path.isdir(name)} - set(paths)
    names = {folded(own_names(video)[0]) for video in videos}
    with suppress(ValueError):  # they lie on several drives, or are all cameras
        if folders or len(names) < len(videos):
            return Path(os.path.commonpath([*folders, *(path.parent for path in paths)]))
    return None


def folder_in_tree(video: str, root: Path | None) -> str:
    """The folders that lead from the root to a video, as day1/; empty if it lies at the top, or elsewhere."""
    folder = path_of(video).parent
    if root is None or is_live(video) or not folder.is_relative_to(root):
        return ""
    parts = folder.relative_to(root).parts  # beside results, one name is reserved for their earlier tracks
    return "".join(f"{part}_/" if folded(part) == UNREVIEWED else f"{part}/" for part in parts)


def output_names(
    videos: Sequence[str],
    out: Path,
    moved: Mapping[str, Path | None] | None = None,
    folders: Sequence[str] | None = None,
) -> list[str]:
    """For each video, the name with which its files in ``out`` begin.

    That is the name of its present result. Without one, it is the video's own, unless another video has that
    too, in this run or among the results. ``folders`` has the ``folder_in_tree`` of each video.
    ``moved`` has the videos of the results whose records name another; None for those that will make way.
    """
    new_owners = {
        folded(name): place_of(str(video)) if video else None for name, video in (moved or {}).items()
    }
    names_in = cache(lambda folder: _names_in(out, folder))

    def owner(name: str) -> str | None:
        if folded(name) in new_owners:
            return new_owners[folded(name)]
        return owner_of(out, name) if folded(name) in names_in(split_name(name)[0]) else None

    used = set(result_folders(out))
    folders = folders or [""] * len(videos)
    choices = [possible_names(video, folder) for video, folder in zip(videos, folders, strict=True)]
    num_claims = Counter(folded(name) for names in choices for name in names)
    num_namesakes = Counter(folded(names[0]) for names in choices)
    chosen: list[str] = []
    taken: set[str] = set()
    for video, folder, names in zip(videos, folders, choices, strict=True):
        place = place_of(video)
        owners = {name: owner(name) for name in names}
        rivals = set(owners.values()) - {None, UNKNOWN, place}
        ambiguous = {name for rival in rivals if rival for name in possible_names(rival, folder)}
        elsewhere = (one for one in fitting_folders(video) if one in used and one != folder)
        earlier = (name for one in elsewhere for name in _names_so_far(video, one, owner))
        own = (name for name in chain(names, earlier) if owner(name) == place)
        unused = (name for name in names if owners[name] is None and name not in ambiguous)
        free = (
            name for name in unused if (num_namesakes if name == names[0] else num_claims)[folded(name)] == 1
        )
        counted = (name for name in numbered(names[0]) if owner(name) in (None, place))
        chosen.append(next(name for name in chain(own, free, counted) if folded(name) not in taken))
        taken.add(folded(chosen[-1]))
    return chosen


def _names_in(out: Path, folder: str) -> set[str]:
    """List the names, folded, that may have files in a folder. It spares looking for each format of each."""
    with suppress(OSError):
        return {folded(folder + file.rpartition("_tracks")[0]) for file in os.listdir(out / folder)}
    return set()


def _names_so_far(video: str, folder: str, owner: Callable[[str], str | None]) -> Iterator[str]:
    """Yield the names that a video's result may have got in a folder."""
    names = possible_names(video, folder)
    return chain(names, takewhile(owner, numbered(names[0])))


def path_of(video: str) -> Path:
    """The absolute path of a video, or of the folder whose frames a pattern names."""
    path = Path(os.path.abspath(video))  # not resolved: a link's target may be named by a hash
    return path.parent if WILDCARDS.search(path.name) and not path.exists() else path


def own_names(video: str) -> list[str]:
    """What a video is called without its folders: clip, and clip_mp4."""
    if is_live(video):
        return [_live_name(video)]
    path = path_of(video)
    if path != Path(os.path.abspath(video)):
        words = WILDCARDS.split(Path(video).stem)
        return ["_".join(filter(None, [path.name, *(word.strip(" _-.") for word in words)]))]
    return [path.name] if path.is_dir() else [path.stem, path.name.replace(".", "_")]


def possible_names(video: str, folder: str = "") -> list[str]:
    """Ever more telling names for a video in a folder: clip, clip_mp4, day1_clip, mouse3_day1_clip."""
    names = own_names(video)
    above = () if is_live(video) else path_of(video).parent.parts[1:][-MAX_FOLDERS:]
    names += ["_".join([*above[-depth:], names[0]]) for depth in range(1, len(above) + 1)]
    return list(dict.fromkeys(folder + (name or "video") for name in names))


def fitting_folders(video: str) -> list[str]:
    """The folders in which a video's result lies, for each root that its tree may have."""
    return list(dict.fromkeys(folder_in_tree(video, root) for root in path_of(video).parents))


def split_name(name: str) -> tuple[str, str]:
    """Split day1/clip into day1/ and clip."""
    folder, slash, rest = name.rpartition("/")
    return folder + slash, rest


def other_names(video: str, folder: str) -> list[str]:
    """The names to try if the usual one is in use. The ending comes last: it seldom tells videos apart."""
    first, *others = possible_names(video, folder)
    return [first, *others[1:], *others[:1]]


def earlier_number(name: str, video: str) -> int:
    """Tell the number under which a video's result has made way for that of a later one; 0 if it has not."""
    ending = re.fullmatch(r".+_earlier(\d+)", name)
    return int(ending[1]) if ending and split_name(name)[1] not in possible_names(video) else 0


def record_of(out: Path, name: str) -> Path:
    """The file that says whose results have this name, and what they hold."""
    folder, rest = split_name(name)
    return out / folder / HIDDEN / f"{rest}.json"


def lock_of(out: Path, name: str, ending: str = ".lock") -> Path:
    """The file that is locked while a job works under this name."""
    folder, rest = split_name(name)
    return out / folder / HIDDEN / f"{folded(rest)}{ending}"


def note_on(out: Path, subject: str, ending: str) -> Path:
    """A hidden file for each subject, so that jobs need not take turns at one."""
    return out / HIDDEN / f"{sha256(os.fsencode(subject)).hexdigest()[:24]}{ending}"


def note_folder(out: Path, name: str) -> None:
    """Note that a result's folder belongs to ``out``. Others below it may be those of other commands."""
    folder = split_name(name)[0]
    with suppress(OSError):  # the results matter more
        if folder and not (note := note_on(out, folder, FOLDER_NOTE)).exists():
            write_text(note, json.dumps(folder))


def note_folders(out: Path, videos: Iterable[str | Path], root: Path | None) -> None:
    """Note the folders that mirror a tree and are there, as when each was tracked by itself, or copied."""
    for folder in {folder_in_tree(str(video), root) for video in videos}:
        if os.path.isdir(out / folder):
            note_folder(out, folder)


def result_folders(out: Path) -> list[str]:
    """List the folders that have results of ``out``, as they begin their names."""
    folders = [""]
    for note in out.glob(f"{HIDDEN}/[!.]*{FOLDER_NOTE}"):
        with suppress(OSError, ValueError):
            folder = str(json.loads(note.read_bytes()))
            folders += [] if Path(folder).anchor or ".." in Path(folder).parts else [folder]
    return sorted(folders)


def located(file: Path) -> tuple[Path, str]:
    """Find the top folder of the results that a file is among, and the folders that lead from there to it."""
    parents = Path(os.path.abspath(file)).parents
    for out in parents[1:]:
        folder = f"{parents[0].relative_to(out).as_posix()}/"
        if os.path.exists(note_on(out, folder, FOLDER_NOTE)):
            return out, folder
    return file.parent, ""


def stored_name(out: Path, video: str) -> str:
    """A video as a record names it."""
    return place_of(video) if is_live(video) else seen_from(out, video)


def unused_stem(
    stem: str, out: Path, endings: Sequence[str], inputs: Sequence[Path], taken: Collection[str] = ()
) -> str:
    """``stem``, with a number if it is ``taken`` (folded) or some ``<stem><ending>`` is of other inputs."""
    places = list(map(os.path.realpath, inputs))

    def is_free(name: str) -> bool:
        return all(_inputs_of(out / f"{name}{ending}") in (None, places) for ending in endings)

    names = chain([stem], numbered(stem))
    return next(name for name in names if folded(name) not in taken and is_free(name))


def note_inputs(result: Path, inputs: Sequence[Path]) -> None:
    """Note in a hidden file what a result was made of, for ``unused_stem``."""
    with suppress(OSError):  # the result matters more
        sources = [seen_from(result.parent, str(path)) for path in inputs]
        write_text(_note_beside(result), json.dumps(sources))


def numbered(name: str) -> Iterator[str]:
    return (f"{name}_{number}" for number in count(2))


def place_of(video: str) -> str:
    """What is the same for all ways to name a video."""
    return source_name(video) if is_live(video) else os.path.realpath(video)


def owner_of(out: Path, name: str) -> str | None:
    """The place of the video whose results have this name; None if there are none, or they do not say."""
    folder, name = split_name(name)
    out = out / folder
    paths = {kind: out / f"{name}_tracks{export.ending}" for kind, export in TRACK_FORMATS.items()}
    files = [path for kind, path in paths.items() if is_stored(path, kind)]
    if not files:
        return None
    with suppress(OSError, ValueError, LookupError, TypeError):
        return _stored_place(out, str(json.loads(record_of(out, name).read_bytes())["source"]))
    with suppress(OSError, ValueError):  # the note of releases up to 0.3.0
        return _stored_place(out, str(json.loads((out / f".{name}_tracks.source").read_bytes())))
    with suppress(OSError, ValueError), open_npz(out / f"{name}_tracks.npz", "video") as stored:
        if "source" in stored:
            return _stored_place(out, str(stored["source"]))
        typed = str(stored["video"])  # relative to a working directory that is not known
        return place_of(typed) if is_live(typed) or os.path.exists(typed) else None
    is_foreign = [file.suffix for file in files] == [".mp4"] and not is_result(files[0])
    return UNKNOWN if is_foreign else None  # such as train_tracks.mp4


def _stored_place(out: Path, source: str) -> str:
    return source if is_live(source) and not (out / source).exists() else os.path.realpath(out / source)


def _inputs_of(result: Path) -> list[str] | None:
    """The places of what a result was made of; None if there is no such result, or it does not say."""
    if not os.path.isfile(result):
        return None
    with suppress(OSError, ValueError, TypeError):
        sources = json.loads(_note_beside(result).read_bytes())
        return [os.path.realpath(result.parent / source) for source in sources]
    with suppress(OSError, ValueError), open_npz(result, "images") as stored:
        return list(map(os.path.realpath, stored["images"]))
    return None


def _note_beside(result: Path) -> Path:
    return result.with_name(f".{result.name}.source")


def _live_name(video: str) -> str:
    """A name for a camera or a stream, without credentials."""
    if video.isdecimal():
        return f"camera{video}"
    return re.sub(r"\W+", "_", video.split("://", 1)[1].split("@")[-1].split("?")[0]).strip("_") or "stream"
