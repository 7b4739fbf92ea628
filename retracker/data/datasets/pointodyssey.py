"""PointOdyssey: long rendered videos of people, animals and robots, with thousands of points each.

    <root>/<split>/<seq>/rgbs/rgb_00000.jpg ...
    <root>/<split>/<seq>/anno.npz              (annotations.npz in the first release)
        trajs_2d (T,N,2), visibs or visibilities (T,N), from release 1.2 on valids (T,N)

Coordinates are raster pixels: the generator projects with a principal point of (W/2, H/2), and rounds down
to find a point's pixel. Half floats have lost up to 0.25 px beyond 512 px. Visibility is 0, 1, or 2 where the
depth is behind the camera or out of range; there, and where ``valids`` is false, a point is unlabelled.
"""

import numpy as np

from retracker.data.cache import DiskCache
from retracker.data.datasets.frames import FrameFolders, Meaning, Stored, beside, find_clips, to_bool
from retracker.data.storage import Storage, npz_names

LABELS = ("anno.npz", "annotations.npz")
NO_DEPTH = 2
INFLATED_FOLDER = "inflated"  # below that of the cache


class PointOdyssey(FrameFolders):
    """The recordings of one split. Raises ValueError if there is none.

    The labels of a recording are hundreds of MB, and compressed. Up to ``inflated_gb`` of them are kept
    inflated in the folder of ``cache``, apart from its own limit, so that frames do not evict them.
    """

    is_published = True

    def __init__(
        self, root: str, split: str, cache: DiskCache | None = None, inflated_gb: float | int = 120
    ) -> None:
        if not 0 <= inflated_gb < float("inf"):
            raise ValueError(f"inflated_gb: expected a size of at least 0, got {inflated_gb}")
        self.inflated = (
            DiskCache(str(cache.folder / INFLATED_FOLDER), inflated_gb) if cache else DiskCache("", 0)
        )
        storage = Storage(root, cache)
        clips = find_clips(storage, split, beside("rgbs", *LABELS), "<seq>/rgbs beside <seq>/anno.npz")
        super().__init__("pointodyssey", storage, clips)

    def stored(self, path: str) -> Stored:
        keys = self.storage.load(path, npz_names)
        names = {"visible": "visibilities" if "visibilities" in keys else "visibs"}
        names |= {"valid": "valids"} if "valids" in keys else {}
        tracks, *masks = self.storage.inflated_arrays(path, ("trajs_2d", *names.values()), self.inflated)
        return Stored(tracks=tracks, masks=dict(zip(names, masks, strict=True)))

    def meaning(self, masks: dict[str, np.ndarray]) -> Meaning:
        known = masks["visible"] != NO_DEPTH
        if "valid" in masks:
            known &= to_bool(masks["valid"])
        return Meaning(visible=to_bool(masks["visible"]) & known, labelled=known, located=known)
