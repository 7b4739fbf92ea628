"""A clip of coloured dots on black whose tracks are known, and the centroid of a dot in any picture of it."""

from functools import cache

import numpy as np
import torch

from retracker.data.recordings import labelled_clip
from retracker.media.image import as_video

RADIUS = 5.0  # px
FINE = 8  # samples per pixel and axis: the centroid of a drawn dot is exact to 0.01 px
FAINT = 0.1  # of the brightest: what stands out less is noise or ringing, not the dot
BRIGHT = [[255, 40, 40], [40, 255, 40], [60, 60, 255], [255, 255, 40], [255, 40, 255], [40, 255, 255]]
COLOURS = np.array([*BRIGHT, [250, 250, 250]])


def staggered(height, width):
    """A position for each dot, in a row and a column of its own."""
    n = len(COLOURS)
    return np.stack([np.linspace(25, width - 32, n), (np.arange(n) * 3 % n + 0.9) * height / (n + 0.6)], -1)


@cache
def dotted(num_frames=6):
    """Dots that drift by fractions of a pixel; one is missing from two frames, the last leaves the frame."""
    speed = np.linspace((-2.3, 0.37), (1.9, -0.41), len(COLOURS))
    speed[-1] = (11.3, 0.2)
    tracks = staggered(120, 160) + np.arange(num_frames)[:, None, None] * speed  # T N 2
    drawn = np.ones(tracks.shape[:2], bool)
    drawn[2:4, 4] = False
    frames = [picture(xy[on], COLOURS[on], 120, 160) for xy, on in zip(tracks, drawn, strict=True)]
    return labelled_clip(as_video(frames), torch.from_numpy(tracks), torch.from_numpy(drawn), name="dots/0")


def picture(xy, colours, height, width):
    """Anti-aliased discs."""
    y, x = ((axis + 0.5) / FINE for axis in np.ogrid[: height * FINE, : width * FINE])
    discs = [((x - cx) ** 2 < RADIUS**2 - (y - cy) ** 2).reshape(height, FINE, width, FINE) for cx, cy in xy]
    cover = np.stack([disc.sum(1, np.uint8).sum(2) for disc in discs], -1) / FINE**2
    return np.rint(cover @ colours).clip(0, 255).astype(np.uint8)


def misses(video, tracks, visible, reach):
    """The centroid within ``reach`` px of each visible point less its position, where the frame has room."""
    errors, steps = [], torch.arange(2 * reach) + 0.5
    for t, n in visible.nonzero().tolist():
        left, top = corner = tracks[t, n].round().long() - reach
        window = video[t, :, top : top + 2 * reach, left : left + 2 * reach].double()
        if corner.min() >= 0 and window.shape[1:] == (2 * reach, 2 * reach):
            weight = (window - window.flatten(1).median(1).values[:, None, None]).abs().sum(0)
            weight = (weight - FAINT * weight.max()).clamp(min=0)
            centroid = (torch.stack([weight.sum(0), weight.sum(1)]) * steps).sum(1) / weight.sum()
            errors.append(corner + centroid - tracks[t, n])
    return torch.stack(errors)
