"""The two layouts of a frame in memory: a plane for each channel, or the channels of each pixel together.

Frames have the shape (3, H, W) in both. FFmpeg and OpenCV work on interleaved pixels, so a frame that goes
from one to the other is a view of those, and is never rearranged.
"""

import cv2
import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor


def as_frame(pixels: UInt8[np.ndarray, "H W 3"]) -> UInt8[Tensor, "3 H W"]:
    """View interleaved pixels as a frame."""
    return torch.from_numpy(pixels).permute(2, 0, 1)


def interleaved(frame: UInt8[Tensor, "3 H W"], *, copy: bool = False) -> UInt8[np.ndarray, "H W 3"]:
    """Return a frame's pixels as a contiguous array. Without ``copy``, it may share the frame's memory."""
    planes = frame.numpy(force=True)
    if planes.strides[0] != 1:
        return cv2.merge(list(planes))
    pixels = planes.transpose(1, 2, 0)
    return pixels.copy() if copy else np.ascontiguousarray(pixels)


def planar(frame: UInt8[Tensor, "3 H W"]) -> UInt8[Tensor, "3 H W"]:
    """Make a frame contiguous, without the threads of torch, which would hang in a forked process."""
    return torch.from_numpy(np.ascontiguousarray(frame.numpy()))
