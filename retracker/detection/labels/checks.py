"""What is said about labels before the training: too few, slipped, swapped, or mirrored."""

from dataclasses import replace
from itertools import combinations
from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Complex
from scipy.sparse.csgraph import connected_components

from retracker.detection.body import Points, as_complex, fit_shape, known_mean, mean_shape
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames
from retracker.detection.views import has_pose
from retracker.media.labels.doubts import Kind
from retracker.media.labels.records import listed

MIN_FRAMES = 3
MAX_SHARE = 1.5  # the largest coordinate that is given as a share of the image, after a reader's half pixel
COPIED_PX = 0.01  # two labels that lie so near are copies of one click
FEW = 5  # labels of a part, below which it is seldom learnt well
# A label is named if it lies so far from where the other frames have it:
FAR_DEVIATIONS, FAR_LENGTHS = 6.0, 0.25  # in their standard deviations, and in body lengths
SWAPPED_DEVIATIONS = 3.0  # or so far, and within that of another part, which lies in its place
MIN_DEVIATION = 0.02  # body lengths
CLOSE_PAIR = 0.4  # body lengths
STRAY = 2.0  # times its usual distance from each other part, beyond which a label is off the animal
ALONE = Kind("Parts that have no label beside another are left out", is_loss=True)
IN_FIRST_PIXEL = Kind(
    "Some labels lie in the first pixel", "if 0 stands for a missing label, leave x and y empty"
)
TWINS = Kind(
    "Some parts have mostly the same labels, but are learnt as two",
    "if one was renamed, rename it in every source, or leave the earlier source out",
)


def usable_labels(labels: LabelledFrames) -> LabelledFrames:
    """The labels without the parts that have none, with remarks. Raises ValueError if they are too few."""
    has_label = np.array([np.isfinite(frame.points[..., 0]) for frame in labels.frames])  # F A P
    needed = min(2, int(has_label.any((0, 1)).sum()))  # for a pose
    is_known = has_label & (has_label.sum(-1, keepdims=True) >= needed)
    if (num_posed := is_known.any((1, 2)).sum()) < MIN_FRAMES:
        kind = "labelled frames" if needed < 2 else "frames with two or more labels on an animal"
        raise ValueError(f"too few labels: expected {MIN_FRAMES} {kind}, better 10; got {num_posed}")
    if max(np.nanmax(frame.points, initial=0) for frame in labels.frames) <= MAX_SHARE:
        raise ValueError("all labels lie in the first pixel: expected x and y in pixels, not from 0 to 1")
    counts = is_known.sum((0, 1))
    is_used = counts > 0
    parts = np.array(labels.parts)
    check_connected(is_known[..., is_used].reshape(-1, is_used.sum()), parts[is_used])

    is_rare = is_used & (counts < FEW)
    which = " beside another label of their animal" if (has_label & ~is_known)[..., is_rare].any() else ""
    return labels.with_parts(parts[is_used].tolist()).with_doubts(
        *map(ALONE.of, parts[~is_used].tolist()),
        *map(Kind(f"Fewer than {FEW} labels{which} are seldom enough").of, parts[is_rare].tolist()),
        *map(IN_FIRST_PIXEL.of, _in_first_pixel(labels)),
        *map(TWINS.of, _twins(labels)),
    )


def _twins(labels: LabelledFrames) -> list[str]:
    """Name the pairs of parts whose labels coincide on most of the animals that have both."""
    animals = as_complex(np.concatenate([frame.points for frame in labels.frames]))  # K P
    twins = []
    for n, part in enumerate(labels.parts):
        distances = abs(animals[:, :n] - animals[:, [n]])
        are_twins = 2 * (distances < COPIED_PX).sum(0) > np.isfinite(distances).sum(0)
        twins += [f"{labels.parts[other]} and {part}" for other in np.flatnonzero(are_twins)]
    return twins


