"""What ``learn`` has understood, in words and as a sheet of labelled frames, before it spends minutes."""

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np
from jaxtyping import Complex, Int, UInt8
from torch import Tensor

from retracker.detection.body import Body, Pose, as_complex, as_xy
from retracker.detection.crops import Image, cut
from retracker.detection.labels.checks import outlines_of
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames, SourceCount, with_images
from retracker.detection.lessons import Lesson
from retracker.detection.views import has_pose, mirrored_share
from retracker.media.labels.individuals import NO_ANIMAL, joined_points
from retracker.media.labels.records import listed
from retracker.visualize.drawing import WHITE, Layer, hues, text, to_image
from retracker.visualize.panels import picture_sheet

MAX_NAMED = 40  # parts, animals or sources in a line
MAX_FOLDERS = 2  # that are named for one source
MAX_TILES = 12
TILE_SIZE = 300, 400  # height and width of a frame on the sheet; its crop gets a square beside it
RADIUS_PX = 3.0
TEXT_PX = 12
NO_CROP = "no crop: too few labels on an animal"
BOX = 255, 220, 60  # the colour of a crop's outline


@dataclass(frozen=True, kw_only=True)
class Overview:
    """What was understood of the labels. The remarks on them are given apart."""

    lines: tuple[str, ...]
    sheet: Path

    def __str__(self) -> str:
        return "\n".join(self.lines)


def lines_of(lessons: Sequence[Lesson]) -> tuple[str, ...]:
    """Describe the animals, parts and landmarks, the frames of each source, and the net's crop."""
    animals, *landmarks = lessons
    labels = animals.labels
    frames = [frame for frame in labels.frames if frame.is_by_hand]
    counts = np.sum([np.isfinite(frame.points[..., 0]) for frame in frames], axis=0)  # A P
    if labels.individuals == (NO_ANIMAL,):
        lines = ["no animal", _points("landmark", labels)]
    elif labels.individuals == ("",):
        lines = ["1 animal", _points("part", labels)]
    else:
        lines = [_line("animal", labels.individuals, counts.sum(1)), _points("part", labels)]
    lines += [_points("landmark", lesson.labels) for lesson in landmarks]
    parts = [part for lesson in lessons for part in lesson.labels.parts]
    if edges := joined_points(parts, [""] * len(parts), labels.edges):
        lines.append(f"a skeleton of {_counted(len(edges), 'line')}")

    videos = _counted(len({frame.recording for frame in frames}), "video")
    with_video = sum(frame.video is not None for frame in frames)
    lines.append(
        f"{_counted(len(frames), 'labelled frame')} of {videos}; {with_video} have their video at hand"
    )
    for n, source in enumerate(labels.sources[:MAX_NAMED]):
        lines.append(", ".join([_of_source(source, is_first=n == 0), *_of_files(source.files)]))
    if more := labels.sources[MAX_NAMED:]:
        lines.append(f"{sum(source.num_frames for source in more)} frames from {len(more)} further sources")
    if labels.empty_frames:
        lines.append(f"{_counted(len(labels.empty_frames), 'frame')} without an animal")
    return *lines, *_of_crop(animals.body, labels.parts)


def sheet_of(lessons: Sequence[Lesson]) -> UInt8[Tensor, "3 H W"]:
    """Draw some frames with their labels, each beside the crop that the net sees of one of its animals."""
    animals = lessons[0]
    frames = [frame for frame in animals.labels.frames if frame.is_by_hand]
    chosen = np.unique(np.linspace(0, len(frames) - 1, MAX_TILES).round().astype(int))
    frames = [frames[n] for n in chosen]
    fullest = np.argmax([np.isfinite(frame.points).mean() for frame in frames])
    tiles = {}
    for n, frame in with_images(frames):
        outlines = outlines_of(frame)
        posed = outlines[has_pose(outlines)]
        crops = [animals.body.crop_at(animals.body.pose_of(outline)) for outline in posed]
        whole = _whole_frame(frame, lessons, crops)
        crop = np.zeros((TILE_SIZE[0], TILE_SIZE[0], 3), np.uint8)
        if crops:
            crop = _crop(frame, animals, crops[n % len(crops)], with_names=bool(n == fullest))
        else:
            text(crop, (TEXT_PX, TILE_SIZE[0] / 2), NO_CROP, TEXT_PX, anchor="lm")
        tiles[n] = to_image(np.hstack([whole, crop]))
    return picture_sheet([tiles[n] for n in sorted(tiles)], [frame.name for frame in frames])


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'s' * (count != 1)}"


def _of_source(source: SourceCount, *, is_first: bool) -> str:
    """Count a source's frames. That none is an earlier one shows a correction that has missed its frame."""
    line = f"{_counted(source.num_frames, 'frame')} from {source.name}"
    return line if is_first else f"{line}, of which earlier sources have {source.num_shared or 'none'}"


def _of_files(files: Sequence[Path]) -> list[str]:
    """Say where a source's frames were read, folder by folder, so that a wrong namesake shows."""
    by_folder: dict[Path, list[str]] = {}
    for file in map(Path, map(os.path.abspath, files)):
        by_folder.setdefault(file.parent, []).append(file.name)
    places = [f"in {folder} ({listed(names)})" for folder, names in by_folder.items()]
    if len(places) > MAX_FOLDERS:
        return [*places[:MAX_FOLDERS], f"and in {_counted(len(places) - MAX_FOLDERS, 'further folder')}"]
    return places


