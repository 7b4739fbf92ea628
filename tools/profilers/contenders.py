"""The trackers of the yardstick, each as a stream that takes frames from the host and answers on the host.

The peers come from a user's copies of their repositories. They have random weights, which are as fast as
released ones, work at their own resolution, and run in float16 on NVIDIA's GPUs.
"""

import importlib
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor, nn

import retracker
from retracker.benchmarks.peer_nets import UNTRAINED, load_predictor
from retracker.devices import autocast
from retracker.shell import compile_model

TAPNEXT = "tapnet.tapnext.tapnext_torch"
TAPNEXT_SIZE = (256, 256)  # of the frames that its released weights take
WEIGHT_SPREAD = 0.02  # the usual standard deviation of a transformer's initial weights

type Frames = UInt8[Tensor, "T B 3 H W"]
type Points = Float[Tensor, "B N 2"]


@dataclass(frozen=True)
class Stream:
    """A tracker at work on a batch of videos."""

    feed: Callable[[Frames], object]  # returns once positions and visibility are on the host
    chunk_size: int | None = 1  # the frames that it takes at once; None: a whole clip


type Start = Callable[[Points, torch.device], Stream]  # the points are those of the first frames


def start_retracker(
    make_net: Callable[[], nn.Module], xy: Points, device: torch.device, *, precision: str, compiled: bool
) -> Stream:
    """ReTracker with its usual settings, frame by frame."""
    net = make_net().to(device)
    if compiled:
        compile_model(net)
    batch = retracker.BatchTracker(net, len(xy)) if len(xy) > 1 else None
    trackers = [retracker.OnlineTracker(net)] if batch is None else batch.trackers
    for tracker, points in zip(trackers, xy, strict=True):
        tracker.add_queries(points)

    def feed(frames: Frames) -> object:
        with autocast(device, precision, "--precision"):
            answers = [trackers[0].step(frames[0, 0])] if batch is None else batch.step(frames[0])
        for answer in answers:
            if isinstance(answer, Exception):  # a batch goes on without that video, and would seem fast
                raise answer
        return answers

    return Stream(feed)


def check_copy(folder: Path, repository: str, *files: str) -> None:
    """Raise ValueError if a folder lacks one of these files of a repository."""
    for name in files:
        if not (folder / name).is_file():
            raise ValueError(f"{folder}: expected a copy of {repository}, found no {name}")


def start_cotracker_online(folder: Path, xy: Points, device: torch.device) -> Stream:
    """CoTracker3's online predictor: each window is the last two chunks."""
    predictor = cotracker_predictor("cotracker3_online", folder, device)
    previous = None

    @as_peer(device)
    def feed(frames: Frames) -> object:
        nonlocal previous
        earlier, previous = previous, upload(frames, device)
        if earlier is None:
            return predictor(previous, is_first_step=True, queries=queries_of(xy, device))
        window = torch.cat([earlier, previous], dim=1)
        return [answer[:, -window.shape[1] :].cpu() for answer in predictor(window)]  # the others are final

    return Stream(feed, predictor.step)


def start_cotracker_offline(folder: Path, xy: Points, device: torch.device) -> Stream:
    """CoTracker3's offline predictor, which starts anew with each clip."""
    predictor = cotracker_predictor("cotracker3_offline", folder, device)

    @as_peer(device)
    def feed(frames: Frames) -> object:
        # Beside queries, a grid size only keeps it from adding support points.
        answers = predictor(upload(frames, device), queries=queries_of(xy, device), grid_size=1)
        return [answer.cpu() for answer in answers]

    return Stream(feed, chunk_size=None)


def cotracker_predictor(name: str, folder: Path, device: torch.device) -> Any:
    """A predictor that also takes several videos."""
    predictor = load_predictor(name, str(folder), "local", UNTRAINED).to(device).eval()
    # With several videos, its view of the initial positions fails unless they are a copy. It makes one of
    # queries that are not float32; their rounding does not change the work.
    forward = predictor.model.forward
    predictor.model.forward = lambda queries, **others: forward(queries=queries.half(), **others)
    return predictor


def start_tapnext(folder: Path, xy: Points, device: torch.device) -> Stream:
    """TAPNext-B, frame by frame. On NVIDIA's GPUs it is compiled, as in its authors' benchmark notebook."""
    sys.path.insert(0, str(folder))
    model = importlib.import_module(TAPNEXT).TAPNext(image_size=TAPNEXT_SIZE).eval()
    for parameter in model.parameters():  # it leaves many uninitialised
        nn.init.normal_(parameter, std=WEIGHT_SPREAD)
    model.to(device)
    forward = torch.compile(model.half().forward) if device.type == "cuda" else model.forward
    state = None

    @as_peer(device)
    def feed(frames: Frames) -> object:
        nonlocal state
        small = F.interpolate(upload(frames, device)[:, 0], TAPNEXT_SIZE, mode="bilinear")
        video = rearrange(small / 127.5 - 1, "b c h w -> b 1 h w c")
        if state is None:  # it is not timed, so it need not be compiled
            yx = xy.flip(-1) * torch.tensor(TAPNEXT_SIZE) / torch.tensor(frames.shape[-2:])
            tracks, _, visible, state = model(video=video, query_points=queries_of(yx, device))
        else:
            tracks, _, visible, state = forward(video=video, state=state)
        return tracks.cpu(), visible.cpu()

    return Stream(feed)


@contextmanager
def as_peer(device: torch.device) -> Iterator[None]:
    """No gradients, and half precision where it is faster."""
    with torch.no_grad(), torch.autocast("cuda", torch.float16, enabled=device.type == "cuda"):
        yield


def upload(frames: Frames, device: torch.device) -> Float[Tensor, "B T 3 H W"]:
    """Frames travel as bytes, and are converted on the device."""
    return frames.to(device).transpose(0, 1).contiguous().float()


def queries_of(points: Points, device: torch.device) -> Float[Tensor, "B N 3"]:
    """The points behind the number of their frame, which is 0."""
    return F.pad(points, (1, 0)).to(device)
