"""The motions between two backgrounds that ReTracker's matcher proposes."""

from dataclasses import replace

import cv2
import numpy as np
from jaxtyping import Complex, Float
from torch import nn

from retracker.matching.matcher import match
from retracker.study.setup.edge_fit import agreeing, consensus
from retracker.study.setup.edges import Edges, Scene, as_xy
from retracker.study.setup.placements import IDENTITY, Similarity

MIN_CONFIDENCE = 0.5  # more likely right than wrong
MAX_PASSES = 4  # one for the videos as they are, and the others for the camera, the box and an overlay
MIN_MOVING = 8.0  # clear edges that must agree on a further motion: twice as many as fit any similarity
NUM_REFINEMENTS = 3  # each reaches two pixels further


def proposed_motions(model: nn.Module, first: Scene, second: Scene) -> list[Similarity]:
    """List the ways in which parts of the first scene may have moved.

    The matcher is surest of what has not moved. So a motion that its matches suggest is undone for a further
    pass, and a point keeps its most confident match.
    """
    matches = first.edges
    best = np.full(len(matches.start), MIN_CONFIDENCE)
    is_explained = np.zeros(len(best), bool)
    motions: list[Similarity] = []
    undone = IDENTITY
    for _ in range(MAX_PASSES if matches.votes >= MIN_MOVING else 0):
        end, confidence = _match(model, first, second, undone)
        matches = replace(matches, end=np.where(confidence > best, end, matches.end))
        best = np.maximum(best, confidence)
        is_explained |= agreeing(matches, undone) | first.aligned(second, undone).is_found

        # Lines are asked by themselves, too, since wrong matches on fresh bedding may outnumber them.
        moving = matches[matches.is_found & ~is_explained]
        further = [one for edges in (moving, moving[moving.is_line]) if (one := _shared_motion(edges))]
        further = [refined(first, second, motion) for motion in further]
        motions += further
        gains = [first.edges[first.aligned(second, one).is_found & ~is_explained].votes for one in further]
        if max(gains, default=0) < MIN_MOVING:
            break
        undone = further[np.argmax(gains)]
    return motions


def refined(first: Scene, second: Scene, motion: Similarity) -> Similarity:
    """Fit a motion to the edges that lie near where it puts them."""
    for _ in range(NUM_REFINEMENTS):
        matches = first.aligned(second, motion)
        motion = consensus(matches[matches.is_found]) or motion
    return motion


def _shared_motion(matches: Edges) -> Similarity | None:
    motion = consensus(matches)
    return motion if motion and matches[agreeing(matches, motion)].votes >= MIN_MOVING else None


def _match(
    model: nn.Module, first: Scene, second: Scene, motion: Similarity
) -> tuple[Complex[np.ndarray, " N"], Float[np.ndarray, " N"]]:
    """Find where the first scene's edges lie in the second, and how confidently, once a motion is undone."""
    image, start = second.image, first.edges.start
    if motion != IDENTITY:
        factor = motion.factor
        shift = motion(0.5 + 0.5j) - (0.5 + 0.5j)  # OpenCV's origin is the centre of the first pixel
        matrix = np.array([[factor.real, -factor.imag, shift.real], [factor.imag, factor.real, shift.imag]])
        flags = cv2.INTER_CUBIC | cv2.WARP_INVERSE_MAP
        image = cv2.warpAffine(image, matrix, first.image.shape[1::-1], None, flags, cv2.BORDER_REPLICATE)
    matches = match(model, first.image, image, as_xy(start), match_threshold=0, rectify=motion == IDENTITY)

    end = np.zeros_like(start)
    end[matches.index.numpy()] = motion(matches.points_b.numpy() @ np.array([1, 1j]))
    confidence = np.zeros(len(start))
    confidence[matches.index.numpy()] = matches.confidence.numpy()
    return end, confidence * second.shows(end)
