"""python tools/train_verifier.py START OUT.safetensors: a net with a verifier that has learnt its mistakes.

Tracks rendered clips of a seed of their own, and trains retracker/models/verifier.py on what the tracker,
the patches and the motion layers said. The tracker's weights stay as they are.
"""

import argparse
import sys
from collections.abc import Iterator
from dataclasses import dataclass

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from rich.progress import track as progress
from torch import Tensor

from retracker.benchmarks.tracking import METRIC_SIZE, queries_txy
from retracker.checkpoint import build_net, load, save_safetensors, tracker_tensors
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.sprites import Sprites
from retracker.models.tracker import ReTracker
from retracker.models.verifier import Evidence, Verifier
from retracker.tracking.checks import check_tracker
from retracker.tracking.groups import GROUP_SIZE
from retracker.tracking.video import track
from retracker.types import TensorStruct, VideoSample

SEED = 27182818  # far from any training run's
NUM_FRAMES = 40
PARTS = {  # the verifier, and what it needs
    "verifier": {"_target_": "retracker.models.verifier.Verifier", "dim": 48},
    "follow_patches": True,
    "motion_layers": True,
}
BATCH_SIZE, LEARNING_RATE, WEIGHT_DECAY = 128, 5e-3, 0.05
CORRECT, PRECISE = 8.0, 0.1  # px at 256 x 256: as for confidence; scale of the loss of positions


@dataclass(frozen=True, kw_only=True)
class LabelledEvidence(TensorStruct):
    """Tracks that each begin in the frame after their query."""

    evidence: Evidence
    xy: Float[Tensor, "T N 2"]  # true, in parts of the frame's width and height
    visible: Bool[Tensor, "T N"]
    valid: Bool[Tensor, "T N"]  # not beyond the clip's end


def main(argv: list[str] | None = None) -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("start", help="a .ckpt or .safetensors file, or a packaged name")
    parser.add_argument("out", help="a .safetensors file")
    parser.add_argument("--clips", type=int, default=200, help="about 15 s each on one core (%(default)s)")
    parser.add_argument("--steps", type=int, default=2000, help="of training (%(default)s)")
    parser.add_argument("--textures", help="a folder of images or videos; else scikit-image's photographs")
    parser.add_argument("--half", action="store_true", help="write float16")
    try:
        run(parser.parse_args(argv))
    except (ValueError, OSError) as error:
        sys.stderr.write(f"train_verifier: {error}\n")
        return 2
    return 0


def run(arguments: argparse.Namespace) -> None:
    if not arguments.out.endswith(".safetensors"):
        raise ValueError(f"{arguments.out}: expected a name that ends in .safetensors")
    if min(arguments.clips, arguments.steps) < 1:
        raise ValueError(f"--clips, --steps: expected 1 or more, got {arguments.clips}, {arguments.steps}")
    start = check_tracker(load(arguments.start), arguments.start)
    torch.manual_seed(SEED)
    net = build_net(start.config | PARTS).eval()
    net.load_state_dict(tracker_tensors(start), strict=False)
    clips = progress(render(arguments.clips, arguments.textures), "tracking", total=arguments.clips)
    first, *others = (record(net, clip) for clip in clips)
    train(net.verifier, first.map(lambda *parts: torch.cat(parts, dim=1), *others), arguments.steps)
    save_safetensors(net, start.config | PARTS, arguments.out, half=arguments.half)


def render(count: int, textures: str | None) -> Iterator[VideoSample]:
    """Rooms and sprites in turn; the last tenth are easy, and have mostly static cameras."""
    shared = {"length": count, "num_frames": NUM_FRAMES, "num_points": GROUP_SIZE, "seed": SEED}
    hard, mixed = (Synthetic(difficulty=name, size=256, **shared) for name in ("hard", "train"))
    easy = Synthetic(difficulty="easy", size=256, locked=0.7, **shared)
    small = Sprites(textures, size=256, pace=[0.3, 2.0], **shared)
    large = Sprites(textures, size=480, pace=[0.3, 1.5], **shared)
    turns = hard, small, large, hard, mixed, small, large
    return ((turns[i % len(turns)] if i < 0.9 * count else easy)[i] for i in range(count))


def record(net: ReTracker, clip: VideoSample) -> LabelledEvidence:
    """What the verifier is given while a clip of at most one group of points is tracked."""
    frames: list[Evidence] = []
    with net.verifier.register_forward_pre_hook(lambda _, inputs: frames.append(inputs[0])):
        track(net, clip.video, queries_txy(clip))
    evidence = frames[0].map(lambda *parts: torch.cat(parts), *frames[1:])
    births, points = clip.queries.frame.sort(stable=True)  # the order in which they take the slots
    length, _, height, width = clip.video.shape
    times = births + torch.arange(1, length)[:, None]
    t = times.clamp(max=length - 1)
    return LabelledEvidence(
        evidence=evidence.map(lambda x: x[t - births[0] - 1, torch.arange(len(points))]),
        xy=clip.tracks[t, points] / torch.tensor([width, height]),
        visible=clip.visible[t, points],
        valid=times < length,
    )


def loss(verifier: Verifier, batch: LabelledEvidence) -> Float[Tensor, ""]:
    xy, probability, _ = verifier(batch.evidence)
    error = METRIC_SIZE * (xy / batch.evidence.extent - batch.xy).norm(dim=-1)
    correct = (batch.visible & (error < CORRECT)).float()
    entropy = F.binary_cross_entropy(probability, correct, reduction="none")
    return (entropy + correct * (error / PRECISE).log1p())[batch.valid].mean()


def train(verifier: Verifier, data: LabelledEvidence, steps: int) -> None:
    weights = list(verifier.requires_grad_().parameters())
    optimizer = torch.optim.AdamW(weights, LEARNING_RATE, weight_decay=WEIGHT_DECAY)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, steps)
    for points in progress(torch.randint(data.valid.shape[1], (steps, BATCH_SIZE)), "training"):
        optimizer.zero_grad()
        loss(verifier, data.map(lambda x, points=points: x[:, points])).backward()
        torch.nn.utils.clip_grad_norm_(weights, 1.0)
        optimizer.step()
        schedule.step()


if __name__ == "__main__":
    sys.exit(main())
