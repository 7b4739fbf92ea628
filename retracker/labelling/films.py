"""Cutting videos into clips, never across a cut or a gap in time, and the folder of their labels."""

import hashlib
import json
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np
from jaxtyping import UInt8
from torch import Tensor

from retracker.labelling.agreement import Labels
from retracker.media.files import replacing
from retracker.media.sources import TimedFrame, pictures_in
from retracker.media.video import write_video

THUMBNAIL = (64, 48)  # px, width and height: enough to tell shots apart
BINS = 4  # per channel of a colour histogram
# Score of a cut: the distance of the colour histograms, plus 1 - the best correlation of a frame's centre in
# the next. The five cuts of bikes.mp4 score 0.78 to 1.37, an object passing close to the camera 0.56.
CUT_SCORE = 0.67
SAME_SHOT = 0.7  # correlation above which only the light has changed
MIDDLE = 0.5  # the centre's share of a frame's sides
BLANK = 6.0  # grey levels: a frame with a lower standard deviation is blank
MOVED_SHARE, MOVED_LEVELS = 0.005, 12.0  # a clip is static if fewer pixels change by so many grey levels
GAP, RECENT = 2.5, 24  # frames are missing if an interval exceeds GAP x the median of the RECENT ones
PARTS = ("train", "held_out")
HASHED_BYTES = 2**16  # bytes at both ends of a film that tell it from others
FPS = 12.0  # of clips whose film does not say


@dataclass(frozen=True, kw_only=True)
class Cutting:
    """How long clips are, and how far apart they begin."""

    num_frames: int
    stride: int  # frames from the start of a clip to the next one; below num_frames they overlap

    def __post_init__(self) -> None:
        if self.num_frames < 2 or self.stride < 1:
            raise ValueError(
                f"clips: expected at least 2 frames and a stride of at least 1, "
                f"got {self.num_frames} and {self.stride}"
            )


@dataclass(frozen=True, kw_only=True)
class FilmClip:
    """Consecutive frames of a video."""

    first: int  # number of its first frame in the film
    frames: tuple[Tensor, ...]  # (3, H, W) uint8
    skip_reason: str  # "", or why there is nothing to label: "blank", "static"


def cut_film(frames: Iterable[TimedFrame], cutting: Cutting, borders: frozenset[int]) -> Iterator[FilmClip]:
    """The clips of a film, in order, holding no more frames than one clip has.

    No clip goes over the frames in ``borders``: one may begin there.
    """
    window: deque[tuple[Tensor, np.ndarray]] = deque()  # frames and their thumbnails
    times: deque[float] = deque(maxlen=RECENT + 1)
    skip = 0  # frames before the next clip
    for number, (time, frame) in enumerate(frames):
        pixels = np.ascontiguousarray(frame.permute(1, 2, 0).cpu().numpy())
        thumbnail = cv2.resize(pixels, THUMBNAIL, interpolation=cv2.INTER_AREA)
        gap = False  # compared with the frames before: films may have any rate, and change it
        if time is not None:
            gap = len(times) > 1 and time - times[-1] > GAP * np.median(np.diff(times))
            times.append(time)
        if number in borders or (window and (gap or is_cut(window[-1][1], thumbnail))):
            window.clear()
            skip = 0
        if skip:
            skip -= 1
            continue
        window.append((frame, thumbnail))
        if len(window) == cutting.num_frames:
            clip, thumbnails = zip(*window, strict=True)
            yield FilmClip(first=number + 1 - len(window), frames=clip, skip_reason=_skip_reason(thumbnails))
            skip = max(0, cutting.stride - cutting.num_frames)
            for _ in range(min(cutting.stride, cutting.num_frames)):
                window.popleft()


