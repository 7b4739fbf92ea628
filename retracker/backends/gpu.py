"""A GPU's backend: a frame is two pure functions of fixed shapes, which never ask the device a question.

One encodes the frame, and one runs all stages. The host waits once, for the tracks. On NVIDIA's GPUs the
functions are replayed as graphs, and serve several videos at once.
"""

from collections.abc import Callable, Generator, Hashable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from math import ceil
from threading import Lock
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from retracker.backends.base import Answer, Backend, run_stages
from retracker.backends.batch import Batch, Request, current_place
from retracker.backends.capacities import Capacities
from retracker.backends.flow import FrameWithFlow, shrunk
from retracker.backends.replay import KEPT_BYTES, Replayer, layout
from retracker.backends.slots import GROUP_SIZE, common_group_size, fitting_videos, gpu_group_size
from retracker.devices import net_device
from retracker.graphs import CudaGraphs
from retracker.media.resizing import Size
from retracker.media.sources import Frame
from retracker.models.dispatch import Kernels, using
from retracker.stages.config import TrackingConfig
from retracker.stages.encoding import FrameSizes, encode_images, frozen_tokens, grey_levels, resized
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.patches.alignment import solve_definite
from retracker.stages.selection import RareWork, WithCapacities, selecting
from retracker.stages.state import GroupState
from retracker.stages.tracker import ReTracker
from retracker.types import FeaturePyramid, TensorStruct

WIDENING = 4  # how many times its own slots a video computes at most, to be in a batch with a fuller one
TOKENS, ENCODING, STAGES = range(3)  # the order of a frame's work


@dataclass(frozen=True, kw_only=True)
class Pixels(TensorStruct):
    """What is encoded."""

    image: UInt8[Tensor, "3 H W"] | None = None
    tokens: Tensor | None = None


@dataclass(frozen=True, kw_only=True)
class StageInputs(TensorStruct):
    """What the stages are given."""

    frame: EncodedFrame
    state: GroupState
    births: Births


@dataclass(frozen=True, kw_only=True)
class StageOutputs(TensorStruct):
    """What they return. All that the host reads lies in one tensor, so that it waits once."""

    answer: Answer
    report: Float[Tensor, " n"]  # the demand for each ``RareWork``, then the tracks and the stages' positions


@dataclass(frozen=True, kw_only=True)
class Kept:
    """What the trackers of one model share, so that the second video begins with the graphs of the first."""

    fingerprint: Hashable
    replayer: Replayer
    capacities: Capacities
    at_work: WeakSet[GpuBackend] = field(default_factory=WeakSet)  # those in the middle of a video


_kept: WeakKeyDictionary[nn.Module, Kept] = WeakKeyDictionary()  # not in the model, which users copy and save
_keeping = Lock()


def eliminate(matrix: Float[Tensor, "n K K"], right: Float[Tensor, "n K P"]) -> Float[Tensor, "n K P"]:
    """``solve_definite`` by Gauss and Jordan. Torch may call MAGMA for it, which no graph can hold."""
    size = matrix.shape[-1]
    rows = torch.cat([matrix, right], dim=-1)
    for index, is_pivot in enumerate(torch.eye(size, dtype=torch.bool, device=matrix.device)):
        pivot_row = rows[:, None, index] / rows[:, None, index, index, None]
        rows = torch.where(
            is_pivot[:, None], pivot_row, rows.addcmul(rows[..., index, None], pivot_row, value=-1)
        )
    return rows[..., size:]


KERNELS: Kernels = {solve_definite: eliminate}


def recorder_for(device: torch.device) -> CudaGraphs | None:
    """Only NVIDIA's GPUs replay graphs, and let several threads use them."""
    return CudaGraphs(device) if device.type == "cuda" else None


def kept_for(model: ReTracker) -> Kept:
    """What earlier trackers have left, unless the model has changed since."""
    fingerprint = fingerprint_of(model)
    with _keeping:
        if model not in _kept or _kept[model].fingerprint != fingerprint:
            _kept[model] = Kept(
                fingerprint=fingerprint,
                replayer=Replayer(recorder_for(net_device(model)), fuse=model.is_frozen),
                capacities=Capacities(all_or_none=not model.independent_points, fused=model.is_frozen),
            )
        return _kept[model]


