"""The methods of an evaluation: ReTracker's net as a tracker or matcher, and what configs/ describes."""

import importlib
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any, cast

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from hydra.errors import InstantiationException
from hydra.utils import instantiate
from jaxtyping import Float, UInt8
from omegaconf import DictConfig, OmegaConf
from torch import Tensor, nn

from retracker import checkpoint
from retracker.benchmarks import protocol
from retracker.benchmarks.baselines import rotated
from retracker.benchmarks.code_versions import code_digest, versions_of_targets
from retracker.benchmarks.corrections import StagedFrame
from retracker.benchmarks.peer_nets import UNTRAINED
from retracker.benchmarks.pose import DEGREES, PoseBenchmark
from retracker.benchmarks.protocol import (
    Benchmark,
    Matched,
    NamedMethod,
    Scores,
    Staged,
    Tracked,
    Tracker,
    as_tracked,
    points_interact,
)
from retracker.benchmarks.runner import ALL, SEED
from retracker.benchmarks.tracking import TrackBenchmark
from retracker.checkpoint.registers import with_variant_of_pretrained
from retracker.configuration import compose_config, config_dir, quoted, to_dict
from retracker.data.storage import Storage
from retracker.devices import autocast, device_of
from retracker.matching.matcher import grid_points, match, places_of
from retracker.media.files import file_digest
from retracker.media.sources import FrameSource
from retracker.models.descriptor import boost
from retracker.stages.frame import EncodedFrame
from retracker.stages.positions import FrameStages, Stages
from retracker.stages.tracker import ReTracker
from retracker.targets import with_current_targets
from retracker.tracking.checks import check_tracker
from retracker.tracking.independence import check_independence
from retracker.tracking.online import OnlineTracker
from retracker.tracking.video import track
from retracker.types import FrameTracks, LocalFeatures

PRECISIONS = ("fp32", "bf16")
NOT_RECORDED = ("_partial_", "device", "cache_dir", "group_size")  # with independent points, only rounding
REAL, EMBEDDED = "yfcc1500", "synthetic_pose"  # benchmarks that ``auto`` chooses from
KEPT = 64  # pairs kept in memory, so that they are not rendered again at each validation


@dataclass(frozen=True, kw_only=True)
class NetMethod:
    """Which net is evaluated and how it runs: the keys of eval.yaml of the same names."""

    ckpt: str
    model: Mapping[str, Any]  # this, pretrained, cache_dir and seed are read for ckpt=untrained only
    pretrained: str
    cache_dir: str
    seed: int
    device: str
    precision: str
    image_size: int | None

    def __post_init__(self) -> None:
        if self.precision not in PRECISIONS:
            raise ValueError(f"precision: expected {' or '.join(PRECISIONS)}, got {self.precision!r}")
        if self.image_size is not None and self.image_size < 1:
            raise ValueError(f"image_size: expected a positive number of px or null, got {self.image_size}")
        self.autocast()  # a card without bf16 is refused before any video is read
        self.net()

    @cached_property
    def file(self) -> Path:
        """The file of ``ckpt``. The hub is asked for it once, not for each video."""
        return checkpoint.resolve(self.ckpt)

    @cached_property
    def place(self) -> torch.device:
        """The device. Finding it changes the filters of warnings, which a batch's threads must not do."""
        return device_of(self.device)

    def net(self) -> ReTracker:
        """The net in eval mode, on its device, in float32; the one loaded last is kept."""
        place = str(self.place)
        if self.ckpt == UNTRAINED:
            parts = (self.model, self.pretrained, self.cache_dir, self.seed)
            net = _untrained(json.dumps(parts, sort_keys=True), place)
        else:
            path = self.file.resolve()
            net = _trained(path, path.stat().st_mtime_ns, place)
        return check_tracker(net, self.ckpt)

    @property
    def independent_points(self) -> bool:
        """Whether the net says that no point depends on another."""
        return bool(self.net().independent_points)

    def autocast(self) -> AbstractContextManager:
        """The context in which the net runs."""
        return autocast(self.place, self.precision)


# Several benchmarks in a row use the same net; of each kind the last one is kept.
@lru_cache(maxsize=1)
def _trained(path: Path, written: int, place: str) -> nn.Module:
    del written  # a file that changed is another net
    return checkpoint.load(path).to(place)


