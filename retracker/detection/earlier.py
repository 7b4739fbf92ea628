"""Going on from an earlier detector: with corrections of single points, and with other parts."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import product

import numpy as np
import torch
from jaxtyping import Complex, Int
from scipy.optimize import linear_sum_assignment
from torch import Tensor

from retracker.detection.body import (
    Body,
    CropLimits,
    as_complex,
    as_xy,
    known_mean,
    with_crop,
    with_poses_of,
)
from retracker.detection.crops import Image, image_of
from retracker.detection.detector import Detector
from retracker.detection.examples import evenly_spaced, posed_animals
from retracker.detection.labels.animals import MAX_ANIMALS
from retracker.detection.labels.checks import MIN_FRAMES, outlines_of
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames
from retracker.detection.views import has_pose
from retracker.media.labels.records import listed
from retracker.media.sources import open_frames

NUM_REHEARSED = 20  # frames that the earlier detector labels, in place of its own labels
SURE = 0.5  # confidence from which it does
NUM_COMPARED = 5  # frames in which a new name is compared with the parts that are gone
SAME_PART = 0.1  # body lengths between a renamed part's labels and where it is found
REVERSED = 0.7  # body lengths by which corrections fit better to an animal that is turned round
NEW = -1  # the origin of a part that the earlier detector lacks

Origins = Int[np.ndarray, " P"]  # for each part of the labels, that of the earlier detector


def completed(earlier: Detector, labels: LabelledFrames) -> LabelledFrames:
    """The labels with what only the detector knows: its animals, and what mere corrections would lose."""
    missing = set(earlier.learnt_frames).difference(*(frame.aliases for frame in labels.frames))
    if missing:
        labels = labels.with_remarks(
            f"{len(missing)} frames of the earlier detector are not among the labels, and may be forgotten."
        )
    earlier = with_further_animals(earlier, labels)
    laid_out = with_points_of(earlier, labels)
    num_full = sum(is_mostly_placed(frame).any() for frame in laid_out.frames)
    if missing and laid_out.names == earlier.names and num_full < MIN_FRAMES:
        return with_rehearsal(earlier, laid_out)
    has_animals = len(labels.names) > len(labels.parts) and set(labels.parts) <= set(earlier.parts)
    return labels if earlier.num_animals == 1 or has_animals else laid_out


def with_further_animals(earlier: Detector, labels: LabelledFrames) -> Detector:
    """The detector that gave the corrected tracks, which may have been asked for more animals."""
    plain = replace(earlier, keyframes=earlier.keyframes[:0])
    unknown = set(labels.names) - set(earlier.names)
    columns = [n for n, name in enumerate(plain.with_animals(MAX_ANIMALS).names) if name in unknown]
    if not columns:
        return earlier
    return plain.with_animals(max(2, 1 + columns[-1] // len(earlier.parts)))


def with_points_of(earlier: Detector, labels: LabelledFrames) -> LabelledFrames:
    """The labels with all of the detector's animals and parts; unchanged if they have another point."""
    places = {key: n for keys in (earlier.names, earlier.points) for n, key in enumerate(keys)}
    columns = np.full(earlier.num_points, -1)
    for n, (name, point) in enumerate(
        zip(labels.names, product(labels.individuals, labels.parts), strict=True)
    ):
        if (place := places.get(name, places.get(point))) is None:
            return labels
        columns[place] = n
    frames = tuple(frame.rearranged(columns.reshape(earlier.num_animals, -1)) for frame in labels.frames)
    return replace(
        labels, parts=earlier.parts, individuals=earlier.individuals, names=earlier.names, frames=frames
    )


