"""Names of results: after what the user typed, the same in every run, and never those of another input."""

import json
import os
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, count
from pathlib import Path

from retracker.media.camera import source_name
from retracker.media.files import folded, open_npz, seen_from, write_text
from retracker.media.folders import is_result
from retracker.media.track_formats import TRACK_FORMATS, is_stored
from retracker.study.results.inputs import is_live

MAX_FOLDERS = 3  # above a video, whose names may become part of its results'
UNKNOWN = "?"  # the owner of a file that no run of ours has written
HIDDEN = ".retracker"  # beside the results


def output_names(
    videos: Sequence[str], out: Path, moved: Mapping[str, Path | None] | None = None
) -> list[str]:
    """For each video, the name with which its files in ``out`` begin.

    That is the video's own, unless another video has it too, in this run or among the results in ``out``.
    ``moved`` has the videos of the results whose records name another; None for those that will make way.
    """
    new_owners = {
        folded(name): place_of(str(video)) if video else None for name, video in (moved or {}).items()
    }

    def owner(name: str) -> str | None:
        return new_owners[folded(name)] if folded(name) in new_owners else owner_of(out, name)

    places = [place_of(video) for video in videos]
    choices = [possible_names(video) for video in videos]
    num_claims = Counter(folded(name) for names in choices for name in names)
    chosen: list[str] = []
    taken: set[str] = set()
    for place, names in zip(places, choices, strict=True):
        owners = {name: owner(name) for name in names}
        rivals = set(owners.values()) - {None, UNKNOWN, place}
        ambiguous = {name for rival in rivals if rival for name in possible_names(rival)}
        own = (name for name in names if owners[name] == place)
        unused = (name for name in names if owners[name] is None and name not in ambiguous)
        free = (name for name in unused if num_claims[folded(name)] == 1)
        counted = (name for name in numbered(names[0]) if owner(name) in (None, place))
        chosen.append(next(name for name in chain(own, free, counted) if folded(name) not in taken))
        taken.add(folded(chosen[-1]))
    return chosen


def possible_names(video: str) -> list[str]:
    """Ever more telling names for a video: clip, clip_mp4, day1_clip, mouse3_day1_clip."""
    if is_live(video):
        return [_live_name(video)]
    path = Path(os.path.abspath(video))  # not resolved: a link's target may be named by a hash
    if not path.exists() and re.search(r"[*?]|%\d*d", path.name):  # a pattern of frames
        words = re.split(r"[*?]+|%\d*d", path.stem)
        path = path.parent
        names = ["_".join(filter(None, [path.name, *(word.strip(" _-.") for word in words)]))]
    elif path.is_dir():
        names = [path.name]
    else:
        names = [path.stem, path.name.replace(".", "_")]
    folders = path.parent.parts[1:][-MAX_FOLDERS:]
    names += ["_".join([*folders[-depth:], names[0]]) for depth in range(1, len(folders) + 1)]
    return list(dict.fromkeys(name or "video" for name in names))


def other_names(video: str) -> list[str]:
    """The names to try if the usual one is in use. The ending comes last: it seldom tells videos apart."""
    first, *others = possible_names(video)
    return [first, *others[1:], *others[:1]]


def earlier_number(name: str, video: str) -> int:
    """Tell the number under which a video's result has made way for that of a later one; 0 if it has not."""
    ending = re.fullmatch(r".+_earlier(\d+)", name)
    return int(ending[1]) if ending and name not in possible_names(video) else 0


def record_of(out: Path, name: str) -> Path:
    """The file that says whose results have this name, and what they hold."""
    return out / HIDDEN / f"{name}.json"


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
