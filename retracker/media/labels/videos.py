"""Which video, and which image of it, a label belongs to.

Files of labels name videos by paths of other machines, or by their names alone. Where a name leaves a doubt,
the image that was labelled decides.
"""

import glob
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from itertools import islice
from math import inf, isfinite, nan
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

import cv2
import numpy as np
from jaxtyping import UInt8

from retracker.media.folders import is_result, is_video, pictures_in, videos_in
from retracker.media.image import read_image, to_bytes, to_rgb, value_range
from retracker.media.labels.formats.sleap import packaged_frame
from retracker.media.labels.records import (
    EXTRACTED_FRAME,
    MISCOUNTED,
    NO_VIDEO,
    Label,
    LabelledVideo,
    Provenance,
    StoredVideo,
    existing_spelling,
    folder_of,
    listed,
    stem_of,
)
from retracker.media.layout import interleaved
from retracker.media.resizing import Size, format_size
from retracker.media.sources import VideoFile
from retracker.media.video import scan_packets

Image = UInt8[np.ndarray, "H W 3"]

NUM_ANCESTORS = 3  # folders above a file of labels, in which a stored path may start
NUM_COMPARED = 3  # frames; programs seek inexactly in some videos, so one of them may well differ
REACH = 12  # pixels around a label in which two images are compared
BLUR = 7  # pixels, over which the noise of compression averages out
MAX_DIFFERENCE = 20  # grey levels after that, between two copies of one image
COMPARED_BYTES = 2**22  # at the start of two files of one size
MAX_SCANNED_BYTES = 2**30  # of a video that is read in full for the times of its frames
ON_UNEVEN = {"SLEAP": "export a package with the images", "napari": "open the video with ReTracker's reader"}


def labels_of_video(
    by_video: Mapping[StoredVideo, list[Label]], video: LabelledVideo, path: Path
) -> tuple[list[Label], str]:
    """The labels of a file that belong to this video, and a remark. Raises ValueError if none do."""
    stored = namesakes(by_video, video) or list(by_video)
    is_named = stored[0].name.casefold() == video.stem.casefold() != ""
    if len({one.path or one for one in stored}) > 1:
        names = listed(one.path if is_named else one.name or f"video {one.dataset}" for one in stored)
        missing = f"but none of {video.stem}" if video.stem else "expected those of one"
        missing = f"and which of them is {video.path} is not known" if is_named else missing
        raise ValueError(f"{path}: holds labels of {len(stored)} videos ({names}), {missing}")
    labels = [label for one in stored for label in by_video[one]]
    name = stored[0].name
    remark = f"made for the video {name}" if name and not is_named else ""
    if video.path is None or video.frames is None or not name:
        return labels, remark
    if stored[0].is_ambiguous:
        return _of_own_images(labels, video, path)

    original = find_video(stored[0], path, video.path.parent)
    if original is not None and original.resolve() == video.place:
        original = None
    is_alike = _is_labelled_video(video, labels, path, original)
    if is_alike is False and is_named and original is None:
        if _has_namesake(video):
            return _of_own_images(labels, video, path)
        return labels, "made on images that may differ from these frames"
    if is_alike or (is_alike is None and _may_be_copy(stored[0], original, video)):
        has_moved = folder_of(stored[0].path) and not num_shared_folders(stored[0].path, video.path)
        remark = remark or (f"made for {stored[0].path}" if has_moved and is_alike is None else "")
        labels, displaced = _without_displaced(labels, video, path)
        return labels, ", ".join(filter(None, [remark, displaced, _on_last_image(labels, video, path)]))
    hint = "" if original or is_named or is_alike is False else f"; if it is a copy of that, name it {name}"
    hint = hint or (_if_only_namesake(stored[0], original, path) if original and is_named else "")
    raise ValueError(
        f"{path}: holds the labels of {original or stored[0].path or name}, not of {video.path}{hint}"
    )


def _if_only_namesake(stored: StoredVideo, found: Path, path: Path) -> str:
    if (path.parent / stored.path).resolve() == found.resolve():
        return ""
    return "; the former was found by its name, so put the labels beside their video if that is another"


