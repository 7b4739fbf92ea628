"""python tools/export.py [--ckpt tiny] [--height 256 --width 256] [--points 64] --out DIR: a graph for ONNX.

Writes track.onnx, track.pt2 (torch.export) and track.json: one frame and a state go in, answers and the next
state come out. Needs the packages onnx, onnxscript and onnxruntime.

Then checks the graph in onnxruntime on rendered clips with points born late, and --video if given. "a step":
given the very same state, how far are its answers from PyTorch's? This must be below 1e-3, in px for visible
points and of confidence for all, else the exit code is 1. "alone": each goes on from its own state for the
whole clip. There rounding adds up, most where nobody knows where a hidden point is: that is only told.
"""

import argparse
import json
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, fields, replace
from importlib.metadata import PackageNotFoundError, version
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from rich.console import Console
from rich.table import Table
from torch import Tensor, nn

from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import exit_code, load_model
from retracker.data.datasets.synthetic import render_one
from retracker.data.synthetic import ClipSettings
from retracker.data.synthetic.seeds import training_seed
from retracker.media.files import replacing
from retracker.media.resizing import resize
from retracker.media.video import iterate_video
from retracker.models.tracker import ReTracker
from retracker.tracking.online import OnlineTracker
from retracker.tracking.snapshot import digest
from retracker.types import TensorStruct, TrackState

try:
    from retracker.export.runtime import ExportedTracker
except ModuleNotFoundError as error:  # onnxruntime is an option
    ExportedTracker, MISSING = None, error.name

FORMAT = 1  # of the graph's inputs and outputs, and of track.json
INPUTS = ("frame", "xy", "born")  # then the state, as "state_<field>"
OUTPUTS = ("tracks", "visible", "confidence")  # then the next state, as "next_<field>"
MOST_INSIDE = 2**30  # bytes of weights that are kept in the .onnx file itself, which may not exceed 2 GiB
LIMIT = 1e-3  # px of visible points, and of confidence
SEED = 2718  # of the rendered clips
GROUPS = ("easy", "medium", "hard")


@dataclass(frozen=True)
class Clip:
    """Frames and points that are born in some of them."""

    name: str
    video: Tensor  # T 3 H W uint8
    xy: Tensor  # N 2
    birth: Tensor  # N


@dataclass(frozen=True)
class Differences:
    """Between onnxruntime and PyTorch, over all frames of a clip."""

    visible_px: float  # the largest
    hidden_px: float
    confidence: float
    within: float  # share of visible answers that differ by less than the limit

    @property
    def fine(self) -> bool:
        return self.visible_px < LIMIT and self.confidence < LIMIT


class FrameStep(nn.Module):
    """One frame for a fixed number of slots, as a function of plain tensors without a batch axis.

    A slot that is ``born`` starts at ``xy`` and forgets its past. The state of free slots is all zeros.
    """

    def __init__(self, net: ReTracker, height: int, width: int, points: int) -> None:
        super().__init__()
        self.net: ReTracker = net
        self.height, self.width, self.points = height, width, points
        with torch.no_grad():
            features = net.encode(self.example()[0][None])
            self._empty = net.empty_state(features, torch.zeros(1, points, 2)).map(torch.zeros_like)

    def forward(
        self,
        frame: UInt8[Tensor, "3 H W"],
        xy: Float[Tensor, "N 2"],
        born: Bool[Tensor, " N"],
        *state: Tensor,
    ) -> tuple[Tensor, ...]:
        """Positions (px), visible and confidence of all slots, then the state for the next frame.

        Those of free slots mean nothing.
        """
        features = self.net.encode(frame[None])
        xy, born, values = xy[None], born[None], iter(state)
        before = self._empty.map(lambda _: next(values)[None])  # in the order of ``named``
        fresh = replace(self.net.empty_state(features, xy), alive=torch.ones_like(born))

        def choose(new: Tensor, old: Tensor) -> Tensor:
            """As ``types.where``, but onnxruntime cannot choose between truth values."""
            mask = born.reshape(*born.shape, *[1] * (new.ndim - born.ndim))
            return (mask & new) | (~mask & old) if new.dtype == torch.bool else torch.where(mask, new, old)

        found, after = self.net.follow(features, fresh.map(choose, before), xy, born, None, None)
        return tuple(x[0] for x in (found.xy, found.visible, found.confidence, *named(after).values()))

    def example(self) -> tuple[Tensor, ...]:
        """A frame and births to trace with."""
        generator = torch.Generator().manual_seed(0)
        frame = torch.randint(0, 256, (3, self.height, self.width), dtype=torch.uint8, generator=generator)
        xy = torch.rand(self.points, 2, generator=generator) * torch.tensor([self.width, self.height])
        return frame, xy, torch.ones(self.points, dtype=torch.bool)

    def start(self) -> dict[str, Tensor]:
        """The state before the first frame, by name."""
        return {name: x[0].clone() for name, x in named(self._empty).items()}


