"""The names and the types of uploaded files."""

import re
from pathlib import Path

from retracker.media.labels.formats.project import UPLOADS
from retracker.study.errors import UserError

HEAD_BYTES = 512
MAX_STEM = 50  # characters of an upload's name that any file system takes
MAX_DEPTH = 4  # names in its path
# What containers begin with. Playlists (.m3u8, ffconcat, .mpd ...) are not among them: they would make
# FFmpeg open whatever files and addresses they name.
SIGNATURES = {
    "mp4": rb".{4}(ftyp|moov|mdat|wide|free|skip|pnot)",
    "mkv": rb"\x1aE\xdf\xa3",  # also WebM
    "avi": rb"RIFF.{4}AVI ",
    "flv": rb"FLV\x01",
    "asf": rb"\x30\x26\xb2\x75\x8e\x66\xcf\x11",  # also WMV
    "ogv": rb"OggS",
    "gif": rb"GIF8[79]a",
    "y4m": rb"YUV4MPEG2 ",
    "mpg": rb"\x00\x00\x01[\xb3\xba]",
    "ts": rb"\x47.{187}\x47",
    "m2ts": rb".{4}\x47.{191}\x47",
    "retracker": rb"PK\x03\x04",
}


def display_name(given: str) -> str:
    """An upload's name without folders and control characters, shortened."""
    last = re.split(r"[/\\]", given)[-1]
    shown = "".join(letter for letter in last if letter.isprintable()).strip(". ")
    return shown[-80:] or "video"


def file_stem(name: str) -> str:
    """The stem of a display name with its subfolders, as any file system takes it."""
    return re.sub(r"[^\w.-]+", "_", Path(name.replace("/", "_")).stem).strip("._") or "video"


def upload_stem(name: str) -> Path:
    """The path of a video's copy, without its suffix. It keeps the folders, by which rows are grouped."""
    *folders, last = name.removeprefix(f"{UPLOADS}/").split("/")[-MAX_DEPTH:]
    # A dot in a folder's name begins no suffix.
    return Path(*(file_stem(f"{folder}.x")[:MAX_STEM] for folder in folders), file_stem(last)[:MAX_STEM])


def with_suffix(path: Path, name: str) -> Path:
    """Give a file the suffix of its signature; raises UserError if it is neither video nor project."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    for kind, signature in SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            return path.rename(path.with_suffix(f".{kind}"))
    known = "MP4, MOV, MKV, WebM, AVI, MPEG, TS, WMV, FLV, OGV and GIF"
    raise UserError(f"{name}: is no video (known are {known})")
