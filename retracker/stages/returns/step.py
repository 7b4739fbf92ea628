"""One frame of the stage: give lost points a second start, and go on from it if the gate agrees."""

from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

import torch
from jaxtyping import Bool, Float, Int
from torch import Tensor

from retracker.geometry.coords import inside
from retracker.media.resizing import Size
from retracker.models.network import QUERY_LOGIT
from retracker.models.ops import probability
from retracker.stages.config import TrackingConfig
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.patches import step as patches
from retracker.stages.patches.alignment import PatchAlignment
from retracker.stages.patches.state import PatchState, PatchTracks
from retracker.stages.returns import gate, search
from retracker.stages.returns.settings import ReturnConfig
from retracker.stages.returns.state import Returns
from retracker.stages.selection import RareWork, Selection, select
from retracker.stages.state import GroupState
from retracker.stages.tracker import ReTracker
from retracker.stages.visibility.step import confidence_before_verifier
from retracker.types import FramePrediction, TensorStruct, Tracks, TrackState, where


class Hypothesis(NamedTuple):
    """Where network and patches have found the points from one start, and their states after it."""

    prediction: FramePrediction
    network: TrackState
    aligned: PatchAlignment
    templates: PatchState | None


@dataclass(frozen=True, kw_only=True)
class Candidates(TensorStruct):
    """The best matches of lost points. Other slots may be computed with them, and have both flags off."""

    slots: Int[Tensor, " n"]
    known: Returns
    expected: Float[Tensor, "n 2"]  # where the first start has ended
    xy: Float[Tensor, "n 2"]
    cues: Float[Tensor, "n cues"]
    is_promising: Bool[Tensor, " n"]  # it gets a second start
    match_xy: Float[Tensor, "n 2"]
    is_matched: Bool[Tensor, " n"]  # it is reported at ``match_xy`` while it is hidden


@dataclass(frozen=True, kw_only=True)
class Outcome(TensorStruct):
    """What has come of the search for each point."""

    is_back: Bool[Tensor, " N"]  # it goes on from its second start
    probability: Float[Tensor, " N"]  # the gate's, of those
    match_xy: Float[Tensor, "N 2"]
    is_matched: Bool[Tensor, " N"]  # while it is hidden, it is reported at ``match_xy``


def admit(
    net: ReTracker, frame: EncodedFrame, state: Returns | None, births: Births, config: TrackingConfig
) -> Returns | None:
    """Describe the new points, and their look-alikes in this frame."""
    if net.gate is None or not config.is_on("returns") or not births.any_born:
        return state
    new = select(births.born, steady=True)
    with torch.autocast(births.xy.device.type, enabled=False):
        descriptors, likeness = search.with_look_alikes(frame, new.take(births.xy), net.steerer)
    never = torch.zeros_like(new.computed)
    fresh = Returns(descriptors=descriptors, likeness=likeness, lost_frames=never, has_query=new.is_wanted)
    state = state or fresh.map(lambda x: x.new_zeros(len(births.born), *x.shape[1:]))
    return state.map(new.put, fresh)


def search_lost(
    net: ReTracker,
    frame: EncodedFrame,
    before: GroupState,
    state: Returns | None,
    first: Hypothesis,
    config: TrackingConfig,
) -> tuple[Hypothesis, Outcome | None]:
    """The ``first`` hypothesis, with the second for the points that are back. None: no point is lost."""
    if net.gate is None or state is None or before.network is None or first.templates is None:
        return first, None
    rules = config.returns
    is_doubtful = confidence_before_verifier(first.prediction, first.aligned, config) < rules.found_confidence
    is_lost = state.has_query & (state.lost_frames > 0) & is_doubtful
    if before.spots is not None:
        is_lost = is_lost & ~before.spots.leads  # the spotter has a search of its own
    lost = select(is_lost, steady=True)
    if lost.is_empty:
        return first, None

    candidates = propose(net.gate, frame, state, first, lost, rules)
    never = torch.zeros_like(is_lost)
    outcome = Outcome(
        is_back=never,
        probability=never.float(),
        match_xy=lost.put(first.aligned.xy, candidates.match_xy),
        is_matched=lost.put(never, candidates.is_matched),
    )
    promising = select(candidates.is_promising, RareWork.SECOND_START, steady=True)
    if promising.is_empty:
        return first, outcome

    tried = candidates.map(promising.take)
    second = start_again(net, frame, before.network, first.templates, tried, config)
    logit = judge(net.gate, frame, tried, second)
    is_back = tried.is_promising & (probability(logit) > rules.accept_probability)
    if select(is_back).is_empty:
        return first, outcome
    back = Selection(never.index_copy(0, tried.slots, is_back), tried.slots, has_others=True)
    outcome = replace(
        outcome, is_back=back.mask, probability=back.put(outcome.probability, probability(logit))
    )
    return merged(first, as_found(second, logit), back), outcome


