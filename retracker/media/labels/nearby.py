"""Finding the videos and images of labels where the labels say, or near them."""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

from retracker.media.folders import is_video
from retracker.media.labels.records import Label, LabelledVideo, StoredVideo, existing_spelling, stem_of

NUM_ANCESTORS = 3  # folders above a file of labels, in which a stored path may start


def find_video(stored: StoredVideo, path: Path, *folders: Path) -> Path | None:
    """A labelled video on this machine: by its path, or by its name near the labels or in the folders."""
    home = path if path.is_dir() else path.parent
    above = [home, *home.resolve().parents[:2]]
    near = [home, *folders, *(folder / "videos" for folder in above)]
    if stored.path and (found := _locate(stored.path, near, by_name=True)):
        return found
    return next(filter(None, (video_named(stored.name, folder) for folder in near)), None)


def video_named(stem: str, folder: Path) -> Path | None:
    """The video file of this name in a folder, whatever its ending."""
    stem = normalize("NFC", stem)
    with suppress(OSError):
        similar = (name for name in os.listdir(folder) if stem in normalize("NFC", name))  # a quicker test
        for name in sorted(name for name in similar if stem_of(name) == stem):
            file = folder / name
            if (is_video(file) or LabelledVideo(file).is_tiff) and file.is_file():
                return file
    return None


def image_file(label: Label) -> str:
    """The stored path of a label's image, or of the further file that holds it; empty without one."""
    return label.video.package or label.image


def find_image(label: Label, path: Path) -> Path | None:
    """Find the image of a label of the file ``path`` on this machine, or the package that holds it."""
    if is_packaged(label, path) and not label.video.package:
        return path
    if not image_file(label):
        return None
    # In DeepLabCut's folders, the images of different videos have the same names.
    return _locate(image_file(label), [path if path.is_dir() else path.parent], by_name=path.suffix == ".slp")


def is_packaged(label: Label, path: Path) -> bool:
    return bool(label.video.package or (label.video.dataset and path.is_file() and path.suffix != ".csv"))


def _locate(stored: str, folders: Sequence[Path], *, by_name: bool) -> Path | None:
    """A stored path on this machine: as it is, or else as much of its end as is found near the folders.

    With ``by_name``, that may be the name alone.
    """
    if os.path.isabs(stored) and os.path.exists(stored):
        return Path(stored)
    written = PureWindowsPath(stored)
    parts = written.parts[bool(written.anchor) :]
    above = [ancestor for folder in folders for ancestor in folder.resolve().parents[:NUM_ANCESTORS]]
    for start in range(len(parts) if by_name else max(1, len(parts) - 1)):
        for folder in [*folders, *above] if start < len(parts) - 1 else folders:
            if found := existing_spelling(folder.joinpath(*parts[start:])):
                return found
    return None
