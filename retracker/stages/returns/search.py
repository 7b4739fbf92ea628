"""Compare queries with every cell of a frame, by plain cosines. Pixels are of the working size.

A place's score is the mean cosine of five cells of the backbone, which tell a texture apart better than one
does. With DINOv2, it is averaged with the cosine of its token, which survives a change of pose.
"""

from cmath import rect
from dataclasses import dataclass, replace
from math import tau

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import cell_centres, grid_of, sample, vector
from retracker.media.resizing import Size
from retracker.models import ops
from retracker.stages.frame import EncodedFrame
from retracker.stages.returns.state import Descriptors
from retracker.stages.turning.steerer import Steerer
from retracker.types import CellGrid, FeatureLevel, TensorStruct

REACH = 2  # cells from a place to the four around it
CROSS = ((0, 0), (REACH, 0), (-REACH, 0), (0, REACH), (0, -REACH))  # (x, y)
SAME_PLACE = 24.0  # pixels within which high scores belong to one peak
NUM_LOOK_ALIKES = 2
NUM_ANGLES = 8  # at which a query is compared with its own frame
PEAK_WINDOW = 1  # cells around the best one, over which the position is averaged
PEAK_SHARPNESS = 30.0  # from scores to the logits of that average


@dataclass(frozen=True, kw_only=True)
class Proposal(TensorStruct):
    """The place of a frame that is most like each query."""

    xy: Float[Tensor, "n 2"]
    score: Float[Tensor, " n"]
    rival_score: Float[Tensor, " n"]  # of the best other place
    mean_score: Float[Tensor, " n"]  # of all places


def propose(
    frame: EncodedFrame, queries: Descriptors, expected: Float[Tensor, "n 2"], distance_cost: float | int
) -> Proposal:
    """Search the whole frame for the first of each point's descriptors."""
    scores, grid = score_cells(frame, queries)
    xy = peak(scores - distance_cost * remoteness(expected, grid), grid)
    is_near = is_same_place(xy, grid)
    return Proposal(
        xy=xy,
        score=scores.masked_fill(~is_near, -1.0).amax(1),
        rival_score=scores.masked_fill(is_near, -1.0).amax(1),
        mean_score=scores.mean(1),
    )


def best_token(
    tokens: FeatureLevel,
    size: Size,
    known: Float[Tensor, "n D E"],
    expected: Float[Tensor, "n 2"],
    cost: float | int,
) -> tuple[Float[Tensor, "n 2"], Float[Tensor, " n"]]:
    """The best match by DINOv2 alone, and by how much it beats the ``expected`` place.

    It is coarse, but holds when a limb has changed its shape. A place loses as much as it is more like a
    look-alike than like the query.
    """
    grid = grid_of(tokens, *size)
    maps = token_cosines(known.flatten(0, 1), tokens)[0, :, : grid.rows, : grid.columns]
    maps = maps.flatten(1).unflatten(0, known.shape[:2])
    scores = maps[:, 0] - (maps[:, 1:].amax(1) - maps[:, 0]).clamp(min=0) - cost * remoteness(expected, grid)
    there = (known[:, 0] * directions_at(tokens, expected)).sum(1)
    return peak(scores, grid), scores.amax(1) - there


def with_look_alikes(
    frame: EncodedFrame, xy: Float[Tensor, "n 2"], steerer: Steerer | None
) -> tuple[Descriptors, Float[Tensor, "n R"]]:
    """The descriptors of queries and of the other places that are most like them.

    Also returns the scores of those places, and last the ``turned_likeness``.
    """
    scores, grid = score_cells(frame, describe(frame, xy[:, None]))
    places, likeness = [xy], []
    for _ in range(NUM_LOOK_ALIKES):
        scores = scores.masked_fill(is_same_place(places[-1], grid), -1.0)
        best, cell = scores.max(1)
        places.append(cell_centres(grid, xy.device)[cell])
        likeness.append(best)
    likeness.append(turned_likeness(frame, xy, steerer))
    return describe(frame, torch.stack(places, dim=1)), torch.stack(likeness, dim=1)


def turned_likeness(
    frame: EncodedFrame, xy: Float[Tensor, "n 2"], steerer: Steerer | None
) -> Float[Tensor, " n"]:
    """The best mean cosine of another place's cells with those of each query at any other angle.

    A second animal that faces another way looks unlike the query now, but may look just like it later.
    """
    level = frame.features.levels[0]
    crosses, grid = crosses_of(frame)
    best = xy.new_full((len(xy), grid.rows * grid.columns), -1.0)
    for turn in range(1, NUM_ANGLES):
        cells = directions_at(level, xy[:, None] + level.stride * cross(xy.device, -tau * turn / NUM_ANGLES))
        if steerer is not None:
            steps = round(steerer.num_angles * turn / NUM_ANGLES) % steerer.num_angles
            cells = steerer.steer(cells, 0, torch.full_like(xy[:, 0], steps, dtype=torch.long))
        best = best.maximum(mean_cosines(cells, crosses))
    return best.masked_fill(is_same_place(xy, grid), -1.0).amax(1)