def namesakes(stored: Iterable[StoredVideo], video: LabelledVideo) -> list[StoredVideo]:
    """Those that have the video's name, and of them the ones whose paths end most like its own."""
    named = [one for one in stored if one.name.casefold() == video.stem.casefold() != ""]
    if len(named) < 2 or video.path is None or video.place is None:
        return named

    def likeness(one: StoredVideo) -> tuple[bool, int, bool, bool]:
        has_ending = PureWindowsPath(one.path).suffix.lower() == place.suffix.lower()
        is_same = os.path.isabs(one.path) and os.path.realpath(one.path) == str(place)
        return is_same, num_shared_folders(one.path, place), one.name == video.stem, has_ending

    place = video.place
    best = max(map(likeness, named))
    return [one for one in named if likeness(one) == best]


def other_entries(stored: Iterable[StoredVideo], own: StoredVideo, video: LabelledVideo) -> Iterator[str]:
    """Yield the further paths of a file that may mean this video: other spellings, and those of copies."""
    for other in stored:
        if other.path == own.path or not own.name or stem_of(other.path).casefold() != own.name.casefold():
            continue
        is_beside = PureWindowsPath(other.path).parent == PureWindowsPath(own.path).parent
        if is_beside or (
            video.path and os.path.isfile(other.path) and are_copies(Path(other.path), video.path)
        ):
            yield other.path


def num_shared_folders(stored: str, file: Path) -> int:
    """Count the folders above a file that a path of any machine has, too."""
    paths = (PureWindowsPath(normalize("NFC", path).casefold()) for path in (stored, os.path.abspath(file)))
    return len(os.path.commonprefix([path.parent.parts[::-1] for path in paths]))


def uneven_rate(program: str, stored: StoredVideo, video: LabelledVideo) -> str:
    """Say that a program which seeks by time may have shown other frames; empty for an even rate."""
    may_seek = stored.num_frames or program == "napari"
    if not (may_seek and isinstance(video.frames, VideoFile) and _is_uneven(video.frames)):
        return ""
    risk = f"{stored.name or video.stem} has an uneven frame rate, so {program} may have shown other frames"
    return (
        f"{risk}; if labels lie beside the animal, {ON_UNEVEN.get(program, 'label a folder of its frames')}"
    )


def are_copies(file: Path, other: Path) -> bool:
    """Compare two files by size and beginning, or two folders by their images' names and the first."""
    if file.resolve() == other.resolve():
        return True
    if file.is_dir() and other.is_dir():
        images, others = pictures_in(file), pictures_in(other)
        have_same_names = [one.name for one in images] == [one.name for one in others]
        return have_same_names and all(map(are_copies, images[:1], others))
    with suppress(OSError):
        return file.stat().st_size == other.stat().st_size and size_and_start(file) == size_and_start(other)
    return False


def size_and_start(file: Path) -> tuple[int, bytes]:
    """Measure a file, and hash its beginning."""
    with file.open("rb") as opened:
        return file.stat().st_size, sha256(opened.read(COMPARED_BYTES)).digest()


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
    with suppress(OSError):
        for name in sorted(name for name in os.listdir(folder) if stem_of(name) == normalize("NFC", stem)):
            file = folder / name
            if (is_video(file) or LabelledVideo(file).is_tiff) and file.is_file():
                return file
    return None


def labelled_image(label: Label, path: Path) -> Image | None:
    """The image on which a label was placed, if the file holds it or names it and it is there.

    Raises ValueError if it is damaged.
    """
    if (file := find_image(label, path)) is None:
        return None
    if not _is_packaged(label, path):
        return interleaved(read_image(file))
    pixels = packaged_frame(file, label.video.dataset, int(label.frame))
    if label.video.crop and pixels.shape[:2] != label.video.size:  # of a virtual crop, it holds whole frames
        left, top, right, bottom = label.video.crop
        pixels = pixels[top:bottom, left:right].copy()
    pixels = pixels if pixels.dtype == np.uint8 else to_bytes(pixels, value_range([pixels]))
    return interleaved(to_rgb(pixels))


def image_file(label: Label) -> str:
    """The stored path of a label's image, or of the further file that holds it; empty without one."""
    return label.video.package or label.image


def find_image(label: Label, path: Path) -> Path | None:
    """Find the image of a label of the file ``path`` on this machine, or the package that holds it."""
    if _is_packaged(label, path) and not label.video.package:
        return path
    if not image_file(label):
        return None
    # In DeepLabCut's folders, the images of different videos have the same names.
    return _locate(image_file(label), [path if path.is_dir() else path.parent], by_name=path.suffix == ".slp")


