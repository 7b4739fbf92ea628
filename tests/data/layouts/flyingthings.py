"""FlyingThings3D's folders, and FlyingThings++'s trajectories beside them."""

from dataclasses import replace
from functools import cache
from pathlib import Path

import numpy as np
import torch
from PIL import Image

from layouts import configured
from layouts.truth import Truth, positions_of
from retracker.data.synthetic.scene import pixel_centres
from retracker.types import VideoSample

FIRST = 6  # the number of the first frame


def write_pfm(path: Path, image: np.ndarray) -> None:
    """A grey (H W) or colour (H W 3) float image; the bottom row comes first."""
    (height, width), kind = image.shape[:2], "PF" if image.ndim == 3 else "Pf"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(f"{kind}\n{width} {height}\n-1.0\n".encode() + image[::-1].astype("<f4").tobytes())


def write_frames(root: Path, truths: list[Truth]) -> None:
    for index, truth in enumerate(truths):
        folder = root / "frames_cleanpass_webp" / "TRAIN" / "A" / f"{index:04d}" / "left"
        folder.mkdir(parents=True)
        for t, frame in enumerate(truth.video):
            image = Image.fromarray(frame.permute(1, 2, 0).numpy())
            image.save(folder / f"{FIRST + t:04d}.webp", lossless=True, method=0)


def write_trajectories(root: Path, truths: list[Truth]) -> None:
    """As PIPs: 8 frames, float16, pixel indices (so the centre of a pixel is a whole number)."""
    write_frames(root, truths)
    for index, truth in enumerate(truths):
        folder = root / "trajs_ad" / "TRAIN" / "A" / f"{index:04d}" / "left"
        folder.mkdir(parents=True)
        tracks = always_visible(truth).tracks[:8].numpy() - 0.5
        np.savez(folder / "trajs_at_0.npz", trajs=tracks.astype(np.float16))


def write_flow(root: Path, truths: list[Truth]) -> None:
    write_frames(root, truths)
    for index, truth in enumerate(truths):
        sequence = f"TRAIN/A/{index:04d}"
        last = len(truth.video) - 1
        for t in range(last + 1):
            number = f"{FIRST + t:04d}"
            # The last frame has flow into the future, too, and the first into the past: it leads nowhere.
            for name, other in (("Future", min(t + 1, last)), ("Past", max(t - 1, 0))):
                path = f"into_{name.lower()}/left/OpticalFlowInto{name}_{number}_L.pfm"
                flow = np.pad(exact_flow(truth, t, other), [(0, 0), (0, 0), (0, 1)])
                write_pfm(root / "optical_flow" / sequence / path, flow)
            write_pfm(root / "object_index" / sequence / "left" / f"{number}.pfm", truth.segment[t].numpy())


def always_visible(truth: Truth) -> Truth:
    """FlyingThings++ keeps only the points that are visible in every frame."""
    kept = truth.visible.all(0)
    return replace(truth, tracks=truth.tracks[:, kept], visible=truth.visible[:, kept])


@cache
def exact_flow(truth: Truth, source: int, target: int) -> np.ndarray:
    """Motion of what each pixel centre shows, also where it is hidden afterwards: H W 2, px."""
    x, y = pixel_centres(truth.scene)
    shape = truth.segment.shape[1:]
    start = torch.stack([x.expand(shape), y.expand(shape)], dim=-1).flatten(0, 1)
    return (positions_of(truth, source, start, target)[0] - start).unflatten(0, shape).float().numpy()


def of_the_chains(truth: Truth, sample: VideoSample) -> Truth:
    """The true course of the points that a reader chained; where it says nothing, nothing is asked."""
    tracks, seen = torch.zeros_like(sample.tracks), torch.zeros_like(sample.visible)
    for frame in sample.queries.frame.unique().tolist():
        born = sample.queries.frame == frame
        for t in range(len(tracks)):
            xy, visible = positions_of(truth, frame, sample.queries.xy[born], t)
            tracks[t, born], seen[t, born] = xy.float(), visible
    return replace(truth, tracks=tracks, visible=torch.where(sample.labelled, seen, sample.visible))


PLUS = configured(
    "flyingthings",
    write_trajectories,
    "trajs_ad/TRAIN/A/0000/left/trajs_at_0.npz",
    tolerance=0.045,  # float16 between 64 and 128 px: half a step of 1/16 px in x and in y
    truth_of=lambda truth, _: always_visible(truth),
)
FLOW = configured(
    "flyingthings_flow",
    write_flow,
    "optical_flow/TRAIN/A/0000/into_past/left/OpticalFlowIntoPast_0009_L.pfm",
    tolerance=0.35,  # 0.05 px for each of up to seven steps: flow bends between the pixels it is known at
    truth_of=of_the_chains,
)
