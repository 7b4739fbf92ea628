"""Teachers and films whose answers are known beforehand."""

import cv2
import numpy as np
import torch

from retracker.benchmarks.protocol import Tracked
from retracker.media.image import as_video
from retracker.media.video_writer import write_video


def numbered(num_frames, side=256):
    """A clip whose frames are as bright as their number; at 256 px its scale is 1."""
    return torch.arange(num_frames, dtype=torch.uint8).view(-1, 1, 1, 1).expand(-1, 3, side, side)


def teacher(place=lambda query, _: query[1:], seen=lambda *_: True, confidence=1.0):
    """A tracker that puts a query (t, x, y) at ``place(query, s)`` in frame s of its video."""

    def track(video, queries):
        frames, queries = range(len(video)), queries.tolist()
        tracks = torch.tensor([[place(query, s) for query in queries] for s in frames])
        visible = torch.tensor([[s >= query[0] and seen(query, s) for query in queries] for s in frames])
        return Tracked(tracks=tracks, visible=visible, confidence=visible * confidence)

    return track


def texture(height, width, seed=0):
    """Soft coloured noise of several scales, H W 3."""
    rng, total = np.random.default_rng(seed), np.zeros((height, width, 3), np.float32)
    for cell in (4, 8, 16):
        small = rng.standard_normal((height // cell + 2, width // cell + 2, 3)).astype(np.float32)
        total += cv2.resize(small, (width, height), interpolation=cv2.INTER_CUBIC)
    return np.clip(128 + 40 * total, 0, 255).astype(np.uint8)


def pan(num_frames, size=(64, 80), step=1, seed=0):
    """A view that slides over a texture by ``step`` px a frame, T 3 H W."""
    height, width = size
    picture = texture(height, width + step * num_frames, seed)
    return as_video([picture[:, t * step : t * step + width] for t in range(num_frames)])


def film(path, *shots):
    """A film of shots, one after the other."""
    write_video(path, torch.cat(shots), fps=10)
    return path
