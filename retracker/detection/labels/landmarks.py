"""Find the labelled parts that do not move with the animal, such as the corners of an arena.

Learnt as one body with them, the animal would be a few pixels in a crop of the whole arena.
"""

import numpy as np
from jaxtyping import Complex, Float

from retracker.detection.body import as_complex, as_xy, known_mean
from retracker.detection.labels.frames import LabelledFrames
from retracker.results.animals import lengths_of

STILL = 0.1  # a part stays in place if it travels less than this share of the farthest part's travel
# The travel of the other parts' centre, in their body lengths:
MOVES = 0.3  # below this, nothing tells them from the limbs of an animal that stays
ROAMS = 0.75  # from this on, they may be an animal of their own
CROSSES = 0.25  # of the image's side: the travel of what crosses the image
STEADY = 0.7  # mean resultant length of headings that keep to one side; an even half circle has 0.64
ENCLOSED = 0.9  # share of the frames in which an animal is inside the box around its arena's points
MAX_COMPARED = 30  # parts with which one is compared


def still_parts(labels: LabelledFrames) -> tuple[list[str], bool]:
    """Find the parts that stay while the others move, and say whether they surely belong to no animal.

    The nose of a head-fixed animal stays, too, but its limbs neither cross the image nor turn round, and no
    arena surrounds them.
    """
    points = as_complex(np.array([frame.points for frame in labels.frames]))  # F A P
    views = _views(labels)
    is_still = np.array([_is_still(part, points, views) for part in range(len(labels.parts))])
    still = [part for part, stays in zip(labels.parts, is_still, strict=True) if stays]
    if not still:
        return [], False

    moving = points[..., ~is_still]
    animals = moving.reshape(-1, moving.shape[-1])
    length = np.median(lengths_of(animals))
    if not length:  # one point may be a ball, or the tip of a tongue
        return still, False
    centres = known_mean(np.moveaxis(moving, -1, 0))
    travel_px = _travel(centres, views)
    if not travel_px >= MOVES * length:
        return [], False
    side_px = np.sqrt(np.median([frame.num_bytes for frame in labels.frames]) / 3)
    is_free = (
        travel_px >= CROSSES * side_px
        or not _is_steady(_headings(animals))
        or _is_enclosed(centres, points[..., is_still])
    )
    is_of_each_animal = _gap_between_animals(points[..., is_still]) > STILL * length
    return still, bool(travel_px >= ROAMS * length and is_free and not is_of_each_animal)


def _is_still(part: int, points: Complex[np.ndarray, "F A P"], views: list[list[int]]) -> bool:
    """Compare a part's travel with that of the others in the same frames: corners are seldom labelled."""
    is_labelled = np.isfinite(points[..., part]).any(1)
    own = [[n for n in frames if is_labelled[n]] for frames in views]
    if max(map(len, own), default=0) < 2:  # once in each video
        own = [np.flatnonzero(is_labelled).tolist()]
    others = np.delete(points, part, axis=-1)
    travels = [
        _travel(others[..., n], own) for n in range(0, others.shape[-1], 1 + others.shape[-1] // MAX_COMPARED)
    ]
    return bool(_travel(points[..., part], own) < STILL * np.fmax.reduce(travels, initial=0.0))


def _views(labels: LabelledFrames) -> list[list[int]]:
    """Group the frames that one camera took from one place. Videos with a lone frame count as one."""
    by_video: dict[str, list[int]] = {}
    for n, frame in enumerate(labels.frames):
        by_video.setdefault(frame.recording, []).append(n)
    lone = [frames[0] for frames in by_video.values() if len(frames) == 1]
    return [frames for frames in (*by_video.values(), lone) if len(frames) > 1]


def _travel(points: Complex[np.ndarray, "F A"], views: list[list[int]]) -> float:
    """Measure the usual distance from a point's middle in its video, in pixels; NaN with too few labels."""
    distances: list[Float[np.ndarray, " n"]] = []
    for frames in views:
        known = points[frames][np.isfinite(points[frames])]
        if len(known) > 1:
            distances.append(abs(known - complex(np.median(known.real), np.median(known.imag))))
    if not distances:
        return np.nan
    # A part that rests in most frames, as a paw does, still moves; and one slipped label moves no corner.
    return float(np.quantile(np.concatenate(distances), 0.75))


def _gap_between_animals(points: Complex[np.ndarray, "F A S"]) -> float:
    """Measure how far two animals' labels of a part usually lie apart; 0 if no frame has two."""
    one, other = np.triu_indices(points.shape[1], 1)
    gaps = abs(points[:, one] - points[:, other])
    return float(np.nanmedian(gaps)) if np.isfinite(gaps).any() else 0.0


def _is_enclosed(centres: Complex[np.ndarray, "F A"], still: Complex[np.ndarray, "F A S"]) -> bool:
    corners = as_xy(still[np.isfinite(still)])
    places = as_xy(centres[np.isfinite(centres)])
    is_inside = (corners.min(0) <= places) & (places <= corners.max(0))
    return bool(is_inside.all(1).mean() >= ENCLOSED)


def _headings(animals: Complex[np.ndarray, "K P"]) -> Complex[np.ndarray, " K"]:
    """Take each animal's direction from the two parts that lie farthest apart."""
    fullest = animals[np.isfinite(animals).sum(1).argmax()]
    head, tail = divmod(int(np.nanargmax(abs(fullest[:, None] - fullest))), len(fullest))
    return animals[:, head] - animals[:, tail]


def _is_steady(directions: Complex[np.ndarray, "*B"]) -> bool:
    known = directions[abs(directions) > 0]
    return not len(known) or bool(abs(np.mean(known / abs(known))) >= STEADY)
