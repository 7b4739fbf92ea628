"""Benchmarks as the command opens them, methods that know the truth, and results made by hand."""

from functools import cache
from pathlib import Path

import cv2
import numpy as np
import torch
from hydra import compose, initialize_config_dir
from hydra.errors import InstantiationException
from hydra.utils import instantiate
from omegaconf import OmegaConf

from retracker.benchmarks.pose import FileCamera, PoseBenchmark, PosedPair
from retracker.benchmarks.protocol import (
    Matched,
    MethodResult,
    NamedMethod,
    Results,
    Tracked,
    size_of,
    summarise_groups,
)
from retracker.benchmarks.tracking import TrackBenchmark
from retracker.configuration import to_dict
from retracker.geometry.camera import project, unproject
from retracker.geometry.camera import rigid_transform as move
from retracker.geometry.coords import rescale
from retracker.geometry.homography import transform
from retracker.types import Queries, VideoSample

CONFIGS = Path(__file__).parents[2] / "configs"


@cache
def composed(*overrides):
    """The configuration of an evaluation; composing takes longer than most tests."""
    with initialize_config_dir(str(CONFIGS), version_base="1.3"):
        return compose("eval", ["data_root=somewhere", *overrides])


def configured(*overrides):
    """A copy of the configuration. Only choices of groups are composed; other keys are set afterwards."""
    groups = [word for word in overrides if (CONFIGS / word.partition("=")[0].lstrip("~")).is_dir()]
    values = [word for word in overrides if word not in groups]
    return OmegaConf.merge(composed(*groups), OmegaConf.from_dotlist(values))


def open_benchmark(name, root="nowhere", *overrides):
    """What ``benchmark=<name> data_root=<root>`` stands for. Raises what its constructor raises."""
    cfg = configured("~matcher", "~tracker", "~model", f"benchmark={name}", f"data_root={root}", *overrides)
    try:
        return instantiate(to_dict(cfg.benchmark), _convert_="all")
    except InstantiationException as error:
        raise error.__cause__ from None


def method(kind, name, *overrides):
    """The tracker or matcher of a yaml, as it is evaluated."""
    cfg = configured("device=cpu", f"{kind}={name}", *overrides)
    return instantiate(to_dict(cfg[kind]), _convert_="all").method


def evaluate(benchmark, method_of, indices=None):
    """The scores of some items (or all) by name; ``method_of`` an item is the method for it."""
    scores = {}
    for index in range(len(benchmark)) if indices is None else indices:
        item = benchmark.read(index)
        cv2.setRNGSeed(0)
        answer = benchmark.run_method(method_of(item), item)
        scores[benchmark.items[index]] = benchmark.score(item, answer)
    return scores


def truth(item, noise=0.0):
    """A method that knows an item; of pairs, matches may be off by some noise (px of image 1)."""
    return true_tracks(item) if isinstance(item, VideoSample) else true_matches(item, noise)


def true_tracks(item):
    def track(video, queries):
        assert len(video) == len(item.tracks) and len(queries) == item.tracks.shape[1]
        answer = Tracked(tracks=item.tracks.float(), visible=item.visible, confidence=item.visible.float())
        return answer if torch.equal(video, item.video) else answer.map(lambda x: x.flip(0))

    return track


def true_matches(item, noise=0.0, count=300):
    generator = torch.Generator().manual_seed(0)
    height, width = item.sizes[0]
    points0 = torch.rand(count, 2, generator=generator, dtype=torch.float64) * torch.tensor([width, height])
    if isinstance(item, PosedPair):  # of points some baselines away
        depth = item.pose_0to1[:3, 3].norm() * (3 + 5 * torch.rand(count, generator=generator))
        there = move(item.pose_0to1, unproject(points0, depth.double(), item.intrinsics[0]))
        points1, depth1 = project(there, item.intrinsics[1])
        points0, points1 = points0[depth1 > 0], points1[depth1 > 0]
    else:
        points1, _ = transform(item.homography, points0)
    points1 = points1 + noise * torch.randn(points1.shape, generator=generator, dtype=torch.float64)

    def match(image0, image1):
        shown0, shown1 = (
            rescale(xy, size, size_of(image)).float()
            for xy, size, image in zip((points0, points1), item.sizes, (image0, image1), strict=True)
        )
        confidence = torch.linspace(0, 1, len(shown0))
        return Matched(
            points0=shown0, points1=shown1, confidence=confidence, keypoints0=shown0, keypoints1=shown1
        )

    return match


def matched(points0, points1):
    points0, points1 = (
        torch.as_tensor(np.asarray(xy, np.float64).reshape(-1, 2)) for xy in (points0, points1)
    )
    return Matched(points0=points0, points1=points1, confidence=torch.ones(len(points0)))


def no_match(*_):
    return matched([], [])


# Small clips made by hand, and trackers whose scores are known.