def placed_labels(labels: Iterable[Label]) -> list[Label]:
    """The labels to which a person gave a position."""
    return [one for one in labels if one.provenance is Provenance.PLACED and isfinite(one.x + one.y)]


def frame_in(label: Label, video: LabelledVideo) -> float:
    """The frame of the video in which a label lies; NaN if that is not known."""
    stem = stem_of(label.image)
    extracted = EXTRACTED_FRAME.fullmatch(stem)
    # In a folder of extracted frames, an image's number is not its place. FFmpeg's frames have such names,
    # too, and an image that was extracted from those is named after its place.
    is_extracted = EXTRACTED_FRAME.fullmatch(next(iter(video.frame_of_image), ""))
    if extracted and is_extracted and _is_named_after_place(label.image, int(extracted[1]), video):
        return int(extracted[1])
    if stem in video.frame_of_image:
        return video.frame_of_image[stem]
    if label.image and is_extracted and label.video.name in (video.stem, ""):
        return nan
    if label.image and not extracted and video.frame_of_image and label.video.name == video.stem:
        return nan  # its folder has lost it, and another image has its place
    return int(extracted[1]) if extracted and video.path is not None else label.frame


def video_frame(label: Label, video: LabelledVideo) -> Image | None:
    """That frame, if the video has it."""
    [(_, image)] = video_frames([label], video)
    return image


def video_frames(labels: Sequence[Label], video: LabelledVideo) -> Iterator[tuple[int, Image | None]]:
    """Yield the index of each label with its frame, if the video has it, in one pass through the video."""
    numbers = {}
    for index, label in enumerate(labels):
        number = frame_in(label, video)
        if video.frames is not None and 0 <= number < inf:
            numbers[index] = int(number)
        else:
            yield index, None
    if video.frames is not None:
        order = sorted(numbers, key=numbers.__getitem__)
        frames = video.frames.read_each(sorted(numbers.values()))
        for index, frame in zip(order, frames, strict=True):
            yield index, None if frame is None else interleaved(frame, copy=True)


def is_same_image(image: Image, other: Image, labels: Sequence[Label]) -> bool:
    """Whether two images show the same around the labels, up to compression, brightness and contrast.

    Without labels, they are compared everywhere.
    """
    if image.shape != other.shape:
        return False
    first, second = (cv2.blur(one.mean(-1, dtype=np.float32), (BLUR, BLUR)) for one in (image, other))
    gain = (first.std() + 1) / (second.std() + 1)
    difference = np.abs(first - first.mean() - gain * (second - second.mean()))
    is_near = np.full(difference.shape, not labels)
    for label in labels:
        left, top = (int(np.clip(value - REACH, 0, max(image.shape))) for value in (label.x, label.y))
        is_near[top : top + 2 * REACH, left : left + 2 * REACH] = True
    return bool(difference[is_near].max(initial=0) <= MAX_DIFFERENCE)


def uncropped(labels: list[Label], video: LabelledVideo, path: Path) -> tuple[list[Label], Size | None, str]:
    """The labels in the whole frame, its size if the file knows it, and a remark.

    Raises ValueError if the labelled images are neither the video's frames nor a known part of them.
    """
    stored = labels[0].video
    if video.frames is None:
        return labels, stored.size, ""
    size = height, width = video.frames.size()
    left, top, right, bottom = stored.crop or (0, 0, width, height)
    # Of a video with a crop, some frames may have been extracted whole.
    sizes = _image_sizes(labels if left or top else labels[:1], path)
    labelled_size = max(sizes.values(), key=lambda own: own != size, default=stored.size)
    if labelled_size is None and (left or top):
        return labels, None, "taken as labels of the whole frame, not of the project's crop"
    if labelled_size is None and labels[0].image and not (stored.crop or video.is_images):
        return labels, None, "taken as labels of the whole frame (wrong if the missing images were cropped)"
    if labelled_size is None or labelled_size == size:
        return labels, stored.size, ""
    if labelled_size == (bottom - top, right - left) and right <= width and bottom <= height:
        moved = [
            one if sizes.get(one.image) == size else one._replace(x=one.x + left, y=one.y + top)
            for one in labels
        ]
        return moved, size, f"moved from a crop that starts at ({left}, {top})"
    if not sizes:
        return labels, stored.size, ""
    both = f"{format_size(labelled_size)}, but {video.path} has {format_size(size)}"
    raise ValueError(f"{path}: its labelled images have {both}; track their folder, or state their crop")


