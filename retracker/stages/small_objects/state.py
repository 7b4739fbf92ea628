"""What is remembered of each small object, and what the stage says of it."""

from dataclasses import dataclass, replace

from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.stages.lookout.state import Origins
from retracker.stages.small_objects.windows import SpotLooks
from retracker.types import TensorStruct


@dataclass(frozen=True, kw_only=True)
class Spots(TensorStruct):
    """Each point as a small object.

    ``phases.py`` names the combinations of ``is_moving``, ``leads`` and ``missing``.
    """

    looks: SpotLooks
    xy: Float[Tensor, "*N 2"]  # its centre
    tracked_xy: Float[Tensor, "*N 2"]  # where the network has that
    velocity: Float[Tensor, "*N 2"]  # against the ground
    probability: Float[Tensor, "*N"]  # with which the spotter last found it; 0 if it did not
    is_moving: Bool[Tensor, "*N"]  # it was seen in the last frame, and was not slow
    leads: Bool[Tensor, "*N"]  # the network had lost it in the last frame
    missing: Int[Tensor, "*N"]  # frames in a row in which neither network nor spotter had it
    origin: Origins | None = None  # only with a lookout

    def only(self, kept: Bool[Tensor, "*N"]) -> Spots:
        """These spots, of which no others than the ``kept`` ones are looked for."""
        looks = replace(self.looks, isolation=self.looks.isolation * kept)
        if self.origin is None:
            return replace(self, looks=looks)
        origin = replace(self.origin, is_watched=self.origin.is_watched & kept)
        return replace(self, looks=looks, origin=origin)


@dataclass(frozen=True, kw_only=True)
class Sighting(TensorStruct):
    """What this stage says of each point; pixels are of the working size."""

    xy: Float[Tensor, "N 2"]  # the spotter's position
    leads: Bool[Tensor, " N"]  # the spot is not where the network is: it is missing, or
    is_elsewhere: Bool[Tensor, " N"]  # at ``xy``
    probability: Float[Tensor, " N"]  # that the spot is at ``xy``; 0 where it was not looked for or not found
    is_found: Bool[Tensor, " N"]  # that probability is high enough to call the point visible
    is_paused: Bool[Tensor, " N"]  # it is fast, and yet its place is unchanged: the video repeats a frame