def main(argv: list[str] | None = None) -> int:
    """Export, check, print; returns the exit code."""
    parser = OneLineParser(prog="export", description=__doc__)
    parser.add_argument("--ckpt", default="tiny", help="a packaged name or a .ckpt or .safetensors file")
    parser.add_argument("--height", type=int, default=256, help="of the frames, px")
    parser.add_argument("--width", type=int, default=256)
    parser.add_argument("--points", type=int, default=64, help="slots for points; free ones cost as much")
    parser.add_argument("--out", type=Path, required=True, help="folder for what is written")
    parser.add_argument(
        "--frames", type=int, default=24, help="of each clip that is checked; 0: do not check"
    )
    parser.add_argument("--video", type=Path, help="check on a video, too")
    arguments = parser.parse_args(argv)
    return exit_code("export", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> int:
    if ExportedTracker is None:
        raise ValueError(f"needs a package: pip install {MISSING} (also onnx and onnxscript)")
    height, width, points = arguments.height, arguments.width, arguments.points
    check(height, width, points)
    clips = list(clips_of(arguments)) if arguments.frames else []  # before minutes of work: may be refused
    net = load_model(arguments.ckpt, "cpu")
    about = export(net, arguments.out, height, width, points)
    console = Console()
    console.print(f"{arguments.out}: frames of {width} x {height} px, {points} points")
    console.print(f"weights {about['weights'][:16]}, torch {about['versions']['torch']}")
    return compare(net, arguments, clips, console) if clips else 0


def clips_of(arguments: argparse.Namespace) -> Iterator[Clip]:
    """Rendered clips of each difficulty, and the start of a video."""
    size, points = (arguments.height, arguments.width), arguments.points
    for index, group in enumerate(GROUPS):
        settings = ClipSettings(
            difficulty=group, num_frames=arguments.frames, num_points=points, height=size[0], width=size[1]
        )
        sample = render_one(training_seed(SEED, index), settings)
        yield Clip(group, sample.video, sample.queries.xy, sample.queries.frame)
    if arguments.video:
        video = torch.stack(
            [resize(x, size) for x in islice(iterate_video(arguments.video), arguments.frames)]
        )
        rng = torch.Generator().manual_seed(SEED)
        xy = torch.rand(points, 2, generator=rng) * torch.tensor(size[::-1])
        birth = torch.arange(points) % 3 * (len(video) // 4)
        yield Clip(arguments.video.name, video, xy, birth)


def compare(net: nn.Module, arguments: argparse.Namespace, clips: list[Clip], console: Console) -> int:
    """Print how far onnxruntime is from PyTorch, and how quick; 1 if it is too far."""
    step = FrameStep(net, arguments.height, arguments.width, arguments.points).eval()
    graph = arguments.out / "track.onnx"
    exported = ExportedTracker(graph, threads=torch.get_num_threads())
    columns = ("a step:\nvisible px", "\nhidden px", "\nconfidence", "alone:\nvisible px", f"\n< {LIMIT:g}")
    table = Table("\nclip", *columns, "\nhidden px")
    fine, times = True, []
    for clip in clips:
        stepwise = step_by_step(step, exported, clip)
        alone, seconds = each_alone(net, exported, clip)
        times += seconds
        fine &= stepwise.fine
        numbers = (stepwise.visible_px, stepwise.hidden_px, stepwise.confidence, alone.visible_px)
        table.add_row(
            clip.name, *(f"{x:.1e}" for x in numbers), f"{alone.within:.2%}", f"{alone.hidden_px:.1e}"
        )
    console.print(table)
    eager, other = 1000 * np.median(times, axis=0)
    console.print(
        f"ms per frame, one after the other: PyTorch {eager:.1f}, onnxruntime {other:.1f} (medians)"
    )
    console.print("checked: equal" if fine else f"NOT EQUAL: a step differs by {LIMIT:g} or more")
    return 0 if fine else 1


def step_by_step(step: FrameStep, exported: ExportedTracker, clip: Clip) -> Differences:
    """Every frame from PyTorch's own state."""
    state, found = list(step.start().values()), []
    for t, frame in enumerate(clip.video):
        inputs = (frame, clip.xy.contiguous(), clip.birth == t, *state)
        with torch.inference_mode():
            xy, visible, confidence, *state = step(*inputs)
        answers = exported.answer(*(x.numpy() for x in inputs))
        alive = (clip.birth <= t).numpy()
        found.append([x[alive] for x in (xy.numpy(), visible.numpy(), confidence.numpy(), *answers[:3:2])])
    return differences(found)


def each_alone(
    net: nn.Module, exported: ExportedTracker, clip: Clip
) -> tuple[Differences, list[tuple[float, float]]]:
    """Whole clips by both trackers as they are used, and the seconds that each took for each frame."""
    area = clip.video.shape[-2] * clip.video.shape[-1]
    eager = OnlineTracker(net, image_size=area**0.5, group_size=len(clip.xy), subpixel=False)
    exported.reset()
    found, seconds = [], []
    for t, frame in enumerate(clip.video):
        for tracker in (eager, exported):
            tracker.add_queries(clip.xy[clip.birth == t].numpy())
        start = time.perf_counter()
        ours = eager.step(frame)
        middle = time.perf_counter()
        theirs = exported.step(frame.numpy())
        seconds.append((middle - start, time.perf_counter() - middle))
        mine = (ours.tracks.numpy(), ours.visible.numpy(), ours.confidence.numpy())
        found.append([*mine, theirs.tracks, theirs.confidence])
    return differences(found), seconds


def differences(found: list[list[np.ndarray]]) -> Differences:
    xy, visible, confidence, xy_other, confidence_other = (
        np.concatenate(x) for x in zip(*found, strict=True)
    )
    apart = np.abs(xy - xy_other).max(1)
    return Differences(
        visible_px=apart[visible].max(initial=0),
        hidden_px=apart[~visible].max(initial=0),
        confidence=np.abs(confidence - confidence_other).max(initial=0),
        within=float((apart[visible] < LIMIT).mean()) if visible.any() else 1.0,
    )


def named(state: TrackState) -> dict[str, Tensor]:
    """The tensors of a state, by the path to each: ``memory_keys``, ``templates_0``."""

    def walk(value: Any, path: str) -> Iterator[tuple[str, Tensor]]:
        if isinstance(value, Tensor):
            yield path.removeprefix("_"), value
            return
        struct = isinstance(value, TensorStruct)
        parts = ((f.name, getattr(value, f.name)) for f in fields(value)) if struct else enumerate(value)
        for name, part in parts:
            yield from walk(part, f"{path}_{name}")

    return dict(walk(state, ""))


def export(net: ReTracker, folder: str | Path, height: int, width: int, points: int) -> dict[str, Any]:
    """Write ``track.onnx``, ``track.pt2`` (``torch.export.load``) and ``track.json``, which is returned.

    ``net`` is on the CPU and in eval mode. Raises ValueError for a size that cannot be tracked in.
    """
    check(height, width, points)
    step = FrameStep(net, height, width, points).eval()
    start = step.start()
    inputs = dict(zip(INPUTS, step.example(), strict=True)) | {f"state_{n}": x for n, x in start.items()}
    outputs = [*OUTPUTS, *(f"next_{name}" for name in start)]
    with torch.no_grad():
        program = torch.export.export(step, tuple(inputs.values()), strict=False)
        graph = torch.onnx.export(
            program, dynamo=True, verbose=False, input_names=list(inputs), output_names=outputs
        )
    assert graph is not None  # as it is for other kinds of graphs
    versions = {}
    for package in ("retracker", "torch", "onnx", "onnxscript"):
        try:
            versions[package] = version(package)
        except PackageNotFoundError:
            versions[package] = "not installed"
    about = {
        "format": FORMAT,
        "height": height,
        "width": width,
        "points": points,
        "inputs": [
            {"name": name, "dtype": str(x.dtype).removeprefix("torch."), "shape": list(x.shape)}
            for name, x in inputs.items()
        ],
        "outputs": outputs,
        "state": "all zeros before the first frame; next_<name> becomes state_<name> of the next frame",
        "coordinates": "(x, y) px of the frame; (0, 0) is the upper-left corner of the upper-left pixel",
        "visible_threshold": net.visible_threshold,
        "confidence_scale": net.confidence_scale,
        "confidence_shift": net.confidence_shift,
        "image_size": net.image_size,
        "weights": digest(net),
        "versions": versions,
    }
    folder = Path(folder)
    with replacing(folder / "track.pt2") as path:
        torch.export.save(program, path)
    if sum(x.nbytes for x in net.state_dict().values()) < MOST_INSIDE:
        with replacing(folder / "track.onnx") as path:
            graph.save(path)
    else:
        graph.save(folder / "track.onnx", external_data=True)  # whose name the graph holds
    with replacing(folder / "track.json") as path:
        path.write_text(json.dumps(about, indent=2) + "\n", encoding="utf-8")
    return about


def check(height: int, width: int, points: int) -> None:
    """Raise ValueError unless frames of this size and so many points can be tracked."""
    for name, value, least in (("height", height, 32), ("width", width, 32), ("points", points, 1)):
        if value < least:
            raise ValueError(f"{name}: expected at least {least}, got {value}")


if __name__ == "__main__":
    sys.exit(main())
