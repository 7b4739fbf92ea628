"""Putting the labels of a result on the images that were tracked, wherever these are."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from retracker.media.files import open_npz
from retracker.media.folders import own_pictures_in
from retracker.media.labels.records import LabelFile, LabelledVideo, StoredVideo, counted, other_length
from retracker.media.sources import WHOLE, ImageFiles
from retracker.media.stills import Stills
from retracker.media.track_files import frame_numbers, read_track_file
from retracker.media.tracked_images import find_images, image_name
from retracker.types import VideoTracks

Candidate = tuple[StoredVideo, Sequence[Path]]  # a video and its files


def on_their_images(file: LabelFile, path: Path, video: LabelledVideo) -> LabelFile:
    """Give a result's labels the numbers that their images have in a video, and name the missing images.

    If the video lacks some, or is a folder of stills, the labels bring their own frames.
    """
    with open_npz(path, "tracks") as archive:
        if "confidence" not in archive:  # labels that people wrote
            return file
    result = read_track_file(path)
    if result.images is None:
        remark = _guess_of_order(result, video) if video.is_images else _shortening(result, video)
        return _with_remark(file, remark)
    file = file._replace(labels=list(file.labels))
    frames = {int(label.frame) for label in file.labels}
    places: dict[int, int] = {}
    stored = StoredVideo()
    for candidate, files in _places_to_look(result, frames, video):
        if len(found := find_images(result, frames, files)) > len(places):
            places, stored = found, candidate
        if len(places) == len(frames):
            break
    if frames and not places and not _is_of_images(video):  # a video may have been made of them
        names = counted([image_name(result, frame) for frame in sorted(frames)])
        return _with_remark(file, f"which go by their frame numbers, as their images are missing ({names})")
    return _renumbered(file, result, places, stored)


def _places_to_look(result: VideoTracks, frames: set[int], video: LabelledVideo) -> Iterator[Candidate]:
    """Yield the videos that may have the images of these frames, the best first, each with its files."""
    is_opened = bool(video.files) or video.in_memory is not None
    if (is_opened or not result.is_stills) and video.frames is not None:
        yield StoredVideo(frames=video.in_memory, is_stills=result.is_stills), video.frames.images
    if is_opened:
        return

    images = list(map(Path, result.images or ()))
    if not result.is_stills:
        yield from _as_video(images)

    folders = [video.place] if video.is_images and video.place else []
    folders += [images[frame].parent for frame in sorted(frames) if 0 <= frame < len(images)]
    files = [file for folder in dict.fromkeys(folders) if folder.is_dir() for file in own_pictures_in(folder)]
    if files:
        yield _as_stills(files)

    if video.search is None or result.checksums is None:
        return
    found = find_images(result, frames, files)
    lost = [t for t in sorted(frames - found.keys()) if 0 <= t < len(images) and result.checksums[t]]
    moved = list(filter(None, (video.search(images[t].name, result.checksums[t]) for t in lost)))
    if moved and result.is_stills:
        yield _as_stills([files[index] for index in found.values()] + moved)
    elif moved and not found:  # the frames of a video move together
        yield from _as_video([moved[0].with_name(image.name) for image in images])


def _as_video(images: Sequence[Path]) -> Iterator[Candidate]:
    """Yield the video of those images that exist, if it can be opened."""
    if left := [image for image in images if image.is_file()]:
        with suppress(ValueError, OSError):
            yield StoredVideo(left[0].parent.name, frames=ImageFiles(left[0].parent, left, WHOLE)), left


def _as_stills(files: Sequence[Path]) -> Candidate:
    return StoredVideo(files[0].parent.name, frames=Stills(files), is_stills=True), files


def _is_of_images(video: LabelledVideo) -> bool:
    return video.is_images or (video.frames is not None and bool(video.frames.images))


def _renumbered(
    file: LabelFile, result: VideoTracks, places: Mapping[int, int], video: StoredVideo
) -> LabelFile:
    lost = sorted({int(label.frame) for label in file.labels} - places.keys())
    kept = [label for label in file.labels if label.frame in places]
    file = file._replace(labels=[one._replace(frame=places[int(one.frame)], video=video) for one in kept])
    if result.checksums is None:
        file = _with_remark(file, "whose images are known only by their names")
    names = ", ".join(image_name(result, frame) for frame in lost)
    return _with_remark(file, f"without those of missing or changed images ({names})" if lost else "")


def _guess_of_order(result: VideoTracks, video: LabelledVideo) -> str:
    """A remark on a result that does not record its images."""
    if video.frames is None:
        return ""
    guess = f"its {len(result.tracks)} frames are counted among the {video.frames.declared()} of {video.path}"
    risk = "which is wrong for stills, and if images were added, removed or renamed"
    return f"and as it does not record its images, {guess}, {risk}"


def _shortening(result: VideoTracks, video: LabelledVideo) -> str:
    """Remark on a video that ends before its result. A longer one may have been tracked in part."""
    num_tracked = max(frame_numbers(result), default=-1) + 1
    if video.frames is None or (video.frames.declared() or 0) >= num_tracked:
        return ""
    return other_length(StoredVideo(video.stem, num_frames=num_tracked), video)


def _with_remark(file: LabelFile, remark: str) -> LabelFile:
    return file._replace(remark=", ".join(filter(None, [file.remark, remark])))
