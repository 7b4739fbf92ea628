"""The animals of a result: where two of them touch, and exchanging two that have changed places there."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations
from typing import Any, NamedTuple
from unicodedata import normalize

import numpy as np
import torch
from jaxtyping import Complex, Float, Int

from retracker.defaults import usual_defaults
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import listed
from retracker.media.track_files import OF_POSITIONS, frame_numbers, point_parts
from retracker.types import VideoTracks

TOUCHING = 0.25  # body lengths between the nearest points of two animals
PAUSE = 10  # frames within one touch in which the two may be apart, or one be covered
JUMP = 4  # times as far from its own last place as from that of another animal
MAX_MEASURED = 200  # poses, for the length of a body


class Touch(NamedTuple):
    """The rows of a result in which two animals touch."""

    first: int
    last: int
    nearest: int  # where their centres are
    animal: int
    other: int


@usual_defaults()
def exchange[Result: VideoTracks](result: Result, individual: str, other: str, frame: int) -> Result:
    """Exchange two animals of a detector's result from a frame of the video on, with their keyframes.

    Raises:
        ValueError: If the result lacks one of them or that frame, or if its points come from queries.
    """
    if result.queries is not None:
        raise ValueError("expected a detector's result; points that follow queries are mended by correct")
    individuals, columns = animal_columns(result)
    own, others = (columns[index_of(name, individuals)] for name in (individual, other))
    if ((own < 0) != (others < 0)).any():
        raise ValueError(f"{individual} and {other} differ in their parts")
    own, others = own[own >= 0], others[others >= 0]
    frames = frame_numbers(result)
    if frame not in frames:
        raise ValueError(f"frame {frame} is not one of the result's")
    row = frames.index(frame)
    order = np.arange(result.tracks.shape[1])
    order[own], order[others] = order[others], order[own]

    changes: dict[str, Any] = {}
    for name in OF_POSITIONS:
        if (values := getattr(result, name)) is not None:
            changes[name] = torch.cat([values[:row], values[row:, order]])
    if result.keyframes is not None:
        keyframes = changes["keyframes"] = result.keyframes.clone()
        is_later = keyframes[:, 1] >= frame
        keyframes[is_later, 0] = keyframes.new_tensor(order)[keyframes[is_later, 0].long()]
    return replace(result, **changes)


def index_of(name: str, individuals: tuple[str, ...]) -> int:
    """Raises ValueError if no animal has this name."""
    known = [normalize("NFC", individual) for individual in individuals]
    if normalize("NFC", name) not in known:
        raise ValueError(f"expected the name of an animal ({listed(known) or 'there is none'}), got {name!r}")
    return known.index(normalize("NFC", name))


def animal_columns(result: VideoTracks) -> tuple[tuple[str, ...], Int[np.ndarray, "A P"]]:
    """The named animals, and the column of each of their parts; -1 for one that an animal lacks."""
    described = zip(result.individuals or (), point_parts(result), result.labels, strict=False)
    points = {
        (individual, part or label): column
        for column, (individual, part, label) in enumerate(described)
        if individual not in ("", NO_ANIMAL)
    }
    individuals = tuple(dict.fromkeys(individual for individual, _ in points))
    parts = dict.fromkeys(part for _, part in points)
    columns = [points.get((individual, part), -1) for individual in individuals for part in parts]
    return individuals, np.array(columns, int).reshape(len(individuals), len(parts))


def visible_animals(result: VideoTracks, columns: Int[np.ndarray, "A P"]) -> Complex[np.ndarray, "T A P"]:
    """The positions of these columns as x + iy; NaN where they are not visible."""
    x, y = np.moveaxis(result.tracks.numpy()[:, columns], -1, 0)
    return np.where(result.visible.numpy()[:, columns] & (columns >= 0), x + 1j * y, np.nan)


def centres_of(animals: Complex[np.ndarray, "T A P"]) -> Complex[np.ndarray, "T A"]:
    """The mean of the points that are seen; NaN if none is."""
    return np.ma.masked_invalid(animals).mean(-1).filled(np.nan)


def lengths_of(poses: Complex[np.ndarray, "K P"]) -> Float[np.ndarray, " k"]:
    """The largest distance within some of the more complete poses; a single 0 if none has two points."""
    counts = np.isfinite(poses).sum(1)
    if not (counts > 1).any():
        return np.zeros(1)
    poses = poses[counts >= np.quantile(counts[counts > 1], 0.75)]
    return np.array(
        [np.nanmax(abs(pose[:, None] - pose)) for pose in poses[:: 1 + len(poses) // MAX_MEASURED]]
    )


def touches(
    animals: Complex[np.ndarray, "T A P"], point_px: float, touching: float = TOUCHING, pause: int = PAUSE
) -> Iterator[Touch]:
    """Pair by pair; NaN is a point that is not seen. Animals of a single point touch within ``point_px``."""
    reach = touching * np.median(lengths_of(animals.reshape(-1, animals.shape[-1]))) or point_px
    centres = centres_of(animals)
    radii = np.fmax.reduce(abs(animals - centres[..., None]), axis=-1)
    # With the centres, so that bodies of a head and a tail touch when they cross.
    points = np.concatenate([animals, centres[..., None]], axis=-1)
    for animal in range(1, animals.shape[1]):
        apart = abs(centres[:, :animal] - centres[:, animal, None])
        may_touch = apart < radii[:, :animal] + radii[:, animal, None] + reach
        for other in np.flatnonzero(may_touch.any(0)).tolist():
            rows = np.flatnonzero(may_touch[:, other])
            is_near = [(abs(points[rows, other].T - part) < reach).any(0) for part in points[rows, animal].T]
            rows = rows[np.any(is_near, axis=0)]
            for own in filter(len, np.split(rows, np.flatnonzero(np.diff(rows) > pause + 1) + 1)):
                yield Touch(int(own[0]), int(own[-1]), int(own[apart[own, other].argmin()]), other, animal)


def jumps(result: VideoTracks) -> Iterator[tuple[str, str, int]]:
    """Two animals that jump onto each other's places, and the frame of the video in which they do."""
    individuals, columns = animal_columns(result)
    animals, frames = visible_animals(result, columns), frame_numbers(result)
    centres = centres_of(animals)
    steps = abs(centres[1:] - centres[:-1])
    for animal, other in combinations(range(len(individuals)), 2):
        crosswise = abs(centres[1:, [animal, other]] - centres[:-1, [other, animal]])
        for row in np.flatnonzero((JUMP * crosswise < steps[:, [animal, other]]).all(1)).tolist():
            yield individuals[animal], individuals[other], frames[row + 1]