def propose(
    net: gate.Gate,
    frame: EncodedFrame,
    state: Returns,
    first: Hypothesis,
    lost: Selection,
    config: ReturnConfig,
) -> Candidates:
    """Search the frame for the lost points, and ask the gate which deserve a second start."""
    known = state.map(lost.take)
    expected = lost.take(first.aligned.xy)
    with torch.autocast(expected.device.type, enabled=False):
        proposal = search.propose(frame, known.descriptors, expected, config.distance_cost)
        of_first = lost.take(gate.fit(first.prediction, first.aligned))
        cues = gate.proposal_cues(frame, known, proposal, expected, of_first)
        is_promising = probability(net.screen(cues)) >= config.try_probability
        match_xy, is_matched = best_match(frame, known, expected, config)
    return Candidates(
        slots=lost.computed,
        known=known,
        expected=expected,
        xy=proposal.xy,
        cues=cues,
        is_promising=lost.is_wanted & is_promising,
        match_xy=match_xy,
        is_matched=lost.is_wanted & is_matched,
    )


def judge(net: gate.Gate, frame: EncodedFrame, tried: Candidates, second: Hypothesis) -> Float[Tensor, " n"]:
    """The gate's logit that each second start has found its point."""
    with torch.autocast(tried.slots.device.type, enabled=False):
        cues = gate.start_cues(
            frame, tried.known, second.prediction, second.aligned, tried.xy, tried.expected
        )
        attempt = gate.Attempt(
            slots=tried.slots,
            is_tried=tried.is_promising,
            xy=second.aligned.xy,
            proposal_cues=tried.cues,
            start_cues=cues,
        )
        return net(attempt)


def report(
    tracks: Tracks, is_seen: Bool[Tensor, " N"], state: Returns | None, outcome: Outcome | None, size: Size
) -> tuple[Tracks, Returns | None]:
    """Put hidden points at their best match, unless they have left the frame, and count lost frames."""
    if state is None:
        return tracks, None
    is_lost = ~is_seen
    if outcome is not None:
        has_left = ~inside(tracks.tracks, size)
        xy = torch.where((outcome.is_matched & is_lost & ~has_left)[:, None], outcome.match_xy, tracks.tracks)
        confidence = torch.where(outcome.is_back, outcome.probability, tracks.confidence)
        tracks = replace(tracks, tracks=xy, confidence=confidence)
        is_lost = is_lost | outcome.is_back  # the network may need the gate in the next frame, too
    return tracks, replace(state, lost_frames=(state.lost_frames + 1) * is_lost)


def start_again(
    net: ReTracker,
    frame: EncodedFrame,
    before: TrackState,
    templates: PatchState,
    tried: Candidates,
    config: TrackingConfig,
) -> Hypothesis:
    """Track the promising points through this frame as if they had rested at their matches in the last one.

    Points that see each other are all computed, and the others start where they were.
    """
    slots, xy = tried.slots, tried.xy
    network = before.map(lambda x: x[:, slots])
    resting = replace(network, last=replace(network.last, xy=xy[None]), velocity=0 * network.velocity)
    network = where(tried.is_promising[None], resting, network)
    everyone = torch.ones_like(network.alive)
    # Their memory is written in any case: it is kept only if the gate agrees.
    prediction, network = net.step(frame.features, network, xy[None], ~everyone, None, everyone, births=False)
    prediction = replace(prediction, visible=everyone)

    templates = templates.map(lambda x: x[slots])
    templates = replace(templates, tracks=replace(PatchTracks.resting(xy), affine=templates.tracks.affine))
    aligned, aligned_templates = patches.align(templates, frame.grey_levels, prediction, ~everyone[0], config)
    return Hypothesis(prediction=prediction, network=network, aligned=aligned, templates=aligned_templates)


def as_found(second: Hypothesis, logit: Float[Tensor, " n"]) -> Hypothesis:
    """The hypothesis with the gate's certainty in place of the network's, and without the jump's velocity."""
    certainty = logit[None].clamp(max=QUERY_LOGIT)
    found = replace(second.network.last, certainty=certainty, occlusion=0 * certainty - QUERY_LOGIT)
    prediction = second.prediction
    return second._replace(
        prediction=replace(
            prediction, confidence=probability(certainty), refined=(*prediction.refined[:-1], found)
        ),
        network=replace(second.network, last=found, velocity=0 * second.network.velocity),
    )


def merged(first: Hypothesis, second: Hypothesis, back: Selection) -> Hypothesis:
    """The hypothesis of all points, with the ``second`` for those that are back."""
    assert first.templates is not None and second.templates is not None
    in_batch = partial(back.put, dim=1)
    predictions = (replace(x.prediction, dense=None, dense_offsets=None) for x in (first, second))
    return Hypothesis(
        prediction=next(predictions).map(in_batch, next(predictions)),
        network=first.network.map(in_batch, second.network),
        aligned=first.aligned.map(back.put, second.aligned),
        templates=replace(
            first.templates, tracks=first.templates.tracks.map(back.put, second.templates.tracks)
        ),
    )


def best_match(
    frame: EncodedFrame, known: Returns, expected: Float[Tensor, "n 2"], config: ReturnConfig
) -> tuple[Float[Tensor, "n 2"], Bool[Tensor, " n"]]:
    """Where DINOv2 sees each lost point, and which are reported there rather than where they are expected."""
    tokens = known.descriptors.token
    if config.report_gain is None or frame.tokens is None or tokens is None:
        return expected, torch.zeros_like(known.has_query)
    xy, gain = search.best_token(frame.tokens, frame.net_size, tokens, expected, config.report_distance_cost)
    return xy, (known.lost_frames >= config.report_after) & (gain > config.report_gain)
