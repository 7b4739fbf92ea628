"""What the training of the spotter and of the lookout share: frames to paint into, and the optimiser."""

from collections.abc import Callable
from itertools import islice
from pathlib import Path

import cv2
import numpy as np
import torch
from torch import Tensor, nn

from retracker.data.arena.thrown import Image
from retracker.media.video import iterate_video
from retracker.release.held_out import progress

FURTHEST = 120  # frames of a video that are read
SHORT_SIDE = 360  # pixels: larger videos are shrunk
HELD_OUT_SHARE = 0.05
WARM_UP_SHARE = 0.1
SHORTEST_WARM_UP = 2  # steps: the schedule divides by one less


def first_frames(path: Path) -> list[Image]:
    return list(map(shrunk, islice(iterate_video(path), FURTHEST)))


def shrunk(frame: Tensor) -> Image:
    image = frame.permute(1, 2, 0).contiguous().numpy()
    scale = min(1.0, SHORT_SIDE / min(image.shape[:2]))
    return np.asarray(cv2.resize(image, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA))


def minimise(part: nn.Module, loss: Callable[[], Tensor], steps: int, learning_rate: float) -> None:
    """Train a frozen part of a tracker, and freeze it again. ``loss`` draws a new batch each time."""
    weights = list(part.requires_grad_().parameters())
    optimizer = torch.optim.AdamW(weights, learning_rate, betas=(0.9, 0.99))
    length = steps + SHORTEST_WARM_UP
    warm_up = max(WARM_UP_SHARE, SHORTEST_WARM_UP / length)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, learning_rate, length, pct_start=warm_up)
    for _ in progress(range(steps), "training"):
        optimizer.zero_grad()
        loss().backward()
        torch.nn.utils.clip_grad_norm_(weights, 1.0)
        optimizer.step()
        schedule.step()
    part.requires_grad_(requires_grad=False)
