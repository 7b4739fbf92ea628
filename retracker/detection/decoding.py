"""Choose among the candidates of each part, by the skeleton, by the other parts and by neighbouring frames.

It is loopy belief propagation. A part in a frame has a state for each candidate, and a last one for none.
"""

from dataclasses import dataclass, fields

import numpy as np
from jaxtyping import Bool, Complex, Float

from retracker.detection.gaps import spread_over_gaps
from retracker.detection.settings import DecodingSettings
from retracker.detection.skeleton import Skeleton

CHUNK, OVERLAP = 512, 32  # frames that are decoded at once, and those around them
MAX_DRIFT = 0.15  # body lengths: a look that moves a part farther has chosen another place for it

States = Float[np.ndarray, "T A P S"]


@dataclass(frozen=True, kw_only=True)
class Candidates:
    """The K candidates of P parts of A animals in T frames. Positions are in the frame."""

    points: Complex[np.ndarray, "T A P K"]
    probability: Float[np.ndarray, "T A P K"]
    carried: Complex[np.ndarray, "T A P K"]  # where the flow takes those of the frame before; NaN: not known
    centre: Complex[np.ndarray, "T A"]
    axis: Complex[np.ndarray, "T A"]  # the crop's x axis, as long as the body
    looked: Bool[np.ndarray, "T A"]  # else the flow has carried the animal, or the search for it has paused

    def __getitem__(self, index: slice | tuple) -> Candidates:
        return Candidates(**{field.name: getattr(self, field.name)[index] for field in fields(self)})

    @property
    def on_body(self) -> Complex[np.ndarray, "T A P K"]:
        return (self.points - self.centre[..., None, None]) / self.axis[..., None, None]


def decode(
    candidates: Candidates, skeleton: Skeleton, settings: DecodingSettings
) -> tuple[Complex[np.ndarray, "T A P"], Float[np.ndarray, "T A P"]]:
    """The position of each part in each frame, and its confidence."""
    points = np.zeros(candidates.points.shape[:-1], np.complex64)
    confidence = np.zeros(points.shape, np.float32)
    for start in range(0, len(points), CHUNK):
        first = max(0, start - OVERLAP)
        chunk = candidates[first : start + CHUNK + OVERLAP]
        decoded = choose(chunk, beliefs(chunk, skeleton, settings), settings)
        for whole, part in zip((points, confidence), decoded, strict=True):
            whole[start : start + CHUNK] = part[start - first :][:CHUNK]
    return points, confidence


def beliefs(
    candidates: Candidates, skeleton: Skeleton, settings: DecodingSettings
) -> Float[np.ndarray, "T A P K"]:
    """The probability of each candidate, given all the others."""
    total = candidates.probability.sum(-1, keepdims=True)
    softened = total * normalised(candidates.probability**settings.softening + 1e-9)
    evidence = np.concatenate([softened, (1 - total).clip(0)], axis=-1) + 1e-9
    on_body = candidates.on_body
    links = [
        with_none(
            skeleton.agreement(n, on_body, settings.link_freedom) + settings.link_floor, settings.link_none
        )
        for n in range(len(skeleton.links))
    ]
    steps = with_none(step_agreement(candidates, settings) + settings.step_floor, settings.step_none)
    steps = steps**settings.time_weight

    of_time = of_others = np.ones_like(evidence)
    for _ in range(settings.rounds):
        of_skeleton = along_tree(evidence * of_time * of_others, skeleton.links, links)
        of_time = along_time(evidence * of_skeleton * of_others, steps)
        of_others = left_free(normalised(evidence * of_skeleton * of_time), on_body, settings)
    return normalised(evidence * of_skeleton * of_time * of_others)[..., :-1]


def step_agreement(candidates: Candidates, settings: DecodingSettings) -> Float[np.ndarray, "steps A P K K"]:
    """How well each candidate goes with each of the next frame: it stays on the body, or follows the flow.

    A part's usual step is measured in the video, so a series of unrelated stills is hardly held together.
    """
    on_body, is_sure = candidates.on_body, candidates.probability[..., 0] > 0.5
    moves = abs(on_body[:-1, ..., :, None] - on_body[1:, ..., None, :])
    sure_moves = np.where(is_sure[:-1] & is_sure[1:], moves[..., 0, 0], np.nan).reshape(-1, moves.shape[2])
    usual = [np.quantile(known, 0.75) if len(known := own[np.isfinite(own)]) else 1.0 for own in sure_moves.T]
    stays = (1 + (moves / np.maximum(usual, settings.same_place)[:, None, None]) ** 2 / 3) ** -2.5

    misses = candidates.carried[1:, ..., :, None] - candidates.points[1:, ..., None, :]
    return stays + settings.flow_weight * closeness(
        misses / candidates.axis[1:, :, None, None, None], settings.flow_error
    )


