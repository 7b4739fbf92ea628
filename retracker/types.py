"""The records that cross the package: samples, features, the tracker's state, its predictions.

Axes: B batch, T frames, N query points, C channels, H W pixels, K cells, L levels, M memory slots,
F cached frames, P pixels of a patch. Coordinates: ``xy`` is in pixels of the image it accompanies, x right,
y down; (0, 0) is the upper-left corner of the upper-left pixel, so that pixel's centre is (0.5, 0.5).
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, fields, replace
from enum import IntEnum
from typing import Any
from zlib import crc32

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

METRIC_SIZE = 256  # px: TAP-Vid measures in a 256 x 256 raster, whatever size the tracker saw
SURE_PIXELS = 8.0  # in that raster: ``confidence`` is the probability of being closer than this


@dataclass(frozen=True)
class TensorStruct:
    """A frozen record of tensors, and of such records."""

    def map[S: TensorStruct](self: S, fn: Callable[..., Tensor], *others: S) -> S:
        """Apply ``fn`` to every tensor inside, together with its counterparts in ``others``."""
        mapped = {}
        for field in fields(self):
            counterparts = [getattr(other, field.name) for other in others]
            mapped[field.name] = _map_value(fn, getattr(self, field.name), *counterparts)
        return type(self)(**mapped)

    def tensors(self) -> list[Tensor]:
        """Every tensor inside, in the order of ``map``."""
        found: list[Tensor] = []

        def collect(x: Tensor) -> Tensor:
            found.append(x)
            return x

        TensorStruct.map(self, collect)
        return found

    def with_tensors[S: TensorStruct](self: S, tensors: Iterable[Tensor]) -> S:
        """This record with other tensors, which come in the order of ``tensors``."""
        following = iter(tensors)
        return TensorStruct.map(self, lambda _: next(following))

    def to[S: TensorStruct](self: S, device: torch.device | str) -> S:
        # Only CUDA orders an unfinished copy before all that reads it, and keeps its source alive.
        non_blocking = str(device).startswith("cuda")
        return self.map(lambda x: x.to(device, non_blocking=non_blocking))

    def pin_memory[S: TensorStruct](self: S) -> S:
        return self.map(Tensor.pin_memory)

    def detach[S: TensorStruct](self: S) -> S:
        return self.map(Tensor.detach)


def _map_value(fn: Callable[..., Tensor], value: Any, *counterparts: Any) -> Any:
    """Apply ``fn`` to the tensors of one field.

    As a recursive closure, this would be a reference cycle that keeps tensors alive until a collection.
    """
    if isinstance(value, Tensor):
        return fn(value, *counterparts)
    if isinstance(value, TensorStruct):
        return TensorStruct.map(value, fn, *counterparts)  # a FeatureLevel's own .map is its tensor
    if isinstance(value, tuple):
        return tuple(_map_value(fn, *parts) for parts in zip(value, *counterparts, strict=True))
    return value


def where[S: TensorStruct](mask: Bool[Tensor, "*B N"], yes: S, no: S) -> S:
    """Choose, point by point, between two records of N points (each tensor starts with ``*B N``)."""

    def choose(a: Tensor, b: Tensor) -> Tensor:
        return a if a is b else torch.where(mask.reshape(*mask.shape, *[1] * (a.ndim - mask.ndim)), a, b)

    return yes.map(choose, no)


def chunk[S: TensorStruct](struct: S, number: int) -> list[S]:
    """Cut every tensor along its first axis into ``number`` equal parts: a record of each."""
    parts = [x.chunk(number) for x in struct.tensors()]
    return [struct.with_tensors(each[index] for each in parts) for index in range(number)]


def stack[S: TensorStruct](samples: Sequence[S]) -> S:
    """Collate samples of equal shapes: every tensor gains a leading batch axis, every name a tuple."""

    def gather(values: list) -> object:
        if isinstance(values[0], Tensor):
            return torch.stack(values)
        if isinstance(values[0], TensorStruct):
            return stack(values)
        return None if values[0] is None else tuple(values)

    names = [f.name for f in fields(samples[0])]
    return replace(samples[0], **{name: gather([getattr(s, name) for s in samples]) for name in names})


@dataclass(frozen=True, kw_only=True)
class Queries(TensorStruct):
    """The points to track: where each one is, and in which frame."""

    xy: Float[Tensor, "*B N 2"]  # px, in its own frame
    frame: Int[Tensor, "*B N"]  # the frame it is tracked from


@dataclass(frozen=True, kw_only=True)
class DenseFlow(TensorStruct):
    """The flow of every pixel of frame 0: its centre plus ``displacement[t]`` is its position in frame t."""

    displacement: Float[Tensor, "*B T H W 2"]  # px
    valid: Bool[Tensor, "*B T H W"]  # the position is known and the point is visible in frame t
    absent: Bool[Tensor, "*B T H W"]  # known to be hidden there


@dataclass(frozen=True, kw_only=True)
class Noise(TensorStruct):
    """The random numbers of one training clip, drawn with the sample: the same on any rank and worker.

    ``noise.map(lambda x: x[:, t])`` is that of one frame.
    """

    choice: Float[Tensor, "*B T N"]  # uniform in [0, 1): where refinement starts
    jitter: Float[Tensor, "*B T N 2"]  # standard normal: how far that start is moved
    drop: Float[Tensor, "*B T N"]  # uniform in [0, 1): which memory frames are dropped or replaced


@dataclass(frozen=True, kw_only=True)
class VideoSample(TensorStruct):
    """One clip with ground truth; an image pair is a clip of two frames."""

    video: UInt8[Tensor, "*B T 3 H W"]  # RGB
    queries: Queries
    tracks: Float[Tensor, "*B T N 2"]  # px, finite everywhere
    visible: Bool[Tensor, "*B T N"]
    labelled: Bool[Tensor, "*B T N"]  # visibility is known
    located: Bool[Tensor, "*B T N"]  # position is known
    name: str | tuple[str, ...]  # "<dataset>/<clip>", enough to find it again
    flow: DenseFlow | None = None
    noise: Noise | None = None
    dataset: Int[Tensor, "*B"] | None = None  # once collated: the ``dataset_number`` of each name


def dataset_number(name: str) -> int:
    """A number for the dataset in a clip's name, by which a GPU can tell datasets apart."""
    return crc32(name.partition("/")[0].encode())


