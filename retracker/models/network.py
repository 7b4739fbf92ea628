"""The network: tracking as repeated matching. ``Network.follow`` is its algorithm.

Each frame is encoded once. Every point is then matched in the whole frame, and refined from local correlation
and a memory of its own past. With our parts points never see each other, and no frame sees the future.
``stages/pipeline.py`` puts further stages around the network, and decides what users see.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from inspect import signature
from types import MethodType
from typing import Any

import torch
from jaxtyping import Bool, Float, Shaped, UInt8
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from retracker.geometry.coords import can_read, cell_centres, sample
from retracker.models import ops
from retracker.models.attention import without_cast_cache
from retracker.models.backbones.backbone import Backbone, freeze_statistics, if_known, start_training
from retracker.models.coarse import CoarseMatcher
from retracker.models.memory import Memory, push_context
from retracker.models.ops import probability
from retracker.models.refiner import Refiner, age_angles
from retracker.models.settings import RedetectionConfig
from retracker.types import (
    CellGrid,
    Estimate,
    FeaturePyramid,
    FramePrediction,
    Noise,
    Prediction,
    Queries,
    TensorStruct,
    TrackState,
    chunk,
    where,
)

QUERY_LOGIT = 10.0  # certainty of a point in the frame of its query
SAME_PEAK_CELLS = 2.0  # a cell within this distance of the match belongs to it
MAX_GRAPHS = 64  # compiled versions of one function, for different sizes, dtypes and modes
COMPILED = ("encode", "admit", "follow")  # the methods that ``Network.compile`` replaces
Kept = tuple[TensorStruct, ...]  # what a stage between frames carries from one to the next; empty at first
BetweenFrames = Callable[[FeaturePyramid, TrackState, Tensor, Kept], tuple[TrackState, Kept]]


class Network(nn.Module):
    """Track any point online. First the method, then how the net is built, saves memory and is compiled."""

    def follow(
        self,
        features: FeaturePyramid,
        state: TrackState,
        xy: Float[Tensor, "B N 2"],
        born: Bool[Tensor, "B N"],
        noise: Noise | None,
        true_visible: Shaped[Tensor, "B N"] | None,
    ) -> tuple[FramePrediction, TrackState]:
        """Find every point in a new frame; those ``born`` in it are at their queries ``xy`` (px)."""
        memory = state.memory if noise is None else self.memory.drop_slots(state.memory, noise.drop)
        # Coarse match: classify each point into a cell of the whole frame, or into the dustbin.
        cells, grid, match = self.coarse(
            state.token, memory.tokens, memory.gate > 0, state.last.xy, features.matching
        )
        # Choice: start from the match, or from where the point is expected.
        start = self.choice(cells, grid, match, expected(state, grid, self.redetection), noise)
        # Refinement: correct the start, level by level, from local correlation and the point's past.
        refined, keys, values, token = self.refiner(replace(state, memory=memory), features, start)
        found = where(born, state.last, refined[-1])
        # Memory: store how the point looks here, if the tracker is sure of it.
        write = None if true_visible is None else torch.maximum(true_visible.float(), born.float())
        state = self.remember(features, state, found, noise, write)
        state = replace(state, memory=push_context(state.memory, keys, values, state.alive))

        tracked = state.alive & ~born  # a point is its query in the frame of its birth, and hidden before
        confidence = probability(self.confidence_scale * found.certainty + self.confidence_shift)
        # The network's own view, for training and exported graphs. Users get that of stages/visibility/.
        frame = FramePrediction(
            xy=torch.where(tracked[..., None], found.xy, xy),
            visible=born | (tracked & (visible_probability(found) > self.visible_threshold)),
            confidence=born + tracked * confidence,
            supervised=tracked,
            cells=cells,
            grid=grid,
            coarse=match,
            start=start.xy,
            refined=refined,
            levels=self.refiner.level_of_iteration,
            **self.refiner.dense(token, features.levels[-1]),
        )
        return frame, state

    def remember(
        self,
        features: FeaturePyramid,
        state: TrackState,
        found: Estimate,
        noise: Noise | None,
        write: Float[Tensor, "B N"] | None,
    ) -> TrackState:
        """Update positions and memory; ``write`` is 1 for points to store, and NaN or None: if sure."""
        found = found.detach()  # positions carry no gradient from frame to frame
        sure = visible_probability(found)
        sure = sure if write is None else torch.where(write.isnan(), sure, write)
        xy = found.xy if noise is None else self.memory.jitter_positions(found.xy, noise.drop, noise.jitter)
        memory = self.memory.write(
            state.memory, features, xy, sure * state.alive, self.refiner.template_radius
        )
        last = where(state.alive, found, state.last)
        return replace(state, last=last, velocity=last.xy - state.last.xy, memory=memory)

    def encode(
        self,
        images: UInt8[Tensor, "B 3 H W"],
        larger: UInt8[Tensor, "B 3 h w"] | None = None,
        zoom: float = 1.0,
        tokens: Tensor | None = None,
    ) -> FeaturePyramid:
        """Everything that is computed of a frame before any point is looked at.

        A backbone with a ``fine_zoom`` computes its finest level from the frames ``zoom`` times ``larger``.
        ``tokens``: the backbone's ``frozen_tokens`` of these frames, if they are known.
        """
        more = () if larger is None else (ops.to_unit_range(larger), zoom)
        pyramid = self.descriptor(self.backbone(ops.to_unit_range(images), *more, **if_known(tokens)))
        return replace(pyramid, matching=self.coarse.encode(pyramid))

    def step(
        self,
        features: FeaturePyramid,
        state: TrackState | None,
        xy: Float[Tensor, "B N 2"],
        born: Bool[Tensor, "B N"],
        noise: Noise | None = None,
        true_visible: Shaped[Tensor, "B N"] | None = None,
        births: bool | None = None,
    ) -> tuple[FramePrediction, TrackState]:
        """Find every point in one frame; points that are ``born`` here start at ``xy`` (px).

        ``births``: whether any are, if that is known; reading it from ``born`` makes the host wait for a GPU.
        """
        if state is None or (born.any() if births is None else births):
            state = self.admit(features, state, xy, born)
        if self.compiled and torch.is_grad_enabled():
            state = as_in_later_frames(state, features)
        return self.follow(features, state, xy, born, noise, true_visible)

    def admit(
        self,
        features: FeaturePyramid,
        state: TrackState | None,
        xy: Float[Tensor, "B N 2"],
        born: Bool[Tensor, "B N"],
    ) -> TrackState:
        """The state in which the points that are ``born`` look as this frame does at ``xy`` (px)."""
        fresh = self.empty_state(features, xy)
        state = fresh if state is None else state
        # Context that is not marked as filled is never read, so it need not be cleared.
        memory = replace(fresh.memory, keys=state.memory.keys, values=state.memory.values)
        return where(born, replace(fresh, alive=torch.ones_like(born), memory=memory), state)

    def empty_state(self, features: FeaturePyramid, xy: Float[Tensor, "B N 2"]) -> TrackState:
        """The state of points that look as this frame does at ``xy`` (px); none is alive yet."""
        assert features.matching is not None
        token = sample(features.matching, xy)
        templates = tuple(ops.sample_patches(x, xy, self.refiner.template_radius) for x in features.levels)
        sure = torch.full_like(xy[..., 0], QUERY_LOGIT)
        return TrackState(
            alive=torch.zeros_like(sure, dtype=torch.bool),
            token=token,
            templates=templates,
            # A copy: were it the queries' own tensor, the first frame would be compiled by itself.
            last=Estimate(xy=xy.clone(), certainty=sure, occlusion=-sure),
            velocity=torch.zeros_like(xy),
            memory=self.memory.empty(templates, token, self.refiner.dim, len(templates)),
        )

    @without_cast_cache()
    def forward(
        self,
        video: UInt8[Tensor, "B T 3 H W"],
        queries: Queries,
        anchors: Float[Tensor, "B A 2"] | None = None,
        noise: Noise | None = None,
        true_visible: Shaped[Tensor, "B T N"] | None = None,
        between_frames: BetweenFrames | None = None,
    ) -> Prediction:
        """Track the queries (px) forward through a clip, one frame after another.

        ``anchors`` are points of frame 0 that only take part in coarse matching. In training ``noise`` turns
        the random options on, and ``true_visible`` decides what is stored in memory, unless it is NaN.
        ``between_frames`` may change the state, as a stage of tracking does, and is told of births.
        """
        num_frames = video.shape[1]
        born = queries.frame == torch.arange(num_frames, device=video.device)[:, None, None]  # T B N
        births = born.flatten(1).any(1).tolist() if can_read(born) else [True] * num_frames
        features = self.encode_clip(video)
        matching = [frame.matching for frame in features if frame.matching is not None]
        anchor = None if anchors is None else (sample(matching[0], anchors), anchors)

        def follow_frames(
            times: range, state: TrackState | None, kept: Kept
        ) -> tuple[list[FramePrediction], TrackState | None, Kept]:
            frames = []
            for t in times:
                if state is not None and self.detach_after and t % self.detach_after == 0:
                    state = state.detach()
                    kept = tuple(part.detach() for part in kept)
                frame_noise = None if noise is None else noise.map(lambda x, t=t: x[:, t])
                visible = None if true_visible is None else true_visible[:, t]
                frame, state = self.step(
                    features[t], state, queries.xy, born[t], frame_noise, visible, births[t]
                )
                if anchor is not None and t > 0:  # in frame 0 there is nothing to find
                    frame = replace(frame, anchor_cells=self.coarse.classify(*anchor, matching[t]))
                frames.append(frame)
                if between_frames is not None and t + 1 < num_frames:
                    state, kept = between_frames(features[t], state, born[t], kept)
            return frames, state, kept

        frames, state, size = [], None, self.followed_at_once or num_frames
        kept: Kept = ()
        for first in range(0, num_frames, size):
            times = range(first, min(first + size, num_frames))
            found, state, kept = run_part(
                follow_frames, times, state, kept, recompute=self.followed_at_once > 0
            )
            frames += found
        return Prediction(
            tracks=torch.stack([frame.xy for frame in frames], dim=1),
            visible=torch.stack([frame.visible for frame in frames], dim=1),
            confidence=torch.stack([frame.confidence for frame in frames], dim=1),
            frames=tuple(frames),
        )

    def encode_clip(self, video: UInt8[Tensor, "B T 3 H W"]) -> list[FeaturePyramid]:
        """The features of each frame. A frozen transformer is not recomputed: only its tokens are kept."""
        recompute = self.encoded_at_once > 0
        keep_tokens = recompute and takes_tokens(self)
        features: list[FeaturePyramid] = []
        for segment in video.transpose(0, 1).split(self.encoded_at_once or video.shape[1]):
            images = segment.flatten(0, 1)
            tokens = self.backbone.frozen_tokens(ops.to_unit_range(images)) if keep_tokens else None
            encode = self.encode if tokens is None else partial(self.encode, tokens=tokens)
            features += chunk(run_part(encode, images, recompute=recompute), len(segment))
        return features

    def __init__(  # noqa: PLR0913 -- its parts and their numbers
        self,
        backbone: Backbone,
        descriptor: nn.Module,
        coarse: CoarseMatcher,
        memory: Memory,
        refiner: Refiner,
        choice: nn.Module,
        visible_threshold: float,
        detach_after: int,
        confidence_scale: float | int,
        confidence_shift: float | int,
    ) -> None:
        super().__init__()
        self.backbone = backbone
        self.descriptor = descriptor
        self.coarse = coarse
        self.choice = choice
        self.refiner = refiner
        self.memory = memory
        self.visible_threshold = visible_threshold
        # Platt scaling (1999) of the certainty logit, fitted after training.
        self.confidence_scale = confidence_scale
        self.confidence_shift = confidence_shift
        self.detach_after = detach_after  # frames that gradients flow back through memory; 0: all
        self.encoded_at_once = self.followed_at_once = 0
        self.compiled = False
        check_parts(self)
        start_training(backbone)

    @property
    def independent_points(self) -> bool:
        """Whether no point's result depends on other points: this class and all parts that see them say so.

        If not, the tracker keeps the points of a video in one group.
        """
        parts = self.coarse, self.choice, self.refiner, self.memory
        return states_independence(self) and all(
            states_independence(x) and x.independent_points for x in parts
        )

    def train(self, mode: bool = True) -> Network:
        """Switch the mode. The backbone's statistics stay frozen, whatever its own ``train`` does."""
        super().train(mode)
        freeze_statistics(self.backbone)
        return self

    @property
    def redetection(self) -> RedetectionConfig:
        """Where a point is expected; a tracker answers with its own settings."""
        return RedetectionConfig()

    def recompute(self, encode: int, follow: int) -> None:
        """Save memory in training: keep only the features of ``encode`` frames at a time, and only the state
        after every ``follow`` frames. The rest is computed again for the gradients, which do not change.
        0 keeps everything.
        """
        if encode < 0 or follow < 0:
            raise ValueError(
                f"recompute: expected numbers of frames, or 0 for none, got {encode} and {follow}"
            )
        self.encoded_at_once, self.followed_at_once = encode, follow

    def compile(self, frozen: bool = False, **options: Any) -> None:
        """Compile the work of a frame with ``torch.compile``.

        That happens at their first call, takes minutes, and is repeated for each size of frames and number of
        points. ``frozen``: weights become constants, which is faster on CPUs; the net can then learn no more.
        """
        allow_graphs()
        # Else Inductor computes them anew for every key. As a decorator it would slow down every import.
        torch.compiler.assume_constant_result(age_angles)
        # DDP would cut graphs to fit its buckets, but not where they are recomputed in the backward pass, and
        # then other tensors are kept. Nor are gradients complete before the clip's first frame is reached.
        torch._dynamo.config.optimize_ddp = False
        options |= {"options": {"freezing": True}} if frozen else {}
        options.setdefault("dynamic", False)  # graphs of any size are slower, and Inductor fails on some
        self.compiled = True
        names = ("encode", "follow") if frozen else COMPILED  # in tracking, few frames have births
        for name in names:  # bound to this net, so that a copy of it runs its own weights
            setattr(self, name, MethodType(torch.compile(getattr(Network, name), **options), self))