class GpuBackend(Backend):
    """Rounding depends on how many points and videos are computed together."""

    time_grows_with_points = False
    grows_groups = True

    def __init__(self, model: ReTracker) -> None:
        super().__init__(model)
        self.has_own_memory = self.device.type == "cuda"
        self._parts = list(model.modules())
        self._weights = [x.detach() for x in (*model.parameters(), *model.buffers())]  # which graphs read
        self._batch: Batch | None = None  # the latest, with its threads and what it has learnt of the memory
        self._kept = kept_for(model)
        self.frees_host = self._kept.replayer.has_graphs

    @cached_property
    def net(self) -> ReTracker:
        """Where there are graphs, they take the place of ``torch.compile``."""
        model = self.model
        return model.uncompiled() if model.compiled and self._kept.replayer.has_graphs else model

    @property
    def way(self) -> str:
        """How frames run: plain, replayed or fused."""
        return self._kept.replayer.way

    def encode(
        self,
        frame: Frame | FrameWithFlow,
        sizes: FrameSizes,
        config: TrackingConfig,
        previous: UInt8[Tensor, "h w"] | None = None,  # noqa: ARG002 -- the flow is computed when it is needed
        tokens: Tensor | None = None,
    ) -> EncodedFrame:
        net = self.net

        def encode(given: Pixels) -> EncodedFrame:
            assert given.image is not None
            images = resized(given.image, sizes.needed)
            encoded = encode_images(net, images, sizes, config, given.tokens)
            return replace(encoded, grey_levels=grey_levels(images, sizes))

        image = self._sent(frame.pixels if isinstance(frame, FrameWithFlow) else frame)
        encoded = self._compute(ENCODING, (sizes, config), encode, Pixels(image=image, tokens=tokens))
        if isinstance(frame, FrameWithFlow):
            return replace(encoded, flow_image=frame.flow_image, flow=frame.flow)
        return replace(encoded, flow_image=shrunk(frame, sizes.net)[1]) if config.needs_flow else encoded

    def frozen_tokens(self, image: UInt8[Tensor, "3 h w"]) -> Tensor:
        def tokens_of(given: Any) -> Pixels:
            return Pixels(tokens=frozen_tokens(self.net, given.image))

        tokens = self._compute(TOKENS, (), tokens_of, Pixels(image=self._sent(image))).tokens
        assert tokens is not None
        return tokens

    def step(
        self,
        frame: EncodedFrame,
        state: GroupState,
        births: Births,
        config: TrackingConfig,
        *,
        with_stages: bool,
    ) -> Answer:
        if self._is_watched():
            return super().step(frame, state, births, config, with_stages=with_stages)
        inputs = StageInputs(frame=replace(frame, flow_image=None), state=state, births=births)
        inputs = self._with_sent_births_and_flow(inputs)
        precision = self._precision()
        compute = partial(self._run_stages, config=config, with_stages=with_stages, precision=precision)
        with_births = replace(inputs, births=replace(inputs.births, any_born=True))
        return self._ask(STAGES, (config, with_stages, precision, layout(with_births)), compute, inputs)

    def group_size(self, features: FeaturePyramid, num_points: int, num_spare: int) -> int:
        if self.net.independent_points:
            return gpu_group_size(self.net, features, num_points + num_spare)
        return common_group_size(self.net, features, num_points, num_points + num_spare)

    def num_slots(self, num_used: int, size: int) -> int:
        place = current_place()
        if place is None or not self.net.independent_points or place.batch.has_run_out_of_memory:
            return super().num_slots(num_used, size)
        needs = place.batch.num_slots
        own = needs[place.number] = min(size, GROUP_SIZE * ceil(num_used / GROUP_SIZE))
        return max(need for need in needs if need <= WIDENING * own)

    def num_places(self, size: Size, num_points: int) -> int:
        return fitting_videos(self.net, size, num_points) if self._can_batch() else 1

    def together[Result](
        self, jobs: Iterable[Callable[[], Result]], num_places: int
    ) -> Generator[tuple[int, Result | Exception]]:
        if num_places == 1 or not self._can_batch():
            yield from super().together(jobs, 1)
            return
        if self._batch is None or self._batch.num_places != num_places:
            self._batch = Batch(num_places)
        self._kept.at_work.add(self)
        yield from self._batch.run(jobs, self._surroundings())

    def rest(self) -> None:
        at_work = self._kept.at_work
        if (place := current_place()) is not None and self in at_work:  # else the pass is yet to begin
            place.batch.excuse(place)
        at_work.discard(self)
        if not at_work:
            self._kept.replayer.release(above_bytes=KEPT_BYTES)

    def _can_batch(self) -> bool:
        return self._kept.replayer.has_graphs and current_place() is None and not self._is_watched()

    def _is_watched(self) -> bool:
        """Whether a layer has hooks. They must be called, and once for each frame."""
        return any(part._forward_hooks or part._forward_pre_hooks for part in self._parts)

    def _compute[In: TensorStruct, Out: TensorStruct](
        self, order: int, name: Hashable, function: Callable[[In], Out], inputs: In
    ) -> Out:
        """The result of a function that the host need not read."""
        precision = self._precision()
        if self._is_watched():
            with self.inference():
                return function(inputs)
        compute = partial(self._run, (order, name), function, precision=precision)
        return self._ask(order, (name, precision, layout(inputs)), compute, inputs)

    def _ask(self, order: int, name: Hashable, compute: Callable[[list[Any]], list[Any]], inputs: Any) -> Any:
        """Compute for this video; in a batch, together with those that ask the same."""
        self._kept.at_work.add(self)
        if (place := current_place()) is None:
            return compute([inputs])[0]
        key = id(self._kept), order, name
        return place.batch.ask(place, Request(key=key, order=order, inputs=inputs, compute=compute))

    def _run_stages(
        self,
        videos: list[StageInputs],
        config: TrackingConfig,
        *,
        with_stages: bool,
        precision: torch.dtype | None,
    ) -> list[Answer]:
        """Run the stages until no work wants more than its capacity."""
        any_born = any(x.births.any_born for x in videos)
        videos = [replace(x, births=replace(x.births, any_born=any_born)) for x in videos]
        num_slots = len(videos[0].births.born)
        while True:
            capacities = self._kept.capacities.of(num_slots)
            function = partial(with_report, self.net, config, capacities, with_stages=with_stages)
            outputs = self._run(
                (STAGES, config, with_stages, capacities), function, videos, precision=precision
            )
            reports = torch.stack([x.report for x in outputs]).cpu()
            demand = reports[:, : len(RareWork)].amax(0).int().tolist()
            if self._kept.capacities.sufficed(num_slots, capacities, demand):
                return [as_reported(x.answer, report) for x, report in zip(outputs, reports, strict=True)]
            del outputs

    def _run(
        self, name: Hashable, function: Callable, videos: Sequence[Any], *, precision: torch.dtype | None
    ) -> list[Any]:
        """Run a function. If memory runs out, once more with that of the graphs."""
        kind, replayer = self.device.type, self._kept.replayer

        def in_precision(inputs: TensorStruct) -> TensorStruct:
            # A graph would go on reading a cached cast after its memory was freed.
            with torch.autocast(kind, precision, enabled=precision is not None, cache_enabled=False):
                return function(inputs)

        with (
            torch.inference_mode(mode=False),
            torch.no_grad(),
            torch.autocast(kind, enabled=False),
            using(KERNELS),
        ):
            try:
                return replayer.run((name, precision), in_precision, videos)
            except torch.OutOfMemoryError:
                if not replayer.make_room():
                    raise
            return replayer.run((name, precision), in_precision, videos)

    def _precision(self) -> torch.dtype | None:
        """That of this thread's autocast."""
        kind = self.device.type
        return torch.get_autocast_dtype(kind) if torch.is_autocast_enabled(kind) else None

    def _surroundings(self) -> Callable[[], AbstractContextManager]:
        """What gives another thread the precision and the stream of this one."""
        kind, precision = self.device.type, self._precision()
        stream = torch.cuda.current_stream(self.device) if kind == "cuda" else None

        @contextmanager
        def surroundings() -> Iterator[None]:
            with torch.autocast(kind, precision, enabled=precision is not None), torch.cuda.stream(stream):
                yield

        return surroundings

    def _sent(self, values: Tensor) -> Tensor:
        """On the device. CUDA takes memory that is not pinned at once, without waiting for earlier work."""
        return values.to(self.device, non_blocking=self.device.type == "cuda" and not values.is_pinned())

    def _with_sent_births_and_flow(self, inputs: StageInputs) -> StageInputs:
        """Both go to the device in one copy."""
        flow = inputs.frame.flow
        parts = [*inputs.births.tensors(), *(flow.tensors() if flow else ())]
        copies = self._sent(torch.cat([x.flatten().float() for x in parts])).split([x.numel() for x in parts])
        sent = (copy.view(x.shape).to(x.dtype) for copy, x in zip(copies, parts, strict=True))
        births = inputs.births.with_tensors(sent)
        return replace(
            inputs, births=births, frame=replace(inputs.frame, flow=flow and flow.with_tensors(sent))
        )


