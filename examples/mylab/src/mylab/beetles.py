"""Beetles: <root>/<seq>/images/*.png beside <root>/<seq>/tracks.npy, (T, N, 3): x, y, 1 if visible."""

import numpy as np

from retracker.data.cache import DiskCache
from retracker.data.datasets.frames import FrameFolders, Meaning, Stored, beside, find_clips
from retracker.data.storage import Storage


class Beetles(FrameFolders):
    """Every recording up to three folders below ``root``. Raises ValueError if there is none."""

    def __init__(self, root: str, cache: DiskCache | None = None) -> None:
        storage = Storage(root, cache)
        layout = "<seq>/images beside <seq>/tracks.npy"
        clips = find_clips(storage, "", beside("images", "tracks.npy"), layout)
        super().__init__("beetles", storage, clips)

    def stored(self, path: str) -> Stored:
        """Positions and visibility of all points."""
        table = self.storage.load(path, np.load)
        return Stored(tracks=table[..., :2], masks={"visible": table[..., 2]})

    def meaning(self, masks: dict[str, np.ndarray]) -> Meaning:
        return Meaning(visible=masks["visible"] > 0)
