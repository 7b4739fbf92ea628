"""Fixed 3-D scenes that no training draws, scored like TAP-Vid. It needs no files."""

from retracker.benchmarks.tracking import TrackBenchmark, tapvid_protocol
from retracker.data.scenes.clips import Scenes
from retracker.types import VideoSample

SIZE = 256
NUM_FRAMES, NUM_POINTS = 24, 64
QUICK_CLIPS = 2  # of each group
GAP_SHARES = {"unbroken": 0.0, "gap": 1.0}  # the groups


class ScenesVal(TrackBenchmark):
    """So many ``clips`` without a gap in time, and as many with one; ``quick``: a few."""

    def __init__(self, name: str, clips: int, *, quick: bool) -> None:
        if clips < 1:
            raise ValueError(f"{name}: expected at least one clip, got {clips}")
        self.datasets = {
            group: Scenes(None, clips, NUM_FRAMES, NUM_POINTS, SIZE, [0.7, 1.5], seed, share, held_out=True)
            for seed, (group, share) in enumerate(GAP_SHARES.items(), 1)  # a training validates on seed 0
        }
        self.clips = [
            (group, n) for group in GAP_SHARES for n in range(clips)[: QUICK_CLIPS if quick else None]
        ]
        self.name, self.title = name, f"{name}, first few clips" if quick else name
        self.items = [f"{group}/{number}" for group, number in self.clips]
        self.groups = [group for group, _ in self.clips]
        self.protocol = {
            **tapvid_protocol(self.query_mode),
            "queries": "each point in a frame in which it is visible",
            "input": f"{NUM_FRAMES} frames of {SIZE} x {SIZE}",
            "clips": len(self.clips),
        }

    def read(self, index: int) -> VideoSample:
        group, number = self.clips[index]
        return self.datasets[group][number]
