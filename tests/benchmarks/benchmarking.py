"""Benchmarks and methods as the command builds them, methods that know the truth, and toy benchmarks."""

from functools import cache

import numpy as np
import torch
from hydra import compose, initialize_config_dir
from hydra.errors import InstantiationException
from hydra.utils import instantiate
from omegaconf import OmegaConf

from retracker.benchmarks.methods import load_method
from retracker.benchmarks.pose import PosedPair
from retracker.benchmarks.protocol import Matched, Tracked, size_of
from retracker.benchmarks.tracking import TrackBenchmark
from retracker.configuration import config_dir, to_dict
from retracker.geometry.camera import project, rigid_transform, unproject
from retracker.geometry.coords import rescale
from retracker.geometry.homography import transform
from retracker.types import Queries, VideoSample


@cache
def composed(*choices):
    with initialize_config_dir(str(config_dir()), version_base="1.3"):
        return OmegaConf.to_container(compose("eval", ["~matcher", "~tracker", *choices]))


def configured(group, cfg, overrides):
    """A part of a configuration. Further groups are read from their files: composing takes too long."""
    cfg, values = dict(cfg), []
    for word in overrides:
        key, _, choice = word.partition("=")
        if key in ("protocol", "tracker", "matcher"):
            cfg[key] = OmegaConf.load(config_dir() / key / f"{choice}.yaml")
        else:
            values.append(word)
    cfg = OmegaConf.create(cfg)
    cfg.merge_with_dotlist(values)
    return cfg[group]


@cache
def settings_of(name, *overrides):
    cfg = composed("~model", f"benchmark={name}") | {"data_root": "somewhere"}
    return to_dict(configured("benchmark", cfg, overrides))


def open_benchmark(name, root="nowhere", *overrides):
    """What ``benchmark=<name> data_root=<root>`` stands for. Raises what its constructor raises."""
    settings = settings_of(name, *overrides)
    try:
        return instantiate(settings | ({"root": str(root)} if "root" in settings else {}), _convert_="all")
    except InstantiationException as error:
        raise error.__cause__ from None


def named_method(kind, name, *overrides):
    """The tracker or matcher of a yaml, with its name and settings."""
    return load_method(configured(kind, composed("~benchmark", "~protocol"), [f"{kind}={name}", *overrides]))


def method(kind, name, *overrides):
    return named_method(kind, name, "device=cpu", *overrides).method


def score(benchmark, index=0, method=None):
    """The scores of an item, for a method or else for the truth."""
    item = benchmark.read(index)
    return benchmark.score(item, benchmark.run_method(method or truth(item), item))


def truth(item, noise=0.0):
    """A method that knows an item; of pairs, 300 matches that may be off by some noise (px of image 1)."""
    if isinstance(item, VideoSample):
        answer = tracked(item.tracks.float(), item.visible)
        return lambda video, _: answer if torch.equal(video, item.video) else answer.map(lambda x: x.flip(0))
    random = {"generator": torch.Generator().manual_seed(0), "dtype": torch.float64}
    points0 = torch.rand(300, 2, **random) * torch.tensor(item.sizes[0][::-1])
    if isinstance(item, PosedPair):  # of points some baselines away
        depth = item.pose_0to1[:3, 3].norm() * (3 + 5 * torch.rand(300, **random))
        there = rigid_transform(item.pose_0to1, unproject(points0, depth, item.intrinsics[0]))
        points1, depth1 = project(there, item.intrinsics[1])
        points0, points1 = points0[depth1 > 0], points1[depth1 > 0]
    else:
        points1, _ = transform(item.homography, points0)
    return knowing(item, points0, points1 + noise * torch.randn(points1.shape, **random))


def knowing(item, *points):
    """A matcher that finds these points (px of the stored images), the last with the highest confidence."""

    def match(*images):
        views = zip(points, item.sizes, images, strict=True)
        xy0, xy1 = (rescale(torch.as_tensor(xy), size, size_of(image)).float() for xy, size, image in views)
        confidence = torch.linspace(0, 1, len(xy0))
        return Matched(points0=xy0, points1=xy1, confidence=confidence, keypoints0=xy0, keypoints1=xy1)

    return match


def matched(*points):
    points0, points1 = (torch.as_tensor(np.asarray(xy, np.float64).reshape(-1, 2)) for xy in points)
    return Matched(points0=points0, points1=points1, confidence=torch.ones(len(points0)))


def no_match(*_):
    return matched([], [])


def tracked(tracks, visible=None):
    """A tracker's answer; by default visible everywhere."""
    visible = torch.ones(tracks.shape[:2], dtype=torch.bool) if visible is None else visible
    return Tracked(tracks=tracks, visible=visible, confidence=visible.float())


def clip(tracks, *, name="toy/0", size=256, **labels):
    """A black clip of one point per column of ``tracks`` (T N 2), each queried in frame 0."""
    tracks = torch.as_tensor(tracks, dtype=torch.float32)
    everywhere = dict.fromkeys(("visible", "labelled", "located"), torch.ones(tracks.shape[:2], dtype=bool))
    video = torch.zeros(len(tracks), 3, size, size, dtype=torch.uint8)
    queries = Queries(xy=tracks[0], frame=torch.zeros(tracks.shape[1], dtype=torch.long))
    return VideoSample(video=video, tracks=tracks, name=name, **{"queries": queries} | everywhere | labels)


def drift(pixels_per_frame, num_frames=4, **options):
    """Two visible points, of which one moves to the right."""
    return clip([[[10.0 + pixels_per_frame * t, 20.0], [30.0, 40.0]] for t in range(num_frames)], **options)


class Toy(TrackBenchmark):
    """Clips given one by one; notes which are read."""

    def __init__(self, clips, groups=(), query_mode="first"):
        self.name, self.title, self.protocol = "toy", "Toy", {"query_mode": query_mode}
        self.query_mode, self.clips, self.groups, self.reads = query_mode, clips, groups, []
        self.items = [one.name for one in clips]

    def read(self, index):
        self.reads.append(index)
        return self.clips[index]