@dataclass(frozen=True, kw_only=True)
class PairSample(TensorStruct):
    """Two posed views with depth, each in the upper-left corner of a frame, so that pairs can be stacked."""

    image0: UInt8[Tensor, "*B 3 H W"]  # RGB; black beyond size0
    image1: UInt8[Tensor, "*B 3 H W"]
    size0: Int[Tensor, "*B 2"]  # height and width of the view itself, px
    size1: Int[Tensor, "*B 2"]
    depth0: Float[Tensor, "*B H W"]  # along the optical axis, in the unit of the pose; 0 where unknown
    depth1: Float[Tensor, "*B H W"]
    intrinsics0: Float[Tensor, "*B 3 3"]  # to raster pixels: the upper-left pixel's centre is (0.5, 0.5)
    intrinsics1: Float[Tensor, "*B 3 3"]
    pose_0to1: Float[Tensor, "*B 4 4"]  # from the camera frame of view 0 to that of view 1
    name: str | tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class LocalFeatures(TensorStruct):
    """The keypoints of one image with their descriptors, the strongest first."""

    xy: Float[Tensor, "*B K 2"]  # px
    geometry: Float[Tensor, "*B K G"]  # of the detector: (size, angle in rad), or (score,)
    descriptors: Float[Tensor, "*B K D"]  # of unit length; or -1 and +1, the bits of a binary one
    present: Bool[Tensor, "*B K"]  # False: padding
    size: Int[Tensor, "*B 2"]  # height and width of the image, px


@dataclass(frozen=True, kw_only=True)
class FeaturePair(TensorStruct):
    """The keypoints of two images, and where those of each lie in the other."""

    features0: LocalFeatures
    features1: LocalFeatures
    moved0: Float[Tensor, "*B K0 2"]  # the keypoints of image 0, px of image 1; 0 where not known
    known0: Bool[Tensor, "*B K0"]  # visible there, at a known position
    moved1: Float[Tensor, "*B K1 2"]  # the keypoints of image 1, px of image 0
    known1: Bool[Tensor, "*B K1"]
    name: str | tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class FeatureLevel(TensorStruct):
    """One feature map: the centre of its cell (column i, row j) lies at ``stride * (i, j) + offset`` px."""

    map: Float[Tensor, "*B C H W"]  # type: ignore[assignment]  # hides TensorStruct.map
    stride: float
    offset: float


@dataclass(frozen=True, kw_only=True)
class MatchLevel(FeatureLevel):
    """A frame's cells as the coarse matcher compares points with them; K cells, row by row."""

    directions: Float[Tensor, "*B K C"]  # of unit length: class logits are cosines with these
    contexts: tuple[tuple[Tensor, Tensor], ...]  # keys and values, *B h K d, for each block of attention

    @property
    def grid(self) -> CellGrid:
        rows, columns = self.map.shape[-2:]
        return CellGrid(rows=rows, columns=columns, stride=self.stride, offset=self.offset)


