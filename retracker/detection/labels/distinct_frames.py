"""Tell which frames of several sources of labels are the same image."""

import os
from collections import Counter, defaultdict
from dataclasses import replace
from math import isnan
from pathlib import Path

from retracker.detection.labels.merging import Statement
from retracker.detection.labels.sources import SourceFrame
from retracker.media.labels.copies import size_and_start
from retracker.media.labels.doubts import Doubt, Kind
from retracker.media.labels.images import is_same_image
from retracker.media.labels.records import Label, LabelledVideo, stem_of
from retracker.media.sources import FrameSource
from retracker.media.track_files import distinct

SHIFTED = Kind("positions are converted between the whole frame and the crop that a project has labelled")
UNMATCHED = Kind(
    "does not correct frames for which an earlier source has another image under the same video's name and "
    "number",
    "both are learnt, so make any corrections in that source",
)
TWICE = Kind(
    "has frames that earlier sources give both as an image and in its video", "give it first to join them"
)
GUESSES = Kind("guesses that nobody has moved are left out of the frames that an earlier source has labelled")
SEVERAL_CROPS = "earlier sources have several crops of this frame; make the correction in one of these"


class DistinctFrames:
    """The frames of all sources, each image once, and what each source says of them."""

    def __init__(self) -> None:
        # In the order of their first labels, which decides what is held out.
        self.frames: list[SourceFrame] = []
        self.num_bytes = 0
        self.doubts: list[Doubt] = []  # on frames that were matched through a crop, or may be one
        self._read: list[tuple[str, int, SourceFrame]] = []
        self._first_sources: dict[int, str] = {}  # of each frame
        self._by_content: dict[tuple, int] = {}
        self._by_alias: dict[tuple, tuple[int, str]] = {}  # the index of a frame, and its first source
        self._crops: dict[bytes, set[tuple]] = defaultdict(set)  # by the checksum of their whole frame

    def add(self, frame: SourceFrame, source: str) -> int:
        """Add what a source says of a frame. Returns the frame's index.

        Raises ValueError if it may correct several crops.
        """
        if len(self._crops[frame.bare.checksum]) > 1:
            raise ValueError(f"{source}{frame.bare.name}: {SEVERAL_CROPS}")
        index = self._index_of(frame, source)
        if index == len(self.frames):
            self.frames.append(frame)
            self._crops[frame.whole].add((frame.origin, frame.size))
            self.num_bytes += frame.bare.num_bytes
        elif self.frames[index].whole or frame.whole:
            shift = frame.origin - self.frames[index].origin
            if shift and frame.size != self.frames[index].size:  # else both have the cropped image
                frame = frame._replace(labels=[_shifted(label, shift) for label in frame.labels])
                self._note(source, SHIFTED, frame)
        elif self.frames[index].bare.video is None and frame.bare.video is not None:
            self.frames[index] = frame._replace(bare=replace(frame.bare, name=self.frames[index].bare.name))
        if self._first_sources.setdefault(index, source) != source and any(
            one.is_guess for one in frame.labels
        ):
            # All of them, also of other animals: a detector may call these otherwise than the person did.
            self._note(source, GUESSES, frame)
            frame = frame._replace(labels=[label for label in frame.labels if not label.is_guess])
        if frame.labels:
            self._read.append((source, index, frame))
        return index

    def check_crops(self) -> None:
        """Raise ValueError for labels of missing images if other images of their video are crops.

        A source's own images may show that it has whole frames.
        """
        frames = _with_copies_as_one([frame for _, _, frame in self._read])
        cropped = {frame.bare.recording for frame in frames if frame.origin}
        read = [(source, frame) for (source, _, _), frame in zip(self._read, frames, strict=True)]
        whole = {
            (source, one.bare.recording) for source, one in read if one.image_checksum and one.bare.video
        }
        for source, frame in read:
            recording = frame.bare.recording
            lacks_image = frame.labels[0].image and not frame.image_checksum
            if lacks_image and recording in cropped and (source, recording) not in whole:
                raise ValueError(
                    f"{source}lacks its image {frame.bare.name}, which may be cropped like others of that "
                    "video; put the file beside its images, or name their project with --video"
                )

    def places(self) -> set[str]:
        """Collect the recordings and the image files on which any source was read."""
        return {str(place) for _, _, one in self._read for place in (one.bare.recording, one.file) if place}

    def videos(self) -> list[LabelledVideo]:
        """List the videos of these frames. One that is missing, or is no file, has only its name."""
        places = {_video_of(frame) or frame.bare.recording: frame.bare.recording for frame in self.frames}
        return [LabelledVideo(one if isinstance(one, Path) else Path(name)) for one, name in places.items()]

    def named(self) -> list[SourceFrame]:
        """Give the frames distinct names, and copies of a video one recording."""
        return _with_distinct_names(_with_copies_as_one(self.frames))

    def statements(self) -> tuple[list[Statement], set[int]]:
        """List what the sources say, in their order, and which of that comes from SLEAP."""
        frames = self.named()
        statements = [
            Statement(source, own.bare.name, index, frames[index].bare.recording, own.size, own.labels)
            for source, index, own in self._read
        ]
        return statements, {n for n, (_, _, own) in enumerate(self._read) if own.program == "SLEAP"}

    def _index_of(self, frame: SourceFrame, source: str) -> int:
        """Find a frame among those of other sources, which may number it otherwise, or lack its video."""
        first = frame.labels[0]
        stem = frame.bare.video.stem if isinstance(frame.bare.video, Path) else first.video.name
        aliases: list[tuple] = [
            ("pixels", frame.whole or frame.bare.checksum),
            ("pixels", frame.bare.checksum),
        ]
        aliases += [("file", os.path.realpath(image))] if (image := frame.file or first.image) else []
        aliases += [(kind, frame.image_checksum) for kind in ("copy", "pixels") if frame.image_checksum]
        aliases += [("frame", stem, first.frame)] if stem and not isnan(first.frame) else []
        found = (self._by_alias[alias] for alias in aliases if alias in self._by_alias)
        earlier = dict.fromkeys(n for n, its_source in found if its_source != source)
        if frame.content not in self._by_content:
            same = (n for n in earlier if _is_same_frame(self.frames[n], frame))
            self._by_content[frame.content] = next(same, len(self.frames))
        index = self._by_content[frame.content]
        if index == len(self.frames) and any(_may_be_meant(self.frames[n], frame) for n in earlier):
            self._note(source, UNMATCHED, frame)
        others = (self.frames[n].bare for n in earlier if n != index)
        if frame.bare.video and any(not one.video and one.checksum == frame.image_checksum for one in others):
            self._note(source, TWICE, frame)
        for alias in aliases:
            self._by_alias.setdefault(alias, (index, source))
        return index

    def _note(self, source: str, kind: Kind, frame: SourceFrame) -> None:
        self.doubts.append(Doubt(kind, (frame.bare.name,), source.removesuffix(": ")))