def clip(tracks, visible, *, name="toy/0", size=256, **labels):
    """A black clip of one point per column of ``tracks`` (T N 2), each queried in frame 0."""
    tracks, visible = torch.as_tensor(tracks, dtype=torch.float32), torch.as_tensor(visible)
    known = torch.ones_like(visible)
    return VideoSample(
        video=torch.zeros(len(tracks), 3, size, size, dtype=torch.uint8),
        queries=Queries(xy=tracks[0], frame=torch.zeros(tracks.shape[1], dtype=torch.long)),
        tracks=tracks,
        visible=visible,
        name=name,
        **{"labelled": known, "located": known} | labels,
    )


def drift(pixels_per_frame, num_frames=4, **options):
    """Two visible points, of which one moves to the right."""
    tracks = [[[10.0 + pixels_per_frame * t, 20.0], [30.0, 40.0]] for t in range(num_frames)]
    return clip(tracks, [[True, True]] * num_frames, **options)


class Toy(TrackBenchmark):
    """Clips given one by one; notes which are read."""

    def __init__(self, clips, groups=(), query_mode="first"):
        self.name, self.title, self.protocol = "toy", "Toy", {"query_mode": query_mode}
        self.query_mode, self.clips, self.groups, self.reads = query_mode, clips, groups, []
        self.items = [one.name for one in clips]

    def read(self, index):
        self.reads.append(index)
        return self.clips[index]


def still(video, queries):
    """Every point where it was queried, visible, in every frame."""
    tracks = queries[None, :, 1:].repeat(len(video), 1, 1)
    visible = torch.ones(tracks.shape[:2], dtype=torch.bool)
    return Tracked(tracks=tracks, visible=visible, confidence=visible.float())


def named(method=still, name="still", **settings):
    return NamedMethod(name=name, method=method, settings=settings)


# Points seen by two cameras.

CAMERAS = (
    np.array([[500.0, 0, 320], [0, 520, 240], [0, 0, 1]]),
    np.array([[610.0, 0, 300], [0, 600, 250], [0, 0, 1]]),
)
SIZES = ((480, 640), (500, 600))  # height and width of the images
MOTION = np.eye(4)
MOTION[:3, :3] = cv2.Rodrigues(np.array([0.05, 0.2, -0.1]))[0]
MOTION[:3, 3] = [1.0, 0.1, 0.2]


def seen(count=200, *, seed=0, noise_px=0.0, wrong=0.0, far=1.0):
    """Where points are seen (px) in both views; some moved by noise, a share of them wrong.

    They lie about six baselines away, or ``far`` times as far.
    """
    random = np.random.default_rng(seed)
    there = far * (random.uniform(-1.5, 1.5, (count, 3)) + [0, 0, 6])
    moved = there @ MOTION[:3, :3].T + MOTION[:3, 3]
    points0, points1 = (
        (xyz @ camera.T)[:, :2] / xyz[:, 2:] for xyz, camera in zip((there, moved), CAMERAS, strict=True)
    )
    points1 = points1 + noise_px * random.standard_normal(points1.shape)
    lost = random.random(count) < wrong
    points1[lost] = random.uniform([0, 0], [600, 500], (lost.sum(), 2))
    return points0, points1


def posed_pair(name="a/b"):
    """Grey images for those cameras."""
    image0, image1 = (torch.full((3, *size), 128, dtype=torch.uint8) for size in SIZES)
    camera0, camera1 = (FileCamera(intrinsics=torch.from_numpy(camera)) for camera in CAMERAS)
    return PosedPair(
        images=(image0, image1),
        intrinsics=(camera0.intrinsics, camera1.intrinsics),
        file_cameras=(camera0, camera1),
        pose_0to1=torch.from_numpy(MOTION),
        name=name,
    )


# Results of benchmarks that were never run: scores that a test chooses.


class Videos(TrackBenchmark):
    """A name, a protocol, and TAP-Vid's columns."""

    name = "tapvid_davis"
    title = "TAP-Vid DAVIS, first"
    protocol = {"query_mode": "first", "input": "256 x 256"}
    items = [f"clip{index}" for index in range(30)]

    def read(self, index):
        raise AssertionError(f"reports are made of scores alone, yet item {index} was read")


class Pairs(Videos):
    """As MegaDepth-1500: areas, and counts that are no percentages."""

    kind = "matcher"
    name = "megadepth1500"
    title = "MegaDepth-1500 (roma: opencv, 0.5 px)"
    protocol = {"preset": "roma", "thresholds_px": [0.5], "shuffle": True, "samples": None}
    headline, columns = PoseBenchmark.headline, PoseBenchmark.columns


def scores(benchmark, value, count=30, **others):
    """The same value for every metric of every item, but for ``others``: by metric, one for each item."""
    metrics = [column.metric for column in benchmark.columns]
    return {f"clip{i}": {m: others[m][i] if m in others else value for m in metrics} for i in range(count)}


def result(benchmark, name, scores, *, groups=None, independence=None, per_second=None, settings=None):
    groups = groups or dict.fromkeys(scores, "all")
    return MethodResult(
        name=name,
        settings=settings or {},
        scores=scores,
        summaries=summarise_groups(benchmark, scores, groups),
        independence=independence,
        per_second=per_second,
    )


def results(benchmark, *methods, groups=None):
    groups = groups or dict.fromkeys(methods[0].scores, "all")
    return Results(benchmark=benchmark, groups=groups, methods=methods, versions={})