def describe(frame: EncodedFrame, xy: Float[Tensor, "n D 2"]) -> Descriptors:
    """How a frame looks at D places of each point."""
    level = frame.features.levels[0]
    cells = directions_at(level, xy[:, :, None] + level.stride * cross(xy.device, 0.0))
    return Descriptors(cells=cells, token=None if frame.tokens is None else directions_at(frame.tokens, xy))


def cosines(known: Descriptors, place: Descriptors) -> Float[Tensor, "n D 3"]:
    """Of D descriptors with one place each: of the cell itself, of all five cells, and of the token."""
    of_cells = (known.cells * place.cells).sum(-1)
    of_all_cells = of_cells.mean(-1)
    has_tokens = known.token is not None and place.token is not None
    of_token = (known.token * place.token).sum(-1) if has_tokens else of_all_cells  # type: ignore[operator]
    return torch.stack([of_cells[..., 0], of_all_cells, of_token], dim=-1)


def score_cells(frame: EncodedFrame, queries: Descriptors) -> tuple[Float[Tensor, "n K"], CellGrid]:
    """The score of each cell of the backbone's coarsest level, for the first descriptor of each point."""
    crosses, grid = crosses_of(frame)
    scores = mean_cosines(queries.cells[:, 0], crosses)
    if queries.token is None or frame.tokens is None:
        return scores, grid
    maps = token_cosines(queries.token[:, 0], frame.tokens)
    of_tokens = sample(replace(frame.tokens, map=maps), cell_centres(grid, scores.device)[None])[0].T
    return (scores + of_tokens) / 2, grid


def token_cosines(directions: Float[Tensor, "n E"], tokens: FeatureLevel) -> Float[Tensor, "1 n h w"]:
    flat = rearrange(tokens.map, "b c h w -> b (h w) c")
    return ops.dot_products(directions[None], flat).unflatten(-1, tokens.map.shape[-2:])


def crosses_of(frame: EncodedFrame) -> tuple[Float[Tensor, "K P C"], CellGrid]:
    """Each cell of the backbone's coarsest level with the four around it; the border is repeated."""
    level = frame.features.levels[0]
    grid = grid_of(level, *frame.net_size)
    cells = F.pad(level.map.float(), (REACH,) * 4, mode="replicate")[0].permute(1, 2, 0)
    shifted = [cells[REACH + y :, REACH + x :][: grid.rows, : grid.columns] for x, y in CROSS]
    return torch.stack(shifted, dim=2).flatten(0, 1), grid


def mean_cosines(cells: Float[Tensor, "n P C"], crosses: Float[Tensor, "K P C"]) -> Float[Tensor, "n K"]:
    return ops.dot_products(cells.flatten(1)[None] / len(CROSS), crosses.flatten(1)[None])[0]


def cross(device: torch.device, angle: float) -> Float[Tensor, "P 2"]:
    """The offsets of ``CROSS``, turned clockwise in the image."""
    turned = (complex(*offset) * rect(1, angle) for offset in CROSS)
    return vector(device, *(part for offset in turned for part in (offset.real, offset.imag))).view(-1, 2)


def directions_at(level: FeatureLevel, xy: Float[Tensor, "*B 2"]) -> Float[Tensor, "*B C"]:
    cells = ops.sample_patches(level, xy.reshape(1, -1, 2), 0).float()
    return F.normalize(cells.reshape(*xy.shape[:-1], -1), dim=-1)


def peak(scores: Float[Tensor, "n K"], grid: CellGrid) -> Float[Tensor, "n 2"]:
    return ops.best_cell(PEAK_SHARPNESS * scores[None], grid, PEAK_WINDOW)[0][0]


def remoteness(xy: Float[Tensor, "n 2"], grid: CellGrid) -> Float[Tensor, "n K"]:
    return (distances_to_cells(xy, grid) / SAME_PLACE).log1p()


def distances_to_cells(xy: Float[Tensor, "n 2"], grid: CellGrid) -> Float[Tensor, "n K"]:
    centres = cell_centres(grid, xy.device)
    across = (centres[: grid.columns, 0] - xy[:, :1]).square()
    down = (centres[:: grid.columns, 1] - xy[:, 1:]).square()
    return (down[:, :, None] + across[:, None]).flatten(1).sqrt()


def is_same_place(xy: Float[Tensor, "n 2"], grid: CellGrid) -> Bool[Tensor, "n K"]:
    return distances_to_cells(xy, grid) < max(SAME_PLACE, 1.5 * grid.stride)
