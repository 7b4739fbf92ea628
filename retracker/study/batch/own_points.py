"""Each video's own points: its file in a folder of queries or of masks, or its rows in a table."""

import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path, PureWindowsPath
from typing import NamedTuple

from retracker.media.files import folded
from retracker.media.folders import folders_below, is_picture, is_result, own_pictures_in
from retracker.media.labels.formats import ENDINGS
from retracker.media.labels.queries import videos_of_table
from retracker.media.labels.reading import is_of_a_program, is_plain_table
from retracker.media.labels.records import counted, listed
from retracker.media.sources import FrameSource
from retracker.study.batch import detecting
from retracker.study.batch.options import TrackOptions
from retracker.study.results.inputs import Video
from retracker.study.results.output_names import folder_in_tree, own_names, path_of

type Tail = tuple[str, ...]  # the last parts of a path, folded


class OwnPoints(NamedTuple):
    """What replaces these options for one video."""

    queries: Path | None
    mask: Path | None
    rows_of: tuple[str, ...] = ()


def own_points(
    args: TrackOptions, videos: Sequence[Video], root: Path | None
) -> tuple[dict[Video, OwnPoints], str]:
    """Find the points of each video of the tree at ``root``, and a remark. Empty if they all have the same.

    Raises ValueError that names the videos which have none, or whose points are in doubt.
    """
    queries, mask = args.queries, args.mask
    if mask is not None and mask.is_dir():
        masks = _own_files(mask, _masks_below(mask), videos, root, "mask", ".png")
        return {video: OwnPoints(None, file) for video, file in masks.items()}, ""
    if queries is None or detecting.has_detector(args):
        return {}, ""
    if queries.is_dir() and not is_of_a_program(queries):
        files = _files_below(queries, lambda file: file.suffix.lower() in ENDINGS)
        tables = _own_files(queries, files, videos, root, "queries", ".csv")
        return {video: OwnPoints(file, None) for video, file in tables.items()}, ""

    cells = videos_of_table(queries) if is_plain_table(queries) else []
    if not cells or len(cells) == len(videos) == 1:  # a single video's table is checked when it is read
        return {}, ""
    rows = _paired(_tails_of_cells(cells), videos, root, f"{queries}: its column video")
    _check_all_have(rows, videos, root, f"{queries}: has no rows", "in the column video, call the first {}")
    used = {cell for own in rows.values() for cell in own}
    unused = listed(cell for cell in cells if cell not in used)
    remark = unused and f"{queries}: its rows of {unused} are of none of these videos"
    if _have_moved(cells):  # nothing tells another day's table from that of another machine
        video, [cell, *_] = next(iter(rows.items()))
        moved = (
            f"{queries}: its paths lead nowhere, so their ends count; {video.where} gets the rows of {cell}"
        )
        remark = "\n".join(filter(None, [moved, remark]))
    return {video: OwnPoints(queries, None, tuple(own)) for video, own in rows.items()}, remark


def without_masks(args: TrackOptions, videos: list[Video]) -> list[Video]:
    """Numbered masks look like frames. Leave out their folder, unless the command names videos in it."""

    def is_among_masks(path: str) -> bool:
        return args.mask is not None and Path(os.path.abspath(path)).is_relative_to(
            os.path.abspath(args.mask)
        )

    if any(map(is_among_masks, args.video)):
        return videos
    return [video for video in videos if not is_among_masks(video.where)] or videos


def mask_of_frame(masks: Path, frame: int, source: FrameSource) -> Path:
    """Choose among a video's masks the one that is named like a frame's image, or else by its number.

    A single file is the mask of all frames. Raises ValueError if a folder has none of this frame.
    """
    if not masks.is_dir():
        return masks
    is_image = 0 <= frame < len(source.images)
    stem = source.images[frame].stem if is_image else str(frame)
    name = re.escape(stem) if is_image else rf"\D*0*{stem}"
    named = [mask for mask in own_pictures_in(masks) if re.fullmatch(name, mask.stem)]
    if len(named) != 1:
        raise ValueError(f"{masks}: expected one mask of frame {frame}, such as {stem}.png, got {len(named)}")
    return named[0]


