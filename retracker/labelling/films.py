"""Films cut into clips, never across a cut or a gap in time, and the folder that holds their labels."""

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
COLOURS = 4  # steps of each channel in a histogram
# How much must change from one frame to the next in a cut: share of the pixels without a counterpart of their
# colour, plus what the correlation of a frame's middle with its best place in the next lacks to 1. The five
# cuts of bikes.mp4 have 0.78 to 1.37; what passes close to a camera that does not cut came to 0.56.
CHANGE = 0.67
ALIKE = 0.7  # correlation above which only the light has changed
MIDDLE = 0.5  # of a frame's sides
BLANK = 6.0  # grey levels: a frame whose standard deviation is below this shows nothing
MOVES = 12.0  # grey levels by which
MOVED_SHARE = 0.005  # of the pixels must differ from the clip's first frame, or nothing moves
LATE, USUAL = 2.5, 24  # times the median of the last so many intervals: more, and frames are missing
PARTS = ("train", "held_out")
PROBE = 2**16  # bytes at both ends of a film that tell it from others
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
    """Some frames of a film that follow each other."""

    first: int  # number of its first frame in the film
    frames: tuple[Tensor, ...]  # (3, H, W) uint8
    worth: str  # "", or why there is nothing to label: "blank", "static"


def cut_film(frames: Iterable[TimedFrame], cutting: Cutting, borders: frozenset[int]) -> Iterator[FilmClip]:
    """The clips of a film, in order, holding no more frames than one clip has.

    No clip goes over the frames in ``borders``: one may begin there.
    """
    held: deque[tuple[Tensor, np.ndarray]] = deque()  # frames and their thumbnails
    times: deque[float] = deque(maxlen=USUAL + 1)
    skip = 0  # frames before the next clip
    for number, (time, frame) in enumerate(frames):
        pixels = np.ascontiguousarray(frame.permute(1, 2, 0).cpu().numpy())
        thumbnail = cv2.resize(pixels, THUMBNAIL, interpolation=cv2.INTER_AREA)
        late = False  # compared with the frames before: films may have any rate, and change it
        if time is not None:
            late = len(times) > 1 and time - times[-1] > LATE * np.median(np.diff(times))
            times.append(time)
        if number in borders or (held and (late or is_cut(held[-1][1], thumbnail))):
            held.clear()
            skip = 0
        if skip:
            skip -= 1
            continue
        held.append((frame, thumbnail))
        if len(held) == cutting.num_frames:
            clip, thumbnails = zip(*held, strict=True)
            yield FilmClip(first=number + 1 - len(held), frames=clip, worth=_worth(thumbnails))
            skip = max(0, cutting.stride - cutting.num_frames)
            for _ in range(min(cutting.stride, cutting.num_frames)):
                held.popleft()


def is_cut(before: UInt8[np.ndarray, "h w 3"], after: UInt8[np.ndarray, "h w 3"]) -> bool:
    """Whether a new shot begins: other colours, and what was in the middle is nowhere to be found."""
    height, width = before.shape[:2]
    top, left = (round(side * (1 - MIDDLE) / 2) for side in (height, width))
    grey, grey_after = (cv2.cvtColor(x, cv2.COLOR_RGB2GRAY) for x in (before, after))
    middle = grey[top : height - top, left : width - left]
    correlation = float(cv2.matchTemplate(grey_after, middle, cv2.TM_CCOEFF_NORMED).max())
    bins = np.array([1, COLOURS, COLOURS**2])
    counts = [
        np.bincount((x.astype(int) * COLOURS // 256 @ bins).ravel(), minlength=COLOURS**3)
        for x in (before, after)
    ]
    other_colours = 1 - np.minimum(*counts).sum() / counts[0].sum()
    return bool(correlation < ALIKE and other_colours + 1 - correlation > CHANGE)


def _worth(thumbnails: Sequence[np.ndarray]) -> str:
    grey = np.stack(thumbnails).astype(np.float32).mean(-1)  # T h w
    if grey.std((1, 2)).max() < BLANK:
        return "blank"
    moved = (np.abs(grey - grey[0]) > MOVES).mean((1, 2))
    return "" if moved.max() >= MOVED_SHARE else "static"


@dataclass(frozen=True)
class Film:
    """A film or folder of frames by content: the same one elsewhere or under another path is the same."""

    path: Path
    name: str  # of its folders

    @property
    def number(self) -> int:
        """A number of its own, to draw from."""
        return int(self.name.rpartition("-")[2], 16)


def as_film(path: Path) -> Film:
    """What a path holds. Raises FileNotFoundError if nothing is there."""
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
            digest.update(str(size).encode() + file.read(PROBE))
            file.seek(max(0, size - PROBE))
            digest.update(file.read(PROBE))
    stem = "".join(c if c.isalnum() or c in "-_ " else "_" for c in path.stem) or "film"
    return Film(path=path, name=f"{stem}-{digest.hexdigest()[:8]}")


class LabelFolder:
    """Labels on disk, as ``tracks_folder`` reads them, and a record of what was done.

        <root>/settings.json                 what all labels were made with
        <root>/train/<film>/000120.mp4 .npz  the film's clip from frame 120 on, and its labels
        <root>/train/<film>/000120.json      what came of that clip, also where nothing was kept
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
        """The file that says that all of a film has been labelled."""
        return self.root / "films" / f"{film.name}.json"

    def clip_record(self, film: Film, part: str, first: int) -> Path:
        """The file that says what came of the clip from frame ``first`` on."""
        return self.root / part / film.name / f"{first:06d}.json"

    def records(self, part: str) -> list[dict]:
        """What came of every clip of a part, in order; of "films" the records of all that are done."""
        return [read_json(path) for path in sorted((self.root / part).rglob("*.json"))]


def save_clip(record: Path, frames: UInt8[Tensor, "T 3 H W"], fps: float | None, labels: Labels) -> None:
    """Write a clip beside its record, and then its labels, without which it counts for nothing."""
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
    """A setting, short enough for a sentence; of many parts their names and a digest."""
    if not isinstance(setting, Mapping):
        return str(setting)
    digest = hashlib.sha256(json.dumps(setting, sort_keys=True).encode()).hexdigest()[:6]
    return f"{','.join(setting)} ({digest})"


def write_json(path: Path, record: Mapping[str, object]) -> None:
    with replacing(path) as partial:
        partial.write_text(json.dumps(record, indent=1) + "\n")
