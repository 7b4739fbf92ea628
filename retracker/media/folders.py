"""What the name of a file says of it, and the files in one folder or of a pattern. See also ``listing``."""

import glob
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from retracker.media.dicom import count_dicom_frames, is_dicom
from retracker.media.image import TiffPages
from retracker.media.series import natural_order
from retracker.media.video import read_comment
from retracker.media.video_writer import DRAWN

PLATE_ENDINGS = frozenset({"dpx", "exr"})
PICTURE_ENDINGS = PLATE_ENDINGS | frozenset(
    "avif bmp heic heif jfif jp2 jpe jpeg jpg pbm pgm png pnm ppm tif tiff webp".split()
)
VIDEO_ENDINGS = frozenset(  # of what FFmpeg reads; its own lists do not tell videos from sound and text
    "264 265 3g2 3gp 3gpp amv apng asf av1 avc avi cine divx dv dvr-ms evo f4v flv gif gxf h261 h263 h264 "
    "h265 hevc insv ivf lrv m1v m2p m2t m2ts m2v m4v mj2 mjpeg mjpg mk3d mkv mod mov mp4 mp4v mpe mpeg mpg "
    "mpv mts mxf nsv nut obu ogm ogv ogx qt rm rmvb ser tod tp trp ts vc1 vob webm wmv wtv xvid y4m".split()
)
DICOM_ENDINGS = frozenset({"dcm", "dicom", "ima"})
TAGS_BYTES = 2**16
COUNTER = re.compile(r"%\d*d")  # FFmpeg's, as in frame_%04d.png
DRAWINGS = (
    "_visualized.mp4",
    "_spacetime.png",
    "_panorama.png",
)  # how the names of the commands' outputs end
BESIDE_ARRAYS = ("_tracks", "_matches", "_warp")  # likewise, but users' own files end in these, too


def pictures_in(folder: str | Path) -> list[Path]:
    """The images in a folder, in natural order, as ``pictures_among`` chooses them."""
    pictures = _visible_files(filter(is_picture, Path(folder).iterdir()))
    if all(ending_of(path.name) not in PLATE_ENDINGS for path in pictures):
        return pictures
    own = [path.name for path in pictures if not is_result(path)]
    chosen = pictures_among(own, has_videos=not all(map(is_result, videos_in(folder))))
    left_out = set(own) - set(chosen)
    return [path for path in pictures if path.name not in left_out]


def pictures_among(names: list[str], *, has_videos: bool) -> list[str]:
    """Leave out EXR and DPX beside a video or other frames, of which they are the depth or the original."""
    usual = [name for name in names if ending_of(name) not in PLATE_ENDINGS]
    return usual if has_videos or len(usual) > 1 else names  # one may be a thumbnail


def own_pictures_in(folder: str | Path) -> list[Path]:
    """The images in a folder that none of our commands drew."""
    return [path for path in pictures_in(folder) if not is_result(path)]


def pictures_named(where: str | Path) -> list[Path]:
    """The user's images in a folder, those of a pattern, or the one at a path."""
    if Path(where).is_dir():
        return own_pictures_in(where)
    return list(filter(is_picture, files_matching(str(where))))


def videos_in(folder: str | Path) -> list[Path]:
    """The files in a folder that FFmpeg reads, our results too, in natural order."""
    return _visible_files(filter(is_video, Path(folder).iterdir()))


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


def dicom_images_among(paths: Iterable[Path]) -> list[Path]:
    """The files that are DICOM and hold images, unlike an export's index and its reports."""
    files = _visible_files(path for path in paths if may_be_dicom(path.name))
    is_named = {file: ending_of(file.name) in DICOM_ENDINGS for file in files}
    return [file for file in files if (is_named[file] or is_dicom(file)) and count_dicom_frames(file)]


def ending_of(name: str) -> str:
    """A file's ending in lower case, without its dot."""
    _, dot, ending = name.rpartition(".")
    return ending.lower() if dot else ""


def is_picture(path: Path) -> bool:
    return ending_of(path.name) in PICTURE_ENDINGS


def is_video(path: Path) -> bool:
    return ending_of(path.name) in VIDEO_ENDINGS


def may_be_dicom(name: str) -> bool:
    """Scanners also write files without an ending, or name them by identifiers such as 1.2.840.17."""
    ending = ending_of(name)
    return ending in DICOM_ENDINGS or not ending or ending.isdecimal()


def is_one_ome_video(folder: Path, names: Sequence[str]) -> bool:
    """Whether these are the files over which an OME-TIFF spreads its frames."""
    if len(names) > 1 and ".ome." in names[0].lower():
        with suppress(ValueError):
            frames = TiffPages(folder / names[0]).video.frames
            return {plane.page.parent.filename for plane, *_ in frames} == set(names)
    return False


def is_result(path: Path) -> bool:
    """Whether this is a video or an image that one of our commands drew."""
    if not (is_video(path) or is_picture(path)) or not path.is_file():
        return False
    is_named = is_named_as_result(path.name, lambda name: path.with_name(name).exists())
    return is_named or is_marked_as_drawn(path)


def is_named_as_result(name: str, lies_beside: Callable[[str], bool]) -> bool:
    """Whether a video or an image is one of our drawings, judging by its name and those beside it."""
    stem, _, _ = name.rpartition(".")
    return name.endswith(DRAWINGS) or (stem.endswith(BESIDE_ARRAYS) and lies_beside(f"{stem}.npz"))


def is_marked_as_drawn(path: Path) -> bool:
    """Whether a video has the comment that we write into our drawings."""
    is_mp4 = ending_of(path.name) == "mp4"
    return is_mp4 and DRAWN.encode() in _mp4_header(path) and read_comment(path) == DRAWN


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