def with_report(
    net: ReTracker,
    config: TrackingConfig,
    capacities: tuple[int, ...],
    inputs: StageInputs,
    *,
    with_stages: bool,
) -> StageOutputs:
    """The stages, with a capacity for each ``RareWork``."""
    selector = WithCapacities(dict(zip(RareWork, capacities, strict=True)))
    with selecting(selector):
        answer = run_stages(net, inputs.frame, inputs.state, inputs.births, config, with_stages=with_stages)
    nobody = inputs.births.xy.new_zeros(())
    read = [*(selector.demand.get(work, nobody) for work in RareWork), *_read_by_host(answer).tensors()]
    return StageOutputs(answer=answer, report=torch.cat([x.reshape(-1).float() for x in read]))


def as_reported(answer: Answer, report: Float[Tensor, " n"]) -> Answer:
    """The answer with the tracks and the stages' positions of a report that has reached the host."""
    read = _read_by_host(answer)
    parts = iter(report[len(RareWork) :].split([x.numel() for x in read.tensors()]))
    read = read.map(
        lambda x: next(parts).view(x.shape).to(torch.float32 if x.is_floating_point() else x.dtype)
    )
    return replace(read, state=answer.state)


def _read_by_host(answer: Answer) -> Answer:
    return replace(answer, state=GroupState())


def fingerprint_of(model: nn.Module) -> Hashable:
    """What a graph takes for granted: the layers, their settings, and where their weights lie."""

    def described(value: object) -> object:
        if isinstance(value, Tensor):  # its numbers are read anew in each replay, unless that is fused
            return value.data_ptr(), value.shape, value.dtype
        if isinstance(value, dict):
            return tuple((key, described(part)) for key, part in value.items())
        if isinstance(value, tuple | list):
            return tuple(map(described, value))
        return value if isinstance(value, bool | int | float | str | None) else id(value)

    return tuple((type(part), described(vars(part))) for part in model.modules())
