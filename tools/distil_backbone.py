"""python tools/distil_backbone.py START OUT.safetensors: give a trained XFeat net ``separate_fine``.

The new layers learn to compute the features of those they replace, so the rest of the net stays as it is.
"""

import argparse
import sys

import torch
from rich.progress import track

from retracker.checkpoint import build_net, load, save_safetensors
from retracker.data.sprites import Sprites
from retracker.inference.frames import check_tracker
from retracker.models.backbones.xfeat import XFeat
from retracker.training.optimisation import onecycle
from retracker.training.soap import SOAP

NEW = ("backbone.stem.", "backbone.down.", "backbone.fine.")
SIZE = 160  # px


def main(argv: list[str] | None = None) -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("start", help="a .ckpt or .safetensors file, or a packaged name")
    parser.add_argument("out", help="a .safetensors file")
    parser.add_argument("--steps", type=int, default=2500, help="of one image each (%(default)s)")
    parser.add_argument("--textures", help="a folder of images or videos; else scikit-image's photographs")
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
    if not isinstance(teacher.backbone, XFeat) or teacher.backbone.separate_fine:
        raise ValueError(f"{arguments.start}: expected an XFeat backbone without separate_fine")
    config = teacher.config | {"backbone": teacher.config["backbone"] | {"separate_fine": True}}
    torch.manual_seed(0)
    student = check_tracker(build_net(config)).eval()
    kept = {name: x for name, x in teacher.state_dict().items() if not name.startswith(NEW)}
    student.load_state_dict(kept, strict=False)
    for name, weight in student.named_parameters():
        weight.requires_grad_(name.startswith((*NEW, "backbone.fuse4.")))
    optimizer = SOAP(student.backbone.parameters(), lr=4e-3, betas=(0.95, 0.99), weight_decay=0.0, refresh=25)
    schedule = onecycle(optimizer, arguments.steps, warmup_share=0.02, final=0.0)
    clips = Sprites(arguments.textures, arguments.steps, 2, num_points=1, size=SIZE, pace=[1.0, 1.0], seed=0)
    for step in track(range(arguments.steps), "distilling"):
        image = clips[step].video[:1] / 255
        levels = zip(student.backbone(image).levels, teacher.backbone(image).levels, strict=True)
        distances = torch.stack([(a.map - b.map).norm(dim=1).mean() for a, b in levels])
        optimizer.zero_grad()
        distances.sum().backward()
        optimizer.step()
        schedule.step()
    sys.stdout.write(f"distances of features, coarse to fine: {[round(x, 3) for x in distances.tolist()]}\n")
    save_safetensors(student, config, arguments.out)


if __name__ == "__main__":
    sys.exit(main())