def is_cut(before: UInt8[np.ndarray, "h w 3"], after: UInt8[np.ndarray, "h w 3"]) -> bool:
    """Whether a new shot begins: the colours change, and the frame's centre is not found in the next."""
    height, width = before.shape[:2]
    top, left = (round(side * (1 - MIDDLE) / 2) for side in (height, width))
    grey, grey_after = (cv2.cvtColor(x, cv2.COLOR_RGB2GRAY) for x in (before, after))
    middle = grey[top : height - top, left : width - left]
    correlation = float(cv2.matchTemplate(grey_after, middle, cv2.TM_CCOEFF_NORMED).max())
    bins = np.array([1, BINS, BINS**2])
    counts = [
        np.bincount((x.astype(int) * BINS // 256 @ bins).ravel(), minlength=BINS**3) for x in (before, after)
    ]
    other_colours = 1 - np.minimum(*counts).sum() / counts[0].sum()
    return bool(correlation < SAME_SHOT and other_colours + 1 - correlation > CUT_SCORE)


def _skip_reason(thumbnails: Sequence[np.ndarray]) -> str:
    grey = np.stack(thumbnails).astype(np.float32).mean(-1)  # T h w
    if grey.std((1, 2)).max() < BLANK:
        return "blank"
    moved = (np.abs(grey - grey[0]) > MOVED_LEVELS).mean((1, 2))
    return "" if moved.max() >= MOVED_SHARE else "static"


@dataclass(frozen=True)
class Film:
    """A video or folder of frames, identified by its name and a hash of its content."""

    path: Path
    name: str  # of its folders

    @property
    def seed(self) -> int:
        return int(self.name.rpartition("-")[2], 16)


def as_film(path: Path) -> Film:
    """Hash the video at a path. Raises FileNotFoundError if it is missing."""
    if not path.exists():
        raise FileNotFoundError(f"{path}: no such file or folder")
    digest = hashlib.sha256()
    if path.is_dir():
        pictures = pictures_in(path)
        digest.update("\n".join(picture.name for picture in pictures).encode())
        digest.update(pictures[0].read_bytes() if pictures else b"")
    else:
        size = path.stat().st_size
        with path.open("rb") as file:
            digest.update(str(size).encode() + file.read(HASHED_BYTES))
            file.seek(max(0, size - HASHED_BYTES))
            digest.update(file.read(HASHED_BYTES))
    stem = "".join(c if c.isalnum() or c in "-_ " else "_" for c in path.stem) or "film"
    return Film(path=path, name=f"{stem}-{digest.hexdigest()[:8]}")


class LabelFolder:
    """Labels on disk, as ``tracks_folder`` reads them, and a record of what was done.

        <root>/settings.json                 what all labels were made with
        <root>/train/<film>/000120.mp4 .npz  the film's clip from frame 120 on, and its labels
        <root>/train/<film>/000120.json      the clip's statistics, also if it was rejected
        <root>/held_out/<film>/...           the same, of the end of each film
        <root>/films/<film>.json             the film is done

    Raises ValueError if the folder holds labels that were made with other settings.
    """

    def __init__(self, root: Path, settings: Mapping[str, object]) -> None:
        self.root = root
        path = root / "settings.json"
        settings = json.loads(json.dumps(dict(settings)))
        if not path.exists():
            write_json(path, settings)
        there = read_json(path)
        for key in {**settings, **there}:
            if there.get(key) != settings.get(key):
                raise ValueError(
                    f"{root}: holds labels made with {key}={_brief(there.get(key))}, "
                    f"not {_brief(settings.get(key))}: name another folder, or the same settings"
                )

    def film_record(self, film: Film) -> Path:
        """The file that marks a video as completely labelled."""
        return self.root / "films" / f"{film.name}.json"

    def clip_record(self, film: Film, part: str, first: int) -> Path:
        """The file with the statistics of the clip that starts at frame ``first``."""
        return self.root / part / film.name / f"{first:06d}.json"

    def records(self, part: str) -> list[dict]:
        """The records of all clips of a part, or with "films" those of all finished videos."""
        return [read_json(path) for path in sorted((self.root / part).rglob("*.json"))]


def save_clip(record: Path, frames: UInt8[Tensor, "T 3 H W"], fps: float | None, labels: Labels) -> None:
    """Write a clip beside its record. The labels come last: readers ignore a clip without them."""
    write_video(record.with_suffix(".mp4"), frames, fps or FPS)
    with replacing(record.with_suffix(".npz")) as partial:
        np.savez_compressed(partial, **{name: value.numpy() for name, value in vars(labels).items()})


def read_json(path: Path) -> dict:
    """A record. Raises ValueError, naming it, if it is damaged."""
    try:
        return json.loads(path.read_text())
    except ValueError as error:
        raise ValueError(f"{path}: is damaged ({error}); remove it, and label again") from error


def _brief(setting: object) -> str:
    """A setting for an error message; a mapping as its keys and a digest."""
    if not isinstance(setting, Mapping):
        return str(setting)
    digest = hashlib.sha256(json.dumps(setting, sort_keys=True).encode()).hexdigest()[:6]
    return f"{','.join(setting)} ({digest})"


def write_json(path: Path, record: Mapping[str, object]) -> None:
    with replacing(path) as partial:
        partial.write_text(json.dumps(record, indent=1) + "\n")