def _in_first_pixel(labels: LabelledFrames) -> list[str]:
    return [
        f"{labels.names[n]} in {frame.name}"
        for frame in labels.frames
        for n in np.flatnonzero((frame.points < 1).all(-1))
    ]


def with_remark_on_lone_labels(labels: LabelledFrames) -> LabelledFrames:
    """No crop can be placed by one label, unless an earlier detector has found the rest of its animal."""
    unposed = [frame.points[~has_pose(outlines_of(frame))] for frame in labels.frames]
    count = sum(np.isfinite(points[..., 0]).sum() for points in unposed)
    remark = (
        f"Labels that are their animal's only one in a frame ({count}) guide only the tracker. To have them "
        "learnt, label a second part there, or go on from a detector."
    )
    return labels.with_remarks(remark) if count else labels


def outlines_of(frame: LabelledFrame) -> Complex[np.ndarray, "A P"]:
    guide = np.nan if frame.guide is None else frame.guide
    return as_complex(np.where(np.isfinite(frame.points), frame.points, guide))


def check_connected(is_known: Bool[np.ndarray, "K P"], parts: np.ndarray) -> None:
    """Raise ValueError if the labels do not tell how some parts lie to the others."""
    count, groups = connected_components(is_known.T @ is_known, directed=False)
    if count > 1:
        some, others = (listed(parts[chosen].tolist()) for chosen in (groups == 0, groups != 0))
        raise ValueError(
            f"no frame has labels of {some} together with {others}: label all points in some frames"
        )


def without_contradictions(labels: LabelledFrames) -> LabelledFrames:
    """The labels with a remark on each that lies elsewhere on its body than in all other frames.

    Parts that have changed places are left out: one such frame in ten teaches the net to confuse them. So is
    a label far from its animal, which would enlarge every crop.
    """
    points = np.array([frame.points for frame in labels.frames])  # F A P 2
    names = np.reshape(labels.names, points.shape[1:3])
    has_shape = np.isfinite(points[..., 0]).sum(-1) > 2  # any two points fit
    animals = as_complex(points[has_shape])
    if len(animals) <= MIN_FRAMES:
        return labels
    are_strays = strays(animals)
    animals[are_strays] = np.nan
    shape = Shape(*mean_shape(animals, frame_side=1.0))
    aligned = np.array([shape.aligned(animal) for animal in animals])

    doubts = []
    for n, (frame, animal) in enumerate(np.argwhere(has_shape)):
        is_left_out = are_strays[n]
        if is_left_out.any():
            remark = f"{names[animal, is_left_out][0]} lies far from the other points, and is left out there"
        else:
            is_left_out, remark = verdict(aligned[n], np.delete(aligned, n, axis=0), shape, names[animal])
        points[frame, animal, is_left_out] = np.nan
        if remark:
            doubts.append(
                Kind(f"{labels.frames[frame].name}: {remark}", is_loss=bool(is_left_out.any())).of()
            )
    frames = tuple(replace(frame, points=own) for frame, own in zip(labels.frames, points, strict=True))
    return replace(labels, frames=frames).with_doubts(*doubts)


def strays(animals: Complex[np.ndarray, "K P"]) -> Bool[np.ndarray, "K P"]:
    """The label of an animal, if any, that lies a body length farther from all its others than is usual.

    Distances need no alignment, which would take such a label for a turn and a size.
    """
    distances = np.ma.masked_invalid(abs(animals[:, :, None] - animals[:, None]))  # K P P
    usual = np.ma.median(distances, axis=0).filled(np.nan)
    is_stray = np.zeros(animals.shape, bool)
    for n, animal in enumerate(animals):
        known = np.flatnonzero(np.isfinite(animal))
        part = known[(distances[n] - usual).sum(1)[known].argmax()]
        rest = known[known != part]
        among_rest = np.ix_(rest, rest)
        size = max(1.0, distances[n][among_rest].sum() / max(usual[among_rest].sum(), 1.0))
        limit = np.maximum(STRAY * size * usual[part, rest], usual[part, rest] + np.nanmax(usual))
        is_stray[n, part] = (distances[n, part, rest] > limit).all()
    return is_stray


