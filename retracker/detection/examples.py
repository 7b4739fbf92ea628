"""What a detector learns from: people's labels, checked, and the tracker's in the frames around them."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import combinations
from math import hypot
from pathlib import Path

import numpy as np
from jaxtyping import Bool, Complex
from scipy.sparse.csgraph import connected_components
from torch import nn

from retracker.detection.body import Body, as_complex, fit_shape, known_mean
from retracker.detection.crops import Image, image_of, surroundings
from retracker.detection.labels import LabelledFrame, LabelledFrames
from retracker.detection.spreading import REACH, Spread, spread, stretches
from retracker.detection.views import Example, animals_of, with_pose
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.records import listed
from retracker.media.sources import FrameSource, Window, open_frames
from retracker.tracking.reading import Excerpt

MIN_FRAMES = 3
FEW = 5  # labels of a part, below which it is seldom learnt well
# A label is named if it lies so far from where the other frames have it:
FAR_DEVIATIONS, FAR_LENGTHS = 6.0, 0.25  # in their standard deviations, and in body lengths
SWAPPED_DEVIATIONS = 3.0  # or so far, and within that of another part, which lies in its place
MIN_DEVIATION = 0.02  # body lengths
ROOM = 1.4  # of what is kept around an animal, relative to its crop
WHOLE_BYTES = 2**29  # of the frames that are kept whole, for wide and for empty views


def example_of(frame: LabelledFrame) -> Example:
    return Example(image=frame.image, points=as_complex(frame.points), name=frame.name, sources=(frame.name,))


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
    examples: dict[int, list[Example]] = {}
    room = WHOLE_BYTES
    for n, frame in order:
        whole = example_of(frame)
        examples[n] = [whole] if room > 0 else [around(own, whole, body) for own in animals_of(whole)]
        room -= whole.image.nbytes
    return [example for n in sorted(examples) for example in examples[n]]


def usable_labels(labels: LabelledFrames) -> LabelledFrames:
    """The labels without the parts that have none, with remarks. Raises ValueError if they are too few."""
    has_label = np.array([np.isfinite(frame.points[..., 0]) for frame in labels.frames])  # F A P
    needed = min(2, has_label.any((0, 1)).sum())  # for a pose
    is_known = has_label & (has_label.sum(-1, keepdims=True) >= needed)
    if (num_posed := is_known.any((1, 2)).sum()) < MIN_FRAMES:
        kind = "labelled frames" if needed < 2 else "frames with two or more labels on an animal"
        raise ValueError(f"too few labels: expected {MIN_FRAMES} {kind}, better 10; got {num_posed}")
    counts = is_known.sum((0, 1))
    is_used = counts > 0
    parts = np.array(labels.parts)
    check_connected(is_known[..., is_used].reshape(-1, is_used.sum()), parts[is_used])

    remarks = list(labels.remarks)
    if alone := (has_label & ~is_known).sum():
        remarks.append(
            f"Labels that are their animal's only one in a frame ({alone}) guide only the tracker."
        )
    if not is_used.all():
        remarks.append(
            f"Left out, since they have no label beside another: {listed(parts[~is_used].tolist())}."
        )
    if (is_rare := is_used & (counts < FEW)).any():
        remarks.append(f"Fewer than {FEW} labels are seldom enough: {listed(parts[is_rare].tolist())}.")

    frames = tuple(replace(frame, points=frame.points[:, is_used]) for frame in labels.frames)
    names = np.reshape(labels.names, (-1, len(parts)))[:, is_used]
    return replace(
        labels,
        parts=tuple(parts[is_used].tolist()),
        names=tuple(names.ravel().tolist()),
        frames=frames,
        remarks=tuple(remarks),
    )


def check_connected(is_known: Bool[np.ndarray, "K P"], parts: np.ndarray) -> None:
    """Raise ValueError if the labels do not tell how some parts lie to the others."""
    count, groups = connected_components(is_known.T @ is_known, directed=False)
    if count > 1:
        some, others = (listed(parts[chosen].tolist()) for chosen in (groups == 0, groups != 0))
        raise ValueError(
            f"no frame has labels of {some} together with {others}: label all points in some frames"
        )


def without_contradictions(labels: LabelledFrames, body: Body) -> LabelledFrames:
    """The labels with a remark on each that lies elsewhere on its body than in all other frames.

    Parts that have changed places are left out: one such frame in ten teaches the net to confuse them.
    """
    points = np.array([frame.points for frame in labels.frames])  # F A P 2
    names = np.reshape(labels.names, points.shape[1:3])
    has_shape = np.isfinite(points[..., 0]).sum(-1) > 2  # any two points fit
    aligned = np.array([body.pose_of(own).to_crop(own) for own in as_complex(points[has_shape])])
    remarks = list(labels.remarks)
    for n, (frame, animal) in enumerate(np.argwhere(has_shape)):
        is_swapped, is_far = misplaced(aligned[n], np.delete(aligned, n, axis=0), body)
        where = labels.frames[frame].name
        if is_swapped.any() and np.isfinite(aligned[n][~is_swapped]).sum() >= 2:
            points[frame, animal, is_swapped] = np.nan
            swapped = listed(names[animal, is_swapped].tolist())
            remarks.append(f"{where}: {swapped} seem to be swapped, and are left out there.")
        elif (is_odd := is_swapped | is_far).any():
            remarks.append(
                f"{where}: check {listed(names[animal, is_odd].tolist())}; the other frames differ."
            )
    frames = tuple(replace(frame, points=own) for frame, own in zip(labels.frames, points, strict=True))
    return replace(labels, frames=frames, remarks=tuple(remarks))


def misplaced(
    own: Complex[np.ndarray, " P"], others: Complex[np.ndarray, "K P"], body: Body
) -> tuple[Bool[np.ndarray, " P"], Bool[np.ndarray, " P"]]:
    """Which parts of an aligned animal have changed places, and which lie far from those of the others."""
    usual = known_mean(others)
    deviation = np.sqrt(known_mean(abs(others - usual) ** 2) + (MIN_DEVIATION * body.length) ** 2)
    deviation[np.isfinite(others).sum(0) < MIN_FRAMES] = np.nan

    def misfit(points: Complex[np.ndarray, " P"]) -> float:
        return np.nansum(abs(points - usual) / deviation)

    # A swapped pair spoils the alignment of a body with few parts: align it as if the pair were right.
    best, least = own, misfit(own) / 2
    for pair in combinations(np.flatnonzero(abs(own - usual) > SWAPPED_DEVIATIONS * deviation), 2):
        mended = own.copy()
        mended[list(pair)] = own[list(pair[::-1])]
        pose = fit_shape(body.shape, mended, body.rigidity, 1, body.length)
        if (left := misfit(pose.to_crop(mended))) < least:
            best, least = pose.to_crop(own), left

    distances = abs(best[:, None] - usual) / deviation  # of each label from each part's place
    is_off = distances.diagonal() > SWAPPED_DEVIATIONS
    has_moved_to = is_off[:, None] & (distances < SWAPPED_DEVIATIONS / 1.5)
    is_far = (distances.diagonal() > FAR_DEVIATIONS) & (abs(best - usual) > FAR_LENGTHS * body.length)
    return (has_moved_to & has_moved_to.T).any(1), is_far


def model_labelled(
    model: nn.Module, labels: LabelledFrames, body: Body, budget: int, progress: Callable[[float], None]
) -> list[Example]:
    """Animals in the frames near labelled ones that have their video. ``budget`` frames are tracked."""
    by_video: dict[Path | FrameSource, dict[int, LabelledFrame]] = defaultdict(dict)
    for frame in labels.frames:
        if frame.video is not None and frame.frame is not None:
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
        for own in animals[np.isfinite(animals).mean(1) >= 0.5]:
            name = f"frame {t}, near {sources[0]}"
            whole = Example(image=image, points=animals, name=name, sources=sources, is_by_hand=False)
            yield around(own, whole, body)


def around(animal: Complex[np.ndarray, " P"], whole: Example, body: Body) -> Example:
    """What crops need of a frame for one of its animals."""
    part, place = surroundings(whole.image, body.pose_of(animal), ROOM * hypot(*body.size) / 2)
    alone = np.full_like(whole.points, np.nan)
    alone[0] = animal
    return replace(whole, image=part.copy(), place=place, points=alone, is_whole=False)


def held_out_frames(labels: LabelledFrames, share: float, seen: Sequence[str]) -> list[LabelledFrame]:
    """Evenly spaced frames that are not among those ``seen`` by an earlier detector."""
    fresh = [frame for frame in labels.frames if frame.aliases.isdisjoint(seen) and len(posed_animals(frame))]
    count = min(len(fresh), max(1, round(share * len(fresh))))
    return [fresh[int((n + 0.5) * len(fresh) / count)] for n in range(count)]
