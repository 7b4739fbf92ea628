"""A wall of photographs under zoom and roll: exact truth for large changes of scale and angle."""

from collections.abc import Callable
from types import MappingProxyType

import cv2
import numpy as np
import torch
from jaxtyping import Float32, Float64
from torch import Tensor

from retracker.benchmarks.photo_homographies import render_view
from retracker.benchmarks.protocol import Column, Scores, Tracked
from retracker.benchmarks.tracking import AJ, DELTA, OA, TrackBenchmark, tapvid_protocol
from retracker.data.warped_images import Photographs
from retracker.geometry.homography import affine, transform, turned
from retracker.media.image import as_video
from retracker.types import VideoSample

SIZE = (384, 512)  # height and width of the frames
NUM_FRAMES, QUICK_FRAMES, NUM_POINTS = 100, 25, 64
PHOTO = 640  # px, side of a photograph on the wall; a frame at scale 1 shows about one
CORNER_QUALITY, CORNER_DISTANCE = 0.02, 12  # of Shi-Tomasi corners; elsewhere positions are ambiguous
MARGIN = 16  # px: points this near to the border of the last frame are left out
NEAR = 2.0  # px
# From the time in [0, 1] to scale and angle (radians).
MOTIONS: MappingProxyType[str, Callable[[float], tuple[float, float]]] = MappingProxyType(
    {
        "zoom_in": lambda t: (3.0**t, 0.0),
        "zoom_out": lambda t: (0.3**t, 0.0),
        "roll": lambda t: (1.0, 2 * np.pi * t),
    }
)
END = Column(heading="<2 px at the end", metric="pts_within_2_at_end")


class ZoomAndRoll(TrackBenchmark):
    """Each motion over ``clips`` different places of the wall; ``quick``: the start of one."""

    headline = (END, AJ, DELTA, OA)
    ranked_by = END.metric

    def __init__(self, name: str, clips: int, *, quick: bool) -> None:
        photographs = len(Photographs(held_out=True))
        if not 1 <= clips <= photographs:
            raise ValueError(f"{name}: expected 1 to {photographs} clips of each motion, got {clips}")
        self.name, self.title = name, f"{name}, first frames" if quick else name
        self.times = np.linspace(0, 1, NUM_FRAMES)[: QUICK_FRAMES if quick else None]
        self.columns = (END, *super().columns)
        self.clips = [(motion, clip) for motion in MOTIONS for clip in range(1 if quick else clips)]
        self.items = [f"{motion}/{clip}" for motion, clip in self.clips]
        self.groups = [motion for motion, _ in self.clips]
        self.protocol = {
            **tapvid_protocol(self.query_mode),
            "queries": f"up to {NUM_POINTS} corners of frame 0 that the last frame shows",
            "input": f"{len(self.times)} frames of {SIZE[1]} x {SIZE[0]} px",
            "motions": f"zoom x1 to x3, zoom x1 to x0.3, a full turn, in {NUM_FRAMES} frames",
        }

    def read(self, index: int) -> VideoSample:
        motion, clip = self.clips[index]
        wall = photo_wall(clip)
        views = torch.stack([_view(*MOTIONS[motion](t), wall) for t in self.times])
        frames = [
            render_view(wall, view, SIZE, finer=2).round().clip(0, 255).astype(np.uint8) for view in views
        ]
        from_first = torch.linalg.inv(views) @ views[0]
        grey = cv2.cvtColor(frames[0], cv2.COLOR_RGB2GRAY)
        corners = cv2.goodFeaturesToTrack(grey, 0, CORNER_QUALITY, CORNER_DISTANCE)[:, 0] + 0.5
        tracks, _ = transform(from_first, torch.from_numpy(corners).double())  # T N 2
        limit = torch.tensor([SIZE[1], SIZE[0]])
        kept = ((tracks[-1] >= MARGIN) & (tracks[-1] <= limit - MARGIN)).all(-1).nonzero()[:, 0][:NUM_POINTS]
        tracks = tracks[:, kept].float()
        visible = ((tracks >= 0) & (tracks < limit)).all(-1).numpy()
        return self.first_frame_clip(index, as_video(frames), tracks, visible=visible)

    def score(self, item: VideoSample, answer: Tracked) -> Scores:
        error = (answer.tracks[-1] - item.tracks[-1]).norm(dim=-1)
        return {**super().score(item, answer), END.metric: float((error < NEAR).float().mean())}


def photo_wall(first: int) -> Float32[np.ndarray, "H W 3"]:
    """Five by five held-out photographs side by side, the ``first`` one in the middle."""
    photographs, steps = Photographs(held_out=True), range(-2, 3)
    squares = [
        cv2.resize(photographs.read(i), (PHOTO, PHOTO), interpolation=cv2.INTER_AREA)
        for i in range(len(photographs))
    ]
    # Each row is shifted by two, so that no photograph has itself as a neighbour.
    rows = [[squares[(first + column + 2 * row) % len(squares)] for column in steps] for row in steps]
    return np.concatenate([np.concatenate(row, axis=1) for row in rows]).astype(np.float32)


def _view(scale: float, angle: float, wall: np.ndarray) -> Float64[Tensor, "3 3"]:
    """From raster px of a frame to those of the wall, whose middle stays in the frame's."""
    middle = torch.tensor([SIZE[1], SIZE[0]], dtype=torch.float64) / 2
    centre = torch.tensor([wall.shape[1], wall.shape[0]], dtype=torch.float64) / 2
    one = torch.ones(2, dtype=torch.float64)
    return affine(turned(torch.tensor(angle, dtype=torch.float64), one / scale), middle, centre)
