"""Measure how far an exported graph in onnxruntime is from the network in PyTorch."""

import importlib
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import numpy as np
import torch
from jaxtyping import Float, Int, UInt8
from torch import Tensor

from retracker.export.graph import FrameStep
from retracker.media.resizing import resize
from retracker.media.video import iterate_video
from retracker.stages.dino.settings import EVERY_FRAME
from retracker.stages.tracker import ReTracker
from retracker.tracking.online import OnlineTracker

if TYPE_CHECKING:  # onnxruntime is optional
    from retracker.export.runtime import ExportedTracker

LIMIT = 1e-3  # of one step: for visible positions in pixels, and for confidence
SEED = 2718  # of the rendered clips, and of the points in a video


@dataclass(frozen=True)
class Clip:
    """Frames, and points that are born in some of them."""

    name: str
    video: UInt8[Tensor, "T 3 H W"]
    xy: Float[Tensor, "N 2"]
    birth: Int[Tensor, " N"]  # frame


@dataclass(frozen=True)
class Differences:
    """The largest differences between onnxruntime and PyTorch, over all frames of a clip."""

    visible_px: float
    hidden_px: float
    confidence: float
    within: float  # share of visible positions that differ by less than LIMIT

    @property
    def fine(self) -> bool:
        return self.visible_px < LIMIT and self.confidence < LIMIT


@dataclass(frozen=True)
class ClipCheck:
    """What one clip shows about a graph."""

    name: str
    stepwise: Differences  # both runtimes get PyTorch's state in every frame
    alone: Differences  # each continues from its own state, so rounding errors add up
    seconds: list[tuple[float, float]]  # of PyTorch and of onnxruntime, for each frame


class FrameAnswers(NamedTuple):
    """Both runtimes' predictions for the living points of one frame."""

    xy: np.ndarray  # N 2
    visible: np.ndarray  # N
    confidence: np.ndarray  # N
    exported_xy: np.ndarray
    exported_confidence: np.ndarray


def check_graph(net: ReTracker, graph: Path, clips: Sequence[Clip]) -> list[ClipCheck]:
    """Run ``track.onnx`` and the network that it was exported from on clips of the graph's size."""
    runtime = importlib.import_module("retracker.export.runtime")
    exported = runtime.ExportedTracker(graph, threads=torch.get_num_threads())
    step = FrameStep(net, *(exported.about[key] for key in ("height", "width", "points"))).eval()
    checks = []
    for clip in clips:
        stepwise = step_by_step(step, exported, clip)
        alone, seconds = each_alone(net, exported, clip)
        checks.append(ClipCheck(clip.name, stepwise, alone, seconds))
    return checks


def video_clip(path: Path, height: int, width: int, num_points: int, num_frames: int) -> Clip:
    """The start of a video, with random points that are born in three of its frames."""
    frames = islice(iterate_video(path), num_frames)
    video = torch.stack([resize(frame, (height, width)) for frame in frames])
    generator = torch.Generator().manual_seed(SEED)
    xy = torch.rand(num_points, 2, generator=generator) * torch.tensor([width, height])
    birth = torch.arange(num_points) % 3 * (len(video) // 4)
    return Clip(path.name, video, xy, birth)


def step_by_step(step: FrameStep, exported: ExportedTracker, clip: Clip) -> Differences:
    """The differences if both runtimes start every frame from PyTorch's state."""
    state = list(step.start().values())
    answers = []
    for t, frame in enumerate(clip.video):
        inputs = (frame, clip.xy.contiguous(), clip.birth == t, *state)
        with torch.inference_mode():
            xy, visible, confidence, *state = step(*inputs)
        exported_xy, _, exported_confidence, *_ = exported.answer(*(tensor.numpy() for tensor in inputs))
        alive = (clip.birth <= t).numpy()
        arrays = (xy.numpy(), visible.numpy(), confidence.numpy(), exported_xy, exported_confidence)
        answers.append(FrameAnswers(*(array[alive] for array in arrays)))
    return differences(answers)


def each_alone(
    net: ReTracker, exported: ExportedTracker, clip: Clip
) -> tuple[Differences, list[tuple[float, float]]]:
    """The differences if both trackers run as users run them, and the seconds that each takes per frame."""
    height, width = clip.video.shape[-2:]
    image_size = (height * width) ** 0.5
    online = OnlineTracker(net, image_size, group_size=len(clip.xy), subpixel=False, config=EVERY_FRAME)
    exported.reset()
    answers = []
    seconds = []
    for t, frame in enumerate(clip.video):
        newborn = clip.xy[clip.birth == t].numpy()
        online.add_queries(newborn)
        exported.add_queries(newborn)
        start = time.perf_counter()
        expected = online.step(frame)
        middle = time.perf_counter()
        actual = exported.step(frame.numpy())
        seconds.append((middle - start, time.perf_counter() - middle))
        answers.append(
            FrameAnswers(
                xy=expected.tracks.numpy(),
                visible=expected.visible.numpy(),
                confidence=expected.confidence.numpy(),
                exported_xy=actual.tracks,
                exported_confidence=actual.confidence,
            )
        )
    return differences(answers), seconds


def differences(frames: Sequence[FrameAnswers]) -> Differences:
    """Summarise the answers of all frames."""
    answers = FrameAnswers(*(np.concatenate(arrays) for arrays in zip(*frames, strict=True)))
    distance = np.abs(answers.xy - answers.exported_xy).max(1)
    visible = answers.visible
    return Differences(
        visible_px=float(distance[visible].max(initial=0)),
        hidden_px=float(distance[~visible].max(initial=0)),
        confidence=float(np.abs(answers.confidence - answers.exported_confidence).max(initial=0)),
        within=float((distance[visible] < LIMIT).mean()) if visible.any() else 1.0,
    )
