"""Which labels of a file belong to a video.

Files of labels name videos by paths of other machines, or by their names alone. Where a name leaves a doubt,
the image that was labelled decides.
"""

import glob
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from math import isfinite
from pathlib import Path, PureWindowsPath

from retracker.media.cropping import crop_of
from retracker.media.folders import is_result, videos_in
from retracker.media.labels.copies import are_copies
from retracker.media.labels.images import frame_in, is_same_image, labelled_image, video_frame
from retracker.media.labels.nearby import videos_near
from retracker.media.labels.pairings import PAIR_THEM
from retracker.media.labels.records import (
    NO_VIDEO,
    Label,
    LabelledVideo,
    Provenance,
    StoredVideo,
    folder_of,
    listed,
    other_length,
    stem_of,
)
from retracker.media.labels.resolving import Evidence, Fit, Match, Wanted, owners_of, resolve
from retracker.media.resizing import Size, format_size

NUM_COMPARED = 3  # frames; programs seek inexactly in some videos, so one of them may well differ


def wanted_video(stored: StoredVideo, labels: Sequence[Label], path: Path) -> Wanted:
    """Describe the video of some labels of a file, with all that it can be known by."""
    return Wanted(stored, path, partial(_fit, stored, labels, path))


def entries_of(
    by_video: Mapping[StoredVideo, list[Label]], video: LabelledVideo, path: Path
) -> tuple[list[Wanted], bool]:
    """Find the videos of a file that have the best claim to this one, and tell whether they are one file."""

    def may_be_it(wanted: Wanted) -> bool:
        return wanted.is_namesake(video) if wanted.stated is None else wanted.stated.resolve() == video.place

    entries = (
        Wanted(stored, None) if video.is_upload else wanted_video(stored, labels, path)
        for stored, labels in by_video.items()
    )
    rivals = list(filter(may_be_it, entries))
    return owners_of(video, rivals) if rivals else ([], False)


def labels_of_video(
    by_video: Mapping[StoredVideo, list[Label]], video: LabelledVideo, path: Path
) -> tuple[list[Label], str]:
    """The labels of a file that belong to this video, and a remark. Raises ValueError if none do."""
    entries, is_certain = entries_of(by_video, video, path)
    stored = [wanted.stored for wanted in entries] or list(by_video)
    if not is_certain and len({one.path or one for one in stored}) > 1:
        names = listed(one.path if entries else one.name or f"video {one.dataset}" for one in stored)
        missing = f"but none of {video.stem}" if video.stem else "expected those of one"
        missing = f"and which of them is {video.path} is not known; {PAIR_THEM}" if entries else missing
        raise ValueError(f"{path}: holds labels of {len(stored)} videos ({names}), {missing}")
    labels = [label for one in stored for label in by_video[one]]
    wanted = entries[0] if entries else wanted_video(stored[0], labels, path)
    name = wanted.stored.name
    remark = f"made for the video {name}" if name and not entries else ""
    if video.path is None or video.frames is None:
        return labels, remark
    if name:
        return _of_named_video(wanted, labels, video, path, remark)
    if is_other_recording(labels, video, path):
        raise ValueError(f"{path}: its labelled images are not the frames of {video.path}")
    return labels, remark


def _of_named_video(
    wanted: Wanted, labels: list[Label], video: LabelledVideo, path: Path, remark: str
) -> tuple[list[Label], str]:
    """Resolve the video that some labels name among this one and the files nearby."""
    if wanted.stored.is_ambiguous:
        return _of_own_images(labels, video, path)

    assert video.path is not None
    match = resolve(wanted, [video, *videos_near(wanted, video.path.parent)])
    if match.video is video and wanted.fit(video) is Fit.OTHER:
        if match.evidence is Evidence.NAME and _has_namesake(video):
            return _of_own_images(labels, video, path)
        return labels, "made on images that may differ from these frames"
    _check_video(wanted, match, video, labels, path)
    is_elsewhere = folder_of(wanted.stored.path) and not wanted.num_shared_folders(video)
    if match.evidence is Evidence.NAME and is_elsewhere and wanted.fit(video) is not Fit.SAME:
        remark = f"made for {wanted.stored.path}"
    labels, displaced = _without_displaced(labels, video, path)
    return labels, ", ".join(filter(None, [remark, displaced, _on_last_image(labels, video, path)]))


