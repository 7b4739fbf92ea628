"""Frames to label before there is a detector: they are spread over the videos, and differ from each other."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import batched, groupby

import cv2
import numpy as np
from jaxtyping import Float
from scipy.cluster.hierarchy import cut_tree, ward

from retracker.media.video import read_frames
from retracker.study.project.clips import SessionClip

CANDIDATES = 8  # frames that are looked at for each one that is suggested
MAX_COMPARED = 100  # of the frames that a video has already
THUMBNAIL = 48, 48
NEAR = 250  # frames, a usual distance of key frames: within it, decoding on is quicker than seeking again


def shares_of(count: int, num_taken: Sequence[int], num_free: Sequence[int]) -> list[int]:
    """How many frames each video gives: first those that have the fewest, evenly along their list."""
    shares = np.zeros(len(num_taken), int)
    while (left := count - shares.sum()) and (has_free := shares < num_free).any():
        totals = np.where(has_free, shares + num_taken, np.inf)
        poorest = np.flatnonzero(totals == totals.min())
        shares[poorest[_evenly(len(poorest), int(left))]] += 1
    return shares.tolist()


def varied_frames(clip: SessionClip, span: range, count: int, taken: Collection[int]) -> list[int]:
    """The most typical frame of each of ``count`` clusters of similar frames that have none of ``taken``."""
    free = [t for t in span if t not in taken]
    candidates = [free[n] for n in _evenly(len(free), CANDIDATES * count)]
    thumbnails = _thumbnails(clip, sorted([*candidates, *list(taken)[:MAX_COMPARED]]))
    frames = np.array(list(thumbnails), int)
    is_taken = np.isin(frames, list(taken))
    if (~is_taken).sum() <= count:
        return frames[~is_taken].tolist()

    features = np.stack(list(thumbnails.values()))
    cluster_of = cut_tree(ward(features), count + is_taken.sum())[:, 0]
    clusters = [np.flatnonzero(cluster_of == n) for n in np.setdiff1d(cluster_of, cluster_of[is_taken])]
    chosen = []
    for members in sorted(clusters, key=len)[-count:]:
        distances = np.linalg.norm(features[members] - features[members].mean(0), axis=1)
        chosen.append(int(frames[members[distances.argmin()]]))
    return sorted(chosen)


def _evenly(length: int, count: int) -> list[int]:
    """The middles of up to ``count`` equal parts."""
    count = min(count, length)
    return [(2 * n + 1) * length // (2 * count) for n in range(count)]


def _thumbnails(clip: SessionClip, frames: Sequence[int]) -> dict[int, Float[np.ndarray, " D"]]:
    size = clip.batch_size(NEAR)
    groups = [list(near) for _, near in groupby(frames, lambda t: t // NEAR)]
    batches = [batch for group in groups for batch in batched(group, size, strict=False)]
    thumbnails = {}
    for batch in reversed(batches):  # a video that cannot be sought is then decoded only once
        with suppress(ValueError):  # it may end earlier than it declares
            for t, frame in zip(batch, read_frames(clip.path, batch).numpy(), strict=True):
                small = cv2.resize(frame.mean(0, dtype=np.float32), THUMBNAIL, interpolation=cv2.INTER_AREA)
                thumbnails[t] = (small - small.mean()).ravel()
    return thumbnails
