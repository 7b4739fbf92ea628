"""Remember which wide views showed no animal, so that they are not searched again until they change."""

from collections.abc import Mapping, Sequence
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import UInt8

from retracker.detection.body import Body, Pose
from retracker.detection.crops import Image

BODY_CELLS = 8  # a body is about so long in a thumbnail, whose cells average the noise away

Thumbnail = UInt8[np.ndarray, "h w 3"]


class Vacancy:
    """The thumbnails of a frame's wide views, as they were when they were last found empty."""

    def __init__(self, body: Body, min_change: int) -> None:
        self.body = body
        self.min_change = min_change
        self.empty: dict[int, Thumbnail] = {}  # by the number of the view

    def changed(self, image: Image, views: Sequence[Pose]) -> dict[int, Thumbnail]:
        """Find the views that may show an animal: they are neither plain nor as they were when empty."""
        length = self.body.length * abs(self.body.turn)
        cell = int(np.clip(round(length / BODY_CELLS), 1, min(image.shape[:2])))
        small = cv2.resize(image, None, fx=1 / cell, fy=1 / cell, interpolation=cv2.INTER_AREA)
        contrast = cv2.morphologyEx(small, cv2.MORPH_GRADIENT, np.ones((BODY_CELLS, BODY_CELLS), np.uint8))
        changed = {}
        for n, view in enumerate(views):
            centre = np.array([view.centre.imag, view.centre.real]) / cell
            reach = np.multiply(self.body.size, abs(view.turn) / cell / 2)
            top, left = np.floor(centre - reach).clip(0).astype(int)
            bottom, right = np.ceil(centre + reach).astype(int)
            area = np.s_[top:bottom, left:right]
            change = cv2.absdiff(small[area], self.empty[n]) if n in self.empty else contrast[area]
            if min(change.max(), contrast[area].max()) >= self.min_change:
                changed[n] = small[area].copy()
        return changed

    def state_dict(self) -> dict[int, torch.Tensor]:
        return {n: torch.from_numpy(thumbnail) for n, thumbnail in self.empty.items()}

    def load_state_dict(self, state: Mapping[int, Any]) -> None:
        self.empty = {n: thumbnail.numpy() for n, thumbnail in state.items()}
