"""What a benchmark is: items, a method's answer for each of them, and its score."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, ClassVar, Protocol, runtime_checkable

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from retracker.data.storage import Storage
from retracker.media.sources import FrameSource
from retracker.stages.positions import Stages
from retracker.stages.tracker import ReTracker
from retracker.types import FrameTracks, TensorStruct, Tracks

Scores = Mapping[str, float]  # by metric; NaN where a metric is undefined
Tracked = Tracks  # a tracker's answer for one video, T N
ANSWER = ("tracks", "visible", "confidence")  # the fields of an answer


@dataclass(frozen=True, kw_only=True)
class Staged(Tracked):
    """An answer that may also say where ReTracker's stages had put the points."""

    stages: Stages | None = None


def stages_in(answer: object) -> Stages | None:
    return answer.stages if isinstance(answer, Staged) else None


def as_tracked(answer: object) -> Tracked:
    """Take the fields of a tracker's answer, which may be tensors or arrays, to the CPU."""
    given = {name: value for name in ANSWER if (value := getattr(answer, name, None)) is not None}
    if not {"tracks", "visible"} <= given.keys():
        raise ValueError(
            f"expected a tracker to return Tracked(tracks=..., visible=...), got a {type(answer).__name__}"
        )
    # Copy arrays: torch refuses reversed views, such as yx[..., ::-1].
    given |= {name: value.copy() for name, value in given.items() if isinstance(value, np.ndarray)}
    if isinstance(answer, Tracks) and answer.reason is not None:
        given["reason"] = answer.reason
    tensors = {name: torch.as_tensor(value).detach().cpu() for name, value in given.items()}
    stages = stages_in(answer)
    return Tracked(**tensors) if stages is None else Staged(**tensors, stages=stages)


@dataclass(frozen=True, kw_only=True)
class Matched(TensorStruct):
    """A matcher's answer for one pair: correspondences in raster px of the images it was given."""

    points0: Float[Tensor, "M 2"]
    points1: Float[Tensor, "M 2"]
    confidence: Float[Tensor, " M"]  # higher is better; on no fixed scale
    # All keypoints, matched or not, if the method detects any: the matching score needs them.
    keypoints0: Float[Tensor, "K0 2"] | None = None
    keypoints1: Float[Tensor, "K1 2"] | None = None


def keypoint_matches(keypoints: Sequence[Tensor], indices: Sequence[Tensor], confidence: Tensor) -> Matched:
    """Matches given by indices (M) into the keypoints (K 2) of both images."""
    return Matched(
        points0=keypoints[0][indices[0].cpu()],
        points1=keypoints[1][indices[1].cpu()],
        confidence=confidence.float().cpu().clone(),
        keypoints0=keypoints[0],
        keypoints1=keypoints[1],
    )


Tracker = Callable[[Tensor, Tensor], Tracked]  # (video UInt8[T 3 H W], queries Float[N 3] = (t, x, y) px)
Matcher = Callable[[Tensor, Tensor], Matched]  # (image0 UInt8[3 H0 W0], image1 UInt8[3 H1 W1])


@runtime_checkable
class Stream(Protocol):
    """What tracks frame by frame, as ``retracker.OnlineTracker`` does; ids only grow."""

    def add_queries(self, points_xy: Tensor, /) -> Tensor: ...

    def remove_queries(self, ids: Tensor, /) -> None: ...

    def step(self, frame: Tensor, /) -> FrameTracks: ...


@runtime_checkable
class OnlineMethod(Protocol):
    """A tracker that can also be given one frame at a time."""

    def online(self) -> AbstractContextManager[Stream]: ...


def points_interact(method: object) -> bool:
    """Whether a tracker says that the track of a point depends on the other points."""
    return not getattr(method, "independent_points", True)


@runtime_checkable
class KeyframeMethod(Protocol):
    """A tracker that makes one track of the queries (t, x, y) that share a name, as ``retracker.track``."""

    def with_keyframes(
        self, video: FrameSource, queries: Tensor, names: Sequence[str], min_distance: float | None
    ) -> Tracked: ...