def allow_graphs() -> None:
    """Raise this thread's limit of compiled graphs: beyond it, further sizes silently run uncompiled."""
    torch._dynamo.config.recompile_limit = max(torch._dynamo.config.recompile_limit, MAX_GRAPHS)


def as_in_later_frames(state: TrackState, features: FeaturePyramid) -> TrackState:
    """A state whose tensors are laid out and ask for gradients as they will in the middle of a clip.

    Otherwise ``follow`` would be compiled again for the empty memory of the first frame.
    """

    def learning(x: Tensor, *, if_so: bool = True) -> Tensor:
        return x.detach().requires_grad_() if if_so and not x.requires_grad else x

    def sampled(tensors: Sequence[Tensor], levels: Sequence[Any]) -> tuple[Tensor, ...]:
        pairs = zip(tensors, levels, strict=True)
        return tuple(learning(x, if_so=level.map.requires_grad) for x, level in pairs)

    state = state.map(Tensor.contiguous)
    memory = state.memory
    token, tokens = sampled((state.token, memory.tokens), [features.matching] * 2)
    patches = sampled(memory.patches, features.levels)
    keys, values = learning(memory.keys), learning(memory.values)
    memory = replace(memory, patches=patches, tokens=tokens, keys=keys, values=values)
    return replace(state, token=token, templates=sampled(state.templates, features.levels), memory=memory)