@lru_cache(maxsize=1)
def _untrained(parts: str, place: str) -> nn.Module:
    """A net before training: random head, pretrained backbone."""
    model, pretrained, cache_dir, seed = json.loads(parts)
    torch.manual_seed(seed)
    net = checkpoint.build_net(with_variant_of_pretrained(model, pretrained, Path(cache_dir)))
    checkpoint.load_backbone_weights(net, pretrained, Path(cache_dir))
    return net.eval().to(place)


@dataclass(frozen=True, kw_only=True)
class RetrackerTracker(NetMethod):
    """ReTracker as a tracker."""

    points_at_once: int | None  # more are tracked one batch after the other, with the same result
    subpixel: bool  # refine positions by least-squares patch alignment
    visible_threshold: float | int | None  # None: the checkpoint's
    tracking: Mapping[str, Any] | None = None  # overrides of the checkpoint's TrackingConfig
    group_size: int | None = None  # points that go through the network at once; None: the tracker chooses
    with_stages: bool = False  # answers also say where each stage has put the points

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.points_at_once is not None and self.points_at_once < 1:
            raise ValueError(f"points_at_once: expected a positive number or null, got {self.points_at_once}")
        if self.group_size is not None and self.group_size < 1:
            raise ValueError(f"group_size: expected a positive number or null, got {self.group_size}")

    def __call__(self, video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"]) -> Tracked:
        return self.with_keyframes(video, queries, None, None)

    def with_keyframes(
        self,
        video: UInt8[Tensor, "T 3 H W"] | FrameSource,
        queries: Float[Tensor, "K 3"],
        names: Sequence[str] | None,
        min_distance: float | None,
    ) -> Tracked:
        """One track for each name; without names, for each query."""
        seen: list[tuple[int, FrameStages]] = []
        with self.autocast():
            found = track(
                self.net(),
                video,
                queries,
                image_size=self.image_size,
                subpixel=self.subpixel,
                points_per_chunk=self.points_at_once,
                visible_threshold=self.visible_threshold,
                config=self.tracking,
                names=names,
                min_distance=min_distance,
                group_size=self.group_size,
                on_stages=(lambda *call: seen.append(call)) if self.with_stages else None,
            )
        if not self.with_stages:
            return as_tracked(found)
        stages = Stages.unknown(*found.visible.shape)
        for t, of_frame in seen:
            stages.put(t, of_frame.ids, of_frame)
        return Staged(**vars(as_tracked(found)), stages=stages)

    @contextmanager
    def online(self) -> Iterator[OnlineTracker]:
        """The same frame by frame; nothing is hidden behind cuts then."""
        options: dict[str, Any] = {"subpixel": self.subpixel, "visible_threshold": self.visible_threshold}
        kind = StagedStream if self.with_stages else OnlineTracker
        with self.autocast():
            yield kind(self.net(), self.image_size, self.group_size, config=self.tracking, **options)


class StagedStream(OnlineTracker):
    """A tracker whose answers also say where each stage has put the points."""

    def step(self, frame: Tensor | np.ndarray | EncodedFrame) -> FrameTracks:  # type: ignore[override]
        seen: list[FrameStages] = []
        tracks = super().step(frame, seen.append)
        return StagedFrame(**vars(tracks), stages=seen[0])


@dataclass(frozen=True, kw_only=True)
class RetrackerMatcher(NetMethod):
    """ReTracker as a matcher of corners, or of a grid of points."""

    corners: int | None  # at most so many; None: a grid
    grid: int  # points per side, without corners
    round_trip: float | int | None  # px at the net's size: matched back, a point must return this close
    both: bool  # also match points of image 1 to image 0
    subpixel: bool  # refine positions by least-squares patch alignment
    match_threshold: float | int | None  # None: the checkpoint's
    rectify: bool = True  # also match in image 1 warped onto image 0

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.both and self.round_trip is None:
            raise ValueError("both: points of both images are matched only there and back: give a round_trip")

    def __call__(self, image0: UInt8[Tensor, "3 H0 W0"], image1: UInt8[Tensor, "3 H1 W1"]) -> Matched:
        options: dict[str, Any] = {"subpixel": self.subpixel, "match_threshold": self.match_threshold}
        if self.round_trip is not None:
            options |= {"mutual": True, "round_trip_px": self.round_trip}
        if self.both:
            options |= {"corners": self.corners, "grid": self.grid}
        else:
            options["points"] = places_of(image0, self.grid, self.corners)
        with self.autocast():
            found = match(
                self.net(), image0, image1, image_size=self.image_size, rectify=self.rectify, **options
            )
        return Matched(points0=found.points_a, points1=found.points_b, confidence=found.confidence)


class LoadedBooster:
    """The FeatureBooster of a file as a plain function of features.

    With ``bits`` false, a binary booster's numbers are compared before they become bits.
    """

    def __init__(self, weights: str | None, device: str, *, bits: bool = True) -> None:
        if weights is None:
            raise ValueError("a boosted matcher needs a FeatureBooster: booster=<path of its weights>")
        self.place = device_of(device)
        self.net = checkpoint.load_booster(weights).to(self.place)
        self.binary = self.net.binary and bits

    @torch.no_grad()
    def __call__(self, features: LocalFeatures) -> Float[Tensor, "K E"]:
        """Descriptors of unit length, or of -1 and +1."""
        boosted = boost(self.net, features.to(self.place)).float().cpu()
        return torch.where(boosted >= 0, 1.0, -1.0) if self.binary else F.normalize(boosted, dim=-1)


def methods_of(cfg: DictConfig, benchmark: Benchmark) -> list[NamedMethod]:
    """The baselines, then the method that is evaluated. Raises ValueError for an unknown baseline."""
    kind = benchmark.kind
    chosen, turns = load_method(cfg[kind]), list(cfg.rotations)
    if isinstance(chosen.method, NetMethod):
        check_independence(chosen.method.net())
    if cfg.diagnose:
        chosen = diagnosed(chosen, benchmark, is_rotated=turns != [0])
    if turns != [0]:
        if kind != "tracker":
            raise ValueError(f"rotations: {benchmark.name} has pairs of images, and only videos are rotated")
        chosen = replace(
            chosen,
            name=f"{chosen.name} x {len(turns)} rotations",
            method=rotated(cast(Tracker, chosen.method), turns),
            settings={**chosen.settings, "rotations": turns},
        )
    known, baselines = choices(kind), []
    for name in dict.fromkeys(benchmark.default_baselines if cfg.baselines is None else cfg.baselines):
        if name not in known:
            raise ValueError(f"baselines: there is no {kind} {name!r}; there are {', '.join(known)}")
        whole = cfg.copy()  # the baseline's yaml refers to keys of it
        whole[kind] = OmegaConf.load(config_dir() / kind / f"{name}.yaml")
        baselines.append(load_method(whole[kind]))
    return [*(baseline for baseline in baselines if baseline.name != chosen.name), chosen]


def diagnosed(chosen: NamedMethod, benchmark: Benchmark, *, is_rotated: bool) -> NamedMethod:
    """The method with its stages in its answers. Raises ValueError unless each track has one set of them."""
    if not isinstance(benchmark, TrackBenchmark):
        raise ValueError(f"diagnose: {benchmark.name} has pairs of images, and only tracks are diagnosed")
    if benchmark.protocol.get("gap") == "absent":
        raise ValueError("diagnose: gives causes to visible positions, and with gap=absent there are none")
    if not isinstance(chosen.method, RetrackerTracker):
        raise ValueError(f"diagnose: reads the stages of ReTracker, which {chosen.name} does not have")
    if is_rotated or benchmark.has_keyframes:
        raise ValueError(
            "diagnose: cannot be combined with rotations, benchmark.keyframe_every or benchmark.review, "
            "which make one track of several"
        )
    return replace(chosen, method=replace(chosen.method, with_stages=True))


def choices(group: str) -> list[str]:
    """The names in a group of configs/, such as tracker."""
    return sorted(path.stem for path in (config_dir() / group).glob("*.yaml"))


def load_method(node: DictConfig) -> NamedMethod:
    """The method that a yaml of configs/tracker or configs/matcher describes."""
    config = with_current_targets(to_dict(node))
    method, settings = instantiate(config, _convert_="all"), config["method"]
    if settings.get("ckpt", UNTRAINED) != UNTRAINED:  # a checkpoint carries its own
        settings = {k: v for k, v in settings.items() if k not in ("model", "pretrained", "seed")}
    recorded = _portable(settings)
    if code := versions_of_targets([settings, *_stored_configs(method.method)]):
        recorded["code"] = code
    if points_interact(method.method):
        recorded["group_size"] = settings.get("group_size") or ALL
    net = method.method.net if isinstance(method.method, RetrackerTracker) else None
    return replace(method, settings=recorded, net=net)


def _stored_configs(method: object) -> Iterator[object]:
    """The configurations in a method's files of weights."""
    if isinstance(method, NetMethod) and method.ckpt != UNTRAINED:
        yield method.net().config
    if isinstance(booster := getattr(method, "booster", None), LoadedBooster):
        yield booster.net.config


def _portable(value: Any) -> Any:
    """Settings that are the same on any machine: files by name and content, not by path."""
    if isinstance(value, Mapping):
        parts = {key: _portable(part) for key, part in value.items() if key not in NOT_RECORDED}
        for key in ("ckpt", "weights"):
            if value.get(key) not in (None, UNTRAINED):
                digest = file_digest(checkpoint.resolve(value[key]))
                parts |= {key: Path(value[key]).name, "sha256": digest}
        return parts
    path = Path(value) if isinstance(value, str) and "/" in value else None
    if path is None or not path.exists():
        return value
    digest = code_digest(path) if path.is_dir() else file_digest(path)
    return f"{path.name}, sha256 {digest[:16]}"


class PoseScores:
    """Relative pose of a net in training, on ``num_pairs`` of a benchmark's pairs, spread evenly over it.

    A grid of points (``grid`` per side) of view 0 is matched to view 1 and back.
    """

    def __init__(self, benchmark: PoseBenchmark, num_pairs: int, grid: int) -> None:
        if num_pairs < 1 or grid < 1:
            raise ValueError(f"pose: expected num_pairs and grid of at least 1, got {num_pairs} and {grid}")
        count = min(num_pairs, len(benchmark))
        self.benchmark, self.grid = benchmark, grid
        self.indices = [round(place * (len(benchmark) - 1) / max(1, count - 1)) for place in range(count)]
        self._read = lru_cache(maxsize=KEPT if count <= KEPT else 1)(benchmark.read)

    def __len__(self) -> int:
        return len(self.indices)

    def score(self, net: nn.Module, index: int) -> Scores:
        """The scores of a pair, as ``retracker.eval`` computes them."""
        pair = self._read(self.indices[index])

        def matcher(image0: UInt8[Tensor, "3 H0 W0"], image1: UInt8[Tensor, "3 H1 W1"]) -> Matched:
            points = grid_points(image0.shape[-2], image0.shape[-1], self.grid)
            found = match(net, image0, image1, points, mutual=True, rectify=False)  # the net alone
            return Matched(points0=found.points_a, points1=found.points_b, confidence=found.confidence)

        answer = self.benchmark.run_method(matcher, pair)
        cv2.setRNGSeed(SEED)  # of RANSAC
        return self.benchmark.score(pair, answer)

    def summarise(self, scores: Mapping[int, Scores]) -> Scores:
        """Exact AUC in [0, 1], precision of the matches and their number."""
        values = self.benchmark.summarise(list(scores.values()))
        areas = {f"AUC@{degrees}": values[f"exact_auc_{degrees}"] for degrees in DEGREES}
        return areas | {"precision": values["epipolar_precision"], "matches": values["matches"]}


def pose_validation(benchmark: str, data_root: str, num_pairs: int, grid: int) -> Any:
    """A ``PoseValidation`` callback that scores relative pose at each validation.

    ``benchmark`` auto is YFCC1500 if ``data_root`` has its list, else the rendered pairs.
    """
    if benchmark == "auto":
        benchmark = EMBEDDED
        with suppress(FileNotFoundError):  # there is no such folder
            if protocol.find_files(Storage(data_root, None), _config(REAL, data_root).needs):
                benchmark = REAL
    # Imported here: Lightning would double the start-up time of every evaluation.
    validation = importlib.import_module("retracker.training.validation")
    return validation.PoseValidation(PoseScores(_made(benchmark, data_root), num_pairs, grid))


def _made(benchmark: str, data_root: str) -> PoseBenchmark:
    try:
        made = instantiate(_config(benchmark, data_root), _convert_="all")
    except InstantiationException as error:  # its cause says the same in one line
        raise ValueError(f"pose.benchmark {benchmark}: {error.__cause__ or error}") from None
    if not isinstance(made, PoseBenchmark):
        raise ValueError(f"pose.benchmark: expected one of posed pairs of views, got {benchmark}")
    return made


def _config(benchmark: str, data_root: str) -> DictConfig:
    return compose_config("eval", [f"benchmark={benchmark}", f"data_root={quoted(data_root)}"]).benchmark
