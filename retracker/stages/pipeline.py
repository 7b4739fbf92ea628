"""The whole tracker: what happens to a group of points in one frame, stage by stage.

Each stage is a folder, with its settings, state and step, and its net and loss if it learns. One that is
switched off hands on what it is given. Positions are pixels of the working size.
All stages run on the network's device; ``selection.py`` is how they work on some of the points.
"""

from collections.abc import Callable
from dataclasses import replace

import torch

from retracker.stages.config import TrackingConfig
from retracker.stages.dots import step as dots
from retracker.stages.frame import Births, EncodedFrame
from retracker.stages.motion import step as motion
from retracker.stages.patches import step as patches
from retracker.stages.patches.state import PatchState
from retracker.stages.positions import Stages
from retracker.stages.returns import step as returns
from retracker.stages.small_objects import step as small_objects
from retracker.stages.state import GroupState
from retracker.stages.tracker import ReTracker
from retracker.stages.turning import step as turning
from retracker.stages.verifier import step as verifier
from retracker.stages.verifier.cues import with_cues
from retracker.stages.visibility import step as visibility
from retracker.types import Tracks, TrackState


def step(
    net: ReTracker,
    frame: EncodedFrame,
    state: GroupState,
    births: Births,
    config: TrackingConfig,
    on_stages: Callable[[Stages], object] | None = None,
) -> tuple[Tracks, GroupState]:
    """Find the points in a new frame. None depends on a later frame, and only the network may mix points."""
    # 1. Motion prior: lost points are looked for where the surface they lie on has moved.
    prior = motion.predict(state.layers, frame.flow, config.motion)
    search = motion.move_lost_points(state.network, prior, config.motion)

    # 2. Network, and 3. patches.
    first = locate(net, frame, search, state.patches, births, config)

    # 4. Returns: lost points start again from their best match anywhere, and a gate decides.
    known = returns.admit(net, frame, state.returns, births, config)
    chosen, outcome = returns.search_lost(net, frame, state, known, first, config)
    tell(on_stages, first, chosen)
    prediction, network, aligned, templates = chosen
    is_new = births.born if outcome is None else births.born | outcome.is_back  # its past says nothing
    templates = patches.renew(templates, frame.grey_levels, aligned, config.patches)
    confidence = visibility.confidence_before_verifier(prediction, aligned, config)

    # 5. Small objects: follow those that have left network and patch behind, and take both along.
    sighting, small = small_objects.follow(net, frame, state.spots, aligned, confidence, births, config.spots)
    if sighting is not None:
        aligned, templates = patches.release(templates, aligned, sighting.xy, sighting.is_elsewhere)
        confidence = visibility.confidence_before_verifier(prediction, aligned, config)
    network = patches.correct(network, prediction, aligned)

    # 6. Motion layers: learn what each point moves with, and keep occluders out of the network's memory.
    observed = motion.observe(state.network, aligned.xy, confidence, is_new)
    layers = motion.update(prior, observed, config)
    network = motion.forget_occluders(network, state.network, prior, observed, config.motion)

    # 7. Turning: turn the network's templates as far as their points have turned, for the next frame.
    turns, turned = turning.turn(net.steerer, frame.features, state.turns, network, births, config.turning)
    layers = motion.move_layers(layers, network, turned)

    # 8. Verifier: judge each track by how well the stages have agreed. A point that it vetoes is lost.
    evidence = verifier.gather_evidence(state.network, prediction, aligned, prior, layers)
    if evidence is not None and net.verifier is not None and net.verifier.cues is not None:
        evidence = with_cues(evidence, frame.features, network, prediction, sighting, turns)
    verdict, history = verifier.verify(net.verifier, evidence, state.verifier, is_new, config.verifier)

    # 9. Visibility: what is reported, and why a point is hidden.
    tracks = visibility.decide(prediction, aligned, verdict, births.born, frame.net_size, config, sighting)
    is_seen = visibility.is_seen(tracks, prediction, aligned, verdict, births.born, config, sighting)
    tracks, known = returns.report(tracks, is_seen, known, outcome, frame.net_size)

    # 10. Dots: put points back on dots that are too small for all other stages. Nothing is fed back.
    tracks, markers = dots.follow(frame.grey_levels, state.dots, tracks, births, config.dots)
    state = GroupState(network=turned, patches=templates, layers=layers, verifier=history, turns=turns)
    return tracks, replace(state, spots=small, dots=markers, returns=known)


def locate(
    net: ReTracker,
    frame: EncodedFrame,
    search: TrackState | None,
    templates: PatchState | None,
    births: Births,
    config: TrackingConfig,
) -> returns.Hypothesis:
    """Where network and patches find the points, starting from where the ``search`` expects them."""
    # Network: match in the whole frame, look for lost points nearby, refine (``Network.follow``).
    prediction, network = net.step(
        frame.features, search, births.xy[None], births.born[None], births=births.any_born
    )

    # Patches: align the grey values around each query; where they fit, tracking goes on from there.
    templates = patches.admit(templates, frame.grey_levels, births, config.patches)
    aligned, templates = patches.align(templates, frame.grey_levels, prediction, births.born, config)
    return returns.Hypothesis(prediction, network, aligned, templates)


def tell(
    on_stages: Callable[[Stages], object] | None,
    first: returns.Hypothesis,
    chosen: returns.Hypothesis,
) -> None:
    """Give a hook the positions of the stages before the search for returns, and after it."""
    if on_stages is None:
        return
    prediction = first.prediction
    assert prediction.start is not None
    stages = Stages(
        coarse=prediction.coarse.xy[0],
        start=prediction.start[0],
        refined=prediction.xy[0],
        aligned=first.aligned.xy,
        redetected=chosen.aligned.xy,
        cell_size=torch.full_like(first.aligned.xy, prediction.grid.stride),
    )
    on_stages(stages)
