"""Backbones as people write them, rightly and wrongly, and a package that declares them."""

import random

import numpy as np
import torch
import torch.nn.functional as F
from torch import nn

from retracker.models.backbones.backbone import Backbone


def declare(folder, name):
    """Write the metadata of a package with one backbone of this module; returns the overrides for it."""
    metadata = folder / "their_paper-1.0.dist-info"
    metadata.mkdir(parents=True)
    (metadata / "METADATA").write_text("Name: their-paper\nVersion: 1.0\n")
    (metadata / "entry_points.txt").write_text(f"[retracker.parts]\nnet = {__name__}:{name}\n")
    return ["~model.backbone", f"+model.backbone={{_target_:{__name__}.{name}}}"]


class Plain(Backbone):
    channels = (16, 8)
    strides = (8, 4)
    offsets = (4.0, 2.0)

    def __init__(self, between=None, **stated):
        super().__init__()
        self.fine = nn.Conv2d(3, 8, 4, 4)
        self.between = between or nn.Identity()
        self.coarse = nn.Conv2d(8, 16, 2, 2)
        vars(self).update(stated)

    def forward(self, images):
        fine = self.between(self.fine(images))
        return self.pyramid([self.coarse(fine), fine], images)


class Published(Plain):
    """It reads its tensors, has dropout, statistics and an unused head, and overrides ``train``."""

    def __init__(self):
        rate = torch.linspace(0, 0.2, 2).numpy()[1].item()
        norms = nn.BatchNorm2d(8), nn.InstanceNorm2d(8, track_running_stats=True)
        super().__init__(nn.Sequential(*norms, nn.Dropout(rate)))
        self.head = nn.Linear(16, 10).eval()

    def forward(self, images):
        assert images.max().item() <= 1 and images.numpy().min() >= 0
        if self.training:
            images = images * random.uniform(0.9, 1) * np.random.uniform(0.9, 1)
        return super().forward(images)

    def train(self, mode=True):
        nn.Module.train(self, mode)
        self.fine.bias.requires_grad = False


class Counting(nn.Module):
    def __init__(self):
        super().__init__()
        self.register_buffer("seen", torch.zeros(()))

    def forward(self, features):
        self.seen += self.training
        return features


class GatedNeighbour(nn.Module):
    """It adds the next frame, but only once its gate has learnt."""

    def __init__(self):
        super().__init__()
        self.gate = nn.Parameter(torch.zeros(1))

    def forward(self, features):
        return features + self.gate * features.roll(-1, 0)


class MergingAdapter(nn.Conv2d):
    """Its correction starts at zero, and is added to its weight in eval mode, as in LoRA."""

    def __init__(self):
        super().__init__(8, 8, 1)
        self.correction = nn.Parameter(torch.zeros_like(self.weight))

    def forward(self, features):
        return F.conv2d(features, self.weight + self.training * self.correction, self.bias)

    def train(self, mode=True):
        self.weight.data += (self.training - mode) * self.correction.data
        return super().train(mode)


class AlwaysNoisy(Plain):
    def __init__(self):
        super().__init__(F.dropout)


class NewBatchNorm(Plain):
    def __init__(self):
        super().__init__(nn.BatchNorm2d(8))


class CachingInEval(Plain):
    """It keeps a table of biases in eval mode, until ``train`` clears it."""

    def __init__(self):
        super().__init__(self.add_biases)
        self.biases = nn.Parameter(torch.ones(8, 1, 1))
        self.table = None

    def add_biases(self, features):
        if self.training:
            return features + self.biases
        if self.table is None:
            self.table = self.biases.clone()
        return features + self.table

    def train(self, mode=True):
        if mode:
            self.table = None
        return super().train(mode)


class TiedToGpu(Plain):
    def __init__(self):
        super().__init__(torch.ones(8, 1, 1).cuda().mul)


class Unregistered(Plain):
    def __init__(self):
        super().__init__(lambda features: self.layers[0](features))
        self.layers = [nn.Conv2d(8, 8, 1)]


class InterpolatedPyramid(Backbone):
    channels = (16, 16)
    strides = (8, 2)
    offsets = (0.5, 0.5)

    def __init__(self):
        super().__init__()
        self.fine = nn.Conv2d(3, 16, 3, 2, 1)
        self.coarse = nn.Conv2d(3, 16, 9, 8, 4)

    def forward(self, images):
        fine = self.fine(images)
        coarse = self.coarse(images)
        return self.pyramid([coarse, fine + 4 * F.interpolate(coarse, fine.shape[-2:])], images)
