"""Reading one source of labels: the frames that people labelled, each with its image and its video."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from hashlib import sha256
from math import isnan
from pathlib import Path, PureWindowsPath
from typing import NamedTuple

import numpy as np

from retracker.data.datasets.tracks_folder import find_labelled
from retracker.detection.crops import Image
from retracker.detection.labels.animals import check_counts
from retracker.detection.labels.cells import is_answer
from retracker.detection.labels.frames import LabelledFrame
from retracker.detection.labels.media import (
    MISSING,
    NAMELESS,
    UNDECIDED,
    ByVideo,
    Search,
    SourceMedia,
    Videos,
)
from retracker.media.folders import is_result
from retracker.media.labels.doubts import Doubt, Kind, plain, sentences
from retracker.media.labels.formats import read_label_file, unknown_format
from retracker.media.labels.formats.arrays import MAX_DENSE_FRAMES, read_arrays
from retracker.media.labels.formats.project import project_file
from retracker.media.labels.images import frame_in, is_same_image, labelled_image, video_frame, video_frames
from retracker.media.labels.individuals import named
from retracker.media.labels.listed_images import inspect_listed
from retracker.media.labels.nearby import find_image, image_file
from retracker.media.labels.pairings import PAIRINGS, unused_rows
from retracker.media.labels.queries import read_query_table
from retracker.media.labels.records import (
    NO_VIDEO,
    Edges,
    Label,
    LabelFile,
    LabelledVideo,
    Provenance,
    StoredVideo,
    counted,
)
from retracker.media.labels.stored_pixels import VIEWERS, doubt_on_turning, upright
from retracker.media.labels.videos import placed_labels
from retracker.media.listing import LocalTree
from retracker.media.resizing import format_size
from retracker.media.track_files import holds_tracks
from retracker.results.tracked_frames import Progress

MIN_DENSE_FRAMES = 5  # of each densely labelled clip
NOT_LEARNT = {
    Provenance.PREDICTED: Kind("predictions are left out"),
    Provenance.REJECTED: Kind("labels that are marked as wrong are left out"),
}
UNLISTED = Kind("points that are not under Names are left out, as in the app", is_loss=True)
UNNAMED = Kind("points without a name are left out", is_loss=True)
INCOMPLETE = Kind("labels that lack x or y are left out", is_loss=True)
NO_LABEL = Kind("frames without a label are passed over, and keep any labels of other sources")
NO_IMAGE = Kind("frames are left out whose image cannot be read", is_loss=True)
LOST_CROP = Kind("frames are left out whose image is missing and may have been cropped", is_loss=True)
OTHER_IMAGE = Kind("images that are cropped, or are not their video's frames, are used without it")
UNUSED_ROW = Kind(
    f"a row of {PAIRINGS} fits no path of these labels", "if it is meant for them, check its spelling"
)
MISSING_IMAGE = Kind("images that are missing are taken from their video")
DAMAGED_IMAGE = Kind("images that cannot be read are taken from their video")
OTHER_VIDEO = Kind(
    "frames are left out that have no image, and whose video differs from the other labelled images",
    is_loss=True,
)


class SourceFrame(NamedTuple):
    """A labelled frame whose labels are not yet sorted into animals and parts."""

    labels: list[Label]  # also those that are hidden, which keep the order of parts and animals
    bare: LabelledFrame  # without points
    size: tuple[int, int]
    content: tuple  # the same in every source that has this frame
    program: str
    whole: bytes = b""  # if the image is a crop of its video's frame: the checksum of that frame
    origin: complex = 0j  # of that crop
    image_checksum: bytes = b""  # of the image that was labelled, for which its video's frame may stand in
    file: Path | None = None  # of that image, if it is one


class SourceLabels(NamedTuple):
    """All that one source of labels gives."""

    frames: list[SourceFrame]
    doubts: list[Doubt]
    edges: Edges
    empty_frames: list[LabelledFrame]  # in which a person said that there is no animal


def title_of(source: Path | Sequence[Label]) -> str:
    return f"{source}: " if isinstance(source, Path) else ""


def read_source(
    source: Path | Sequence[Label], search: Search, room: int, progress: Progress
) -> SourceLabels:
    """Read the labelled frames of a source. ``room`` bytes of images stay in memory."""
    media = SourceMedia(source if isinstance(source, Path) else None, search)
    if isinstance(source, Path):
        file = _read_file(source, media.default_with_search())
    else:
        file = named(LabelFile("Python", map(_checked, source)))
    by_video, left_out = _by_people(file)
    if not (search.is_for_one or by_video or left_out) and holds_tracks(media.path):
        remark = f"has no corrections that can be used, and is passed over ({file.remark})"
        return SourceLabels([], plain(remark.removesuffix(" ()")), file.edges, [])
    check_counts([labels for of_video in by_video.values() for labels in of_video])
    for label in file.empty_frames:
        by_video.setdefault(label.video, []).append([label])

    stored_paths = _stored_paths(by_video)
    by_video = media.with_moved_images(by_video)
    first_labels = [labels[0] for of_video in by_video.values() for labels in of_video]
    orientations, on_images = inspect_listed(first_labels, media.path)
    by_video = {video: [upright(labels, orientations) for labels in own] for video, own in by_video.items()}
    videos = media.videos(by_video, file)
    by_video, on_videos = _read_for_each(videos, by_video, file, media)
    read, problems = _read_frames(by_video, videos, file.program, media, room, progress)
    frames = [frame for frame in read if frame.labels[0].part]
    empty_frames = [frame.bare for frame in read if not frame.labels[0].part]

    doubts = plain(file.remark, file.on_placed if frames else "")
    doubts += [Kind(f"not used: {reason}", is_loss=True).of() for reason in file.unreadable.values()]
    doubts += media.doubts + plain(*on_images, *on_videos) + left_out + problems
    if isinstance(source, Path) and any(doubt.kind in (MISSING, UNDECIDED, NAMELESS) for doubt in doubts):
        doubts += _on_unused_rows(source, stored_paths)
    if not frames and (search.is_for_one or not empty_frames):
        refusal = f"{title_of(source) or 'the list of labels '}has no labelled frame to learn from"
        reasons = "; ".join(sentence.removesuffix(".") for sentence in sentences(doubts))
        raise ValueError(f"{refusal}: {reasons}" if reasons else refusal)
    return SourceLabels(frames, doubts, file.edges, empty_frames)


def _stored_paths(by_video: ByVideo) -> list[str]:
    images = (image_file(labels[0]) for frames in by_video.values() for labels in frames)
    return [*(video.title for video in by_video), *filter(None, images)]


def _on_unused_rows(source: Path, stored_paths: list[str]) -> list[Doubt]:
    """Only if a file is missing: otherwise such a row may well be for other labels in the folder."""
    home = source if source.is_dir() else source.parent
    return list(map(UNUSED_ROW.of, unused_rows([source.name, *stored_paths], home)))


def _read_for_each(
    videos: Videos, by_video: ByVideo, file: LabelFile, media: SourceMedia
) -> tuple[ByVideo, list[str]]:
    """Read a viewer's table again for each further video, on which its units and its images depend."""
    if not file.program.startswith(VIEWERS):
        return by_video, []
    by_video, remarks = dict(by_video), []
    for stored, video in videos.items():
        has_say = video.is_images or video.is_tiff or media.default.is_tiff
        if has_say and video.place not in (None, media.default.place):
            own = _read_file(media.path, video)
            by_video[stored] = _by_people(own)[0].get(stored, by_video[stored])
            if own.remark not in ("", file.remark):
                remarks.append(f"but for {video.path}, {own.remark}")
        numbers = {frame_in(labels[0], video) for labels in by_video[stored]}
        remarks.append(doubt_on_turning(file.program, numbers, video))
    return by_video, list(filter(None, remarks))


