"""Compare queries with every cell of a frame, by plain cosines. Pixels are of the working size.

A place's score is the mean cosine of five cells of the backbone, which tell a texture apart better than one
does. With DINOv2, it is averaged with the cosine of its token, which survives a change of pose.
"""

from dataclasses import dataclass

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

from retracker.geometry.coords import cell_centres, grid_of, sample, vector
from retracker.models import ops
from retracker.stages.frame import EncodedFrame
from retracker.stages.redetection.state import Descriptors
from retracker.types import CellGrid, FeatureLevel, TensorStruct

REACH = 2  # cells from a place to the four around it
CROSS = ((0, 0), (REACH, 0), (-REACH, 0), (0, REACH), (0, -REACH))  # (x, y)
SAME_PLACE = 24.0  # pixels within which high scores belong to one peak
NUM_LOOK_ALIKES = 2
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
    distances = distances_to_cells(expected, grid)
    logits = PEAK_SHARPNESS * (scores - distance_cost * (distances / SAME_PLACE).log1p())
    xy = ops.best_cell(logits[None], grid, PEAK_WINDOW)[0][0]
    is_near = is_same_place(xy, grid)
    return Proposal(
        xy=xy,
        score=scores.masked_fill(~is_near, -1.0).amax(1),
        rival_score=scores.masked_fill(is_near, -1.0).amax(1),
        mean_score=scores.mean(1),
    )


def with_look_alikes(
    frame: EncodedFrame, xy: Float[Tensor, "n 2"]
) -> tuple[Descriptors, Float[Tensor, "n R"]]:
    """The descriptors of queries and of the other places that are most like them, and those places' scores."""
    scores, grid = score_cells(frame, describe(frame, xy[:, None]))
    places, likeness = [xy], []
    for _ in range(NUM_LOOK_ALIKES):
        scores = scores.masked_fill(is_same_place(places[-1], grid), -1.0)
        best, cell = scores.max(1)
        places.append(cell_centres(grid, xy.device)[cell])
        likeness.append(best)
    return describe(frame, torch.stack(places, dim=1)), torch.stack(likeness, dim=1)


def describe(frame: EncodedFrame, xy: Float[Tensor, "n D 2"]) -> Descriptors:
    """How a frame looks at D places of each point."""
    level = frame.features.levels[0]
    offsets = vector(xy.device, *(step for offset in CROSS for step in offset)).view(-1, 2)
    cells = directions_at(level, xy[:, :, None] + level.stride * offsets)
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
    level = frame.features.levels[0]
    grid = grid_of(level, *frame.net_size)
    maps = cosine_maps(queries.cells[:, 0].flatten(0, 1), level).unflatten(0, (-1, len(CROSS)))
    maps = F.pad(maps, (REACH,) * 4, mode="replicate")
    first, *others = (
        maps[:, index, REACH + y : REACH + y + grid.rows, REACH + x : REACH + x + grid.columns]
        for index, (x, y) in enumerate(CROSS)
    )
    scores = sum(others, first).flatten(1) / len(CROSS)
    if queries.token is None or frame.tokens is None:
        return scores, grid
    tokens = frame.tokens
    coarse = FeatureLevel(
        map=cosine_maps(queries.token[:, 0], tokens)[None], stride=tokens.stride, offset=tokens.offset
    )
    of_tokens = sample(coarse, cell_centres(grid, scores.device)[None])[0].T
    return (scores + of_tokens) / 2, grid


def cosine_maps(directions: Float[Tensor, "n C"], level: FeatureLevel) -> Float[Tensor, "n h w"]:
    cells = rearrange(level.map.float(), "b c h w -> b (h w) c")
    return ops.dot_products(directions[None], cells)[0].unflatten(1, level.map.shape[-2:])


def directions_at(level: FeatureLevel, xy: Float[Tensor, "*B 2"]) -> Float[Tensor, "*B C"]:
    cells = ops.sample_patches(level, xy.reshape(1, -1, 2), 0).float()
    return F.normalize(cells.reshape(*xy.shape[:-1], -1), dim=-1)


def distances_to_cells(xy: Float[Tensor, "n 2"], grid: CellGrid) -> Float[Tensor, "n K"]:
    centres = cell_centres(grid, xy.device)
    across = (centres[: grid.columns, 0] - xy[:, :1]).square()
    down = (centres[:: grid.columns, 1] - xy[:, 1:]).square()
    return (down[:, :, None] + across[:, None]).flatten(1).sqrt()


def is_same_place(xy: Float[Tensor, "n 2"], grid: CellGrid) -> Bool[Tensor, "n K"]:
    return distances_to_cells(xy, grid) < max(SAME_PLACE, 1.5 * grid.stride)
