"""python tools/distil_tracker.py START OUT.safetensors: a faster net that tracks as START does.

The student has fewer refinement iterations, and its attention sees a smaller map. It follows points through
real films and rendered clips, and learns in each frame what the teacher would have found from the same place
(DAgger, Ross et al. 2011); where true positions are known, it learns those. Its backbone stays as it is.
"""

import argparse
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import count, islice
from pathlib import Path

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, UInt8
from rich.progress import track as progress
from torch import Tensor

from retracker.checkpoint import build_net, load, save_safetensors
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.sprites import Sprites
from retracker.geometry.coords import rescale
from retracker.inference.frames import check_tracker, resize
from retracker.inference.tracking import OnlineTracker
from retracker.media.sources import videos_in
from retracker.media.video import iterate_video
from retracker.models.tracker import ReTracker, visible_probability
from retracker.training.optimisation import onecycle
from retracker.training.soap import SOAP
from retracker.types import Estimate, FramePrediction, Queries

SEED = 16180339  # far from any training run's
NUM_POINTS, NUM_FRAMES = 80, 20
STREAMS, FRAMES_PER_STEP = 12, 4  # clips that take turns, so that steps do not repeat each other
SIZES = (320, 384, 384)  # px, working sizes
CUT_SHARE = 0.3  # of the clips: those that end in an unrelated frame
SAVE_EVERY = 100  # steps
PRECISE = 0.5  # px: scale of the loss of positions
HIDDEN_WEIGHT = 0.1  # of positions that the teacher is not sure of


@dataclass(frozen=True)
class Clip:
    """Frames and queries, px; of a rendered clip also the true tracks."""

    video: UInt8[Tensor, "T 3 H W"]
    queries: Queries
    tracks: Float[Tensor, "T N 2"] | None = None
    visible: Bool[Tensor, "T N"] | None = None


def main(argv: list[str] | None = None) -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("start", help="a .ckpt or .safetensors file, or a packaged name")
    parser.add_argument("out", help="a .safetensors file")
    parser.add_argument("--student", help="weights to go on from, e.g. with a distilled backbone (START)")
    parser.add_argument("--films", help="a folder of videos; without it, rendered clips alone")
    parser.add_argument("--iterations", type=int, nargs="+", default=[1, 2, 1], help="coarse to fine")
    parser.add_argument("--pool", type=int, default=3, help="cells a side, for attention (%(default)s)")
    parser.add_argument("--steps", type=int, default=2600, help="of about 1.4 s on one core (%(default)s)")
    parser.add_argument("--lr", type=float, default=1.5e-4, help="peak learning rate (%(default)s)")
    parser.add_argument("--seed", type=int, default=SEED, help="another one, to go on with other clips")
    parser.add_argument("--half", action="store_true", help="write float16")
    try:
        run(parser.parse_args(argv))
    except (ValueError, OSError) as error:
        sys.stderr.write(f"distil_tracker: {error}\n")
        return 2
    return 0


def run(arguments: argparse.Namespace) -> None:
    if not arguments.out.endswith(".safetensors"):
        raise ValueError(f"{arguments.out}: expected a name that ends in .safetensors")
    if min(arguments.steps, arguments.pool) < 1:
        raise ValueError(f"--steps, --pool: expected 1 or more, got {arguments.steps}, {arguments.pool}")
    teacher = check_tracker(load(arguments.start), arguments.start).requires_grad_(requires_grad=False)
    start = check_tracker(load(arguments.student), arguments.student) if arguments.student else teacher
    config = start.config | {
        "coarse": start.config["coarse"] | {"pool": arguments.pool, "pooled_context": True},
        "refiner": start.config["refiner"] | {"iterations": arguments.iterations},
    }
    student = check_tracker(build_net(config)).eval()
    student.load_state_dict(start.state_dict())
    weights = [*student.coarse.parameters(), *student.refiner.parameters()]
    optimizer = SOAP(weights, lr=arguments.lr, betas=(0.95, 0.99), weight_decay=0.0, refresh=25)
    schedule = onecycle(optimizer, arguments.steps, warmup_share=0.02, final=0.0)
    rng = np.random.default_rng(arguments.seed)
    clips = draw_clips(arguments.films, arguments.seed, rng)
    streams = [
        (loss for clip in clips for loss in follow(student, teacher, clip, int(rng.choice(SIZES))))
        for _ in range(STREAMS)
    ]
    losses = (next(streams[turn % STREAMS]) for turn in count())
    for step in progress(range(1, arguments.steps + 1), "distilling"):
        optimizer.zero_grad()
        for loss in islice(losses, FRAMES_PER_STEP):
            loss.backward()
        if not torch.nn.utils.clip_grad_norm_(weights, 1.0).isfinite():
            raise ValueError(f"step {step}: the gradients are not finite; try a lower --lr")
        optimizer.step()
        schedule.step()
        if step % SAVE_EVERY == 0 or step == arguments.steps:
            save_safetensors(student, config, arguments.out, half=arguments.half)


