"""Rendered swarms, balls, animals and walkers, scored like users' own videos. It needs no files."""

from collections.abc import Sequence
from typing import Any

from retracker.benchmarks.watched import RULES, Frames, LabelledVideo, WatchedBenchmark
from retracker.data.arena import Arena
from retracker.media.sources import FrameArray

SIZE = 256
NUM_POINTS = 48
NUM_FRAMES, QUICK_FRAMES = 48, 12
TOLERANCE = 4.0  # pixels: about half the distance between two paws, or between two bodies that touch


class ArenaVal(WatchedBenchmark):
    """So many ``clips`` of each of the ``kinds``, which no training draws; ``quick``: the start of one."""

    def __init__(self, name: str, kinds: Sequence[str], clips: int, *, quick: bool) -> None:
        if clips < 1 or not kinds:
            raise ValueError(
                f"{name}: expected at least one kind and one clip, got {list(kinds)} and {clips}"
            )
        num_frames = QUICK_FRAMES if quick else NUM_FRAMES
        # A dataset for each kind, so that a clip stays the same whichever others are chosen.
        self.datasets = {
            kind: Arena(None, clips, num_frames, NUM_POINTS, SIZE, [1.0, 1.0], 0, [kind], held_out=True)
            for kind in kinds
        }
        self.clips = [(kind, clip) for kind in self.datasets for clip in range(1 if quick else clips)]
        self.name = name
        self.title = f"{name}{', first frames' if quick else ''}: percent of the visible positions"
        self.items = [f"{kind}/{clip}" for kind, clip in self.clips]
        self.groups = [kind for kind, _ in self.clips]
        self.protocol = {
            **RULES,
            "input": f"{num_frames} frames of {SIZE} x {SIZE}",
            "tolerance_px": TOLERANCE,
        }

    def read(self, index: int) -> LabelledVideo:
        kind, number = self.clips[index]
        clip = self.datasets[kind][number]
        num_frames, channels, height, width = clip.video.shape
        video = Frames(FrameArray(clip.video), (num_frames, channels, height, width))
        fields: dict[str, Any] = vars(clip) | {"video": video}
        return LabelledVideo(**fields, tolerance=TOLERANCE, weight=1.0)
