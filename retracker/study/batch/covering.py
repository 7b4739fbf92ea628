"""``retracker track --cover``: its options, and its run."""

import torch
from torch import Tensor, nn

from retracker.media.image import read_mask
from retracker.media.sources import FrameSource
from retracker.results import SparseResult
from retracker.shell import Stop
from retracker.study.batch import measuring, points
from retracker.study.batch.options import TrackOptions
from retracker.study.batch.own_points import mask_of_frame
from retracker.tracking.cover import Cover
from retracker.tracking.driver import Driver
from retracker.tracking.journal import Journal

NOT_FOR_COVER = (
    "spacing",
    "mask_points",
    "grid_frame",
    "names",
    "min_distance",
    "backward",
    "check",
    "points_per_chunk",
)


def check_options(args: TrackOptions) -> None:
    """Raise ValueError for options that need points which are known beforehand."""
    if args.cover is not None and (
        given := measuring.given_options(args, (*NOT_FOR_COVER, *measuring.OPTIONS))
    ):
        raise ValueError(f"{given[0]}: is for points that are given, but --cover chooses its own as it goes")


def chosen_cover(args: TrackOptions, count: int, source: FrameSource) -> Cover:
    """Raises ValueError if the mask does not fit the video."""
    mask = None if args.mask is None else read_mask(mask_of_frame(args.mask, source.window.start, source))
    cover = Cover(count, mask)
    cover.region(source.size())
    return cover


def run(
    args: TrackOptions,
    model: nn.Module,
    source: FrameSource,
    cover: Cover,
    stop: Stop,
    journal: Journal | None,
) -> SparseResult:
    """Cover the source's window; the result's queries are numbered as in the whole video."""
    with points.precision(args, model):
        steps = Driver(points.online_tracker(args, model), source, stop, journal).cover(cover)
        with points.tracking_bar(source, steps.total, steps.earlier, points.COMPILING) as progress:
            result = steps.finish(progress)
    assert result.queries is not None
    result.queries[:, 0] = source.window.start + result.queries[:, 0] * source.window.stride
    return result


def tensors_of(cover: Cover) -> dict[str, Tensor]:
    """What tells its run from that of another cover with the same options."""
    return {} if cover.mask is None else {"mask": torch.as_tensor(cover.mask)}