def _is_uneven(video: VideoFile) -> bool:
    try:
        if video.path.stat().st_size > MAX_SCANNED_BYTES:
            return False
        count, times = scan_packets(video.path)
    except (ValueError, OSError):  # damage is named where the frames are read
        return False
    if times is None or len(times) < 2:  # AVI has no times, but its index counts the dropped frames
        return video.path.suffix.lower() == ".avi" and (video.declared() or 0) > count + MISCOUNTED
    even, step = np.linspace(times[0], times[-1], len(times), retstep=True)
    return bool(abs(even - times).max() > step)


def _is_named_after_place(image: str, number: int, video: LabelledVideo) -> bool:
    """Tell whether an image shows a folder's frame of that number, and not the frame of its own name."""
    namesake = video.frame_of_image.get(stem_of(image))
    if number == namesake or number >= len(video.frame_of_image) or not video.has_copy(image, number):
        return False
    return namesake is None or not video.has_copy(image, namesake)


def _image_sizes(labels: list[Label], path: Path) -> dict[str, Size]:
    """Measure the labelled images that can be read."""
    sizes = {}
    for name, label in {label.image: label for label in labels if label.image}.items():
        with suppress(ValueError):
            if (image := labelled_image(label, path)) is not None:
                sizes[name] = image.shape[0], image.shape[1]
    return sizes


def _is_packaged(label: Label, path: Path) -> bool:
    return bool(label.video.package or (label.video.dataset and path.is_file() and path.suffix != ".csv"))


def _is_labelled_video(
    video: LabelledVideo, labels: list[Label], path: Path, original: Path | None
) -> bool | None:
    """Whether the video has the images that were labelled, or those of the original; None without any."""
    stored = labels[0].video
    # Uncompressed recordings of one length have as many bytes, so the original's frames are better proof.
    if stored.num_bytes is not None and video.place is not None:
        has_its_size = stored.num_bytes == video.place.stat().st_size
        if original is None or (has_its_size and original.stat().st_size != stored.num_bytes):
            return has_its_size
    source, is_alike = LabelledVideo(original), None
    # Around a landmark, all recordings of one arena look the same.
    is_elsewhere = video.place is not None and is_in_other_folder(stored.path, video.place)
    is_suspect = is_elsewhere or not _may_be_copy(stored, None, video)
    for placed in islice(_by_image(labels), NUM_COMPARED):
        is_shown = _shows(video, placed, path, source, everywhere=is_suspect)
        if is_shown:
            return True
        is_alike = is_alike if is_shown is None else False
    return is_alike


def _on_last_image(labels: list[Label], video: LabelledVideo, path: Path) -> str:
    """Say that the video lacks the last labelled image in its frame, as after a cut; empty if it may not."""
    numbered = [label for label in labels if isfinite(frame_in(label, video))]
    last = max(_by_image(numbered), key=lambda placed: frame_in(placed[0], video), default=None)
    if last is None or video.is_images or _shows(video, last, path, LabelledVideo(None)) is not False:
        return ""
    return f"made on images that differ from this video at least in frame {frame_in(last[0], video):.0f}"


def _without_displaced(labels: list[Label], video: LabelledVideo, path: Path) -> tuple[list[Label], str]:
    """Leave out the labels of images that were extracted from a folder, if others have taken their places."""
    extracted = [one for one in labels if one.image and stem_of(one.image) not in video.frame_of_image]
    numbered = [one for one in extracted if video.is_images and isfinite(frame_in(one, video))]
    lost = {
        placed[0].image for placed in _by_image(numbered) if _shows(video, placed, path, NO_VIDEO) is False
    }
    kept = [label for label in labels if label.image not in lost]
    if not (lost and kept):
        return labels, ""
    names = listed(PureWindowsPath(image).name for image in sorted(lost))
    return kept, f"without those of {names}, which differ from the images in their places in this folder"