def _read_frames(
    by_video: ByVideo, videos: Videos, program: str, media: SourceMedia, room: int, progress: Progress
) -> tuple[list[SourceFrame], list[Doubt]]:
    """Read each video once. Return the usable frames in the file's order, and the problems of frames."""
    videos = {stored: video.with_size(stored.whole_size) for stored, video in videos.items()}
    places = [(stored, n) for stored in videos for n in range(len(by_video[stored]))]
    decoded_frames = (
        (stored, n, decoded)
        for stored, video in videos.items()
        for n, decoded in video_frames([labels[0] for labels in by_video[stored]], video)
    )
    usable, problems = {}, {}
    for stored, n, decoded in progress(decoded_frames, "reading labelled frames", len(places)):
        labels = by_video[stored][n]
        video = videos[stored]
        name = _frame_name(labels[0], video)
        own = _own_image(labels[0], media.path) if any(map(is_answer, labels)) else None
        image, shown_in, problem = _image_of(labels, own, decoded, video, media.path)
        is_missing = problem == NO_IMAGE and media.note_missing(labels[0], video)
        if problem and not is_missing:
            problems[stored, n] = problem.of(name)
        if image is not None:
            room -= image.nbytes
            frame = _frame(labels, image, shown_in, name, program)
            frame = frame if decoded is None else _placed_in(decoded, frame)
            pixels = image if room >= 0 else partial(_image_again, labels, video, media.path)
            bare = replace(frame.bare, pixels=pixels, recording=_recording(stored, video))
            usable[stored, n] = frame._replace(
                bare=bare,
                image_checksum=b"" if own is None else _checksum(own),
                file=_file_of(labels[0], video, media.path),
            )

    # A video that was cut or resized after the labelling cannot stand in for an image.
    changed = {stored for (stored, _), doubt in problems.items() if doubt.kind == OTHER_IMAGE}
    for (stored, n), doubt in problems.items():
        if doubt.kind in (MISSING_IMAGE, DAMAGED_IMAGE) and stored in changed:
            problems[stored, n] = doubt._replace(kind=OTHER_VIDEO)
            del usable[stored, n]
    frames = [usable[place] for place in places if place in usable]
    return frames, [problems[place] for place in places if place in problems]