@dataclass(frozen=True, kw_only=True)
class FeaturePyramid(TensorStruct):
    """An encoded frame: the levels that refinement correlates with, and the cells of coarse matching."""

    levels: tuple[FeatureLevel, ...]  # coarse to fine, each L2-normalised over channels
    height: int  # px of the frame itself; cells beyond it are padding
    width: int
    matching: MatchLevel | None = None  # None: not encoded by the coarse matcher
    semantic: FeatureLevel | None = None  # DINOv2's, on the cells of the first level: ``models/semantics.py``


@dataclass(frozen=True, kw_only=True)
class Estimate(TensorStruct):
    """Where each point is in one frame, with its certainty and occlusion."""

    xy: Float[Tensor, "B N 2"]  # px
    certainty: Float[Tensor, "B N"]  # logit; higher: xy is close to the truth
    occlusion: Float[Tensor, "B N"]  # logit; higher: the point is hidden


@dataclass(frozen=True, kw_only=True)
class TemporalMemory(TensorStruct):
    """The past of each point, in rings of fixed capacity, newest first."""

    patches: tuple[Tensor, ...]  # per level: B N M P C, template-size patches; 0 where ``gate`` is
    tokens: Float[Tensor, "B N M C"]  # of the coarse matcher, there
    gate: Float[Tensor, "B N M"]  # how sure the tracker was when it wrote the slot; 0 = empty
    written: Int[Tensor, "B N"]  # how many times a slot has been written
    keys: Float[Tensor, "B N L F D"]  # of the refiner's tokens in the last F frames, per level
    values: Float[Tensor, "B N L F D"]
    filled: Float[Tensor, "B N F"]  # 1 where that frame holds something


@dataclass(frozen=True, kw_only=True)
class TrackState(TensorStruct):
    """All that is kept from frame to frame; each tensor starts with B N, so points can be selected."""

    alive: Bool[Tensor, "B N"]  # born in this frame or before
    token: Float[Tensor, "B N C"]  # the query as the coarse matcher sees it
    templates: tuple[Tensor, ...]  # per level: B N P C, the patch around the query in its own frame
    last: Estimate
    velocity: Float[Tensor, "B N 2"]  # px moved in the last frame
    memory: TemporalMemory

    def moved_to(self, xy: Float[Tensor, "B N 2"], which: Bool[Tensor, "B N"]) -> TrackState:
        """The state with some points moved to ``xy`` (px) in the frame that was just tracked."""
        step = torch.where(which[..., None], xy - self.last.xy, 0.0)
        last = replace(self.last, xy=self.last.xy + step)
        return replace(self, last=last, velocity=self.velocity + step)


@dataclass(frozen=True, kw_only=True)
class FramePrediction(TensorStruct):
    """The result of one frame, with the stages that training supervises."""

    xy: Float[Tensor, "B N 2"]  # px; the query itself until the frame after its birth
    visible: Bool[Tensor, "B N"]
    confidence: Float[Tensor, "B N"]  # P(visible and within 8 px at 256 scale)
    supervised: Bool[Tensor, "B N"]  # born in an earlier frame: the loss counts here
    cells: Float[Tensor, "B N classes"]  # coarse class logits over the grid, row by row, the dustbin last
    grid: CellGrid  # which cells those classes are
    coarse: Estimate
    start: Float[Tensor, "B N 2"] | None = None  # px; where refinement began
    refined: tuple[Estimate, ...]  # one per iteration, coarse level first
    levels: tuple[int, ...]  # the level of each entry of ``refined``
    anchor_cells: Float[Tensor, "B A classes"] | None = None
    dense: Float[Tensor, "B N P 2"] | None = None  # px from ``xy`` to where each template pixel is now
    dense_offsets: Float[Tensor, "P 2"] | None = None  # px from the query to each template pixel at birth


@dataclass(frozen=True, kw_only=True)
class CellGrid:
    """The cells that the coarse matcher classifies over."""

    rows: int
    columns: int
    stride: float
    offset: float


class Reason(IntEnum):
    """Why a point is hidden in a frame; ``stages/visibility`` decides it. Files store these numbers."""

    VISIBLE = 0  # it is not
    OCCLUDED = 1  # the network does not see it, and takes it to be covered
    OUTSIDE = 2  # the network does not see it, and its position lies outside the frame
    LOST = 3  # the network takes it to be uncovered, but is not sure where it is
    VETOED = 4  # the network or its patch found it, but the verifier distrusts the track
    CUT = 5  # it was found behind a hard cut, but not yet confidently
    NOT_TRACKED = 6  # the frame comes before its query, or after tracking was stopped