def _own_files(
    folder: Path, files: Iterable[Path], videos: Sequence[Video], root: Path | None, what: str, ending: str
) -> dict[Video, Path]:
    """Give each video the one file whose path in the folder is like its own."""
    tails = {
        file: _tail((file if file.is_dir() else file.with_suffix("")).relative_to(folder)) for file in files
    }
    paired = _paired(tails, videos, root, f"{folder}:")
    _check_all_have(paired, videos, root, f"{folder}: has no {what}", f"the first needs {{}}{ending} there")
    for video, own in paired.items():
        if len(own) > 1:
            raise ValueError(f"{listed(map(str, own))}: each may be the {what} of {video.where}; keep one")
    return {video: own[0] for video, own in paired.items()}


def _files_below(folder: Path, is_wanted: Callable[[Path], bool]) -> list[Path]:
    paths = (path for parent in folders_below(folder) for path in sorted(parent.iterdir()))
    return [path for path in paths if is_wanted(path) and path.is_file()]


def _masks_below(folder: Path) -> list[Path]:
    """List the images, and the folders that hold them: DAVIS has a folder of masks for each video."""
    images = _files_below(folder, lambda file: is_picture(file) and not is_result(file))
    return [*images, *sorted({image.parent for image in images} - {folder})]


def _tails_of_cells(cells: Sequence[str]) -> dict[str, Tail]:
    """Of absolute paths that lead nowhere, as those of another machine, only what tells them apart counts."""
    tails = list(map(_tail, cells))
    num_shared = len(os.path.commonprefix([tail[:-1] for tail in tails])) if _have_moved(cells) else 0
    return {cell: tail[num_shared:] for cell, tail in zip(cells, tails, strict=True)}


def _have_moved(cells: Sequence[str]) -> bool:
    return all(PureWindowsPath(cell).anchor for cell in cells) and not any(map(os.path.exists, cells))


def _tail(path: str | os.PathLike[str]) -> Tail:
    """Split a path of any system, without what leads up or to the top."""
    written = PureWindowsPath(folded(os.fspath(path)))
    return tuple(part for part in written.parts[bool(written.anchor) :] if part != "..")


def _paired[Entry](
    entries: Mapping[Entry, Tail], videos: Sequence[Video], root: Path | None, where: str
) -> dict[Video, list[Entry]]:
    """Give each video the entries that are the longest end of its path. None goes to two videos.

    One that is a video's whole path in the tree is no other's: top.csv is not that of day2/top.mp4, too.
    """
    by_tail = defaultdict(list)
    for entry, tail in entries.items():
        by_tail[tail].append(entry)
    whole = {video: _whole_tails(video, root) for video in videos}
    taken = {tail for tails in whole.values() for tail in tails}

    paired: dict[Video, list[Entry]] = {}
    owners: dict[Entry, Video] = {}
    for video in videos:
        tails = [tail for tail in _all_tails(video) if tail in by_tail]
        tails = [tail for tail in tails if tail in whole[video] or tail not in taken]
        longest = max(map(len, tails), default=0)
        for entry in (entry for tail in tails if len(tail) == longest for entry in by_tail[tail]):
            if (other := owners.setdefault(entry, video)) != video:
                remedy = "name each with its folders and its ending"
                raise ValueError(f"{where} {entry} fits both {other.where} and {video.where}; {remedy}")
            paired.setdefault(video, []).append(entry)
    return paired


def _whole_tails(video: Video, root: Path | None) -> list[Tail]:
    folder = folder_in_tree(video.where, root)
    return [_tail(folder + name) for name in _spellings(video)]


def _all_tails(video: Video) -> list[Tail]:
    folders = _tail(path_of(video.where).parent)
    names = dict.fromkeys(map(folded, _spellings(video)))
    return [(*folders[start:], name) for start in range(len(folders) + 1) for name in names]


def _spellings(video: Video) -> list[str]:
    """List a video's name without its ending, and with it."""
    return [*own_names(video.where), path_of(video.where).name]


def _check_all_have(
    paired: Mapping[Video, object], videos: Sequence[Video], root: Path | None, problem: str, remedy: str
) -> None:
    """Raise ValueError for the videos that have nothing. The first one's path goes into the ``remedy``."""
    if lacking := [video.where for video in videos if video not in paired]:
        path = folder_in_tree(lacking[0], root) + own_names(lacking[0])[0]
        raise ValueError(f"{problem} for {counted(lacking)}; {remedy.format(path)}")
