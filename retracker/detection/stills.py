"""What sets a detector's result of stills apart from that of a video."""

from dataclasses import replace

import torch

from retracker.media.sources import FrameSource
from retracker.media.stills import Stills
from retracker.results import TrackResult
from retracker.types import Reason


def without_unread(result: TrackResult, source: FrameSource) -> TrackResult:
    """Mark the rows of stills that cannot be read as not tracked."""
    if not isinstance(source, Stills):
        return result
    assert result.reason is not None
    is_unread = torch.tensor([t not in source.readable for t in range(len(result.tracks))], dtype=torch.bool)
    return replace(
        result,
        tracks=result.tracks.masked_fill(is_unread[:, None, None], 0),
        visible=result.visible.masked_fill(is_unread[:, None], value=False),
        confidence=result.confidence.masked_fill(is_unread[:, None], 0),
        reason=result.reason.masked_fill(is_unread[:, None], Reason.NOT_TRACKED),
    )