def along_tree(evidence: States, pairs: np.ndarray, links: list[Float[np.ndarray, "T A S S"]]) -> States:
    """What the rest of the skeleton says about each part: sum-product, to the root and back."""
    messages = np.ones_like(evidence)
    upward = {}
    for (parent, child), link in reversed(list(zip(pairs, links, strict=True))):
        upward[child] = normalised(
            np.einsum("tal,takl->tak", evidence[:, :, child] * messages[:, :, child], link)
        )
        messages[:, :, parent] *= upward[child]
    for (parent, child), link in zip(pairs, links, strict=True):
        without_child = evidence[:, :, parent] * messages[:, :, parent] / upward[child]
        messages[:, :, child] *= normalised(np.einsum("tak,takl->tal", without_child, link))
    return normalised(messages)


def along_time(evidence: States, steps: Float[np.ndarray, "steps A P S S"]) -> States:
    """What all other frames say about each: the forward-backward algorithm."""
    forward, backward = np.ones_like(evidence), np.ones_like(evidence)
    for t, step in enumerate(steps):
        forward[t + 1] = normalised(np.einsum("apk,apkl->apl", forward[t] * evidence[t], step))
    for t, step in reversed(list(enumerate(steps))):
        backward[t] = normalised(np.einsum("apl,apkl->apk", backward[t + 1] * evidence[t + 1], step))
    return forward * backward


def left_free(belief: States, on_body: Complex[np.ndarray, "T A P K"], settings: DecodingSettings) -> States:
    """What the other parts leave of each state: two hooves are seldom in one place."""
    free = np.ones_like(belief)
    for part in range(on_body.shape[2]):
        is_there = closeness(on_body[..., None] - on_body[:, :, part, None, None], settings.same_place)
        taken = np.einsum("tapkl,tal->tapk", is_there, belief[:, :, part, :-1])
        taken[:, :, part] = 0
        free[..., :-1] *= 1 - settings.exclusion * taken
    return free


def choose(
    candidates: Candidates, belief: Float[np.ndarray, "T A P K"], settings: DecodingSettings
) -> tuple[np.ndarray, np.ndarray]:
    """The best candidates, steadied by their neighbours in time, and their confidence."""
    on_body = candidates.on_body
    around = np.einsum(
        "...kl,...l->...k", closeness(on_body[..., None] - on_body[..., None, :], settings.same_place), belief
    )
    best = (around + belief / 100).argmax(-1)[..., None]
    points, own, mass = (
        np.take_along_axis(x, best, -1)[..., 0] for x in (candidates.points, candidates.probability, around)
    )
    carried = np.take_along_axis(candidates.carried[1:], best[:-1], -1)[..., 0]

    # Where the flow takes a point near its next position, each is a second measurement of the other.
    gap = carried - points[1:]
    looked = candidates.looked
    trust = closeness(gap / candidates.axis[1:, :, None], settings.flow_error)
    trust = trust * (looked[:-1] & looked[1:])[..., None]
    shifts, weights = np.zeros_like(points), own + 1e-6
    for here, there, sign in ((np.s_[1:], np.s_[:-1], 1), (np.s_[:-1], np.s_[1:], -1)):
        shifts[here] += sign * trust * own[there] * np.nan_to_num(gap)
        weights[here] += trust * own[there]
    steadied = points + shifts / weights

    # Where the flow has stood in for the net, the next look corrects all frames since the last one.
    drift = carried - steadied[1:]
    is_drift = abs(drift / candidates.axis[1:, :, None]) < MAX_DRIFT
    steadied = steadied + spread_over_gaps(np.where(is_drift, -drift, 0), looked)
    own = (own + spread_over_gaps(np.where(is_drift, np.diff(own, axis=0), 0), looked)).clip(0, 1)
    # Belief propagation alone is too sure, as errors agree with each other; the net alone ignores the rest.
    return steadied, np.sqrt(mass.clip(0, 1) * own)


def closeness(offsets: np.ndarray, deviation: float) -> np.ndarray:
    """A Gaussian that is 1 for no offset, and 0 for an unknown one."""
    return np.nan_to_num(np.exp(-0.5 * np.minimum(abs(offsets) / deviation, 10) ** 2))


def with_none(agreement: Float[np.ndarray, "*B K K"], value: float) -> Float[np.ndarray, "*B S S"]:
    return np.pad(agreement, [(0, 0)] * (agreement.ndim - 2) + [(0, 1), (0, 1)], constant_values=value)


def normalised(values: np.ndarray) -> np.ndarray:
    return values / values.sum(-1, keepdims=True)