def visible_probability(found: Estimate) -> Float[Tensor, "B N"]:
    """The probability that a point is visible and close to where it was found."""
    certain, occluded = probability(torch.stack([found.certainty, found.occlusion]))
    return certain * (1 - occluded)


def expected(state: TrackState, grid: CellGrid, config: RedetectionConfig) -> Estimate:
    """The last estimate, moved on by its velocity where that can be trusted."""
    if not config.max_speed_cells:
        return state.last
    is_steady = state.velocity.norm(dim=-1) < config.max_speed_cells * grid.stride
    is_steady = is_steady & (visible_probability(state.last) > config.moving_probability)
    return replace(state.last, xy=state.last.xy + state.velocity * is_steady[..., None])


def above_threshold(found: Estimate, threshold: float | int) -> Bool[Tensor, "B N"]:
    """Which points are visible at a threshold in [0, 1]: none at 1, all at 0."""
    return (visible_probability(found) > threshold) | (threshold == 0)  # a probability may round to 0


class Choice(nn.Module):
    """Where refinement starts: at this frame's match, or at the previous position.

    The previous position is preferred: replacing a good start costs sub-pixel accuracy. ``sure``: probability
    from which a match is trusted; ``far_cells``: distance from which it replaces the previous position.
    With ``redetect`` a lost point starts at a less certain match, too, the nearer the better.
    In training ``random_share`` of all choices are random, and every start is moved by ``jitter_px``.
    """

    independent_points = True

    def __init__(
        self, sure: float, far_cells: float, random_share: float, jitter_px: float, redetect: bool = False
    ) -> None:
        super().__init__()
        self.sure, self.far_cells, self.redetect = sure, far_cells, redetect
        self.random_share, self.jitter_px = random_share, jitter_px
        self.redetection = RedetectionConfig()  # a tracker replaces it by that of its ``tracking``

    def forward(
        self,
        cells: Float[Tensor, "B N classes"],
        grid: CellGrid,
        match: Estimate,
        last: Estimate,
        noise: Noise | None,
    ) -> Estimate:
        """Start at a match that is certain and not in the dustbin, if it is far from the previous position or
        the point was hidden there."""
        certain = (match.certainty.sigmoid() > self.sure) & (cells[..., :-1].amax(-1) >= cells[..., -1])
        match = replace(match, xy=self.nearest_rival(cells.detach(), grid, match, last))
        far = (match.xy - last.xy).norm(dim=-1) > self.far_cells * grid.stride
        jump = certain & (far | (last.occlusion > 0))
        if noise is not None:
            jump = torch.where(noise.choice < self.random_share, noise.choice < self.random_share / 2, jump)
        redetect = self.redetect and self.redetection.enabled
        xy = self.redetected(cells.detach(), grid, last) if redetect else last.xy
        # Certainty and occlusion start from this frame's match: sums over frames would drift.
        start = replace(match.detach(), xy=torch.where(jump[..., None], match.xy.detach(), xy))
        return start if noise is None else replace(start, xy=start.xy + self.jitter_px * noise.jitter)

    def nearest_rival(
        self, cells: Float[Tensor, "B N classes"], grid: CellGrid, match: Estimate, last: Estimate
    ) -> Float[Tensor, "B N 2"]:
        """The match, unless another place fits so well that its being nearer decides."""
        if self.redetection.rival_cells is None:
            return match.xy
        best = ops.best_cell_near(cells[..., :-1], grid, last.xy, self.redetection.rival_cells * grid.stride)
        xy = cell_centres(grid, cells.device)[best]
        is_other = (xy - match.xy).norm(dim=-1) > SAME_PEAK_CELLS * grid.stride
        return torch.where(is_other[..., None], xy, match.xy)

    def redetected(
        self, cells: Float[Tensor, "B N classes"], grid: CellGrid, last: Estimate
    ) -> Float[Tensor, "B N 2"]:
        """The previous positions; of lost points the best cell under a Student's t prior around them."""
        config = self.redetection
        best = ops.best_cell_near(cells[..., :-1], grid, last.xy, config.prior_cells * grid.stride)
        xy = cell_centres(grid, cells.device)[best]
        lost = visible_probability(last) < config.lost_probability
        plausible = cells.gather(-1, best[..., None])[..., 0] > cells[..., -1] - config.dustbin_margin
        far = (xy - last.xy).norm(dim=-1) > self.far_cells * grid.stride
        return torch.where((lost & plausible & far)[..., None], xy, last.xy)


