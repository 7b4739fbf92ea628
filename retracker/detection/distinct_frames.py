"""Tell which frames of several sources of labels are the same image."""

import os
from collections import Counter
from dataclasses import replace
from hashlib import sha256
from math import isnan
from pathlib import Path

from retracker.detection.label_sources import SourceFrame
from retracker.detection.merging import Statement
from retracker.media.labels.records import LabelledVideo
from retracker.media.labels.videos import is_same_image
from retracker.media.track_files import distinct

COMPARED_BYTES = 2**22  # at the start of two videos of one size


class DistinctFrames:
    """The frames of all sources, each image once, and what each source says of them."""

    def __init__(self) -> None:
        self.frames: list[
            SourceFrame
        ] = []  # in the order of their first labels, which decides what is held out
        self.num_bytes = 0
        self._read: list[tuple[str, int, SourceFrame]] = []
        self._by_content: dict[tuple, int] = {}
        self._by_alias: dict[tuple, tuple[int, str]] = {}  # the index of a frame, and its first source

    def add(self, frame: SourceFrame, source: str) -> None:
        index = self._index_of(frame, source)
        if index == len(self.frames):
            self.frames.append(frame)
            self.num_bytes += frame.bare.num_bytes
        elif self.frames[index].bare.video is None and frame.bare.video is not None:
            self.frames[index] = frame._replace(bare=replace(frame.bare, name=self.frames[index].bare.name))
        self._read.append((source, index, frame))

    def video_for(self, source: Path) -> LabelledVideo:
        """Find the video of a later file that names none: the one of its name, or else the only one."""
        videos = {frame.bare.video for frame in self.frames}
        files = [video for video in videos if isinstance(video, Path) and video.is_file()]
        namesakes = [video for video in files if video.stem == source.stem]
        candidates = namesakes or (files if len(videos) == 1 else [])
        return LabelledVideo(candidates[0] if len(candidates) == 1 else None)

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
        aliases: list[tuple] = [("pixels", frame.bare.checksum)]
        aliases += [("file", os.path.realpath(first.image))] if first.image else []
        aliases += [("frame", stem, first.frame)] if stem and not isnan(first.frame) else []
        earlier = (self._by_alias[alias] for alias in aliases if alias in self._by_alias)
        same = (
            n for n, its_source in earlier if its_source != source and _is_same_frame(self.frames[n], frame)
        )
        if frame.content not in self._by_content:
            self._by_content[frame.content] = next(same, len(self.frames))
        index = self._by_content[frame.content]
        for alias in aliases:
            self._by_alias.setdefault(alias, (index, source))
        return index


def _is_same_frame(one: SourceFrame, other: SourceFrame) -> bool:
    """Compare two images that another decoder may have read. Two frames of videos are two, however alike."""
    if one.bare.video is not None and other.bare.video is not None:
        return False
    placed = [label for label in (*one.labels, *other.labels) if label.has_position]
    return bool(placed) and is_same_image(one.bare.image, other.bare.image, placed)


def _with_copies_as_one(frames: list[SourceFrame]) -> list[SourceFrame]:
    """Copies of a video are one recording. A project often holds a copy, and the original is tracked."""
    first: dict[object, str] = {}
    original = {}
    for recording, video in {one.bare.recording: one.bare.video for one in frames if one.bare.video}.items():
        if isinstance(video, Path) and video.is_file():
            with video.open("rb") as file:
                content = video.stat().st_size, sha256(file.read(COMPARED_BYTES)).digest()
            original[recording] = first.setdefault(content, recording)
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
