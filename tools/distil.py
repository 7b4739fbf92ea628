"""python tools/distil.py TEACHER OUT.safetensors: a faster net that tracks as TEACHER does.

First an XFeat backbone gets ``separate_fine`` and ``patch_stem``, unless it has them: the new layers learn
the features of those they replace. Then the tracker, with fewer iterations and attention on a smaller map,
follows points through films and rendered clips. In each frame it learns what the teacher would have found
from the same place (DAgger, Ross et al. 2011), and the truth where that is known.

A run that was stopped goes on from OUT.resume, with new clips, when its command is repeated.
"""

import argparse
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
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
from retracker.geometry.coords import cell_index, rescale, scale_256
from retracker.media.files import replacing
from retracker.media.resizing import resize, working_size
from retracker.media.sources import videos_in
from retracker.media.video import iterate_video
from retracker.models.backbones.xfeat import XFeat
from retracker.models.tracker import ReTracker, visible_probability
from retracker.tracking.checks import check_probability, check_tracker
from retracker.tracking.online import OnlineTracker
from retracker.training.optimisation import SOAP, onecycle
from retracker.types import Estimate, FramePrediction, Queries

SEED = 16180339  # far from any training run's
NUM_POINTS, NUM_FRAMES = 104, 24
STREAMS, FRAMES_PER_STEP = 12, 4  # clips that take turns, so that steps do not repeat each other
SIZES = (320, 384, 384)  # px, working sizes
CUT_SHARE = 0.3  # of the clips: those that end in an unrelated frame
PRECISE = 0.5  # px: scale of the loss of positions
HIDDEN_WEIGHT = 0.1  # of positions that the teacher is not sure of
# Shares of the truth in the targets, beside the teacher's.
TRUE_CELLS, TRUE_BELIEFS = 0.5, 0.2
NEW_LAYERS = ("backbone.stem.", "backbone.fuse4.", "backbone.trunk.block3.0.")
CROP, BATCH = 128, 2  # px, and crops in a step of the backbone
KEPT, STEPS_PER_IMAGE = 600, 16  # an image takes longer to make than such a step, so each is used often
BACKBONE_LR = 3e-3
SAVE_EVERY = {"backbone": 1000, "tracker": 50}  # steps


@dataclass(frozen=True)
class Clip:
    """Frames and queries, px; of a rendered clip also the true tracks."""

    video: UInt8[Tensor, "T 3 H W"]
    queries: Queries
    tracks: Float[Tensor, "T N 2"] | None = None
    visible: Bool[Tensor, "T N"] | None = None


@dataclass(frozen=True)
class Truth:
    """The labels of one frame, px of the working size."""

    xy: Float[Tensor, "1 N 2"]
    visible: Bool[Tensor, "1 N"]
    tolerance: float  # within which a position is correct


def main(argv: list[str] | None = None) -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("teacher", help="a .ckpt or .safetensors file, or a packaged name")
    parser.add_argument("out", type=Path, help="a .safetensors file")
    parser.add_argument("--student", help="weights to start from (TEACHER)")
    parser.add_argument("--films", help="a folder of videos; without it, rendered clips alone")
    parser.add_argument("--channels", type=int, default=40, help="of the new stem (%(default)s)")
    parser.add_argument(
        "--backbone-steps", type=int, default=10000, help="of 80 ms; 0 keeps the backbone (%(default)s)"
    )
    parser.add_argument("--iterations", type=int, nargs="+", default=[1, 2, 1], help="coarse to fine")
    parser.add_argument("--pool", type=int, default=3, help="cells a side, for attention (%(default)s)")
    parser.add_argument("--steps", type=int, default=2600, help="of the tracker, 2 s each (%(default)s)")
    parser.add_argument("--lr", type=float, default=1.5e-4, help="its peak learning rate (%(default)s)")
    parser.add_argument("--seed", type=int, default=SEED, help="another one, to go on with other clips")
    parser.add_argument("--visible-threshold", type=float, help="to write instead of the student's")
    parser.add_argument("--half", action="store_true", help="write float16")
    try:
        run(parser.parse_args(argv))
    except (ValueError, OSError) as error:
        sys.stderr.write(f"distil: {error}\n")
        return 2
    return 0


def run(arguments: argparse.Namespace) -> None:
    if arguments.out.suffix != ".safetensors":
        raise ValueError(f"{arguments.out}: expected a name that ends in .safetensors")
    for name, least in {"steps": 1, "pool": 1, "channels": 1, "backbone_steps": 0, "seed": 0}.items():
        if getattr(arguments, name) < least:
            raise ValueError(
                f"--{name.replace('_', '-')}: expected {least} or more, got {getattr(arguments, name)}"
            )
    check_probability("--visible-threshold", arguments.visible_threshold)
    if arguments.films and not videos_in(arguments.films):
        raise ValueError(f"{arguments.films}: holds no video")
    names = arguments.teacher, arguments.student or arguments.teacher
    teacher, start = (check_tracker(load(name), name).requires_grad_(requires_grad=False) for name in names)
    student, new_layers = build_student(start, arguments)
    training = Training(student, arguments)
    if new_layers:
        losses = partial(backbone_losses, student, start, arguments.films)
        training.learn("backbone", new_layers, losses, arguments.backbone_steps, BACKBONE_LR)
    losses = partial(tracker_losses, student, teacher, arguments.films)
    training.learn("tracker", ("coarse.", "refiner."), losses, arguments.steps, arguments.lr)
    save_safetensors(student, student.config, arguments.out, half=arguments.half)
    training.path.unlink()


