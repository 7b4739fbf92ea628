"""What a tracker asks of the backend of its device."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import cached_property, partial

from jaxtyping import UInt8
from torch import Tensor

from retracker.backends.flow import FrameWithFlow
from retracker.backends.slots import slots_to_compute
from retracker.cpu.accelerate import inference
from retracker.devices import net_device
from retracker.media.resizing import Size
from retracker.media.sources import Frame
from retracker.stages import pipeline
from retracker.stages.config import TrackingConfig
from retracker.stages.encoding import FrameSizes
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.positions import Stages
from retracker.stages.state import GroupState
from retracker.stages.tracker import ReTracker
from retracker.types import FeaturePyramid, TensorStruct, Tracks


@dataclass(frozen=True, kw_only=True)
class Answer(TensorStruct):
    """What the stages make of a frame for one group."""

    tracks: Tracks
    stages: Stages | None
    state: GroupState


class Backend(ABC):
    """Runs the stages on one device: with which kernels, on how many slots, and for which of their points."""

    frees_host = False  # whether threads should decode the next frames meanwhile, and compute their flow
    time_grows_with_points = True  # a GPU takes hardly longer for many than for few
    has_own_memory = False  # whether the points' states leave the host's memory to their tracks

    def __init__(self, model: ReTracker) -> None:
        self.model = model
        self.device = net_device(model)

    @cached_property
    def net(self) -> ReTracker:
        """What is run: the model, or a copy that shares its weights."""
        return self.model

    def inference(self) -> AbstractContextManager:
        """A block without gradients, in which operators are run plainly, with this device's kernels."""
        return inference(self.net)

    @abstractmethod
    def encode(
        self,
        frame: Frame | FrameWithFlow,
        sizes: FrameSizes,
        config: TrackingConfig,
        previous: UInt8[Tensor, "h w"] | None = None,
        tokens: Tensor | None = None,
    ) -> EncodedFrame:
        """Resize a frame and encode it. The caller may then reuse its memory.

        With the ``previous`` frame's ``flow_image`` it may compute the optical flow, too.
        ``tokens`` stand for those of the backbone's frozen transformer, which then does not run.
        """

    @abstractmethod
    def frozen_tokens(self, image: UInt8[Tensor, "3 h w"]) -> Tensor:
        """The tokens of the backbone's frozen transformer, on the device."""

    def step(
        self,
        frame: EncodedFrame,
        state: GroupState,
        births: Births,
        config: TrackingConfig,
        *,
        with_stages: bool,
    ) -> Answer:
        """Run the stages on a group. Births, flow and the answer are on the host, except for its state."""
        frame = replace(frame, flow=frame.flow and frame.flow.to(self.device))
        with self.inference():
            answer = run_stages(
                self.net, frame, state, births.to(self.device), config, with_stages=with_stages
            )
        return replace(
            answer, tracks=answer.tracks.to("cpu"), stages=answer.stages and answer.stages.to("cpu")
        )

    @property
    @abstractmethod
    def grows_groups(self) -> bool:
        """Whether new points enlarge the last group, or else begin another."""

    @abstractmethod
    def group_size(self, features: FeaturePyramid, num_points: int, num_spare: int) -> int:
        """The size of groups for so many points, with room for some more.

        Raises ValueError if they depend on each other, and do not fit into the memory together.
        """

    def num_slots(self, num_used: int, size: int) -> int:
        """How many slots are computed of a group in which none is taken after the first ``num_used``."""
        return slots_to_compute(self.net, num_used, size)

    def map_groups[Group, Result](
        self, work: Callable[[Group], Result], groups: Sequence[Group]
    ) -> list[Result]:
        """Work on the groups of a frame."""
        return [work(group) for group in groups]

    def gains_from_encoding_ahead(self) -> bool:
        """Whether threads that tracking few points leaves idle should encode the next frame."""
        return False

    def num_places(self, size: Size, num_points: int) -> int:  # noqa: ARG002
        """How many videos of this size should be tracked at once, each with so many points."""
        return 1

    def together[Result](
        self,
        jobs: Iterable[Callable[[], Result]],
        num_places: int,  # noqa: ARG002
    ) -> Generator[tuple[int, Result | Exception]]:
        """Do jobs that each track a video, so many at a time if the device gains by that.

        Yields the number of each job when it ends, with its result or with what it has raised.
        """
        for index, job in enumerate(jobs):
            try:
                result: Result | Exception = job()
            except Exception as error:  # noqa: BLE001 -- one video must not end the others
                result = error
            yield index, result

    def rest(self) -> None:  # noqa: B027 -- most have nothing to do
        """Be told that a pass through a video has ended."""


def run_stages(
    net: ReTracker,
    frame: EncodedFrame,
    state: GroupState,
    births: Births,
    config: TrackingConfig,
    *,
    with_stages: bool,
) -> Answer:
    """``pipeline.step``, all on the network's device."""
    seen: list[Stages] = []
    step = partial(pipeline.step, on_stages=seen.append) if with_stages else pipeline.step
    tracks, state = step(net.with_tracking(config), frame, state, births, config)
    return Answer(tracks=tracks, stages=seen[0] if seen else None, state=state)