class Shape(NamedTuple):
    """The mean shape of the labelled animals."""

    points: Complex[np.ndarray, " P"]
    rigidity: np.ndarray
    length: float

    def aligned(self, animal: Points, fitted: Points | None = None) -> Points:
        """An animal moved, turned and scaled onto it, or as ``fitted`` would be."""
        fitted = animal if fitted is None else fitted
        return fit_shape(self.points, fitted, self.rigidity, 1, self.length).to_crop(animal)


def verdict(
    own: Complex[np.ndarray, " P"], others: Complex[np.ndarray, "K P"], shape: Shape, names: np.ndarray
) -> tuple[Bool[np.ndarray, " P"], str]:
    """Which labels of an aligned animal to leave out, and what to say about it, if anything."""
    usual = known_mean(others)
    deviation = np.sqrt(known_mean(abs(others - usual) ** 2) + (MIN_DEVIATION * shape.length) ** 2)
    deviation[np.isfinite(others).sum(0) < MIN_FRAMES] = np.nan
    is_swapped, is_far = misplaced(own, usual, deviation, shape)
    is_odd = is_swapped | is_far
    none = np.zeros_like(is_odd)
    if not is_odd.any():
        return none, ""

    can_spare = is_swapped.any() and np.isfinite(own[~is_swapped]).sum() >= 2
    mirrored = shape.aligned(own.conj())
    is_off = abs(mirrored - usual) > SWAPPED_DEVIATIONS * deviation
    if not is_off[is_odd].any() and not np.any(misplaced(mirrored, usual, deviation, shape)):
        # No geometry tells a view from below from sides that were mixed up. The latter is likelier only for
        # a single pair that lies close together, such as a mouse's ears.
        remark = f"{listed(names[is_odd].tolist())} lie as in a mirror image of the other frames"
        if can_spare and is_odd.sum() == 2 and abs(np.subtract(*own[is_odd])) < CLOSE_PAIR * shape.length:
            return is_swapped, f"{remark}, and are left out there; check left and right"
        return none, f"{remark}, which is right if the animal is seen from its other side"
    if can_spare:
        return is_swapped, f"{listed(names[is_swapped].tolist())} seem to be swapped, and are left out there"
    return none, f"check {listed(names[is_odd].tolist())}; the other frames differ"


def misplaced(
    own: Points, usual: Points, deviation: np.ndarray, shape: Shape
) -> tuple[Bool[np.ndarray, " P"], Bool[np.ndarray, " P"]]:
    """Which parts of an aligned animal have changed places, and which lie far from their usual ones."""

    def misfit(points: Complex[np.ndarray, " P"]) -> float:
        return np.nansum(abs(points - usual) / deviation)

    # A swapped pair spoils the alignment of a body with few parts: align it as if the pair were right.
    best, least = own, misfit(own) / 2
    for pair in combinations(np.flatnonzero(abs(own - usual) > SWAPPED_DEVIATIONS * deviation), 2):
        mended = own.copy()
        mended[list(pair)] = own[list(pair[::-1])]
        if (left := misfit(shape.aligned(mended))) < least:
            best, least = shape.aligned(own, mended), left

    distances = abs(best[:, None] - usual) / deviation  # of each label from each part's place
    is_off = distances.diagonal() > SWAPPED_DEVIATIONS
    has_moved_to = is_off[:, None] & (distances < SWAPPED_DEVIATIONS / 1.5)
    is_far = (distances.diagonal() > FAR_DEVIATIONS) & (abs(best - usual) > FAR_LENGTHS * shape.length)
    return (has_moved_to & has_moved_to.T).any(1), is_far