def build_student(start: ReTracker, arguments: argparse.Namespace) -> tuple[ReTracker, tuple[str, ...]]:
    """The faster net, with the weights that it can keep; and how the names of the others begin."""
    config = start.config | {
        "coarse": start.config["coarse"] | {"pool": arguments.pool, "pooled_context": True},
        "refiner": start.config["refiner"] | {"iterations": arguments.iterations},
    }
    if arguments.visible_threshold is not None:
        config["visible_threshold"] = arguments.visible_threshold
    new: tuple[str, ...] = ()
    if arguments.backbone_steps and isinstance(start.backbone, XFeat) and not start.backbone.patch_stem:
        layers = {"separate_fine": True, "patch_stem": True, "stem_channels": arguments.channels}
        config["backbone"] = config["backbone"] | layers
        new = NEW_LAYERS if start.backbone.separate_fine else (*NEW_LAYERS, "backbone.fine.")
    torch.manual_seed(0)
    student = check_tracker(build_net(config)).eval()
    student.config = config
    student.load_state_dict(
        {k: x for k, x in start.state_dict().items() if not k.startswith(new)}, strict=False
    )
    return student, new


class Training:
    """Stages that each train some layers, and the file from which they go on."""

    def __init__(self, student: ReTracker, arguments: argparse.Namespace) -> None:
        self.student, self.seed, self.path = student, arguments.seed, arguments.out.with_suffix(".resume")
        self.state = {"arguments": {name: str(x) for name, x in vars(arguments).items()}, "steps": {}}
        if self.path.exists():
            stored = torch.load(self.path, weights_only=True)
            if stored["arguments"] != self.state["arguments"]:
                raise ValueError(f"{self.path} is of a run with other options: repeat those, or delete it")
            student.load_state_dict(stored["weights"])
            self.state = stored

    def learn(
        self,
        stage: str,
        layers: tuple[str, ...],
        losses: Callable[[int], Iterator[Iterator[Tensor]]],
        steps: int,
        lr: float,
    ) -> None:
        """``losses`` yields, for a seed, those of each step."""
        done = self.state["steps"].get(stage, 0)
        if done == steps:
            return
        for name, weight in self.student.named_parameters():
            weight.requires_grad_(name.startswith(layers))
        weights = [weight for weight in self.student.parameters() if weight.requires_grad]
        optimizer = SOAP(weights, lr=lr, betas=(0.95, 0.99), weight_decay=0.0, refresh=25)
        schedule = onecycle(optimizer, steps, warmup_share=0.02, final=0.0)
        if done:
            optimizer.load_state_dict(self.state["optimizer"])
            schedule.load_state_dict(self.state["schedule"])
        batches, recent = losses(self.seed + done), []
        for step in progress(range(done + 1, steps + 1), stage):
            optimizer.zero_grad()
            for loss in next(batches):
                loss.backward()
                recent.append(loss.item())
            if not torch.nn.utils.clip_grad_norm_(weights, 1.0).isfinite():
                raise ValueError(f"step {step}: the gradients are not finite; try a lower --lr")
            optimizer.step()
            schedule.step()
            if step % SAVE_EVERY[stage] == 0 or step == steps:
                self.state["steps"][stage] = step
                self.state |= {"optimizer": optimizer.state_dict(), "schedule": schedule.state_dict()}
                with replacing(self.path) as file:
                    torch.save(self.state | {"weights": self.student.state_dict()}, file)
                sys.stdout.write(f"{stage}, step {step}: loss {np.mean(recent):.3f}\n")
                recent.clear()


def backbone_losses(
    student: ReTracker, teacher: ReTracker, folder: str | None, seed: int
) -> Iterator[Iterator[Tensor]]:
    """The distances between the features of two backbones."""
    for images in draw_crops(folder, seed):
        levels = zip(student.backbone(images).levels, teacher.backbone(images).levels, strict=True)
        yield iter([torch.stack([(a.map - b.map).norm(dim=1).mean() for a, b in levels]).sum()])


