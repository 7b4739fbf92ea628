"""Checks of whole records."""

import torch

from retracker.data.recordings import in_frame, positions_at


def same(one, other):
    """In their name, and bit for bit."""
    pairs = zip(one.tensors(), other.tensors(), strict=True)
    return one.name == other.name and all(torch.equal(a, b) for a, b in pairs)


def assert_consistent(clip):
    """What is visible is known and in the frame; a point with labels is queried where it is visible."""
    assert clip.video.dtype == torch.uint8 and clip.tracks.dtype == torch.float32
    assert (clip.labelled & clip.located & in_frame(clip.tracks, clip.video))[clip.visible].all()
    assert clip.tracks.isfinite().all() and positions_at(clip.tracks, clip.queries.frame).equal(
        clip.queries.xy
    )
    assert clip.visible.gather(0, clip.queries.frame[None])[0, clip.labelled.any(0)].all()
