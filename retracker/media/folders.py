"""The images and videos in a folder, or that a pattern names."""

import glob
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from retracker.media.series import natural_order
from retracker.media.video import DRAWN, read_comment

PLATE_ENDINGS = frozenset({"dpx", "exr"})
PICTURE_ENDINGS = PLATE_ENDINGS | frozenset(
    "avif bmp heic heif jfif jp2 jpe jpeg jpg pbm pgm png pnm ppm tif tiff webp".split()
)
VIDEO_ENDINGS = frozenset(  # of what FFmpeg reads; its own lists do not tell videos from sound and text
    "264 265 3g2 3gp 3gpp amv apng asf av1 avc avi cine divx dv dvr-ms evo f4v flv gif gxf h261 h263 h264 "
    "h265 hevc insv ivf lrv m1v m2p m2t m2ts m2v m4v mj2 mjpeg mjpg mk3d mkv mod mov mp4 mp4v mpe mpeg mpg "
    "mpv mts mxf nsv nut obu ogm ogv ogx qt rm rmvb ser tod tp trp ts vc1 vob webm wmv wtv xvid y4m".split()
)
TAGS_BYTES = 2**16
COUNTER = re.compile(r"%\d*d")  # FFmpeg's, as in frame_%04d.png
DRAWINGS = (
    "_visualized.mp4",
    "_spacetime.png",
    "_panorama.png",
)  # how the names of the commands' outputs end
BESIDE_ARRAYS = ("_tracks", "_matches", "_warp")  # likewise, but users' own files end in these, too


def pictures_in(folder: str | Path) -> list[Path]:
    """The images in a folder, in natural order.

    EXR and DPX are left out beside a video or other frames, of which they are the depth or the original.
    """
    pictures = _visible_files(filter(is_picture, Path(folder).iterdir()))
    usual = [path for path in pictures if path.suffix.lower()[1:] not in PLATE_ENDINGS]
    if len(usual) == len(pictures):
        return pictures
    has_frames = sum(not is_result(path) for path in usual) > 1  # one may be a thumbnail
    return usual if has_frames or not all(map(is_result, videos_in(folder))) else pictures


def own_pictures_in(folder: str | Path) -> list[Path]:
    """The images in a folder that none of our commands drew."""
    return [path for path in pictures_in(folder) if not is_result(path)]


def pictures_named(where: str | Path) -> list[Path]:
    """The user's images in a folder, those of a pattern, or the one at a path."""
    if Path(where).is_dir():
        return own_pictures_in(where)
    return list(filter(is_picture, files_matching(str(where))))


def videos_in(folder: str | Path) -> list[Path]:
    """The videos in a folder, in natural order."""
    return _visible_files(filter(is_video, Path(folder).iterdir()))


def videos_below(folder: Path) -> Iterator[Path]:
    """Yield the videos in a folder and then those in its subfolders, without hidden folders and results."""
    for parent in folders_below(folder):
        yield from (video for video in videos_in(parent) if not is_result(video))


def folders_below(folder: Path) -> Iterator[Path]:
    """Yield a folder and then its subfolders at any depth, without the hidden ones."""
    visited = set()
    for parent, subfolders, _ in os.walk(folder, followlinks=True):
        if (place := os.path.realpath(parent)) in visited:  # a link has led back to it
            subfolders.clear()
            continue
        visited.add(place)
        shown = sorted((Path(name) for name in subfolders if not name.startswith(".")), key=natural_order)
        subfolders[:] = map(str, shown)
        yield Path(parent)


def files_matching(pattern: str) -> list[Path]:
    """The files that a pattern with *, ? or FFmpeg's %04d names, in natural order."""
    starred = COUNTER.sub("*", pattern)
    # Brackets are first taken as they stand, as in "run [2]/*.png".
    names = glob.glob(starred.replace("[", "[[]")) or glob.glob(starred)
    if starred != pattern and "*" not in pattern:
        numbered = re.compile(r"\d+".join(map(re.escape, COUNTER.split(Path(pattern).name))))
        names = [name for name in names if numbered.fullmatch(Path(name).name)]
    return _visible_files(map(Path, names))


def is_picture(path: Path) -> bool:
    return path.suffix.lower()[1:] in PICTURE_ENDINGS


def is_video(path: Path) -> bool:
    return path.suffix.lower()[1:] in VIDEO_ENDINGS


def is_result(path: Path) -> bool:
    """Whether this is a video or an image that one of our commands drew."""
    if not (is_video(path) or is_picture(path)) or not path.is_file():
        return False
    if path.name.endswith(DRAWINGS):
        return True
    if path.stem.endswith(BESIDE_ARRAYS) and path.with_suffix(".npz").exists():
        return True
    return (
        path.suffix.lower() == ".mp4" and DRAWN.encode() in _mp4_header(path) and read_comment(path) == DRAWN
    )


def _mp4_header(path: Path) -> bytes:
    """Read the end of the box "moov", where the tags are. Opening a video takes far longer."""
    with suppress(OSError, ValueError, OverflowError), path.open("rb") as file:
        end = 0
        while len(head := file.read(16)) == 16:
            size = int.from_bytes(head[:4])
            size = int.from_bytes(head[8:]) if size == 1 else size  # a box of more than 4 GB
            if size < 8:
                break
            end += size
            if head[4:8] == b"moov":
                file.seek(max(0, end - TAGS_BYTES))
                return file.read(TAGS_BYTES)
            file.seek(end)
    return b""


def _visible_files(paths: Iterable[Path]) -> list[Path]:
    return sorted(
        (path for path in paths if path.is_file() and not path.name.startswith(".")), key=natural_order
    )