def states_independence(part: nn.Module) -> bool:
    """Whether a part sets ``independent_points`` itself. It is not inherited: a subclass may mix points."""
    return "independent_points" in vars(part) or "independent_points" in vars(type(part))


def takes_tokens(net: Network) -> bool:
    """Whether ``encode`` can hand tokens down to the frozen transformer; not past a subclass without them."""
    calls = [part.forward for part in net.backbone.modules() if hasattr(part, "frozen_tokens")]
    return all("tokens" in signature(call).parameters for call in (net.encode, *calls))


def run_part[T](part: Callable[..., T], *inputs: object, recompute: bool) -> T:
    """Call a part of the net; with ``recompute`` its activations are computed again in the backward pass
    instead of kept (Chen et al. 2016)."""
    again = recompute and torch.is_grad_enabled()
    return checkpoint(part, *inputs, use_reentrant=False) if again else part(*inputs)


def check_parts(net: Network) -> None:
    """Raise ValueError, naming the key, where a number contradicts another part."""
    coarse, refiner, memory = net.coarse, net.refiner, net.memory
    channels = net.backbone.channels
    levels = f"the backbone's levels, which have {list(channels)} channels"
    if coarse.level not in range(len(channels)):
        raise ValueError(f"coarse.level: expected 0 to {len(channels) - 1}, of {levels}, got {coarse.level}")
    if coarse.channels != channels[coarse.level]:
        raise ValueError(
            f"coarse.channels: expected {channels[coarse.level]}, those of level {coarse.level} of {levels}, "
            f"got {coarse.channels}; null takes the backbone's"
        )
    if len(refiner.iterations) != len(channels):
        raise ValueError(
            f"refiner.iterations: expected one number, or one for each of {levels}, got {refiner.iterations}"
        )
    if refiner.memory_size != memory.size:
        raise ValueError(
            f"refiner.memory_size: expected memory.size, {memory.size}, got {refiner.memory_size}"
        )