def _file_of(label: Label, video: LabelledVideo, source: Path) -> Path | None:
    """Find the image file that a label names, or that is its frame."""
    if label.image:
        file = None if label.video.dataset else find_image(label, source)
        return file and file.resolve()
    images = () if video.frames is None else video.frames.images
    return images[int(label.frame)].resolve() if 0 <= label.frame < len(images) else None


def _recording(stored: StoredVideo, video: LabelledVideo) -> str:
    """Name a video, or the folder of some stills. Sources agree only on a missing video's name."""
    if video.place is None:
        return (stored.is_stills and stored.path) or stored.name
    return str(video.place.parent if video.is_stills and not video.is_images else video.place)


def _checked(label: Label) -> Label:
    """A label of a caller, who may have given its provenance as text."""
    if not isinstance(label.video, StoredVideo):
        raise ValueError(f"a label's video: expected StoredVideo.of(video), got {type(label.video).__name__}")
    if not (label.image or (label.frame >= 0 and label.frame % 1 == 0)):
        raise ValueError(f"{label.part}: expected a whole frame number from 0 on, got {label.frame:g}")
    return label._replace(provenance=Provenance(label.provenance))


def _read_file(source: Path, video: LabelledVideo) -> LabelFile:
    if (file := read_label_file(source, video)) is not None:
        return file
    return _read_tracks_folder(source) if source.is_dir() else read_query_table(source, video)


