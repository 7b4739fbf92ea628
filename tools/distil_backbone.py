"""python tools/distil_backbone.py START OUT.safetensors: give a trained XFeat net a faster backbone.

It gets ``separate_fine`` and ``patch_stem``. The new layers learn to compute the features of those they
replace, so the rest of the net stays as it is.
"""

import argparse
import sys
from collections.abc import Iterator
from itertools import count, islice

import numpy as np
import torch
from jaxtyping import Float
from rich.progress import track
from torch import Tensor

from retracker.checkpoint import build_net, load, save_safetensors
from retracker.data.datasets.synthetic import Synthetic
from retracker.data.sprites import Sprites
from retracker.inference.frames import check_tracker, resize, working_size
from retracker.media.sources import videos_in
from retracker.media.video import iterate_video
from retracker.models.backbones.xfeat import XFeat
from retracker.training.optimisation import onecycle
from retracker.training.soap import SOAP

NEW = ("backbone.stem.", "backbone.fuse4.", "backbone.trunk.block3.0.")
CROP, BATCH = 128, 2  # px, and crops in a step
KEPT, STEPS_PER_IMAGE = 600, 16  # an image takes longer to make than a step, so each is used often
SAVE_EVERY = 1000  # steps


def main(argv: list[str] | None = None) -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("start", help="a .ckpt or .safetensors file, or a packaged name")
    parser.add_argument("out", help="a .safetensors file")
    parser.add_argument("--steps", type=int, default=10000, help="of about 80 ms on one core (%(default)s)")
    parser.add_argument("--channels", type=int, default=40, help="of the new stem (%(default)s)")
    parser.add_argument("--films", help="a folder of videos; without it, rendered images alone")
    try:
        run(parser.parse_args(argv))
    except (ValueError, OSError) as error:
        sys.stderr.write(f"distil_backbone: {error}\n")
        return 2
    return 0


def run(arguments: argparse.Namespace) -> None:
    if not arguments.out.endswith(".safetensors"):
        raise ValueError(f"{arguments.out}: expected a name that ends in .safetensors")
    teacher = check_tracker(load(arguments.start), arguments.start).requires_grad_(requires_grad=False)
    if not isinstance(teacher.backbone, XFeat) or teacher.backbone.patch_stem:
        raise ValueError(f"{arguments.start}: expected an XFeat backbone without patch_stem")
    if min(arguments.steps, arguments.channels) < 1:
        raise ValueError(
            f"--steps, --channels: expected 1 or more, got {arguments.steps}, {arguments.channels}"
        )
    layers = {"separate_fine": True, "patch_stem": True, "stem_channels": arguments.channels}
    config = teacher.config | {"backbone": teacher.config["backbone"] | layers}
    torch.manual_seed(0)
    student = check_tracker(build_net(config)).eval()
    new = NEW if teacher.backbone.separate_fine else (*NEW, "backbone.fine.")
    kept = {name: x for name, x in teacher.state_dict().items() if not name.startswith(new)}
    student.load_state_dict(kept, strict=False)
    for name, weight in student.named_parameters():
        weight.requires_grad_(name.startswith(new))
    optimizer = SOAP(student.backbone.parameters(), lr=3e-3, betas=(0.95, 0.99), weight_decay=0.0, refresh=25)
    schedule = onecycle(optimizer, arguments.steps, warmup_share=0.02, final=0.0)
    batches, total = draw_crops(arguments.films, np.random.default_rng(0)), torch.zeros(3)
    for step, images in zip(track(range(1, arguments.steps + 1), "distilling"), batches, strict=False):
        levels = zip(student.backbone(images).levels, teacher.backbone(images).levels, strict=True)
        distances = torch.stack([(a.map - b.map).norm(dim=1).mean() for a, b in levels])
        optimizer.zero_grad()
        distances.sum().backward()
        optimizer.step()
        schedule.step()
        total += distances.detach()
        if step % SAVE_EVERY == 0 or step == arguments.steps:
            means = [round(x / ((step - 1) % SAVE_EVERY + 1), 3) for x in total.tolist()]
            sys.stdout.write(f"step {step}: distances of features, coarse to fine: {means}\n")
            total.zero_()
            save_safetensors(student, config, arguments.out)


def draw_crops(folder: str | None, rng: np.random.Generator) -> Iterator[Float[Tensor, "B 3 H W"]]:
    """Without end: mirrored and turned crops, in [0, 1], of frames of films, of sprites and of rooms."""
    films = videos_in(folder) if folder else []
    if folder and not films:
        raise ValueError(f"{folder}: holds no video")
    shared = {"length": 2**30, "num_frames": 2, "num_points": 1, "size": 2 * CROP, "seed": 0}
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


if __name__ == "__main__":
    sys.exit(main())