def draw_crops(folder: str | None, seed: int) -> Iterator[Float[Tensor, "B 3 H W"]]:
    """Without end: mirrored and turned crops, in [0, 1], of frames of films, of sprites and of rooms."""
    films, rng = videos_in(folder) if folder else [], np.random.default_rng(seed)
    shared = {"length": 2**30, "num_frames": 2, "num_points": 1, "size": 2 * CROP, "seed": seed}
    rendered = Sprites(folder, pace=[0.4, 2.5], **shared), Synthetic(difficulty="hard", **shared)
    images: list[Tensor] = []
    for index in count():
        if films and index % 2:
            *_, frame = islice(iterate_video(films[rng.integers(len(films))]), rng.integers(1, 30))
            height, width = working_size(*frame.shape[1:], rng.uniform(2 * CROP, 4 * CROP))
            images.append(resize(frame, (max(CROP, height), max(CROP, width))))
        else:
            images.append(rendered[index // 2 % 2][index].video[-1])
        del images[:-KEPT]
        for _ in range(STEPS_PER_IMAGE):
            yield torch.stack([crop(images[i], rng) for i in rng.integers(len(images), size=BATCH)]) / 255


def crop(image: Tensor, rng: np.random.Generator) -> Tensor:
    top, left = (rng.integers(side - CROP + 1) for side in image.shape[1:])
    image = image[:, top : top + CROP, left : left + CROP].flip(
        [axis for axis in (1, 2) if rng.random() < 0.5]
    )
    return image.mT if rng.random() < 0.5 else image


def tracker_losses(
    student: ReTracker, teacher: ReTracker, folder: str | None, seed: int
) -> Iterator[Iterator[Tensor]]:
    """Those of a few frames, each of another clip."""
    rng = np.random.default_rng(seed)
    clips = draw_clips(folder, seed, rng)
    streams = [
        (loss for clip in clips for loss in follow(student, teacher, clip, int(rng.choice(SIZES))))
        for _ in range(STREAMS)
    ]
    losses = (next(streams[turn % STREAMS]) for turn in count())
    while True:
        yield islice(losses, FRAMES_PER_STEP)


def draw_clips(folder: str | None, seed: int, rng: np.random.Generator) -> Iterator[Clip]:
    """Without end: films, sprites, rooms, and pairs of views that are far apart."""
    films = videos_in(folder) if folder else []
    shared = {"length": 2**30, "num_points": NUM_POINTS, "seed": seed}
    sprites = Sprites(folder, num_frames=NUM_FRAMES, size=480, pace=[0.4, 2.5], **shared)
    rooms = Synthetic(difficulty="hard", num_frames=NUM_FRAMES, size=256, **shared)
    pairs = Sprites(folder, num_frames=2, size=320, pace=[6.0, 25.0], **shared)
    views = Synthetic(difficulty="hard", num_frames=2, size=256, frame_stride=12.0, **shared)
    rendered = (sprites,) * 4 + (rooms,) * 3 + (pairs,) * 8 + (views,) * 8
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
        if found.supervised.any():
            true_xy = None if clip.tracks is None else rescale(clip.tracks[t], size, encoded.net_size)[None]
            truth = (
                None
                if true_xy is None
                else Truth(true_xy, clip.visible[t][None], 8 * scale_256(encoded.grey_levels[0][0]))
            )
            yield frame_loss(found, target, truth)


def frame_loss(found: FramePrediction, target: FramePrediction, truth: Truth | None) -> Float[Tensor, ""]:
    """Distance of every iteration from the goal (px), and cross-entropies of cells and beliefs."""
    goal, weight = target.refined[-1].xy, visible_probability(target.refined[-1]).clamp(min=HIDDEN_WEIGHT)
    cells = target.cells.softmax(-1)
    if truth is not None:
        goal, weight = (
            torch.where(truth.visible[..., None], truth.xy, goal),
            torch.where(truth.visible, 1.0, HIDDEN_WEIGHT),
        )
        index, inside = cell_index(found.grid, goal)
        share = TRUE_CELLS * (truth.visible & inside)[..., None]
        cells = cells.lerp(F.one_hot(index, cells.shape[-1]).float(), share)
    loss = F.cross_entropy(found.cells.mT, cells.mT, reduction="none") / 2
    loss = loss + belief_loss(found.coarse, target.coarse, truth)
    last_of_level = dict(zip(target.levels, target.refined, strict=True))
    # Each iteration needs terms of its own: no gradient reaches it through the estimates of later ones.
    for later, (level, estimate) in enumerate(zip(found.levels[::-1], found.refined[::-1], strict=True)):
        distance = ((estimate.xy - goal).norm(dim=-1) / PRECISE).log1p()
        loss = loss + 0.6**later * (
            weight * distance + 3 * belief_loss(estimate, last_of_level[level], truth)
        )
    return loss[found.supervised].sum() / NUM_POINTS


def belief_loss(ours: Estimate, theirs: Estimate, truth: Truth | None) -> Float[Tensor, "1 N"]:
    logits, targets = (torch.stack([x.certainty, x.occlusion]) for x in (ours, theirs))
    targets = targets.sigmoid()
    if truth is not None:
        correct = truth.visible & ((ours.xy - truth.xy).norm(dim=-1) < truth.tolerance)
        targets = targets.lerp(torch.stack([correct, ~truth.visible]).float(), TRUE_BELIEFS)
    return F.binary_cross_entropy_with_logits(logits, targets, reduction="none").sum(0)


if __name__ == "__main__":
    sys.exit(main())
