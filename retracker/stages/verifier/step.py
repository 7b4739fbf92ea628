"""The verifier's stage: collect what the other stages said, and let ``net.py`` judge it."""

from dataclasses import dataclass

from jaxtyping import Bool, Float
from torch import Tensor

from retracker.stages.motion.state import MotionLayers
from retracker.stages.motion.step import MotionPrior
from retracker.stages.patches.alignment import PatchAlignment
from retracker.stages.verifier.net import Evidence, Verifier
from retracker.stages.verifier.settings import VerifierConfig
from retracker.types import FramePrediction, TensorStruct, TrackState


@dataclass(frozen=True, kw_only=True)
class Verdict(TensorStruct):
    """What the verifier makes of each track in one frame."""

    xy: Float[Tensor, "N 2"]  # between the patch's position and the network's
    probability: Float[Tensor, " N"]  # that the point is visible there


def gather_evidence(
    before: TrackState | None,
    prediction: FramePrediction,
    aligned: PatchAlignment,
    prior: MotionPrior | None,
    layers: MotionLayers | None,
) -> Evidence | None:
    """The estimates of all stages. There are none in a group's first frame, nor without motion layers."""
    if before is None or prior is None or layers is None:
        return None
    return Evidence(
        coarse=prediction.coarse,
        refined=prediction.refined[-1],
        aligned=aligned.xy[None],
        fits=aligned.accepted[None],
        ncc=aligned.ncc[None],
        previous=before.last.xy,
        velocity=before.velocity,
        layer_xy=prior.xy[None],
        layer_motion=prior.motion[None],
        layer_votes=layers.votes[None],
        extent=prior.extent.expand_as(prediction.xy),
    )


def verify(
    verifier: Verifier | None,
    evidence: Evidence | None,
    state: Float[Tensor, "N D"] | None,
    born: Bool[Tensor, " N"],
    config: VerifierConfig,
) -> tuple[Verdict | None, Float[Tensor, "N D"] | None]:
    """The verdict and the verifier's next state. A new point is right by definition, and has no past."""
    if verifier is None or evidence is None or not config.enabled:
        return None, state
    xy, probability, state = verifier(evidence, state, config.max_blend)
    verdict = Verdict(xy=xy[0], probability=probability[0].masked_fill(born, 1.0))
    return verdict, state.masked_fill(born[:, None], 0.0)
