"""``retracker boost``: find the keypoints of images and boost their descriptors with FeatureBooster."""

from argparse import Namespace
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import torch

from retracker import shell
from retracker.checkpoint import load_booster
from retracker.checkpoint.pretrained import load_installed
from retracker.commands.arguments import FILE
from retracker.data.keypoint_pairs import Extractor, Orb, Sift
from retracker.media.image import read_image
from retracker.media.keypoint_files import read_features, write_features
from retracker.models.backbones.xfeat import XFeatKeypoints
from retracker.models.descriptor import FeatureBooster, boost
from retracker.study.results.output_names import note_inputs, unused_stem
from retracker.types import LocalFeatures

NO_BOOSTER = (
    "--ckpt: expected the weights of a FeatureBooster for these descriptors, since none are packaged: "
    "a .ckpt of retracker train +experiment=booster, or a .pth that FeatureBooster's authors published"
)


def run(args: Namespace) -> int:
    """Boost each image; one that fails does not stop the others. Returns the exit code."""
    shell.check_folder("--out", args.out)
    shell.check_positive("--max-keypoints", args.max_keypoints)
    name, count = Counter(path.stem for path in args.images).most_common(1)[0]
    shell.refuse(
        (count > 1, f"{count} of the images are called {name!r}: they would be written to one file"),
        (args.ckpt is None, NO_BOOSTER),
    )
    booster = load_booster(args.ckpt).to(shell.find_device(args.device))
    extract = None if args.descriptor == FILE else EXTRACTORS[args.descriptor](args.max_keypoints)
    if extract is not None:
        empty = extract(torch.zeros(3, 64, 64, dtype=torch.uint8))  # no keypoints, but their widths
        boost_features(booster, empty, f"--ckpt {args.ckpt} does not go with --descriptor {args.descriptor}")
    actions = (partial(boost_image, args, booster, extract, path) for path in args.images)
    return max(shell.attempt("retracker boost", action) for action in actions)


def boost_image(args: Namespace, booster: FeatureBooster, extract: Extractor | None, path: Path) -> None:
    """Write the boosted features of an image; without ``extract``, of its strongest precomputed ones."""
    image = read_image(path)
    ending = f"_{args.descriptor}_boosted.npz"
    out = args.out / f"{unused_stem(path.stem, args.out, [ending], [path])}{ending}"
    if extract is None:
        stored = (args.features or path.parent) / f"{path.stem}{args.suffix}"
        features = read_features(stored, (image.shape[-2], image.shape[-1]), args.pixel_centre)
        arrays = shell.pick(features, "xy", "geometry", "descriptors", "present")
        features = replace(features, **{name: x[: args.max_keypoints] for name, x in arrays.items()})
    else:
        features = extract(image)
    boosted = boost_features(booster, features, str(path))
    write_features(out, boosted, binary=booster.binary, image=str(path), detector=args.descriptor)
    note_inputs(out, [path])
    done = f"{len(boosted.xy)} keypoints boosted" if len(boosted.xy) else "no keypoints found"
    shell.say(f"{path}: {done}, wrote {out}")


def boost_features(booster: FeatureBooster, features: LocalFeatures, name: str) -> LocalFeatures:
    """The features with boosted descriptors, on the CPU. Raises ValueError if they do not fit the booster."""
    try:
        with torch.inference_mode():
            descriptors = boost(booster, features.to(next(booster.parameters()).device)).cpu()
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from error
    return replace(features, descriptors=descriptors)


def xfeat(max_keypoints: int) -> XFeatKeypoints:
    """XFeat with its released weights; FileNotFoundError if the package that carries them is missing."""
    detector = XFeatKeypoints(max_keypoints).eval()
    for target in detector.weight_targets():
        load_installed(target)
    return detector


EXTRACTORS: dict[str, Callable[[int], Extractor]] = {"sift": Sift, "orb": Orb, "xfeat": xfeat}
