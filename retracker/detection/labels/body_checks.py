"""What is said about the labelled bodies as a whole: their sizes, their sides, and copies among them."""

from collections.abc import Iterator
from itertools import combinations

import numpy as np
from jaxtyping import Complex

from retracker.detection.body import MAX_RESIZE, Body, as_complex
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames
from retracker.media.labels.records import listed

BEYOND_SHARE = 0.15  # of the animals that may seem too small or too large, as when they face the camera
TWIN_LENGTHS = 0.1  # body lengths within which all parts of two animals cannot well lie on each other
ACROSS = 0.7  # sine of the angle to the body's axis, from which a pair of parts lies on its two sides
MIXED_SHARE = 0.2  # of the animals whose sides are exchanged, from which that is more than a slip
MAX_MEASURED = 200  # animals whose sizes are compared

Animals = Complex[np.ndarray, "K P"]


def remarks_on_bodies(labels: LabelledFrames, body: Body) -> list[str]:
    frames = [frame for frame in labels.frames if frame.is_by_hand]
    animals = np.concatenate([as_complex(frame.points) for frame in frames])
    places = [frame.name for frame in frames for _ in frame.points]
    return [
        *_of_doubled_animals(frames, body),
        *_of_sides(animals, places, labels.parts, body),
        *_of_sizes(animals[:: 1 + len(animals) // MAX_MEASURED], body),
    ]


def _of_doubled_animals(frames: list[LabelledFrame], body: Body) -> Iterator[str]:
    """Name the frames in which an animal was pasted or labelled twice, which makes it count as two."""
    limit = TWIN_LENGTHS * body.length * abs(body.turn)
    doubled = []
    for frame in frames:
        animals = as_complex(frame.points)
        distances = abs(animals[:, None] - animals)  # A A P
        are_twins = ((distances < limit).sum(-1) > 1) & ~(distances >= limit).any(-1)
        if np.triu(are_twins, 1).any():
            doubled.append(frame.name)
    if doubled:
        yield (
            f"Two animals lie on each other, and are learnt as two ({listed(doubled)}). If one animal is "
            "labelled twice there, remove the copy."
        )


def _of_sides(animals: Animals, places: list[str], parts: tuple[str, ...], body: Body) -> Iterator[str]:
    """Two people may mean opposite sides by left. From the side, an animal shows either."""
    unpaired = [n for n, other in enumerate(body.partners) if n == other]
    if body.is_upright or len(unpaired) < 2:
        return
    head, tail = max(combinations(unpaired, 2), key=lambda ends: abs(np.subtract(*body.shape[list(ends)])))
    for left, right in ((n, other) for n, other in enumerate(body.partners) if n < other):
        crossing = (animals[:, left] - animals[:, right]) * (animals[:, head] - animals[:, tail]).conj()
        known = np.flatnonzero(abs(crossing) > 0)
        sines = np.sin(np.angle(crossing[known]))
        fewer = min(known[sines > ACROSS], known[sines < -ACROSS], key=len)
        if len(fewer) >= max(2, MIXED_SHARE * len(known)) and np.median(abs(sines)) > ACROSS:
            yield (
                f"{parts[left]} and {parts[right]} have changed sides in {len(fewer)} of {len(known)} "
                f"animals ({listed(places[n] for n in fewer)}). Unless these are seen from their other side, "
                "check left and right."
            )


def _of_sizes(animals: Animals, body: Body) -> Iterator[str]:
    """Compare the distances within each animal with the usual ones, which needs no complete animal."""
    animals = animals[np.isfinite(animals).sum(1) >= max(2, animals.shape[1] / 2)]
    if not len(animals):
        return
    distances = np.ma.masked_invalid(abs(animals[:, :, None] - animals[:, None]).astype(np.float32))
    usual = np.ma.median(distances, axis=0).filled(0)
    sizes = distances.sum((1, 2)).filled(0) / (~np.ma.getmaskarray(distances) * usual).sum((1, 2)).clip(1e-6)
    num_beyond = np.count_nonzero((sizes < 1 / MAX_RESIZE) | (sizes > MAX_RESIZE))
    if num_beyond > BEYOND_SHARE * len(sizes):
        length = body.length * abs(body.turn)
        yield (
            f"The animals are from {length * sizes.min():.0f} to {length * sizes.max():.0f} px long, but a "
            f"detector finds only those from half to twice the usual {length:.0f} px reliably; "
            f"{num_beyond} of {len(sizes)} lie outside that range. Expect poor tracks, or learn a detector "
            "for each size."
        )