@dataclass(frozen=True, kw_only=True)
class NamedMethod:
    """A method under the name that tables show."""

    name: str
    method: Tracker | Matcher
    settings: Mapping[str, Any] = field(default_factory=dict)  # what it was built from; stored with results
    # Gives the net of a tracker that is ReTracker. Several threads may call such a method at once.
    net: Callable[[], ReTracker] | None = None


@dataclass(frozen=True)
class Column:
    """One metric of a benchmark as tables show it."""

    heading: str
    metric: str
    percent: bool = True  # a fraction in [0, 1], shown times 100
    better: str = "higher"  # or "lower"
    optional: bool = False  # tables leave it out if no item has a value


def columns_at(thresholds: Sequence[int], heading: str, metric: str) -> tuple[Column, ...]:
    """A column for each threshold, with names such as "<{} px" and "pts_within_{}"."""
    return tuple(Column(heading.format(t), metric.format(t)) for t in thresholds)


@dataclass(frozen=True)
class Curve:
    """A score over thresholds."""

    title: str
    metric: str  # such as "pts_within_{}"
    thresholds: Sequence[int]
    unit: str


class Benchmark[Item, Answer](ABC):
    """The items of one benchmark in a fixed order, and its evaluation protocol.

    The constructor lists the items and raises FileNotFoundError or ValueError if the benchmark's files are
    missing or of another kind. Reading an item raises OSError or ValueError, naming the file.
    """

    kind: ClassVar[str]  # "tracker" or "matcher": the config group of its methods
    default_baselines: ClassVar[Sequence[str]]  # names of that group
    name: str  # of its yaml, and of its entry in published.yaml
    title: str
    items: Sequence[str]  # unique names
    groups: Sequence[str] = ()  # of each item, such as "hard" or a scene; each group gets its own means
    is_subset = False  # whether it lacks items, frames or points that published results were scored on
    variants = 1  # the items list the same videos this many times over, each time changed in another way
    protocol: dict[str, Any]  # everything that the numbers depend on; json
    columns: Sequence[Column]
    headline: Sequence[Column]  # the few that papers report, for the table of all benchmarks
    curves: Sequence[Curve] = ()
    lists_items = False  # whether tables have a row for each item, too
    ranked_by: str  # the metric that finds the worst items; higher is better

    def __len__(self) -> int:
        return len(self.items)

    @abstractmethod
    def read(self, index: int) -> Item: ...

    @abstractmethod
    def run_method(self, method: Callable[..., Any], item: Item) -> Answer:
        """A method's answer. Raises ValueError for a malformed one."""

    @abstractmethod
    def score(self, item: Item, answer: Answer) -> Scores: ...

    def summarise(self, scores: Sequence[Scores]) -> Scores:
        """The scores of many items as one: the mean of each metric where it is defined."""
        known = {name: [each[name] for each in scores if not math.isnan(each[name])] for name in scores[0]}
        return {name: sum(values) / len(values) if values else math.nan for name, values in known.items()}

    @abstractmethod
    def arrays(self, item: Item, answer: Answer) -> Mapping[str, np.ndarray]:
        """An answer as it is stored."""

    @abstractmethod
    def picture(self, item: Item, answer: Answer, path: Path) -> Path:
        """Draw answer and ground truth; ``path`` has no suffix yet, but may have dots. Returns the file."""


def size_of(image: Tensor) -> tuple[int, int]:
    """Height and width of an image, or of the frames of a video."""
    return image.shape[-2], image.shape[-1]


def find_files(storage: Storage, patterns: Sequence[str]) -> list[str]:
    """The paths that match one of the glob patterns, pattern by pattern."""

    def matches(folder: str, pattern: str) -> Iterator[str]:
        part, _, below = pattern.partition("/")
        for name in storage.names(folder):
            if fnmatch(name, part):
                path = f"{folder}/{name}".lstrip("/")
                yield from matches(path, below) if below else [path]

    return [path for pattern in patterns for path in matches("", pattern)]


def locate(root: str, needs: Sequence[str], title: str) -> tuple[Storage, str]:
    """The folder or URL ``root``, and the first path in it that matches a pattern of ``needs``.

    Raises FileNotFoundError, naming the patterns, if there is none.
    """
    storage = Storage(root, None)
    paths = find_files(storage, needs)
    if not paths:
        raise FileNotFoundError(f"{root}: has nothing of {title}; expected {' or '.join(needs)} in it")
    return storage, paths[0]
