"""``retracker boost``: find the keypoints of images and boost_features their descriptors (FeatureBooster)."""

import argparse
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType

import torch
from jaxtyping import UInt8
from torch import Tensor

from retracker.checkpoint import load_booster
from retracker.commands.arguments import FILE
from retracker.commands.shell import check_folder, check_positive, complain, find_device, say
from retracker.data.features import Extractor, Orb, Sift
from retracker.host import MISTAKE
from retracker.media.features import read_features, write_features
from retracker.media.image import read_image
from retracker.models.backbones.xfeat import XFeatKeypoints
from retracker.models.descriptor import FeatureBooster, boost
from retracker.pretrained import load_installed
from retracker.types import LocalFeatures

PROGRAM = "retracker boost"
NO_BOOSTER = (
    "--ckpt: expected the weights of a FeatureBooster for these descriptors, since none are packaged: "
    "a .ckpt of retracker train +experiment=booster, or a .pth that FeatureBooster's authors published"
)


def run(arguments: argparse.Namespace) -> int:
    """Boost each image; failures are reported and do not stop the others. Returns the exit code."""
    check_folder("--out", arguments.out)
    check_positive("--max-keypoints", arguments.max_keypoints)
    name, count = Counter(path.stem for path in arguments.images).most_common(1)[0]
    if count > 1:
        raise ValueError(f"{count} of the images are called {name!r}: they would be written to one file")
    if arguments.ckpt is None:
        raise ValueError(NO_BOOSTER)
    descriptor = arguments.descriptor
    booster = load_booster(arguments.ckpt).to(find_device(arguments.device))
    extract = None if descriptor == FILE else EXTRACTORS[descriptor](arguments.max_keypoints)
    if extract is not None:
        nothing = extract(torch.zeros(3, 64, 64, dtype=torch.uint8))  # no keypoints, but their widths
        boost_features(
            booster, nothing, f"--ckpt {arguments.ckpt} does not go with --descriptor {descriptor}"
        )
    failed = 0
    for path in arguments.images:
        written = arguments.out / f"{path.stem}_{descriptor}_boosted.npz"
        try:
            image = read_image(path)
            features = read_stored(image, path, arguments) if extract is None else extract(image)
            boosted = boost_features(booster, features, str(path))
        except (ValueError, OSError) as error:
            complain(PROGRAM, error)
            failed += 1
            continue
        write_features(written, boosted, binary=booster.binary, image=str(path), detector=descriptor)
        empty = "no keypoints, the image shows nothing that could be found again; wrote"
        count = len(boosted.xy)
        say(f"{path}: {count} keypoints boosted, wrote {written}" if count else f"{path}: {empty} {written}")
    return MISTAKE if failed else 0


def boost_features(booster: FeatureBooster, features: LocalFeatures, name: str) -> LocalFeatures:
    """The features with boosted descriptors, on the CPU. Raises ValueError if they do not fit the booster."""
    try:
        with torch.inference_mode():
            descriptors = boost(booster, features.to(next(booster.parameters()).device)).cpu()
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from error
    return replace(features, descriptors=descriptors)


def read_stored(image: UInt8[Tensor, "3 H W"], path: Path, arguments: argparse.Namespace) -> LocalFeatures:
    """The strongest precomputed features of the image at ``path``."""
    stored = (arguments.features or path.parent) / f"{path.stem}{arguments.suffix}"
    features = read_features(stored, (image.shape[-2], image.shape[-1]), arguments.pixel_centre)
    best = slice(arguments.max_keypoints)
    names = ("xy", "geometry", "descriptors", "present")
    return replace(features, **{name: getattr(features, name)[best] for name in names})


def xfeat(max_keypoints: int) -> XFeatKeypoints:
    """XFeat with its released weights; FileNotFoundError if the package that carries them is missing."""
    detector = XFeatKeypoints(max_keypoints).eval()
    for target in detector.weight_targets():
        load_installed(target)
    return detector


EXTRACTORS: Mapping[str, Callable[[int], Extractor]] = MappingProxyType(
    {"sift": Sift, "orb": Orb, "xfeat": xfeat}
)