def with_rehearsal(earlier: Detector, labels: LabelledFrames) -> LabelledFrames:
    """With other frames of the same videos, labelled by the detector: a net forgets what it is not shown."""
    videos = {frame.video: frame.recording for frame in labels.frames if frame.video is not None}
    frames = []
    for video, recording in videos.items():
        source = open_frames(video)
        corrected = [frame.frame or 0 for frame in labels.frames if frame.video == video]
        others = [t for t in range(source.declared() or max(corrected)) if t not in corrected]
        numbers = evenly_spaced(others, NUM_REHEARSED / len(videos) / max(1, len(others)))
        images = [image_of(source.read([t])[0]) for t in numbers]
        for t, image, animals in zip(numbers, images, found_in(images, earlier, SURE), strict=True):
            animals[~has_pose(animals)] = complex(np.nan, np.nan)
            frame = LabelledFrame(
                pixels=image, points=as_xy(animals), video=None, frame=None, name=source.name(t)
            )
            if np.isfinite(animals).any():
                frames.append(replace(frame, recording=recording, is_by_hand=False))
    labels = replace(labels, frames=(*labels.frames, *frames))
    if lacking := [part for n, part in enumerate(labels.parts) if not has_labels(labels, n)]:
        raise ValueError(
            f"too few labels: give the earlier labels too, or label a whole frame with {listed(lacking)}"
        )
    return labels.with_remarks(
        f"Beside the corrections, it learns from {len(frames)} frames that the earlier detector has labelled."
    )


def has_labels(labels: LabelledFrames, part: int) -> bool:
    return any(np.isfinite(posed_animals(frame)[:, part]).any() for frame in labels.frames)


def is_mostly_placed(frame: LabelledFrame) -> np.ndarray:
    """For each animal."""
    return np.isfinite(frame.points[..., 0]).mean(1) > 0.5


def found_in(
    images: Iterable[Image], detector: Detector, min_confidence: float = 0.0
) -> Iterator[Complex[np.ndarray, "A P"]]:
    """The animals of each image; NaN for points that are not visible."""
    for found in detector.in_images(images):
        is_seen = found.visible & (found.confidence >= min_confidence)
        points = found.tracks.where(is_seen[..., None], torch.nan)
        yield as_complex(points.numpy()).reshape(detector.num_animals, -1)


def in_order_of(earlier: Detector, labels: LabelledFrames) -> tuple[LabelledFrames, Origins]:
    """The labels with their parts in the detector's order and new ones last, and which part each was."""
    renamed = renamed_parts(earlier, labels)
    successors = [renamed.get(part, part) for part in earlier.parts]
    kept = [part for part in successors if part in labels.parts]
    added = [part for part in labels.parts if part not in kept]
    changes = {
        "Renamed": [f"{before} to {after}" for before, after in renamed.items()],
        "Added": added,
        "Removed": [part for part in successors if part not in kept],
    }
    remarks = [
        f"{how} since the earlier detector: {listed(parts)}." for how, parts in changes.items() if parts
    ]
    origins = np.array([*map(successors.index, kept), *[NEW] * len(added)])
    return labels.with_parts(kept + added).with_remarks(*remarks), origins


def renamed_parts(earlier: Detector, labels: LabelledFrames) -> dict[str, str]:
    """The new names of parts that are gone: those whose labels lie where the detector finds them."""
    gone = [n for n, part in enumerate(earlier.parts) if part not in labels.parts]
    new = [n for n, part in enumerate(labels.parts) if part not in earlier.parts]
    if not (gone and new):
        return {}
    frames = sorted(labels.frames, key=lambda frame: np.isnan(frame.points[:, new]).sum())[:NUM_COMPARED]
    nearest = []
    for frame, found in zip(frames, found_in((frame.image for frame in frames), earlier), strict=True):
        offsets = found[:, None, gone, None] - as_complex(frame.points)[:, None, new]  # A A gone new
        nearest.append(np.fmin.reduce(abs(offsets), axis=(0, 1)))
    limit = SAME_PART * earlier.body.length * abs(earlier.body.turn)
    distances = np.ma.median(np.ma.masked_invalid(nearest), axis=0).filled(np.inf) / limit
    pairs = zip(*linear_sum_assignment(distances.clip(max=1)), strict=True)
    return {earlier.parts[gone[a]]: labels.parts[new[b]] for a, b in pairs if distances[a, b] < 1}