def _video_of(frame: SourceFrame) -> Path | FrameSource | None:
    """Find the video that shows a frame, or the one that it was cropped from."""
    return Path(frame.bare.recording) if frame.whole else frame.bare.video


def _shifted(label: Label, shift: complex) -> Label:
    return label._replace(x=label.x + shift.real, y=label.y + shift.imag)


def _may_be_meant(one: SourceFrame, other: SourceFrame) -> bool:
    """Tell whether two images stand for one frame of a video that was cropped, cut, resized or converted."""
    if one.whole and one.whole == other.whole:
        return True
    if one.labels[0].frame != other.labels[0].frame:
        return False
    if one.bare.video is None or other.bare.video is None:
        return one.bare.video != other.bare.video
    return one.size != other.size or _look_alike(one, other)


def _is_same_frame(one: SourceFrame, other: SourceFrame) -> bool:
    """Compare two images that another decoder may have read.

    Two frames of videos are two, however alike, unless they were labelled on one image file or its copies.
    """
    if one.file is not None and one.file == other.file:
        return True
    if one.bare.video is not None and other.bare.video is not None:
        are_namesakes = stem_of(one.labels[0].image) == stem_of(other.labels[0].image) != ""
        return are_namesakes and one.image_checksum == other.image_checksum != b""
    if one.whole == other.bare.checksum or other.whole == one.bare.checksum:
        return True
    return _look_alike(one, other)


def _look_alike(one: SourceFrame, other: SourceFrame) -> bool:
    placed = [label for label in (*one.labels, *other.labels) if label.has_position]
    return bool(placed) and is_same_image(one.bare.image, other.bare.image, placed)


def _with_copies_as_one(frames: list[SourceFrame]) -> list[SourceFrame]:
    """Copies of a video are one recording. A project often holds a copy, and the original is tracked."""
    first: dict[object, str] = {}
    original = {}
    videos = {one.bare.recording: video for one in frames if (video := _video_of(one))}
    for recording, video in videos.items():
        if isinstance(video, Path) and video.is_file():
            original[recording] = first.setdefault(size_and_start(video), recording)
    return [
        one._replace(bare=replace(one.bare, recording=original.get(one.bare.recording, one.bare.recording)))
        for one in frames
    ]


def _with_distinct_names(frames: list[SourceFrame]) -> list[SourceFrame]:
    """Frames of namesakes are told apart by the folders of their videos, or else by numbers."""
    uses = Counter(frame.bare.name for frame in frames)
    names = []
    for frame in frames:
        name, video = frame.bare.name, frame.bare.video
        names.append(
            f"{video.absolute().parent.name}/{name}" if uses[name] > 1 and isinstance(video, Path) else name
        )
    if len(set(names)) < len(names):
        names = distinct(names)
    return [
        frame._replace(bare=replace(frame.bare, name=name)) for frame, name in zip(frames, names, strict=True)
    ]
