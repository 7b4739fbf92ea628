# ruff: noqa: ARG002 - Lightning fixes the signatures of its hooks
"""Training a detector on crops of labelled frames."""

from collections.abc import Callable

import torch
from torch import Tensor
from torch.func import functional_call

from retracker.models.detector import DetectorNet, Heatmaps
from retracker.training.module import NetModule
from retracker.types import VideoSample

FOUND_PX = 6  # of the crop: a part's likeliest cell that is so near to its label counts as right


class DetectorModule(NetModule):
    """Train a detector's net; a sample is a clip of one frame."""

    net: DetectorNet

    def compute_loss(self, batch: VideoSample) -> tuple[Heatmaps, Tensor, dict[str, Tensor]]:
        return self._scored(self.net, batch)

    def validation_step(self, batch: VideoSample, batch_idx: int) -> None:
        maps, loss, _ = self._scored(
            lambda crops: functional_call(self.net, self.average.weights, crops), batch
        )
        self.add_validation_scores(self.training_scores(maps, batch) | {"loss": loss})

    def training_scores(self, prediction: Heatmaps, batch: VideoSample) -> dict[str, Tensor]:
        _, num_parts, _, width = prediction.parts.shape
        cell = prediction.parts.flatten(2).argmax(-1)
        xy = torch.stack([cell % width, cell // width], dim=-1) * prediction.stride + prediction.offset
        is_near = (xy - batch.tracks[:, 0, :num_parts]).norm(dim=-1) < FOUND_PX
        visible = batch.visible[:, 0, :num_parts]
        return {"PCK": (is_near & visible).sum(-1) / visible.sum(-1)}

    def _scored(
        self, net: Callable[[Tensor], Heatmaps], batch: VideoSample
    ) -> tuple[Heatmaps, Tensor, dict[str, Tensor]]:
        maps = net(batch.video[:, 0])
        with torch.autocast(self.device.type, enabled=False):
            cells = (batch.tracks[:, 0] - maps.offset) / maps.stride
            loss, terms = self.loss(maps.parts, maps.centres, cells, batch)
        return maps, loss, terms