def with_guides(earlier: Detector, labels: LabelledFrames, origins: Origins) -> LabelledFrames:
    """Animals with few labels, such as one correction, get what the detector finds of them as a guide."""
    frames = list(labels.frames)
    sparse = [n for n, frame in enumerate(frames) if (frame.labelled.any(1) & ~is_mostly_placed(frame)).any()]
    plain = replace(earlier, keyframes=earlier.keyframes[:0])
    detector = plain.with_animals(max(earlier.num_animals, len(labels.individuals)))
    length = earlier.body.length * abs(earlier.body.turn)
    for n, found in zip(sparse, found_in((frames[n].image for n in sparse), detector), strict=False):
        animals = np.where(origins == NEW, np.nan, found[:, origins])
        frames[n] = guided(frames[n], animals[has_pose(animals)], length)
    return replace(labels, frames=tuple(frames))


def guided(frame: LabelledFrame, found: Complex[np.ndarray, "K P"], length: float) -> LabelledFrame:
    """One frame does not say which animal is which: labels belong to the one that was found nearest."""
    outlines = outlines_of(frame)
    placed = np.flatnonzero(np.isfinite(outlines).any(1))
    nearest = np.fmin.reduce(abs(outlines[placed, None, :, None] - found[:, None]), axis=-1)  # A K P
    distances = np.nanmean(nearest, axis=-1) / length
    pairs = zip(*linear_sum_assignment(distances.clip(max=1)), strict=True)
    matches = {placed[row]: column for row, column in pairs if distances[row, column] < 1}
    # An animal of which something is only said to be hidden is known if no other is left.
    unplaced = np.setdiff1d(range(len(outlines)), placed)
    unmatched = np.setdiff1d(range(len(found)), list(matches.values()))
    if len(unplaced) == len(unmatched) == 1:
        matches[unplaced[0]] = unmatched[0]

    for animal, column in matches.items():
        if not is_mostly_placed(frame)[animal]:
            outlines[animal] = facing(found[column], as_complex(frame.points[animal]), length)
    return replace(frame, guide=as_xy(outlines))


def facing(
    found: Complex[np.ndarray, " P"], labels: Complex[np.ndarray, " P"], length: float
) -> Complex[np.ndarray, " P"]:
    """An animal as it was found, or turned round if a correction says that head and tail were exchanged."""
    one_end, other_end = divmod(np.nanargmax(abs(found[:, None] - found)), len(found))
    turned = found[one_end] + found[other_end] - found
    gain = known_mean(abs(found - labels) - abs(turned - labels))
    return turned if gain > REVERSED * length else found


def adapted_body(
    body: Body, origins: Origins, animals: Complex[np.ndarray, "K P"], limits: CropLimits
) -> Body:
    """The body with the parts of these animals. Only new ones change the crop that the net knows."""
    is_kept = origins != NEW
    kept = replace(body, shape=body.shape[origins[is_kept]], rigidity=body.rigidity[origins[is_kept]])
    animals = animals[has_pose(animals[:, is_kept])]
    kept = with_poses_of(kept, animals[:, is_kept])
    if is_kept.all():
        return kept
    aligned = np.array([kept.pose_of(animal[is_kept]).to_crop(animal) for animal in animals])
    shape = np.where(is_kept, body.shape[origins], np.nan_to_num(known_mean(aligned)))
    rigidity = np.where(is_kept, body.rigidity[origins], kept.rigidity.min())
    limits = replace(limits, min_length=min(limits.min_length, round(body.length)))  # a reduced crop stays so
    return with_crop(replace(kept, shape=shape, rigidity=rigidity), animals, limits)


def adapted_weights(earlier: Detector, origins: Origins) -> dict[str, Tensor]:
    """Its net's, with a channel of the head for each part and then the others. A new one starts from zero."""
    tensors = dict(earlier.net.state_dict())
    for name in ("head.weight", "head.bias"):
        of_parts = tensors[name][origins.tolist()]
        of_parts[torch.from_numpy(origins == NEW)] = 0
        tensors[name] = torch.cat([of_parts, tensors[name][len(earlier.parts) :]])
    return tensors