def _check_video(wanted: Wanted, match: Match, video: LabelledVideo, labels: list[Label], path: Path) -> None:
    """Raise ValueError unless a video is the one that was resolved, or shows the same in labelled frames."""
    rivals = [one for one in (match.video, *match.others) if one not in (NO_VIDEO, video)]
    if match.video is video:
        is_its_video = match.evidence is not Evidence.ONLY or stands_alone(video, wanted.stored.name)
    else:
        is_copy = rivals and _has_frames(video, labels, path, rivals[0], everywhere=True)
        is_its_video = wanted.is_namesake(video) if is_copy is None else bool(is_copy)
    if not is_its_video:
        own = rivals[0].path if rivals else wanted.stored.title
        raise ValueError(
            f"{path}: holds the labels of {own}, not of {video.path}; if it is that, {PAIR_THEM}"
        )


def is_other_recording(labels: Sequence[Label], video: LabelledVideo, path: Path) -> bool:
    """Tell whether a video lacks the images of labels that number their frames, but name no video."""
    numbered = [label for label in labels if label.image and isfinite(label.frame)]
    return not video.is_images and _has_frames(video, numbered, path, NO_VIDEO, everywhere=True) is False


def stands_alone(video: LabelledVideo, name: str) -> bool:
    """Tell whether no neighbour is as good a candidate. Beside others, clip_converted is still clip."""
    shorter, longer = sorted((name.casefold(), video.stem.casefold()), key=len)
    is_extended = re.search(rf"(?<![^\W_]){re.escape(shorter)}(?![^\W_])", longer)
    if video.path is None or video.is_images or is_extended:
        return True
    return all(other.stem == video.path.stem or is_result(other) for other in videos_in(video.path.parent))


def other_entries(stored: Iterable[StoredVideo], own: StoredVideo, video: LabelledVideo) -> Iterator[str]:
    """Yield the further paths of a file that may mean this video: other spellings, and those of copies."""
    for other in stored:
        if own.name and _is_respelt(other, own, video):
            yield other.title


def _is_respelt(other: StoredVideo, own: StoredVideo, video: LabelledVideo) -> bool:
    if other.path == own.path or stem_of(other.path).casefold() != own.name.casefold():
        return False
    if PureWindowsPath(other.path).parent == PureWindowsPath(own.path).parent:
        return True
    return video.path is not None and os.path.isfile(other.path) and are_copies(Path(other.path), video.path)


def placed_labels(labels: Iterable[Label]) -> list[Label]:
    """The labels to which a person gave a position."""
    return [one for one in labels if one.provenance is Provenance.PLACED and isfinite(one.x + one.y)]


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
    crop = crop_of(video.path) if video.path else None
    if crop and labelled_size != size and crop.whole_size in (labelled_size, stored.whole_size):
        labels, _, remark = uncropped(labels, video.with_size(crop.whole_size), path)
        moved = [one._replace(x=one.x - crop.left, y=one.y - crop.top) for one in labels]
        return moved, size, ", ".join(filter(None, [remark, "moved into the crop that the video states"]))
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


def _image_sizes(labels: list[Label], path: Path) -> dict[str, Size]:
    """Measure the labelled images that can be read."""
    sizes = {}
    for name, label in {label.image: label for label in labels if label.image}.items():
        with suppress(ValueError):
            if (image := labelled_image(label, path)) is not None:
                sizes[name] = image.shape[0], image.shape[1]
    return sizes


def _fit(stored: StoredVideo, labels: Sequence[Label], path: Path, video: LabelledVideo) -> Fit:
    """Compare a video with the recorded size of its file, else with the labelled images, else its length."""
    if stored.num_bytes is not None and video.place is not None and video.place.is_file():
        return Fit.OTHER if stored.is_other_file(video.place) else Fit.SAME
    if video.frames is None:
        return Fit.UNKNOWN
    # Around a landmark, all recordings of one arena look the same.
    is_renamed = stored.name.casefold() != video.stem.casefold()
    is_shown = _has_frames(video, labels, path, NO_VIDEO, everywhere=is_renamed)
    if is_shown is not None:
        return Fit.SAME if is_shown else Fit.OTHER
    size = video.frames.with_size(stored.size).size()
    is_resized = stored.size is not None and not stored.crop and stored.size != size
    return Fit.CHANGED if is_resized or other_length(stored, video) else Fit.UNKNOWN


def _has_frames(
    video: LabelledVideo, labels: Sequence[Label], path: Path, original: LabelledVideo, *, everywhere: bool
) -> bool | None:
    """Whether a video has the images that were labelled, or those of the original; None without any."""
    is_alike = None
    for placed in islice(_by_image(labels), NUM_COMPARED):
        is_shown = _shows(video, placed, path, original, everywhere=everywhere)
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


def _by_image(labels: Sequence[Label]) -> list[list[Label]]:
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
    frame = video_frame(first, video.with_size((image.shape[0], image.shape[1])))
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
