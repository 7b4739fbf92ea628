"""``retracker track --cover``: its options."""

import torch
from torch import Tensor

from retracker.media.image import read_mask
from retracker.media.sources import FrameSource
from retracker.study.batch import measuring
from retracker.study.batch.options import TrackOptions
from retracker.tracking.cover import Cover

NOT_FOR_COVER = ("spacing", "grid_frame", "names", "min_distance", "backward", "check", "points_per_chunk")


def check_options(args: TrackOptions) -> None:
    """Raise ValueError for options that need points which are known beforehand."""
    if args.cover is not None and (
        given := measuring.given_options(args, (*NOT_FOR_COVER, *measuring.OPTIONS))
    ):
        raise ValueError(f"{given[0]}: is for points that are given, but --cover chooses its own as it goes")


def chosen_cover(args: TrackOptions, count: int, source: FrameSource) -> Cover:
    """Raises ValueError if the mask does not fit the video."""
    cover = Cover(count, None if args.mask is None else read_mask(args.mask))
    cover.region(source.size())
    return cover


def tensors_of(cover: Cover) -> dict[str, Tensor]:
    """What tells its run from that of another cover with the same options."""
    return {} if cover.mask is None else {"mask": torch.as_tensor(cover.mask)}