def _read_tracks_folder(root: Path) -> LabelFile:
    """Read clips with their labels. Results are refused, as the videos beside them have tracks drawn in."""
    remedy = f"to learn the corrections in results, name these files, as in {root / '*_tracks.npz'}"
    clips, unused = find_labelled(LocalTree(root))
    videos = [name.removesuffix(".npz") + ".mp4" for name in unused]
    if drawn := [video for video in videos if is_result(root / video)]:
        raise ValueError(f"{root}: has videos with tracks drawn in ({counted(drawn)}); {remedy}")
    if not clips:
        if project_file(root).is_file():
            raise ValueError(f"{root}: to learn the labels of the browser app, name {project_file(root)}")
        lack = f"{root}: has no <clip>.npz with a video or folder of frames of its name"
        hint = f"; {remedy}" if any(root.glob("*_tracks.npz")) else ""
        raise unknown_format(f"{lack}, and is no project of DeepLabCut or dataset of COCO{hint}")
    max_frames = max(MIN_DENSE_FRAMES, MAX_DENSE_FRAMES // len(clips))
    files = []
    for clip in clips:
        video = StoredVideo(clip.folder, str((root / clip.images).resolve()))
        files.append(named(read_arrays(root / clip.labels, video, max_frames)))
    remarks = dict.fromkeys(file.remark for file in files if file.remark)
    if unused:
        remarks[f"files are left out that have no video of their name ({counted(unused)})"] = None
    return LabelFile("tracks_folder", [label for file in files for label in file.labels], "; ".join(remarks))


def _by_people(file: LabelFile) -> tuple[ByVideo, list[Doubt]]:
    """For each video the labels of each frame; and why which others are left out."""
    frames: dict[StoredVideo, dict[object, list[Label]]] = {}
    left_out: dict[Doubt, None] = {}
    for label in file.labels:
        if label.name in file.unlisted:
            left_out[UNLISTED.of(label.name)] = None
            continue
        # A label that is marked as wrong takes back those of earlier sources.
        if label.part and label.provenance is not Provenance.PREDICTED:
            frames.setdefault(label.video, {}).setdefault(label.image or label.frame, []).append(label)
        if label.provenance in NOT_LEARNT:
            problem, what = NOT_LEARNT[label.provenance], label.name
        elif not label.part:
            problem, what = UNNAMED, _frame_name(label, NO_VIDEO)
        elif label.provenance is Provenance.HIDDEN or is_answer(label):
            continue
        else:
            problem, what = INCOMPLETE, f"{label.name} in {_frame_name(label, NO_VIDEO)}"
        if label.has_position or label.provenance is Provenance.PLACED:
            left_out[problem.of(what)] = None
    return {video: list(of_video.values()) for video, of_video in frames.items()}, list(left_out)


def _image_of(
    labels: list[Label], image: Image | None, decoded: Image | None, video: LabelledVideo, source: Path
) -> tuple[Image | None, LabelledVideo, Kind | None]:
    """The image of some labels unless it cannot be used, the video that shows it, and what is to be said."""
    first, placed = labels[0], placed_labels(labels)
    if not any(map(is_answer, labels)):
        return None, NO_VIDEO, NO_LABEL
    is_unreadable = video.path is not None and video.frames is None
    why_none = _lacking(first, video)
    if decoded is not None and (resized := _other_size(first, decoded)):
        why_none = resized
        left, top, right, bottom = first.video.crop or (0, 0, 0, 0)
        decoded, video = decoded[top:bottom, left:right].copy(), NO_VIDEO
        decoded = decoded if decoded.shape[:2] == first.video.size else None
    if (
        image is not None
        and (first.video.is_stills or not first.video.name)
        and (resized := _other_size(first, image))
    ):
        return None, NO_VIDEO, resized

    if is_unreadable:
        fate = "frames are left out" if image is None else "images are used alone"
        return image, NO_VIDEO, Kind(f"{video.path} cannot be decoded, so its {fate}", is_loss=image is None)
    if image is None and decoded is None:
        return None, NO_VIDEO, why_none
    if image is None and first.image and any((first.video.crop or ())[:2]):
        return None, NO_VIDEO, LOST_CROP
    if image is None or (decoded is not None and is_same_image(image, decoded, placed)):
        is_stand_in = image is None and first.image and first.video.name and not video.is_images
        kind = _why_replaced(first, source) if is_stand_in else None
        return decoded, NO_VIDEO if first.video.is_stills or video.is_stills else video, kind
    return image, NO_VIDEO, None if video.frames is None or video.is_stills else OTHER_IMAGE


def _why_replaced(label: Label, source: Path) -> Kind:
    return MISSING_IMAGE if find_image(label, source) is None else DAMAGED_IMAGE


def _lacking(label: Label, video: LabelledVideo) -> Kind:
    """Say why a video may not give a label's frame."""
    count = None if video.frames is None else video.frames.declared()
    number = frame_in(label, video)
    if count and (number < 0 or number >= count):
        frames = f"the frames 0 to {count - 1}"
        return Kind(f"frames are left out that lie outside their video, which has {frames}", is_loss=True)
    return NO_IMAGE


def _other_size(label: Label, image: Image) -> Kind | None:
    """Say that an image does not have the size that was labelled, unless it may have."""
    size = image.shape[0], image.shape[1]
    if label.video.size is None or label.video.size == size:
        return None
    sizes = f"{format_size(size)}, but were labelled at {format_size(label.video.size)}"
    return Kind(f"frames are left out that have {sizes}", is_loss=True)


def _own_image(label: Label, source: Path) -> Image | None:
    """The image that a label was placed on, unless it is missing or damaged."""
    try:
        return labelled_image(label, source)
    except ValueError, OSError:
        return None


def _image_again(labels: list[Label], video: LabelledVideo, source: Path) -> Image:
    image, _, _ = _image_of(
        labels, _own_image(labels[0], source), video_frame(labels[0], video), video, source
    )
    if image is None:
        raise ValueError(f"{_frame_name(labels[0], video)}: can no longer be read")
    return image


def _frame(labels: list[Label], image: Image, video: LabelledVideo, name: str, program: str) -> SourceFrame:
    first = labels[0]
    number = None if video.frames is None else int(frame_in(first, video))
    where = video.path or video.in_memory
    checksum = _checksum(image)
    bare = LabelledFrame(
        pixels=image,
        points=np.zeros((0, 0, 2)),
        video=where,
        frame=number,
        name=name,
        checksum=checksum,
        num_bytes=image.nbytes,
    )
    # With its number, also without the video: frames in which nothing moved have the same pixels.
    content = checksum, first.frame if number is None and not isnan(first.frame) else number
    return SourceFrame(labels, bare, (image.shape[0], image.shape[1]), content, program)


def _placed_in(decoded: Image, frame: SourceFrame) -> SourceFrame:
    """Note where an image lies in its video's frame, if it is the crop that its project states."""
    crop = frame.labels[0].video.crop
    if crop is None or frame.size == decoded.shape[:2]:
        return frame
    left, top, right, bottom = crop
    if not is_same_image(frame.bare.image, decoded[top:bottom, left:right], placed_labels(frame.labels)):
        return frame
    return frame._replace(whole=_checksum(decoded), origin=complex(left, top))


def _checksum(image: Image) -> bytes:
    return sha256(np.ascontiguousarray(image).data).digest()


def _frame_name(label: Label, video: LabelledVideo) -> str:
    if label.image:
        return "/".join(PureWindowsPath(label.image).parts[-3:])
    if video.is_stills and video.frames is not None and 0 <= label.frame < len(video.frames.images):
        return "/".join(video.frames.images[int(label.frame)].parts[-2:])
    where = label.video.name if video.path is None else video.path.name
    return f"{where}, frame {label.frame:.0f}".removeprefix(", ")