def _by_image(labels: list[Label]) -> list[list[Label]]:
    by_image: dict[object, list[Label]] = {}
    for label in labels:
        by_image.setdefault(label.image or label.frame, []).append(label)
    return list(by_image.values())


def _shows(
    video: LabelledVideo,
    placed: list[Label],
    path: Path,
    original: LabelledVideo,
    *,
    everywhere: bool = False,
) -> bool | None:
    """Whether the video has the image of these labels in their frame; None if that image is not at hand."""
    first, image = placed[0], None
    with suppress(ValueError):
        image = labelled_image(first, path)
    image = video_frame(first, original) if image is None else image
    if image is None:
        return None
    frame = video_frame(first, video)
    if frame is not None and frame.shape != image.shape and first.video.crop:
        left, top, right, bottom = first.video.crop
        frame = frame[top:bottom, left:right]
    return frame is not None and is_same_image(image, frame, [] if everywhere else placed)


def _of_own_images(labels: list[Label], video: LabelledVideo, path: Path) -> tuple[list[Label], str]:
    """Where videos share a name: the labels whose images are frames of this one."""
    shown = [placed for placed in _by_image(labels) if _shows(video, placed, path, LabelledVideo(None))]
    own = [label for placed in shown for label in placed]
    if not own:
        reason = "no labelled image is one of its frames; it has changed, or several videos have its name"
        raise ValueError(f"{path}: its labels are not used for {video.path}: {reason}")
    num_left_out = len(labels) - len(own)
    return own, f"without {num_left_out} on images of another video of this name" if num_left_out else ""


def _has_namesake(video: LabelledVideo) -> bool:
    """Whether a folder beside the video's own holds one of the same name."""
    place = video.place
    return place is not None and len(list(place.parent.parent.glob(f"*/{glob.escape(place.name)}"))) > 1


def are_of_one_series(name: str, other: str) -> bool:
    """Whether two names differ only in their numbers, as day1 and day2 do."""
    return name != other and re.sub(r"\d+", "0", name) == re.sub(r"\d+", "0", other)


def beginnings(stem: str) -> list[str]:
    """List the videos that a file may be named after, the longest name first: day2_fixed, and day2."""
    shorter = [stem[: separator.start()] for separator in re.finditer(r"[-_. ]+", stem)]
    return [stem, *(name for name in reversed(shorter) if any(map(str.isalpha, name)))]  # else it is a date


def is_in_other_folder(stored: str, place: Path) -> bool:
    """Tell whether a stored path names a neighbour of a file's folder, or another folder of its series."""
    folder, own = folder_of(stored), folder_of(str(place))
    if folder.casefold() in ("", "..", own.casefold()):
        return False
    return are_of_one_series(folder, own) or os.path.isdir(place.parent.parent / folder)


def is_other_video(stored: StoredVideo, video: LabelledVideo) -> bool:
    """Tell whether a stored path means another video: by its name, its series, or a namesake next door."""
    if stored.name not in ("", video.stem):
        return True
    parts = PureWindowsPath(stored.path).parts
    folders = video.place.parents if video.place else ()
    for depth, (name, folder) in enumerate(zip(parts[-2::-1], folders, strict=False), 2):
        if name.casefold() != folder.name.casefold():
            namesake = folder.parent.joinpath(*parts[-depth:])
            if name != ".." and os.path.exists(namesake):
                return namesake.resolve() != video.place
            return depth <= 3 and are_of_one_series(name, folder.name)  # above that, disk1 may be disk2
    return False


def _may_be_copy(stored: StoredVideo, original: Path | None, video: LabelledVideo) -> bool:
    """Without an image to compare: whether its path and its neighbours allow that it is the labelled one."""
    shorter, longer = sorted((stored.name.casefold(), video.stem.casefold()), key=len)
    if shorter == longer:
        return video.place is None or not are_of_one_series(folder_of(stored.path), video.place.parent.name)
    if original is not None or are_of_one_series(shorter, longer):
        return False
    if re.search(rf"(?<![^\W_]){re.escape(shorter)}(?![^\W_])", longer):  # as in clip and clip_converted
        return True
    if video.path is None or video.is_images:
        return True
    return all(other.stem == video.path.stem or is_result(other) for other in videos_in(video.path.parent))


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
