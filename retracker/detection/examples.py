"""What a detector learns from: people's labels, and the tracker's in the frames around them."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from math import hypot
from pathlib import Path

import numpy as np
from jaxtyping import Complex
from torch import nn

from retracker.detection.body import Body, as_complex
from retracker.detection.crops import Image, image_of, surroundings
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames, with_images
from retracker.detection.spreading import REACH, Spread, spread, stretches
from retracker.detection.views import Example, with_pose
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.sources import FrameSource, Window, open_frames
from retracker.tracking.reading import Excerpt

ROOM = 1.4  # of what is kept around an animal, relative to its crop
WHOLE_BYTES = 2**29  # of the frames that are kept whole, for wide and for empty views


def example_of(frame: LabelledFrame) -> Example:
    return Example(
        image=frame.image,
        points=as_complex(frame.points),
        name=frame.name,
        recording=frame.recording,
        sources=(frame.name,),
        hidden=frame.hidden,
        guide=None if frame.guide is None else as_complex(frame.guide),
    )


def posed_animals(frame: LabelledFrame) -> Complex[np.ndarray, "K P"]:
    return with_pose(as_complex(frame.points))


def hand_labelled(labels: LabelledFrames, body: Body, held_out: Sequence[LabelledFrame]) -> list[Example]:
    """The labelled frames. Of those that do not fit into memory, only the animals' surroundings are kept."""
    names = {frame.name for frame in held_out}
    # Whole frames must show all animals, and serve the first round. The bit-reversed order spreads them out.
    order = sorted(
        enumerate(labels.frames),
        key=lambda pair: (pair[1].name in names, -len(posed_animals(pair[1])), f"{pair[0]:032b}"[::-1]),
    )
    kept_whole = set()
    room = WHOLE_BYTES
    for n, frame in order:
        if room > 0 and len(posed_animals(frame)):
            kept_whole.add(n)
            room -= frame.num_bytes or frame.image.nbytes

    examples: dict[int, list[Example]] = {}
    for n, frame in with_images(labels.frames):
        whole = example_of(frame)
        examples[n] = [whole] if n in kept_whole else [around(animal, whole, body) for animal in whole.taught]
    return [example for n in sorted(examples) for example in examples[n]]


def model_labelled(
    model: nn.Module, labels: LabelledFrames, body: Body, budget: int, progress: Callable[[float], None]
) -> list[Example]:
    """Animals in the frames near labelled ones that have their video. ``budget`` frames are tracked."""
    by_video: dict[Path | FrameSource, dict[int, LabelledFrame]] = defaultdict(dict)
    for frame in labels.frames:
        # A guided correction is taught as it is, and a frame of hidden points has nothing to track.
        is_guided = frame.guide is not None and len(with_pose(as_complex(frame.guide))) > 0
        is_correction = (is_guided or np.isnan(frame.points).all()) and not len(posed_animals(frame))
        if frame.video is not None and frame.frame is not None and not is_correction:
            by_video[frame.video][frame.frame] = frame
    num_labelled = sum(map(len, by_video.values()))
    reach = min(REACH, budget // max(1, 2 * num_labelled))

    examples: list[Example] = []
    done = 0
    for video, frames in by_video.items() if reach else ():
        given = {t: as_complex(frame.points).ravel() for t, frame in frames.items()}
        share = budget * len(frames) // num_labelled
        for stretch in stretches(list(frames), max(frames) + reach + 1, reach, share):
            clip = frames_of(video, stretch)
            tracks = spread(model, clip, stretch, given)
            images = map(image_of, clip)
            examples += near_labels(tracks, images, frames, body, reach)
            done += sum(t in stretch for t in frames)
            progress(done / num_labelled)
    return examples


def frames_of(video: Path | FrameSource, frames: range) -> FrameSource:
    """Those of these frames that a video has."""
    if isinstance(video, Path):
        return open_frames(video, Window(start=frames.start, end=frames.stop))
    return Excerpt(video, range(frames.start, min(frames.stop, video.declared() or frames.stop)))


def near_labels(
    tracks: Spread, images: Iterator[Image], labelled: dict[int, LabelledFrame], body: Body, reach: int
) -> Iterator[Example]:
    """The animals within reach of a labelled frame of which half the parts are tracked confidently."""
    numbers = np.array(sorted(t for t in labelled if t in tracks.frames))
    confident = np.where(tracks.confidence > MIN_CONFIDENCE, tracks.points, np.nan)
    for t, image, points in zip(tracks.frames, images, confident, strict=False):
        if abs(numbers - t).min() > reach:
            continue
        neighbours = [*numbers[numbers <= t][-1:], *numbers[numbers > t][:1]]
        sources = tuple(labelled[number].name for number in neighbours)
        animals = points.reshape(-1, len(body.shape))
        for number in neighbours:
            if abs(number - t) <= reach and (hidden := labelled[number].hidden) is not None:
                animals[hidden] = np.nan
        for animal in np.flatnonzero(np.isfinite(animals).mean(1) >= 0.5).tolist():
            name = f"frame {t}, near {sources[0]}"
            whole = Example(image=image, points=animals, name=name, sources=sources, is_by_hand=False)
            yield around(animal, whole, body)


def around(animal: int, whole: Example, body: Body) -> Example:
    """What crops need of a frame for one of its animals, which becomes the first."""
    pose = body.crop_at(body.pose_of(whole.outlines[animal]))
    part, place = surroundings(whole.image, pose, ROOM * hypot(*body.size) / 2)
    is_first = np.arange(len(whole.points))[:, None] == 0
    return replace(
        whole,
        image=part.copy(),
        place=place,
        is_whole=False,
        points=np.where(is_first, whole.points[animal], np.nan),
        hidden=None if whole.hidden is None else is_first & whole.hidden[animal],
        guide=None if whole.guide is None else np.where(is_first, whole.guide[animal], np.nan),
    )


def held_out_frames(labels: LabelledFrames, share: float, seen: Sequence[str]) -> list[LabelledFrame]:
    """A share of the videos, or else of the frames; none that an earlier detector has ``seen``.

    The frames of one video are so alike that they say little about the next.
    """
    posed = [frame for frame in labels.frames if len(posed_animals(frame))]
    fresh = [frame for frame in posed if frame.is_by_hand and frame.aliases.isdisjoint(seen)]

    def can_spare(videos: Sequence[str]) -> bool:
        rest = [posed_animals(frame) for frame in posed if frame.recording not in videos]
        return 2 * len(rest) >= len(posed) and bool(np.isfinite(np.concatenate(rest)).any(0).all())

    videos = evenly_spaced([video for video in whole_videos(fresh, labels) if can_spare([video])], share)
    while videos and not can_spare(videos):
        videos.pop()
    return [frame for frame in fresh if frame.recording in videos] or evenly_spaced(fresh, share)


def whole_videos(frames: Sequence[LabelledFrame], labels: LabelledFrames) -> list[str]:
    """The videos that have no labelled animal but in these frames."""
    names = {frame.name for frame in frames}
    others = {one.recording for one in labels.frames if one.name not in names and len(posed_animals(one))}
    return list(dict.fromkeys(frame.recording for frame in frames if frame.recording not in others))


def evenly_spaced[Item](items: Sequence[Item], share: float) -> list[Item]:
    count = min(len(items), max(1, round(share * len(items))))
    return [items[int((n + 0.5) * len(items) / count)] for n in range(count)]