def draw_clips(folder: str | None, seed: int, rng: np.random.Generator) -> Iterator[Clip]:
    """Without end: films, sprites, rooms, and pairs of views that are far apart."""
    films = videos_in(folder) if folder else []
    if folder and not films:
        raise ValueError(f"{folder}: holds no video")
    shared = {"length": 2**30, "num_points": NUM_POINTS, "seed": seed}
    sprites = Sprites(folder, num_frames=NUM_FRAMES, size=480, pace=[0.4, 2.5], **shared)
    rooms = Synthetic(difficulty="hard", num_frames=NUM_FRAMES, size=256, **shared)
    pairs = Sprites(folder, num_frames=2, size=320, pace=[6.0, 25.0], **shared)
    views = Synthetic(difficulty="hard", num_frames=2, size=256, frame_stride=12.0, **shared)
    rendered = (sprites,) * 4 + (rooms,) * 2 + (pairs,) * 7 + (views,) * 4
    other = None
    for index in count():
        if films and rng.random() < 0.2:
            clip = film_clip(films[rng.integers(len(films))], rng)
        else:
            sample = rendered[rng.integers(len(rendered))][index]
            clip = Clip(sample.video, sample.queries, sample.tracks, sample.visible)
        yield with_cut(clip, other) if other is not None and rng.random() < CUT_SHARE else clip
        other = clip.video[0]


def with_cut(clip: Clip, frame: UInt8[Tensor, "3 h w"]) -> Clip:
    """The clip, then an unrelated frame, in which none of its points is visible."""
    video = torch.cat([clip.video, resize(frame, (clip.video.shape[-2], clip.video.shape[-1]))[None]])
    if clip.tracks is None or clip.visible is None:
        return replace(clip, video=video)
    tracks, visible = torch.cat([clip.tracks, clip.tracks[-1:]]), F.pad(clip.visible, (0, 0, 0, 1))
    return Clip(video, clip.queries, tracks, visible)


def film_clip(path: Path, rng: np.random.Generator) -> Clip:
    """Frames at a random pace, forward or backward, maybe mirrored; random points of the first."""
    start, stride = rng.integers(20), rng.choice([1, 2, 3, 5])
    frames = list(islice(iterate_video(path), start + stride * NUM_FRAMES))
    video = torch.stack(frames[::-stride][:NUM_FRAMES]).flip([axis for axis in (0, 3) if rng.random() < 0.5])
    xy = torch.from_numpy(rng.random((NUM_POINTS, 2)) * video.shape[:1:-1]).float()
    return Clip(video, Queries(xy=xy, frame=torch.zeros(NUM_POINTS, dtype=torch.long)))


def follow(student: ReTracker, teacher: ReTracker, clip: Clip, image_size: int) -> Iterator[Tensor]:
    """Track a clip with the student; yields the loss of each frame in which there is something to find."""
    size = clip.video.shape[-2:]
    encoders = [OnlineTracker(net, min(image_size, 1.25 * size.numel() ** 0.5)) for net in (student, teacher)]
    state = taught = None
    for t, frame in enumerate(clip.video):
        encoded, teachers = (encoder.encode(frame) for encoder in encoders)
        xy, born = rescale(clip.queries.xy, size, encoded.net_size)[None], (clip.queries.frame == t)[None]
        if state is not None:  # only positions are shared: the teacher cannot read the student's features
            taught = replace(taught, last=replace(taught.last, xy=state.last.xy), velocity=state.velocity)
        with torch.no_grad():
            target, taught = teacher.step(teachers.features, taught, xy, born)
            levels = tuple(replace(level, map=level.map.clone()) for level in encoded.features.levels)
        features = replace(encoded.features, levels=levels)  # copies, as inference mode has made them
        found, state = student.step(
            replace(features, matching=student.coarse.encode(features)), state, xy, born
        )
        state = state.detach()
        goal, weight = target.refined[-1].xy, visible_probability(target.refined[-1]).clamp(min=HIDDEN_WEIGHT)
        if clip.tracks is not None:
            known = clip.visible[t][None]
            goal = torch.where(known[..., None], rescale(clip.tracks[t], size, encoded.net_size), goal)
            weight = torch.where(known, 1.0, HIDDEN_WEIGHT)
        if found.supervised.any():
            yield frame_loss(found, target, goal, weight)


def frame_loss(
    found: FramePrediction,
    target: FramePrediction,
    goal: Float[Tensor, "1 N 2"],
    weight: Float[Tensor, "1 N"],
) -> Float[Tensor, ""]:
    """Distance of every iteration from the ``goal`` (px), and cross-entropies with the teacher's beliefs."""
    loss = F.cross_entropy(found.cells.mT, target.cells.softmax(-1).mT, reduction="none") / 2
    loss = loss + belief_loss(found.coarse, target.coarse)
    last_of_level = dict(zip(target.levels, target.refined, strict=True))
    # Each iteration needs terms of its own: no gradient reaches it through the estimates of later ones.
    for later, (level, estimate) in enumerate(zip(found.levels[::-1], found.refined[::-1], strict=True)):
        distance = ((estimate.xy - goal).norm(dim=-1) / PRECISE).log1p()
        loss = loss + 0.6**later * (weight * distance + 3 * belief_loss(estimate, last_of_level[level]))
    return loss[found.supervised].sum() / NUM_POINTS


def belief_loss(ours: Estimate, theirs: Estimate) -> Float[Tensor, "1 N"]:
    logits, targets = (torch.stack([x.certainty, x.occlusion]) for x in (ours, theirs))
    return F.binary_cross_entropy_with_logits(logits, targets.sigmoid(), reduction="none").sum(0)


if __name__ == "__main__":
    sys.exit(main())