def _line(noun: str, names: Sequence[str], counts: Int[np.ndarray, " N"]) -> str:
    """List names, each with the number of its labels that have a position."""
    numbers = [_counted(int(counts[0]), "label"), *counts[1:].tolist()]
    entries = [f"{name} ({number})" for name, number in zip(names, numbers, strict=True)]
    more = f" and {len(entries) - MAX_NAMED} more" if len(entries) > MAX_NAMED else ""
    return f"{_counted(len(entries), noun)}: {', '.join(entries[:MAX_NAMED])}{more}"


def _points(noun: str, labels: LabelledFrames) -> str:
    counts = np.sum(
        [np.isfinite(frame.points[..., 0]) for frame in labels.frames if frame.is_by_hand], axis=(0, 1)
    )
    return _line(noun, labels.parts, counts)


def _of_crop(body: Body, parts: Sequence[str]) -> Iterator[str]:
    height, width = body.size
    turning = "stay upright, as the labels do" if body.is_upright else "turn with the body"
    lengths = f"a body of {body.length * abs(body.turn):.0f} px is {body.length:.0f} px long in them"
    yield f"crops of {width} x {height} px, which {turning}; {lengths}"
    if mirrored_share(body):
        pairs = listed(f"{parts[n]} and {parts[other]}" for n, other in enumerate(body.partners) if n < other)
        yield f"mirror images, too, in which {pairs or 'no parts'} change places"


def _whole_frame(frame: LabelledFrame, lessons: Sequence[Lesson], crops: Sequence[Pose]) -> Image:
    """Draw the frame with its animals and their names, its landmarks, and the outline of each crop."""
    labels, body = lessons[0].labels, lessons[0].body
    scale = min(np.divide(TILE_SIZE, frame.image.shape[:2]))
    size = np.maximum(1, np.multiply(frame.image.shape[:2], scale).astype(int)).tolist()
    tile = np.zeros((*TILE_SIZE, 3), np.uint8)
    tile[: size[0], : size[1]] = cv2.resize(frame.image, size[::-1], interpolation=cv2.INTER_AREA)

    layer = Layer(*TILE_SIZE)
    corners = np.array([-1 - 1j, 1 - 1j, 1 + 1j, -1 + 1j]) / 2
    corners = corners.real * body.size[1] + 1j * corners.imag * body.size[0]
    for crop in crops:
        outline = scale * crop.to_frame(corners)
        layer.lines(as_xy(np.column_stack([outline, np.roll(outline, 1)])), 0.7, 1.0, BOX)
    animals = scale * as_complex(frame.points)
    _draw_animals(layer, animals, labels)
    names = [(name, own[np.isfinite(own)]) for name, own in zip(labels.individuals, animals, strict=True)]
    for lesson in lessons[1:]:
        for own in (one for one in lesson.labels.frames if one.name == frame.name):
            for part, point in zip(lesson.labels.parts, scale * as_complex(own.points[0]), strict=True):
                if np.isfinite(point):
                    layer.ring((point.real, point.imag), 1.5 * RADIUS_PX, WHITE)
                    names.append((part, np.array([point])))
    layer.paint(tile)
    for name, points in names:
        if name and name != NO_ANIMAL and len(points):
            _write(tile, points[0], name)
    return tile


def _crop(frame: LabelledFrame, lesson: Lesson, pose: Pose, *, with_names: bool) -> Image:
    """Draw a crop with the net's own pixels, enlarged to a square tile."""
    side = TILE_SIZE[0]
    zoom = side / max(lesson.body.size)
    height, width = (round(zoom * length) for length in lesson.body.size)
    tile = np.zeros((side, side, 3), np.uint8)
    tile[:height, :width] = cv2.resize(cut(frame.image, pose, lesson.body.size), (width, height))

    animals = zoom * pose.to_crop(as_complex(frame.points)) + complex(width, height) / 2
    layer = Layer(height, width)
    _draw_animals(layer, animals, lesson.labels)
    tile[:height, :width] = layer.onto(tile[:height, :width])
    if with_names:
        nearest = np.nan_to_num(abs(animals - complex(width, height) / 2), nan=side).mean(1).argmin()
        for part, point in zip(lesson.labels.parts, animals[nearest], strict=True):
            if np.isfinite(point):
                _write(tile, point, part)
    return tile


def _draw_animals(layer: Layer, animals: Complex[np.ndarray, "A P"], labels: LabelledFrames) -> None:
    """Draw the skeletons, and a dot in its part's colour for each label."""
    pairs = joined_points(labels.parts, [""] * len(labels.parts), labels.edges)
    bones = np.array(pairs, int).reshape(-1, 2)
    ends = animals[:, bones].reshape(-1, 2)
    layer.lines(as_xy(ends[np.isfinite(ends).all(1)]), 0.7, 1.0, WHITE)
    colours = hues(np.linspace(0, 180, len(labels.parts), endpoint=False), 200, 255)
    points = animals.ravel()
    all_colours = np.tile(colours, (len(animals), 1)).astype(float)
    layer.points(as_xy(points), np.isfinite(points), all_colours, RADIUS_PX, "skip")


def _write(tile: Image, point: complex, words: str) -> None:
    """Write a name beside a point, towards the middle of the tile."""
    height, width = tile.shape[:2]
    is_left = point.real < width / 2
    x = np.clip(point.real + (2 if is_left else -2) * RADIUS_PX, 0, width)
    y = np.clip(point.imag, TEXT_PX, height - TEXT_PX)
    text(tile, (float(x), float(y)), words, TEXT_PX, anchor="lm" if is_left else "rm")