@dataclass(frozen=True, kw_only=True)
class Tracks(TensorStruct):
    """Where points are, in one frame or in several."""

    tracks: Float[Tensor, "*T N 2"]  # px
    visible: Bool[Tensor, "*T N"]
    # P(visible and within 8 px at 256 scale); 0: not tracked there. If it is left out, 1 where visible.
    confidence: Float[Tensor, "*T N"] = None  # type: ignore[assignment]
    reason: UInt8[Tensor, "*T N"] | None = None  # each a ``Reason``; None: not known

    def __post_init__(self) -> None:
        if self.confidence is None:
            object.__setattr__(self, "confidence", torch.as_tensor(self.visible).float())


@dataclass(frozen=True, kw_only=True)
class Prediction(Tracks):
    """The tracks (B T N) of one batch of clips, with everything that training supervises."""

    frames: tuple[FramePrediction, ...]


@dataclass(frozen=True, kw_only=True)
class FrameTracks(Tracks):
    """The points of a stream in one frame, in the order of their ids."""

    ids: Int[Tensor, " N"]


class _StatedParts(tuple[str, ...]):
    """Parts with the names and individuals that they were stated for."""

    stated_for: list[tuple[str, ...]]


def current_parts(
    parts: Sequence[str] | None, names: Sequence[str] | None, individuals: Sequence[str] | None
) -> tuple[str, ...] | None:
    """The parts of a new record; None if ``replace`` has carried them over to other names or individuals.

    Programs rename and select points with ``replace``, and need not know that there are parts.
    """
    if parts is None:
        return None
    stated = _StatedParts(parts)
    stated.stated_for = [() if texts is None else tuple(texts) for texts in (names, individuals)]
    is_stale = getattr(parts, "stated_for", stated.stated_for) != stated.stated_for
    return None if is_stale else stated


@dataclass(frozen=True, kw_only=True)
class VideoTracks(Tracks):
    """The tracks (T N) of one video, on the CPU and in its own pixels: all that a file of tracks can hold.

    Users get them as a ``TrackResult``, which adds the methods to save and draw them.
    """

    size: tuple[int, int] | None = None  # height and width of the video; None: not known
    pixel_aspect: float = 1.0  # a pixel's width by its height; 1 also if it is not known
    fps: float | None = None  # at which the frames were taken; None: not known
    playback_fps: float | None = None  # at which they are played, as in slow motion; None: the same
    times: Float[Tensor, " T"] | None = None  # float64 s, when each frame was taken; None: not known
    frames: Int[Tensor, " T"] | None = None  # their numbers in the video; None: all from 0 on
    queries: Float[Tensor, "N 3"] | None = None  # float64 (t, x, y) as given
    ids: Int[Tensor, " N"] | None = None  # the points' numbers; None: all from 0 on
    cuts: tuple[int, ...] = ()  # rows of the first frames behind hard cuts
    names: tuple[str, ...] | None = None  # what people call the points; "" for one without a name
    keyframes: Float[Tensor, "K 4"] | None = None  # float64 (column, t, x, y); None: only the queries
    individuals: tuple[str, ...] | None = None  # the animal of each point; None: they are not stated
    parts: tuple[str, ...] | None = None  # what each point is of its animal; None: its name tells
    predicted: Float[Tensor, "M 3"] | None = None  # float64 (t, x, y): keyframes that no person placed
    edges: tuple[tuple[str, str], ...] = ()  # the skeleton: pairs of parts, which are joined in each animal
    images: tuple[str, ...] | None = None  # of a video of image files: the path of each frame, by its number
    checksums: tuple[str, ...] | None = None  # of those files; "" for one that was not tracked
    is_stills: bool = False  # the images have nothing to do with each other
    settled: Bool[Tensor, "T N"] | None = None  # by a person's answer in a nearby frame; None: nowhere

    def __post_init__(self) -> None:
        super().__post_init__()
        object.__setattr__(self, "parts", current_parts(self.parts, self.names, self.individuals))
        # Programs select frames and points with ``replace``, and need not know of these marks.
        if self.settled is not None and self.settled.shape != self.visible.shape:
            object.__setattr__(self, "settled", None)

    @property
    def is_settled(self) -> Bool[Tensor, "T N"]:
        """``settled``, also if there is none."""
        return torch.zeros_like(self.visible) if self.settled is None else self.settled

    @property
    def labels(self) -> list[str]:
        """What to write beside each point: its name, or else its id."""
        num_points = self.tracks.shape[1]
        ids = range(num_points) if self.ids is None else self.ids.tolist()
        return [name or str(key) for name, key in zip(self.names or [""] * num_points, ids, strict=True)]

    @property
    def first_frame(self) -> Int[Tensor, " N"]:
        """The first frame in which each point was tracked; T for none."""
        known = self.confidence > 0
        none = torch.full(known.shape[1:], len(known))
        return torch.where(known.any(0), known.int().argmax(0), none) if len(known) else none
